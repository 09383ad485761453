"""kill -9 of leaders while an SDK sends and consumes."""

import contextlib
import json
import re
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

from ..clusters import OurCluster
from ..process import check, wait_until
from .driver import INVISIBLE_SECONDS, PATIENCE, Record, SdkError, bodies, now
from .session import Session

MESSAGE_GROUPS = 6
# The first attempt of one in so many messages is not acknowledged.
FAIL_EVERY = 25


class Stream:
    """A topic with a producer and a consumer."""

    def __init__(self, s: Session, kind: str, fifo: bool, broker: str | None = None) -> None:
        self.label = "-".join([kind, *(["fifo"] if fifo else []), *([broker] if broker else [])])
        self.s, self.fifo = s.named(self.label), fifo
        self.s.create_topic("FIFO" if fifo else "NORMAL", broker)
        self.s.create_group(kind, orderly=fifo)
        self.producer, self.consumer = self.s.producer(), self.s.consumer(kind, wait=5)
        self.sent: list[Record] = []
        self.failed_sends = 0
        # When each message was first known to be acknowledged.
        self.acked: dict[str, int] = {}
        self.stop_sending, self.stop_receiving = threading.Event(), threading.Event()

    def send(self, fails: bool = False) -> None:
        """Repeats the next send until it succeeds, so that a message group has no gaps."""
        number, started, errors = len(self.sent), now(), self.failed_sends
        options = {"group": f"g{number % MESSAGE_GROUPS}"} if self.fifo else {}

        def attempt() -> Record | None:
            try:
                return self.producer.send(str(number), 0, {"failures": str(int(fails))}, **options)
            except SdkError:
                self.failed_sends += 1
                return None

        message = wait_until(attempt, PATIENCE, f"a send of {self.label} to succeed")
        repeated = "yes" if self.failed_sends > errors else ""
        self.sent.append({**message, "started": str(started), "repeated": repeated})

    def keep_sending(self) -> None:
        while not self.stop_sending.wait(0.04):
            # A FIFO message that waits for its retry would hide when receiving resumes.
            self.send(fails=not self.fifo and len(self.sent) % FAIL_EVERY == 0)

    def keep_receiving(self) -> None:
        while self.consumer.kind == "simple" and not self.stop_receiving.is_set():
            try:
                # An ack behind a failed one of its message group would be void.
                failed = set()
                for record in self.consumer.receive(INVISIBLE_SECONDS):
                    key = record["group"] if self.fifo else record["delivery"]
                    is_done = int(record["attempt"]) > int(record["p.failures"])
                    if key in failed or not (is_done and self.ack(record)):
                        failed.add(key)
            except SdkError:
                time.sleep(0.05)

    def ack(self, record: Record) -> bool:
        with contextlib.suppress(SdkError):
            self.consumer.ack(record)
            self.acked.setdefault(record["body"], now())
            return True
        return False

    def settle(self) -> None:
        """Waits until all that was sent is acknowledged; a push consumer does not tell."""
        wanted = {(m["body"], int(m["p.failures"])) for m in self.sent}

        def has_all() -> bool:
            last = {record["body"]: int(record["attempt"]) for record in self.consumer.got}
            return all(last.get(body, 0) > failures for body, failures in wanted)

        wait_until(has_all, PATIENCE, f"all messages and retries of {self.label}")
        self.s.wait_until_acknowledged(self.consumer.kind)
        for message in self.sent:
            self.acked.setdefault(message["body"], now())

    def resumed(self, since: int) -> list[int]:
        """When messages arrived whose sends started after `since`."""
        later = {message["body"] for message in self.sent if int(message["started"]) > since}
        return [int(record["at"]) for record in self.consumer.got if record["body"] in later]

    def judge(self, kills: list[tuple[int, int]]) -> None:
        """`kills` has the interval in which each process died."""
        by_body = defaultdict(list)
        for record in self.consumer.got:
            by_body[record["body"]].append(record)
        check(set(by_body) == set(bodies(self.sent)), f"{self.label}: unknown messages arrived")
        for message in self.sent:
            started, ended = int(message["started"]), int(message["at"])
            if message["repeated"] or any(started <= to and ended >= since for since, to in kills):
                # It may be stored twice, and the copies cannot be told apart.
                continue
            found = by_body[message["body"]]
            for before, after in pairwise(found):
                text = f"{self.label}: {before} was followed by {after}"
                asked = int(after.get("requested", after["at"]))
                check(asked < self.acked[message["body"]], f"{text}, after its ack")
                check(int(after["attempt"]) >= int(before["attempt"]), f"{text}: attempts fell")
                if "requested" in before:
                    waited = int(after["at"]) - int(before["requested"])
                    check(waited >= INVISIBLE_SECONDS * 1000, f"{text}, too early")
        for group in range(MESSAGE_GROUPS if self.fifo else 0):
            order = [int(body) for body in by_body if int(body) % MESSAGE_GROUPS == group]
            check(order == sorted(order), f"{self.label}: g{group} arrived as {order}")


