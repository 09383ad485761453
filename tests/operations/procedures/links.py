"""Topic links between clusters."""

import re
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from ..remoting import LOGIN
from ..sequence import Step
from ..sites import Cluster, Inapplicable, until
from ..world import Link, World
from .registry import Role, closer, named, procedure


def _targets(steps: Sequence[Step], _: Mapping[str, str]) -> list[str]:
    return ["three" if "two" in named("link", "to")(steps, {}) else "two"] * 2 + ["two"]


def _link(world: World, to: str) -> Link:
    for link in world.links.values():
        if link.target.name == to:
            return link
    raise Inapplicable(f"there is no link to {to}")


def statuses(world: World, target: Cluster, name: str) -> list[dict[str, Any]]:
    return world.admin(target, "linkStatus", "-l", name, "--json").json() or []


def _update(world: World, link: Link, *options: object) -> bool:
    names = "-c", link.target.name, "-l", link.name
    return world.admin(link.target, "updateLink", *names, *options).ok


@procedure(Role.SETUP, topic=named("create", "topic"), to=_targets)
def link(world: World, topic: str, to: str) -> None:
    """Creates the link, or adds a topic to it."""
    source = world.topic(topic)
    new = Link(source.cluster, world.cluster(to))
    found = world.links.get(new.id, new)
    copied = list(dict.fromkeys([*found.topics, source]))
    rules = ",".join(it.name for it in copied)
    world.linked.add(f"{to}/{source.name}")
    login = "-u", LOGIN.user, "-p", LOGIN.password
    if not _update(world, found, "-f", source.cluster.nameserver.address, "-t", rules, *login):
        return
    found.topics, world.links[new.id] = copied, found

    def has_begun() -> bool:
        world.find_copies()
        return world.ledger.is_subscribed(new.id, topic)

    until(has_begun, 2)


@procedure(Role.OUTAGE, "link", to=named("link", "to"))
def pause_link(world: World, to: str) -> None:
    _update(world, _link(world, to), "--paused", "true")


@procedure(Role.SEQUEL, after="pause-link", to=named("pause-link", "to"))
def resume_link(world: World, to: str) -> None:
    _update(world, _link(world, to), "--paused", "false")


@procedure(Role.ACTION, "link", to=named("link", "to"))
def reset_link(world: World, to: str) -> None:
    """Continues the queues that have stopped, at their first message."""
    found = _link(world, to)
    if any(it["divergedQueues"] for it in statuses(world, found.target, found.name)):
        # A diverged queue is reported, and the link cannot know how much it has missed.
        world.ledger.reported(found.id, sys.maxsize)
    world.admin(found.target, "resetLink", "-c", to, "-l", found.name, "-s", "first")


@procedure(Role.ACTION, "link", to=named("link", "to"))
def unlink(world: World, to: str) -> None:
    found = _link(world, to)
    world.admin(found.target, "deleteLink", "-c", to, "-l", found.name)
    world.ledger.unsubscribe(found.id)
    del world.links[found.id]


def _counted_at_source(found: Link, now: list[dict[str, Any]]) -> int:
    """Only the source has the whole count if it was rewound and then trimmed."""
    groups = "|".join(f"link-{found.name}-{it['config'].get('id')}" for it in now)
    pattern = rf'raftmq_consumer_removed_unread_total{{.*consumer_group="(?:{groups})".*}} (\d+)'
    pages = (it.leader().metrics() for it in found.source.running())
    return sum(int(count) for page in pages for count in re.findall(pattern, page))


@closer(50)
def resume_links(world: World) -> None:
    """From now on, the operator follows the links' status."""
    skipped: dict[Link, int] = {}

    def follow() -> None:
        for found in world.links.values():
            now = statuses(world, found.target, found.name)
            count = max(sum(it["skipped"] for it in now), _counted_at_source(found, now))
            world.ledger.reported(found.id, count - skipped.get(found, 0))
            skipped[found] = count
            if any(it["divergedQueues"] for it in now):
                reset_link(world, found.target.name)
            elif any("readQueueNums" in (it.get("error") or "") for it in now):
                # The source hides queues. This gives their messages up, and counts them.
                names = "-c", found.target.name, "-l", found.name
                world.admin(found.target, "resetLink", *names, "-s", "last")

    for found in world.links.values():
        _update(world, found, "--paused", "false")
        for topic in found.topics:
            world.subscribe_link(found, topic)
    world.watchers.append(follow)
