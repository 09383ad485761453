"""Runs sequences on a cluster, and returns what their consumers got."""

from collections.abc import Mapping
from pathlib import Path

from .. import remoting
from ..clusters import GROUP, MEMBERS, UNHURRIED, Cluster, StockCluster
from ..java import Jars
from ..observations import Observations
from ..paths import SERVER_VERSION
from ..process import wait_until
from . import deliveries

JARS = Jars(SERVER_VERSION)
SEGMENT_BYTES = 8 << 20
SETTINGS = (
    # The step `expire` fills the first segment, and has it deleted.
    f"mappedFileSizeCommitLog={SEGMENT_BYTES}",
    f"maxMessageSize={SEGMENT_BYTES // 8}",
    "fileReservedTime=0",
    "cleanResourceInterval=500",
    "newQueueWaitSeconds=1",
    *UNHURRIED,
)
STOCK_SETTINGS = (
    "enableDLegerCommitLog=false",
    "brokerId=0",
    # With more threads, RocketMQ reorders a connection's offset commits, and the pulls it wakes.
    "consumerManageThreadPoolNums=1",
    "pullMessageThreadPoolNums=1",
    # Otherwise its nameserver can miss one of several concurrent topic updates.
    "enableSingleTopicRegister=true",
)


class StockBroker(StockCluster):
    """One plain broker: RocketMQ's replication plays no part in consumer offsets."""

    members = MEMBERS[:1]

    def start(self) -> None:
        self.settings += STOCK_SETTINGS
        for name in ("namesrv", *self.members):
            self.start_one(name)


def path_of(seed: int, index: int, step: str) -> str:
    return f"{seed:02}.{index:02} {step}"


def observe(cluster: Cluster, sequences: Mapping[int, list[str]], work: Path) -> Observations:
    file = work / "sequences.tsv"
    lines = ("\t".join([f"seed-{seed}", *steps]) + "\n" for seed, steps in sequences.items())
    file.write_text("".join(lines), encoding="utf-8")
    with cluster:
        leader = wait_until(lambda: remoting.members(cluster.namesrv, GROUP).get(0), 60, "a leader")
        options = ["--file", file, "--leader", leader, "--segment", SEGMENT_BYTES]
        name = f"{cluster.kind}-client"
        with JARS.start("Sequences", options, work, cluster.namesrv, name) as client:
            client.wait_for(lambda child: child.of("done"), 900, "the sequences")
    found: Observations = {}
    for record in client.of("got"):
        seed, index = int(record["name"].removeprefix("seed-")), int(record["step"])
        pairs = (it.split(":") for it in record["messages"].split())
        got = deliveries.Deliveries((int(queue), int(number)) for queue, number in pairs)
        found[path_of(seed, index, sequences[seed][index])] = deliveries.render(got)
    return found
