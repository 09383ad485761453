"""The chart's `security` values, with the commands of docs/kubernetes.md."""

import contextlib
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from .. import remoting
from ..paths import binaries
from ..process import check
from ..remoting import Login
from ..security.clients import JAVA_CLIENT
from ..security.cluster import PASSWORD, java_tls_options, read_login, security_status
from ..v5.driver import Client, Record
from .control_plane import NAMESPACE
from .nodes.cluster import NodeRelease
from .release import NAME, NAMESRV, TOPIC, Release, members
from .tools import Json, must, rejected

HOST = f"{NAME}-grpc.{NAMESPACE}.svc"
BROKERS = [f"{pod}.{NAMESPACE}.svc:10911" for pod in members("a")]
NAMESERVERS = [f"{pod}.{NAMESPACE}.svc:9876" for pod in members("namesrv")]
ACCOUNT = "accounts:\n- accessKey: old-application\n  secretKey: {}\n"


def security(tls: str, raft: str, access: str = "") -> Json:
    secrets = {"credentialsSecret": "access", "namesrvAclSecret": "access", "aclSecret": "acl"}
    return {
        "tls": {"secret": "tls", "mode": tls},
        "raftTls": {"secret": "raft-tls", "mode": raft},
        "access": {**secrets, "mode": access} if access else {},
    }


def apply_secrets(release: Release, directory: Path, account_secret: str, *options: str) -> None:
    """Creates or replaces the Secrets."""
    servers = ",".join(address.partition(":")[0] for address in BROKERS + NAMESERVERS)
    names = ("--hosts", HOST, "--alt-names", servers)
    must(binaries() / "mqadmin", "initSecurity", "-d", directory, *names, *options)
    host, accounts = directory / HOST, release.work / "plain_acl.yml"
    accounts.write_text(ACCOUNT.format(account_secret))
    tools_file = directory / "admin/conf/tools.yml"
    secrets: dict[str, list[object]] = {
        "access": [host / "broker.conf", host / "namesrv_acl.yml", tools_file],
        "acl": [accounts],
    }
    for name, stem, ca in (("tls", "server", "ca"), ("raft-tls", "raft", "raft-ca")):
        files = {"tls.crt": f"{stem}.pem", "tls.key": f"{stem}.key", "ca.crt": f"{ca}.pem"}
        secrets[name] = [f"{key}={host / file}" for key, file in files.items()]
    for name, sources in secrets.items():
        kind = "kubernetes.io/tls" if name.endswith("tls") else "Opaque"
        words = [f"--type={kind}", *(f"--from-file={source}" for source in sources)]
        manifest = release.work / "secret.yaml"
        dry_run = ("--dry-run=client", "--output=yaml")
        manifest.write_text(release.kubectl("create", "secret", "generic", name, *words, *dry_run))
        release.kubectl("apply", "-f", manifest)


@contextlib.contextmanager
def sending(release: Release, name: str, ca: Path | None = None) -> Iterator[None]:
    """A Java producer with the default timeout and retries, none of whose sends may fail."""
    env = {"JAVA_TOOL_OPTIONS": " ".join(java_tls_options(ca))} if ca else {}
    login = {"user": "shop", "password": PASSWORD}
    sent: list[Record] = []
    stop = threading.Event()
    driver = JAVA_CLIENT.start(release.work / name, NAMESRV, env)
    with driver, ThreadPoolExecutor() as pool:
        # The first request of a JVM takes long.
        Client(driver, "producer", TOPIC, **login).send("first")
        producer = Client(driver, "producer", TOPIC, timeout=3, **login)

        def keep_sending() -> None:
            while not stop.wait(0.05):
                sent.append(producer.send(f"{name}-{len(sent)}"))

        task = pool.submit(keep_sending)
        try:
            yield
        finally:
            stop.set()
        task.result()
        Client(driver, "push", TOPIC, group=f"{TOPIC}-{name}", **login).consume(sent)
    print(f"{name}: {len(sent)} sent, none failed")


