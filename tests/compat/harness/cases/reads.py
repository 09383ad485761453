"""Consumption goes on when the leader dies, and while there is no leader: the last member serves what it has applied."""

import re
import time
from collections import defaultdict

from .. import remoting
from ..checks import acknowledged, all_of, exactly_once
from ..clusters import GROUP, MEMBERS, OurCluster
from ..java import all_versions
from ..paths import PROJECT
from ..process import Child, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from .deploy import status

BIN = PROJECT / "deploy" / "bin"
MESSAGES = 400


@plain_case("reads/no-leader", JAVA, shared=False, only="ours", waits=25)
def no_leader(ctx: Context) -> None:
    """A push consumer with a backlog loses two of three members. Sent to a follower before, it does not notice; reading from
    the leader, it finds the follower with its next look at the route."""
    for jars in ctx.versions():
        jars.fetch()
        for name, settings in (
            ("follower", ("slaveReadEnable=true", "accessMessageInMemoryMaxRatio=0")),
            ("leader", ()),
        ):
            folder = ctx.work / f"{jars.version}-{name}"
            cluster = OurCluster(folder / "cluster", settings=settings)
            # How often a client looks at the route; 30 s by default.
            poll = 30_000 if ctx.scale > 1 else 3_000
            with cluster:
                consume_without_leader(cluster, jars, folder, name, poll)


def consume_without_leader(cluster: OurCluster, jars, folder, name: str, poll: int) -> None:
    def start(main: str, log: str, **options):
        arguments = [part for option, value in options.items() for part in (f"--{option}", str(value))]
        return jars.start(main, arguments, folder, cluster.namesrv, log)

    with start("Produce", "Produce-1", mode="sync", topic="Backlog", count=MESSAGES) as producer:
        check(producer.wait(60) == 0, f"the producer failed (log: {producer.log})")
        sent = acknowledged(producer)
    with start("Push", "Push", topic="Backlog", group="BacklogGroup", pause=20, ahead=8, poll=poll) as consumer:
        consumer.wait_for(lambda c: len(c.of("got")) >= 60, 30, "the first messages")
        # The leader suggests broker 1, which is n0, or the next follower while n0 leads.
        leader = cluster.leader()
        left = next(member for member in MEMBERS if member != leader)
        before = len(consumer.of("got"))
        for member in MEMBERS:
            if member != left:
                cluster.kill(member)
        killed = time.monotonic()
        check(before < MESSAGES / 2, f"the backlog was gone: {before} of {MESSAGES} messages")
        # What the client had pulled in advance does not show that it reads from the last member.
        ahead = 8 * 8 + 2 * 4
        consumer.wait_for(lambda c: len(c.of("got")) >= before + ahead, 60, "messages from the last member")
        resumed = time.monotonic() - killed
        consumer.wait_for(*all_of([record["body"] for record in sent], 60))
        took = time.monotonic() - killed
        print(
            f"      reads/no-leader: {jars.version}, reading from the {name}, route every {poll / 1000:.0f} s: {MESSAGES - before} messages left when {left} remained alone;"
            f" {ahead} more after {resumed:.1f} s, all after {took:.1f} s",
            flush=True,
        )
        for member in MEMBERS:
            if member != left:
                cluster.restart(member)
        cluster.wait_ready(30)
        with start("Produce", "Produce-2", mode="sync", topic="Backlog", count=20, prefix="later") as producer:
            check(producer.wait(60) == 0, f"the producer failed (log: {producer.log})")
            sent += acknowledged(producer)
        consumer.wait_for(*all_of([record["body"] for record in sent], 60))
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
        got = consumer.of("got")
        if forced_rebalance(cluster):
            # The client releases its queues, and then repeats what it had not committed.
            print("      reads/no-leader: the new leader forced a rebalance", flush=True)
            got = list({record["offsetId"]: record for record in got}.values())
        else:
            is_kept = all(record["ids"] for record in consumer.of("queues"))
            check(is_kept, f"the consumer released its queues by itself (log: {consumer.log})")
        exactly_once(sent, got)


def forced_rebalance(cluster: OurCluster) -> bool:
    """Whether a leader made the consumer rebalance, because it saw no pulls after its election."""
    logs = [file for file in (cluster.folder / "logs").rglob("*") if file.is_file()]
    return any(b"rebalanced consumers whose pulls were lost" in log.read_bytes() for log in logs)


