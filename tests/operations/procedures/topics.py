"""Creating, changing, purging and deleting topics."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ..clients import DEDUP_WINDOWS, TYPES, Topic
from ..ledger import Excuse, Kind, Message
from ..remoting import Queue
from ..sequence import Step
from ..sites import QUEUE_WAIT, BrokerGroup, Inapplicable
from ..world import Outcome, World
from .registry import Role, named, procedure, topics

RESERVE_TIMES = {"long": "+reserve.time=90d", "short": "+reserve.time=1s"}


@dataclass(frozen=True)
class Deletion:
    excuse: Excuse
    before_ms: int
    messages: list[Message]
    homes: set[str]
    retention: str


@dataclass
class Deletions:
    """The last deletion of each topic, while it can be undone."""

    of: dict[str, Deletion] = field(default_factory=dict)


def _any_topic(steps: Sequence[Step], _: Mapping[str, str]) -> list[str]:
    return [f"one/{name}" for name in (*TYPES, "Orders", "Chat")]


def attributes(topic: Topic) -> tuple[str, ...]:
    wanted = [f"+message.type={topic.type}"] if topic.type in ("FIFO", "LITE") else []
    if topic.name in DEDUP_WINDOWS:
        wanted.append(f"+dedup.window={DEDUP_WINDOWS[topic.name]}")
    if topic.retention in RESERVE_TIMES:
        wanted.append(RESERVE_TIMES[topic.retention])
    return ("-a", ",".join(wanted)) if wanted else ()


def declare(world: World, topic: Topic, group: BrokerGroup) -> Outcome:
    """Gives one broker group the topic's current settings, and hides none of its queues."""
    config = world.configs(topic).get(group.name, {})
    readable = max(topic.queues, config.get("readQueueNums", 0))
    counts = "-r", readable, "-w", config.get("writeQueueNums", topic.queues)
    where = "-b", group.leader().address, "-t", topic.name
    return world.admin(topic.cluster, "updateTopic", *where, *counts, *attributes(topic))


def _update(world: World, topic: Topic, count: int, on: str) -> None:
    cluster, before = topic.cluster, world.configs(topic)
    where: tuple[str, ...] = "-c", cluster.name
    if on != "all":
        groups = list(cluster.groups.values())
        where = "-b", groups[0 if on == "first" else -1].leader().address
    if not topic.exists:
        topic.retention = "default"
    options = "-t", topic.name, "-r", count, "-w", count, *attributes(topic)
    done = world.admin(cluster, "updateTopic", *where, *options)
    layout = topic.queues, set(topic.homes)
    world.refresh(topic)
    after = world.configs(topic)
    if any(
        it["readQueueNums"] < before.get(name, it)["readQueueNums"] for name, it in after.items()
    ):
        world.give_up(topic, Excuse("updateTopic with fewer queues", counted=True))
        world.report(topic, done.counted())
    if not (done.ok or after != before):
        return
    if topic.declared and (layout != (count, topic.homes) or topic.exists and after != before):
        disorder(world, topic)
    topic.exists = True
    topic.queues, topic.declared = count, world.step


def disorder(world: World, topic: Topic) -> None:
    """The topic's keys have moved to other queues without a resize."""
    topic.ordered = False
    for message in world.ledger.select(topic.id):
        message.ordered = False


@procedure(
    Role.ACTION,
    topic=_any_topic,
    queues=("2", "1", "4"),
    on=("all", "all", "first", "last"),
    producer=("regular", "regular", "regular", "keyless", "keyless", "none"),
)
def create(world: World, topic: str, queues: str, on: str, producer: str) -> None:
    """Creates a topic in all broker groups or in one, and starts its producer."""
    cluster, _, name = topic.partition("/")
    created = world.name_topic(world.cluster(cluster), name)
    _update(world, created, int(queues), on)
    created.producer = producer


@procedure(Role.ACTION, topic=topics, count=("1", "1", "2", "4"))
def queues(world: World, topic: str, count: str) -> None:
    _update(world, world.topic(topic), int(count), "all")


