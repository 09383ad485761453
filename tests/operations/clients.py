"""Producers and consumers that behave as RocketMQ's do, and tell the ledger what they observe."""

import hashlib
import json
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from . import grpc, remoting
from .ledger import Ledger, Message, Subscription
from .remoting import Connections, Frame, Queue, Record
from .sites import Cluster, first_name

# A topic's name determines its message type.
TYPES = {
    "Events": "NORMAL",
    "Logs": "NORMAL",
    "Orders": "FIFO",
    "Chat": "LITE",
    "Payments": "TRANSACTION",
    "Reminders": "DELAY",
    "Invoices": "NORMAL",
    "Readings": "NORMAL",
}
# Each invoice is sent several times. All readings have one key, and differ in their bodies.
DEDUP_WINDOWS = {"Invoices": "1d", "Readings": "1s"}
_KEYS = ("alice", "bob", "carol", "dave")
_HALF, _COMMIT = 4, 8
_TOOLS = "TOOLS_CONSUMER"
# A consumer stops polling a topic after so many batches, and continues in the next round.
_BATCHES_MAX = 50
# A body, and the call that acknowledges it.
_Received = tuple[str, Callable[[], bool]]


@dataclass(eq=False)
class Topic:
    """What the operator has been told about a topic."""

    cluster: Cluster
    name: str
    exists: bool = False
    queues: int = 2
    # The names of the broker groups that have it.
    homes: set[str] = field(default_factory=set)
    # `default`, `long` or `short`.
    retention: str = "default"
    # False once the queues have changed in a way that the manual says reorders keys.
    ordered: bool = True
    # `regular`, `none`, or `keyless` for one that also sends without a key, over remoting.
    producer: str = "none"
    # The options of a resize that has not finished.
    resize: tuple[object, ...] = ()
    # The step that last declared it.
    declared: int = 0
    # Its nameserver was wiped while one of its broker groups was down, so a client may create it.
    forgotten: bool = False
    # Whether `resizeTopic` has ever run on it.
    resized: bool = False
    # Whether it has ever had a quota.
    throttled: bool = False
    # Why a send of the last round failed; empty if none did.
    rejection: str = ""

    @property
    def id(self) -> str:
        return f"{self.cluster.name}/{self.name}"

    @property
    def type(self) -> str:
        return TYPES[self.name]

    def home(self, queue: Queue) -> str:
        return f"{self.cluster.name}/{first_name(queue.broker)}"

    def route(self, permission: int) -> list[Queue]:
        return remoting.queues(self.cluster.nameserver.address, self.name, permission)


def message_id(body: str) -> str:
    return hashlib.sha256(body.encode()).hexdigest()[:32].upper()


