"""Topic links with published clients on both sides: from RocketMQ, and between secured clusters."""

import dataclasses
import json
import os
import re
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from ..clusters import CLUSTER, SOON, UNHURRIED, OurCluster
from ..java import TOOLS_LOGBACK, Jars
from ..paths import PROJECT, binaries, cached
from ..process import check, free_port_base, run, wait_until
from ..registry import JAVA, Context, plain_case
from ..security.clients import GO_CLIENT, JAVA_CLIENT, require_bodies, signed_in
from ..security.cluster import PASSWORD, SecureCluster, require_no_leak
from ..v5.clients import PYTHON_SDK
from ..v5.driver import PATIENCE, Record, bodies
from ..v5.features import require_exactly
from ..v5.session import Session
from .move import StockBroker

TOPIC = "orders"
COMPRESSED_SIZE = 5000
LINK = ("-c", CLUSTER, "-l", "old")
TOOLS = (*JAVA, "go", "pip3")


class ServerJars(Jars):
    """Has no drivers."""

    def fetch(self) -> None:
        cached(self.lib, self._copy_jars)


class OldBroker(StockBroker):
    """RocketMQ 4, whose servers need logging configs in their homes."""

    version = "4.9.7"

    def start(self) -> None:
        self.jars = ServerJars(f"servers-{self.version}")
        for name, kind in (("namesrv", "namesrv"), ("n0", "broker")):
            conf: Path = self.folder / f"{name}.home/conf"
            conf.mkdir(parents=True)
            (conf / f"logback_{kind}.xml").write_text(TOOLS_LOGBACK, encoding="utf-8")
        super().start()


def on_topic(s: Session) -> Session:
    return dataclasses.replace(s, name=TOPIC)


def status(s: Session) -> list[dict[str, Any]]:
    return list(json.loads(s.admin("linkStatus", *LINK, "--json")))


def wait_for_total(s: Session, field: str, total: int) -> None:
    def has_it() -> bool:
        return bool(sum(part[field] for part in status(s)) == total)

    wait_until(has_it, PATIENCE, f"the link to report {field} = {total}", 0.3)


def send_each_kind(s: Session) -> list[Record]:
    producer, transactional = s.producer(), s.producer(transactional=True)
    transactional.send("rolled-back", transaction="rollback")
    return [
        *(producer.send(f"m{n}") for n in range(150)),
        # The client compresses it, so its stored body is binary.
        producer.send("large", size=COMPRESSED_SIZE),
        producer.send("delayed", level=1),
        transactional.send("committed", transaction="commit"),
    ]


def run_manual(source: Session, destination: Session, nth: int) -> None:
    text = (PROJECT / "docs/migration.md").read_text(encoding="utf-8")
    blocks = re.findall(r"```sh\n(.*?)```", text.split("\n## Moving with a link\n")[1], re.S)
    env = {"PATH": f"{binaries()}:{os.environ['PATH']}", "CLUSTER": CLUSTER}
    env |= {"OLD_NAMESRV": source.ctx.namesrv, "NAMESRV_ADDR": destination.ctx.namesrv}
    env |= {"TOPIC": TOPIC, "GROUP": "moved"}
    done = run(["bash", "-euo", "pipefail", "-c", blocks[nth]], env=env)
    check(done.returncode == 0, f"{blocks[nth]} failed:\n{done.stdout}")


