"""RocketMQ's metrics: the same clients work against RocketMQ and RaftMQ, and both are scraped."""

import contextlib
import dataclasses
import re

from ..clusters import GROUP, MEMBERS, SOON, UNHURRIED, Cluster, OurCluster
from ..metrics import MONITORED, Scrape, scrape
from ..paths import PROJECT
from ..process import Failure, check, wait_until
from ..registry import JAVA, Context, plain_case
from ..v5.clients import JAVA_SDK, REMOTING
from ..v5.driver import PATIENCE, Client, now
from ..v5.session import Session, session
from .move import StockBroker

SETTINGS = (*SOON, *MONITORED, "transactionCheckMax=1000", "metricsLabel=region:east,team:shop")
HOUR_MS = 3_600_000
# These have the same series and values on both sides. The others depend on time or on the server.
EXACT = re.compile(
    r"rocketmq_(messages_(in|out)_total|send_to_dlq_messages_total|message_size_(count|bucket)"
    r"|(commit|rollback|half|timing)_messages(_total)?|timer_(en|de)queue_total|broker_permission"
    r"|consumer_(lag|inflight|ready)_messages|consumer_connections"
    r"|(delay_message_latency_seconds|finish_message_latency_milliseconds)_(count|bucket))"
)
# Of RocketMQ's own bookkeeping, which is in the Raft log here.
INTERNAL = re.compile(r"CID_RMQ_SYS_|SCHEDULE_CONSUMER|rmq_sys_REVIVE_LOG")


