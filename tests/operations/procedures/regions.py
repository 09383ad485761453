"""A standby region: switchover, takeover and salvage."""

from dataclasses import dataclass, field

from tests.compat.harness.process import Failure

from ..clients import message_id
from ..ledger import Excuse, Kind, Mark, Message
from ..sites import DEADLINE, BrokerGroup, Inapplicable, Member, until
from ..world import World
from .outages import forget
from .recovery import declare_consumers, repeat_changes
from .registry import INTERRUPTS, Role, broker_groups, closer, named, procedure
from .topics import declare

_with_standby = named("standby", "group")


@dataclass(frozen=True)
class Fork:
    former: list[Member]
    # The messages that only the former primary may have.
    stranded: list[Message]
    excuse: Excuse
    reinstalled: bool = False


@dataclass
class Regions:
    # By broker group, what its standby is known to have, and the last step that this includes.
    replicated: dict[str, tuple[Mark, int]] = field(default_factory=dict)
    forks: dict[str, Fork] = field(default_factory=dict)

    def forget(self, group: str) -> None:
        self.replicated.pop(group, None)
        self.forks.pop(group, None)


def _standby_of(world: World, group_id: str) -> BrokerGroup:
    group = world.group(group_id)
    if not group.standby:
        raise Inapplicable(f"{group_id} has no standby")
    return group


def _catch_up(world: World, group: BrokerGroup) -> bool:
    """Waits until the standby has all that is acknowledged, if both regions run."""
    if not (group.is_up and all(it.child for it in group.standby)):
        return False
    mark, index = world.ledger.mark(group.id), "raftmq_raft_applied_index"
    goal = group.leader().metric(index)
    if not until(
        lambda: all(it.metric(index) >= goal for it in group.standby), world.patience + 10
    ):
        return False
    world.state(Regions).replicated[group.id] = mark, world.step - 1
    return True


@procedure(Role.SETUP, group=broker_groups)
def standby(world: World, group: str) -> None:
    """Adds the region `west`, with one member for each voter."""
    primary = world.group(group)
    if primary.standby or group in world.state(Regions).replicated:
        raise Inapplicable(f"{group} has a standby")
    primary.leader()
    members = primary.install(
        len(primary.primary), primary.primary, raftJoin="true", regionId="west"
    )
    for member in members:
        _join(world, primary, member)
    if not _catch_up(world, primary):
        raise Inapplicable("the standby has not caught up")


def _join(world: World, group: BrokerGroup, member: Member) -> None:
    member.start()
    until(lambda: "member started" in member.log(), DEADLINE)
    where = "-g", group.name, "-i", member.host.id, "-a", f"127.0.0.1:{member.host.raft}"
    if not world.admin(group.cluster, "addMember", *where).ok:
        member.kill()
        raise Inapplicable("the member was rejected")
    group.standby.append(member)


@procedure(Role.OUTAGE, "standby", group=_with_standby)
def stop_standby(world: World, group: str) -> None:
    stopped = _standby_of(world, group)
    _catch_up(world, stopped)
    for member in stopped.standby:
        member.kill()


@procedure(Role.SEQUEL, after="stop-standby", group=_with_standby)
def start_standby(world: World, group: str) -> None:
    started = _standby_of(world, group)
    for member in started.standby:
        member.start()
    _catch_up(world, started)


@procedure(Role.ACTION, "standby", group=_with_standby, interrupt=INTERRUPTS)
def switch(world: World, group: str, interrupt: str) -> None:
    """A switchover. One that does not finish is cancelled."""
    switched = _standby_of(world, group)
    here, there = switched.leader().keys["regionId"], switched.standby[0].keys["regionId"]
    switched.save_visits()
    seconds = DEADLINE if _catch_up(world, switched) else 1
    command = "switchRegion", "-g", switched.name, "-w", 0
    options = "-r", there, "-t", seconds
    if world.admin(switched.cluster, *command, *options, busy=True, interrupt=interrupt).ok:
        switched.primary, switched.standby = switched.standby, switched.primary
    else:
        world.admin(switched.cluster, *command, "-r", here, "-t", DEADLINE)
    switched.leader()


def _take_over(world: World, group: BrokerGroup, interrupt: str) -> bool:
    """The primary is down. Returns whether the standby has replaced it."""
    world.ledger.prefixes_allowed += 1
    for member in group.standby:
        member.start()
    command = "storetool", "takeover", "-c", group.standby[0].config, "--confirm"
    until(lambda: all("member started" in it.log() for it in group.standby), DEADLINE)
    # It is rejected while the standby still remembers a leader.
    if not until(lambda: world.run(*command, interrupt=interrupt).ok, world.patience + 10, 0.4):
        return False
    group.primary, group.standby = group.standby, []
    group.leader()
    return True


