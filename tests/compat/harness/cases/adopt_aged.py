"""The manual's adoption and way back, for a source with a past. ADOPT_SEED shifts the seeds."""

import functools
import json
import os
import random
import re
from pathlib import Path

from .. import remoting
from ..adoption.aged import SEGMENT, Aging, History, consume, send
from ..adoption.site import KINDS, Site
from ..clusters import GROUP, MEMBERS, StockCluster
from ..process import Failure, check, wait_until
from ..registry import JAVA, Context, plain_case
from .move import storetool

VERSIONS = ("4.5.2", "4.8.0", "4.9.7", "5.5.0")
GET_BROKER_RUNTIME_INFO = 28
SOON = ("-w", "0", "--timeoutSeconds", "90")


def apply_remedies(site: Site) -> None:
    """Each issue of the check names a command, which works and resolves it."""
    for _ in range(3):
        try:
            site.adopt()
        except Failure:
            issues = site.adopt(succeeds=False)["issues"]
        else:
            return
        for issue in issues:
            command = issue["text"].partition("; run ")[2]
            check(command, f"this issue names no command: {issue}")
            site.mqadmin(*command.replace("MASTER", site.master_address()).split())
    raise Failure(f"the remedies have left {issues}")


def lose_tail(history: History) -> None:
    """The source fails over in the shadow, and loses messages that were copied already."""
    site, place = history.site, history.used()[0]
    history.sync_slave()
    send(history.broker, place, "lost with the master")
    history.settle()
    site.adopt("--verify")
    history.promote_slave()
    site.old.start_one("n0")
    history.add(place)

    def is_noticed() -> bool:
        return "--recopy" in str(site.mqadmin("adoptBroker", "--json"))

    wait_until(is_noticed, 60, "the loss to be reported", 0.5)
    site.adopt("--to", "shadow", "--recopy", *SOON)

    def has_statistics() -> bool:
        """RocketMQ 4 rejects the request until its first sample, a second after its start."""
        try:
            for broker in history.addresses():
                remoting.exchange(broker, GET_BROKER_RUNTIME_INFO, {}, b"", 30)
        except remoting.RemoteError:
            return False
        return True

    wait_until(has_statistics, 30, "the restarted broker's statistics")


def check_doctor(text: str) -> None:
    """A healthy old broker is no problem, although it ignores unknown requests."""
    found = re.findall(r"problem: .*?id: (\w+)", text, re.S)
    check(set(found) <= {"consumers_offline"}, f"doctor has false alarms: {text}")
    check("adoption_unfinished" in text and "group_is_rocketmq" in text, f"doctor says {text}")


def replace_nameserver(site: Site) -> None:
    site.nameserver.kill()
    (site.work / "kvConfig.json").unlink()
    site.start_nameserver()
    wait_until(lambda: "draining" in site.mqadmin("adoptBroker"), 60, "the adoption's entry", 1)


def way_back(site: Site, master: str) -> None:
    """The old broker's config file is as the seal has left it."""
    old = site.old
    for member in site.members.values():
        member.kill()
    last = {it: storetool("marks", site.work / it, "--json")["lastEntry"] for it in MEMBERS}
    newest = max(MEMBERS, key=lambda it: [int(part) for part in last[it].split("-")])
    exported, sealed = site.work / "exported", old.folder / f"conf/{master}.conf"
    site.env |= {
        "CONF": str(site.work / f"conf/{newest}.conf"),
        "PEERS": ",".join(f"{it}={last[it]}" for it in MEMBERS if it != newest),
        "OLD_CONF": str(sealed),
        "DIR": str(exported),
    }
    site.manual("The way back")
    checking = "checkExport", "-f", str(exported / "export.json")
    check("no master" in site.mqadmin(*checking, succeeds=False), "a stopped broker has passed")
    address = f"127.0.0.1:{old.ports.broker[master]}"

    def start(config: Path) -> None:
        old.stop_one(master)
        old.start_one(master, config)
        wait_until(lambda: remoting.members(site.namesrv, GROUP).get(0) == address, 90, "a route")

    if isinstance(old, Aging):
        start(sealed)
        found = site.mqadmin(*checking, "--json", succeeds=False)
        check("ends at offset" in found, f"the old store has passed: {found}")
    start(exported / "broker-0.conf")
    site.manual("The way back", block=1)


def aged(version: str, seed: int, ctx: Context) -> None:
    seed += int(os.environ.get("ADOPT_SEED", "0"))
    failover = random.Random(f"{version} {seed}").choice((None, None, "before", "shadow"))
    site = Site(ctx.work, Aging)
    old = site.old
    assert isinstance(old, Aging)
    old.version, old.members = version, MEMBERS[: 2 if failover else 1]
    site.settings += ("recallMessageEnable=true",)
    small = f"mappedFileSizeCommitLog={SEGMENT}", "maxHashSlotNum=1000", "maxIndexNum=10000"
    old.settings = (*old.settings, *small, "recallMessageEnable=true")
    with site:
        history = History(site, f"history {version} {seed}")
        events = history.age()
        print(f"      {ctx.work.name}: {json.dumps(events)}, failover: {failover}", flush=True)
        history.set_queues("later", 1)
        del history.writable["later"]
        if failover == "before":
            history.sync_slave()
            history.promote_slave()
        apply_remedies(site)
        site.start_group()
        site.manual(2, *SOON)
        if failover == "shadow":
            lose_tail(history)
        diagnosis = site.mqadmin("doctor", succeeds=None)
        owed, pending = history.owed(), history.schedule()
        site.manual(3, *SOON)
        if history.random.random() < 0.3:
            replace_nameserver(site)
        site.manual(4, *SOON)
        site.adopt("--verify")
        old.stop_in_order()

        def check_all() -> None:
            history.compare(owed)
            got = consume(history.broker, ("later", 0), 0, f"new{history.body()[9:-1]}")
            check(sorted(got) == sorted(filter(pending.get, pending)), f"{got} of {pending} came")
            for topic, count in history.writable.items():
                for queue in range(count):
                    history.add((topic, queue))

        history.broker = site.addresses[site.leader()]
        check_all()
        way_back(site, old.master)
        history.broker = site.master_address()
        check_all()
        check_doctor(diagnosis)


def replicated(kind: type[StockCluster], ctx: Context) -> None:
    """The config file of a broker in DLedger or Controller mode becomes that of a master."""
    with Site(ctx.work, kind) as site:
        place, master = ("orders", 0), site.master()
        site.create_topic(place[0], 1)
        send(site.master_address(), place, "<message 0>")
        site.start_group()
        site.adopt("--to", "finish", *SOON)
        site.old.stop_in_order()
        send(site.addresses[site.leader()], place, "<message 1>")
        way_back(site, master)
        got = consume(site.master_address(), place, 0, "newcomer")
        check(got == ["<message 0>", "<message 1>"], f"RocketMQ serves {got}")


for mode in "dledger", "controller":
    register = plain_case(f"adopt/way-back-{mode}", JAVA, False, "ours", 60, True)
    register(functools.partial(replicated, KINDS[mode]))
plain_case("adopt/aged-short", JAVA, False, "ours", 60)(functools.partial(aged, "4.8.0", 0))
for release in VERSIONS:
    for number in range(1, 6):
        register = plain_case(f"adopt/aged-{release}-{number}", JAVA, False, "ours", 60, True)
        register(functools.partial(aged, release, number))
