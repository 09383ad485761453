"""A million lite topics: memory, rates and recovery, next to an ordinary topic and to RocketMQ."""

import contextlib
import os
import statistics
import time
from dataclasses import dataclass, field

from .. import remoting
from ..benchmark.grpc import COLUMNS, run_phase
from ..benchmark.sides import HEAP, JVM, TOPIC, Side, create_topic, setting
from ..clusters import UNHURRIED
from ..java import SOURCES
from ..lite_benchmark import calls
from ..lite_benchmark.group import Group
from ..process import Child, check, wait_until
from ..proxy import PROXY, ProxiedBroker
from ..registry import JAVA, Context, plain_case
from ..sdk import SdkJars

BATCH = 1000
PARENT = "+message.type=LITE"
# Consumer groups: one with a backlog in each active lite topic, and one that has consumed all.
BEHIND, CURRENT = "behind", "current"
STOCK_STORE = "storeType=defaultRocksDB"


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})"


@dataclass
class Run:
    lite: Group
    plain: Group
    names: int = field(default_factory=lambda: setting("NAMES", 1_000_000))
    active: int = field(default_factory=lambda: setting("ACTIVE", 10_000))
    seconds: int = field(default_factory=lambda: setting("SECONDS", 8))
    rounds: int = field(default_factory=lambda: setting("ROUNDS", 3))
    memory: list[str] = field(default_factory=list)
    results: list[str] = field(default_factory=list)

    def compare(self, what: str, own: list[float], other: list[float]) -> None:
        ratio = statistics.median(own) / statistics.median(other)
        self.results.append(f"| {what} | {spread(own)} | {spread(other)} | {ratio:.2f} |")
        print(self.results[-1], flush=True)

    def note_memory(self, when: str, samples: list[int]) -> None:
        self.memory.append(f"| {when} | {max(samples)} |")
        print(self.memory[-1], flush=True)

    def note_idle(self, when: str) -> None:
        time.sleep(self.seconds / 2)
        with self.lite.peak_memory() as samples:
            pass
        self.note_memory(when, samples)

    def indexed(self) -> dict[str, int]:
        broker = calls.leader(self.lite)
        return dict(wait_until(lambda: calls.info(broker), 900, "the index"))

    def fill(self, group: Group) -> None:
        create_topic(group, PARENT if group.is_lite else "")
        broker = calls.leader(group)
        for nth, first in enumerate(range(0, self.names, BATCH)):
            calls.send(broker, nth, range(first, min(first + BATCH, self.names)), group.is_lite)
        for name in (TOPIC, BEHIND, CURRENT):
            calls.create_group(group, name, group.is_lite)

    def create(self) -> None:
        self.fill(self.plain)
        self.note_idle("empty")
        with self.lite.peak_memory() as samples:
            began = time.monotonic()
            self.fill(self.lite)
            count = self.indexed()["currentLmqNum"]
        print(f"{count:,} lite topics were created in {time.monotonic() - began:.1f} s")
        check(count == self.names, f"{self.names} names have made {count} lite topics")
        self.note_memory("creating them, peak", samples)
        self.note_idle("idle")

    def sends(self, client: Child) -> None:
        """The subscribers do not receive, as the ordinary topic has no consumer either."""
        calls.sync(calls.leader(self.lite), BEHIND, "PARTIAL_ADD", self.active)
        lite, plain = side(self.lite), side(self.plain)
        own, other = [], []
        with self.lite.peak_memory() as samples:
            for label in self.labels(2):
                other.append(run_phase(client, label, plain, lite, "plain", self.seconds).rate)
                rate = run_phase(client, label, lite, plain, "lite", self.seconds).rate
                # A send counts once it is indexed.
                began, loaded = time.monotonic(), self.indexed()["offsetTableSize"]
                own.append(rate * self.seconds / (self.seconds + time.monotonic() - began))
                check(loaded == self.active, f"{loaded} of {self.active} lite topics are active")
        self.note_memory("sending, peak", samples)
        rounds = slice(-self.rounds, None)
        self.compare("gRPC sends, msg/s, against an ordinary topic", own[rounds], other[rounds])

    def labels(self, warm_up: int) -> list[str]:
        return ["warm-up"] * warm_up + [str(nth + 1) for nth in range(self.rounds)]

    def deliveries(self, client: Child, stock: ProxiedBroker) -> None:
        create_topic(stock, PARENT)
        calls.create_group(stock, TOPIC, True)
        pids = [str(stock.pid(name)) for name in ("namesrv", *stock.members, PROXY)]
        ours, theirs = side(self.lite), Side("RocketMQ", stock, pids)
        own, other = [], []
        with self.lite.peak_memory() as samples:
            subscribe(client, theirs)
            # RocketMQ creates its lite topics meanwhile, and its JVMs compile.
            for _ in range(3 * self.rounds):
                run_phase(client, "warm-up", theirs, ours, "deliver", self.seconds)
            subscribe(client, ours)
            for label in self.labels(1):
                own.append(run_phase(client, label, ours, theirs, "deliver", self.seconds).rate)
                other.append(run_phase(client, label, theirs, ours, "deliver", self.seconds).rate)
        broker, code = calls.leader(self.lite), calls.GET_LITE_GROUP_INFO
        wait_until(lambda: calls.info(broker, code, group=TOPIC)["totalLagCount"] == 0, 30, "acks")
        self.note_memory("sending, receiving and acknowledging, peak", samples)
        self.compare("send, receive and ack, msg/s, against RocketMQ", own[1:], other[1:])

    def recovery(self, group: str, state: str) -> None:
        at_end, sides = group == CURRENT, (self.lite, self.plain)
        if at_end:
            calls.sync(calls.leader(self.lite), BEHIND, "COMPLETE_REMOVE", 0)
            calls.sync(calls.leader(self.lite), group, "PARTIAL_ADD", self.active, at_end)
        for it in sides:
            # The first pop fixes where a group starts in an ordinary topic.
            with contextlib.suppress(remoting.RemoteError):
                calls.pop(calls.leader(it), group, it.is_lite, group, at_end, 0)
        # Both groups store their state meanwhile, so neither has to apply its log again.
        time.sleep(self.seconds / 2)
        for event, measure in (("failover", Group.failover), ("restart", Group.restart_all)):
            times = [[measure(it, group, at_end) for it in sides] for _ in range(3 * self.rounds)]
            for nth, until in enumerate(("a send", "a delivery")):
                own, other = ([both[at][nth] for both in times] for at in (0, 1))
                self.compare(f"{event} until {until}, ms, {state}", own, other)