class Producer:
    """Waits for each response, and repeats only messages that their topic deduplicates."""

    def __init__(self, ledger: Ledger) -> None:
        self.connections = Connections()
        self._ledger = ledger
        self._turn = 0
        self._open: dict[Topic, tuple[Message, str, Frame]] = {}
        self._invoices: dict[Topic, tuple[Message, int]] = {}

    def produce(self, topic: Topic, step: int) -> None:
        """Sends a few messages. Each body names the step after which it was sent."""
        self._turn += 1
        topic.rejection = ""
        if topic.type in ("FIFO", "LITE"):
            for key in _KEYS * 2:
                # During a resize, each send could take the whole timeout to fail.
                if not self._send_keyed(topic, self._new(topic, step, key)) and topic.resize:
                    return
            if topic.producer != "keyless":
                return
        queues = topic.route(remoting.WRITABLE)
        if not queues and not topic.rejection:
            topic.rejection = "its route has no writable queue"
        if topic.type == "TRANSACTION":
            self.commit(topic)
            queues = queues and [queues[self._turn % len(queues)]]
        elif topic.name == "Readings":
            queues = queues[:1]
        self._repeat_invoice(topic, queues)
        for queue in queues:
            self._send(topic, queue, self._new(topic, step))

    def _repeat_invoice(self, topic: Topic, queues: list[Queue]) -> None:
        """Sends a message of the previous round again, so every step lies between two attempts."""
        message, queue_id = self._invoices.pop(topic, (None, 0))
        # The window may have gone with a message that was given up.
        if message and message.unique and not message.excuses:
            for queue in queues:
                if (topic.home(queue), queue.id) == (message.home, queue_id):
                    key = {"DEDUP_KEY": message.body}
                    self.connections.send(queue, topic.name, message.body.encode(), key)

    def commit(self, topic: Topic) -> None:
        """Commits the transaction of the previous round, so every step finds one open."""
        if topic not in self._open:
            return
        message, address, half = self._open.pop(topic)
        ended = self.connections.call(
            address,
            remoting.END_TRANSACTION,
            producerGroup="producer",
            tranStateTableOffset=half.fields["queueOffset"],
            commitLogOffset=remoting.position(half),
            commitOrRollback=_COMMIT,
            msgId=message_id(message.body),
            transactionId=message_id(message.body),
        )
        if ended and ended.code == remoting.SUCCESS:
            self._ledger.acknowledged(message)

    def _new(self, topic: Topic, step: int, key: str = "") -> Message:
        body = f"#{len(self._ledger.messages)} after step {step} {key}".strip()
        pending = topic.type in ("TRANSACTION", "DELAY")
        message = Message(topic.id, body, key, bool(key) and topic.ordered, pending)
        message.unique = topic.name == "Invoices" and not topic.forgotten
        return self._ledger.sending(message)

    def _send_keyed(self, topic: Topic, message: Message) -> bool:
        endpoint = topic.cluster.grpc_endpoint(self._turn)
        lite, body = topic.type == "LITE", message.body
        rejection = "no member runs"
        if endpoint:
            rejection = grpc.send(endpoint, topic.name, body, message_id(body), message.key, lite)
        if rejection:
            topic.rejection = rejection
        else:
            self._ledger.acknowledged(message)
        return message.acknowledged

    def _send(self, topic: Topic, queue: Queue, message: Message) -> None:
        message.home = topic.home(queue)
        properties, flags = {"UNIQ_KEY": message_id(message.body)}, 0
        if topic.type == "TRANSACTION":
            properties, flags = properties | {"TRAN_MSG": "true", "PGROUP": "producer"}, _HALF
        elif topic.type == "DELAY":
            properties["TIMER_DELIVER_MS"] = str(int(time.time() * 1000) + 700)
        elif topic.name in DEDUP_WINDOWS:
            properties["DEDUP_KEY"] = message.body if topic.name == "Invoices" else "sensor"
        sent = self.connections.send(queue, topic.name, message.body.encode(), properties, flags)
        if not sent:
            # The parent of lite topics has to reject a message without one.
            if topic.type != "LITE":
                topic.rejection = self.connections.rejection
        elif flags:
            self._open[topic] = message, queue.address, sent
        elif topic.name != "Readings" or self._is_first(topic, queue, message, sent):
            self._ledger.acknowledged(message)
            if message.unique:
                self._invoices[topic] = message, queue.id

    def _is_first(self, topic: Topic, queue: Queue, message: Message, sent: Frame) -> bool:
        """A duplicate is acknowledged too, with the offset of the first message with its key."""
        offset = int(sent.fields["queueOffset"])
        pulled = self.connections.pull(queue, topic.name, _TOOLS, offset)
        found = pulled and next(remoting.records(pulled.body), None)
        return found is not None and found.body == message.body


class Consumer(ABC):
    """All consumers of one consumer group. Its name, without a final digit, is its kind."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.kind = cluster, name, name.rstrip("0123456789")
        self.id = f"{cluster.name}/{name}"
        self.topics: list[Topic] = []
        self.online = True
        # Whether the brokers have the settings that `options` returns.
        self.configured = True
        # The step at which it last subscribed to a topic.
        self.subscribed = 0
        # Whether the last poll got a response for every queue.
        self.reached = False
        # The bodies of the last poll that it no longer has in flight.
        self.completed: list[str] = []

    @property
    def starts_at_end(self) -> bool:
        """Whether it may skip a queue's messages if its group has no offset there."""
        return self.kind not in ("pull", "broadcast", "external")

    def options(self) -> tuple[str, ...]:
        """Those of `updateSubGroup`. Without any, the group is auto-created."""
        return ()

    @abstractmethod
    def subscription(self, topic: Topic) -> Subscription: ...

    @abstractmethod
    def poll(self, topic: Topic, turn: int) -> Iterator[str]:
        """Yields the bodies in the order in which the application processes them."""

    @abstractmethod
    def stop(self) -> None:
        """Shuts the consumers down."""

    @abstractmethod
    def forget(self, topic: Topic) -> None:
        """Restarts the consumers without the offsets that they keep themselves."""


