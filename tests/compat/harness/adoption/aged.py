"""A real RocketMQ with a seeded past, and a ledger of what it must still serve."""

import dataclasses
import itertools
import random
import re
import shutil
from collections import defaultdict

from .. import remoting
from ..clusters import GROUP
from ..process import Failure, check, wait_until
from .site import MasterSlave, Site

SEND, PULL, QUERY_OFFSET, UPDATE_OFFSET, UPDATE_TOPIC, DELETE_TOPIC = 310, 11, 14, 15, 17, 215
SEND_BACK, ALL_TOPICS, ALL_OFFSETS, ALL_GROUPS, RECALL = 36, 21, 43, 201, 370
PULL_AGAIN, OFFSET_MOVED, NOT_FOUND = 20, 21, 19
SEGMENT = 1 << 20
FILLER = "BenchmarkTest"
Place = tuple[str, int]


class Aging(MasterSlave):
    """A master, and perhaps a slave that it does not wait for."""

    master_role = "ASYNC_MASTER"


@dataclasses.dataclass
class Queue:
    end: int = 0
    # Each message that has not expired: its body, and its position in the source's log.
    messages: list[tuple[str, int]] = dataclasses.field(default_factory=list)


def call(broker: str, code: int, body: bytes = b"", /, **fields: object) -> dict[str, str]:
    texts = {key: str(value) for key, value in fields.items()}
    return remoting.exchange(broker, code, texts, body, 30)[0]


def send(broker: str, place: Place, body: str, properties: str = "") -> dict[str, str]:
    fields = {"a": "g", "b": place[0], "c": "TBW102", "d": 4, "e": place[1], "i": properties}
    return call(broker, SEND, body.encode(), **fields, f=0, g=0, h=0)


def consume(broker: str, place: Place, offset: int, group: str = "TOOLS_CONSUMER") -> list[str]:
    """What a consumer gets that begins at this offset, and follows the broker's corrections."""
    fields = dict.fromkeys(("commitOffset", "suspendTimeoutMillis", "subVersion"), "0")
    fields |= {"topic": place[0], "queueId": str(place[1]), "consumerGroup": group}
    fields |= {"sysFlag": "4", "subscription": "*", "maxMsgNums": "32"}
    found: list[str] = []
    for _ in range(100):
        try:
            asked = fields | {"queueOffset": str(offset)}
            response, body = remoting.exchange(broker, PULL, asked, b"", 30)
        except remoting.RemoteError as error:
            if error.code == NOT_FOUND:
                return found
            check(error.code in (PULL_AGAIN, OFFSET_MOVED), f"a pull of {place} gets {error}")
            response, body = error.fields, b""
        found += [it.decode() for it in re.findall(rb"<message \d+>", body)]
        offset = int(response["nextBeginOffset"])
        # Each pull has a new connection, which the cut may move back as that of another consumer.
        if body and offset == int(response["maxOffset"]):
            return found
    raise Failure(f"the pulls of {place} do not reach its end")


def resume(broker: str, group: str, place: Place) -> list[str]:
    """What a consumer group gets from its stored offset; nothing if it has none."""
    fields = {"consumerGroup": group, "topic": place[0], "queueId": place[1]}
    try:
        stored = call(broker, QUERY_OFFSET, **fields, setZeroIfNotFound="false")
    except remoting.RemoteError:
        return []
    return consume(broker, place, int(stored["offset"]), group)


