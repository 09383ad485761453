"""What the operator does after a broker group has returned to an earlier state."""

from ..sites import BrokerGroup
from ..world import World
from .archive import Retention, set_long_default
from .consumers import Quotas
from .links import unlink
from .topics import Deletions, declare, disorder


def repeat_changes(world: World, group: BrokerGroup, since: int) -> None:
    """Repeats what was changed after step `since`. What was set before must have survived."""
    cluster, defaults = group.cluster, world.state(Retention).long_default
    if defaults.get(group.id, 0) > since and not set_long_default(world, group):
        del defaults[group.id]
    group.has_forked = True
    for link in list(world.links.values()):
        if link.target is cluster:
            unlink(world, cluster.name)
    for topic in world.topics.values():
        if topic.cluster is not cluster:
            continue
        world.state(Deletions).of.pop(topic.id, None)
        if not topic.exists:
            continue
        is_new = topic.declared > since or group.name not in world.configs(topic)
        if is_new and group.name in topic.homes and not declare(world, topic, group).ok:
            topic.retention = "short"
        if topic.resized:
            # The other broker groups may be at another stage of the resize.
            topic.resize = ("--force",)
        if is_new or topic.resize:
            disorder(world, topic)
        world.refresh(topic)
    declare_consumers(world, group)
    for step, name, options in world.state(Quotas).changes:
        if name == cluster.name and step > since:
            world.admin(cluster, "updateQuota", *options)
    for consumer in world.consumers.values():
        if consumer.cluster is cluster and consumer.subscribed > since:
            # The broker group has forgotten this consumer group, until that polls again.
            # It then starts like a new one, which is an accepted loss if that is at the end.
            if consumer.starts_at_end:
                world.ledger.release(consumer.id, world.ledger.select(home=group.id))
            for topic in consumer.topics:
                subscription = world.ledger.subscriptions[consumer.id, topic.id]
                subscription.ordered = False
                subscription.active &= not consumer.starts_at_end
            if not (consumer.online or consumer.starts_at_end):
                world.ledger.unsubscribe(consumer.id)


def restart_consumers(world: World, group: BrokerGroup) -> None:
    """Restarts the consumers without their stored offsets, where no fork moves them back."""
    for consumer in world.consumers.values():
        if consumer.cluster is group.cluster:
            consumer.stop()
            for topic in consumer.topics:
                consumer.forget(topic)
                if consumer.kind in ("broadcast", "external"):
                    world.ledger.rewind(consumer.id, world.ledger.select(topic.id))


def declare_consumers(world: World, group: BrokerGroup) -> None:
    """Creates the consumer groups that are not auto-created, and stops those that were deleted."""
    for consumer in world.consumers.values():
        if consumer.cluster is group.cluster and not consumer.configured:
            consumer.topics.clear()
        elif consumer.cluster is group.cluster and consumer.options():
            where = "-b", group.leader().address, "-g", consumer.name
            world.admin(group.cluster, "updateSubGroup", *where, *consumer.options())
