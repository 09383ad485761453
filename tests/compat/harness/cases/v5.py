"""The published 5.x SDKs over gRPC, and the remoting client in POP mode."""

import dataclasses
import time
from collections.abc import Callable
from functools import partial

from ..clusters import CLUSTER, SOON, OurCluster
from ..metrics import scrape
from ..process import check, free_port_base, wait_until
from ..registry import JAVA, Context, plain_case
from ..v5.clients import GO_SDK, JAVA_SDK, PYTHON_SDK, REMOTING, SDKS, Sdk
from ..v5.driver import PATIENCE, Client, Record, bodies
from ..v5.failover import kill_leaders
from ..v5.features import SCENARIOS, require_exactly
from ..v5.session import Session, run_all, session


def features(s: Session) -> None:
    lacks = {*s.sdk.lacks, *(["jvm"] if s.ctx.short else [])}
    run_all(s, [scenario for scenario, needs in SCENARIOS if lacks.isdisjoint(needs)])


def switch(s: Session) -> None:
    """The broker assigns queues, and the published mqadmin switches a running consumer."""
    s.create_topic()
    producer, group = s.producer(), s.group("push")
    consumer = Client(s.driver, "push", s.name, group=group, assigned=True)
    sent: list[Record] = []

    def consumes_by(mode: str) -> bool:
        batch = [producer.send(f"m{len(sent) + n}") for n in range(4 * len(s.leaders()))]
        sent.extend(batch)
        got = [record for record in consumer.consume(sent) if record["body"] in bodies(batch)]
        return all(record["mode"] == mode for record in got)

    check(consumes_by("PULL"), f"a new group does not pull: {consumer.got}")
    settled = bodies(sent)
    s.wait_until_acknowledged("push")
    assert s.ctx.jars
    with s.ctx.jars.mqadmin(s.ctx.work, s.ctx.namesrv) as mqadmin:
        for mode in ("POP", "PULL"):
            said = mqadmin("setConsumeMode", "-c", CLUSTER, "-t", s.name, "-g", group, "-m", mode)
            check(said.count("success") == len(s.leaders()), f"setConsumeMode printed:\n{said}")
            wait_until(partial(consumes_by, mode), PATIENCE, f"the consumer to use {mode}", 0.5)
            s.wait_until_acknowledged("push")
    repeated = [body for body in settled if bodies(consumer.got).count(body) > 1]
    check(not repeated, f"consumed before the first switch, and again after it: {repeated}")


@plain_case("sdk-go/reset", GO_SDK.tools, shared=False, only="ours", is_long=True)
def go_reset(ctx: Context) -> None:
    """A push consumer requests each retry only once, although a reset has outdated its handles.

    The SDK repeats a rejected request every second, and keeps the message in its cache. It hides
    that from its application, so the requests are counted on brokers that have no other client.
    """
    cluster = OurCluster(ctx.work / "cluster")

    def retry_requests() -> float:
        return scrape(cluster).total("raftmq_requests_total", code="CHANGE_MESSAGE_INVISIBLETIME")

    with cluster, session(dataclasses.replace(ctx, cluster=cluster), GO_SDK, "reset") as s:
        s.create_topic()
        s.create_group("push")
        producer, consumer = s.producer(), s.consumer("push", blocked=True)
        failing = [producer.send(f"m{n}", properties={"failures": "99"}) for n in range(8)]
        consumer.consume(failing)
        s.admin("resetOffsetByTime", "-g", s.group("push"), "-t", s.name, "-s", "now")
        before = retry_requests()
        consumer.call("unblock")
        wait_until(lambda: retry_requests() >= before + len(failing), PATIENCE, "retry requests")
        time.sleep(3)
        count = retry_requests() - before
        check(count == len(failing), f"{count:g} retry requests for {len(failing)} messages")
        # The skipped messages do not return, and new ones arrive.
        later = [producer.send(f"later{n}") for n in range(8)]
        require_exactly(failing + later, consumer.consume(later))


def register(sdk: Sdk, name: str, action: Callable[[Session], None], groups: int) -> None:
    name += "-groups" if groups > 1 else ""
    shared = groups == 1 and action is not kill_leaders

    def case(ctx: Context) -> None:
        if shared:
            with session(ctx, sdk, name) as s:
                return action(s)
        base = free_port_base(range(100 * groups))
        cluster = OurCluster(ctx.work / "cluster", base, SOON, endpoint=True, groups=groups)
        with cluster, session(dataclasses.replace(ctx, cluster=cluster), sdk, name) as s:
            action(s)

    is_short = (sdk, name) in ((JAVA_SDK, "kill"), (PYTHON_SDK, "features"), (REMOTING, "switch"))
    tools = tuple(dict.fromkeys(sdk.tools + (() if action is kill_leaders else JAVA)))
    waits = 20 if is_short else 0
    plain_case(f"{sdk.name}/{name}", tools, shared, "ours", waits, is_long=not is_short)(case)


for count in (1, 3):
    for each in (*SDKS, REMOTING):
        register(each, "features", features, count)
        register(each, "kill", kill_leaders, count)
    register(REMOTING, "switch", switch, count)
