"""What clients and tools see where a group differs from one broker at one address."""

import re
from collections import Counter
from contextlib import ExitStack

from .. import golang, remoting
from ..clusters import GROUP, OurCluster
from ..process import Child, check, wait_until
from ..registry import JAVA, Context, own_cluster, plain_case
from . import go


@plain_case("go/send-back", go.GO, only="ours", waits=10)
@own_cluster
def send_back(ctx: Context) -> None:
    """An orderly consumer gives a message up while the member that stored it is dead."""
    topic, cluster = "compat-send-back", ctx.cluster
    assert isinstance(cluster, OurCluster)
    go.produce(ctx, "sync", topic, 1, prefix="later")
    former = cluster.leader()
    cluster.kill_leader()
    wait_until(lambda: cluster.leader() not in (None, former), 30, "another member to lead")
    options = {"topic": topic, "group": topic, "bodies": "fine", "max": 1, "orderly": "true"}
    with golang.start(golang.build(), "retry", ctx.work, ctx.namesrv, None, **options):
        wait_until(lambda: remoting.routed(ctx.namesrv, f"%DLQ%{topic}"), 60, "a dead letter")


@plain_case("tools/endpoint", (*JAVA, "go"), shared=False, only="ours", waits=10)
def endpoint(ctx: Context) -> None:
    """With a leader endpoint, mqadmin prints the ID asked for and counts each message once."""
    assert ctx.jars
    with OurCluster(ctx.work / "cluster", endpoint=True) as cluster:
        ctx.cluster = cluster
        topic = "compat-endpoint"
        sent = go.produce(ctx, "sync", topic, 7)[0]["offsetId"]
        with ctx.jars.mqadmin(ctx.work, cluster.namesrv) as admin:
            rows = [row.split() for row in admin("clusterList", "-m", "").splitlines()]
            today = [row[-2] for row in rows if GROUP in row]
            check(sorted(today) == ["0", "0", "0", "7"], f"messages of today: {rows}")
            at_members = [
                f"7F000001{port:08X}{sent[16:]}" for port in cluster.ports.broker.values()
            ]
            for id_ in (sent, *at_members):
                printed = admin("queryMsgById", "-t", topic, "-i", id_)
                check(re.search(rf"OffsetID:\s+{id_}", printed), f"asked for {id_}:\n{printed}")


@plain_case("reset/broadcast", (*JAVA, "go"), only="ours", waits=35)
def broadcast(ctx: Context) -> None:
    """Each of five broadcasting consumers replays every queue after a reset."""
    assert ctx.jars
    topic, count = "compat-reset-broadcast", 8
    go.produce(ctx, "sync", topic, count)

    def all_received(times: int, consumers: list[Child]) -> bool:
        counts = (Counter(got["body"] for got in child.of("got")) for child in consumers)
        return all(sum(n >= times for n in one.values()) == count for one in counts)

    with ExitStack() as stack:
        java = ctx.java("Broadcast", topic=topic, consumers=4)
        options = {"topic": topic, "group": topic}
        others = golang.start(golang.build(), "broadcast", ctx.work, ctx.namesrv, None, **options)
        both = [stack.enter_context(java), stack.enter_context(others)]
        wait_until(lambda: all_received(4, both[:1]) and all_received(1, both[1:]), 90, "messages")
        with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin:
            admin("resetOffsetByTime", "-g", topic, "-t", topic, "-s", "0")
        wait_until(lambda: all_received(8, both[:1]) and all_received(2, both[1:]), 90, "replays")
