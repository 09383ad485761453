"""The way back: RocketMQ serves a store from `storetool export`, and the same clients continue."""

import contextlib
import functools
import json
import random
import time
from pathlib import Path
from typing import Any

from .. import remoting
from ..checks import all_of, exactly_once
from ..clusters import CLUSTER, MEMBERS, UNHURRIED, Cluster, OurCluster, StockCluster
from ..controller import ControllerCluster
from ..paths import binaries
from ..process import Child, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from .archive import LARGE, SEGMENT, SEND_MESSAGE_V2, SETTINGS
from .links import OldBroker
from .move import (
    KEEP_ALL,
    LONG,
    WAITS,
    StockBroker,
    forget_physical_offsets,
    storetool,
    wait_committed,
)
from .send import bodies, consume, produce

PULL_MESSAGE, QUERY_MESSAGE, GET_MIN_OFFSET, QUERY_ASSIGNMENT = 11, 12, 31, 400
# Our clock runs behind, so that a delay of LONG ends this soon by RocketMQ's clock, in ms.
SOON = 30_000
# For each driver: what it sends, and what it receives before and after the export.
DRIVERS = {
    "Delay": ("1,2", {"1-0"}, {"2-0"}),
    "Retry": ("once", {"once-0"}, {"once-0"}),
    "Timers": (f"seconds-1000,seconds-{LONG}", {"seconds-1000-0"}, {f"seconds-{LONG}-0"}),
    "Transactions": ("commit,rollback,orphan", {"commit-0"}, {"orphan-0"}),
}


