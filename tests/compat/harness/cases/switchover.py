"""Published clients that poll routes every 30 s, through two switchovers and a takeover."""

import dataclasses
import itertools
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from .. import remoting
from ..clusters import GROUP
from ..forwarder import Forwarder, forward
from ..process import Failure, check, wait_until
from ..registry import JAVA, Context, plain_case
from ..security.clients import GO_CLIENT, JAVA_CLIENT, signed_in
from ..v5.clients import GO_SDK, JAVA_SDK, REMOTING
from ..v5.driver import INVISIBLE_SECONDS, PATIENCE, Client, Record, SdkError, bodies, now
from ..v5.session import Session
from .regions import EAST, SWITCH, TAKE_OVER, TwoRegions

USER = "shop"
PAUSE_SECONDS = 0.3
TIMER_MS = 5000
QUEUES = 4
# How the producer ends a transaction, and how it responds to a check.
ENDS = (("commit", "commit"), ("open", "commit"), ("rollback", "rollback"), ("open", "rollback"))
# Offsets from the port base.
GRPC_PORTS = {"east": 7, "west": 97}
GRPC_NAME_PORT = 99


class Flow:
    """A topic of one message type, with a producer and a consumer of the same client."""

    def __init__(self, parent: Session, message_type: str, kind: str = "push") -> None:
        self.session = session = parent.named(f"{parent.sdk.name}-{message_type}".replace(".", ""))
        self.type = message_type
        self.numbers = itertools.count()
        self.expected: list[Record] = []
        self.slowest_ms = 0
        session.create_topic(message_type)
        session.create_group(kind, orderly=message_type == "FIFO")
        transactional = {"transactional": True} if message_type == "TRANSACTION" else {}
        self.producer = session.producer(**transactional)
        orderly = {"orderly": True} if message_type == "FIFO" else {}
        self.consumer = session.consumer(kind, None, **orderly)

    def send(self, producer: Client | None = None, commits: bool = False) -> None:
        number, began = next(self.numbers), now()
        end, outcome = ENDS[0 if commits or self.type != "TRANSACTION" else number % len(ENDS)]
        options: dict[str, dict[str, object]] = {
            "NORMAL": {},
            # Clients hash differently, so two of them would put one group into two queues.
            "FIFO": {"group": f"{'h' if producer else 'g'}{number % QUEUES}"},
            "DELAY": {"due": began + TIMER_MS},
            "TRANSACTION": {"transaction": end},
        }
        producer, properties = producer or self.producer, {"check": outcome}
        if self.type == "DELAY" and producer.driver.name == GO_CLIENT.name:
            properties["TIMER_DELIVER_MS"] = str(began + TIMER_MS)
        sent = producer.send(f"m{number}", 0, properties, **options[self.type])
        self.slowest_ms = max(self.slowest_ms, now() - began)
        if outcome == "commit":
            self.expected.append(sent)

    def can_send(self) -> bool:
        try:
            self.send(commits=True)
        except SdkError:
            return False
        return True

    def receive(self) -> None:
        """Like an application, it tries again after an error."""
        with suppress(SdkError):
            for record in self.consumer.receive(INVISIBLE_SECONDS):
                self.consumer.ack(record)

    def require_consumed(self) -> None:
        def missing() -> list[str]:
            got = set(bodies(self.consumer.got))
            return [body for body in bodies(self.expected) if body not in got]

        with suppress(Failure):
            wait_until(lambda: not missing(), PATIENCE, "the consumer", 0.5)
        check(not missing(), f"the consumer lacks {len(missing())}: {missing()[:10]}")
        first = {record["body"]: record for record in reversed(self.consumer.got)}
        early = [it for it in self.expected if int(first[it["body"]]["at"]) < int(it.get("due", 0))]
        check(not early, f"these came early: {bodies(early)}")
        arrivals = list(dict.fromkeys(bodies(self.consumer.got)))
        for group in {it["group"] for it in self.expected if "group" in it}:
            sent = bodies(it for it in self.expected if it["group"] == group)
            got = [body for body in arrivals if body in sent]
            check(got == sent, f"{group} arrived as {got}")

    def require_stored_once(self) -> None:
        leader, topic = self.session.leaders()[GROUP], self.session.name
        stored = sum(self.session.stored(leader, topic, queue) for queue in range(QUEUES))
        check(stored == len(self.expected), f"{stored} are stored, not {len(self.expected)}")