def from_rocketmq(ctx: Context, kind: type[StockBroker]) -> None:
    """Two destination groups share the link. Both sides are killed, and then the manual's cutover
    moves a consumer group."""
    old = kind(ctx.work / "old", settings=(*UNHURRIED, *SOON))
    new = OurCluster(ctx.work / "new", free_port_base(range(200)), groups=2, endpoint=True)
    there, here = (dataclasses.replace(ctx, cluster=it, work=it.folder) for it in (old, new))
    with ExitStack() as stack:
        stack.enter_context(old)
        stack.callback(old.kill, "n0")
        stack.enter_context(new)
        source = on_topic(stack.enter_context(signed_in(there, JAVA_CLIENT, None)))
        sdks = (JAVA_CLIENT, GO_CLIENT, PYTHON_SDK)
        readers = [on_topic(stack.enter_context(signed_in(here, sdk, None))) for sdk in sdks]
        s = readers[0]
        source.create_topic()
        producer = source.producer()
        sent = [producer.send("history")]
        run_manual(source, s, 0)
        wait_for_total(s, "copied", 1)
        old.kill("n0")
        old.restart("n0")
        wait_until(lambda: source.route(TOPIC), PATIENCE, "the source to register again")
        (killed,) = re.findall(r"killed (n\d)", new.kill_leader())
        sent += send_each_kind(source)
        new.restart(killed)
        wait_for_total(s, "copied", len(sent))
        for nth, reader in enumerate(readers):
            consumer = reader.consumer(reader.kinds[-1], group=f"reader{nth}")
            if reader.sdk is GO_CLIENT:
                # Its driver prints only bodies, and those in full.
                large = "large".ljust(COMPRESSED_SIZE, ".")
                require_bodies(consumer, [large if ":" in it else it for it in bodies(sent)])
            else:
                require_exactly(sent, consumer.consume(sent))
        problems = [it for it in status(s) if it.get("error") or it["skipped"] or not it["copied"]]
        check(not problems, f"the link reports {problems}")

        run_manual(source, s, 1)
        fresh = [s.producer().send("fresh")]
        got = s.consumer("push", group="moved").consume(fresh)
        check(bodies(got) == ["fresh"], f"the moved group got {bodies(got)}")


@plain_case("links/rocketmq-5", TOOLS, shared=False, only="ours", is_long=True)
def rocketmq_5(ctx: Context) -> None:
    from_rocketmq(ctx, StockBroker)


@plain_case("links/rocketmq-4", TOOLS, shared=False, only="ours", is_long=True)
def rocketmq_4(ctx: Context) -> None:
    from_rocketmq(ctx, OldBroker)


@plain_case("links/secure", ("pip3",), shared=False, only="ours", waits=10)
def secure(ctx: Context) -> None:
    """The source enforces TLS and access control, and nothing shows the link's password."""
    old = SecureCluster(ctx.work / "old", "tls.server.mode=enforcing")
    new = SecureCluster(ctx.work / "new")
    there, here = (dataclasses.replace(ctx, cluster=it, work=it.folder) for it in (old, new))
    with old, ExitStack() as stack:
        # With the same authority, each cluster trusts the other's certificates.
        new.security.mkdir(parents=True)
        run(["cp", "-p", old.ca, old.security / "ca.key", new.security])
        stack.enter_context(new)
        for cluster in (old, new):
            cluster.add_user("shop", TOPIC)
        source = on_topic(stack.enter_context(signed_in(there, PYTHON_SDK, old.ca, "shop")))
        s = on_topic(stack.enter_context(signed_in(here, PYTHON_SDK, new.ca, "shop")))
        source.create_topic("FIFO")
        producer = source.producer()
        sent = [producer.send(f"m{n}", group="g") for n in range(10)]
        old.mqadmin("createUser", "-c", CLUSTER, "-u", "link", "-p", PASSWORD)
        entry = ("-r", f"Topic:{TOPIC},Group:link-old", "-a", "Sub,Get", "-d", "Allow")
        old.mqadmin("createAcl", "-c", CLUSTER, "-s", "User:link", *entry)

        s.admin("updateLink", *LINK, "-f", old.namesrv, "-t", TOPIC, "-u", "link", "-p", "wrong")
        wait_until(lambda: "signature" in str(status(s)), PATIENCE, "the source's rejection", 0.3)
        shown = s.admin("updateLink", *LINK, "-p", PASSWORD, "--json")
        wait_for_total(s, "copied", len(sent))
        got = s.consumer("simple").consume(sent)
        require_exactly(sent, got)
        check(bodies(got) == bodies(sent), f"they arrived as {bodies(got)}")
        # The SDK sends this only to a topic of the source's type.
        s.producer().send("own", group="g")
        check(PASSWORD.split()[0] not in f"{shown}{status(s)}", "a response has the password")
        require_no_leak(new, new.secrets())
