"""File copies of the stores, which run as a clone with the same bucket, or are put back."""

import shutil
import time
from dataclasses import dataclass, field

from ..ledger import Mark
from ..sites import BrokerGroup, Host, Inapplicable, Member, Nameserver, until
from ..world import World
from .recovery import repeat_changes, restart_consumers
from .regions import Regions
from .registry import Role, broker_groups, named, procedure


@dataclass
class Copies:
    of: dict[str, list[Member]] = field(default_factory=dict)
    # The broker groups whose copy is that of a standby, and has not taken over yet.
    standbys: set[str] = field(default_factory=set)
    # For a copy of the primary that has never run: its original, its state and its last step.
    unused: dict[str, tuple[list[Member], Mark, int]] = field(default_factory=dict)


@procedure(Role.ACTION, "bucket", group=broker_groups)
def copy_stores(world: World, group: str) -> None:
    """Stops the members and copies their stores. With a standby, it copies that one."""
    copied, state = world.group(group), world.state(Copies)
    members = copied.standby or copied.primary
    running = [it for it in members if it.child]
    copied.save_visits()
    state.unused.pop(group, None)
    if not copied.standby:
        state.unused[group] = members, world.ledger.mark(group), world.step - 1
    for member in running:
        member.kill()
    state.of[group] = [it.twin() for it in members]
    (state.standbys.add if copied.standby else state.standbys.discard)(group)
    for member, copy in zip(members, state.of[group], strict=True):
        shutil.copytree(member.store, copy.store)
    copied.resume(running)


@procedure(Role.FINAL, "bucket", "copy-stores", group=named("copy-stores", "group"))
def run_copy(world: World, group: str) -> None:
    """Runs the copy with a nameserver of its own. The copy of a standby rehearses a takeover."""
    original, state = world.group(group), world.state(Copies)
    if group not in state.of:
        raise Inapplicable(f"{group} was not copied")
    copies, staging = state.of[group], Nameserver(world.machine, "staging-namesrv")
    # The copy has the original's addresses.
    running = original.suspend()
    staging.up()
    # The clone moves to a new prefix. Nothing else tells it from the stopped original.
    world.ledger.prefixes_allowed += 1
    if state.unused.pop(group, None):
        for copy in copies:
            copy.forget_vote()
    takeover = "storetool", "takeover", "-c", copies[0].config, "--confirm"
    # Each start raises the term, so that the copy's overtakes the original's.
    for seconds in 0, 0, 2.5:
        for copy in copies:
            copy.keys["namesrvAddr"] = staging.address
            copy.install()
            copy.start()
        if group in state.standbys:
            state.standbys.remove(group)
            until(lambda: world.run(*takeover).ok, 5, 0.4)
        until(lambda: any(it.metric("raftmq_raft_serving") for it in copies), 8)
        # Nothing is to happen in this time, which covers two listings of the bucket.
        time.sleep(seconds)
        for copy in copies:
            copy.kill()
    staging.kill()
    original.resume(running)


def _take_unused(world: World, group: BrokerGroup) -> tuple[list[Member], Mark, int]:
    state = world.state(Copies)
    members, mark, step = state.unused.get(group.id, ([], Mark(), 0))
    if members is not group.primary or group.standby:
        raise Inapplicable(f"{group.id} has no unused copy of its present members")
    if world.bucket and not world.bucket.is_up:
        raise Inapplicable("the copy could not find out whether the bucket is ahead")
    del state.unused[group.id]
    return state.of.pop(group.id), mark, step


@procedure(
    Role.EVENT,
    after="copy-stores",
    group=named("copy-stores", "group"),
    nameserver=("own", "shared"),
)
def clone_beside(world: World, group: str, nameserver: str) -> None:
    """A copy is started by mistake while the original runs, and no client uses it."""
    original = world.group(group)
    if len(original.primary) > 1 or world.links:
        raise Inapplicable("the clone would reach the original's members, or take part in a link")
    original.leader()
    (copy,), _, _ = _take_unused(world, original)
    host = Host.new(world.machine, copy.host.id)
    staging = Nameserver(world.machine, "clone-namesrv")
    keys = copy.keys | {"dLegerPeers": f"{host.id}-127.0.0.1:{host.raft}"}
    if nameserver == "own":
        staging.up()
        keys["namesrvAddr"] = staging.address
    clone = Member(world.machine, "clone", host, keys)
    copy.store.rename(clone.store)
    # Whichever finds the other's claim moves.
    world.ledger.prefixes_allowed += 1
    clone.start()
    until(lambda: clone.metric("raftmq_raft_serving"), 8)
    # Nothing is to happen in this time, which covers a registration and a listing of the bucket.
    time.sleep(1.5)
    clone.kill()
    staging.kill()
    if nameserver == "shared":
        # If the clone had the higher term, the nameserver would withhold the route for a while.
        original.cluster.restart_nameserver()


@procedure(
    Role.FINAL,
    "bucket",
    "copy-stores",
    group=named("copy-stores", "group"),
    votes=("deleted", "kept"),
)
def put_back(world: World, group: str, votes: str) -> None:
    """Replaces all stores with their copies, as after an upgrade that is called off.

    Without the vote files that is a fork. With them nothing can notice it, so the consumers are
    restarted.
    """
    replaced = world.group(group)
    if votes == "kept" and world.links:
        raise Inapplicable("a link would not notice the rollback")
    copies, mark, step = _take_unused(world, replaced)
    replaced.kill()
    for member, copy in zip(replaced.primary, copies, strict=True):
        member.wipe()
        copy.store.rename(member.store)
        if votes == "deleted":
            member.forget_vote()
    # They are another history, which has none of the former one's backups or copies.
    replaced.primary = list(replaced.primary)
    world.state(Regions).forget(group)
    world.ledger.roll_back(group, mark)
    if votes == "kept":
        restart_consumers(world, replaced)
    replaced.cluster.restart_nameserver()
    world.commission(replaced)
    repeat_changes(world, replaced, step)