class Queue:
    """The first queue of a topic, at a cluster's leader."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.broker = remoting.members(cluster.namesrv, cluster.broker_name)[0]
        self.topic = topic

    def call(self, code: int, body: bytes = b"", **more: object) -> tuple[dict[str, str], bytes]:
        fields = {"topic": self.topic, "queueId": "0"} | {k: str(v) for k, v in more.items()}
        return remoting.exchange(self.broker, code, fields, body, 30)

    def send(self, number: int) -> int:
        body, properties = random.Random(number).randbytes(LARGE), f"KEYS\1k{number}\2TAGS\1t\2"
        fields = {"a": "g", "b": self.topic, "c": "TBW102", "d": 4, "e": 0, "f": 0, "g": 1, "h": 0}
        return int(self.call(SEND_MESSAGE_V2, body, i=properties, **fields)[0]["queueOffset"])

    def read(self, offset: int) -> bytes:
        """A record, found by its tag."""
        fields = {"consumerGroup": "TOOLS_CONSUMER", "queueOffset": offset, "maxMsgNums": 1}
        fields |= {"sysFlag": 4, "commitOffset": 0, "suspendTimeoutMillis": 0, "subVersion": 0}
        return without_position(self.call(PULL_MESSAGE, b"", subscription="t", **fields)[1])

    def find(self, key: str) -> bytes:
        found = self.call(QUERY_MESSAGE, key=key, maxNum=8, beginTimestamp=0, endTimestamp=1 << 50)
        return without_position(found[1])


def without_position(record: bytes) -> bytes:
    return record[:28] + record[36:]


def mqadmin(ours: OurCluster, *words: str) -> None:
    def is_done() -> bool:
        done = run([binaries() / "mqadmin", *words, "-n", ours.namesrv, "-c", CLUSTER])
        # A new group registers before its leader has set up the archive.
        is_early = "until the broker group has an archive" in done.stdout
        check(done.returncode == 0 or is_early, done.stdout)
        return not is_early

    wait_until(is_done, 60, "the archive to be set up")


def write_history(ours: OurCluster) -> dict[str, list[bytes]]:
    """The records of two topics. A trim deletes one's, and leaves some others in the archive."""
    mqadmin(ours, "updateTopic", "-t", "history", "-a", "+reserve.time=30d")
    history = {}
    for topic, count in ("emptied", 3), ("history", 2 * SEGMENT // LARGE + 4):
        queue = Queue(ours, topic)
        history[topic] = [queue.read(queue.send(number)) for number in range(count)]
    first = f"node0?/commitlog/{0:020}"
    wait_until(lambda: not list(ours.folder.glob(first)), 60, "the first segment to be trimmed")
    # Open transactions are given up after this time.
    mqadmin(ours, "updateBrokerConfig", "-k", "fileReservedTime", "-v", "72")
    return history


def check_history(stock: StockCluster, history: dict[str, list[bytes]], is_whole: bool) -> None:
    """RocketMQ has the same records at the same offsets, and continues each queue."""
    for topic, records in history.items():
        queue = Queue(stock, topic)
        first = end = len(records)
        if topic == "history":
            first = int(queue.call(GET_MIN_OFFSET)[0]["offset"])
            check((first == 0) == is_whole and first < end, f"{topic} starts at {first}")
        for offset, record in list(enumerate(records))[first:]:
            check(queue.read(offset) == record, f"offset {offset} of {topic} differs")
            check(queue.find(f"k{offset}") == record, f"key k{offset} of {topic} differs")
        check(queue.send(end) == end, f"{topic} does not continue at {end}")

        def is_stored(queue: Queue = queue, end: int = end) -> bool:
            return remoting.stored(queue.broker, queue.topic) == end + 1

        wait_until(is_stored, 60, f"the new message of {topic}")


def check_request_mode(stock: StockCluster) -> None:
    query = {"topic": "history", "consumerGroup": "popping", "messageModel": "BROADCASTING"}
    _, body = Queue(stock, "history").call(QUERY_ASSIGNMENT, json.dumps(query).encode())
    modes = {it["mode"] for it in json.loads(body)["messageQueueAssignments"]}
    check(modes == {"POP"}, f"the request modes are {modes}")


def run_drivers(ctx: Context, names: list[str], is_after: bool) -> dict[str, Child]:
    """Runs the drivers until each has received what is expected, and nothing else."""
    running = {}
    with contextlib.ExitStack() as stack:
        for name in names:
            driver = "Push" if is_after else name
            options = {"group": f"{name}-group", "bodies": DRIVERS[name][0]}
            if name == "Transactions":
                driver = name
                options |= {"group": "producers", "consume": "true"}
                options |= {"heir": "true", "bodies": "rollback"} if is_after else {}
            running[name] = stack.enter_context(ctx.java(driver, name, topic=name, **options))
        for name, client in running.items():
            _, before, after = DRIVERS[name]
            expected = after if is_after else before
            client.wait_for(*all_of(expected, 150))
            if not is_after:
                client.wait_for(lambda child: child.of("all-sent"), 60, "the last send")
                wait_committed(ctx, client, name)
            check(client.finish() == 0, f"{name} did not end cleanly (log: {client.log})")
            got = set(bodies(client.of("got"))) - {"first"}
            check(got == expected, f"{name} received {got} instead of {expected}")
    return running


def export(ours: OurCluster, to: Path, *options: str) -> dict[str, Any]:
    """The procedure of the manual, for a stopped group."""
    marks = {it: storetool("marks", ours.folder / f"node0{it[1]}", "--json") for it in MEMBERS}
    newest = max(MEMBERS, key=lambda it: [int(part) for part in marks[it]["lastEntry"].split("-")])
    peers = ",".join(f"{it}={marks[it]['lastEntry']}" for it in MEMBERS if it != newest)
    config = ours.folder / "conf" / f"{newest}.conf"
    to.parent.mkdir(exist_ok=True)
    return storetool("export", "-c", config, "--to", to, "--peer", peers, "--json", *options)


def way_back(kind: type[StockCluster], is_whole: bool, ctx: Context) -> None:
    """Messages, offsets and pending messages survive the export of a group that was killed."""
    names = [name for name in DRIVERS if kind is not OldBroker or name != "Timers"]
    (ctx.work / "bucket").mkdir(parents=True)
    settings = (*WAITS, *SETTINGS, f"archiveUrl=file://{ctx.work}/bucket")
    ours = OurCluster(ctx.work / "ours", settings=settings)
    ours.folder.mkdir(exist_ok=True)
    ours.shift_clocks(SOON - LONG)
    with ours:
        old = Context(ours, ctx.work / "old", ctx.scale, ctx.jars)
        history = write_history(ours)
        mqadmin(ours, "updateSubGroup", "-g", "popping")
        mqadmin(ours, "setConsumeMode", "-t", "history", "-g", "popping", "-m", "POP")
        earliest = time.time() * 1000 + SOON
        run_drivers(old, names, is_after=False)
        backlog = produce(old, "batch", "backlog", 95 * ctx.scale)
        for member in MEMBERS:
            ours.kill(member)

    stock = kind(ctx.work / "stock")
    for member in stock.members:
        options = [] if is_whole else ["--skip-archive"]
        options += ["--with-timers"] * names.count("Timers")
        report = export(ours, stock.folder / f"store-{member}", *options)
    waiting = {"delayed": 2, "timed": names.count("Timers"), "half": 1}
    check(report["waiting"] == waiting, f"these are pending: {report['waiting']}")
    is_named = any(it.startswith("the archived offsets 0 to") for it in report["notCarried"])
    check(is_named != is_whole, f"these are not carried: {report['notCarried']}")
    stock.settings = (*UNHURRIED, KEEP_ALL, *WAITS, *report["brokerConfig"])
    with stock:
        new = Context(stock, ctx.work / "new", ctx.scale, ctx.jars)
        check_history(stock, history, is_whole)
        if kind is not OldBroker:
            check_request_mode(stock)
        forget_physical_offsets(backlog)
        exactly_once(backlog, consume(new, "backlog", bodies(backlog)))
        for name, client in run_drivers(new, names, is_after=True).items():
            at = max(int(record["at"]) for record in client.of("got"))
            check(name == "Transactions" or at >= earliest, f"the message of {name} came early")


SETUPS = {
    "plain": (StockBroker, True),
    "trimmed": (StockBroker, False),
    "4.9": (OldBroker, False),
    "controller": (ControllerCluster, False),
}
# All are long. In CI, the operator test exports a group to RocketMQ.
for case, setup in SETUPS.items():
    register = plain_case(f"export/{case}", JAVA, False, "ours", 30, is_long=True)
    register(functools.partial(way_back, *setup))
