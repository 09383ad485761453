"""The processes of an episode: clusters, their broker groups and members, and the bucket."""

import contextlib
import http.client
import itertools
import os
import re
import shutil
import struct
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

from tests.compat.harness import remoting
from tests.compat.harness.paths import PROJECT, binaries
from tests.compat.harness.process import Child, Failure, run

from .remoting import LOGIN

PORTS = 300
SEGMENT_BYTES = 2560 << 10
# The deadline of what must happen, however busy the machine is.
DEADLINE = 90
# For how many seconds new queues wait for broadcasting consumers.
QUEUE_WAIT = 2

_SETTINGS = {
    "bindAddress": "127.0.0.1",
    "brokerIP1": "127.0.0.1",
    "enableDLegerCommitLog": "true",
    "minInvisibleTimeMillsForRecv": 1000,
    "mappedFileSizeCommitLog": SEGMENT_BYTES,
    "maxMessageSize": 128 << 10,
    # Full segments have expired at once, and only `deleteExpiredCommitLog` deletes them.
    "fileReservedTime": 0,
    "diskMaxUsedSpaceRatio": 95,
    "cleanFileForciblyEnable": "false",
    "cleanResourceInterval": 200,
    "deleteCommitLogFilesInterval": 0,
    "archiveDeleteDelaySeconds": 1,
    "newQueueWaitSeconds": QUEUE_WAIT,
    "shutdownForwardMs": 0,
}
# A busy machine would otherwise cause elections. A single voter needs none after its start.
_CALM = {"raftElectionTimeoutMinMs": 800, "raftElectionTimeoutMaxMs": 1400}


class Inapplicable(Exception):
    """A step lacks its subject or its precondition, and is skipped."""


def until(condition: Callable[[], object], seconds: float, pause: float = 0.05) -> bool:
    """Whether the condition came true in time."""
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(pause)
    return True


class Machine:
    """Owns the directory, the ports and every process of an episode."""

    def __init__(self, directory: Path, base: int) -> None:
        self.directory = directory
        self._ports = iter(range(base, base + PORTS))
        self._numbers = itertools.count()
        self._children: list[Child] = []
        self._environment = {"RAFTMQ_ACCESS_KEY": LOGIN.user, "RAFTMQ_SECRET_KEY": LOGIN.password}
        self._clock = directory / "clock"

    @property
    def has_clock(self) -> bool:
        return self._clock.exists()

    def set_clock(self, hours: float) -> None:
        """Shifts the wall clock of the processes that start after the first call."""
        if not self.has_clock:
            library = self.path("fault.so")
            source = PROJECT / "tests/src/fault.c"
            if (built := run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"])).returncode:
                raise Failure(f"cc failed: {built.stdout}")
            self._clock.touch()
            self._environment |= {"LD_PRELOAD": str(library), "RAFTMQ_TEST_CLOCK": str(self._clock)}
        # The processes have mapped the file, so it must not be truncated.
        with self._clock.open("r+b") as file:
            file.write(struct.pack("q", int(hours * 3600e9)))

    def port(self) -> int:
        port = next(self._ports, None)
        if port is None:
            raise Inapplicable("no port is left")
        return port

    def path(self, name: str) -> Path:
        """A path that has not been used."""
        return self.directory / f"{next(self._numbers):03}-{name}"

    def spawn(self, name: str, program: str, *arguments: object) -> Child:
        return self.start(name, [binaries() / program, *arguments])

    def start(self, name: str, command: list[object]) -> Child:
        self._children.append(Child(name, command, self.path(f"{name}.log"), self._environment))
        return self._children[-1]

    def close(self) -> None:
        for child in self._children:
            child.kill()


class Server:
    def __init__(self, machine: Machine, name: str, program: str, keys: dict[str, object]) -> None:
        self.machine, self.name, self.program, self.keys = machine, name, program, keys
        self.config = machine.path(f"{name}.conf")
        self.address = f"127.0.0.1:{keys['listenPort']}"
        self.child: Child | None = None
        self.install()

    def install(self) -> None:
        """Writes the config file as it was before any change at run time."""
        self.config.write_text("".join(f"{key}={value}\n" for key, value in self.keys.items()))

    def start(self) -> None:
        if not self.child:
            self.child = self.machine.spawn(self.name, self.program, "-c", self.config)

    def kill(self) -> None:
        if self.child:
            self.child.kill()
        self.child = None

    def shut_down(self) -> None:
        if self.child:
            self.child.terminate(DEADLINE)
        self.child = None

    def log(self) -> str:
        return self.child.log.read_text(errors="replace") if self.child else ""

    def check(self) -> None:
        """Raises `Failure` if the server has exited by itself."""
        if self.child and not self.child.running():
            raise Failure(f"{self.name} has exited: {self.log()[-400:]}")


@dataclass(frozen=True)
class Host:
    """A member's identity and ports."""

    id: str
    # The broker also listens two ports below.
    listen: int
    raft: int
    metrics: int
    grpc: int

    @staticmethod
    def new(machine: Machine, member_id: str) -> "Host":
        _, raft, listen, metrics, grpc = (machine.port() for _ in range(5))
        return Host(member_id, listen, raft, metrics, grpc)


class Member(Server):
    def __init__(self, machine: Machine, name: str, host: Host, keys: dict[str, object]) -> None:
        self.host, self.store = host, machine.path(f"{name}.store")
        own = {
            "dLegerSelfId": host.id,
            "listenPort": host.listen,
            "metricsPromExporterPort": host.metrics,
            "grpcServerPort": host.grpc,
            "storePathRootDir": self.store,
        }
        super().__init__(machine, name, "mqbroker", keys | own)

    def twin(self, **changes: object) -> "Member":
        """The same installation with an empty store. Only one of the two can run at a time."""
        return Member(self.machine, self.name, self.host, self.keys | changes)

    def forget_vote(self) -> None:
        """The manual's step for a store that is an older copy."""
        (self.store / "vote").unlink(missing_ok=True)

    def wipe(self) -> None:
        self.kill()
        shutil.rmtree(self.store, ignore_errors=True)

    def metrics(self) -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self.host.metrics, timeout=10)
        try:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            return ""
        finally:
            connection.close()

    def metric(self, name: str) -> float:
        """0 while the member does not respond."""
        found = self.child and re.search(rf"(?m)^{name}(?:{{.*}})? (\S+)$", self.metrics())
        return float(found[1]) if found else 0


