"""Backups, restores, and the undo of a `deleteTopic`."""

import re
import shutil
import time
from dataclasses import dataclass, field, replace
from pathlib import Path

from ..ledger import Kind, Mark
from ..sites import BrokerGroup, Cluster, Inapplicable, Member, first_name, until
from ..world import Outcome, World
from .archive import Retention, await_backup
from .links import statuses
from .recovery import repeat_changes
from .regions import Regions
from .registry import INTERRUPTS, Role, broker_groups, named, procedure
from .topics import Deletions, disorder


@dataclass(frozen=True)
class Point:
    """A state that the product has promised to restore."""

    # Those of `restore`; for a continuous backup, empty until it has been uploaded.
    options: tuple[object, ...]
    mark: Mark
    step: int
    # 0 for the end of a continuous backup.
    time_ms: int = 0
    # The members whose continuous backup has that time.
    members: list[Member] | None = None


@dataclass
class Points:
    # By broker group and source.
    of: dict[tuple[str, str], Point] = field(default_factory=dict)


def _uploaded(world: World, group: BrokerGroup, time_ms: int) -> tuple[object, ...] | None:
    """The options that select the continuous backup, once the leader says that it has this time."""
    if not (world.bucket and world.bucket.is_up and group.is_up):
        return None
    # The restorable times end with the last entry.
    time.sleep(0.005)
    if not await_backup(world, group):
        return None
    where = "-b", group.leader().address
    (status,) = world.admin(group.cluster, "archiveStatus", *where, "--json").json() or [{}]
    if not status.get("backup") or time_ms and status["backup"]["earliestTimestamp"] > time_ms:
        return None
    return "--from", world.bucket.url, "--log-id", status["prefix"]


def _now_ms() -> int:
    return int(time.time() * 1000)


@procedure(Role.ACTION, "bucket", group=broker_groups, interrupt=INTERRUPTS)
def backup(world: World, group: str, interrupt: str) -> None:
    """Takes a full backup, and notes the time for a restore from the bucket."""
    source, points = world.group(group), world.state(Points).of
    config, begun = source.leader().config, world.ledger.mark(group)
    # The step has not ended, so its own changes count as later ones.
    step = world.step - 1
    directory: Path = world.machine.path("backup")
    command = "storetool", "backup", "-c", config, "--to", directory
    done = world.run(*command, busy=True, interrupt=interrupt)
    if not done.ok and interrupt != "no":
        shutil.rmtree(directory, ignore_errors=True)
        done = world.run(*command, busy=True)
    if done.ok:
        points[group, "directory"] = Point(
            ("--from", directory), world.ledger.mark(group, begun), step
        )
    points[group, "time"] = Point((), world.ledger.mark(group), step, _now_ms(), source.primary)
    time.sleep(0.005)


def _point(world: World, group: BrokerGroup, source: str) -> Point:
    points = world.state(Points).of
    point = points.get((group.id, source))
    if source == "end":
        point = Point((), world.ledger.mark(group.id), world.step, 0, group.primary)
    if not point:
        raise Inapplicable(f"{group.id} has no backup")
    if point.options:
        return point
    options = point.members is group.primary and _uploaded(world, group, point.time_ms)
    if not options:
        raise Inapplicable("the continuous backup does not have that time")
    at = ("--at", point.time_ms) if source == "time" else ()
    points[group.id, source] = replace(point, options=(*options, *at))
    return points[group.id, source]


def _restore(
    world: World, members: list[Member], options: tuple[object, ...], interrupt: str = "no"
) -> Outcome:
    """Returns the outcome of the last command."""
    for member in members:
        done = world.run("storetool", "restore", "-c", member.config, *options, interrupt=interrupt)
        if not done.ok and interrupt != "no":
            # The interrupted attempt may have been complete.
            member.wipe()
            done = world.run("storetool", "restore", "-c", member.config, *options)
        if not done.ok:
            break
        if others := re.search(r"other members with: (.*)", done.text):
            options = (*options[:2], *others[1].split())
    return done


