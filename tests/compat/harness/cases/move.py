"""Moving in: a store that RocketMQ wrote is imported, and its clients go on where they were."""

import contextlib
import json
import shutil
import time

from .. import remoting
from ..checks import all_of, exactly_once, in_queue_order, intact
from ..clusters import GROUP, MEMBERS, UNHURRIED, OurCluster, StockCluster
from ..controller import ControllerCluster
from ..metrics import MONITORED, scrape
from ..paths import binaries
from ..process import Child, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from .send import bodies, consume, produce

# Small segments, so that RocketMQ's log has several.
SEGMENT = 1024 * 1024
# storetool reads the unused rest of a segment too, which by default is most of a GiB.
SMALL_SEGMENTS = f"mappedFileSizeCommitLog={16 * SEGMENT}"
# On a disk that is 85 % full, RocketMQ would delete all but its last segment.
KEEP_ALL = "cleanFileForciblyEnable=false"
QUEUES = 8

# Long enough that these messages are still pending when RocketMQ has stopped, on any machine. The
# new cluster's clock is advanced instead of waiting.
LONG = 3_600_000
WAITS = (
    f"messageDelayLevel=1s {LONG // 1000}s {LONG // 1000}s",
    "transactionCheckInterval=5000",
    "transactionCheckMax=1000",
    "recallMessageEnable=true",
    SMALL_SEGMENTS,
)
# How long before the first due time the new cluster starts, in ms.
LEAD = 8000
# For each client driver: what it sends, what of it comes before the move, and what after it.
WAITING = {
    "Delay": ("1,2", {"1-0"}, {"2-0"}),
    "Timers": (f"seconds-1000,seconds-{LONG},at-{LONG},recall-{LONG}", {"seconds-1000-0"}, {f"seconds-{LONG}-0", f"at-{LONG}-0"}),
    "Retry": ("once", {"once-0"}, {"once-0"}),
    "Transactions": ("commit,rollback,orphan", {"commit-0"}, {"orphan-0"}),
}


class StockBroker(StockCluster):
    """A nameserver and one plain broker of RocketMQ: no DLedger, no other members."""

    members = MEMBERS[:1]

    def start(self) -> None:
        self.settings = (*self.settings, "enableDLegerCommitLog=false", "brokerId=0")
        self.jars.fetch()
        for name in ("namesrv", "n0"):
            self.start_one(name)
        wait_until(lambda: self.leader() == "n0", 60, "the plain broker to be registered")


@plain_case("import/dledger", JAVA, shared=False, only="ours", is_long=True, alone=True)
def dledger(ctx: Context) -> None:
    """The store of a DLedger leader."""
    move(ctx, StockCluster, MONITORED)


@plain_case("import/controller", JAVA, shared=False, only="ours", is_long=True, alone=True)
def controller(ctx: Context) -> None:
    """The store of the master in Controller mode."""
    move(ctx, ControllerCluster, MONITORED)


@plain_case("import/plain", JAVA, shared=False, only="ours", waits=25)
def plain(ctx: Context) -> None:
    """The store of a broker without replication."""
    move(ctx, StockBroker)


def move(ctx: Context, kind: type[StockCluster], monitoring: tuple[str, ...] = ()) -> None:
    """Sends, consumes a part, stops RocketMQ, imports, and compares what is consumed with what was acknowledged."""
    settings = (*UNHURRIED, *monitoring, KEEP_ALL, f"mappedFileSizeCommitLog={SEGMENT}")
    stock = kind(ctx.work / "stock", settings=settings)
    with stock:
        old = Context(stock, ctx.work / "old", ctx.scale, ctx.jars)
        consumed = produce(old, "sync", "moved", 60 * ctx.scale, queues=QUEUES, prefix="consumed")
        with old.java("Push", "Push-old", topic="moved", group="moved-group", instance="moved-old") as consumer:
            consumer.wait_for(*all_of(bodies(consumed)))
            wait_committed(old, consumer, "moved")
            check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
        exactly_once(consumed, consumer.of("got"))
        left = produce(old, "batch", "moved", 95 * ctx.scale, name="Produce-left", prefix="left")
        # Enough for more than one segment.
        other = produce(old, "async", "moved-other", 6000 * ctx.scale, name="Produce-other")
        leader = stock.leader()
        check(leader, "RocketMQ has no leader")
        if monitoring:
            (identity,) = scrape(stock, [leader]).select("rocketmq_broker_permission")
            stock.stop_in_order()
    store = stock.folder / f"store-{leader}"

    ours = OurCluster(ctx.work / "ours", settings=(SMALL_SEGMENTS, *monitoring))
    try:
        report = import_store(ours, store)
        sent = len(consumed) + len(left) + len(other)
        check(report["messages"] >= sent, f"{report['messages']} messages were imported, {sent} were sent: {report}")
        ours.start()
        new = Context(ours, ctx.work / "new", ctx.scale, ctx.jars)
        if monitoring:
            # A query for the old broker's labels finds the backlog that was imported.
            labels = {**identity.labels, "consumer_group": "moved-group", "topic": "moved"}
            lag = scrape(ours).total("rocketmq_consumer_lag_messages", **labels)
            check(lag == len(left), f"the lag of {labels} is {lag}, not {len(left)}")
        # The group goes on where it was; another one begins at the first message.
        forget_physical_offsets(consumed + left + other)
        got = consume(new, "moved", bodies(left), name="Push-on", group="moved-group")
        exactly_once(left, got)
        got = consume(new, "moved", bodies(consumed + left), name="Push-anew", group="moved-anew", orderly="true")
        exactly_once(consumed + left, got)
        intact(got)
        in_queue_order(got)
        got = consume(new, "moved-other", bodies(other), name="Push-other", group="moved-other-group")
        exactly_once(other, got)

        more = produce(new, "sync", "moved", 3 * QUEUES, name="Produce-more", prefix="more")
        next_offsets(consumed + left, more)
        got = consume(new, "moved", bodies(more), name="Push-more", group="moved-group")
        exactly_once(more, got)
    finally:
        ours.stop()
    for number, member in enumerate(MEMBERS):
        said = storetool("verify", ours.folder / f"node0{number}", "--json")
        check(said["records"] == report["messages"] + len(more), f"{member} has {said['records']} messages")


