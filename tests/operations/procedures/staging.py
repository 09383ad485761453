"""File copies of the stores, which run as a staging site with the same bucket."""

import shutil
import time
from dataclasses import dataclass, field

from ..sites import Inapplicable, Member, Nameserver, until
from ..world import World
from .registry import Role, broker_groups, named, procedure


@dataclass
class Copies:
    of: dict[str, list[Member]] = field(default_factory=dict)
    # The broker groups whose copy is that of a standby, and has not taken over yet.
    standbys: set[str] = field(default_factory=set)


@procedure(Role.ACTION, "bucket", group=broker_groups)
def copy_stores(world: World, group: str) -> None:
    """Stops the members and copies their stores. With a standby, it copies that one."""
    copied, state = world.group(group), world.state(Copies)
    members = copied.standby or copied.primary
    running = [it for it in members if it.child]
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
