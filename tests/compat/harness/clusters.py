"""Clusters that cases run against: one of ours, or RocketMQ's from its published jars."""

import contextlib
import os
import signal
import struct
import subprocess
import time
from pathlib import Path

from . import remoting
from .java import FAST_START, Jars
from .paths import FAST_TRY, PROJECT, SERVER_VERSION, binaries
from .process import Child, Failure, check, free_port_base, run, wait_until

CLUSTER = "RaftCluster"
GROUP = "RaftNode00"
MEMBERS = ("n0", "n1", "n2")

# Every port of a cluster lies within this many of its base; brokers also take their listenPort - 2 and + 1.
PORTS = range(0, 54)

# RocketMQ's brokers refuse a send that waited 200 ms for a thread, as it may where other tests run beside. And they note
# the end of a transaction up to 3 s late: with check intervals as short as here, they would ask the producer again
# meanwhile.
UNHURRIED = ("waitTimeMillsInSendQueue=10000", "osPageCacheBusyTimeOutMills=10000", "transactionOpBatchInterval=100")
# They also spin until their first flush of transaction metrics, and scan the whole timer wheel at
# each flush of it.
UNHURRIED += ("transactionMetricFlushInterval=200", "timerFlushIntervalMs=5000")
# Their shutdown takes about 20 s, and saves consumer offsets only near its end.
STOCK_STOP_SECONDS = 90

# Cases about messages that come later wait for these times.
DELAYS = (1, 2, 3, 4, 5)
CHECKS = 10
SOON = (
    "messageDelayLevel=" + " ".join(f"{seconds}s" for seconds in DELAYS),
    "transactionTimeOut=3000",
    "transactionCheckInterval=1000",
    f"transactionCheckMax={CHECKS}",
    "recallMessageEnable=true",
)


class Ports:
    """How a cluster's ports follow from its base: the same numbers as `fast-try.sh --port-base`."""

    def __init__(self, base: int):
        self.base = base
        self.namesrv = base
        self.grpc = base + 7
        self.broker = {member: base + 11 + 10 * number for number, member in enumerate(MEMBERS)}
        self.peer = {member: base + 41 + number for number, member in enumerate(MEMBERS)}
        self.metrics = {member: base + 51 + number for number, member in enumerate(MEMBERS)}