@plain_case("import/expired", JAVA, shared=False, only="ours", waits=20)
def expired(ctx: Context) -> None:
    """A topic's messages have all expired. Its group gets those that are sent before it returns."""
    settings = (*UNHURRIED, KEEP_ALL, f"mappedFileSizeCommitLog={SEGMENT}")
    with StockBroker(ctx.work / "stock", settings=settings) as stock:
        old = Context(stock, ctx.work / "old", ctx.scale, ctx.jars)
        gone = produce(old, "sync", "quiet", 3 * QUEUES, queues=QUEUES, prefix="gone")
        with old.java("Push", topic="quiet", group="quiet-group", instance="old") as consumer:
            consumer.wait_for(*all_of(bodies(gone)))
            wait_committed(old, consumer, "quiet")
            check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
        produce(old, "async", "busy", 6000, name="Produce-busy")
    # Retention deletes the oldest segment, and leaves the last file of each consume queue.
    first, _, *_ = sorted((stock.folder / "store-n0/commitlog").iterdir())
    first.unlink()

    ours = OurCluster(ctx.work / "ours", settings=(SMALL_SEGMENTS,))
    try:
        import_store(ours, stock.folder / "store-n0")
        ours.start()
        new = Context(ours, ctx.work / "new", ctx.scale, ctx.jars)
        more = produce(new, "sync", "quiet", 5 * QUEUES, prefix="more")
        exactly_once(more, consume(new, "quiet", bodies(more)))
        next_offsets(gone, more)
    finally:
        ours.stop()


@plain_case("import/waiting", JAVA, shared=False, only="ours", waits=30)
def waiting(ctx: Context) -> None:
    """What waits in RocketMQ's store for its time, its next attempt or the end of its transaction comes once, in time. What
    had come before does not come again."""
    stock = StockBroker(ctx.work / "stock", settings=(*UNHURRIED, KEEP_ALL, *WAITS))
    with stock:
        before = clients(Context(stock, ctx.work / "old", ctx.scale, ctx.jars), is_new=False)
    due = {record["body"]: int(record["at"]) for record in before["Timers"].of("due")}
    due["2-0"] = int(before["Delay"].of("sent")[-1]["at"]) + LONG
    due["once-0"] = max(int(record["at"]) for record in before["Retry"].of("got") if record["body"] == "once-0") + LONG
    first = min(due[body] for _, _, pending in WAITING.values() for body in pending & due.keys())
    ours = OurCluster(ctx.work / "ours", settings=WAITS)
    try:
        report = import_store(ours, stock.folder / "store-n0")
        check(report["waiting"] == {"delayed": 2, "timed": 2, "half": 1}, f"these wait: {report['waiting']}")
        ahead = first - LEAD - int(time.time() * 1000)
        ours.shift_clocks(ahead)
        ours.start()
        after = clients(Context(ours, ctx.work / "new", ctx.scale, ctx.jars), is_new=True)
    finally:
        ours.stop()
    for client in after.values():
        for record in client.of("got"):
            early = due.get(record["body"], 0) - (int(record["at"]) + ahead)
            # The time of a send is taken when it was answered.
            check(early < 100, f"{record['body']} came {early} ms before its time")
    for number, member in enumerate(MEMBERS):
        rows = storetool("verify", ours.folder / f"node0{number}", "--json")["rows"]
        # The rows about the group itself stay.
        waiting = {table: count for table, count in rows.items() if table != "group"}
        check(not waiting, f"{member} still has something that waits: {waiting}")


