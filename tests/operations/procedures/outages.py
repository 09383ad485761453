"""The size of broker groups, and groups and nameservers that go down."""

from ..sites import Cluster, Inapplicable
from ..world import World
from .registry import Role, broker_groups, closer, named, procedure


@procedure(Role.SETUP)
def three_members(world: World) -> None:
    """Broker groups that are installed from now on have three members instead of one."""
    world.members = 3


@procedure(Role.OUTAGE, group=broker_groups)
def stop(world: World, group: str) -> None:
    world.group(group).kill()


@procedure(Role.SEQUEL, after="stop", group=named("stop", "group"))
def start(world: World, group: str) -> None:
    world.group(group).start()


@procedure(Role.ACTION, group=broker_groups)
def restart(world: World, group: str) -> None:
    restarted = world.group(group)
    if not restarted.is_up:
        raise Inapplicable(f"{group} is down")
    restarted.kill()
    restarted.start()


def restart_nameserver(cluster: Cluster) -> None:
    cluster.nameserver.kill()
    cluster.nameserver.up()
    for group in cluster.running():
        group.leader()


@closer(20)
def start_all(world: World) -> None:
    for group in world.groups():
        for member in group.standby:
            member.start()
        group.start()
