"""`storetool backup` of a running group, and `storetool restore` as a new group."""

import contextlib
import json
import os
import shutil
import signal
import struct
import threading
import time
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .. import remoting
from ..clusters import GROUP, PORTS, OurCluster, start_namesrv
from ..paths import binaries
from ..process import Child, Skip, check, free_port_base, run, wait_until
from ..registry import JAVA, Context, plain_case
from .move import LEAD, LONG, WAITS, clients, storetool

SEND, PULL, UPDATE_OFFSET = 10, 11, 15
TOPIC = "saved"
MIB = 1 << 20
BODY_BYTES = 64 * 1024
# More than a source can have in transit (16 MiB), so that its death interrupts the backup.
USUAL_MIB = 40
NO_QUORUM = "no quorum of intact members"
OTHER_GROUP = "have different first entries"

# Queue offset → CRC of the body.
Messages = dict[int, int]


class Group:
    """The members of a broker group, with any IDs."""

    def __init__(self, stack: contextlib.ExitStack, work: Path, ids: tuple[int, ...]) -> None:
        self.stack, self.work, self.ids = stack, work, ids
        self.base = free_port_base(PORTS)
        self.namesrv = f"127.0.0.1:{self.base}"
        self.running: dict[int, Child] = {}
        work.mkdir(parents=True)

    def start_namesrv(self) -> None:
        self.stack.enter_context(start_namesrv(self.work / "namesrv", self.base))

    def address(self, member: int) -> str:
        return f"127.0.0.1:{self.base + 3 + 3 * member}"

    def store(self, member: int) -> Path:
        return self.work / f"store-{member}"

    def conf(self, member: int) -> Path:
        settings = {
            "brokerName": GROUP,
            "brokerIP1": "127.0.0.1",
            "listenPort": self.address(member).partition(":")[2],
            "namesrvAddr": self.namesrv,
            "storePathRootDir": self.store(member),
            "logDir": self.work / f"logs-{member}",
            "metricsPromExporterPort": self.base + 30 + member,
            "enableDLegerCommitLog": "true",
            "dLegerGroup": GROUP,
            "dLegerPeers": ";".join(f"n{n}-127.0.0.1:{self.base + 40 + n}" for n in self.ids),
            "dLegerSelfId": f"n{member}",
            "mappedFileSizeCommitLog": 4 * MIB,
            "maxMessageSize": 2 * BODY_BYTES,
        }
        path = self.work / f"n{member}.conf"
        # Not rewritten: a process that is reading it would fall back to the default ports.
        if not path.exists():
            lines = (f"{key}={value}\n" for key, value in settings.items())
            path.write_text("".join(lines), "utf-8")
        return path

    def start(self, *members: int) -> None:
        for member in members or self.ids:
            command = [binaries() / "mqbroker", "-c", self.conf(member)]
            child = Child(f"n{member}", command, self.work / f"n{member}.out")
            self.running[member] = self.stack.enter_context(child)

    def kill(self, *members: int) -> None:
        for member in members or tuple(self.running):
            self.running.pop(member).kill()

    def log(self, member: int) -> str:
        paths = [self.work / f"n{member}.out", *self.work.glob(f"logs-{member}/**/*.log*")]
        return "".join(path.read_text("utf-8", "replace") for path in paths)

    def wait_logged(self, member: int, text: str) -> None:
        wait_until(lambda: text in self.log(member), 60, f"n{member} to log '{text}'")

    def leader(self) -> int:
        """Waits until a running member is registered as the leader."""

        def registered() -> list[int]:
            address = remoting.members(self.namesrv, GROUP).get(0)
            return [member for member in self.running if self.address(member) == address]

        return int(wait_until(registered, 60, f"a leader among {list(self.running)}")[0])

    def mqadmin(self, *words: str) -> None:
        done = run([binaries() / "mqadmin", *words, "-n", self.namesrv])
        check(done.returncode == 0, f"mqadmin {words[0]} failed:\n{done.stdout}")

    def backup(self, to: Path, *options: object) -> Child:
        command = [binaries() / "storetool", "backup", "-c", self.conf(self.ids[0]), "--to", to]
        child: Child = Child("backup", [*command, *options], to.with_suffix(".out"))
        self.stack.enter_context(child)
        return child

    def restore(self, backup: Path, *members: int) -> str:
        """Returns the new log ID."""
        confs = [self.conf(member) for member in members or self.ids]
        ids = {storetool("restore", "--from", backup, "-c", c, "--json")["logId"] for c in confs}
        check(len(ids) == 1, f"the members got the log IDs {ids}")
        return str(ids.pop())