def work(s: Session) -> None:
    """Leaves a known number of messages in each state. The clients stay connected."""
    pulled, popped, later, stuck = (s.named(name) for name in ("pull", "pop", "later", "stuck"))
    for each in (pulled, popped, later, stuck):
        each.create_topic()

    def consumer(of: Session, **options: object) -> Client:
        return Client(s.driver, "push", of.name, group=of.group("push"), eager=True, **options)

    producer = pulled.producer()
    sent = [producer.send(f"m{n}") for n in range(5)]
    sent += [producer.send("large", size=2000), producer.send("batch", copies=3)]
    sent += [producer.send("fifo", group="a"), producer.send("retry", properties={"failures": "1"})]
    consumer(pulled).consume(sent)

    popped.create_group("push")
    producer = popped.producer()
    sent = [producer.send(f"m{n}") for n in range(4)]
    popped.consumer("push", eager=True).consume(sent)

    producer = later.producer()
    sent = [producer.send("timer", due=now() + 5000), producer.send("done", transaction="commit")]
    producer.send("waiting", due=now() + HOUR_MS // 2)
    producer.send("undone", transaction="rollback")
    producer.send("open", transaction="open")
    consumer(later).consume(sent)

    producer = stuck.producer()
    sent = [producer.send("m", group="a", properties={"failures": "999"}) for _ in range(3)]
    consumer(stuck, orderly=True).consume(sent)


def values(found: Scrape) -> dict[str, float]:
    """The sum of each series that has to be equal."""
    sums: dict[str, float] = {}
    for sample in found.samples:
        series = f"{sample.name}{sorted(sample.labels.items())}"
        if EXACT.fullmatch(sample.name) and not INTERNAL.search(series):
            sums[series] = sums.get(series, 0) + sample.value
    return sums


def shapes(found: Scrape) -> dict[str, set[str]]:
    """For each metric its type, its sets of label names, and its bucket bounds."""
    named = {name: {kind} for name, kind in found.types.items() if name.startswith("rocketmq_")}
    for sample in found.samples:
        name = re.sub(r"_(bucket|count|sum)$", "", sample.name)
        if name in named:
            named[name] |= {",".join(sorted(sample.labels)), sample.labels.get("le", "")}
    return named


def compare(theirs: Scrape, ours: Scrape) -> None:
    manual = (PROJECT / "docs/metrics.md").read_text(encoding="utf-8")
    exported, _, rest = manual.partition("### Not exported")
    absent = re.findall(r"`(rocketmq_\w+)(…?)`", rest.partition("\n## ")[0])
    expected = {
        name: shape
        for name, shape in shapes(theirs).items()
        if not any(name.startswith(start) if more else name == start for start, more in absent)
    }
    check(len(expected) > 25 and len(values(theirs)) > 100, f"RocketMQ has only {values(theirs)}")
    for wanted, found in ((expected, shapes(ours)), (values(theirs), values(ours))):
        different = [
            f"{key}: {wanted.get(key)} in RocketMQ, {found.get(key)} here"
            for key in sorted({*wanted, *found})
            if wanted.get(key) != found.get(key)
        ]
        check(not different, "\n".join(different))
    undocumented = [name for name in expected if f"`{name}`" not in exported]
    check(not undocumented, f"not in docs/metrics.md: {undocumented}")


@plain_case("metrics/rocketmq", JAVA, shared=False, only="ours", is_long=True, alone=True)
def rocketmq(ctx: Context) -> None:
    """The sum over three members equals what one broker of RocketMQ exports."""
    stock = StockBroker(ctx.work / "stock", settings=(*UNHURRIED, *SETTINGS))
    ours = OurCluster(ctx.work / "ours", settings=SETTINGS, endpoint=True)
    with contextlib.ExitStack() as stack:
        clusters: tuple[Cluster, ...] = (stock, ours)
        for cluster in clusters:
            stack.enter_context(cluster)
            own = dataclasses.replace(ctx, cluster=cluster, work=ctx.work / f"{cluster.kind}-apps")
            work(stack.enter_context(session(own, REMOTING, "metrics")))
            options = {"topic": "dead", "group": "dead", "max": 1, "bodies": "later", "count": 1}
            retry = stack.enter_context(own.java("Retry", None, **options))
            retry.wait_for(lambda child: child.of("again"), PATIENCE, "a dead letter")

        def agree() -> bool:
            with contextlib.suppress(Failure):
                compare(scrape(stock, ["n0"]), scrape(ours))
                return True
            return False

        # Offsets and retries are still on their way. The last comparison reports the difference.
        with contextlib.suppress(Failure):
            wait_until(agree, 60, "equal metrics", 1)
        compare(scrape(stock, ["n0"]), scrape(ours))


@plain_case("metrics/grpc", JAVA, shared=False, only="ours", is_long=True)
def grpc(ctx: Context) -> None:
    """Clients of the Java SDK count once, though they are connected to a follower."""
    cluster = OurCluster(ctx.work / "cluster", settings=SETTINGS)
    with cluster, session(dataclasses.replace(ctx, cluster=cluster), JAVA_SDK, "metrics") as s:
        s.create_topic()
        s.create_group("push", retries=1)
        producer, consumer = s.producer(), s.consumer("push")
        # The clients stay connected to the former leader.
        heir = next(member for member in MEMBERS if member != cluster.leader())
        s.admin("transferLeader", "-g", GROUP, "-i", heir)
        wait_until(lambda: cluster.leader() == heir, PATIENCE, f"{heir} to lead")
        consumer.consume([producer.send("ok"), producer.send("bad", properties={"failures": "9"})])
        topic, group = {"topic": s.name}, {"consumer_group": s.group("push")}
        for name, labels, expected in (
            ("rocketmq_send_to_dlq_messages_total", topic | group, 1),
            ("rocketmq_messages_in_total", topic, 2),
            ("rocketmq_messages_out_total", topic | group | {"is_retry": "false"}, 2),
            ("rocketmq_consumer_connections", group | {"consume_mode": "pop"}, 1),
            ("rocketmq_consumer_lag_messages", topic | group, 0),
        ):

            def is_reached(n: str = name, of: dict[str, str] = labels, to: int = expected) -> bool:
                found = scrape(cluster)
                return bool(found.select(n, **of)) and found.total(n, **of) == to

            wait_until(is_reached, PATIENCE, f"{name}{labels} to be {expected}", 0.5)
