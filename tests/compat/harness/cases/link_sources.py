"""Links from sources that are old, tuned, or store batches."""

import re
import struct

from .. import remoting
from ..clusters import UNHURRIED
from ..plain import leader, mqadmin, query, send
from ..process import check, wait_until
from ..registry import JAVA, Context, plain_case
from .links import OldBroker
from .move import StockBroker

MIB = 1 << 20


def copy(ctx: Context, source: StockBroker, topic: str, count: int) -> None:
    mqadmin(ctx.cluster, f"updateLink -l {topic} -f {source.namesrv} -t {topic}")

    def is_complete() -> bool:
        (it,) = query(ctx.cluster, f"linkStatus -l {topic}")
        return bool((it["copied"], it["skipped"], it.get("error")) == (count, 0, None))

    try:
        wait_until(is_complete, 90, f"{count} copies of {topic}", 0.5)
    finally:
        mqadmin(ctx.cluster, f"deleteLink -c RaftCluster -l {topic}")
    check(remoting.stored(leader(ctx.cluster), topic) == count, "the queue has other messages")


@plain_case("links/ignored-request", JAVA, only="ours", is_long=True)
def ignored_request(ctx: Context) -> None:
    """RocketMQ 4.9.0 does not respond to a request for a topic's settings."""
    old = OldBroker(ctx.work / "old", settings=UNHURRIED)
    old.version = "4.9.0"
    with old:
        send(leader(old), "ancient", b"first", d="1")
        copy(ctx, old, "ancient", 1)


@plain_case("links/large-and-batched", JAVA, only="ours", is_long=True)
def large_and_batched(ctx: Context) -> None:
    """A backlog above the frame limit, which the source sends at once; and a `BatchCQ` topic."""
    limits = (f"maxTransferBytesOnMessageIn{it}={32 * MIB}" for it in ("Memory", "Disk"))
    with StockBroker(ctx.work / "old", settings=(*UNHURRIED, *limits)) as old:
        broker = leader(old)
        for nth in range(50):
            send(broker, "large", b"x" * (MIB if nth % 25 else 1), d="1")
        copy(ctx, old, "large", 50)
        mqadmin(old, f"updateTopic -b {broker} -t batched -r 1 -w 1 -a +queue.type=BatchCQ")
        bodies = [f"m{nth:02}" for nth in range(20)]
        for batch in bodies[:10], bodies[10:]:
            items = (struct.pack(">5i3sh", 25, 0, 0, 0, 3, it.encode(), 0) for it in batch)
            send(broker, "batched", b"".join(items), m="true", i=f"UNIQ_KEY\1{batch[0]}\2")
        copy(ctx, old, "batched", 20)
        printed = mqadmin(ctx.cluster, "printMsg -t batched")
        check(re.findall(r"BODY: (\w+)", printed) == bodies, f"the copies are {printed}")