def for_each(flows: list[Flow], action: Callable[[Flow], object], stage: str) -> None:
    """Runs in parallel, and reports all flows that fail."""

    def attempt(flow: Flow) -> str:
        try:
            action(flow)
        except Failure as failure:
            return f"{stage}, {flow.session.name}: {failure}"
        return ""

    with ThreadPoolExecutor(len(flows)) as pool:
        failures = [text for text in pool.map(attempt, flows) if text]
    check(not failures, "\n".join(failures))


@contextmanager
def repeating(flows: list[Flow], action: Callable[[Flow], None], stage: str) -> Iterator[None]:
    stop = threading.Event()

    def repeat(flow: Flow) -> None:
        while not stop.wait(PAUSE_SECONDS):
            action(flow)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(for_each, flows, repeat, stage)
        try:
            yield
        finally:
            stop.set()
        running.result()


def point_at(name: Forwarder, cluster: TwoRegions, region: str) -> None:
    """As with a DNS name, open connections stay where they are."""
    name.target = ("127.0.0.1", cluster.ports.base + GRPC_PORTS[region])


def switch_and_return(cluster: TwoRegions, name: Forwarder, flows: list[Flow]) -> None:
    with repeating(flows, Flow.send, "during the switchovers"):
        for region in ("west", "east"):
            cluster.wait_for_standby(region)
            cluster.runbook(SWITCH, region, wait="")
            point_at(name, cluster, region)
    for_each(flows, Flow.require_consumed, "after the switchovers")
    for_each(flows, Flow.require_stored_once, "after the switchovers")
    count = sum(len(flow.expected) for flow in flows)
    again = sum(len(flow.consumer.got) for flow in flows) - count
    slowest = max(flow.slowest_ms for flow in flows)
    print(f"      switchovers: {count} messages, {again} redelivered, slowest send {slowest} ms")


def take_over(cluster: TwoRegions, name: Forwarder, flows: list[Flow], java: Session) -> None:
    def pass_the_fork(flow: Flow) -> None:
        for _ in range(3 * QUEUES):
            flow.send(commits=True)
        flow.require_consumed()

    def reuse_the_offsets(flow: Flow) -> None:
        # A new producer finds the west first, so the consumer's old offsets are valid again.
        producer = dataclasses.replace(java, name=flow.session.name).producer()
        for _ in range(10 * QUEUES):
            flow.send(producer, commits=True)
        wait_until(flow.can_send, PATIENCE, "the old producer to find the west", 1)
        flow.require_consumed()

    cluster.wait_for_standby("west")
    cluster.cut(True)
    for_each(flows, pass_the_fork, "after the cut")
    for member in EAST:
        cluster.kill(member)
    check("west has taken over" in cluster.runbook(TAKE_OVER), "no takeover")
    point_at(name, cluster, "west")
    wait_until(lambda: 0 in remoting.members(cluster.namesrv, GROUP), PATIENCE, "the new leader")
    for_each(flows, reuse_the_offsets, "after the takeover")


def switchover(has_endpoint: bool, ctx: Context) -> None:
    cluster = TwoRegions(ctx.work, "tls.server.mode=permissive")
    cluster.endpoint = has_endpoint
    ctx = dataclasses.replace(ctx, cluster=cluster, work=cluster.folder)
    address = ("127.0.0.1", cluster.ports.base + GRPC_NAME_PORT)
    cluster.grpc = f"127.0.0.1:{address[1]}"
    with cluster, ExitStack() as stack:
        name = stack.enter_context(forward(address, ("127.0.0.1", cluster.ports.grpc)))
        cluster.add_user(USER, USER)
        flows = []
        for sdk in (JAVA_CLIENT, GO_CLIENT, JAVA_SDK, GO_SDK):
            session = stack.enter_context(signed_in(ctx, sdk, None, USER))
            session.name = USER
            del session.options["eager"]
            flows.append(Flow(session, "NORMAL", session.kinds[-1]))
            flows += [Flow(session, it) for it in ("FIFO", "DELAY", "TRANSACTION")]
        java = flows[0].session
        flows.append(Flow(dataclasses.replace(java, sdk=REMOTING, name=USER), "NORMAL"))
        simple = [flow for flow in flows if flow.consumer.kind == "simple"]
        with repeating(simple, Flow.receive, "in a receive"):
            switch_and_return(cluster, name, flows)
            take_over(cluster, name, flows, java)


_case = partial(plain_case, tools=(*JAVA, "go"), shared=False, only="ours", waits=360, is_long=True)
_case("regions/switchover")(partial(switchover, False))
_case("regions/endpoint")(partial(switchover, True))