def side(group: Group) -> Side:
    pids = [str(group.pid(name)) for name in ("namesrv", *group.ports.broker)]
    return Side("RaftMQ", group, pids)


def subscribe(client: Child, to: Side) -> None:
    done, began = len(client.of("idle")), time.monotonic()
    client.write(f"subscribe {to.cluster.grpc}")
    client.wait_for(lambda child: len(child.of("idle")) > done, 300, "the subscriptions")
    failures = int(client.of("idle")[-1]["failures"])
    check(not failures, f"{failures} wrong messages from {to.name} (log: {client.log})")
    print(f"subscribing to {to.name} took {time.monotonic() - began:.1f} s", flush=True)


@plain_case("benchmark/lite", JAVA, shared=False, only="ours", is_long=True, alone=True)
def lite(ctx: Context) -> None:
    flush = f"flushDiskType={os.environ.get('RAFTMQ_BENCHMARK_FLUSH', 'ASYNC_FLUSH')}"
    # The subscribers that do not poll send no heartbeats either.
    settings = (flush, "liteSubscriptionCheckTimeoutMills=86400000")
    run = Run(Group(ctx.work / "lite", settings, True), Group(ctx.work / "plain", settings, False))
    # Each kill blocks a name of one client, and a client has a quota of 2,000.
    least, most = calls.CLIENTS * (12 * run.rounds + 1), min(calls.CLIENTS * 2000, run.names // 2)
    check(least <= run.active <= most, f"RAFTMQ_BENCHMARK_ACTIVE is not from {least} to {most}")
    jars = SdkJars([SOURCES / "benchmark" / f"{it}Throughput.java" for it in ("", "Lite")])
    jars.fetch()
    stock = ProxiedBroker(ctx.work / "stock", settings=(flush, STOCK_STORE, *UNHURRIED))
    stock.jvm_options = JVM  # type: ignore[assignment]  # inferred as a tuple of fixed length
    stock.broker_memory = stock.proxy_memory = HEAP
    print(f"{run.names:,} lite topics, {run.active:,} active, {flush}, {run.seconds} s per phase")
    with run.lite, run.plain:
        run.create()
        names = ctx.work / "names"
        names.write_text("".join(f"{calls.name(index)}\n" for index in range(2 * run.active)))
        arguments = ["--topic", TOPIC, "--names", names, "--clients", calls.CLIENTS]
        options = ("-Xms1g", "-Xmx1g", *JVM, "-Drocketmq.log.level=WARN")
        command = jars.command("LiteThroughput", arguments, ctx.work / "client.home", None, options)
        titles = ("msg/s", "server CPU us", "client CPU us", "other cores", "failures")
        print(COLUMNS.format("round", "side", "work", *titles))
        with Child("LiteThroughput", command, ctx.work / "client.log") as client:
            run.sends(client)
            with stock:
                run.deliveries(client, stock)
        run.note_idle("idle again")
        run.recovery(BEHIND, "with a backlog")
        run.recovery(CURRENT, "without a backlog")
    print("\n| the leader's private memory | MiB |\n|---|---|", *run.memory, sep="\n")
    print("\n| median (range) | lite topics | other | ratio |\n|---|---|---|---|")
    print(*run.results, sep="\n", flush=True)