@procedure(
    Role.FINAL,
    "bucket",
    "backup",
    group=broker_groups,
    source=("end", "directory", "directory", "time"),
    interrupt=INTERRUPTS,
)
def restore(world: World, group: str, source: str, interrupt: str) -> None:
    """Replaces all members with restored ones, which have the config files of the installation."""
    replaced = world.group(group)
    point = _point(world, replaced, source)
    if world.bucket and not world.bucket.is_up:
        raise Inapplicable("the restored group could not be given its retention")
    running = replaced.suspend()
    members = [it.twin() for it in replaced.installed]
    done = _restore(world, members, point.options, interrupt)
    log_id = re.search(r"log ID, the same on all members: (\w+)", done.text)
    if not (done.ok and log_id):
        if not world.state(Retention).damaged:
            world.ledger.flag(Kind.UNRESTORABLE, group, done.text.strip().rpartition("\n")[2])
        return replaced.resume(running)
    cluster, replaced.primary, replaced.standby = replaced.cluster, members, []
    world.state(Regions).forget(group)
    world.ledger.roll_back(group, point.mark)
    world.admin(
        cluster, "updateKvConfig", "-s", "BROKER_LOG_ID", "-k", replaced.name, "-v", log_id[1]
    )
    # A nameserver that knew the same log with a higher term would withhold the route for a while.
    cluster.restart_nameserver()
    world.commission(replaced)
    repeat_changes(world, replaced, point.step)


@procedure(Role.FINAL, "bucket", "delete", topic=named("delete", "topic"))
def undo_delete(world: World, topic: str) -> None:
    """Restores the topic's broker groups under other names, and copies it back with a link."""
    deletion = world.state(Deletions).of.get(topic)
    if not (deletion and world.bucket):
        raise Inapplicable(f"{topic} has no deletion to undo")
    deleted, ledger = world.topics[topic], world.ledger
    cluster = deleted.cluster
    originals = [world.group(f"{cluster.name}/{first_name(it)}") for it in sorted(deletion.homes)]
    sources = [_uploaded(world, it, deletion.before_ms) for it in originals]
    if len(cluster.running()) < len(cluster.groups):
        raise Inapplicable("the link would wait for a broker group")
    undo = Cluster(world.machine, "undo", {"archiveUrl": world.bucket.url})
    try:
        for original, source in zip(originals, sources, strict=True):
            group = undo.groups[original.name] = BrokerGroup(undo, f"undo-{original.name}")
            group.primary = group.install(1)
            at = "--at", deletion.before_ms, "--broker-name", original.name
            if not (source and _restore(world, group.primary, (*source, *at)).ok):
                return
            ledger.prefixes_allowed += 1
            group.start()
        names = "-c", cluster.name, "-l", "undo"
        command = "updateLink", *names, "-f", undo.nameserver.address, "-t", deleted.name
        linked = world.admin(cluster, *command, "--copies", "true")
        if not linked.ok:
            # Release 0.9.0 lacks that option.
            linked = world.admin(cluster, *command)
        if not linked.ok:
            return
        world.linked.add(topic)
        for message in ledger.select(topic):
            if deletion.excuse in message.excuses:
                message.removed_by, message.copy, message.home = None, True, ""
        bodies = {it.body for it in deletion.messages}
        until(lambda: bodies <= set(world.locate(deleted)), world.patience)
        complete = not any(
            it["skipped"] or it.get("error") or it["lagMessages"]
            for it in statuses(world, cluster, "undo")
        )
        world.admin(cluster, "deleteLink", *names)
    finally:
        for group in undo.groups.values():
            group.kill()
        undo.nameserver.kill()
    del world.state(Deletions).of[topic]
    disorder(world, deleted)
    for link in world.links.values():
        ledger.release(link.id, deletion.messages)
    if complete:
        ledger.reinstate(deletion.messages, deletion.excuse)
    world.refresh(deleted)
    if not deleted.exists and world.configs(deleted):
        deleted.exists, deleted.declared = True, world.step
        deleted.producer = "none"
        # The topic is back with its retention, unless the command has said otherwise.
        if "reserve.time" in linked.text and deletion.retention == "long":
            deleted.retention = "default"
