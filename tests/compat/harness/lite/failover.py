"""kill -9 of leaders while an SDK sends to and consumes from many lite topics."""

import contextlib
import re
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from ..clusters import OurCluster
from ..process import check, wait_until
from ..v5.driver import INVISIBLE_SECONDS, PATIENCE, Client, Record, SdkError, bodies, now
from ..v5.failover import wait_until_voting
from ..v5.session import Session
from .parent import EXCLUSIVE, LETTERS, Parent

SENDERS = 4
BATCH = 32
# Undelivered messages of a name. More would hide when its delivery resumes.
BACKLOG = 2
RESUMES_MS = 5000


class Traffic:
    """An exclusive group in which a second consumer has taken half of the first one's names."""

    def __init__(self, s: Session, kind: str) -> None:
        self.parent = Parent(s.named(kind), kind, EXCLUSIVE)
        self.names = LETTERS[:48]
        taken = self.names[len(self.names) // 2 :]
        self.consumers = [self.parent.consumer(*self.names), self.parent.consumer(*taken)]
        self.owners = {name: self.consumers[name in taken] for name in self.names}
        self.sent: dict[str, list[Record]] = {name: [] for name in self.names}
        self.failed_sends = 0
        for name in self.names:
            self.send(name)
        self.homes = {name: self.parent.homes(name) for name in self.names}
        self.subscribers = {name: self.parent.subscribers(name) for name in self.names}

    def send(self, name: str) -> None:
        """Repeats the next send until it succeeds, so that a name has no gaps."""
        started = str(now())

        def attempt() -> Record | None:
            try:
                return self.parent.send(name, len(self.sent[name]))
            except SdkError:
                self.failed_sends += 1
                return None

        message = wait_until(attempt, PATIENCE, f"a send to {name} to succeed")
        self.sent[name].append({**message, "started": started})

    def keep_sending(self, sender: int, stop: threading.Event) -> None:
        while not stop.is_set():
            for name in self.names[sender::SENDERS]:
                oldest = self.sent[name][-BACKLOG:][0]["body"]
                if len(self.sent[name]) < BACKLOG or oldest in bodies(self.owners[name].got):
                    self.send(name)
                time.sleep(0.04)

    def keep_receiving(self, consumer: Client, stop: threading.Event) -> None:
        with ThreadPoolExecutor(BATCH) as acks:
            while consumer.kind == "simple" and not stop.wait(0.01):
                with contextlib.suppress(SdkError):
                    for record in consumer.receive(INVISIBLE_SECONDS, BATCH):
                        # If the ack fails, the message returns.
                        acks.submit(consumer.ack, record)

    def resumed(self, since: int) -> dict[str, int]:
        """For each name, the time until a message arrived whose send started after `since`."""
        later = {m["body"] for ms in self.sent.values() for m in ms if int(m["started"]) > since}
        got = [record for it in self.consumers for record in it.got if record["body"] in later]
        return {record["lite"]: int(record["at"]) - since for record in reversed(got)}

    def resumption(self, victim: str, since: int) -> tuple[int, int]:
        """When both consumers received from the broker group again, and when every name did."""
        times, by_consumer = self.resumed(since), defaultdict(list)
        for name in self.names:
            if self.homes[name] == [victim]:
                by_consumer[self.owners[name]].append(times[name])
        check(by_consumer, f"{victim} has no lite topic")
        return max(map(min, by_consumer.values())), max(times.values())

    def has_all(self) -> bool:
        got = {body for consumer in self.consumers for body in bodies(consumer.got)}
        return all(got >= set(bodies(sent)) for sent in self.sent.values())

    def judge(self) -> None:
        for name, owner in self.owners.items():
            got = [r for consumer in self.consumers for r in consumer.got if r["lite"] == name]
            strays = [record for record in got if record["client"] != owner.name]
            check(not strays, f"{name} belongs to {owner.name}: {strays}")
            found, before = self.parent.subscribers(name), self.subscribers[name]
            check(len(found) == 1 and found == before, f"{name} had {before}, and has {found}")
            check(self.parent.homes(name) == self.homes[name], f"{name}: {self.parent.info(name)}")
            # A repeated send may be stored twice, and a batch may be delivered twice.
            order = list(dict.fromkeys(bodies(got)))
            check(order == bodies(self.sent[name]), f"{name} arrived as {bodies(got)}")
            if self.parent.s.has("offset"):
                places = list(dict.fromkeys((int(r["offset"]), r["body"]) for r in got))
                is_dense = [offset for offset, _ in places] == list(range(len(places)))
                check(is_dense, f"{name} has the offsets {places}")


def kill_leaders(s: Session) -> None:
    """With several broker groups, the first kill spares the member that serves gRPC."""
    cluster = s.ctx.cluster
    assert isinstance(cluster, OurCluster)
    victims = sorted(s.leaders(), reverse=True)[-2:]
    flows = [Traffic(s, kind) for kind in s.kinds]
    stop_sending, stop_receiving = threading.Event(), threading.Event()
    slowest = 0

    def has_resumed(flow: Traffic, since: int) -> bool:
        for task in tasks:
            if task.done():
                task.result()
        return len(flow.resumed(since)) == len(flow.names)

    def wait_for_traffic(since: int) -> None:
        for flow in flows:
            what = f"a new message of each name in {flow.parent.group}"
            wait_until(partial(has_resumed, flow, since), PATIENCE, what, 0.2)

    with ThreadPoolExecutor((SENDERS + 2) * len(flows)) as pool:
        try:
            senders = [
                pool.submit(flow.keep_sending, sender, stop_sending)
                for flow in flows
                for sender in range(SENDERS)
            ]
            tasks = senders + [
                pool.submit(flow.keep_receiving, consumer, stop_receiving)
                for flow in flows
                for consumer in flow.consumers
            ]
            for victim in victims:
                wait_for_traffic(now())
                said = cluster.kill_leader(victim)
                ((member, at),) = re.findall(r"killed (n\d) .* at (\d+) ms", said)
                wait_for_traffic(int(at))
                for flow in flows:
                    first, last = flow.resumption(victim, int(at))
                    slowest = max(slowest, first)
                    text = f"delivery resumed after {first} ms, for every name after {last} ms"
                    print(f"      {flow.parent.s.name}: {victim}: {text}", flush=True)
                if victim != victims[-1]:
                    cluster.restart(member)
                    wait_until_voting(s)
            stop_sending.set()
            for sender in senders:
                sender.result()
            for flow in flows:
                wait_until(flow.has_all, PATIENCE, f"all messages of {flow.parent.group}")
                flow.parent.wait_until_acknowledged()
        finally:
            stop_sending.set()
            stop_receiving.set()
    for task in tasks:
        task.result()
    for flow in flows:
        flow.judge()
    sent = sum(len(messages) for flow in flows for messages in flow.sent.values())
    failed = sum(flow.failed_sends for flow in flows)
    print(f"      {s.name}: {sent} sent, {failed} sends failed", flush=True)
    check(slowest <= RESUMES_MS, f"delivery resumed after {slowest} ms instead of {RESUMES_MS}")
