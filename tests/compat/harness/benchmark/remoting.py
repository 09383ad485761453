"""The workloads of the Java remoting client."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..clusters import MEMBERS
from ..java import SOURCES
from ..paths import SERVER_VERSION
from ..process import Child, check, wait_until
from ..samples import record
from ..sdk import SdkJars
from .sides import JVM, Side, bytes_written, cpu_seconds, create_topic, pid_of, private_mib, setting

BODY_BYTES = 1024
TOPICS = 200
LATENCY_RATE = 1000
ROUTE_INTERVAL_MS = 100
# The README's workloads run in every round, and the others in every third.
HEADLINES = ("send-1", "send-64", "drain")


class Client:
    """One JVM with a producer and a consumer for each side."""

    def __init__(self, child: Child) -> None:
        self.child = child

    def call(self, side: Side, command: str) -> dict[str, float]:
        done = len(self.child.of("phase"))
        self.child.write(f"{side.cluster.namesrv} {command}")
        self.child.wait_for(lambda it: len(it.of("phase")) > done, 150, f"{command} to end")
        phase = self.child.of("phase")[-1]
        return {name: float(value) for name, value in phase.items() if name != "kind"}

    def measure(self, side: Side, work: str, command: str) -> None:
        written, cpu = bytes_written(side.cluster.folder), cpu_seconds(side.pids)
        phase = self.call(side, command)
        cpu = cpu_seconds(side.pids) - cpu
        written = bytes_written(side.cluster.folder) - written
        messages = phase["messages"]
        results = {"failures": phase["failures"]}
        if messages:
            results["rate"] = messages / phase["nanos"] * 1e9
            results["cpu"] = cpu / messages * 1e6
        if phase["p50"]:
            results |= {name: phase[name] / 1e6 for name in ("p50", "p99")}
            results["written"] = written / len(MEMBERS) / messages / BODY_BYTES
        report(work, side, results)


def report(work: str, side: Side, results: dict[str, float]) -> None:
    for name, value in results.items():
        record(f"{work}/{side.name}/{name}", value)
    cells = ", ".join(f"{name} {value:.5g}" for name, value in results.items())
    print(f"{work:20}{side.name:10}{cells}", flush=True)


@contextmanager
def client_of(sides: list[Side], work: Path) -> Iterator[Client]:
    jars = SdkJars([SOURCES / "benchmark" / "RemotingThroughput.java"], SERVER_VERSION, "")
    jars.fetch()
    nameservers = [side.cluster.namesrv for side in sides]
    arguments, options = ["--nameservers", ",".join(nameservers)], ("-Xms1g", "-Xmx1g", *JVM)
    command = jars.command("RemotingThroughput", arguments, work, nameservers[0], options)
    with Child("RemotingThroughput", command, work / "remoting.log") as child:
        yield Client(child)


def compare(ours: Side, theirs: Side, work: Path) -> None:
    """Warms both sides up with every workload, and then alternates them."""
    millis, backlog = setting("SECONDS", 3) * 1000, setting("BACKLOG", 100_000)
    works = {f"send-{threads}": f"send {threads} 1 {millis}" for threads in (1, 16, 64)}
    works[f"topics-{TOPICS}"] = f"send 64 {TOPICS} {millis}"
    works["drain"] = f"drain {backlog}"
    works["latency"] = f"latency {LATENCY_RATE} {millis}"
    sides = [ours, theirs]
    for side in sides:
        for topic in ("backlog", "steady", *(f"send{nth}" for nth in range(TOPICS))):
            create_topic(side.cluster, topic=topic)
    with client_of(sides, work) as client:
        for side in sides:
            client.call(side, f"fill {backlog}")
        # RaftMQ's one pass is for the client's JVM.
        for side, seconds in ((ours, 0), (theirs, setting("WARM_UP", 100))):
            end = time.monotonic() + seconds
            while True:
                for name, command in works.items():
                    client.measure(side, f"warm-up-{name}", command)
                if time.monotonic() >= end:
                    break
        for nth in range(setting("ROUNDS", 3)):
            for name in HEADLINES if nth % 3 else works:
                for side in sides:
                    client.measure(side, name, works[name])
            sides.reverse()
    idle(sides, millis / 1000)


def idle(sides: list[Side], seconds: float) -> None:
    """Measures both sides over the same periods, without clients."""
    time.sleep(seconds)
    groups = [(side, "cores", side.pids) for side in sides]
    for side in sides:
        follower = next(member for member in MEMBERS if member != side.cluster.leader())
        groups.append((side, "follower-cores", [pid_of(side.cluster, follower)]))
    for _ in range(setting("ROUNDS", 3)):
        before = [cpu_seconds(pids) for _, _, pids in groups]
        time.sleep(seconds)
        for (side, name, pids), cpu in zip(groups, before, strict=True):
            report("idle", side, {name: (cpu_seconds(pids) - cpu) / seconds})
        for side in sides:
            report("idle", side, {"memory": private_mib(side.pids)})


def kill_leaders(side: Side, kills: int, work: Path) -> None:
    """Times the next acknowledged send. The last victim stays down."""
    cluster = side.cluster
    with client_of([side], work) as client:
        for nth in range(1, kills + 1):
            # Opens connections, and gives a restarted member time to catch up.
            client.call(side, "send 1 1 1000")
            leader = wait_until(cluster.leader, 60, "a leader")
            phase = client.call(side, f"kill {pid_of(cluster, leader)} {ROUTE_INTERVAL_MS}")
            check(cluster.leader() != leader, f"{leader} is still the leader of {side.name}")
            report("kill", side, {"gap": phase["nanos"] / 1e9})
            if nth < kills:
                cluster.restart(leader)  # type: ignore[attr-defined]  # both kinds have it
                cluster.wait_ready(90)
