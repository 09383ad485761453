"""The workloads of the Java gRPC SDK."""

import statistics
from dataclasses import dataclass
from pathlib import Path

from ..java import SOURCES
from ..process import Child, check
from ..samples import record
from ..sdk import SdkJars
from .sides import JVM, TOPIC, Side, create_topic, setting

WORKS = ("send", "receive")
COLUMNS = "{:9}{:10}{:9}{:>9}{:>15}{:>15}{:>13}{:>10}"


@dataclass
class Phase:
    side: str
    work: str
    rate: float
    server_micros: float


def run_phase(client: Child, label: str, side: Side, other: Side, work: str, secs: float) -> Phase:
    done = len(client.of("idle"))
    client.write(f"{work} {side.cluster.grpc} {secs * 1000:.0f} {','.join(side.pids + other.pids)}")
    client.wait_for(lambda child: len(child.of("idle")) > done, secs + 180, f"{work} to end")
    phase, failures = client.of("phase")[-1], int(client.of("idle")[-1]["failures"])
    messages, elapsed = int(phase["messages"]), int(phase["nanos"]) / 1e9
    server, own, idle = (
        sum(int(phase[pid]) for pid in pids) / 1000
        for pids in (side.pids, [str(client.pid)], other.pids)
    )
    each = 1e6 / messages
    cells = (f"{value:.0f}" for value in (messages / elapsed, server * each, own * each))
    row = COLUMNS.format(label, side.name, work, *cells, f"{idle / elapsed:.2f}", failures)
    print(row, flush=True)
    check(not failures or side.name != "RaftMQ", f"{failures} calls failed (log: {client.log})")
    return Phase(side.name, work, messages / elapsed, server * each)


def summarize(phases: list[Phase]) -> None:
    for work in WORKS:
        rates, micros = {}, {}
        for side in ("RaftMQ", "RocketMQ"):
            own = [phase for phase in phases if (phase.side, phase.work) == (side, work)]
            rates[side] = statistics.median(phase.rate for phase in own)
            micros[side] = statistics.median(phase.server_micros for phase in own)
        print(
            f"{work}, median of {len(own)}: {rates['RaftMQ']:.0f} against {rates['RocketMQ']:.0f}"
            f" msg/s ({rates['RaftMQ'] / rates['RocketMQ']:.2f} times), server CPU"
            f" {micros['RaftMQ']:.0f} against {micros['RocketMQ']:.0f} us per message",
            flush=True,
        )


def compare(ours: Side, theirs: Side, work: Path) -> None:
    seconds = setting("SECONDS", 8)
    jars = SdkJars([SOURCES / "benchmark" / "Throughput.java"])
    jars.fetch()
    create_topic(ours.cluster)
    create_topic(theirs.cluster)
    options = ("-Xms1g", "-Xmx1g", *JVM, "-Drocketmq.log.level=WARN")
    arguments = ["--endpoints", f"{ours.cluster.grpc},{theirs.cluster.grpc}", "--topic", TOPIC]
    command = jars.command("Throughput", arguments, work / "client.home", None, options)
    print(f"1 KiB, {seconds} s per phase; receive includes the ack; CPU per message")
    titles = ("msg/s", "server CPU us", "client CPU us", "other cores", "failures")
    print(COLUMNS.format("round", "side", "work", *titles))
    phases = []
    with Child("Throughput", command, work / "client.log") as client:
        # RaftMQ's turn is for the client's JVM.
        passes = max(1, setting("GRPC_WARM_UP", 64) // seconds // len(WORKS))
        for side, other in [(ours, theirs)] + [(theirs, ours)] * passes:
            for name in WORKS:
                phase = run_phase(client, "warm-up", side, other, name, seconds)
                record(f"warm-up-grpc-{name}/{side.name}/rate", phase.rate)
        for nth in range(setting("ROUNDS", 3)):
            for side, other in ((ours, theirs), (theirs, ours)):
                for name in WORKS:
                    phase = run_phase(client, str(nth + 1), side, other, name, seconds)
                    record(f"grpc-{name}/{side.name}/rate", phase.rate)
                    record(f"grpc-{name}/{side.name}/cpu", phase.server_micros)
                    phases.append(phase)
    summarize(phases)
