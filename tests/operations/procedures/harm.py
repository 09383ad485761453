"""Checks for harm that loses no message: rejected sends, copies in the bucket, and findings."""

import itertools
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ..clients import Topic
from ..ledger import Kind
from ..remoting import Queue
from ..sites import SEGMENT_BYTES, BrokerGroup, Cluster, until
from ..world import World
from .archive import Retention, await_backup
from .remedies import apply_remedy

# These describe the machine, the installation or the traffic, and come and go without an event.
_UNRELATED = {"disk_high", "event_loop_saturated", "consumers_offline", "expired_unread"}
_UNRELATED |= {"quota_rejects", "dedup_trimmed"}
_probes = itertools.count()


def _accepts_sends(world: World, cluster: Cluster) -> bool:
    """After a nameserver's start, sends may wait for the groups that it has not seen."""
    is_waiting = any(it.unseen_since for it in cluster.groups.values())
    return world.counts_harm and not (is_waiting or cluster.is_retiring)


def _is_healthy(world: World, topic: Topic) -> bool:
    running = {it.name for it in topic.cluster.running()}
    is_served = topic.exists and bool(topic.homes) and topic.homes <= running
    is_held = topic.resize or topic.throttled or topic.forgotten
    return is_served and not is_held and _accepts_sends(world, topic.cluster)


def check_sends(world: World) -> None:
    """A failover or an outdated route may fail a round of sends, but not all later ones."""

    def rejecting() -> list[Topic]:
        sending = (it for it in world.topics.values() if it.producer != "none")
        return [it for it in sending if it.rejection and _is_healthy(world, it)]

    def recovers() -> bool:
        for topic in rejecting():
            world.produce_to(topic)
        return not rejecting()

    if not world.ledger.has_found(Kind.REJECTED) and not until(recovers, world.patience, 0.5):
        for topic in rejecting():
            world.ledger.flag(Kind.REJECTED, topic.id, topic.rejection)


def _check_auto_creation(world: World, group: BrokerGroup) -> None:
    name, connections = f"Probe{next(_probes)}", world.producer.connections

    def is_created() -> bool:
        return bool(connections.send(Queue(group.name, group.leader().address, 0), name, b"x", {}))

    if not (is_created() or until(is_created, world.patience, 0.5)):
        text = f"a send to a new topic gets {connections.rejection}"
        return world.ledger.flag(Kind.REJECTED, group.id, text)
    # A message that nobody consumes would hold up a retirement.
    world.admin(group.cluster, "purgeTopic", "-b", group.leader().address, "-t", name)


def count_prefixes(world: World) -> None:
    if world.bucket:
        world.ledger.archived(world.bucket.prefixes())


def _idle_size(world: World) -> int | None:
    """The bytes in the bucket once the uploads have ended; None if more are legitimately due."""
    bucket = world.bucket
    if not (bucket and bucket.is_up and all(it.is_up for it in world.groups())):
        return None
    if not all(await_backup(world, it) for it in world.groups()):
        return None
    is_moving = len(bucket.prefixes()) < world.ledger.prefixes_allowed
    return None if is_moving or world.state(Retention).damaged else bucket.size()


def _has_outage(world: World) -> bool:
    """Whether `doctor` may find more as time passes."""
    members = (it for group in world.groups() for it in group.primary + group.standby)
    return (
        not all(it.child for it in members)
        or bool(world.bucket and not world.bucket.is_up)
        or world.state(Retention).damaged
        or any(it.resize for it in world.topics.values())
    )


def _problems(world: World, cluster: Cluster) -> dict[tuple[str, str], dict[str, Any]]:
    """By identifier and broker group, whose name may change."""
    found = {}
    # A link notices the deletion of its topic some steps later, and is right to report it.
    deleted = (it for link in world.links.values() for it in link.topics if not it.exists)
    expected = {f"the source has no topic {it.name}" for it in deleted}
    for problem in world.admin(cluster, "doctor", "--json").json() or []:
        if problem["id"] == "link_fails" and problem["values"]["cause"] in expected:
            continue
        group = problem["values"].get("group", "")
        if problem["id"] not in _UNRELATED and not (group and group == cluster.staging):
            current = cluster.groups.get(group)
            found[problem["id"], current.id if current else group] = problem
    return found


def _check_doctor(world: World, cluster: Cluster, known: set[tuple[str, str]]) -> None:
    left: list[dict[str, Any]] = []
    attempts = itertools.count()

    def is_cleared() -> bool:
        left[:] = [it for key, it in _problems(world, cluster).items() if key not in known]
        # The first attempt allows for a problem that ends by itself.
        for problem in left if next(attempts) else ():
            apply_remedy(world, cluster, problem)
        return not left

    if not until(is_cleared, world.patience + 10, 0.5):
        for problem in left:
            text = f"{problem['problem']}; the remedy is: {problem['remedy']}"
            world.ledger.flag(Kind.UNCLEARED, problem["id"], text)


@contextmanager
def harmless(world: World) -> Iterator[None]:
    """Surrounds an everyday event. Replays and rejected sends are checked after every step."""
    ledger = world.ledger
    clusters = [] if _has_outage(world) else list(world.clusters.values())
    known = {it: set(_problems(world, it)) for it in clusters}
    size, prefixes = _idle_size(world), ledger.prefixes_allowed
    yield
    if size is not None and prefixes == ledger.prefixes_allowed:
        # An election adds entries, and may add a checkpoint.
        if (more := (_idle_size(world) or size) - size) > SEGMENT_BYTES // 2:
            ledger.flag(Kind.BLOATED, "bucket", f"it grew by {more} bytes without new messages")
    for cluster in world.clusters.values():
        if _accepts_sends(world, cluster) and not ledger.has_found(Kind.REJECTED):
            for group in cluster.running()[:1]:
                _check_auto_creation(world, group)
    for cluster, problems in known.items():
        if not ledger.has_found(Kind.UNCLEARED):
            _check_doctor(world, cluster, problems)