def clients(ctx: Context, is_new: bool) -> dict:
    """Runs the client drivers side by side until each has received what is expected, and no more than that. Those of the new
    cluster only receive, and know how the transactions of the old one ended."""
    expected = {name: after if is_new else before for name, (_, before, after) in WAITING.items()}
    running = {}
    with contextlib.ExitStack() as stack:
        for name, (sends, *_) in WAITING.items():
            topic = f"waiting-{name.lower()}"
            options = {"topic": topic, "group": f"{topic}-group"}
            if name == "Transactions":
                options = {"topic": topic, "group": f"{topic}-producers", "consume": "true"}
                options |= {"heir": "true", "bodies": "rollback"} if is_new else {"bodies": sends}
            elif not is_new:
                options["bodies"] = sends
            driver = "Push" if is_new and name != "Transactions" else name
            running[name] = stack.enter_context(ctx.java(driver, f"{driver}-{name}", **options))
        for name, client in running.items():
            client.wait_for(*all_of(expected[name], 150))
            if not is_new:
                client.wait_for(lambda c: c.of("all-sent"), 60, "everything to be sent")
                wait_committed(ctx, client, f"waiting-{name.lower()}")
        for name, client in running.items():
            check(client.finish() == 0, f"{name} did not end cleanly (log: {client.log})")
            # The drivers begin with a message that makes their topic.
            sent = {f"{kind}-0" for kind in WAITING[name][0].split(",")}
            got = sorted(record["body"] for record in client.of("got") if record["body"] in sent)
            if not is_new:
                # A busy RocketMQ checks a committed transaction, and delivers it twice.
                got = sorted(set(got))
            check(got == sorted(expected[name]), f"{name} received {got} instead of {sorted(expected[name])}")
    return running


def wait_committed(ctx: Context, client: Child, topic: str) -> None:
    """Waits for the periodic offset commit. The one at shutdown is one-way, and can be lost."""
    broker = f"127.0.0.1:{ctx.cluster.ports.broker[ctx.cluster.leader()]}"

    def is_committed(record: dict) -> bool:
        offset = remoting.committed(broker, f"{topic}-group", topic, int(record["queue"]))
        return offset > int(record["offset"])

    wait_until(lambda: all(map(is_committed, client.of("got"))), 60, f"offsets of {topic}", 0.5)


def import_store(ours: OurCluster, store) -> dict:
    """Makes the store of n0 from `store`. The other members begin with nothing."""
    # Only a start writes the confs.
    ours.start()
    ours.stop()
    for number in range(len(MEMBERS)):
        shutil.rmtree(ours.folder / f"node0{number}")
    # The nameserver has bound the broker name to the log that was just deleted.
    shutil.rmtree(ours.folder / "namesrv", ignore_errors=True)
    conf = ours.folder / "conf" / "n0.conf"
    arguments = ("import", "--from", store, "-c", conf, "--json")
    planned = storetool(*arguments, "--dry-run")
    report = storetool(*arguments)
    check(planned["messages"] == report["messages"], f"a dry run counts {planned['messages']}, the import {report['messages']}")
    check(not report["leftOut"], f"messages were left out: {report['leftOut']}")
    return report


def storetool(*arguments) -> dict:
    done = run([binaries() / "storetool", *arguments])
    check(done.returncode == 0, f"storetool {arguments[0]} exited with {done.returncode}:\n{done.stdout[-3000:]}")
    # Progress stands on lines of its own.
    return json.loads(done.stdout.splitlines()[-1])


def forget_physical_offsets(sent: list[dict]) -> None:
    """Imported messages stand at other positions in the log, and so have other offset message ids; all else stays."""
    for record in sent:
        check(record["broker"] == GROUP, f"{record['body']} was sent to {record['broker']}")
        del record["offsetId"]


def next_offsets(before: list[dict], after: list[dict]) -> None:
    """New messages continue each queue where the imported ones end."""
    ends: dict[str, int] = {}
    for record in before:
        ends[record["queue"]] = max(ends.get(record["queue"], 0), int(record["offset"]) + 1)
    for record in sorted(after, key=lambda record: int(record["offset"])):
        end = ends.get(record["queue"], 0)
        check(int(record["offset"]) == end, f"queue {record['queue']} went on at {record['offset']} instead of {end}")
        ends[record["queue"]] = end + 1
