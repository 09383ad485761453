"""Runs `Workload.java`, and judges what its clients saw."""

import itertools
import re

from ..java import Jars
from ..process import Failure, check, wait_until
from .site import SHOP, Site

Record = dict[str, str]
LATER_MS = 12_000
PATIENCE = 150


class Workload:
    """With `is_eager`, the clients follow a new route within 6 s instead of 60 s."""

    def __init__(self, site: Site, is_eager: bool) -> None:
        self.site = site
        own = ["transactions", "delayed", "failing", *(["timers", "popped"] * site.is_modern)]
        self.topics = dict.fromkeys(("orderly", "broadcast", "own"), "ordered")
        self.topics |= {topic: topic for topic in own}
        self._prepare()
        options = ["--eager", str(is_eager), "--modern", str(site.is_modern)]
        if site.login:
            options += ["--user", SHOP.user, "--password", SHOP.password]
        jars = Jars("5.5.0" if site.is_modern else "4.9.8")
        jars.fetch()
        self.clients = site.enter_context(jars.start("Workload", options, site.work, site.namesrv))
        self.wait_for_traffic()
        self.since = int(self.clients.of("sent")[-1]["at"])

    def _prepare(self) -> None:
        site = self.site
        for topic in {*self.topics.values(), "%RETRY%failing"}:
            site.create_topic(topic, 1 if "%" in topic else 4)
        # RocketMQ replicates no users.
        for name in site.old.members if site.is_modern else ():
            broker = ("-b", f"127.0.0.1:{site.old.ports.broker[name]}")
            if site.login:
                site.mqadmin("createUser", *broker, "-u", SHOP.user, "-p", SHOP.password)
                rights = ("-r", "Topic:*,Group:*", "-a", "Pub,Sub,Get", "-d", "Allow")
                site.mqadmin("createAcl", *broker, "-s", f"User:{SHOP.user}", *rights)
        if site.is_modern:
            master = ("-b", site.master_address(), "-g", "popped")
            site.mqadmin("updateSubGroup", *master)
            site.mqadmin("setConsumeMode", *master, "-t", "popped", "-m", "POP")

    def sent(self, topic: str) -> list[Record]:
        records = self.clients.of("sent")
        return [it for it in records if it["topic"] == topic and it["status"] == "SEND_OK"]

    def got(self, group: str) -> list[Record]:
        return [it for it in self.clients.of("got") if it["group"] == group]

    def wait_for_traffic(self) -> None:
        """Waits until every key has been sent again, and has reached all its consumer groups."""
        earlier = len(self.clients.of("got"))

        def flows() -> bool:
            seen = {(it["group"], it["body"][0]) for it in self.clients.of("got")[earlier:]}
            return seen >= set(itertools.product(("orderly", "broadcast", "own"), "abcdef"))

        wait_until(flows, PATIENCE, f"traffic (log: {self.clients.log})", 0.3)

    def missing(self) -> dict[str, list[str]]:
        lacking = {}
        for group, topic in self.topics.items():
            wanted = {it["body"] for it in self.sent(topic) if "rollback" not in it["body"]}
            check(wanted, f"nothing was sent to {topic}")
            wanted -= {it["body"] for it in self.got(group)}
            if group == "failing":
                dead = self.site.mqadmin("printMsg", "-t", "%DLQ%failing", "-d", "true")
                wanted -= set(re.findall(r"always-\d+", dead))
            if wanted:
                lacking[group] = sorted(wanted)[:10]
        return lacking

    def check_delivery(self) -> str:
        """Every acknowledged message arrives: at its offset, in order, and not early."""
        self.clients.write("stop")
        try:
            wait_until(lambda: not self.missing(), PATIENCE, "all messages", 1)
        except Failure as late:
            lacking = self.missing()
            bodies = set(itertools.chain(*lacking.values()))
            seen = self.clients.of("sent") + self.clients.of("rejected")
            history = [it for it in seen if it["body"] in bodies]
            raise Failure(f"these messages are missing: {lacking}; history: {history}") from late
        places = {it["body"]: (it["queue"], it["offset"]) for it in self.sent("ordered")}
        for group in "orderly", "broadcast", "own":
            got = [it for it in self.got(group) if it["body"] in places]
            moved = [it for it in got if places[it["body"]] != (it["queue"], it["offset"])]
            check(not moved, f"{group} got messages at other offsets: {moved[:3]}")
            for key in "abcdef" if group != "broadcast" else "":
                firsts = dict.fromkeys(int(it["body"][2:]) for it in got if it["body"][0] == key)
                check(list(firsts) == sorted(firsts), f"{group} got key {key} out of order")
        undone = [it for it in self.got("transactions") if "rollback" in it["body"]]
        check(not undone, f"rollbacks were delivered: {undone[:3]}")
        for it in self.got("delayed") + self.got("timers"):
            # RocketMQ's timers have a precision of 1 s.
            check(int(it["at"]) - int(it["born"]) >= LATER_MS - 1000, f"{it} came early")
        deliveries = [(it["group"], it["body"]) for it in self.recent(self.clients.of("got"))]
        sent, repeated = len(self.clients.of("sent")), len(deliveries) - len(set(deliveries))
        return f"{sent} sent, {len(self.failed())} failed, {repeated} duplicates, none lost"

    def recent(self, records: list[Record]) -> list[Record]:
        return [it for it in records if int(it["at"]) > self.since]

    def failed(self) -> list[Record]:
        partly = [it for it in self.clients.of("sent") if it["status"] != "SEND_OK"]
        return self.recent(self.clients.of("failed") + partly)

    def pauses(self) -> dict[str, int]:
        """The longest gap of one key in ms, for the producers and for each consumer group."""
        streams = {group: self.got(group) for group in ("orderly", "broadcast", "own")}
        longest = {}
        for name, records in ({"sends": self.sent("ordered")} | streams).items():
            keys = ([it for it in self.recent(records) if it["body"][0] == key] for key in "abcdef")
            pairs = itertools.chain.from_iterable(map(itertools.pairwise, keys))
            longest[name] = max(int(b["at"]) - int(a["at"]) for a, b in pairs)
        return longest
