"""Broker groups with access control, each member in a process of its own."""

import json
from pathlib import Path
from typing import Any

from .. import remoting
from ..clusters import CLUSTER, SOON, Cluster, start_namesrv
from ..paths import binaries
from ..process import Child, check, free_port_base, run, wait_until
from ..security.cluster import PASSWORD
from ..v5.driver import PATIENCE

GROUPS = ("a", "b", "c")
USER = "shop"
ADMIN = remoting.Login("admin", "secret of admin")
INNER = {"accessKey": "inner", "secretKey": "secret of inner"}
SETTINGS = {
    "brokerClusterName": CLUSTER,
    "brokerIP1": "127.0.0.1",
    "enableDLegerCommitLog": "true",
    "mappedFileSizeCommitLog": 16 << 20,
    "authenticationEnabled": "true",
    "authorizationEnabled": "true",
    "initAuthenticationUser": json.dumps({"username": ADMIN.user, "password": ADMIN.password}),
    "innerClientAuthenticationCredentials": json.dumps(INNER),
    "copyMetadataFrom": "*",
}
# Offsets from a member's remoting port.
RAFT, GRPC, METRICS = 1, 2, 3


class Fleet(Cluster):
    """Starts with the groups `a` and `b`. Member n of each is on the "host" 127.0.0.(n+1)."""

    kind = "ours"
    admin = ADMIN

    def __init__(self, work: Path, size: int) -> None:
        super().__init__(work / "cluster", free_port_base(range(100)))
        self.size = size
        self.children: dict[str, Child] = {}
        self.starts = 0
        self.grpc = self.address("b", 0, GRPC)

    def port(self, group: str, member: int) -> int:
        return int(self.ports.base + 5 + 30 * GROUPS.index(group) + 10 * member)

    def address(self, group: str, member: int = 0, offset: int = 0) -> str:
        return f"127.0.0.1:{self.port(group, member) + offset}"

    def start(self) -> None:
        self.children["namesrv"] = start_namesrv(self.folder, self.ports.namesrv)
        for group in GROUPS[:2]:
            self.start_group(group)
        for group in GROUPS[:2]:
            self.wait_for(group)
        self.mqadmin(f"createUser -c {CLUSTER} -u {USER} -p", PASSWORD)
        names = f"Topic:{USER}*,Group:{USER}*"
        self.mqadmin(f"createAcl -c {CLUSTER} -s User:{USER} -r {names} -a Pub,Sub -d Allow")

    def stop(self) -> None:
        for child in self.children.values():
            child.kill()

    def start_group(self, group: str, *more: str) -> None:
        for member in range(self.size):
            self.restart(group, member, *more)

    def stop_group(self, group: str) -> None:
        for member in range(self.size):
            self.children[f"{group}{member}"].kill()

    def restart(self, group: str, member: int, *more: str) -> None:
        """Kills the member if it runs, and starts it."""
        name, port = f"{group}{member}", self.port(group, member)
        if name in self.children:
            self.children[name].kill()
        peers = (f"n{n}-127.0.0.{n + 1}:{self.port(group, n) + RAFT}" for n in range(self.size))
        settings = SETTINGS | {
            "brokerName": group,
            "namesrvAddr": self.namesrv,
            "listenPort": port,
            "grpcServerPort": port + GRPC,
            "metricsPromExporterPort": port + METRICS,
            "storePathRootDir": self.folder / name,
            "dLegerGroup": group,
            "dLegerPeers": ";".join(peers),
            "dLegerSelfId": f"n{member}",
        }
        lines = [*(f"{key}={value}" for key, value in settings.items()), *SOON, *more]
        config = self.folder / f"{name}.conf"
        config.write_text("\n".join(lines) + "\n", encoding="utf-8")
        self.starts += 1
        log = self.folder / f"{name}.{self.starts}.log"
        self.children[name] = Child(name, [*self.tool("mqbroker"), "-c", config], log)

    def wait_for(self, group: str) -> int:
        """Waits until all members are registered, and returns the leader."""

        def leader() -> str | None:
            found = remoting.members(self.namesrv, group)
            return found.get(0) if len(found) == self.size else None

        address = wait_until(leader, PATIENCE, f"group {group} to register")
        return [self.address(group, n) for n in range(self.size)].index(address)

    def fail_over(self, group: str) -> None:
        self.restart(group, self.wait_for(group))

    def tool(self, name: str) -> list[object]:
        login = (f"RAFTMQ_ACCESS_KEY={ADMIN.user}", f"RAFTMQ_SECRET_KEY={ADMIN.password}")
        return ["env", *login, binaries() / name]

    def command(self, line: str, *more: str) -> list[object]:
        return [*self.tool("mqadmin"), *line.split(), *more, "-n", self.namesrv]

    def mqadmin(self, line: str, *more: str, fails: str = "") -> str:
        """With `fails`, the command has to fail and print that text."""
        done = run(self.command(line, *more), seconds=3 * PATIENCE)
        is_expected = bool(done.returncode) == bool(fails) and fails in done.stdout
        check(is_expected, f"mqadmin {line} exited with {done.returncode}:\n{done.stdout}")
        return str(done.stdout)

    def json(self, line: str) -> Any:
        return json.loads(self.mqadmin(line, "--json"))

    def begin(self, line: str) -> Child:
        self.starts += 1
        return Child("mqadmin", self.command(line), self.folder / f"mqadmin.{self.starts}.log")
