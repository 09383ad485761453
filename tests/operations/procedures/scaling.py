"""Adding and retiring broker groups, and resizing topics."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ..clients import Topic
from ..ledger import AUDIT
from ..sequence import Step
from ..sites import BrokerGroup, Inapplicable
from ..world import World
from .registry import INTERRUPTS, Role, broker_groups, closer, named, procedure, topics
from .topics import disorder


@dataclass
class History:
    # A retired group's name stays bound to its log.
    retired: set[str] = field(default_factory=set)


def _new_group(steps: Sequence[Step], _: Mapping[str, str]) -> list[str]:
    return [it for it in ("one/b", "one/c") if it not in named("add-group", "group")(steps, {})][:1]


@procedure(Role.SETUP, group=_new_group)
def add_group(world: World, group: str) -> None:
    cluster_name, _, name = group.partition("/")
    cluster = world.cluster(cluster_name)
    if any(it.id == group for it in world.groups()) or group in world.state(History).retired:
        raise Inapplicable(f"{group} has been added before")
    if len(cluster.running()) < len(cluster.groups):
        raise Inapplicable("a new group may wait for one that is down")
    world.add_group(cluster, name, copyMetadataFrom=cluster.running()[0].name)
    for topic in world.topics.values():
        if topic.cluster is cluster and topic.exists:
            world.refresh(topic)
            _start_jobs(world, topic, group)


def _start_jobs(world: World, topic: Topic, home: str) -> None:
    """Known consumer groups get the offset 0 in new queues, even if they keep their own offsets."""
    for consumer in world.consumers.values():
        if consumer.kind == "external" and topic in consumer.topics:
            world.ledger.left_at_start(consumer.id, topic.id, home)


def resize_topic(world: World, topic: Topic, *options: object, interrupt: str = "no") -> None:
    """A resize that does not finish in time continues, and is repeated at the end."""
    topic.resized = True
    earlier, topic.resize = topic.resize, options
    names = "-c", topic.cluster.name, "-t", topic.name
    times = "--pauseSeconds", 0, "--timeoutSeconds", 3
    command = "resizeTopic", *names, *options, *times
    if world.admin(topic.cluster, *command, busy=True, interrupt=interrupt).ok:
        topic.resize = ()
    else:
        topic.resize = earlier or options
    topic.declared = world.step
    world.refresh(topic)


@procedure(Role.ACTION, "add-group", topic=topics, queues=("3", "1"), interrupt=INTERRUPTS)
def resize(world: World, topic: str, queues: str, interrupt: str) -> None:
    resize_topic(world, world.topic(topic), "-w", queues, interrupt=interrupt)


def _move_keys_away(world: World, group: BrokerGroup) -> None:
    for topic in list(world.topics.values()):
        if topic.cluster is not group.cluster or not topic.exists or group.name not in topic.homes:
            continue
        if topic.type == "FIFO":
            resize_topic(world, topic, "--without", group.name)
        elif topic.type == "LITE" and len(topic.homes) > 1:
            where = "-b", group.leader().address, "-t", topic.name
            world.admin(group.cluster, "updateTopicPerm", *where, "-p", 4)
            disorder(world, topic)


@procedure(
    Role.FINAL,
    "add-group",
    group=broker_groups,
    prepared=("yes", "yes", "yes", "no"),
    abandon=("nothing", "nothing", "untracked", "offline"),
    interrupt=INTERRUPTS,
)
def retire(world: World, group: str, prepared: str, abandon: str, interrupt: str) -> None:
    """Deletes the stores if the command exits with 0."""
    retiring, ledger = world.group(group), world.ledger
    cluster = retiring.cluster
    was_retiring, cluster.is_retiring = cluster.is_retiring, True
    if prepared == "yes" and retiring.is_up and len(cluster.groups) > 1:
        _move_keys_away(world, retiring)
    abandoned = [
        it
        for it in world.consumers.values()
        if it.cluster is cluster
        and {"untracked": it.kind in ("broadcast", "external"), "offline": not it.online}.get(
            abandon
        )
    ]
    options = ["--abandon", ",".join(f"Group:{it.name}" for it in abandoned)] if abandoned else []
    command = "retireBrokerGroup", "-w", 0, "--timeoutSeconds", 6, *options
    done = world.admin(cluster, *command, "-g", retiring.name, busy=True, interrupt=interrupt)
    if retiring.is_up and "specify a member with -b" in done.text:
        # The interrupted attempt may have finished, and a retired group does not register.
        done = world.admin(cluster, *command, "-b", retiring.primary[0].address, busy=True)
    if not done.ok:
        return
    cluster.is_retiring = was_retiring
    world.find_copies()
    for member in retiring.primary + retiring.standby:
        member.wipe()
    del cluster.groups[retiring.name]
    world.state(History).retired.add(group)
    stored = ledger.select(home=group)
    # Only consumed messages may be lost with the stores.
    ledger.release(AUDIT, [it for it in stored if it.consumed or abandoned])
    # A new group that starts at the end has declined the older messages. It is still owed the rest.
    for consumer in world.consumers.values():
        if consumer.kind in ("pop", "orderly", "latest"):
            passed = [it for it in stored if ledger.is_subscribed(consumer.id, it.topic)]
            ledger.release(AUDIT, passed)
    for consumer in abandoned:
        ledger.release(consumer.id, stored)
    for topic in world.topics.values():
        if topic.cluster is cluster:
            topic.homes.discard(retiring.name)


@procedure(Role.SEQUEL, after="retire", group=named("retire", "group"))
def cancel_retirement(world: World, group: str) -> None:
    retiring = world.group(group)
    world.admin(retiring.cluster, "retireBrokerGroup", "-b", retiring.leader().address, "--cancel")


@closer(70)
def finish_resizes(world: World) -> None:
    """A consumer group without offsets would wait forever, so it is released as the tool says."""
    for topic in list(world.topics.values()):
        if topic.exists and topic.resize:
            readers = [it for it in world.consumers.values() if topic in it.topics]
            names = ",".join(it.name for it in readers if it.kind == "external")
            resize_topic(world, topic, *topic.resize, *(["--unordered", names] if names else []))
