"""RocketMQ's brokers, the group that adopts them, and their nameserver."""

import contextlib
import json
import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from .. import remoting
from ..cases.links import ServerJars
from ..cases.move import KEEP_ALL, SMALL_SEGMENTS
from ..clusters import CLUSTER, GROUP, MEMBERS, PORTS, UNHURRIED, Ports, StockCluster, start_namesrv
from ..controller import ControllerCluster
from ..java import TOOLS_LOGBACK
from ..paths import PROJECT, binaries
from ..process import Child, check, free_port_base, run, wait_until
from ..proxy import PROXY, ProxiedCluster

GET_BROKER_CONFIG, MEMBER_STATUS = 26, 41001
ADMIN = remoting.Login("operator", "secret-of-operator")
SHOP = remoting.Login("shop-app", "secret-of-shop")
SHARED = (
    "messageDelayLevel=1s 12s 3s 3s 3s",
    "transactionTimeOut=3000",
    "transactionCheckInterval=2000",
    "transactionCheckMax=1000",
    "mappedFileSizeConsumeQueue=60000",
    KEEP_ALL,
    SMALL_SEGMENTS,
)
INNER = json.dumps({"accessKey": ADMIN.user, "secretKey": ADMIN.password})
PROVIDER = "{0}MetadataProvider=org.apache.rocketmq.auth.{0}.provider.Local{1}MetadataProvider"
ACL_2 = (
    *(f"{it}Enabled=true" for it in ("authentication", "authorization")),
    *(PROVIDER.format(it, it.title()) for it in ("authentication", "authorization")),
)
SEND_MESSAGE_V2 = 310
ACCOUNTS = f"""accounts:
- accessKey: {ADMIN.user}
  secretKey: {ADMIN.password}
  admin: true
- accessKey: {SHOP.user}
  secretKey: {SHOP.password}
  defaultTopicPerm: PUB|SUB
  defaultGroupPerm: PUB|SUB
"""


class MasterSlave(StockCluster):
    """RocketMQ 4, with synchronous replication."""

    members: tuple[str, ...] = MEMBERS[:2]
    version, master, master_role = "4.9.7", "n0", "SYNC_MASTER"

    def _conf(self, name: str) -> Path:
        home = self.folder / f"{name}.home/conf"
        home.mkdir(parents=True, exist_ok=True)
        (home / "logback_broker.xml").write_text(TOOLS_LOGBACK, encoding="utf-8")
        (home / "plain_acl.yml").write_text(ACCOUNTS, encoding="utf-8")
        number, role = (0, self.master_role) if name == self.master else (1, "SLAVE")
        config = super()._conf(name)
        with config.open("a", encoding="utf-8") as file:
            file.write(f"enableDLegerCommitLog=false\nbrokerId={number}\nbrokerRole={role}\n")
        return config


class Single(ProxiedCluster):
    """RocketMQ 5, without replication. `start` only adds a proxy."""

    members = MEMBERS[:1]

    def _start_brokers(self) -> None:
        """The site has started them."""


KINDS = {"4.9": MasterSlave, "dledger": StockCluster, "controller": ControllerCluster}