def send(address: str, properties: str = "", topic: str = TOPIC, flags: int = 0) -> Messages:
    body = os.urandom(BODY_BYTES)
    numbers = {"queueId": 0, "sysFlag": flags, "bornTimestamp": int(time.time() * 1000), "flag": 0}
    fields = {name: str(value) for name, value in numbers.items()}
    fields |= {"producerGroup": "producers", "topic": topic, "properties": properties}
    fields |= {"defaultTopic": "TBW102", "defaultTopicQueueNums": "1"}
    response, _ = remoting.exchange(address, SEND, fields, body, 30)
    return {int(response["queueOffset"]): zlib.crc32(body)}


def fill(group: Group, mib: int) -> Messages:
    """Retries, because a loaded machine may cause an election."""
    sent: Messages = {}

    def complete() -> bool:
        address = group.address(group.leader())
        with contextlib.suppress(OSError, remoting.RemoteError):
            while len(sent) * BODY_BYTES < mib * MIB:
                sent.update(send(address))
            return True
        return False

    wait_until(complete, 120, f"{mib} MiB to be sent")
    return sent


@contextlib.contextmanager
def sending(group: Group, sent: Messages) -> Iterator[None]:
    """Sends in the background through all members, and adds what is acknowledged to `sent`."""
    stop = threading.Event()

    def loop(member: int) -> None:
        while not stop.wait(0.05):
            with contextlib.suppress(OSError, remoting.RemoteError):
                sent.update(send(group.address(member)))

    threads = [threading.Thread(target=loop, args=(member,)) for member in group.ids]
    before = len(sent)
    for thread in threads:
        thread.start()
    try:
        wait_until(lambda: len(sent) > before + 3, 60, "sends in the background", 0.01)
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def check_messages(address: str, expected: Messages, group: str = "TOOLS_CONSUMER") -> None:
    """Reads as a tool. After a restore, another group's new connection would be moved back."""
    found: Messages = {}
    offset = min(expected)

    def complete() -> bool:
        nonlocal offset
        with contextlib.suppress(OSError, remoting.RemoteError):
            while offset <= max(expected):
                numbers = {"queueId": 0, "queueOffset": offset, "maxMsgNums": 32, "sysFlag": 4}
                numbers |= {"commitOffset": 0, "suspendTimeoutMillis": 0, "subVersion": 0}
                fields = {name: str(value) for name, value in numbers.items()}
                fields |= {"consumerGroup": group, "topic": TOPIC, "subscription": "*"}
                records = remoting.call(address, PULL, fields, seconds=30)
                while records:
                    size, at, length = struct.unpack_from(">I16xQ56xI", records)
                    found[at] = zlib.crc32(records[88 : 88 + length])
                    records, offset = records[size:], at + 1
        return offset > max(expected)

    wait_until(complete, 60, f"the messages {min(expected)} to {max(expected)} at {address}")
    wrong = [at for at, crc in expected.items() if found.get(at) != crc]
    check(not wrong, f"{len(wrong)} messages are missing or differ, the first at {wrong[:1]}")


def output(child: Child, status: int = 0) -> str:
    found = child.wait(300)
    text: str = child.log.read_text("utf-8")
    check(found == status, f"{child.name} exited with {found} instead of {status}:\n{text}")
    return text


