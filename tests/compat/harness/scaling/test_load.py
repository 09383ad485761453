"""Published clients while the cluster changes, and leaders and `mqadmin` are killed."""

import dataclasses
import itertools
import os
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from ..clusters import CLUSTER
from ..process import check, wait_until
from ..security.clients import GO_CLIENT, JAVA_CLIENT, signed_in
from ..v5.clients import GO_SDK, JAVA_SDK
from ..v5.driver import INVISIBLE_SECONDS, PATIENCE, SdkError, now
from .fleet import GROUPS, GRPC, USER, Fleet

ALL = f"-c {CLUSTER}"


class Flow:
    """A topic, its producers and consumers. Some messages fail once."""

    def __init__(self, parent, kind, endpoints, keys=8):
        self.session = session = parent.named(f"{parent.sdk.name}-{kind}".replace(".", ""))
        self.kind, self.keys, self.numbers = kind, keys, itertools.count()
        self.acked, self.failed = [], 0
        session.create_topic(kind)
        session.create_group("push", orderly=kind == "FIFO")
        options = {"transactional": True} if kind == "TRANSACTION" else {}
        self.producers = [session.producer(endpoint=it, **options) for it in endpoints]
        self.consumers = [session.consumer("push", **({"orderly": True} if kind == "FIFO" else {}))]

    def send(self):
        number = next(self.numbers)
        options = {
            "NORMAL": {},
            "FIFO": {"group": f"key{number % self.keys}"},
            "DELAY": {"due": now() + 5000},
            "TRANSACTION": {"transaction": ("commit", "open")[number % 2]},
        }[self.kind]
        properties = {"check": "commit", "failures": str(int(number % (self.keys + 2) == 0))}
        producer = self.producers[number % len(self.producers)]
        try:
            self.acked.append(producer.send(f"m{number}", 0, properties, **options))
        except SdkError:
            self.failed += 1

    def wait_for_more(self, count):
        target = len(self.acked) + count
        wait_until(lambda: len(self.acked) >= target, PATIENCE, f"sends to {self.session.name}")

    def verify(self):
        sent = {it["body"]: it for it in self.acked}
        for consumer in self.consumers:

            def consumed(got=consumer.got, fails=consumer.kind == "push"):
                done = (it for it in got if int(it["attempt"]) > fails * int(it["p.failures"]))
                return dict.fromkeys(it["body"] for it in done if it["body"] in sent)

            deadline = time.monotonic() + PATIENCE
            while missing := sent.keys() - consumed():
                check(time.monotonic() < deadline, f"{consumer.name} lacks {sorted(missing)[:9]}")
                time.sleep(0.3)
            by_key = defaultdict(list)
            for body in consumed() if self.kind == "FIFO" else ():
                by_key[sent[body]["group"]].append(int(body[1:]))
            for key, numbers in by_key.items():
                check(numbers == sorted(numbers), f"{consumer.name} got {key} as {numbers}")
        print(f"      {self.session.name}: {len(sent)} acknowledged, {self.failed} failed")


@contextmanager
def repeating(actions, pause):
    stop = threading.Event()

    def repeat(action):
        while not stop.wait(pause):
            action()

    with ThreadPoolExecutor(len(actions)) as pool:
        running = [pool.submit(repeat, it) for it in actions]
        try:
            yield
        finally:
            stop.set()
        for it in running:
            it.result()


def interrupted(fleet, lines, victim, delay):
    """Kills the commands and a leader."""
    tools = [fleet.begin(line) for line in lines]
    time.sleep(delay)
    for tool in tools:
        tool.kill()
    fleet.fail_over(victim)


def user_session(stack, ctx, fleet, sdk):
    ctx = dataclasses.replace(ctx, cluster=fleet, work=fleet.folder)
    session = stack.enter_context(signed_in(ctx, sdk, None, USER))
    session.name = USER
    return session


