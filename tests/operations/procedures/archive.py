"""Retention, and the bucket."""

import os
import re
import sys
from dataclasses import dataclass, field
from functools import partial

from .. import remoting
from ..ledger import Excuse, Kind, Message
from ..sites import SEGMENT_BYTES, BrokerGroup, Bucket, Inapplicable, Member, until
from ..world import EARLIEST_BACKUP, World
from .registry import Role, broker_groups, closer, procedure, topics
from .topics import RESERVE_TIMES

_EXPIRED = Excuse("their retention", counted=True)
# A system topic, which is not archived by default and which no procedure waits for.
_FILLER = "BenchmarkTest"
_FILLER_BYTES = 120_000
_BACKLOG = "raftmq_backup_backlog_bytes"


@dataclass
class Retention:
    # The messages in full segments, which a trim deletes.
    aged: set[Message] = field(default_factory=set)
    trimmed: bool = False
    # The broker groups whose default retention is long, and the step that set it.
    long_default: dict[str, int] = field(default_factory=dict)
    # Whether the bucket has lost packs.
    damaged: bool = False
    # The last value of each counter of skipped messages, by process and series.
    counters: dict[tuple[int, str], int] = field(default_factory=dict)
    # The processes whose counters were read last.
    counting: set[int] = field(default_factory=set)


def expire(world: World) -> None:
    """Gives up the messages that their configured retention no longer protects."""
    state = world.state(Retention)
    for message in world.ledger.messages.values():
        topic = world.topics[message.topic]
        if topic.retention == "default":
            homes = (
                [message.home] if message.home else [it.id for it in topic.cluster.groups.values()]
            )
            is_long = all(it in state.long_default for it in homes)
            expired = state.trimmed and message in state.aged and not is_long
        else:
            expired = topic.retention == "short"
        if expired:
            world.ledger.give_up([message], _EXPIRED)
    for topic in world.topics.values():
        if topic.retention == "short":
            world.release_links_into(topic)


def read_counters(world: World) -> None:
    """Credits each consumer group with the messages that the brokers say it has missed."""
    state = world.state(Retention)
    if not (state.trimmed or any(_EXPIRED in it.excuses for it in world.ledger.messages.values())):
        return
    before, state.counting = state.counting, set()
    for group in world.groups():
        for member in group.primary + group.standby:
            if member.child:
                state.counting.add(member.child.pid)
                _read_member(world, group, member.child.pid, member.metrics())
    if before - state.counting:
        # A short retention removes messages all the time, so a killed process had counted more.
        for topic in world.topics.values():
            if topic.retention == "short":
                world.report(topic, sys.maxsize)


def _read_member(world: World, group: BrokerGroup, pid: int, metrics: str) -> None:
    counters = world.state(Retention).counters
    pattern = r"(?m)^(raftmq_(?:consumer_removed_unread|lite_skipped)_total(?:{.*})?) (\d+)"
    for series, value in re.findall(pattern, metrics):
        more, counters[pid, series] = int(value) - counters.get((pid, series), 0), int(value)
        for consumer in world.consumers.values():
            is_lite = consumer.kind in ("lite", "wildcard") and "lite_skipped" in series
            if consumer.cluster is group.cluster and (is_lite or f'"{consumer.name}"' in series):
                world.ledger.reported(consumer.id, max(0, more))


def _bucket(world: World) -> Bucket:
    if not world.bucket:
        raise Inapplicable("there is no bucket")
    return world.bucket


@procedure(Role.SETUP)
def bucket(world: World) -> None:
    """All clusters get an archive and a continuous backup."""
    if world.clusters or world.bucket:
        raise Inapplicable("a cluster has been installed")
    world.bucket = Bucket(world.machine)


@procedure(Role.OUTAGE, "bucket")
def stop_bucket(world: World) -> None:
    _bucket(world).switch(up=False)


@procedure(Role.SEQUEL, after="stop-bucket")
def start_bucket(world: World) -> None:
    _bucket(world).switch(up=True)


@procedure(Role.ACTION, "bucket", topic=topics, keep=("long", "long", "long", "short", "default"))
def retention(world: World, topic: str, keep: str) -> None:
    """Sets `reserve.time` in each broker group that has the topic, with its present queues."""
    changed = world.topic(topic)
    cluster, configs = changed.cluster, world.configs(changed)
    settings = {
        name: ("-r", it["readQueueNums"], "-w", it["writeQueueNums"], "-p", it["perm"])
        for name, it in configs.items()
    }
    commands = [("-b", cluster.groups[name].leader().address, *it) for name, it in settings.items()]
    complete = changed.homes <= set(configs)
    if changed.homes == set(cluster.groups) and len(set(settings.values())) == 1:
        commands, complete = [("-c", cluster.name, *settings.popitem()[1])], True
    change = "-t", changed.name, "-a", RESERVE_TIMES.get(keep, "-reserve.time")
    done = [world.admin(cluster, "updateTopic", *it, *change).ok for it in commands]
    order = ["short", "default", "long"]
    # After a partial change, only the shorter of the two retentions is promised.
    if not (complete and all(done)):
        keep = min(keep, changed.retention, key=order.index)
    changed.retention, changed.declared = keep, world.step


