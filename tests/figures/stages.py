"""What is measured, by which program, in the order of its importance."""

from dataclasses import dataclass, field
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]


@dataclass
class Stage:
    name: str
    # The usual duration on two idle cores.
    seconds: int
    command: list[str]
    env: dict[str, str] = field(default_factory=dict)


def stages(bench_binary: Path, is_short: bool) -> list[Stage]:
    def size(full: int, short: int = 1) -> str:
        return str(short if is_short else full)

    def case(name: str) -> list[str]:
        return [str(PROJECT / "tests/compat/run.sh"), name]

    def bench(options: str, seconds: int = 2, rounds: int = 3) -> list[str]:
        lengths = ["--seconds", size(seconds), "--rounds", size(rounds), "--warm-up", size(60)]
        return [str(bench_binary), *options.split(), *lengths]

    lengths = {
        "SECONDS": size(2),
        "ROUNDS": size(15, 2),
        "KILLS": size(5, 2),
        "BACKLOG": size(100_000, 3200),
        "WARM_UP": size(150),
        "GRPC_WARM_UP": size(100),
    }
    clients = {f"RAFTMQ_BENCHMARK_{name}": value for name, value in lengths.items()}
    clients["RAFTMQ_BENCHMARK_FLUSH"] = "SYNC_FLUSH"
    faults = {"RAFTMQ_FAULTS": size(3)}
    modes = "--sides ours,ours-async,tls,grpc,dedup --works send --callers 1,64"
    works = "--works send,drain,latency --callers 1,16,256 --idle"
    cloud = "--flush 2 --round-trip 1 --sides ours,nats,echo-sync,nats-sync,controller-sync"
    return [
        Stage("clients", 1170, case("benchmark/clients"), clients),
        # With its `failover/`, a name would also select the cases that begin with it.
        Stage("kill", 170, case("haproxy-kill"), faults),
        Stage("host", 170, case("haproxy-vanish"), faults),
        Stage("nats", 190, bench(f"--sides ours,nats {works}", 1, 9)),
        Stage("cloud", 240, bench(f"{cloud} --works none --callers 1,64", 2, 5)),
        Stage("kafka", 190, bench(f"--sides ours,kafka {works}")),
        Stage("modes", 80, bench(modes)),
        Stage("link", 15, bench("--sides none --link 100", 3)),
        Stage("standby", 25, bench("--sides none --standby 100", 6)),
        Stage("archive", 60, bench("--sides none --archive 30 --brief", 3)),
    ]
