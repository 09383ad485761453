"""A producer that asks and a consumer that answers; traces of messages."""

import re

from ..checks import all_of
from ..process import Child, check, wait_until
from ..registry import JAVA, Context, java_case, own_cluster, plain_case
from .send import topic_of


def replies(child: Child) -> dict[str, str]:
    """What each request was answered."""
    return {record["body"]: record["text"] for record in child.of("reply")}


@java_case("request-reply")
def request_reply(ctx: Context) -> None:
    """`producer.request` with and without a callback; each request gets the reply to itself."""
    count = 5 * ctx.scale
    wanted = {f"{kind}-{number}": f"re: {kind}-{number}" for kind in ("sync", "async") for number in range(count)}
    with ctx.java("Ask", topic=topic_of(ctx, "ask"), bodies="sync,async", count=count) as client:
        client.wait_for(lambda c: replies(c).keys() >= wanted.keys(), 60, f"{len(wanted)} replies")
        client.wait_for(lambda c: len(c.of("answered")) >= len(wanted), 10, "the end of every answer")
        check(client.finish() == 0, f"the client did not end cleanly (log: {client.log})")
    check(replies(client) == wanted, f"replies: {replies(client)}")
    check(not client.of("failed"), f"failed: {client.of('failed')}")
    # `storeReplyMessageEnable` is on; what is not stored has the id 0.
    unstored = [record for record in client.of("answered") if len(record["offsetId"]) < 32]
    check(not unstored, f"replies that were not stored: {unstored}")
    strange = [record for record in client.of("reply") if not re.fullmatch(r"[\d.]+", record["from"])]
    check(not strange, f"replies without their sender's address: {strange}")


@plain_case("reply/kill", JAVA, waits=4)
@own_cluster
def kill(ctx: Context) -> None:
    """The leader dies. A client that asks the next one has its reply at once, long before its next heartbeat."""
    options = {"bodies": "sync", "count": 1_000_000, "pause": 50, "heartbeat": 600_000}
    with ctx.java("Ask", topic="compat-ask-kill", **options) as client:
        client.wait_for(lambda c: len(c.of("reply")) >= 10, 60, "replies before the kill")
        killed = re.search(r"killed (n\d)", ctx.cluster.kill_leader()).group(1)
        wait_until(lambda: ctx.cluster.leader() not in (None, killed), 30, "another member to lead")
        before = len(client.of("reply"))
        # If another thread reconnects first, the Java client does not fail the pulls in flight on
        # the closed connection. The consumer then resumes after their 30 s timeout.
        client.wait_for(lambda c: len(c.of("reply")) >= before + 20, 90, f"replies after the death of {killed}")
        ctx.cluster.restart(killed)
        ctx.cluster.wait_ready(60)
        client.write("enough")
        client.wait_for(lambda c: c.of("all-sent"), 30, "the end of the requests")
        check(client.finish() == 0, f"the client did not end cleanly (log: {client.log})")


@java_case("trace")
def trace(ctx: Context) -> None:
    """Clients with message trace: queryMsgTraceById tells who sent a message and which group consumed it."""
    topic = topic_of(ctx, "trace")
    with ctx.java("Trace", topic=topic, bodies="traced") as client, ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin:
        client.wait_for(*all_of(["traced-0"], 60))
        (sent,) = client.of("sent")

        def told() -> str:
            printed = admin("queryMsgTraceById", "-i", sent["id"])
            return printed if f"{topic}-producers" in printed and f"{topic}-group" in printed else ""

        # Clients write traces every few seconds.
        printed = wait_until(told, 60, f"a trace of {sent['id']}", every=1)
        check("success" in printed, f"the trace says:\n{printed}")
        check(client.finish() == 0, f"the client did not end cleanly (log: {client.log})")