def set_long_default(world: World, group: BrokerGroup) -> bool:
    change = "-k", "tieredStoreFileReservedTime", "-v", "30d"
    members = [it for it in group.primary + group.standby if it.child]
    command = "updateBrokerConfig", *change
    done = [world.admin(group.cluster, *command, "-b", it.address).ok for it in members]
    return group.is_up and all(done)


@procedure(Role.ACTION, "bucket", group=broker_groups)
def default_retention(world: World, group: str) -> None:
    """Keeps the topics without a retention of their own for 30 days."""
    if world.bucket and set_long_default(world, world.group(group)):
        world.state(Retention).long_default.setdefault(group, world.step)


def fill(world: World, group: BrokerGroup, size: int) -> int | None:
    """Appends bytes that nobody needs. Returns their segment, if they were acknowledged."""
    queue = remoting.Queue(group.name, group.leader().address, 0)
    sent = world.producer.connections.send(queue, _FILLER, os.urandom(size), {})
    return remoting.position(sent) // SEGMENT_BYTES if sent else None


def await_backup(world: World, group: BrokerGroup) -> bool:
    """Whether the continuous backup has reached the present."""
    if fill(world, group, 1) is None and fill(world, group, 1) is None:
        return False

    def covers() -> bool:
        leader = group.leader()
        return bool(leader.metric(EARLIEST_BACKUP)) and not leader.metric(_BACKLOG)

    if not (covered := until(covers, world.patience + 10, 0.1)):
        world.ledger.flag(Kind.STUCK, group.id, "its continuous backup does not catch up")
    return covered


@procedure(Role.ACTION, "bucket", group=broker_groups)
def roll(world: World, group: str) -> None:
    """Fills the newest segment, and gives the archive time to upload it."""
    rolled, segments = world.group(group), set()
    for _ in range(2 * SEGMENT_BYTES // _FILLER_BYTES):
        segments.add(fill(world, rolled, _FILLER_BYTES))
        if len(segments - {None}) > 1:
            break
    world.state(Retention).aged.update(world.ledger.select(home=group))
    if world.bucket and world.bucket.is_up:
        until(lambda: not rolled.leader().metric("raftmq_archive_backlog_bytes"), world.patience)


def _segments(member: Member) -> int:
    return sum(it.name.isdigit() for it in (member.store / "commitlog").glob("*"))


def _await_consumers(world: World, group: BrokerGroup) -> None:
    """Gives a broker group time to learn from the others who consumes a topic that is new to it.

    A real retention lasts far longer than that takes. If it learns nothing, the ledger shows it.
    """
    expected = [
        (consumer.name, topic.name)
        for consumer in world.consumers.values()
        for topic in consumer.topics
        if topic.cluster is group.cluster and group.name in topic.homes
        if consumer.subscription(topic).tracked and not consumer.online
    ]
    known = partial(world.inspector.consumer_groups, group.leader().address)
    until(lambda: all(name in known(topic) for name, topic in expected), min(10, world.patience))


@procedure(Role.FINAL, group=broker_groups)
def trim(world: World, group: str) -> None:
    """The local retention passes: all that the log has is deleted, unless something needs it."""
    trimmed = world.group(group)
    _await_consumers(world, trimmed)
    roll(world, group)
    world.state(Retention).trimmed = True
    expire(world)
    # Deduplication needs the first copy in the log, even if the archive has it.
    for message in world.state(Retention).aged:
        message.unique = False
    for topic in world.topics.values():
        if topic.cluster is trimmed.cluster and topic.retention != "long":
            world.release_links_into(topic)
    leader = trimmed.leader()
    before = _segments(leader)
    world.admin(trimmed.cluster, "deleteExpiredCommitLog", "-b", leader.address)
    held = world.bucket and not world.bucket.is_up
    until(lambda: _segments(leader) < before, 1 if held else min(10, world.patience + 3))


@procedure(Role.ACTION, "bucket", "roll", which=("packs", "packs", "oldest"))
def lose_objects(world: World, which: str) -> None:
    """The bucket loses its oldest object, or the packs whose segments the members still have."""
    objects, state = _bucket(world).objects, world.state(Retention)
    if which == "oldest":
        lost = sorted(objects.glob("*/group/*"))[:1]
    elif state.trimmed:
        raise Inapplicable("the packs may be the only copy")
    else:
        lost, state.damaged = list(objects.glob("*/pack/*")), True
    for path in lost:
        path.unlink(missing_ok=True)


@closer(10)
def repair_bucket(world: World) -> None:
    if world.bucket:
        world.bucket.switch(up=True)