class PullConsumer(Consumer):
    """A push consumer. `pull` commits offsets; `broadcast` and `external` keep their own.

    `latest` is as `pull`, but starts at the end if its group has no offset.
    """

    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(cluster, name)
        self._commits = self.kind in ("pull", "latest")
        self._connections = Connections()
        self._offsets: dict[tuple[str, str, int], int] = {}
        # The offsets from which it was moved back.
        self._stale: dict[tuple[str, str, int], int] = {}
        self.client_id = self.id

    def subscription(self, topic: Topic) -> Subscription:
        return Subscription(ordered=self._commits, tracked=self._commits)

    def stop(self) -> None:
        self._connections.close()
        if self._commits:
            self._offsets.clear()

    def forget(self, topic: Topic) -> None:
        self._offsets = {key: it for key, it in self._offsets.items() if key[0] != topic.name}

    def seek_to_end(self, topic: Topic) -> None:
        """Starts as with `CONSUME_FROM_LAST_OFFSET` and no offset file."""
        for queue in topic.route(remoting.READABLE):
            self._heartbeat(queue.address)
            names = {"topic": topic.name, "queueId": queue.id}
            end = self._connections.call(queue.address, remoting.MAX_OFFSET, b"", **names)
            if end and end.code == remoting.SUCCESS:
                key = topic.name, first_name(queue.broker), queue.id
                self._offsets[key] = int(end.fields["offset"])

    def poll(self, topic: Topic, turn: int) -> Iterator[str]:
        self.completed = []
        queues = topic.route(remoting.READABLE)
        self.reached = bool(queues)
        for address in sorted({it.address for it in queues}):
            # The first attempt finds out that a restarted broker has closed the connection.
            if not (self._heartbeat(address) or self._heartbeat(address)):
                self.reached = False
                return
        # A real consumer pulls its queues concurrently, so any of them can be first.
        for queue in queues if turn % 2 else reversed(queues):
            yield from self._drain(topic.name, queue)

    def _heartbeat(self, address: str) -> bool:
        topics = [{"topic": it.name, "subString": "*", "subVersion": 0} for it in self.topics]
        consumer = {
            "groupName": self.name,
            "consumeType": "CONSUME_PASSIVELY",
            "messageModel": "BROADCASTING" if self.kind == "broadcast" else "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": topics,
        }
        body = json.dumps({"clientID": self.client_id, "consumerDataSet": [consumer]}).encode()
        return self._connections.call(address, remoting.HEARTBEAT, body) is not None

    def _apply_resets(self, address: str) -> bool:
        """Whether the broker has moved any offset."""
        connection = self._connections.open.get(address)
        requests = connection.requests if connection else []
        resets = [it for it in requests if it.code == remoting.RESET_CLIENT_OFFSET]
        requests.clear()
        for reset in resets:
            # The keys of this map are objects, so it is not JSON.
            for key, offset in re.findall(rb"({[^{}]*})\s*[:,]\s*(\d+)", reset.body):
                queue = json.loads(key)
                broker = first_name(queue["brokerName"])
                self._offsets[queue["topic"], broker, queue["queueId"]] = int(offset)
        return bool(resets)

    def _drain(self, topic: str, queue: Queue) -> Iterator[str]:
        key, call = (topic, first_name(queue.broker), queue.id), self._connections.call
        names = {"consumerGroup": self.name, "topic": topic, "queueId": queue.id}
        self._apply_resets(queue.address)
        if key not in self._offsets and self._commits:
            stored = call(queue.address, remoting.QUERY_OFFSET, b"", **names)
            if self.kind == "latest" and stored and stored.code == remoting.QUERY_NOT_FOUND:
                stored = call(queue.address, remoting.MAX_OFFSET, topic=topic, queueId=queue.id)
            if not stored or stored.code not in (remoting.SUCCESS, remoting.QUERY_NOT_FOUND):
                self.reached = False
                return
            self._offsets[key] = max(0, int(stored.fields.get("offset", 0)))
        bodies: list[str] = []
        for _ in range(_BATCHES_MAX):
            offset = self._offsets.setdefault(key, 0)
            pulled = self._connections.pull(queue, topic, self.name, offset, self._commits)
            if not pulled or pulled.code not in remoting.PULLED:
                self.reached = False
                return
            for record in remoting.records(pulled.body):
                bodies.append(record.body)
                yield record.body
            self._offsets[key] = int(pulled.fields["nextBeginOffset"])
            if not self._apply_resets(queue.address) and self._offsets[key] == offset:
                break
            if self._offsets[key] < offset:
                self._stale[key] = offset
        if not self._commits and self._offsets[key] < self._stale.get(key, 0):
            # Its file may still have the offset from before the fork, for all the broker knows. So
            # each new connection is moved back, until the consumer has passed that offset again.
            return
        if self._commits:
            names["commitOffset"] = self._offsets[key]
            committed = call(queue.address, remoting.COMMIT_OFFSET, b"", **names)
            if not committed or committed.code != remoting.SUCCESS:
                return
        self.completed += bodies