def _strand(world: World, group: BrokerGroup, excuse: Excuse) -> list[Message]:
    """Gives up what the standby may lack."""
    mark, _ = world.state(Regions).replicated[group.id]
    world.ledger.fork(group.id, mark)
    stored = world.ledger.select(home=group.id)
    # A purge or a deletion may be lost too.
    world.ledger.reinstate(stored, excuse)
    stranded = [it for it in stored if it not in mark.certain]
    world.ledger.give_up(stranded, excuse)
    return stranded


@procedure(Role.FINAL, "standby", group=_with_standby, interrupt=INTERRUPTS)
def takeover(world: World, group: str, interrupt: str) -> None:
    """The primary region is lost, for now."""
    lost, state = _standby_of(world, group), world.state(Regions)
    if group not in state.replicated:
        raise Inapplicable("the standby has never caught up")
    former, excuse = lost.primary, Excuse("a takeover")
    lost.kill()
    if not _take_over(world, lost, interrupt):
        return lost.start()
    state.forks[group] = Fork(former, _strand(world, lost, excuse), excuse)
    repeat_changes(world, lost, state.replicated[group][1])
    # Producers often find the new primary before the consumers do.
    for _ in range(3):
        world.produce()


@procedure(Role.ACTION, "standby", group=_with_standby)
def reinstall(world: World, group: str) -> None:
    """The primary's site is lost and installed again. It gets traffic until the takeover."""
    lost, state = _standby_of(world, group), world.state(Regions)
    cluster = lost.cluster
    if group not in state.replicated or lost.primary[0].host != lost.installed[0].host:
        raise Inapplicable("the standby has never caught up, or has become the primary")
    for other in cluster.groups.values():
        if other is not lost and not other.is_up:
            forget(world, other)
    lost.kill()
    _strand(world, lost, Excuse("the loss of a site"))
    # The empty site moves the consumers to the start of its queues.
    world.ledger.fork(group, Mark())
    before = set(world.ledger.messages.values())
    cluster.reinstall_nameserver()
    empty = lost.primary = [it.twin() for it in lost.installed]
    world.ledger.prefixes_allowed += 1
    for member in empty:
        member.start()
    if until(lost.registered, 5):
        for topic in world.topics.values():
            if topic.cluster is cluster and topic.exists and lost.name in topic.homes:
                declare(world, topic, lost)
                world.refresh(topic)
        declare_consumers(world, lost)
        world.traffic()
    lost.kill()
    cluster.reinstall_nameserver()
    if not _take_over(world, lost, "no"):
        raise Failure(f"the standby of {group} cannot take over")
    stranded = [it for it in world.ledger.select(home=group) if it not in before]
    state.forks[group] = Fork(empty, stranded, Excuse("a takeover"), reinstalled=True)
    world.ledger.give_up(stranded, state.forks[group].excuse)
    repeat_changes(world, lost, state.replicated[group][1])


@procedure(Role.SEQUEL, after="takeover", group=named("takeover", "group"), interrupt=INTERRUPTS)
def salvage(world: World, group: str, interrupt: str) -> None:
    """The former primary returns: its messages are sent again, and it becomes the standby."""
    current, forks = world.group(group), world.state(Regions).forks
    if group not in forks:
        raise Inapplicable(f"{group} has had no takeover")
    fork, generation = forks[group], current.leader().metric("raftmq_generation")

    def has_returned(member: Member) -> bool:
        member.check()
        return (
            bool(member.metric("raftmq_fenced")) or member.metric("raftmq_generation") >= generation
        )

    for member in fork.former:
        member.start()
    returned = until(lambda: all(map(has_returned, fork.former)), DEADLINE)
    fenced = [it for it in fork.former if it.metric("raftmq_fenced")]
    fenced.sort(key=lambda it: -it.metric("raftmq_raft_last_index"))
    for member in fork.former:
        member.kill()
    current.leader()
    if not returned:
        return world.ledger.flag(
            Kind.STUCK, group, "the former primary is not fenced, nor a standby"
        )
    listed = ""
    if fenced:
        command = "storetool", "salvage", "-c", fenced[0].config, "--send"
        world.ledger.reinstate(fork.stranded, Excuse("none"))
        for message in fork.stranded:
            message.resent = True
        sent = world.run(*command, interrupt=interrupt)
        # The tool creates the topics that only the former primary had.
        for topic in world.topics.values():
            if topic.cluster is current.cluster and topic.exists:
                world.refresh(topic)
        if not sent.ok:
            return
        listed = sent.text
    # A transaction that the tool lists is left to the operator.
    back = [it for it in fork.stranded if not (it.pending and message_id(it.body) in listed)]
    world.ledger.reinstate(back, fork.excuse)
    del forks[group]
    for member in fork.former if fork.reinstalled else ():
        member.keys["dLegerPeers"] = current.primary[0].keys["dLegerPeers"]
        member.install()
    if all([world.run("storetool", "salvage", "-c", it.config, "--rejoin").ok for it in fenced]):
        current.standby = fork.former
        start_standby(world, group)


@closer(30)
def salvage_all(world: World) -> None:
    for group in world.groups():
        if group.id in world.state(Regions).forks:
            salvage(world, group.id, "no")