def await_commits(cluster: OurCluster, count: int) -> None:
    """One-way commits reach the log a moment later. Waits until all members have applied them."""
    leader = remoting.members(cluster.namesrv, GROUP)[0]

    def committed() -> int:
        return sum(remoting.committed(leader, "KnownGroup", "Known", queue) for queue in range(4))

    def applied() -> list[int]:
        return [member["appliedIndex"] for member in status(cluster, GROUP)] or [0]

    wait_until(lambda: committed() == count, 30, "the offset commits")
    goal = max(applied())
    wait_until(lambda: min(applied()) >= goal, 30, "all members to apply the offset commits")


@plain_case("reads/remembered", JAVA, shared=False, only="ours", is_long=True, alone=True)
def remembered(ctx: Context) -> None:
    """A consumer that starts while there is no leader goes on where its group was. Older ones take a refused question for "never
    consumed", and would get the whole history again."""
    for jars in all_versions():
        jars.fetch()
        folder = ctx.work / jars.version

        def start(main: str, log: str, jars=jars, folder=folder, **options):
            arguments = [part for option, value in options.items() for part in (f"--{option}", str(value))]
            return jars.start(main, arguments, folder, cluster.namesrv, log)

        with OurCluster(folder / "cluster") as cluster:
            with start("Produce", "Produce-1", mode="sync", topic="Known", count=40) as producer:
                check(producer.wait(60) == 0, f"the producer failed (log: {producer.log})")
                before = [record["body"] for record in acknowledged(producer)]
            with start("Push", "Push-1", topic="Known", group="KnownGroup") as consumer:
                consumer.wait_for(*all_of(before))
                check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
            await_commits(cluster, len(before))
            leader = cluster.leader()
            left = next(member for member in MEMBERS if member != leader)
            gone = [member for member in MEMBERS if member != left]
            for member in gone:
                cluster.kill(member)
            with start("Push", "Push-2", topic="Known", group="KnownGroup", poll=1000, heartbeat=1000) as consumer:
                consumer.wait_for(lambda c: c.of("ready"), 60, "the consumer to start")
                time.sleep(5)
                for member in gone:
                    cluster.restart(member)
                cluster.wait_ready(30)
                with start("Produce", "Produce-2", mode="sync", topic="Known", count=10, prefix="new") as producer:
                    check(producer.wait(60) == 0, f"the producer failed (log: {producer.log})")
                    new = [record["body"] for record in acknowledged(producer)]
                consumer.wait_for(*all_of(new, 60))
                check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
            again = [record["body"] for record in consumer.of("got") if record["body"] in before]
            check(not again, f"{jars.version}: {len(again)} messages came again, e.g. {again[:3]}")


@plain_case("reads/failover", JAVA, shared=False, only="ours", is_long=True, alone=True)
def failover(ctx: Context) -> None:
    """A group of two push consumers and an orderly one read along while a producer sends, leadership is handed over three times,
    and the leader is killed."""
    for jars in all_versions():
        jars.fetch()
        cluster = OurCluster(ctx.work / jars.version / "cluster", endpoint=True)
        with cluster:
            consume_through_switches(cluster, jars, ctx.work / jars.version)


