"""A topic gains queues and a broker group, and no consumer misses their first messages."""

from contextlib import ExitStack

from .. import remoting
from ..clusters import CLUSTER, GROUP, OurCluster
from ..paths import binaries
from ..plain import leader, mqadmin, query, send
from ..process import Child, check, free_port_base, wait_until
from ..registry import JAVA, Context, own_cluster, plain_case

UPDATE_CONSUMER_OFFSET = 15
# Longer than the consumer's 20 s between two rebalances.
WAIT = "newQueueWaitSeconds=30"


def writable(cluster: OurCluster, group: str, topic: str = "grown") -> int:
    shares = query(cluster, f"topicRoute -t {topic}")["queueDatas"]
    return sum(it["writeQueueNums"] for it in shares if it["brokerName"] == group)


def start_group(ctx: Context, name: str, *more: str) -> Child:
    port = free_port_base(range(10)) + 5
    settings = {
        "brokerClusterName": CLUSTER,
        "brokerName": name,
        "brokerIP1": "127.0.0.1",
        "listenPort": port,
        "grpcServerPort": port + 2,
        "metricsPromExporterPort": port + 3,
        "storePathRootDir": ctx.work / name,
        "mappedFileSizeCommitLog": "16MB",
    }
    words = [WAIT, *more, *(f"{key}={value}" for key, value in settings.items())]
    command = [binaries() / "mqbroker", "-n", ctx.namesrv, *words]
    return Child(name, command, ctx.work / f"{name}.log")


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
            with ExitStack() as groups:
                for name, more in ("added", [f"copyMetadataFrom={GROUP}"]), ("extended", []):
                    groups.enter_context(start_group(ctx, name, *more))
                    wait_until(lambda n=name: 0 in remoting.members(ctx.namesrv, n), 60, name)
                extended = leader(cluster, "extended")
                for _ in range(2):
                    mqadmin(cluster, f"alterTopic -b {leader(cluster)} -t grown -r 2 -w 2")
                    mqadmin(cluster, f"updateTopic -b {extended} -t grown -r 1 -w 1")
                counts = [writable(cluster, it) for it in ("added", "extended", GROUP)]
                check(counts == [0, 0, 1], f"{counts} queues are writable at once")
                for broker in leader(cluster), extended:
                    mqadmin(cluster, f"updateTopic -b {broker} -t unread -r 1 -w 1")
                check(writable(cluster, "extended", "unread") == 1, "another topic waits too")
                cluster.kill_leader()
                for group, queue in ("added", 0), ("extended", 0), (GROUP, 1):
                    wait_until(lambda g=group, q=queue: writable(cluster, g) > q, 90, group, 0.5)
                    send(leader(cluster, group), "grown", group.encode(), queue)
                wanted = {"old", "added", "extended", GROUP}
                consumer.wait_for(lambda c: {it["body"] for it in c.of("got")} == wanted, 60, "all")


@plain_case("growth/restarted-broadcast", JAVA, waits=30)
def restarted_broadcast(ctx: Context) -> None:
    """A container keeps its client ID and loses its offset file. No run gets an earlier message."""
    broker, topic = leader(ctx.cluster), "compat-redeployed"
    mqadmin(ctx.cluster, f"updateTopic -b {broker} -t {topic} -r 1 -w 1")
    words = f"--topic {topic} --group {topic} --from last --broadcast true --instance fixed"
    for run in "first", "second", "third":
        assert ctx.jars
        command = ctx.jars.command("Push", words.split(), ctx.work / run, ctx.namesrv)
        with Child(run, command, ctx.work / f"{run}.log") as consumer:

            def receives(body: str = run, child: Child = consumer) -> bool:
                send(broker, topic, body.encode())
                return any(it["body"] == body for it in child.of("got"))

            wait_until(receives, 90, f"a message of the {run} run", 0.5)
            bodies = {it["body"] for it in consumer.of("got")}
            check(bodies == {run}, f"the {run} run got {bodies}")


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
