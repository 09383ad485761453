"""Everything that exists in an episode, the traffic, and the operator's tools."""

import json
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from tests.compat.harness.process import Child, Failure

from . import remoting
from .clients import Consumer, Inspector, Producer, Topic
from .ledger import AUDIT, Excuse, Kind, Ledger, Message, Subscription
from .sites import DEADLINE, BrokerGroup, Bucket, Cluster, Inapplicable, Machine, until

State = TypeVar("State")

# The pause between two rounds of traffic while a command runs, in seconds.
_ROUND_PAUSE = 0.25
EARLIEST_BACKUP = "raftmq_backup_earliest_timestamp_seconds"


@dataclass(frozen=True)
class Outcome:
    ok: bool
    text: str

    def json(self) -> Any:
        """The output of `--json`, or None."""
        start = re.search(r"(?m)^[\[{]", self.text)
        return json.JSONDecoder().raw_decode(self.text, start.start())[0] if start else None

    def counted(self) -> int:
        """The sum of the numbers of messages that the output names."""
        return sum(map(int, re.findall(r"(\d+) (?:[a-z]+ )?message", self.text)))


@dataclass(eq=False)
class Link:
    """To the ledger, a link is a reader that has received a message once its copy is found."""

    source: Cluster
    target: Cluster
    topics: list[Topic] = field(default_factory=list)

    @property
    def id(self) -> str:
        return f"link {self.source.name}>{self.target.name}"

    @property
    def name(self) -> str:
        """As in the manual, a link is named after its source."""
        return self.source.name


