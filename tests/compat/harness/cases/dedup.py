"""Published clients send to topics with `dedup.window` while responses are lost and leaders die."""

import dataclasses
import json
import random
import re
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from ..clusters import CLUSTER, OurCluster
from ..forwarder import forward
from ..process import check, free_port_base, wait_until
from ..registry import JAVA, Context, plain_case
from ..security.clients import GO_CLIENT, JAVA_CLIENT
from ..v5.clients import GO_SDK, JAVA_SDK, PYTHON_SDK
from ..v5.driver import PATIENCE, SdkError
from ..v5.session import Session

LOCAL, OUTSIDE = "127.0.0.1", "127.0.0.2"
WINDOW = ("-a", "+dedup.window=3600")
DROPPED_SHARE = 0.05


class Stream:
    """A producer with its own topic.

    | mode | |
    |---|---|
    | retries | Only the client repeats a send |
    | keyed | The application sends each message twice, and until it succeeds, with `DEDUP_KEY` |
    | plain | The same to a topic without a window, which has to show duplicates |
    """

    def __init__(self, parent: Session, mode: str, endpoint: str) -> None:
        self.s, self.mode = parent.named(mode), mode
        self.s.admin("updateTopic", "-c", CLUSTER, "-t", self.s.name, *WINDOW * (mode != "plain"))
        self.producer = self.s.producer(endpoint=endpoint)
        self.acknowledged: list[tuple[str, str]] = []

    def send(self, body: str) -> bool:
        properties = {} if self.mode == "retries" else {"DEDUP_KEY": body}
        try:
            self.acknowledged.append((body, self.producer.send(body, 0, properties)["id"]))
        except SdkError:
            return False
        return True

    def keep_sending(self, stop: threading.Event) -> None:
        number = 0
        while not stop.wait(0.02):
            number += 1
            body = f"m{number}"
            if self.mode == "retries":
                self.send(body)
                continue
            for _ in range(2):
                wait_until(lambda it=body: self.send(it), PATIENCE, f"a send of {self.s.name}")

    def judge(self) -> None:
        printed = json.loads(self.s.admin("printMsg", "-t", self.s.name, "--json"))
        copies = Counter(message["body"] for message in printed)
        ids = {message["body"]: message["msgId"] for message in printed}
        lost = [body for body, _ in self.acknowledged if body not in copies]
        extra = len(printed) - len(copies)
        print(f"      {self.s.name}: {len(copies)} messages, {len(lost)} lost, {extra} duplicates")
        check(not lost, f"{self.s.name} lost {lost[:5]}")
        check(bool(extra) == (self.mode == "plain"), f"{self.s.name}: {copies.most_common(3)}")
        # Remoting clients report the ID that they have made, whatever the broker responds.
        if self.mode == "retries" or (self.mode == "keyed" and self.s.has("grpc")):
            wrong = [pair for pair in self.acknowledged if ids[pair[0]] != pair[1]]
            check(not wrong, f"{self.s.name} was told other IDs than are stored: {wrong[:3]}")


def _is_whole(s: Session) -> bool:
    """Asks a member directly, as the endpoint drops responses."""
    address = f"{LOCAL}:{s.ctx.cluster.ports.broker['n0']}"
    members = json.loads(s.admin("memberStatus", "-b", address, "--json"))["members"]
    return all(member["answers"] and not member["recovering"] for member in members)


@plain_case("dedup/kill", (*JAVA, "go", "pip3"), shared=False, only="ours", waits=20)
def kill(ctx: Context) -> None:
    """Each client's own retries, and an application's with `DEDUP_KEY`, store no duplicate."""
    sdks = [JAVA_CLIENT, GO_CLIENT, PYTHON_SDK, *([] if ctx.short else [JAVA_SDK, GO_SDK])]
    base = free_port_base(range(100))
    remoting_port = base + 5
    settings = (f"bindAddress={LOCAL}", f"leaderEndpoint={OUTSIDE}:{remoting_port}")
    cluster = OurCluster(ctx.work / "cluster", base, settings, endpoint=True)
    ctx, stop, rng = dataclasses.replace(ctx, cluster=cluster), threading.Event(), random.Random(1)
    with ExitStack() as stack:
        ports = (remoting_port, cluster.ports.grpc)
        proxies = [stack.enter_context(forward((OUTSIDE, it), (LOCAL, it))) for it in ports]
        stack.enter_context(cluster)
        streams = []
        for sdk in sdks:
            namesrv = cluster.namesrv if "grpc" in sdk.lacks else ""
            driver = stack.enter_context(sdk.start(ctx.work, namesrv))
            s = Session(ctx, sdk, driver, re.sub(r"\W", "-", sdk.name))
            endpoint = f"{OUTSIDE}:{cluster.ports.grpc}"
            streams += [Stream(s, mode, endpoint) for mode in ("retries", "keyed", "plain")]

        def wait_for_traffic() -> None:
            goals = [(it, len(it.acknowledged) + 3) for it in streams]

            def have_sent() -> bool:
                has_failed = any(task.done() for task in tasks)
                return has_failed or all(len(it.acknowledged) >= goal for it, goal in goals)

            wait_until(have_sent, PATIENCE, "sends of all clients")

        def drops(_data: bytes) -> bool:
            return not stop.is_set() and rng.random() < DROPPED_SHARE

        pool = stack.enter_context(ThreadPoolExecutor(len(streams)))
        stack.callback(stop.set)
        tasks = [pool.submit(stream.keep_sending, stop) for stream in streams]
        wait_for_traffic()
        for proxy in proxies:
            proxy.drops = drops
        for _ in range(2 if ctx.short else 50):
            wait_for_traffic()
            (member,) = re.findall(r"killed (n\d)", cluster.kill_leader())
            cluster.restart(member)
            wait_until(lambda: _is_whole(s), PATIENCE, "all members to vote")
        stop.set()
        for stream, task in zip(streams, tasks, strict=True):
            task.result()
            stream.judge()