def check_fails(text: str, *command: object) -> None:
    done = run([binaries() / str(command[0]), *command[1:]])
    check(done.returncode != 0 and text in done.stdout, f"expected '{text}':\n{done.stdout}")


def original(stack: contextlib.ExitStack, work: Path, mib: int) -> tuple[Group, Messages]:
    group = Group(stack, work / "original", (0, 1, 2))
    group.start_namesrv()
    group.start()
    return group, fill(group, mib)


def check_restorable(backup: Path, expected: Messages, ids: tuple[int, ...] = (0,)) -> None:
    """Restores a group with a new nameserver, which has to route to it without further steps."""
    storetool("verify-backup", backup, "--json")
    work = backup.with_suffix(".restored")
    with contextlib.ExitStack() as stack:
        group = Group(stack, work, ids)
        group.restore(backup)
        group.start_namesrv()
        group.start()
        check_messages(group.address(group.leader()), expected | fill(group, 1))
    for member in ids:
        storetool("verify", group.store(member), "--json")
        shutil.rmtree(group.store(member))


def wait_copying(backup: Child, to: Path) -> int:
    """Waits until a part of the log is copied. Returns the source."""
    wait_until(lambda: len(list(to.glob("log/*"))) > 1, 120, "a copied segment", 0.01)
    return int(backup.log.read_text("utf-8").rpartition("copying from n")[2].split()[0])


@plain_case("backup/running", shared=False, only="ours", waits=10)
def running(ctx: Context) -> None:
    """A backup under load is restored with other member IDs, and later replaces the original."""
    with contextlib.ExitStack() as stack:
        old, sent = original(stack, ctx.work, 5)
        leader = old.address(old.leader())
        send(leader, "DELAY\x0118\x02", "later")
        send(leader, "TRAN_MSG\x01true\x02PGROUP\x01producers\x02UNIQ_KEY\x01AB\x02", "later", 4)
        offset = {"consumerGroup": "check", "topic": TOPIC, "queueId": "0", "commitOffset": "7"}
        check_messages(leader, sent, "check")
        remoting.call(leader, UPDATE_OFFSET, offset, seconds=30)
        wait_until(lambda: remoting.committed(leader, "check", TOPIC, 0) == 7, 30, "the offset")
        backup = ctx.work / "backup"
        with sending(old, sent):
            before = sent.copy()
            output(old.backup(backup))
        storetool("verify-backup", backup, "--json")
        check("new or empty directory" in output(old.backup(backup), 2), "backup overwritten")
        check_fails("new store", "storetool", "restore", "--from", backup, "-c", old.conf(0))

        new = Group(stack, ctx.work / "new", (3, 4, 5))
        new.namesrv = old.namesrv
        log_id = new.restore(backup)
        rows = storetool("verify", new.store(3), "--json")["rows"]
        check((rows["timers"], rows["transactions"]) == (1, 1), f"the pending rows are {rows}")
        new.start()
        for member in new.ids:
            new.wait_logged(member, "belongs to another commit log")
        routes = set(remoting.members(old.namesrv, GROUP).values())
        check(routes <= set(map(old.address, old.ids)), f"the routes lead to {routes}")
        check_messages(new.address(3), before)
        fill(old, 1)

        old.kill()
        new.mqadmin("updateKvConfig", "-s", "BROKER_LOG_ID", "-k", GROUP, "-v", log_id)
        leader = new.address(new.leader())
        wait_until(lambda: remoting.committed(leader, "check", TOPIC, 0) == 7, 30, "the offset")
        check(remoting.routed(new.namesrv, TOPIC), "the topic has no route")
        before |= fill(new, 1)
        new.kill(new.leader())
        check_messages(new.address(new.leader()), before | fill(new, 1))