class Nameserver(Server):
    def __init__(self, machine: Machine, name: str, port: int | None = None) -> None:
        data = machine.path(f"{name}.data")
        keys: dict[str, object] = {
            "bindAddress": "127.0.0.1",
            "listenPort": port or machine.port(),
            "metricsPromExporterPort": machine.port(),
            "kvConfigPath": data / "kv.json",
            "configStorePath": data / "namesrv.properties",
        }
        super().__init__(machine, name, "mqnamesrv", keys)

    def up(self) -> None:
        def responds() -> bool:
            self.check()
            try:
                return bool(remoting.call(self.address, remoting.GET_BROKER_CLUSTER_INFO))
            except OSError:
                return False

        self.start()
        if not until(responds, DEADLINE):
            raise Failure(f"{self.name} does not respond")


class Bucket:
    """A directory. While it is down, a file has its name, so every request fails."""

    def __init__(self, machine: Machine) -> None:
        self.objects, self._mount = machine.path("objects"), machine.path("bucket")
        self._broken = machine.path("unmounted")
        self._broken.touch()
        self.objects.mkdir()
        self.url, self.is_up = f"file://{self._mount}", True
        self.switch(up=True)

    def switch(self, up: bool) -> None:
        link = self._mount.with_suffix(".next")
        link.symlink_to(self.objects if up else self._broken)
        link.replace(self._mount)
        self.is_up = up

    def prefixes(self) -> list[str]:
        """Those with data. A leader that is killed as it begins a move leaves only a marker, or
        the hidden file of its upload."""
        marked = (it.parent for it in self.objects.glob("*/group"))
        return [it.name for it in marked if len(list(it.glob("[!.]*"))) > 1]

    def size(self) -> int:
        total = 0
        for directory, _, names in os.walk(self.objects):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    total += os.stat(os.path.join(directory, name)).st_size
        return total


def first_name(broker: str) -> str:
    """The name that a broker group was installed with. A renamed `a` is `a_2`, and so on."""
    return broker.partition("_")[0]


