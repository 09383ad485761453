"""Published clients under the quota of their user, through a follower and changes of leader."""

import dataclasses
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from ..clusters import CLUSTER
from ..process import check
from ..registry import JAVA, Context, plain_case
from ..security.clients import GO_CLIENT, JAVA_CLIENT, signed_in, topic_prefix
from ..security.cluster import SecureCluster
from ..v5.clients import JAVA_SDK
from ..v5.driver import Client, Record, now

SECONDS = 30
THREADS = 4
SEND_RATE, RECEIVE_RATE = 60, 40


def flood(producer: Client, thread: int, until: int) -> list[Record]:
    """Sends synchronously. Any error fails the case."""
    sent: list[Record] = []
    while now() < until:
        sent.append(producer.send(f"m{thread}-{len(sent)}"))
    return sent


def require_rate(what: str, records: list[Record], begin: int, rate: int) -> None:
    measured = sum(begin <= int(it["at"]) < begin + SECONDS * 1000 for it in records) / SECONDS
    print(f"      quotas/rates: {what}: {measured:.1f} of {rate} msg/s", flush=True)
    check(abs(measured - rate) <= rate / 10, f"{what} is not within 10 % of its quota")


@plain_case("quotas/rates", (*JAVA, "go"), shared=False, only="ours", is_long=True, alone=True)
def rates(ctx: Context) -> None:
    cluster = SecureCluster(ctx.work, "tls.server.mode=permissive")
    ctx = dataclasses.replace(ctx, cluster=cluster, work=cluster.folder)
    with cluster, ExitStack() as stack, ThreadPoolExecutor(3 * THREADS) as pool:
        quota = ("-c", CLUSTER, "-s", "User:*")
        limits = ("--sendMessages", SEND_RATE, "--receiveMessages", RECEIVE_RATE)
        cluster.mqadmin("updateQuota", *quota, *limits)
        clients = []
        for sdk in (JAVA_CLIENT, GO_CLIENT, JAVA_SDK):
            user = topic_prefix(sdk)
            cluster.add_user(user, user)
            session = stack.enter_context(signed_in(ctx, sdk, None, user))
            session.create_topic()
            producer, consumer = session.producer(), session.consumer("push")
            consumer.consume([producer.send("first")])
            clients.append((producer, consumer))

        begin = now()
        until = begin + SECONDS * 1000
        floods = [[pool.submit(flood, it, n, until) for n in range(THREADS)] for it, _ in clients]
        time.sleep(SECONDS / 3)
        cluster.mqadmin("transferLeader", "-b", cluster.members[0])
        time.sleep(SECONDS / 3)
        cluster.kill_leader()
        sent = [[it for thread in threads for it in thread.result()] for threads in floods]
        cluster.mqadmin("deleteQuota", *quota)
        for (producer, consumer), records in zip(clients, sent, strict=True):
            require_rate(producer.name, records, begin, SEND_RATE)
            require_rate(consumer.name, consumer.consume(records), begin, RECEIVE_RATE)