@plain_case("backup/identity", shared=False, only="ours", waits=25, is_long=True)
def identity(ctx: Context) -> None:
    """Restored members accept neither the original nor a member from another backup."""
    with contextlib.ExitStack() as stack:
        old, sent = original(stack, ctx.work, 5)
        first, second = ctx.work / "first", ctx.work / "second"
        for backup in (first, second):
            output(old.backup(backup))

        # Same name, member ID, address and peers as a member of the running original.
        old.kill(2)
        shutil.rmtree(old.store(2))
        old.restore(first, 2)
        old.start(2)
        old.wait_logged(2, OTHER_GROUP)
        check_messages(old.address(old.leader()), sent | fill(old, 1))
        old.kill()
        records = storetool("verify", old.store(2), "--json")["records"]
        check(records <= max(sent) + 1, "the restored member has replicated from the original")

        new = Group(stack, ctx.work / "new", (0, 1, 7))
        new.start_namesrv()
        new.restore(first, 0, 1)
        new.restore(second, 7)
        new.start()
        for member in new.ids:
            new.wait_logged(member, OTHER_GROUP)
        new.wait_logged(0, "Start n7")
        check(0 not in remoting.members(new.namesrv, GROUP), "a mixed group has a leader")
        # An empty member replays the restored log, with the original's memberships in it.
        new.kill(7)
        shutil.rmtree(new.store(7))
        new.start(7)
        sent |= fill(new, 1)
        new.wait_logged(7, "has caught up and votes again")

        # Restored again, a member has forgotten what it acknowledged, and must not form a quorum
        # with a member that lacks these messages.
        new.kill(7)
        sent |= fill(new, 1)
        new.kill()
        shutil.rmtree(new.store(1))
        shutil.rmtree(new.work / "logs-1")
        new.restore(first, 1)
        new.start(1, 7)
        new.wait_logged(1, "Start n0")
        new.start(0)
        check_messages(new.address(new.leader()), sent)


@plain_case("backup/faults", shared=False, only="ours", is_long=True, alone=True)
def faults(ctx: Context) -> None:
    """A trimmed log; the source, the leader or storetool is killed; the quorum is lost."""
    with contextlib.ExitStack() as stack:
        group, _ = original(stack, ctx.work, 10)
        trim(group)
        sent = fill(group, USUAL_MIB)
        slow = ("--rate", 8 * MIB, "--json")
        for victim in ("source", "leader"):
            to = ctx.work / victim
            with sending(group, sent):
                before = sent.copy()
                backup = group.backup(to, *slow)
                source = wait_copying(backup, to)
                killed = source if victim == "source" else group.leader()
                group.kill(killed)
                report: dict[str, Any] = json.loads(output(backup).splitlines()[-1])
            check(report["source"] != f"n{killed}", f"the kill came too late: {report}")
            check(report["backup"]["logStart"] > 0, f"the log is not trimmed: {report}")
            group.start(killed)
            check_restorable(to, before, (2, 3, 4) if victim == "source" else (0,))

        to = ctx.work / "interrupted"
        backup = group.backup(to, *slow)
        wait_copying(backup, to)
        backup.kill()
        check_fails("incomplete", "storetool", "verify-backup", to)
        new = Group(stack, ctx.work / "new", (0,))
        check_fails("incomplete", "storetool", "restore", "--from", to, "-c", new.conf(0))
        check(not new.store(0).exists(), "an incomplete backup has created a store")

        # A follower that has missed messages is all that is left.
        stale = next(member for member in group.ids if member != group.leader())
        check_messages(group.address(stale), sent)
        group.kill(stale)
        fill(group, 1)
        group.kill()
        group.start(stale)
        to = ctx.work / "stale"
        check(NO_QUORUM in output(group.backup(to, "--timeout", 2), 2), "no quorum is needed")
        check("may be missing" in output(group.backup(to, "--allow-stale")), "no warning")
        check_restorable(to, before)


def trim(group: Group) -> None:
    def retain(hours: str) -> None:
        for address in map(group.address, group.ids):
            setting = ("-k", "fileReservedTime", "-v", hours)
            group.mqadmin("updateBrokerConfig", "-b", address, *setting)

    def trimmed() -> bool:
        group.mqadmin("deleteExpiredCommitLog", "-b", group.address(group.leader()))
        return not any((group.store(n) / "commitlog" / ("0" * 20)).exists() for n in group.ids)

    retain("0")
    wait_until(trimmed, 120, "the first segment to be deleted", 1)
    retain("72")


