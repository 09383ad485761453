"""The size of broker groups, and groups and nameservers that go down."""

import time

from ..sites import BrokerGroup, Cluster, Inapplicable
from ..world import World
from .registry import Role, broker_groups, closer, named, procedure
from .topics import disorder

# A nameserver waits for 120 s after its start. The rest is a margin for one round of traffic.
_UNSEEN_SECONDS = 90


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


@procedure(Role.EVENT, group=broker_groups)
def restart(world: World, group: str) -> None:
    restarted = world.group(group)
    if not restarted.is_up:
        raise Inapplicable(f"{group} is down")
    restarted.kill()
    restarted.start()


def forget(world: World, group: BrokerGroup) -> None:
    """No nameserver protects the topics of this absent group, which is an accepted loss."""
    for topic in world.topics.values():
        if topic.cluster is group.cluster and group.name in topic.homes:
            topic.forgotten = True
            disorder(world, topic)


def forget_unseen(world: World) -> None:
    for group in world.groups():
        if group.unseen_since and time.monotonic() - group.unseen_since > _UNSEEN_SECONDS:
            forget(world, group)


def wipe_nameserver(world: World, cluster: Cluster) -> None:
    for group in cluster.groups.values():
        if not group.is_up:
            forget(world, group)
    cluster.reinstall_nameserver()
    for group in cluster.running():
        group.leader()


@procedure(Role.EVENT, data=("kept", "kept", "wiped"))
def restart_nameserver(world: World, data: str) -> None:
    if data == "wiped":
        wipe_nameserver(world, world.cluster("one"))
    else:
        world.cluster("one").restart_nameserver()


@procedure(Role.EVENT, then=("restart", "nothing"))
def switch_off_staging(world: World, then: str) -> None:
    """Another cluster uses the nameserver, and is switched off. Then all other servers restart."""
    cluster = world.cluster("one")
    staging = BrokerGroup(cluster, "staging")
    if cluster.staging:
        raise Inapplicable("staging is off")
    keys = {"brokerClusterName": "staging", "archiveUrl": "", "backupWindowHours": 0}
    staging.primary = staging.install(1, (), **keys)
    staging.start()
    staging.kill()
    cluster.staging = staging.name
    if then == "restart":
        running = {it: it.suspend() for it in cluster.running()}
        cluster.restart_nameserver()
        for group, members in running.items():
            group.resume(members)


@closer(20)
def start_all(world: World) -> None:
    for group in world.groups():
        for member in group.standby:
            member.start()
        group.start()
