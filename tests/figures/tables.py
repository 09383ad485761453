"""Which samples each table shows. Names are `STAGE/WORK/SIDE/MEASURE`."""

from dataclasses import dataclass

RATE = "msg/s"


@dataclass(frozen=True)
class Row:
    """Compares two sides. `name` has `{}` in the place of the side."""

    label: str
    unit: str
    name: str
    sides: tuple[str, str]

    def names(self) -> list[str]:
        return [self.name.format(side) for side in self.sides]


def _client(sample: str, unit: str, label: str) -> Row:
    return Row(label, unit, "clients/" + sample.replace("/", "/{}/"), SYSTEMS)


SYSTEMS = ("RaftMQ", "RocketMQ")
CLIENTS = [
    _client("send-1/rate", RATE, "send, 1 thread"),
    _client("send-16/rate", RATE, "send, 16 threads"),
    _client("send-64/rate", RATE, "send, 64 threads"),
    _client("topics-200/rate", RATE, "send to 200 topics, 64 threads"),
    _client("drain/rate", RATE, "consume a backlog"),
    _client("grpc-send/rate", RATE, "gRPC: send, 64 in flight"),
    _client("grpc-receive/rate", RATE, "gRPC: receive and ack"),
    _client("send-1/p50", "ms", "send latency, 1 thread, p50"),
    _client("send-1/p99", "ms", "send latency, 1 thread, p99"),
    _client("send-64/p99", "ms", "send latency, 64 threads, p99"),
    _client("latency/p50", "ms", "end-to-end latency, p50"),
    _client("latency/p99", "ms", "end-to-end latency, p99"),
]
CLIENT_COSTS = [
    _client("send-1/cpu", "µs", "server CPU per send, 1 thread"),
    _client("send-64/cpu", "µs", "server CPU per send, 64 threads"),
    _client("drain/cpu", "µs", "server CPU per message of a backlog"),
    _client("grpc-send/cpu", "µs", "server CPU per gRPC send"),
    _client("grpc-receive/cpu", "µs", "server CPU per gRPC receive and ack"),
    _client("send-1/written", "B/B", "disk writes, 1 thread"),
    _client("send-64/written", "B/B", "disk writes, 64 threads"),
    _client("idle/cores", "cores", "idle CPU of all servers"),
    _client("idle/memory", "MiB", "private memory of all servers, after the load"),
]
KILL = _client(
    "kill/gap",
    "s",
    "`kill -9` of the leader to the next send, routes polled every 0.1 s",
)


def _other(system: str) -> list[Row]:
    def row(sample: str, unit: str, label: str) -> Row:
        name = f"{system}/" + sample.replace("/", "/{}/")
        return Row(label, unit, name, ("ours", system))

    return [
        row("send-1/rate", RATE, "send, 1 sender"),
        row("send-16/rate", RATE, "send, 16 senders"),
        row("send-256/rate", RATE, "send, 256 senders"),
        row("drain/rate", RATE, "consume a backlog"),
        row("latency/p50", "ms", "end-to-end latency, p50"),
        row("latency/p99", "ms", "end-to-end latency, p99"),
        row("send-1/cpu", "µs", "server CPU per send, 1 sender"),
        row("send-256/cpu", "µs", "server CPU per send, 256 senders"),
        row("idle/cores", "cores", "idle CPU of all servers"),
        row("idle/memory", "MiB", "private memory of all idle servers"),
    ]


OTHERS = {"NATS": _other("nats"), "Kafka": _other("kafka")}

_CLOUD_SIDES = {
    "controller-sync": "RocketMQ",
    "nats-sync": "NATS",
    "nats": "NATS without fsync",
    "echo-sync": "bare quorum",
}
_SENDERS = {1: "1 sender", 64: "64 senders"}
CLOUD = [
    Row(f"{system}, {senders}", RATE, f"cloud/send-{count}/{{}}/rate", ("ours", side))
    for side, system in _CLOUD_SIDES.items()
    for count, senders in _SENDERS.items()
]

# The rows of the READMEs, by the other system's sample, with an English and a Chinese label.
HEADLINES = {
    "clients/send-64/RocketMQ/rate": ("send, 64 threads", "发送，64 个线程"),
    "clients/grpc-send/RocketMQ/rate": ("gRPC send, 64 in flight", "gRPC 发送，64 个并发请求"),
    "clients/send-1/RocketMQ/p50": ("send latency, 1 thread, p50", "发送延迟，1 个线程，p50"),
    "clients/drain/RocketMQ/rate": (
        "consume a backlog from the page cache",
        "消费 Page Cache 中的堆积消息",
    ),
    "clients/kill/RocketMQ/gap": (
        KILL.label,
        "从 `kill -9` Leader 到下一次发送成功，每 0.1 秒更新路由",
    ),
    "cloud/send-1/nats/rate": (
        "send, 1 sender, simulated cloud disks and zones",
        "发送，单并发，模拟云盘和跨可用区",
    ),
}
OTHER_SIDES = {"RocketMQ": "RocketMQ", "nats": "NATS"}

_MODES = {
    "ours-async": "`ASYNC_FLUSH`",
    "tls": "TLS on all links, and signed requests",
    "grpc": "gRPC instead of remoting",
    "dedup": "deduplication",
}
_MODE_WORKS = (
    ("send-1/{}/rate", RATE, "send, 1 sender"),
    ("send-64/{}/rate", RATE, "send, 64 senders"),
)
_ARCHIVE = ("archive", "local")
OPTIONS = [
    *(
        Row(f"{mode}: {work}", unit, f"modes/{name}", (side, "ours"))
        for side, mode in _MODES.items()
        for name, unit, work in _MODE_WORKS
    ),
    Row("archive: send, 64 senders", RATE, "archive/send/{}/rate", _ARCHIVE),
    Row("archive: replay", RATE, "archive/replay-seaweedfs/{}/rate", _ARCHIVE),
]
# The label, unit and name of results that are compared with nothing.
DISTANT = [
    ("a link copies a backlog from four queues", RATE, "link/copy/link/rate"),
    ("sends with a standby region, of 20,000 offered", RATE, "standby/send/standby/rate"),
    ("the standby's lag meanwhile, sampled every 0.2 s", "ms", "standby/send/standby/lag"),
]

# The stage of each fault, with its label.
FAULTS = {
    "kill": "`kill -9` of the leader",
    "host": "loss of the leader's host",
}
APPLICATIONS = {"5.5.0": "Java 5.5.0", "4.9.8": "Java 4.9.8", "go": "Go", "python": "Python"}
GAPS = ("sends", "concurrent", "orderly")


def fault_name(stage: str, application: str, measure: str) -> str:
    return f"{stage}/fault/{application}/{measure}"


def compared() -> list[Row]:
    return [*CLIENTS, *CLIENT_COSTS, KILL, *CLOUD, *OPTIONS, *OTHERS["NATS"], *OTHERS["Kafka"]]


def headlines() -> list[tuple[Row, tuple[str, str]]]:
    rows = {row.names()[1]: row for row in compared()}
    return [(rows[name], labels) for name, labels in HEADLINES.items()]


def all_names() -> set[str]:
    rows = compared()
    names = {name for row in rows for name in row.names()} | {name for _, _, name in DISTANT}
    measures = (*GAPS, "failed")
    return names | {fault_name(a, b, c) for a in FAULTS for b in APPLICATIONS for c in measures}


def samples_of(stage: str) -> set[str]:
    """What a stage has to measure."""
    return {name.partition("/")[2] for name in all_names() if name.startswith(f"{stage}/")}