@plain_case("backup/large", shared=False, only="ours", is_long=True, alone=True)
def large(ctx: Context) -> None:
    """Ten times the usual size. The first restore is killed."""
    with contextlib.ExitStack() as stack:
        group, sent = original(stack, ctx.work, 10 * USUAL_MIB)
        backup = ctx.work / "backup"
        output(group.backup(backup))
        group.kill()
        new = Group(stack, ctx.work / "new", (0,))
        command = [binaries() / "storetool", "restore", "--from", backup, "-c", new.conf(0)]
        with Child("restore", command, ctx.work / "restore.out") as restore:
            segments = new.store(0) / "commitlog"
            wait_until(lambda: len(list(segments.glob("0*"))) > 3, 120, "segments", 0.005)
            os.kill(restore.pid, signal.SIGKILL)
        check_fails("restore into this store was not finished", "mqbroker", "-c", new.conf(0))
        new.restore(backup)
        new.start_namesrv()
        new.start()
        check_messages(new.address(new.leader()), sent)


@plain_case("backup/full-disk", ("mount", "umount"), shared=False, only="ours", is_long=True)
def full_disk(ctx: Context) -> None:
    """The target is too small, or fills up during the backup."""
    disk = ctx.work / "disk"
    disk.mkdir()
    mounted = run(["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", disk])
    if mounted.returncode != 0:
        raise Skip(f"cannot mount a tmpfs: {mounted.stdout.strip()}")
    with contextlib.ExitStack() as stack:
        stack.callback(run, ["umount", disk])
        group, sent = original(stack, ctx.work, 16)
        to = ctx.work / "backup"
        to.symlink_to(disk)
        check("bytes are available" in output(group.backup(to), 2), "no check of the space")
        run(["mount", "-o", "remount,size=24m", disk])
        backup = group.backup(to, "--rate", 2 * MIB)
        wait_copying(backup, to)
        with contextlib.suppress(OSError):
            (disk / "filler").write_bytes(bytes(24 * MIB))
        check("No space left" in output(backup, 2), "the error does not name the cause")
        (disk / "filler").unlink()
        check(not list(disk.iterdir()), "the failed backup has left files")
        output(group.backup(to))
        check_restorable(to, sent)

        new = Group(stack, ctx.work / "new", (0,))
        shutil.copytree(disk, ctx.work / "copy")
        new.store(0).symlink_to(disk / "store")
        for path in (disk / "log").iterdir():
            path.unlink()
        (disk / "store").mkdir()
        restore = ("storetool", "restore", "--from", ctx.work / "copy", "-c", new.conf(0))
        check_fails("bytes are available", *restore)


@plain_case("backup/clients", JAVA, shared=False, only="ours", waits=30, is_long=True)
def pending(ctx: Context) -> None:
    """After a restore, Java clients get the pending delayed, retried and transactional messages,
    and none that they had consumed."""
    backup = ctx.work / "backup"
    with OurCluster(ctx.work / "original", settings=WAITS) as old:
        started = time.time()
        clients(Context(old, ctx.work / "before", ctx.scale, ctx.jars), is_new=False)
        storetool("backup", "-c", old.folder / "conf/n0.conf", "--to", backup, "--json")
    new = OurCluster(ctx.work / "restored", settings=WAITS)
    # Only a start writes the config files.
    with new:
        pass
    shutil.rmtree(new.folder / "namesrv")
    for member in range(3):
        shutil.rmtree(new.folder / f"node0{member}")
        storetool("restore", "--from", backup, "-c", new.folder / f"conf/n{member}.conf", "--json")
    new.shift_clocks(LONG - LEAD - int((time.time() - started) * 1000))
    with new:
        clients(Context(new, ctx.work / "after", ctx.scale, ctx.jars), is_new=True)
