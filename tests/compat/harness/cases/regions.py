"""The runbook of docs/regions.md on a secured cluster, while published clients use it."""

import dataclasses
import json
import os
import re
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from ..clusters import CLUSTER
from ..paths import PROJECT, binaries
from ..process import Failure, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from ..security.clients import GO_CLIENT, JAVA_CLIENT, signed_in
from ..security.cluster import SecureCluster
from ..v5.clients import PYTHON_SDK
from ..v5.driver import PATIENCE, Client, Record, bodies

TOPIC = "orders"
EAST = ("n0", "n1", "n2")
SWITCH, FORECAST, TAKE_OVER, LIST, SEND, REJOIN = range(6)


class TwoRegions(SecureCluster):
    start_options = ("--secure", "--regions", "2")

    def cut(self, is_cut: bool) -> None:
        self._fast_try("cut-regions" if is_cut else "restore-regions")

    def runbook(self, step: int, region: str = "", east: str = "n0", wait: str = "2") -> str:
        """An empty `wait` is that of the manual."""
        text = (PROJECT / "docs/regions.md").read_text(encoding="utf-8")
        block = re.findall(r"```sh\n(.*?)```", text.split("\n## Runbook\n")[1], re.S)[step]
        env = {"PATH": f"{binaries()}:{os.environ['PATH']}", "NAMESRV_ADDR": self.namesrv}
        env |= {"CLUSTER": CLUSTER, "REGION": region, "WAIT": wait}
        env |= {"WEST_CONF": f"{self.folder}/conf/n3.conf"}
        env |= {"EAST_CONF": f"{self.folder}/conf/{east}.conf"}
        script = f". '{self.security}/admin/env.sh'\n{block}"
        done = run(["bash", "-eo", "pipefail", "-c", script], seconds=300, env=env)
        check(done.returncode == 0, f"{block} failed:\n{done.stdout}")
        return str(done.stdout)

    def wait_for_standby(self, region: str) -> None:
        def follows(member: dict[str, Any]) -> bool:
            is_close = member["isStandby"] and member["lagMs"] < 900
            return bool(member["region"] != region or is_close)

        def is_current() -> bool:
            try:
                (group,) = json.loads(self.mqadmin("regionStatus", "--json"))
                return all(map(follows, group["members"]))
            except (Failure, TypeError, ValueError):
                return False

        wait_until(is_current, 2 * PATIENCE, f"a current standby in {region}", 0.2)

    def is_fenced(self, member: str) -> bool:
        url = f"http://127.0.0.1:{self.ports.metrics[member]}/metrics"
        with urllib.request.urlopen(url, timeout=PATIENCE) as page:
            return bool(re.search(r"^raftmq_fenced\S* 1$", page.read().decode(), re.M))


@contextmanager
def sending(producers: list[Client], sent: list[Record]) -> Iterator[None]:
    """Fails if a send does."""
    stop, failures = threading.Event(), []

    def work() -> None:
        try:
            while not stop.wait(0.03):
                sent.extend(producer.send(f"m{len(sent)}") for producer in producers)
        except Failure as failure:
            failures.append(failure)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    check(not failures, f"a send failed: {failures}")


def lose_east(cluster: TwoRegions, producer: Client, consumer: Client) -> list[Record]:
    """Returns what the east has acknowledged, and the consumer has read, after the cut."""
    cluster.cut(True)
    lost = [producer.send(f"lost{n}") for n in range(20)]
    consumer.consume(lost)
    time.sleep(1)
    shown = cluster.runbook(FORECAST)
    check("nothing was changed" in shown and " s ago" in shown, shown)
    check("west has taken over" in cluster.runbook(TAKE_OVER), "no takeover")
    check("nothing to do" in cluster.runbook(TAKE_OVER), "a second takeover")
    cluster.cut(False)
    wait_until(lambda: sum(map(cluster.is_fenced, EAST)) == 3, PATIENCE, "the east's fence")
    said = run([*cluster.tool("mqadmin"), "doctor", "-n", cluster.namesrv]).stdout
    check("storetool salvage" in said, f"doctor does not name the remedy:\n{said}")
    return lost


def recover_east(cluster: TwoRegions, count: int) -> None:
    for member in EAST:
        cluster.kill(member)
    check(f"found {count} message(s)" in cluster.runbook(LIST), "the salvage is incomplete")
    cluster.runbook(SEND)
    for member in EAST:
        cluster.runbook(REJOIN, east=member)
        cluster.restart(member)
    cluster.wait_for_standby("east")


@plain_case("regions/runbook", (*JAVA, "go", "pip3"), shared=False, only="ours", waits=25)
def runbook(ctx: Context) -> None:
    cluster = TwoRegions(ctx.work, "tls.server.mode=permissive")
    ctx = dataclasses.replace(ctx, cluster=cluster, work=cluster.folder)
    with cluster, ExitStack() as stack:
        cluster.add_user("shop", TOPIC)
        sdks = (JAVA_CLIENT, GO_CLIENT, PYTHON_SDK)
        java, go, grpc = (
            dataclasses.replace(stack.enter_context(signed_in(ctx, sdk, None, "shop")), name=TOPIC)
            for sdk in sdks
        )
        java.create_topic()
        producer, consumer = java.producer(), java.consumer("push")
        cluster.wait_for_standby("west")

        # The Go client polls routes every 30 s, which this test does not wait for.
        sent = [go.producer().send("go"), producer.send("timer", level=2)]
        with sending([producer], sent):
            cluster.runbook(SWITCH, "west")
            cluster.runbook(SWITCH, "east")
        got = bodies(consumer.consume(sent))
        check(sorted(got) == sorted(bodies(sent)), f"sent {len(sent)}, got {len(got)}")
        cluster.wait_for_standby("west")

        lost = lose_east(cluster, producer, consumer)
        # These get the offsets of the lost ones, which the consumer has passed.
        fresh = [wait_until(lambda: attempt(producer), PATIENCE, "a send to the west", 0.2)]
        fresh += [producer.send(f"fresh{n}") for n in range(30)]
        consumer.consume(fresh)
        recover_east(cluster, len(lost))
        cluster.runbook(SWITCH, "east")

        everything = [*sent, *lost, *fresh]
        stored = grpc.consumer("simple").consume(everything)
        check(sorted(bodies(stored)) == sorted(bodies(everything)), "a message is stored twice")
        ids = {record["body"]: record["id"] for record in stored}
        check(all(ids[it["body"]] == it["id"] for it in lost), "the salvage has changed an ID")


def attempt(producer: Client) -> Record | None:
    try:
        return producer.send("first")
    except Failure:
        return None