def consume_through_switches(cluster: OurCluster, jars, folder) -> None:
    def start(main: str, log: str, **options) -> Child:
        arguments = [part for option, value in options.items() for part in (f"--{option}", str(value))]
        return jars.start(main, arguments, folder, cluster.namesrv, log)

    def consumer(name: str, group: str, orderly: str) -> Child:
        # The client's default time between heartbeats.
        return start("Push", name, topic="Along", group=group, instance=name, orderly=orderly, heartbeat=30_000)

    with start("Produce", "Produce-first", mode="sync", topic="Along", count=40, prefix="first") as producer:
        check(producer.wait(60) == 0, f"the producer failed (log: {producer.log})")
        sent = acknowledged(producer)
    with (
        consumer("Push-a", "AlongGroup", "false") as a,
        consumer("Push-b", "AlongGroup", "false") as b,
        consumer("Push-orderly", "OrderlyGroup", "true") as orderly,
        # As fast as a consumer can follow on a busy machine.
        start("Produce", "Produce", mode="loop", topic="Along", count=0, pause=10, timeout=3000, retries=2) as producer,
    ):
        for child in (a, b, orderly):
            # A race inside the client may cost a heartbeat, and the next one comes only 30 s later.
            child.wait_for(lambda c: len(c.of("got")) >= 100, 60, "the first messages")

        def more_sends(count: int, when: str) -> None:
            seen = len(producer.of("sent"))
            producer.wait_for(lambda p: len(p.of("sent")) >= seen + count, 60, f"sends after {when}")

        begun = int(time.time() * 1000)
        for _ in range(3):
            transfer = [BIN / "mqadmin", "transferLeader", "-n", cluster.namesrv, "-g", GROUP]
            wait_until(lambda: run(transfer).returncode == 0, 30, "a hand-over")
            more_sends(200, "a hand-over")
        name, at = re.search(r"killed (n\d) .* at (\d+) ms", cluster.kill_leader()).groups()
        killed = int(at)
        more_sends(500, f"the death of {name}")
        check(producer.finish() == 0, f"the producer failed (log: {producer.log})")
        sent += producer.of("sent")
        failed = {record["body"] for record in producer.of("failed")}
        wanted = {record["body"] for record in sent}
        orderly.wait_for(*all_of(wanted, 60))
        wait_until(lambda: wanted <= {record["body"] for record in got(a, b)}, 60, "every message to be received by one of two")
        for child in (a, b, orderly):
            check(child.finish() == 0, f"a consumer did not end cleanly (log: {child.log})")
    received = {"concurrent": got(a, b), "orderly": got(orderly)}
    planned, gaps, repeated = {}, {}, {}
    for kind, records in received.items():
        bodies = {record["body"] for record in records}
        strange = bodies - wanted - failed
        check(not strange, f"{len(strange)} messages were received that were not sent, e.g. {sorted(strange)[:3]}")
        planned[kind] = max(longest_gaps([record for record in records if int(record["at"]) < killed], begun).values())
        gaps[kind] = max(longest_gaps(records, killed).values())
        # Repetitions before the first switch do not count: the second consumer took queues over from the first.
        repeated[kind] = repeats_since(records, begun)
    print(
        f"      {jars.version}: {len(sent)} messages, {len(failed)} sends failed; received again since the first switch: {repeated};"
        f" longest time without a message of a queue while leadership was handed over: {planned} ms, around the kill: {gaps} ms",
        flush=True,
    )
    none_before_its_predecessor(got(orderly))
    # Each hand-over ends the consumers' connections to the leader, which answers the pulls that wait there.
    check(max(planned.values()) < 3000, f"a queue's messages stopped for {planned} ms while leadership was handed over")
    # A 5.x client notices that its connection has closed. For a 4.x client that was waiting for messages on it, the pull's own
    # time out of 30 s has to pass, and the client's pause after it.
    limit = 40_000 if jars.version.startswith("4.") else 10_000
    check(max(gaps.values()) < limit, f"a queue's messages stopped for {gaps} ms, {limit} ms are allowed")


def got(*consumers: Child) -> list[dict]:
    """What the consumers received, in the order of its time."""
    return sorted((record for consumer in consumers for record in consumer.of("got")), key=lambda record: int(record["at"]))


def repeats_since(received: list[dict], since: int) -> int:
    """How many messages came after the time `since` that had come already."""
    seen, repeats = set(), 0
    for record in received:
        repeats += record["body"] in seen and int(record["at"]) > since
        seen.add(record["body"])
    return repeats


def longest_gaps(received: list[dict], since: int) -> dict[str, int]:
    """By queue, the longest time in ms between two messages of which the later came after the time `since`."""
    times = defaultdict(list)
    for record in received:
        times[record["queue"]].append(int(record["at"]))
    return {
        queue: max((later - earlier for earlier, later in zip(at, at[1:]) if later > since), default=0)
        for queue, at in times.items()
    }


def none_before_its_predecessor(received: list[dict]) -> None:
    """Within each queue no message came before the one in front of it; a message may come again."""
    ends: dict[str, int] = defaultdict(int)
    for record in received:
        queue, offset = record["queue"], int(record["offset"])
        check(offset <= ends[queue], f"queue {queue}: offset {offset} came before {ends[queue]}")
        ends[queue] = max(ends[queue], offset + 1)
