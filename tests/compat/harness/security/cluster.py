"""A cluster of `fast-try.sh start --secure`, and checks that apply to any secured cluster."""

import json
import re
import stat
import urllib.request
from pathlib import Path
from typing import Any

from .. import remoting
from ..clusters import CLUSTER, MEMBERS, SOON, OurCluster
from ..paths import binaries
from ..process import check, free_port_base, run
from ..remoting import Login

# With characters that mean something in config files, JSON and YAML.
PASSWORD = 'pass#word "größe" 7'
# Offset from the port base of the nameserver's metrics; those of the members follow.
METRICS = 50


def read_login(tools_file: Path, ca: Path | None = None) -> Login:
    """The account in a tools.yml that `mqadmin initSecurity` wrote."""
    text = tools_file.read_text(encoding="utf-8")
    fields = dict(re.findall(r"""^(\w+Key): *["']?([^"'\n]+)""", text, re.MULTILINE))
    return Login(fields["accessKey"], fields["secretKey"], ca)


def java_tls_options(ca: Path) -> tuple[str, ...]:
    """With these, Java's remoting client uses TLS and verifies the server."""
    settings = {"enable": "true", "test.mode.enable": "false", "client.authServer": "true"}
    settings |= {"client.trustCertPath": str(ca), "config.file": "/dev/null"}
    return tuple(f"-Dtls.{name}={value}" for name, value in settings.items())


def security_status(address: str, login: Login) -> dict[str, Any]:
    return dict(json.loads(remoting.call(address, remoting.GET_SECURITY_STATUS, login=login)))


class SecureCluster(OurCluster):
    """Has a leader endpoint. `security` is the directory of `mqadmin initSecurity`."""

    start_options: tuple[str, ...] = ("--secure",)

    def __init__(self, work: Path, *settings: str, groups: int = 1) -> None:
        base = free_port_base(range(100 * groups))
        settings = (*SOON, "traceTopicEnable=true", *settings)
        super().__init__(work / "cluster", base, settings, endpoint=True, groups=groups)
        self.security = self.folder / "security"
        self.ca = self.security / "ca.pem"
        self.members = [f"127.0.0.1:{port}" for port in self.ports.broker.values()]

    def start(self) -> None:
        super().start()
        self.admin = read_login(self.security / "admin/conf/tools.yml", self.ca)

    def tool(self, name: str) -> list[object]:
        if not self.admin:
            return super().tool(name)
        script = self.security / "admin/env.sh"
        return ["sh", "-c", '. "$0" && exec "$@"', script, binaries() / name]

    def mqadmin(self, *words: object) -> str:
        done = run([*self.tool("mqadmin"), *words, "-n", self.namesrv])
        check(done.returncode == 0, f"mqadmin {words[0]} failed:\n{done.stdout}")
        return str(done.stdout)

    def add_user(self, name: str, prefix: str) -> None:
        """An ordinary user: Pub and Sub on names that start with `prefix`, and Pub of traces."""
        self.mqadmin("createUser", "-c", CLUSTER, "-u", name, "-p", PASSWORD)
        # A dead-letter queue is a topic like any other.
        resources = f"Topic:{prefix}*,Group:{prefix}*,Topic:%DLQ%{prefix}*"
        entry = ("-r", resources, "-a", "Pub,Sub", "-d", "Allow")
        self.mqadmin("createAcl", "-c", CLUSTER, "-s", f"User:{name}", *entry)
        entry = ("-r", "Topic:RMQ_SYS_TRACE_TOPIC", "-a", "Pub", "-d", "Allow")
        self.mqadmin("createAcl", "-c", CLUSTER, "-s", f"User:{name}", *entry)

    def secrets(self) -> list[str]:
        """Parts of the passwords and private keys that look the same in any quoting."""
        accounts = (self.security / "127.0.0.1/namesrv_acl.yml").read_text(encoding="utf-8")
        found = re.findall(r"""secretKey: *["']?([^"'\n]+)""", accounts)
        check(len(found) == 2, "the nameserver should have accounts for the admin and the brokers")
        keys = [file.read_text().splitlines()[2] for file in self.security.rglob("*.key")]
        return [PASSWORD.split()[0], *found, *keys]


def require_no_leak(cluster: OurCluster, secrets: list[str]) -> None:
    """Stops the cluster, all of which must be running. Nothing that it shows has a secret."""
    shown: dict[str, str] = {}

    def record(*command: object) -> None:
        done = run(list(command))
        name = " ".join(map(str, command))
        # doctor exits with 1 if it has findings.
        check(done.stdout and (done.returncode == 0 or "doctor" in command), f"{name}: {done}")
        shown[name] = done.stdout

    admin, namesrv = cluster.tool("mqadmin"), ("-n", cluster.namesrv)
    record(*admin, "getNamesrvConfig", *namesrv)
    record(*admin, "doctor", *namesrv)
    for port in cluster.ports.broker.values():
        for command in ("getBrokerConfig", "brokerStatus"):
            record(*admin, command, "-b", f"127.0.0.1:{port}", *namesrv)
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for number in range(len(MEMBERS) + 1):
        url = f"http://127.0.0.1:{cluster.ports.base + METRICS + number}/metrics"
        with direct.open(url, timeout=30) as page:
            shown[url] = page.read().decode()
    cluster.stop()

    store = cluster.folder / "node00"
    segment = store / "commitlog" / ("0" * 20)
    record(*cluster.tool("mqbroker"), "-c", cluster.folder / "conf/n0.conf", "-p")
    for form in ((), ("--json",)):
        record(binaries() / "storetool", "verify", store, *form)
        record(binaries() / "storetool", "marks", store, *form)
        record(binaries() / "storetool", "dump", segment, "--records", *form)
    logs = [file for file in (cluster.folder / "logs").rglob("*") if file.is_file()]
    shown |= {str(file): file.read_text(encoding="utf-8", errors="replace") for file in logs}
    for source, text in shown.items():
        for line in text.splitlines():
            check(not any(secret in line for secret in secrets), f"{source} has a secret: {line}")
            check("panicked at" not in line, f"{source}: {line}")
    mode = stat.S_IMODE(store.stat().st_mode)
    check(mode == 0o700, f"the store's mode is {mode:o}")