@dataclass(eq=False)
class BrokerGroup:
    cluster: "Cluster"
    name: str
    # The members as they were first installed, whose config files a restore uses.
    installed: list[Member] = field(default_factory=list)
    primary: list[Member] = field(default_factory=list)
    standby: list[Member] = field(default_factory=list)
    # When a nameserver started that has not seen this group since, by the monotonic clock.
    unseen_since: float | None = None
    has_forked: bool = False

    @property
    def id(self) -> str:
        return f"{self.cluster.name}/{first_name(self.name)}"

    @property
    def is_up(self) -> bool:
        return any(it.child for it in self.primary)

    def install(self, count: int, peers: Iterable[Member] = (), **keys: object) -> list[Member]:
        """Writes the config files of further members, which also name `peers`."""
        cluster, known = self.cluster, [it.host for it in peers]
        hosts = [Host.new(cluster.machine, f"n{len(known) + n}") for n in range(count)]
        shared = {
            **_SETTINGS,
            **(_CALM if count > 1 else {}),
            "deleteWhen": f"{(time.localtime().tm_hour + 12) % 24:02}",
            "brokerClusterName": cluster.name,
            "brokerName": self.name,
            "dLegerGroup": first_name(self.name),
            "namesrvAddr": cluster.nameserver.address,
            "dLegerPeers": ";".join(f"{it.id}-127.0.0.1:{it.raft}" for it in known + hosts),
            "regionId": "east",
            **cluster.keys,
            **keys,
        }
        prefix = f"{cluster.name}-{self.name}"
        return [Member(cluster.machine, f"{prefix}-{it.id}", it, shared) for it in hosts]

    def registered(self) -> str:
        """The leader's address at the nameserver; empty if it has none."""
        return remoting.members(self.cluster.nameserver.address, self.name).get(0, "")

    def _serving(self) -> Member | None:
        for member in self.primary:
            member.check()
        address = self.registered()
        leader = next((it for it in self.primary if it.address == address), None)
        return leader if leader and leader.metric("raftmq_raft_serving") else None

    def leader(self) -> Member:
        """Waits for a leader that is registered."""
        if not self.is_up:
            raise Inapplicable(f"{self.id} is down")
        end = time.monotonic() + DEADLINE
        while not (leader := self._serving()):
            if time.monotonic() > end:
                raise Failure(f"{self.id} has no registered leader: {self.primary[0].log()[-400:]}")
            time.sleep(0.05)
        self.unseen_since = None
        return leader

    def save_visits(self) -> None:
        """A leader takes 100 ms to save that it has moved a consumer back, and no metric shows it.

        A kill before that may move the consumer back once more.
        """
        if self.has_forked and self.is_up:
            time.sleep(0.5)

    def start(self) -> None:
        for member in self.primary:
            member.start()
        self.leader()

    def suspend(self) -> list[Member]:
        """Kills both regions, and returns the members that ran."""
        self.save_visits()
        running = [it for it in self.primary + self.standby if it.child]
        for member in running:
            member.kill()
        return running

    def resume(self, members: list[Member]) -> None:
        for member in members:
            member.start()
        if self.is_up:
            self.leader()

    def kill(self) -> None:
        """Kills the primary region, and waits until the nameserver has noticed."""
        self.save_visits()
        for member in self.primary:
            member.kill()
        until(lambda: not self.registered(), 10)


class Cluster:
    def __init__(self, machine: Machine, name: str, keys: dict[str, object]) -> None:
        self.machine, self.name, self.keys = machine, name, keys
        self.groups: dict[str, BrokerGroup] = {}
        # Whether a retirement has begun and not ended, which makes queues read-only.
        self.is_retiring = False
        # The broker group of another cluster that has used the nameserver, and is switched off.
        self.staging = ""
        self.nameserver = Nameserver(machine, f"{name}-namesrv")
        self.nameserver.up()

    def restart_nameserver(self) -> None:
        self.nameserver.kill()
        self._start_nameserver()
        for group in self.running():
            group.leader()

    def _start_nameserver(self) -> None:
        for group in self.groups.values():
            if not group.is_up and group.unseen_since is None:
                group.unseen_since = time.monotonic()
        self.nameserver.up()

    def reinstall_nameserver(self) -> None:
        """It has the same address, and remembers nothing."""
        old = self.nameserver
        old.kill()
        self.nameserver = Nameserver(self.machine, old.name, int(old.address.partition(":")[2]))
        self._start_nameserver()

    def running(self) -> list[BrokerGroup]:
        return [it for it in self.groups.values() if it.is_up]

    def grpc_endpoint(self, turn: int) -> str | None:
        """The running members of the primary region take turns, as behind a load balancer."""
        members = [it for group in self.running() for it in group.primary if it.child]
        return f"127.0.0.1:{members[turn % len(members)].host.grpc}" if members else None
