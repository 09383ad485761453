"""A topic gains queues and a broker group, and no consumer misses their first messages."""

from .. import remoting
from ..clusters import CLUSTER, GROUP, OurCluster
from ..paths import binaries
from ..plain import leader, mqadmin, query, send
from ..process import Child, check, free_port_base, wait_until
from ..registry import JAVA, Context, own_cluster, plain_case

UPDATE_CONSUMER_OFFSET = 15
# Longer than the consumer's 20 s between two rebalances.
WAIT = "newQueueWaitSeconds=30"


def writable(cluster: OurCluster, group: str) -> int:
    shares = query(cluster, "topicRoute -t grown")["queueDatas"]
    return sum(it["writeQueueNums"] for it in shares if it["brokerName"] == group)


def start_group(ctx: Context) -> Child:
    port = free_port_base(range(10)) + 5
    settings = {
        "brokerClusterName": CLUSTER,
        "brokerName": "added",
        "brokerIP1": "127.0.0.1",
        "listenPort": port,
        "grpcServerPort": port + 2,
        "metricsPromExporterPort": port + 3,
        "storePathRootDir": ctx.work / "added",
        "mappedFileSizeCommitLog": "16MB",
        "copyMetadataFrom": GROUP,
    }
    words = [WAIT, *(f"{key}={value}" for key, value in settings.items())]
    return Child("added", [binaries() / "mqbroker", "-n", ctx.namesrv, *words], ctx.work / "b.log")


@plain_case("growth/broadcast", JAVA, False, "ours", 40)
def broadcast(ctx: Context) -> None:
    """A producer uses each new queue as soon as it can. The leader dies during the wait."""
    with OurCluster(ctx.work / "cluster", settings=(WAIT,)) as cluster:
        ctx = Context(cluster, ctx.work, ctx.scale, ctx.jars)
        mqadmin(cluster, "updateTopic -t grown -r 1 -w 1")
        options = {"from": "last", "broadcast": "true", "poll": "3000"}
        with ctx.java("Push", topic="grown", group="all", **options) as consumer:

            def receives() -> bool:
                send(leader(cluster), "grown", b"old")
                return bool(consumer.of("got"))

            wait_until(receives, 90, "the consumer to start", 0.5)
            with start_group(ctx):
                wait_until(lambda: remoting.members(ctx.namesrv, "added"), 60, "the new group")
                for _ in range(2):
                    mqadmin(cluster, f"alterTopic -b {leader(cluster)} -t grown -r 2 -w 2")
                counts = [writable(cluster, it) for it in ("added", GROUP)]
                check(counts == [0, 1], f"{counts} queues are writable at once")
                cluster.kill_leader()
                for group, queue in ("added", 0), (GROUP, 1):
                    wait_until(lambda g=group, q=queue: writable(cluster, g) > q, 90, group, 0.5)
                    send(leader(cluster, group), "grown", group.encode(), queue)
                wanted = {"old", "added", GROUP}
                consumer.wait_for(lambda c: {it["body"] for it in c.of("got")} == wanted, 60, "all")


@plain_case("growth/stopped-group", only="ours")
@own_cluster
def stopped_group(ctx: Context) -> None:
    """A new queue loses its first message before a stopped consumer group has seen the queue."""
    cluster, broker, name = ctx.cluster, leader(ctx.cluster), "compat-stopped"
    mqadmin(cluster, f"updateTopic -b {broker} -t {name} -r 1 -w 1")
    mqadmin(cluster, f"updateSubGroup -b {broker} -g {name}")
    send(broker, name, b"consumed")
    fields = {"consumerGroup": name, "topic": name, "queueId": "0"}
    remoting.call(broker, UPDATE_CONSUMER_OFFSET, fields | {"commitOffset": "1"}, seconds=30)
    wait_until(lambda: remoting.committed(broker, name, name, 0), 30, "the commit")
    mqadmin(cluster, f"alterTopic -b {broker} -t {name} -r 2 -w 2")
    send(broker, name, b"removed", 1)
    mqadmin(cluster, f"purgeTopic -b {broker} -t {name}")
    send(broker, name, b"kept", 1)
    fields["queueId"] = "1"
    start, _ = remoting.exchange(broker, remoting.QUERY_CONSUMER_OFFSET, fields, b"", 30)
    check(int(start["offset"]) <= 1, f"the group starts at {start}")