def certificates(ca: Path) -> list[bytes]:
    """What each server presents now."""
    found = []
    for address in BROKERS + NAMESERVERS:
        with remoting.connect(address, 10, ca) as connection:
            found.append(connection.getpeercert(binary_form=True))  # type: ignore[attr-defined]
    return found


def is_accepted(address: str, login: Login) -> bool:
    with contextlib.suppress(remoting.RemoteError):
        security_status(address, login)
        return True
    return False


def require_enforced(release: Release, admin: Login) -> None:
    for address in BROKERS + NAMESERVERS:
        status = security_status(address, admin)
        raft = "enforcing" if address in BROKERS else ""
        modes = [status[field] for field in ("access", "tlsMode", "raftTlsMode")]
        check(modes == ["enforce", "enforcing", raft], f"{address}: {status}")
        check(not is_accepted(address, Login(admin.user, "wrong", admin.ca)), f"{address} is open")
    must(*release.tools.helm, "test", NAME, seconds=330)


def secure(release: NodeRelease) -> None:
    """Secures a running release, rotates its Secrets, and installs a secured one from scratch."""
    directory = release.work / "security"
    ca = directory / "ca.pem"
    release.values["broker"]["config"]["shutdownForwardMs"] = 2000
    release.values["namesrv"] = {"config": {"waitSecondsForService": 5}}
    release.apply()
    release.admin("updateTopic", "-c", "DefaultCluster", "-t", TOPIC)
    apply_secrets(release, directory, "first-secret")
    admin = read_login(directory / "admin/conf/tools.yml", ca)
    final = security("enforcing", "enforcing", "enforce")
    rejected("one step at a time", *release.upgrade_command(security=final))

    with sending(release, "plaintext"):
        for step in (
            security("permissive", "permissive"),
            security("preferred", "preferred"),
            security("preferred", "enforcing", "audit"),
        ):
            release.values["security"] = step
            release.apply()
    release.admin("createUser", "-c", "DefaultCluster", "-u", "shop", "-p", PASSWORD)
    entry = ("-r", f"Topic:{TOPIC},Group:{TOPIC}-*", "-a", "Pub,Sub", "-d", "Allow")
    release.admin("createAcl", "-c", "DefaultCluster", "-s", "User:shop", *entry)
    with sending(release, "encrypted", ca):
        release.values["security"] = final
        release.apply()
        require_enforced(release, admin)

        before, pods = set(certificates(ca)), release.uids()
        old, new = (Login("old-application", f"{nth}-secret", ca) for nth in ("first", "second"))
        check(all(is_accepted(at, old) for at in BROKERS), "the ACL 1.0 account is unknown")
        apply_secrets(release, directory, new.password, "--renew")
        release.wait(lambda: before.isdisjoint(certificates(ca)), "the renewed certificates")
        for address in BROKERS:
            release.wait(partial(is_accepted, address, new), f"the new secret at {address}")
            check(not is_accepted(address, old), f"{address} accepts the old secret")
        restarted = [name for name in pods if release.restarts(name)]
        check(pods == release.uids() and not restarted, "the rotation restarted pods")

    accounts = (directory / HOST / "namesrv_acl.yml").read_text()
    secrets = [*re.findall(r"""secretKey: *["']?([^"'\n]+)""", accounts), new.password]
    shown = must(*release.tools.helm, "get", "all", NAME)
    shown += release.kubectl("get", "configmaps,pods,statefulsets", "--output=yaml")
    shown += must("ps", "-eww", "-o", "args")
    shown += release.logs()
    check(not any(secret in shown for secret in secrets), "a manifest or a log has a secret")

    release.kubectl("delete", "pod", f"{NAME}-test")
    release.uninstall()
    release.kubectl("delete", "pvc", "--all")
    release.apply()
    require_enforced(release, admin)
