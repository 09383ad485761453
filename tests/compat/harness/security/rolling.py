"""Secures a running group member by member, with the steps of docs/security.md."""

import contextlib
import dataclasses
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from ..clusters import MEMBERS, OurCluster
from ..process import check, wait_until
from ..registry import Context
from ..v5.driver import PATIENCE, Record
from ..v5.failover import wait_until_voting
from ..v5.session import Session
from .clients import JAVA_CLIENT, require_rejected, signed_in, topic_prefix
from .cluster import SecureCluster, read_login, require_no_leak, security_status


@contextlib.contextmanager
def application(s: Session) -> Iterator[list[Record]]:
    """Sends with Java's default timeout and retries. No send may fail, and all must arrive."""
    # The first request of a JVM takes long.
    s.producer().send("first")
    producer, consumer = s.producer(timeout=3), s.consumer("push")
    sent: list[Record] = []
    stop = threading.Event()

    def keep_sending() -> None:
        while not stop.wait(0.03):
            sent.append(producer.send(f"{producer.name}-{s.options.get('user')}-{len(sent)}"))

    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(keep_sending)
        try:
            wait_until(lambda: sent or sending.done(), PATIENCE, "the first send")
            yield sent
        finally:
            stop.set()
        sending.result()
    consumer.consume(sent)
    consumer.call("close")
    producer.call("close")


def set_keys(cluster: SecureCluster, name: str, *lines: str) -> None:
    """Replaces or adds lines in the config file of a server, and restarts it."""
    file = cluster.folder / "conf" / f"{name}.conf"
    merged = [*file.read_text(encoding="utf-8").splitlines(), *lines]
    by_key = {line.partition("=")[0]: line for line in merged}
    file.write_text("\n".join(by_key.values()) + "\n", encoding="utf-8")
    cluster.restart(name)


def rolling(ctx: Context) -> None:
    # By default, each restart would take half a minute.
    cluster = SecureCluster(ctx.work, "shutdownForwardMs=2000")
    cluster.start_options = ()
    ctx = dataclasses.replace(ctx, cluster=cluster)

    def generated(name: str) -> list[str]:
        return (cluster.security / "127.0.0.1" / name).read_text(encoding="utf-8").splitlines()

    def roll(s: Session, *lines: str) -> None:
        for member in MEMBERS:
            set_keys(cluster, member, *lines)
            wait_until_voting(s)

    def restart_namesrv(s: Session, *lines: str) -> None:
        set_keys(cluster, "namesrv", *lines)
        wait_until(lambda: s.route(s.name), PATIENCE, "the brokers to register again")

    def statuses(field: str) -> list[object]:
        return [security_status(at, admin)[field] for at in (*cluster.members, cluster.namesrv)]

    def audit_is_quiet() -> bool:
        before = statuses("wouldReject")
        time.sleep(3)
        return statuses("wouldReject") == before

    with contextlib.ExitStack() as stack:
        stack.callback(cluster.stop)
        OurCluster.start(cluster)
        old = stack.enter_context(signed_in(ctx, JAVA_CLIENT, None))
        old.create_topic()
        with contextlib.ExitStack() as unsigned:
            before = unsigned.enter_context(application(old))
            command = ("initSecurity", "-d", cluster.security, "--hosts", "127.0.0.1")
            cluster.mqadmin(*command)
            admin = read_login(cluster.security / "admin/conf/tools.yml", cluster.ca)

            # Brokers verify the nameserver's certificate, so it comes first.
            restart_namesrv(old, *generated("namesrv.conf"), "accessAuditOnly=true")
            # Passwords must not cross the Raft port in plaintext, so users come after its TLS.
            lines = generated("broker.conf")
            access = [line for line in lines if line.startswith(("auth", "init", "inner"))]
            roll(old, *(line for line in lines if line not in access), "raftTlsMode=permissive")
            roll(old, "raftTlsMode=preferred")
            roll(old, "raftTlsMode=enforcing", *access, "accessAuditOnly=true")
            cluster.admin = admin
            check(statuses("access") == ["audit"] * 4, f"the modes are {statuses('access')}")
            check(not audit_is_quiet(), "audit mode does not count the unsigned application")

            cluster.add_user("shop", topic_prefix(JAVA_CLIENT))
            new = stack.enter_context(signed_in(ctx, JAVA_CLIENT, cluster.ca, "shop"))
            with application(dataclasses.replace(new, name=f"{new.name}-moved")) as after:
                unsigned.close()
                old.driver.kill()
                wait_until(audit_is_quiet, PATIENCE, "audit mode to count nothing", 0)
                is_encrypted = partial(statuses, "plainConnections")
                wait_until(lambda: is_encrypted()[:3] == [0] * 3, PATIENCE, "only TLS connections")

                roll(new, "accessAuditOnly=false", "tls.server.mode=enforcing")
                restart_namesrv(new, "accessAuditOnly=false")
                count = len(after)
        check(statuses("access") == ["enforce"] * 4, f"the modes are {statuses('access')}")
        check(statuses("raftTlsMode")[:3] == ["enforcing"] * 3, "the Raft port accepts plaintext")
        require_rejected(dataclasses.replace(new, options={}), "missing")
        print(f"      security/rolling: 14 restarts, {len(before) + count} sends, none failed")
        new.driver.kill()
        require_no_leak(cluster, cluster.secrets())
