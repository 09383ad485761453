"""A retention setting that is changed for a while, and config files that are generated again."""

import time

from ..ledger import Kind
from ..sites import BrokerGroup, Inapplicable, Member, until
from ..world import World
from .registry import Role, broker_groups, procedure
from .remedies import value_in_force

# Keys that no generated file has, each with a value that keeps less and one that keeps more.
# Neither deletes anything in an episode.
_TRIED = {"diskSpaceCleanForciblyRatio": (80, 88), "transactionCheckMax": (12, 30)}


def _restart(group: BrokerGroup, member: Member, text: str) -> None:
    group.save_visits()
    member.shut_down()
    member.config.write_text(text)
    group.resume([member])
    until(lambda: member.metric("raftmq_raft_voting"), 10)


@procedure(Role.EVENT, group=broker_groups, key=tuple(_TRIED), tried=("command", "canary"))
def regenerate_configs(world: World, group: str, key: str, tried: str) -> None:
    """A command keeps less, or one member's file keeps more. Then the files are as before."""
    changed = world.group(group)
    cluster, (less, more) = changed.cluster, _TRIED[key]
    if changed.standby:
        raise Inapplicable("the standby has files of its own")

    def in_force() -> str:
        return value_in_force(world, cluster, changed.leader().address, key)

    before, files = in_force(), {it: it.config.read_text() for it in changed.primary}
    if any(key in it for it in files.values()):
        raise Inapplicable(f"a remedy has added {key} to a file")
    # A member reports its file shortly after its start, and no metric shows that.
    time.sleep(1)
    if tried == "command":
        for member in changed.primary:
            world.admin(cluster, "updateBrokerConfig", "-b", member.address, "-k", key, "-v", less)
    else:
        canary = changed.primary[-1]
        files = {canary: files[canary]}
        _restart(changed, canary, f"{files[canary]}{key}={more}\n")
        until(lambda: in_force() == str(more), 5, 0.2)
    for member, text in files.items():
        _restart(changed, member, text)

    def is_explained() -> bool:
        return in_force() == before or key in world.admin(cluster, "doctor", "--json").text

    if not until(is_explained, world.patience, 0.5):
        text = f"{key} is {in_force()}, not {before}; no file has it, and doctor does not name it"
        world.ledger.flag(Kind.DRIFTED, group, text)