def keys(ctx):
    """Keys through all members, with a consumer group that stops during each switch."""
    count = int(os.environ.get("SCALING_KEYS", "101"))
    with Fleet(ctx.work, 3) as fleet, ExitStack() as stack:
        balance(fleet)
        endpoints = [fleet.address(group, n, GRPC) for group in "ab" for n in range(3)]
        flow = Flow(user_session(stack, ctx, fleet, GO_SDK), "FIFO", endpoints, count)
        flow.session.create_group("simple", orderly=True)
        slow = flow.session.consumer("simple")
        flow.consumers.append(slow)

        def receive():
            with suppress(SdkError):
                for record in slow.receive(INVISIBLE_SECONDS):
                    slow.ack(record)

        slow.receive()
        resize = f"resizeTopic {ALL} -t {flow.session.name} --pauseSeconds 0"
        for change, victim in (("-w 7", None), ("-w 2 --without b", "a")):
            line = f"{resize} {change}"
            with repeating([flow.send], 0.003):
                flow.wait_for_more(count)
                if victim:
                    interrupted(fleet, [line], victim, 0.15)
                fleet.mqadmin(line, "--timeoutSeconds=0", fails="has not finished")
                wait_until(lambda: fleet.mqadmin("scalingStatus").count("Draining") == 2, 60, line)
                flow.wait_for_more(count)
            check(victim or not flow.failed, f"the resize has failed {flow.failed} sends")
            with repeating([receive], 0):
                fleet.mqadmin(line)
                flow.verify()
        traces(fleet, flow.session.named("traced"))


def balance(fleet):
    for group in "ab":
        fleet.mqadmin(f"transferLeader -g {group} -i n1")
    for option, moves in (("--dry-run", 1), ("", 1), ("", 0)):
        rows = fleet.json(f"balanceLeaders {ALL} {option}")
        check(len(rows) == moves, f"balanceLeaders {option}: {rows}")


def traces(fleet, session):
    session.create_topic(broker="a")
    session.create_group("push")
    producer, consumer = session.producer(), session.consumer("push")
    untraced = producer.send("untraced")
    consumer.consume([untraced])
    session.wait_until_acknowledged("push")
    fleet.mqadmin(f"updateTopic -b {fleet.address('a')} -t {session.name} -a +trace.grpc=true")
    sent = producer.send("traced", 0, {"failures": "1"})
    wait_until(lambda: session.route("RMQ_SYS_TRACE_TOPIC"), PATIENCE, "the trace topic")
    wait_until(lambda: len(consumer.got) == 3, PATIENCE, "the retry")
    query = f"queryMsgTraceById -i {sent['id']}"
    wait_until(lambda: len(fleet.json(query)) >= 5, PATIENCE, "the trace")
    steps = [it["status"] for it in fleet.json(query)]
    check(steps == ["success", "delivered", "failed", "delivered", "success"], f"trace: {steps}")
    fleet.mqadmin(f"queryMsgTraceById -i {untraced['id']}", fails="failed")


def lifecycle(ctx):
    """Grows from two groups to three, and retires the first. Clients poll routes every 30 s."""
    with Fleet(ctx.work, 3) as fleet, ExitStack() as stack:
        flows = []
        for sdk in (JAVA_CLIENT, GO_CLIENT, JAVA_SDK):
            session = user_session(stack, ctx, fleet, sdk)
            del session.options["eager"]
            kinds = ("NORMAL", "FIFO", "TRANSACTION", "DELAY")[: 3 if sdk is GO_CLIENT else 4]
            flows += [Flow(session, kind, [fleet.grpc]) for kind in kinds]
        ordered = [flow.session.name for flow in flows if flow.kind == "FIFO"]
        with repeating([flow.send for flow in flows], 0.2):
            grow(fleet)
            lines = [f"resizeTopic {ALL} -t {topic} --without a" for topic in ordered]
            for victim, delay in zip(GROUPS, (0.05, 0.3, 2), strict=True):
                interrupted(fleet, lines, victim, delay)
            for line in lines:
                fleet.mqadmin(line)
            retire = "retireBrokerGroup -g a"
            for victim, delay in (("a", 0.05), ("b", 3), ("a", 10)):
                interrupted(fleet, [retire], victim, delay)
            print(f"      {fleet.mqadmin(retire).splitlines()[-1]}")
            fleet.stop_group("a")
            for flow in flows:
                flow.wait_for_more(50)
        for flow in flows:
            flow.verify()


def grow(fleet):
    """The first leader of the new group cannot copy, and is killed."""
    fleet.start_group("c", "copyMetadataFrom=nowhere")
    logs = [fleet.children[f"c{n}"].log for n in range(3)]

    def has_warned():
        return any(it.exists() and "not registered until" in it.read_text() for it in logs)

    wait_until(has_warned, PATIENCE, "the new group's leader")
    fleet.start_group("c")
    fleet.fail_over("a")
    fleet.fail_over("c")
    fleet.wait_for("c")
