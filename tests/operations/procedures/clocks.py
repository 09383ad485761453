"""Steps of all wall clocks, and a retention that has to cope with their store times."""

import time

from ..ledger import Excuse
from ..sites import Inapplicable, until
from ..world import World
from .registry import Role, closer, procedure, topics

_RESERVE_HOURS = 6


@procedure(Role.SETUP)
def clocks(world: World) -> None:
    """The site starts 8 hours ago, so that its first messages are old once the clocks are set."""
    if world.clusters or world.bucket:
        raise Inapplicable("a cluster has been installed, or its backups need the true time")
    world.machine.set_clock(-8)
    # Without an archive, this limits `reserve.time`.
    world.keys["fileReservedTime"] = 72


def _set(world: World, hours: int) -> None:
    """Returns when the group time of every running broker group has followed."""
    if not world.machine.has_clock:
        raise Inapplicable("the servers use the machine's clock")
    world.machine.set_clock(hours)
    # A step takes effect at the next comparison of the clocks, which the metric then shows.
    time.sleep(0.3)
    leaders = [it.leader() for it in world.groups() if it.is_up]
    until(lambda: all(abs(it.metric("raftmq_clock_skew_seconds")) < 5 for it in leaders), 15)


@procedure(Role.EVENT, "clocks", hours=("-8", "-8", "1"))
def step_clocks(world: World, hours: str) -> None:
    """All clocks are wrong for two rounds of traffic, as after a boot in the wrong time zone."""
    for shift in 0, int(hours), int(hours):
        _set(world, shift)
        world.traffic()
    _set(world, 0)


@procedure(Role.ACTION, "clocks", topic=topics)
def expire_old(world: World, topic: str) -> None:
    """Gives a topic a retention for a moment. Only messages with an old store time may expire."""
    expiring = world.topic(topic)
    cluster = expiring.cluster
    if len(cluster.running()) < len(cluster.groups):
        raise Inapplicable("a broker group is down")
    _set(world, 0)

    def old() -> set[str]:
        world.refresh(expiring)
        limit_ms = (time.time() - _RESERVE_HOURS * 3600) * 1000
        return {it.body for _, it in world.inspector.read(expiring) if it.stored_ms < limit_ms}

    bodies = old()
    expired = [it for it in world.ledger.select(topic) if it.body in bodies]
    world.ledger.give_up(expired, Excuse("an old store time"))
    world.release_links_into(expiring)
    command = "alterTopic", "-c", cluster.name, "-t", expiring.name, "-a"
    world.admin(cluster, *command, f"+reserve.time={_RESERVE_HOURS}")
    # A leader checks such a topic at its start, and then only once a minute.
    for group in cluster.running():
        group.kill()
        group.start()
    until(lambda: not bodies or old() != bodies, 3, 0.2)
    world.admin(cluster, *command, "-reserve.time")


@closer(15)
def correct_clocks(world: World) -> None:
    if world.machine.has_clock:
        _set(world, 0)