class Cluster:
    """What a case may ask of the cluster it runs against."""

    kind = ""
    defaults: tuple[str, ...] = ()
    broker_name = GROUP
    # Servers outlive the harness, so an interrupted run has to stop those of its running cases.
    created: list["Cluster"] = []
    # Who the harness signs its own requests as.
    admin: remoting.Login | None = None

    def __init__(self, folder: Path, base: int | None = None):
        self.folder = folder
        self.ports = Ports(free_port_base(PORTS) if base is None else base)
        self.namesrv = f"127.0.0.1:{self.ports.namesrv}"
        # The endpoint for 5.x SDKs. RocketMQ has it only while a proxy runs.
        self.grpc = f"127.0.0.1:{self.ports.grpc}"
        Cluster.created.append(self)

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    def tool(self, name: str) -> list[object]:
        """The command that runs one of our tools with the rights of the cluster's admin."""
        return [binaries() / name]

    def leader(self) -> str | None:
        """Id of the member registered as broker 0, if there is one."""
        address = remoting.members(self.namesrv, self.broker_name).get(0)
        return next((m for m, port in self.ports.broker.items() if address == f"127.0.0.1:{port}"), None)

    def wait_ready(self, seconds: float) -> None:
        """Waits until all members are registered and one of them is the leader."""

        def ready():
            found = remoting.members(self.namesrv, self.broker_name)
            return 0 in found and len(found) == len(MEMBERS)

        wait_until(ready, seconds, f"a leader and two followers to be registered at {self.namesrv}")

    def start(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        raise NotImplementedError


class OurCluster(Cluster):
    """A nameserver and three members of ours, through fast-try.sh."""

    kind = "ours"
    start_options: tuple[str, ...] = ()

    def __init__(
        self,
        folder: Path,
        base: int | None = None,
        settings: tuple[str, ...] = (),
        namesrv: str | None = None,
        endpoint: bool = False,
        groups: int = 1,
    ):
        super().__init__(folder, base)
        self.settings = settings
        self.endpoint = endpoint
        self.groups = groups
        self.other_namesrv = namesrv
        self.env: dict[str, str] = {}
        if namesrv:
            self.namesrv = namesrv

    def start(self) -> None:
        options = ["--port-base", self.ports.base, "--groups", self.groups, *self.start_options]
        if not self.endpoint:
            # As RocketMQ's: clients are told the address of the member that leads.
            options.append("--no-leader-endpoint")
        for setting in self.settings:
            options += ["--set", setting]
        if self.other_namesrv:
            options += ["--namesrv", self.other_namesrv]
        self._fast_try("start", *options)
        if not self.endpoint:
            self.wait_ready(30)

    def stop(self) -> None:
        with contextlib.suppress(Failure):
            self._fast_try("stop")

    def shift_clocks(self, ms: int) -> None:
        """Servers that start from now on see a wall clock that is `ms` ahead."""
        library, shift = self.folder / "fault.so", self.folder / "clock"
        done = run(["cc", "-shared", "-fPIC", "-o", library, PROJECT / "tests/src/fault.c", "-ldl"])
        check(done.returncode == 0, f"cc failed:\n{done.stdout}")
        shift.write_bytes(struct.pack("q", ms * 1_000_000))
        self.env = {"LD_PRELOAD": str(library), "RAFTMQ_TEST_CLOCK": str(shift)}

    def _fast_try(self, action: str, *options) -> str:
        done = run([FAST_TRY, action, "--dir", self.folder, *options], seconds=120, env=self.env)
        check(done.returncode == 0, f"fast-try.sh {action} exited with {done.returncode}:\n{done.stdout[-3000:]}")
        return done.stdout

    def kill(self, member: str) -> str:
        return self._fast_try("kill", member)

    def kill_leader(self, group: str = GROUP) -> str:
        return self._fast_try("kill-leader", group)

    def restart(self, member: str) -> str:
        return self._fast_try("restart", member)


class StockCluster(Cluster):
    """RocketMQ: a nameserver and three DLedger brokers from the published jars. Survives the process that started it."""

    kind = "stock"
    defaults = UNHURRIED
    jvm_options = FAST_START
    # The brokers that `start` runs.
    members: tuple[str, ...] = MEMBERS

    def __init__(self, folder: Path, base: int | None = None, settings: tuple[str, ...] = UNHURRIED):
        super().__init__(folder, base)
        self.settings = settings
        self.jars = Jars(SERVER_VERSION)
        # Benchmarks raise these; the tests need little.
        self.broker_memory = os.environ.get("STOCK_BROKER_MEMORY", "-Xms256m -Xmx256m -XX:MaxDirectMemorySize=512m").split()

    def start(self) -> None:
        self.jars.fetch()
        self.start_one("namesrv")
        for member in MEMBERS:
            self.start_one(member)
        self.wait_ready(90)

    def stop(self) -> None:
        for name in (*MEMBERS, "namesrv"):
            self._signal(name, signal.SIGTERM)
        for name in (*MEMBERS, "namesrv"):
            with contextlib.suppress(Failure):
                wait_until(lambda name=name: self.pid(name) is None, STOCK_STOP_SECONDS, f"{name} to stop")
            self._signal(name, signal.SIGKILL)

    def kill(self, member: str) -> str:
        pid = self.pid(member)
        check(pid, f"{member} is not running")
        self._signal(member, signal.SIGKILL)
        return f"killed {member} (pid {pid}) at {time.time() * 1000:.0f} ms"

    def kill_leader(self) -> str:
        leader = self.leader()
        check(leader, "no leader is registered")
        return self.kill(leader)

    def stop_in_order(self) -> None:
        """Stops the brokers as the manual says: the master last, so that no other takes over."""
        master = self.leader()
        for names in ([name for name in self.members if name != master], self.members):
            for name in names:
                self._signal(name, signal.SIGTERM)
            for name in names:
                wait_until(lambda it=name: not self.pid(it), STOCK_STOP_SECONDS, f"{name} to stop")

    def stop_one(self, member: str) -> None:
        self._signal(member, signal.SIGTERM)
        wait_until(lambda: self.pid(member) is None, 60, f"{member} to stop")

    def restart(self, member: str) -> str:
        self.stop_one(member)
        self.start_one(member)
        return f"restarted {member} (pid {self.pid(member)})"

    def start_one(self, name: str, conf: Path | None = None) -> None:
        """Starts the nameserver or one member unless it runs, and waits for its boot line."""
        if self.pid(name):
            return
        server = "org.apache.rocketmq.namesrv.NamesrvStartup" if name == "namesrv" else "org.apache.rocketmq.broker.BrokerStartup"
        memory = ("-Xms64m", "-Xmx128m") if name == "namesrv" else tuple(self.broker_memory)
        home = self.folder / f"{name}.home"
        conf = conf or self._conf(name)
        options = (*memory, *self.jvm_options, f"-Drocketmq.home.dir={home}")
        command = self.jars.command(server, ["-c", conf], home, None, options)
        log = self.folder / "logs" / f"{name}.out"
        log.parent.mkdir(parents=True, exist_ok=True)
        with open(log, "w", encoding="utf-8") as out:
            process = subprocess.Popen(
                [str(part) for part in command],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                env={**os.environ, "ROCKETMQ_HOME": str(home)},
            )
        self._pid_file(name).write_text(str(process.pid), encoding="utf-8")

        def booted():
            if process.poll() is not None:
                raise Failure(f"RocketMQ's {name} ended with {process.returncode}; see {log}")
            return "boot success" in log.read_text(encoding="utf-8", errors="replace")

        wait_until(booted, 180, f"RocketMQ's {name} to boot (log: {log})")

    def _conf(self, name: str) -> Path:
        settings = {"listenPort": self.ports.namesrv}
        if name != "namesrv":
            store = self.folder / f"store-{name}"
            settings = {
                "brokerClusterName": CLUSTER,
                "brokerName": self.broker_name,
                "brokerIP1": "127.0.0.1",
                "listenPort": self.ports.broker[name],
                "namesrvAddr": self.namesrv,
                "storePathRootDir": store,
                "storePathCommitLog": store / "commitlog",
                "enableDLegerCommitLog": "true",
                "dLegerGroup": GROUP,
                "dLegerPeers": ";".join(f"{m}-127.0.0.1:{port}" for m, port in self.ports.peer.items()),
                "dLegerSelfId": name,
                "sendMessageThreadPoolNums": 4,
                "metricsPromExporterPort": self.ports.metrics[name],
            }
        lines = [f"{key}={value}" for key, value in settings.items()]
        if name != "namesrv":
            lines += self.settings
        conf = self.folder / "conf" / f"{name}.conf"
        conf.parent.mkdir(parents=True, exist_ok=True)
        conf.write_text("\n".join(lines) + "\n", encoding="utf-8")
        return conf

    def _pid_file(self, name: str) -> Path:
        return self.folder / f"{name}.pid"

    def pid(self, name: str) -> int | None:
        """Process id of the nameserver or a member, if it is alive and still the one that was started."""
        try:
            pid = int(self._pid_file(name).read_text(encoding="utf-8"))
            os.waitpid(pid, os.WNOHANG)
        except (FileNotFoundError, ValueError):
            return None
        except ChildProcessError:
            pass  # started by another process
        try:
            command = Path(f"/proc/{pid}/cmdline").read_bytes()
        except OSError:
            return None
        return pid if str(self.folder).encode() in command else None

    def _signal(self, name: str, number: int) -> None:
        if pid := self.pid(name):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)


def start_namesrv(folder: Path, port: int) -> Child:
    """Our nameserver alone, on `port`."""
    conf = folder / "namesrv.conf"
    conf.parent.mkdir(parents=True, exist_ok=True)
    conf.write_text(f"listenPort={port}\nkvConfigPath={folder}/kvConfig.json\n", encoding="utf-8")
    child = Child("mqnamesrv", [binaries() / "mqnamesrv", "-c", conf], folder / "mqnamesrv.log")
    try:
        wait_until(lambda: "boot success" in child.log.read_text(encoding="utf-8"), 10, "our nameserver to boot")
    except BaseException:
        child.kill()
        raise
    return child