class World:
    def __init__(self, machine: Machine, patience: float, trace: Callable[[str], None]) -> None:
        self.machine, self.trace = machine, trace
        # For how long the test waits for something that may never come, in seconds.
        self.patience = patience
        self.ledger = Ledger()
        self.producer, self.inspector = Producer(self.ledger), Inspector()
        self.bucket: Bucket | None = None
        self.members = 1
        # The config keys of the clusters that are installed from now on.
        self.keys: dict[str, object] = {}
        # False with RocketMQ, which neither persists offsets at once nor has replicas here.
        self.counts_harm = True
        self.clusters: dict[str, Cluster] = {}
        self.topics: dict[str, Topic] = {}
        self.consumers: dict[str, Consumer] = {}
        self.links: dict[str, Link] = {}
        # The topics that a link has ever copied into.
        self.linked: set[str] = set()
        self.step = 0
        # Called between the sends and the receives of each round.
        self.watchers: list[Callable[[], None]] = []
        # How often each command has exited with 0, and how often not.
        self.commands: Counter[tuple[str, bool]] = Counter()
        self._turn = 0
        self._states: dict[type, Any] = {}

    def close(self) -> None:
        for consumer in self.consumers.values():
            consumer.stop()
        self.producer.connections.close()
        self.inspector.connections.close()

    def state(self, kind: type[State]) -> State:
        """What a family of procedures remembers."""
        state: State = self._states.setdefault(kind, kind())
        return state

    def cluster(self, name: str) -> Cluster:
        """Starts the cluster with the broker group `a`, at its first use."""
        if name not in self.clusters:
            keys = dict(self.keys)
            if self.bucket:
                keys |= {"archiveUrl": self.bucket.url, "backupWindowHours": 24}
            self.clusters[name] = Cluster(self.machine, name, keys)
            self.add_group(self.clusters[name], "a")
        return self.clusters[name]

    def add_group(self, cluster: Cluster, name: str, **keys: object) -> BrokerGroup:
        group = BrokerGroup(cluster, name)
        group.installed = group.primary = group.install(self.members, (), **keys)
        cluster.groups[name] = group
        self.commission(group)
        return group

    def commission(self, group: BrokerGroup) -> None:
        """Starts a new history. Until it has used the bucket, a long retention is rejected."""
        self.ledger.prefixes_allowed += 1
        group.start()
        if self.bucket and self.bucket.is_up:
            until(lambda: group.leader().metric(EARLIEST_BACKUP), self.patience + 10)

    def group(self, group_id: str) -> BrokerGroup:
        groups = self.cluster(group_id.partition("/")[0]).groups.values()
        return _found(next((it for it in groups if it.id == group_id), None), group_id)

    def groups(self) -> list[BrokerGroup]:
        return [it for cluster in self.clusters.values() for it in cluster.groups.values()]

    def topic(self, topic_id: str) -> Topic:
        topic = self.topics.get(topic_id)
        return _found(topic if topic and topic.exists else None, topic_id)

    def name_topic(self, cluster: Cluster, name: str) -> Topic:
        """The topic of this name, which need not exist."""
        return self.topics.setdefault(f"{cluster.name}/{name}", Topic(cluster, name))

    def consumer(self, group_id: str) -> Consumer:
        return _found(self.consumers.get(group_id), group_id)

    def admin(
        self, cluster: Cluster, *arguments: object, busy: bool = False, interrupt: str = "no"
    ) -> Outcome:
        nameserver = "-n", cluster.nameserver.address
        return self.run("mqadmin", *arguments, *nameserver, busy=busy, interrupt=interrupt)

    def run(
        self, program: str, *arguments: object, busy: bool = False, interrupt: str = "no"
    ) -> Outcome:
        """With `busy`, traffic continues. `interrupt=50ms` kills a first attempt after 50 ms."""
        if interrupt != "no":
            first = self.machine.spawn(program, program, *arguments)
            time.sleep(int(interrupt.removesuffix("ms")) / 1000)
            if not first.running():
                return self._outcome(first, arguments)
            first.kill()
        child = self.machine.spawn(program, program, *arguments)
        end, next_round = time.monotonic() + 2 * DEADLINE, time.monotonic() + 0.02
        while child.running():
            if time.monotonic() > end:
                raise Failure(f"{program} {arguments[0]} does not end")
            if busy and time.monotonic() > next_round:
                self.traffic()
                next_round = time.monotonic() + _ROUND_PAUSE
            time.sleep(0.005)
        return self._outcome(child, arguments)

    def _outcome(self, child: Child, arguments: tuple[object, ...]) -> Outcome:
        code, text = child.wait(DEADLINE), child.log.read_text(errors="replace")
        command = " ".join(map(str, (child.name, *arguments)))
        shown = "" if {"--json", "getBrokerConfig"} & set(arguments) and code == 0 else text
        self.trace("\n           ".join([f"  $ {command} -> {code}", *shown.splitlines()]))
        self.commands[str(arguments[0]), code == 0] += 1
        return Outcome(code == 0, text)

    def configs(self, topic: Topic) -> dict[str, dict[str, Any]]:
        """The topic's config in each running broker group that has it."""
        found = {}
        for group in topic.cluster.running():
            response = self.inspector.config(group.leader().address, topic.name)
            if response and response.code == remoting.SUCCESS:
                found[group.name] = json.loads(response.body)
            elif not response or response.code != remoting.TOPIC_NOT_EXIST:
                raise Failure(f"{group.id} does not say whether it has {topic.name}: {response}")
        return found

    def refresh(self, topic: Topic) -> None:
        """Learns where a command has put the topic, and waits for its route."""
        configs, groups = self.configs(topic), topic.cluster.groups
        down = {name for name in topic.homes if name in groups and not groups[name].is_up}
        topic.homes = down | set(configs)

        def is_routed() -> bool:
            brokers = [it.broker for it in topic.route(remoting.READABLE)]
            return all(brokers.count(name) == it["readQueueNums"] for name, it in configs.items())

        until(is_routed, self.patience)

    def give_up(self, topic: Topic, excuse: Excuse, removed: bool = False) -> None:
        """Gives up all messages that the topic has."""
        self.ledger.give_up(self.ledger.select(topic.id), excuse, removed)
        self.release_links_into(topic)

    def release_links_into(self, topic: Topic) -> None:
        """A link may have stored a copy that was removed before the test found it."""
        for link in self.links.values():
            if link.target is topic.cluster:
                self.ledger.release(link.id, self.ledger.select(f"{link.source.name}/{topic.name}"))

    def report(self, topic: Topic, count: int) -> None:
        """A command has printed how many of the topic's messages it took from the readers."""
        readers: list[Consumer | Link] = [*self.consumers.values(), *self.links.values()]
        for reader in readers:
            if topic in reader.topics:
                self.ledger.reported(reader.id, count)

    def traffic(self) -> None:
        """One round: each producer sends a few messages, and each online consumer catches up."""
        self.produce()
        self.watch()
        self.consume()

    def produce(self) -> None:
        for topic in self.topics.values():
            if topic.exists and topic.producer != "none":
                self.produce_to(topic)

    def produce_to(self, topic: Topic) -> None:
        self.producer.produce(topic, self.step)
        if topic.type in ("FIFO", "LITE"):
            self.locate(topic, tail=8)

    def watch(self) -> None:
        self.find_copies()
        for watcher in self.watchers:
            watcher()

    def check_homes(self) -> None:
        """Traffic must not create an existing topic in a further broker group."""
        for topic in self.topics.values():
            if topic.forgotten:
                topic.homes |= set(self.configs(topic))
            elif topic.exists and topic.homes and not topic.resize and topic.id not in self.linked:
                for name in set(self.configs(topic)) - topic.homes:
                    text = f"a client created it in {name}, although {min(topic.homes)} has it"
                    self.ledger.flag(Kind.CREATED, topic.id, text)

    def consume(self) -> None:
        self._turn += 1
        for consumer in self.consumers.values():
            for topic in consumer.topics:
                if consumer.online and topic.exists:
                    self._poll(consumer, topic)

    def _poll(self, consumer: Consumer, topic: Topic) -> None:
        subscription = self.ledger.subscriptions[consumer.id, topic.id]
        for body in consumer.poll(topic, self._turn):
            self._adopt(topic, body)
            self.ledger.received(consumer.id, topic.id, body)
        if self.counts_harm:
            self.ledger.completed(consumer.id, topic.id, consumer.completed)
        # Nothing is owed to a consumer group before the brokers can know of it.
        known = topic.homes <= {it.name for it in topic.cluster.running()}
        if consumer.reached and consumer.configured and known and not subscription.active:
            subscription.active, consumer.subscribed = True, self.step

    def locate(self, topic: Topic, tail: int | None = None) -> list[str]:
        """Reads the topic to learn which broker group has each message. Returns the bodies."""
        bodies = []
        for home, record in self.inspector.read(topic, tail):
            body = record.body
            self._adopt(topic, body)
            if message := self.ledger.messages.get((topic.id, body)):
                message.home = message.home or home
            bodies.append(body)
        return bodies

    def find_copies(self) -> None:
        for link in self.links.values():
            for source in link.topics:
                target = self.name_topic(link.target, source.name)
                bodies = self.locate(target)
                if bodies and not target.exists:
                    target.exists, target.retention = True, self._retention_of(target)
                if bodies:
                    self.refresh(target)
                for body in bodies:
                    original = self.ledger.messages.get((source.id, body))
                    if original and not original.copy:
                        self.subscribe_link(link, source)
                        self.ledger.subscriptions[link.id, source.id].owed.discard(original)
                        original.consumed = True

    def _retention_of(self, topic: Topic) -> str:
        """A link takes over a retention that is longer than the default, which is 0 here."""
        configs = self.configs(topic).values()
        is_short = any(it["attributes"].get("reserve.time") == "1s" for it in configs)
        return "short" if is_short else "default"

    def subscribe_link(self, link: Link, topic: Topic) -> None:
        if not self.ledger.is_subscribed(link.id, topic.id):
            subscription = Subscription(lambda it: not it.copy, tracked=True)
            self.ledger.subscribe(link.id, topic.id, subscription, backlog=True)

    def _adopt(self, topic: Topic, body: str) -> None:
        """A link's copy becomes an acknowledged message of its topic when it is first seen."""
        if topic.id in self.linked and (topic.id, body) not in self.ledger.messages:
            for original in self._named(topic.name, body):
                copy = Message(topic.id, body, original.key, copy=True)
                self.ledger.acknowledged(self.ledger.sending(copy))
                return

    def _named(self, topic: str, body: str) -> Iterable[Message]:
        keys = ((f"{cluster}/{topic}", body) for cluster in self.clusters)
        return [self.ledger.messages[key] for key in keys if key in self.ledger.messages]

    def audit(self) -> None:
        """Reads every topic from its start, also a deleted one."""
        for topic in self.topics.values():
            bodies = self.locate(topic)
            self.ledger.stored(topic.id, bodies)
            for body in bodies:
                self.ledger.received(AUDIT, topic.id, body)


def _found(subject: State | None, name: str) -> State:
    if subject is None:
        raise Inapplicable(f"there is no {name}")
    return subject