class History:
    """Ages the source of a site. Every message goes into the ledger."""

    def __init__(self, site: Site, seed: str) -> None:
        assert isinstance(site.old, Aging)
        self.site, self.old, self.random = site, site.old, random.Random(seed)
        self.broker = site.master_address()
        self.ledger: defaultdict[Place, Queue] = defaultdict(Queue)
        self.writable: dict[str, int] = {}
        self.groups: list[tuple[str, Place]] = []
        self.numbers = itertools.count()

    def body(self) -> str:
        return f"<message {next(self.numbers)}>"

    def add(self, place: Place) -> None:
        body, queue = self.body(), self.ledger[place]
        sent = send(self.broker, place, body)
        offset = int(sent["queueOffset"])
        check(offset == queue.end, f"{place} continues at {offset}, and not at {queue.end}")
        queue.messages.append((body, int(sent["msgId"][-16:], 16)))
        queue.end += 1

    def set_queues(self, topic: str, count: int) -> None:
        fields = {"defaultTopic": "TBW102", "topicFilterType": "SINGLE_TAG", "order": "false"}
        counts = {"readQueueNums": count, "writeQueueNums": count, "perm": 6}
        call(self.broker, UPDATE_TOPIC, topic=topic, **fields, **counts)
        self.writable[topic] = count

    def traffic(self, topic: str | None = None, most: int = 12) -> None:
        """An application with few keys, which leaves most queues unused."""
        topic = topic or self.random.choice(sorted(self.writable))
        for queue in self.random.choices(range(self.writable[topic]), k=2):
            for _ in range(self.random.randint(1, most)):
                self.add((topic, queue))
        self.settle()

    def addresses(self) -> list[str]:
        ports = self.old.ports.broker
        return [f"127.0.0.1:{ports[it]}" for it in self.old.members if self.old.pid(it)]

    def settle(self) -> int:
        """Waits until all brokers have all messages in their queues. Returns the log's end."""
        sent = send(self.broker, (FILLER, 0), "x")
        end = int(sent["queueOffset"]) + 1
        for broker in self.addresses():
            wait_until(lambda it=broker: remoting.stored(it, FILLER) == end, 60, "replication")
        return int(sent["msgId"][-16:], 16)

    def used(self) -> list[Place]:
        places = sorted(it for it, queue in self.ledger.items() if queue.messages)
        return [it for it in places if it[1] < self.writable.get(it[0], 0)]

    def go_offline(self, place: Place | None = None) -> None:
        """A consumer group commits its last offset."""
        place = place or self.random.choice(self.used())
        group, end = f"offline{len(self.groups)}", self.ledger[place].end
        offset = self.random.choice((end, end, end // 2))
        consume(self.broker, place, end, group)
        fields = {"consumerGroup": group, "topic": place[0], "queueId": place[1]}
        call(self.broker, UPDATE_OFFSET, **fields, commitOffset=offset)
        self.groups.append((group, place))

    def recreate(self) -> None:
        """A topic is deleted and created again, while one of its consumer groups is offline."""
        topic, queue = place = self.random.choice(self.used())
        self.go_offline(place)
        call(self.broker, DELETE_TOPIC, topic=topic)
        for key in [it for it in self.ledger if it[0] == topic]:
            del self.ledger[key]
        self.set_queues(topic, self.writable[topic])
        self.add((topic, queue))

    def shrink(self) -> None:
        topic = self.random.choice(sorted(self.writable))
        self.set_queues(topic, (self.writable[topic] + 1) // 2)

    def dead_letter(self) -> None:
        place = self.random.choice(self.used())
        (body, position), group = self.ledger[place].messages[-1], f"failing{next(self.numbers)}"
        fields = {"originMsgId": "x", "originTopic": place[0], "maxReconsumeTimes": 16}
        call(self.broker, SEND_BACK, offset=position, group=group, delayLevel=-1, **fields)
        self.ledger[f"%DLQ%{group}", 0] = Queue(1, [(body, self.settle())])

    def expire(self) -> None:
        """Leaves the stores as retention does: with only the segment that is written now."""
        first = (self.settle() // SEGMENT + 1) * SEGMENT
        while self.settle() < first:
            send(self.broker, (FILLER, 0), "x" * (SEGMENT // 5))
        self.traffic()
        running = [it for it in self.old.members if self.old.pid(it)]
        self.old.stop_in_order()
        for name in running:
            for segment in (self.old.folder / f"store-{name}/commitlog").iterdir():
                if int(segment.name) < first:
                    segment.unlink()
            self.old.start_one(name)
        for queue in self.ledger.values():
            queue.messages = [it for it in queue.messages if it[1] >= first]
        self.wait_for_route()

    def wait_for_route(self) -> None:
        def is_routed() -> bool:
            return remoting.members(self.site.namesrv, GROUP).get(0) == self.broker

        wait_until(is_routed, 90, f"a route to {self.broker}")

    def sync_slave(self) -> None:
        """A slave fetches the topics, groups and offsets only now and then."""

        topics = sorted({it[0] for it in self.ledger} | set(self.writable))
        # A slave of 5.5.0 cannot parse its master's offsets.
        keys = [f"{place[0]}@{group}" for group, place in self.groups if self.old.version < "5"]

        def tables(broker: str) -> list[object]:
            def table(code: int, name: str) -> dict[str, object]:
                return dict(remoting.loads(remoting.call(broker, code, seconds=30))[name])

            return [
                *map(table(ALL_TOPICS, "topicConfigTable").get, topics),
                *map(table(ALL_OFFSETS, "offsetTable").get, keys),
                sorted(table(ALL_GROUPS, "subscriptionGroupTable")),
            ]

        def is_equal() -> bool:
            master, slave = map(tables, self.addresses())
            return master == slave

        wait_until(is_equal, 120, "the slave to fetch the metadata", 1)
        self.settle()
        self.old.stop_one("n1")

    def promote_slave(self) -> None:
        """The master's machine is lost, and an operator makes the stopped slave the master."""
        self.old.kill("n0")
        wait_until(lambda: not self.old.pid("n0"), 30, "the master to exit")
        shutil.rmtree(self.old.folder / "store-n0")
        self.old.master = "n1"
        self.old.start_one("n1")
        self.broker = self.site.master_address()
        self.wait_for_route()

    def age(self) -> list[str]:
        """Returns the names of the events."""
        topics = ["orders", "audit", "mail"]
        # Only RocketMQ 4.5 accepts such a name.
        if self.old.version == "4.5.2" and self.random.random() < 0.5:
            topics.append("order.created")
        for topic in topics:
            self.set_queues(topic, 8)
            self.traffic(topic)
        kinds = [self.expire, self.shrink, self.go_offline, self.dead_letter]
        # A slave keeps the queues of a deleted topic, and would serve their former messages.
        kinds += [self.recreate] * (len(self.old.members) == 1)
        events = self.random.choices(kinds, k=self.random.randint(2, 7))
        for event in events:
            event()
            self.traffic()
        return [it.__name__ for it in events]

    def schedule(self) -> dict[str, bool]:
        """Sends messages that are pending at the cut. Returns whether each body is to arrive."""
        place, delayed = ("later", 0), self.body()
        send(self.broker, place, delayed, "DELAY\0012\2")
        if self.old.version < "5":
            return {delayed: True}
        wanted, recalled = self.body(), self.body()
        send(self.broker, place, wanted, "TIMER_DELAY_SEC\00145\2")
        handle = send(self.broker, place, recalled, "TIMER_DELAY_SEC\0013600\2")["recallHandle"]
        for _ in range(self.random.randint(1, 3)):
            call(self.broker, RECALL, producerGroup="g", topic="later", recallHandle=handle)
        return {delayed: True, wanted: True, recalled: False}

    def owed(self) -> dict[tuple[str, Place], set[str]]:
        """What each offline consumer group would get from the source now."""
        owed = {}
        for group, place in self.groups:
            stored = {body for body, _ in self.ledger[place].messages}
            if stored:
                owed[group, place] = stored & set(resume(self.broker, group, place))
        return owed

    def compare(self, owed: dict[tuple[str, Place], set[str]]) -> None:
        """The broker has each message at its offset, and each group gets what it is owed."""
        for place, queue in self.ledger.items():
            bodies, end = [it[0] for it in queue.messages], remoting.stored(self.broker, *place)
            if bodies or place[1] < self.writable.get(place[0], 1):
                check(end == queue.end, f"{place} ends at {end}, and not at {queue.end}")
            got = consume(self.broker, place, end - len(bodies)) if bodies else []
            check(got == bodies, f"{place} has {got} instead of {bodies}")
        for (group, place), wanted in owed.items():
            missed = wanted - set(resume(self.broker, group, place))
            check(not missed, f"{group} skips {sorted(missed)} in {place}")
