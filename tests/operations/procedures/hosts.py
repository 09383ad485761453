"""What happens to the hosts of a broker group: power losses, new disks and new containers."""

import re
import shlex
import shutil
import struct

from tests.compat.harness.process import Failure

from ..ledger import Mark
from ..sites import DEADLINE, SEGMENT_BYTES, BrokerGroup, Inapplicable, Member, first_name, until
from ..world import World
from .backups import Points
from .recovery import repeat_changes, restart_consumers
from .regions import Regions
from .registry import Role, broker_groups, procedure
from .staging import Copies
from .topics import Deletions, disorder

_PAGE = 4096
_EARLIER_BOOT = "an earlier boot"
_FLUSH_MARK, _FLUSH_MARK_AT = struct.Struct(">16s4sI"), 8192


@procedure(Role.SETUP)
def async_flush(world: World) -> None:
    if world.clusters:
        raise Inapplicable("a cluster has been installed")
    world.keys["flushDiskType"] = "ASYNC_FLUSH"


def _await_voters(group: BrokerGroup) -> None:
    """Until then, the group does not tolerate the next failure."""
    if not until(lambda: all(it.metric("raftmq_raft_voting") for it in group.primary), DEADLINE):
        raise Failure(f"a member of {group.id} does not vote")
    group.leader()


def _healthy(world: World, group_id: str) -> BrokerGroup:
    group = world.group(group_id)
    group.leader()
    _await_voters(group)
    group.save_visits()
    return group


def _hit(group: BrokerGroup, members: str) -> list[Member]:
    return [group.leader()] if members == "leader" else group.primary


def _resume(group: BrokerGroup, absent: list[Member]) -> None:
    """The others have to elect a leader before the absent members return."""
    group.resume([it for it in group.primary if it not in absent])
    group.resume(absent)
    _await_voters(group)


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def _change_boot_id(member: Member) -> None:
    """The file `abort` has the ID, and the flush mark (`flush_mark.rs`) has its CRC, or else 0."""
    abort = member.store / "abort"
    abort.write_text(f"{_EARLIER_BOOT}\n" + abort.read_text().partition("\n")[2])
    with next(member.store.rglob("checkpoint")).open("r+b") as file:
        file.seek(_FLUSH_MARK_AT)
        head, boot, crc = _FLUSH_MARK.unpack(file.read(_FLUSH_MARK.size))
        if crc != _crc32c(head + boot):
            raise Failure(f"the flush mark of {member.name} has an unknown format")
        if any(boot):
            boot = _crc32c(_EARLIER_BOOT.encode()).to_bytes(4, "big")
        file.seek(_FLUSH_MARK_AT)
        file.write(_FLUSH_MARK.pack(head, boot, _crc32c(head + boot)))


def _tear(member: Member) -> None:
    """The disk has kept only a later page of a write that was never flushed."""
    segments = sorted(it for it in (member.store / "commitlog").iterdir() if it.name.isdigit())
    for segment in reversed(segments):
        if end := len(segment.read_bytes().rstrip(b"\0")):
            page = (end // _PAGE + 2) * _PAGE
            if page + _PAGE <= SEGMENT_BYTES:
                with segment.open("r+b") as file:
                    file.seek(page)
                    file.write(b"torn" * (_PAGE // 4))
            return


@procedure(
    Role.EVENT,
    group=broker_groups,
    members=("all", "all", "leader", "one-stays-down"),
    write=("torn", "torn", "none"),
)
def power_loss(world: World, group: str, members: str, write: str) -> None:
    """Without root, no cached write can be dropped. The members find the traces of a reboot."""
    lost = _healthy(world, group)
    hit = _hit(lost, members)
    is_async = lost.cluster.keys.get("flushDiskType") == "ASYNC_FLUSH"
    if is_async and len(hit) == len(lost.primary):
        lost.has_forked = True
        world.ledger.fork(group, world.ledger.mark(group))
    for member in hit:
        member.kill()
    for member in hit:
        _change_boot_id(member)
        if write == "torn":
            _tear(member)
    # With ASYNC_FLUSH, the members wait for each other to find the longest log.
    _resume(lost, hit[2:] if members == "one-stays-down" and not is_async else [])


@procedure(Role.EVENT, group=broker_groups, members=("all", "all", "leader", "one-stays-down"))
def move_stores(world: World, group: str, members: str) -> None:
    """Stops members cleanly, and copies their stores to other disks at the same paths."""
    moved = _healthy(world, group)
    hit = _hit(moved, members)
    for member in hit:
        member.shut_down()
    for member in hit:
        old = member.store.rename(world.machine.path("old-disk"))
        shutil.copytree(old, member.store)
        shutil.rmtree(old)
    _resume(moved, hit[2:] if members == "one-stays-down" else [])


@procedure(Role.EVENT, group=broker_groups)
def rename(world: World, group: str) -> None:
    """The containers are recreated with their stores, and get another `brokerName`."""
    renamed = _healthy(world, group)
    cluster, old = renamed.cluster, renamed.name
    topics = [it for it in world.topics.values() if it.cluster is cluster]
    if group in world.state(Regions).replicated or any(it.resized for it in topics):
        raise Inapplicable("a standby or a resize knows the broker group by its name")
    renamed.kill()
    renamed.name = f"{first_name(old)}_{world.step}"
    cluster.groups = {it.name: it for it in cluster.groups.values()}
    for member in {*renamed.primary, *renamed.installed}:
        member.keys["brokerName"] = renamed.name
        text = member.config.read_text()
        member.config.write_text(re.sub(r"(?m)^brokerName=.*", f"brokerName={renamed.name}", text))
    for topic in topics:
        world.state(Deletions).of.pop(topic.id, None)
        if old in topic.homes:
            topic.homes = topic.homes - {old} | {renamed.name}
            if len(topic.homes) > 1:
                disorder(world, topic)
    # A continuous backup is looked up by the name that the group had at the time.
    for source in "time", "end":
        world.state(Points).of.pop((group, source), None)
    world.state(Copies).unused.pop(group, None)
    world.state(Copies).of.pop(group, None)
    _resume(renamed, [])
    for topic in topics:
        world.refresh(topic)


@procedure(Role.EVENT, group=broker_groups)
def recreate_empty(world: World, group: str) -> None:
    """The leader's container is recreated without its store. Of three members, it is seeded."""
    emptied = _healthy(world, group)
    member = emptied.leader()
    if len(emptied.primary) > 1:
        member.wipe()
        return _resume(emptied, [])
    if group in world.state(Regions).replicated or world.links:
        raise Inapplicable("a standby or a link still has the former log")
    if world.bucket and not world.bucket.is_up:
        raise Inapplicable("the new log could not be given its retention")
    emptied.kill()
    member.wipe()
    emptied.primary = [member]
    world.ledger.roll_back(group, Mark())
    restart_consumers(world, emptied)
    _rebind(world, emptied, member)
    world.commission(emptied)
    repeat_changes(world, emptied, 0)


def _rebind(world: World, group: BrokerGroup, member: Member) -> None:
    """Runs the command that the member logs, unless it gets its name without one."""

    def remedy() -> re.Match[str] | None:
        return re.search(r"run: mqadmin (\w+KvConfig .*? -k \w+(?: -v \w+)?)", member.log())

    member.start()
    until(lambda: remedy() or group.registered(), DEADLINE)
    if command := remedy():
        member.kill()
        world.run("mqadmin", *shlex.split(command[1]))
        # A nameserver that knew a higher term would withhold the route for a while.
        group.cluster.restart_nameserver()
