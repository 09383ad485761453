"""RaftMQ and RocketMQ in DLedger mode with the same unmodified clients; see `harness.benchmark`."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..benchmark import grpc, remoting
from ..benchmark.sides import HEAP, JVM, Side, pid_of, setting
from ..clusters import MEMBERS, UNHURRIED, OurCluster, StockCluster
from ..proxy import PROXY, ProxiedCluster
from ..registry import JAVA, Context, plain_case

SERVERS = ("namesrv", *MEMBERS)
# As in the DLedger config files that RocketMQ ships.
SEND_THREADS = "sendMessageThreadPoolNums=16"


@contextmanager
def both(work: Path, flush: str) -> Iterator[tuple[Side, Side]]:
    """Starts RaftMQ, and RocketMQ without its proxy."""
    settings = (f"flushDiskType={os.environ.get('RAFTMQ_BENCHMARK_FLUSH', flush)}",)
    stock = ProxiedCluster(work / "stock", settings=(*settings, *UNHURRIED, SEND_THREADS))
    stock.jvm_options = JVM  # type: ignore[assignment]  # inferred as a tuple of fixed length
    stock.broker_memory = stock.proxy_memory = HEAP
    try:
        StockCluster.start(stock)
        with OurCluster(work / "ours", settings=(*settings, "shutdownForwardMs=0")) as ours:
            yield (
                Side("RaftMQ", ours, [pid_of(ours, name) for name in SERVERS]),
                Side("RocketMQ", stock, [pid_of(stock, name) for name in SERVERS]),
            )
    finally:
        kill(stock, *SERVERS, PROXY)


def kill(stock: StockCluster, *servers: str) -> None:
    """An orderly shutdown would take 20 s."""
    for name in filter(stock.pid, servers):
        stock.kill(name)


def through_proxy(ours: Side, theirs: Side, work: Path) -> None:
    stock = theirs.cluster
    assert isinstance(stock, ProxiedCluster)
    try:
        stock.start()
        grpc.compare(ours, Side(theirs.name, stock, [*theirs.pids, pid_of(stock, PROXY)]), work)
    finally:
        kill(stock, PROXY)


@plain_case("benchmark/grpc", JAVA, shared=False, only="ours", is_long=True, alone=True)
def only_grpc(ctx: Context) -> None:
    # DLedger acknowledges from the page cache with either value, as ASYNC_FLUSH does.
    with both(ctx.work, "ASYNC_FLUSH") as sides:
        through_proxy(*sides, ctx.work)


@plain_case("benchmark/clients", JAVA, shared=False, only="ours", is_long=True, alone=True)
def clients(ctx: Context) -> None:
    """Remoting, gRPC and leader kills. They share the clusters, whose warm-up takes minutes."""
    with both(ctx.work, "SYNC_FLUSH") as (ours, theirs), ExitStack() as parts:
        # The parts run from the last to the first, and each even if an earlier one has failed.
        parts.callback(remoting.kill_leaders, theirs, setting("KILLS", 3), ctx.work)
        parts.callback(remoting.kill_leaders, ours, 6 * setting("KILLS", 3), ctx.work)
        parts.callback(through_proxy, ours, theirs, ctx.work)
        parts.callback(remoting.compare, ours, theirs, ctx.work)
