"""The processes of an episode: clusters, their broker groups and members, and the bucket."""

import http.client
import itertools
import re
import shutil
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

from tests.compat.harness import remoting
from tests.compat.harness.paths import binaries
from tests.compat.harness.process import Child, Failure

PORTS = 300
SEGMENT_BYTES = 2560 << 10
# The deadline of what must happen, however busy the machine is.
DEADLINE = 90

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
        self._children.append(Child(name, command, self.path(f"{name}.log")))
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


@dataclass(eq=False)
class BrokerGroup:
    cluster: "Cluster"
    name: str
    # The members as they were first installed, whose config files a restore uses.
    installed: list[Member] = field(default_factory=list)
    primary: list[Member] = field(default_factory=list)
    standby: list[Member] = field(default_factory=list)

    @property
    def id(self) -> str:
        return f"{self.cluster.name}/{self.name}"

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
            "dLegerGroup": self.name,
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
        return leader

    def start(self) -> None:
        for member in self.primary:
            member.start()
        self.leader()

    def suspend(self) -> list[Member]:
        """Kills both regions, and returns the members that ran."""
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
        for member in self.primary:
            member.kill()
        until(lambda: not self.registered(), 10)


class Cluster:
    def __init__(self, machine: Machine, name: str, keys: dict[str, object]) -> None:
        self.machine, self.name, self.keys = machine, name, keys
        self.groups: dict[str, BrokerGroup] = {}
        self.nameserver = Nameserver(machine, f"{name}-namesrv")
        self.nameserver.up()

    def reinstall_nameserver(self) -> None:
        """It has the same address, and remembers nothing."""
        old = self.nameserver
        old.kill()
        self.nameserver = Nameserver(self.machine, old.name, int(old.address.partition(":")[2]))
        self.nameserver.up()

    def running(self) -> list[BrokerGroup]:
        return [it for it in self.groups.values() if it.is_up]

    def grpc_endpoint(self, turn: int) -> str | None:
        """The running members of the primary region take turns, as behind a load balancer."""
        members = [it for group in self.running() for it in group.primary if it.child]
        return f"127.0.0.1:{members[turn % len(members)].host.grpc}" if members else None