@procedure(Role.EVENT, topic=topics)
def extend_and_revert(world: World, topic: str) -> None:
    """Adds queues, which may wait for broadcasting consumers, and at once closes them again."""
    changed = world.topic(topic)
    cluster, count = changed.cluster, changed.queues
    if changed.resized or changed.homes != {it.name for it in cluster.running()}:
        raise Inapplicable(f"{topic} is resized, or not in exactly the running broker groups")
    readable = 2 * max(it["readQueueNums"] for it in world.configs(changed).values())
    command = "updateTopic", "-c", cluster.name, "-t", changed.name, "-r", readable
    disorder(world, changed)
    changed.declared = world.step
    done = [world.admin(cluster, *command, "-w", it).ok for it in (readable, count)]
    world.refresh(changed)
    if any(it.kind == "broadcast" and changed in it.topics for it in world.consumers.values()):
        # Nothing is to happen when the wait ends.
        time.sleep(QUEUE_WAIT + 1.5)
    for name, config in world.configs(changed).items():
        if all(done) and config["writeQueueNums"] != count:
            text = f"{name} has {config['writeQueueNums']} write queues after -w {count}"
            world.ledger.flag(Kind.DRIFTED, topic, text)


@procedure(Role.ACTION, topic=topics)
def purge(world: World, topic: str) -> None:
    purged = world.topic(topic)
    done = world.admin(purged.cluster, "purgeTopic", "-c", purged.cluster.name, "-t", purged.name)
    # An error lists what was done, so it may have given messages up too.
    world.give_up(purged, Excuse("purgeTopic", counted=True), removed=done.ok)
    world.report(purged, done.counted())


@procedure(Role.ACTION, topic=topics)
def delete(world: World, topic: str) -> None:
    deleted = world.topic(topic)
    world.producer.commit(deleted)
    # A pending message may not have reached the queue yet.
    retained = [it for it in world.ledger.retained(topic) if not it.pending]
    settings = [it["attributes"] for it in world.configs(deleted).values()]
    # The time has to be after the last send and before the deletion, in whole milliseconds.
    time.sleep(0.005)
    before_ms = int(time.time() * 1000)
    time.sleep(0.005)
    done = world.admin(
        deleted.cluster, "deleteTopic", "-c", deleted.cluster.name, "-t", deleted.name
    )
    excuse = Excuse("deleteTopic", counted=done.ok)
    uncounted = set(world.ledger.select(topic)).difference(retained)
    world.give_up(deleted, excuse, removed=done.ok)
    world.ledger.give_up(uncounted, Excuse("deleteTopic"))
    world.report(deleted, done.counted())
    if done.ok:
        deletion = Deletion(excuse, before_ms, retained, deleted.homes, deleted.retention)
        world.state(Deletions).of[topic] = deletion
    deleted.exists, deleted.resize = False, ()
    for consumer in world.consumers.values():
        if consumer.cluster is deleted.cluster:
            consumer.forget(deleted)
        if consumer.kind == "external" and deleted in consumer.topics:
            world.ledger.left_at_start(consumer.id, topic)
    is_special = any("dedup.window" in it or it.get("message.type") == "FIFO" for it in settings)
    if done.ok and is_special and topic not in world.linked:
        _send_late(world, deleted)


def _send_late(world: World, deleted: Topic) -> None:
    """A producer that still runs falls back on the default topic's route, which has every group."""
    for group in deleted.cluster.running():
        queue = Queue(group.name, group.leader().address, 0)
        if world.producer.connections.send(queue, deleted.name, b"late", {}):
            text = f"a client created it in {group.name} without its settings, after deleteTopic"
            world.ledger.flag(Kind.CREATED, deleted.id, text)


@procedure(Role.SEQUEL, after="delete", topic=named("delete", "topic"))
def recreate(world: World, topic: str) -> None:
    deleted = world.topics.get(topic)
    if not deleted or deleted.exists:
        raise Inapplicable(f"{topic} is not deleted")
    _update(world, deleted, deleted.queues, "all")