class PopConsumer(Consumer):
    """Two simple consumers over gRPC: `pop`, `orderly`, `lite` or `wildcard`."""

    def options(self) -> tuple[str, ...]:
        return {
            "orderly": ("-o", "true"),
            "lite": ("--attributes", "+lite.bind.topic=Chat"),
            "wildcard": ("--attributes", "+lite.bind.topic=Chat,+lite.sub.wildcard=true"),
        }.get(self.kind, ())

    def subscription(self, topic: Topic) -> Subscription:
        if self.kind == "lite":
            return Subscription(lambda it: it.key == _KEYS[0], ordered=True, tracked=True)
        if self.kind == "wildcard":
            return Subscription(lambda it: bool(it.key), ordered=True, tracked=True)
        # An auto-created group orders FIFO topics if it was created for one.
        ordered = self.kind == "orderly" or self.topics[0].type == "FIFO"
        return Subscription(ordered=ordered and topic.type == "FIFO", tracked=True)

    def stop(self) -> None:
        """Nothing is in flight between polls."""

    def forget(self, topic: Topic) -> None:
        """The brokers keep all of its state."""

    def poll(self, topic: Topic, turn: int) -> Iterator[str]:
        began, acknowledged = time.monotonic(), []
        self.completed = []
        for body, acknowledge in self._receive(topic, turn):
            yield body
            acknowledged.append((body, acknowledge()))
        # An ack that fails or is late also brings back the later messages of its message group.
        is_timely = time.monotonic() - began < grpc.INVISIBLE_SECONDS - 1
        if is_timely and all(ok for _, ok in acknowledged):
            self.completed = [body for body, _ in acknowledged]

    def _receive(self, topic: Topic, turn: int) -> Iterator[_Received]:
        endpoint, names = self.cluster.grpc_endpoint(turn), (self.name, topic.name)
        self.reached = False
        if not endpoint:
            return
        slow, fast = f"{self.name}-slow", f"{self.name}-fast"
        synced = self.kind != "lite" or all(
            [grpc.subscribe(endpoint, client, *names, _KEYS[0]) for client in (slow, fast)]
        )

        def process(client: str, deliveries: list[grpc.Delivery]) -> Iterator[_Received]:
            for it in deliveries:
                yield it.body, partial(grpc.acknowledge, endpoint, client, *names, it)

        for batch in range(_BATCHES_MAX):
            held = grpc.receive(endpoint, slow, *names, 16 if batch else 1)
            self.reached = synced and held is not None
            if not held:
                return
            # The slow consumer holds its first message while the fast one takes what it can get.
            for _ in range(0 if batch else _BATCHES_MAX):
                if not (other := grpc.receive(endpoint, fast, *names, 16)):
                    break
                yield from process(fast, other)
            yield from process(slow, held)


def consumer(cluster: Cluster, name: str) -> Consumer:
    pulls = name.startswith(("pull", "latest", "broadcast", "external"))
    return PullConsumer(cluster, name) if pulls else PopConsumer(cluster, name)


class Inspector:
    """Reads queues as `mqadmin` does: under a system group, which no procedure waits for."""

    def __init__(self) -> None:
        self.connections = Connections()

    def config(self, address: str, topic: str) -> Frame | None:
        call = self.connections.call
        return call(address, remoting.TOPIC_CONFIG, topic=topic) or call(
            address, remoting.TOPIC_CONFIG, topic=topic
        )

    def consumer_groups(self, address: str, topic: str) -> set[str]:
        """The consumer groups that a broker group knows to consume the topic."""
        query = json.dumps({"topics": [topic]}).encode()
        status = self.connections.call(address, remoting.SCALING_STATUS, query)
        if not status or status.code != remoting.SUCCESS:
            return set()
        found = json.loads(status.body)["topics"].get(topic, {})
        return {*found.get("consumers", ()), *found.get("inferred", ())}

    def read(self, topic: Topic, tail: int | None = None) -> Iterator[tuple[str, Record]]:
        """The home and record of each message, or of the last `tail` ones of each queue."""
        for queue in topic.route(remoting.READABLE):
            offset = 0 if tail is None else max(0, self._end(topic.name, queue) - tail)
            for _ in range(_BATCHES_MAX):
                pulled = self.connections.pull(queue, topic.name, _TOOLS, offset)
                if not pulled or pulled.code not in remoting.PULLED:
                    break
                for record in remoting.records(pulled.body):
                    yield topic.home(queue), record
                if offset == (offset := int(pulled.fields["nextBeginOffset"])):
                    break

    def _end(self, topic: str, queue: Queue) -> int:
        end = self.connections.call(
            queue.address, remoting.MAX_OFFSET, topic=topic, queueId=queue.id
        )
        return int(end.fields.get("offset", 0)) if end else 0