class Site(contextlib.ExitStack):
    """Starts with the source. Its processes are killed at the end."""

    def __init__(self, work: Path, kind: type[StockCluster], is_secure: bool = False) -> None:
        super().__init__()
        self.work, self.ports = work, Ports(free_port_base(PORTS))
        self.namesrv = f"127.0.0.1:{self.ports.namesrv}"
        self.login = ADMIN if is_secure else None
        self.settings: tuple[str, ...] = SHARED
        self.env = {"NAMESRV_ADDR": self.namesrv, "ROCKETMQ_HOME": str(work)}
        if is_secure:
            self.settings += ("aclEnable=true",) if kind is MasterSlave else ACL_2
            self.settings += (f"innerClientAuthenticationCredentials={INNER}",)
            self.env |= {"RAFTMQ_ACCESS_KEY": ADMIN.user, "RAFTMQ_SECRET_KEY": ADMIN.password}
        plain = ("enableDLegerCommitLog=false",) if kind is Single else ()
        self.old = kind(work / "old", settings=(*UNHURRIED, *self.settings, *plain))
        self.old.namesrv = self.namesrv
        # DLedger allocates several MiB for each thread that appends, and pops append too.
        self.old.broker_memory.append("-Xmx1g")
        self.is_modern = not issubclass(kind, MasterSlave)
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in self.ports.broker.items()}
        self.members: dict[str, Child] = {}
        self.starts = 0

    def __enter__(self) -> Self:
        self.callback(self._kill_all)
        try:
            self._start_source()
        except BaseException:
            self.close()
            raise
        return self

    def _start_source(self) -> None:
        (self.work / "conf").mkdir(parents=True, exist_ok=True)
        if isinstance(self.old, MasterSlave) and self.old.version < "5":
            self.old.jars = ServerJars(f"servers-{self.old.version}")
            (self.work / "conf/plain_acl.yml").write_text(ACCOUNTS, encoding="utf-8")
        self.old.jars.fetch()
        self.start_nameserver()
        # As the manual says, a nameserver with a controller keeps running on another port.
        if isinstance(self.old, ControllerCluster):
            self.old.start_one("namesrv")
        self.old.start_one("n0")
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.old.start_one, self.old.members))

        def is_complete() -> bool:
            listed = remoting.members(self.namesrv, GROUP)
            return 0 in listed and len(listed) == len(self.old.members)

        wait_until(is_complete, 120, "the source's brokers to register")
        if type(self.old) is MasterSlave:
            wait_until(self._replicates, 60, "the slave to connect", 0.5)

    def _replicates(self) -> bool:
        """A slave of RocketMQ 4 connects up to 5 s after its start. Sends fail until then."""
        fields = {"a": "g", "b": "BenchmarkTest", "c": "TBW102"} | dict.fromkeys("defgh", "0")
        try:
            remoting.exchange(self.master_address(), SEND_MESSAGE_V2, fields, b"x", 30, self.login)
        except remoting.RemoteError:
            return False
        return True

    def start_nameserver(self) -> None:
        self.nameserver = self.enter_context(start_namesrv(self.work, self.ports.namesrv))

    def _kill_all(self) -> None:
        for name in ("namesrv", PROXY, *self.old.members):
            if self.old.pid(name):
                self.old.kill(name)

    def start_member(self, name: str, *more: str) -> None:
        peers = ";".join(f"{it}-127.0.0.1:{port}" for it, port in self.ports.peer.items())
        own = {
            "adoptBroker": "true",
            "brokerClusterName": CLUSTER,
            "brokerName": GROUP,
            "brokerIP1": "127.0.0.1",
            "listenPort": self.ports.broker[name],
            "grpcServerPort": self.ports.broker[name] + 2,
            "metricsExporterType": "PROM",
            "metricsPromExporterPort": self.ports.metrics[name],
            "namesrvAddr": self.namesrv,
            "storePathRootDir": self.work / name,
            "enableDLegerCommitLog": "true",
            "dLegerGroup": GROUP,
            "dLegerPeers": peers,
            "dLegerSelfId": name,
        }
        config, self.starts = self.work / f"conf/{name}.conf", self.starts + 1
        lines = [*(f"{key}={value}" for key, value in own.items()), *self.settings, *more]
        config.write_text("\n".join(lines) + "\n", encoding="utf-8")
        command, log = [binaries() / "mqbroker", "-c", config], f"{name}-{self.starts}.log"
        self.members[name] = self.enter_context(Child(name, command, self.work / log, self.env))

    def start_group(self, *more: str) -> None:
        for name in MEMBERS:
            self.start_member(name, *more)
        leader = self.addresses[self.leader()]

        def has_features() -> bool:
            status = remoting.call(leader, MEMBER_STATUS, seconds=30, login=self.login)
            return all((it.get("featureLevel") or 0) > 1 for it in json.loads(status)["members"])

        wait_until(has_features, 60, "the members to agree on their feature level")

    def _role(self, ports: dict[str, int], what: str) -> str:
        def find() -> str | None:
            for name, port in ports.items():
                with contextlib.suppress(OSError, remoting.RemoteError):
                    config = remoting.call(f"127.0.0.1:{port}", GET_BROKER_CONFIG, login=self.login)
                    if b"brokerId=0" in config.split():
                        return name
            return None

        return str(wait_until(find, 120, what, 0.3))

    def leader(self) -> str:
        return self._role(self.ports.broker, "the new group's leader")

    def master(self) -> str:
        return self._role(self.old.ports.broker, "the source's master")

    def master_address(self) -> str:
        return f"127.0.0.1:{self.old.ports.broker[self.master()]}"

    def kill_leader(self) -> None:
        name = self.leader()
        self.members[name].kill()
        self.leader()
        self.start_member(name)

    def hang_leader(self) -> None:
        pid = self.members[self.leader()].pid
        os.kill(pid, signal.SIGSTOP)
        self.leader()
        os.kill(pid, signal.SIGCONT)

    def kill_master(self, restarts: bool = True) -> None:
        name = self.master()
        self.old.kill(name)
        wait_until(lambda: not self.old.pid(name), 30, "the master to exit")
        if restarts:
            if self.is_modern and len(self.old.members) > 1:
                self.master()
            self.old.start_one(name)

    def mqadmin(self, *words: str, succeeds: bool | None = True) -> str:
        """With `succeeds=None`, any exit code will do."""
        return self._logged([binaries() / "mqadmin", *words], self.env, succeeds)

    def _logged(self, command: list[Any], env: dict[str, str], succeeds: bool | None) -> str:
        done = run(command, seconds=700, env=env)
        with open(self.work / "commands.log", "a", encoding="utf-8") as log:
            log.write(f"$ {' '.join(command[1:])}\n{done.stdout}\n")
        is_expected = succeeds in (None, done.returncode == 0)
        check(is_expected, f"{command}: {done.returncode}\n{done.stdout}")
        return str(done.stdout)

    def adopt(self, *words: str, succeeds: bool = True) -> dict[str, Any]:
        """The JSON output of the command, which is mixed with its progress."""
        if self.members:
            words = (*words, "-b", ";".join(self.addresses.values()))
        text = self.mqadmin("adoptBroker", "-g", GROUP, "--json", *words, succeeds=succeeds)
        found = re.search(r"^\{$.*^\}$", text, re.M | re.S)
        return dict(json.loads(found[0])) if found else {"error": text}

    def manual(self, step: int | str, *options: str, block: int = 0) -> str:
        """Runs the commands of one step of the manual, with more options for each."""
        text = (PROJECT / "docs/migration.md").read_text(encoding="utf-8")
        lines = re.findall(r"^```sh\n(.*?)^```", text.split(f"\n### {step}")[1], re.M | re.S)[block]
        script = "\n".join(" ".join([line, *options]) for line in lines.splitlines())
        env = {"PATH": f"{binaries()}:{os.environ['PATH']}", "NAME": GROUP}
        env |= self.env | {"NEW": ";".join(self.addresses.values())}
        return self._logged(["bash", "-euc", script], env, True)

    def create_topic(self, topic: str, queues: int = 4) -> None:
        counts = ("-r", str(queues), "-w", str(queues))
        self.mqadmin("updateTopic", "-b", self.master_address(), "-t", topic, *counts)
        wait_until(lambda: remoting.routed(self.namesrv, topic), 60, f"a route for {topic}")
