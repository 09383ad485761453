"""Consumer groups that come, go offline, are paused by a quota, and are deleted."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from .. import clients
from ..sequence import Step
from ..sites import Inapplicable
from ..world import World
from .registry import Role, closer, consumer_groups, named, procedure, topics


@dataclass
class Quotas:
    """The cluster and subject of each quota that was ever set, as a restore may bring it back."""

    subjects: set[tuple[str, str]] = field(default_factory=set)
    # The step, the cluster and the options of each `updateQuota`.
    changes: list[tuple[int, str, tuple[object, ...]]] = field(default_factory=list)


def _kinds(steps: Sequence[Step], arguments: Mapping[str, str]) -> list[str]:
    if arguments["topic"].endswith("/Chat"):
        return ["lite", "lite", "wildcard", "wildcard", "pull"]
    # A consumer group often reads several topics.
    known = [it for it in named("consume", "group")(steps, {}) if it not in ("lite", "wildcard")]
    return ["pull", "pull", "latest", "broadcast", "external", "pop", "pop", "orderly", *known * 2]


@procedure(Role.ACTION, topic=topics, group=_kinds)
def consume(world: World, topic: str, group: str) -> None:
    """Starts a consumer group, or gives it a further topic."""
    consumed = world.topic(topic)
    new = clients.consumer(consumed.cluster, group)
    consumer = world.consumers.get(new.id, new)
    if options := consumer.options():
        where = "-c", consumed.cluster.name, "-g", group
        if not world.admin(consumed.cluster, "updateSubGroup", *where, *options).ok:
            return
    world.consumers[new.id] = consumer
    consumer.configured = consumer.online = True
    if consumed not in consumer.topics:
        consumer.topics.append(consumed)
        subscription = consumer.subscription(consumed)
        subscription.active = False
        world.ledger.subscribe(consumer.id, topic, subscription)
    world.consume()


@procedure(Role.OUTAGE, group=consumer_groups)
def offline(world: World, group: str) -> None:
    consumer = world.consumer(group)
    consumer.online = False
    consumer.stop()


@procedure(Role.SEQUEL, after="offline", group=named("offline", "group"))
def online(world: World, group: str) -> None:
    world.consumer(group).online = True


def _own_offsets(steps: Sequence[Step], arguments: Mapping[str, str]) -> list[str]:
    """Prefers the consumer groups that store their own offsets."""
    groups = consumer_groups(steps, arguments)
    return [it for it in groups if it.endswith(("/broadcast", "/external"))] or groups


@procedure(Role.EVENT, group=_own_offsets, client=("same", "new"), offsets=("kept", "lost"))
def redeploy(world: World, group: str, client: str, offsets: str) -> None:
    """Restarts a consumer. A broadcasting one may lose its offsets, and then starts at the end."""
    consumer, ledger = world.consumer(group), world.ledger
    if not isinstance(consumer, clients.PullConsumer):
        raise Inapplicable(f"{group} has no state")
    consumer.stop()
    consumer.online = True
    if client == "new":
        consumer.client_id = f"{consumer.id}@{world.step}"
    if consumer.kind != "broadcast":
        return
    if client == "new":
        ledger.renamed(consumer.id)
    if client == "new" and offsets == "kept":
        ledger.rewind(consumer.id, ledger.beyond_forks())
    for topic in consumer.topics if offsets == "lost" else ():
        ledger.release(consumer.id, ledger.select(topic.id))
        consumer.seek_to_end(topic)


@procedure(Role.ACTION, group=consumer_groups)
def delete_group(world: World, group: str) -> None:
    """Its consumers keep running, if they are online."""
    consumer = world.consumer(group)
    where = "-c", consumer.cluster.name, "-g", consumer.name
    world.admin(consumer.cluster, "deleteSubGroup", *where, "-r", "true")
    world.ledger.unsubscribe(consumer.id)
    consumer.configured = not consumer.options()
    # Auto-creation may bring the group back with other settings, and from the first offset.
    for topic in consumer.topics:
        world.ledger.subscriptions[consumer.id, topic.id].ordered = False
        world.ledger.rewind(consumer.id, world.ledger.select(topic.id))


def _quota(world: World, cluster: str, subject: str, *rate: object) -> None:
    world.state(Quotas).subjects.add((cluster, subject))
    options = "-c", cluster, "-s", subject, *rate
    world.state(Quotas).changes.append((world.step, cluster, options))
    world.admin(world.cluster(cluster), "updateQuota", *options)


@procedure(Role.OUTAGE, group=consumer_groups)
def pause(world: World, group: str) -> None:
    consumer = world.consumer(group)
    _quota(world, consumer.cluster.name, f"Group:{consumer.name}", "--receiveMessages", 0)


@procedure(Role.SEQUEL, after="pause", group=named("pause", "group"))
def resume(world: World, group: str) -> None:
    consumer = world.consumer(group)
    if (consumer.cluster.name, f"Group:{consumer.name}") not in world.state(Quotas).subjects:
        raise Inapplicable(f"{group} was not paused")
    _quota(world, consumer.cluster.name, f"Group:{consumer.name}", "--receiveMessages", "none")


@procedure(Role.ACTION, topic=topics)
def throttle(world: World, topic: str) -> None:
    limited = world.topic(topic)
    limited.throttled = True
    rates = "--sendMessages", 40, "--receiveMessages", 100
    _quota(world, limited.cluster.name, f"Topic:{limited.name}", *rates)


@closer(60)
def resume_all(world: World) -> None:
    for cluster, subject in sorted(world.state(Quotas).subjects):
        world.admin(world.cluster(cluster), "deleteQuota", "-c", cluster, "-s", subject)
    for consumer in world.consumers.values():
        consumer.online = True