def kill_leaders(s: Session) -> None:
    """With several broker groups, the first kill spares the member that serves gRPC."""
    cluster = s.ctx.cluster
    assert isinstance(cluster, OurCluster)
    victims = sorted(s.leaders(), reverse=True)[-2:]
    # A push consumer's lost response is invisible for a minute.
    kinds = s.kinds[-1:] if s.ctx.short else s.kinds
    orders = (False, True) if s.has("grpc") else (False,)
    streams = [Stream(s, kind, fifo) for kind in kinds for fifo in orders]
    if len(victims) > 1:
        streams += [Stream(s, kinds[-1], False, broker) for broker in victims]
    kills = []

    def wait_for_traffic(since: int) -> None:
        for task in tasks:
            if task.done():
                task.result()
        for stream in streams:
            what = f"30 more messages of {stream.label}"
            wait_until(lambda at=stream: len(at.resumed(since)) >= 30, PATIENCE, what)

    with ThreadPoolExecutor(2 * len(streams)) as pool:
        try:
            tasks = [pool.submit(stream.keep_receiving) for stream in streams]
            for stream in streams:
                for _ in range(12):
                    stream.send()
                stream.settle()
            senders = [pool.submit(stream.keep_sending) for stream in streams]
            tasks += senders
            for victim in victims:
                wait_for_traffic(now())
                before = now()
                said = cluster.kill_leader(victim)
                ((member, at),) = re.findall(r"killed (n\d) .* at (\d+) ms", said)
                kills.append((before, int(at) + 100))
                wait_for_traffic(int(at))
                times = [f"{st.label} {min(st.resumed(int(at))) - int(at)}" for st in streams]
                print(f"      {s.name}: {victim}: ms until receiving resumed: {', '.join(times)}")
                if victim != victims[-1]:
                    cluster.restart(member)
                    wait_until_voting(s)
            for stream in streams:
                stream.stop_sending.set()
            for sender in senders:
                sender.result()
            for stream in streams:
                stream.settle()
            # An ack that was lost would bring its message back within this time.
            time.sleep(INVISIBLE_SECONDS + 1)
        finally:
            for stream in streams:
                stream.stop_sending.set()
                stream.stop_receiving.set()
    for task in tasks:
        task.result()
    for stream in streams:
        stream.judge(kills)
    sent, failed = sum(len(st.sent) for st in streams), sum(st.failed_sends for st in streams)
    print(f"      {s.name}: {sent} sent, {failed} sends failed", flush=True)


def wait_until_voting(s: Session) -> None:
    """Waits until every broker group can lose another member."""

    def is_whole(group: str) -> bool:
        members = json.loads(s.admin("memberStatus", "-g", group, "--json"))["members"]
        return sum(m["answers"] and not m["recovering"] for m in members) == 3

    for group in s.leaders():
        wait_until(lambda group=group: is_whole(group), PATIENCE, f"all members of {group}", 0.3)
