"""`mqadmin adoptBroker` against each kind of RocketMQ, while clients of each kind keep working."""

import functools
import time
from concurrent.futures import ThreadPoolExecutor

from ..adoption.site import KINDS, SHOP, Single, Site
from ..adoption.workload import Workload
from ..clusters import GROUP, StockCluster
from ..paths import binaries
from ..process import Child, check, wait_until
from ..registry import JAVA, Context, plain_case
from ..v5.clients import JAVA_SDK
from ..v5.driver import Record, bodies
from ..v5.session import session

PAUSE_MAX_MS = 3000
EAGER = ("-w", "7")


def copy_users(site: Site) -> None:
    """The check names the users that the new group lacks."""
    if site.login and site.is_modern:
        items = [it["item"] for it in site.adopt(succeeds=False)["issues"]]
        check(items == [f"User:{SHOP.user}"], f"the check has found {items}")
        sides = ("-f", site.master_address(), "-t", site.addresses["n0"])
        site.mqadmin("copyUser", *sides, "-u", SHOP.user)
        site.mqadmin("copyAcl", *sides)


def commit_orphan(site: Site, workload: Workload) -> None:
    """A transaction holds the old broker, until a producer that never knew that broker ends it."""
    left = site.adopt("--to", "finish", "--timeoutSeconds", "0", succeeds=False)["awaited"]
    check("transactions" in [it["item"] for it in left], f"the finish waits only for {left}")
    workload.clients.write("heir")


def conclude(site: Site, workload: Workload) -> str:
    compared, status = site.adopt("--verify"), site.adopt()
    check(compared["equal"] > 100 and status["stage"] == "finished", f"{compared}, {status}")
    check(status["strays"] == 0, f"the source has accepted sends after the cut: {status}")
    for name in site.old.members:
        site.old.kill(name)
    workload.wait_for_traffic()
    return f"{workload.check_delivery()}; the cut took {status['pausedMs']} ms"


def smooth(kind: type[StockCluster], is_secure: bool, ctx: Context) -> None:
    """The steps of the manual: no failed send, no long pause, no lost or reordered message."""
    is_short = kind is Single
    with Site(ctx.work, kind, is_secure) as site:
        workload = Workload(site, is_eager=is_short)
        check("adoptBroker=true" in site.manual(1), "the check names no settings")
        site.start_group()
        copy_users(site)
        site.manual(2)
        check(site.old.leader() == site.master(), "the shadow has changed the route")
        site.manual(3, *(EAGER if is_short else ()))
        commit_orphan(site, workload)
        site.manual(4)
        summary, pauses = conclude(site, workload), workload.pauses()
        print(f"      {ctx.work.name}: {summary}; longest pauses in ms: {pauses}", flush=True)
        # The short form shares the machine with other tests, which may stall any process.
        failed = [it for it in workload.failed() if not is_short or "imeout" not in str(it)]
        check(not failed, f"sends have failed: {failed[:3]}")
        check(is_short or max(pauses.values()) <= PAUSE_MAX_MS, f"clients paused for {pauses} ms")


def kills(kind: type[StockCluster], ctx: Context) -> None:
    """The command, our leader and the source's master are killed in each stage."""
    with Site(ctx.work, kind) as site:
        workload = Workload(site, is_eager=True)
        site.start_group()
        members = ";".join(site.addresses.values())
        for stage, goal in ("shadow", "shadow"), ("relaying", "relay"), ("draining", "finish"):
            # RocketMQ's replicas fetch topics and offsets every 10 s.
            time.sleep(12)
            words = ["adoptBroker", "-g", GROUP, "-b", members, "--to", goal, *EAGER]
            log = site.work / f"killed-{goal}.log"
            with Child("mqadmin", [binaries() / "mqadmin", *words], log, site.env):
                wait_until(lambda it=stage, at=log: f"stage {it}" in at.read_text(), 300, stage)
            for fault in site.kill_leader, site.kill_master, site.hang_leader:
                fault()
                workload.wait_for_traffic()
            site.adopt("--to", "shadow", "--recopy")
        commit_orphan(site, workload)
        notes = site.adopt("--to", "finish")["notes"]
        check(not site.is_modern or "failed over" in str(notes), f"no failover is in {notes}")
        print(f"      {ctx.work.name}: {conclude(site, workload)}", flush=True)


@plain_case("adopt/cancel", JAVA, False, "ours", is_long=True, alone=True)
def cancel(ctx: Context) -> None:
    """The routes return to RocketMQ without a failed send, and the new group can be killed."""
    with Site(ctx.work, Single) as site:
        workload = Workload(site, is_eager=True)
        site.start_group()
        site.adopt("--to", "relay", *EAGER)
        check(site.old.leader() is None, "the source still has the route")
        check(site.adopt("--cancel", *EAGER)["stage"] == "waiting", "the adoption continues")
        for member in site.members.values():
            member.kill()
        workload.clients.write("heir")
        workload.wait_for_traffic()
        print(f"      {ctx.work.name}: {workload.check_delivery()}", flush=True)
        check(not workload.failed(), f"sends have failed: {workload.failed()[:3]}")


@plain_case("adopt/grpc", JAVA, False, "ours", is_long=True, alone=True)
def grpc(ctx: Context) -> None:
    """Clients of the 5.x SDK, at RocketMQ's separate proxy and at the group while it relays."""
    with Site(ctx.work, Single) as site, ThreadPoolExecutor() as pool:
        site.old.start()
        site.start_group()
        old = Context(site.old, ctx.work, ctx.scale, ctx.jars)
        s = site.enter_context(session(old, JAVA_SDK, "adopted"))
        s.create_topic("NORMAL")
        for kind in s.kinds:
            s.create_group(kind)
        producers, consumers = [s.producer()], [s.consumer("push")]
        sent: list[Record] = []
        for goal in "relay", "finish":
            running = pool.submit(site.adopt, "--to", goal, "-w", "35")
            while not running.done():
                for producer in producers:
                    sent.append(producer.send(f"m{len(sent)}"))
                time.sleep(0.2)
            running.result()
            if goal == "relay":
                ours = f"127.0.0.1:{site.ports.broker['n1'] + 2}"
                producers.append(s.producer(endpoint=ours))
                consumers.append(s.consumer("simple", endpoint=ours))
                # Only the old broker knows that these lack their ack at the cut.
                holder = s.consumer("simple")
                held = wait_until(functools.partial(holder.receive, 70), 60, "a message")
        site.old.kill("n0")
        sent += [producer.send(f"last{nth}") for nth, producer in enumerate(producers)]
        repeated = [len(it.consume(sent)) - len(set(bodies(it.got))) for it in consumers]
        print(f"      adopt-grpc: {len(sent)} sent, {len(held)} held, {repeated} duplicates")


plain_case("adopt/plain", JAVA, False, "ours", 60)(functools.partial(smooth, Single, False))
for label, setup in KINDS.items():
    for suffix, action in (
        ("", functools.partial(smooth, setup, False)),
        ("-acl", functools.partial(smooth, setup, True)),
        ("-kills", functools.partial(kills, setup)),
    ):
        plain_case(f"adopt/{label}{suffix}", JAVA, False, "ours", is_long=True, alone=True)(action)
