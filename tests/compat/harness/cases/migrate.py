"""Migration to a new broker name: runs the commands of migrate.md while clients keep working."""

import contextlib
import functools
import json
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from .. import remoting
from ..checks import acknowledged, all_of
from ..clusters import CLUSTER, GROUP, UNHURRIED, OurCluster, StockCluster, start_namesrv
from ..controller import ControllerCluster
from ..java import all_versions
from ..metrics import MONITORED, Scrape, scrape
from ..paths import binaries
from ..process import Child, Failure, check, run, wait_until
from ..registry import JAVA, Context, plain_case
from .move import KEEP_ALL, SMALL_SEGMENTS, StockBroker

OLD_NAME = "broker-a"
# Longer than the 30 s that producers need to switch, so the drain has to wait for these messages.
DELAY_SECONDS = 40
SETTINGS = (
    f"messageDelayLevel=1s {DELAY_SECONDS}s {DELAY_SECONDS}s",
    "transactionCheckInterval=5000",
    "transactionCheckMax=1000",
    SMALL_SEGMENTS,
    *MONITORED,
)
# The messages of each driver. An orphan stays open until a second producer starts.
BODIES = {
    "Delay": "1,2",
    "Timers": f"seconds-{DELAY_SECONDS}000",
    "Retry": "once",
    "Transactions": "commit,rollback,checked-commit,orphan",
}
COUNTS = ("delayed", "timers", "transactions", "unconsumed")
LOOP = {"count": 1_000_000, "retries": 0}


class Manual:
    """The shell blocks of migrate.md, by the number of their step."""

    def __init__(self, work: Path, old: StockCluster, new: OurCluster) -> None:
        text = Path(__file__).with_suffix(".md").read_text(encoding="utf-8")
        steps = re.findall(r"^### (\d)\.(?:(?!^##).)*?^```sh\n(.*?)^```", text, re.M | re.S)
        self.unused = {int(number) for number, _ in steps}
        self.blocks = {int(number): block for number, block in steps}
        # In the operator's shell, the function of step 5 is still defined.
        self.blocks[6] = self.blocks[5].removesuffix("pending\n") + self.blocks[6]
        self.work = work
        self.env = {
            "PATH": f"{binaries()}:{os.environ['PATH']}",
            "NAMESRV_ADDR": old.namesrv,
            "REPLACED": old.namesrv,
            "OLD": remoting.members(old.namesrv, OLD_NAME)[0],
            "OLD_ALL": " ".join(remoting.members(old.namesrv, OLD_NAME).values()),
            "OLD_NAME": OLD_NAME,
            "NEW": f"127.0.0.1:{new.ports.broker['n0']}",
        }

    def step(self, number: int, may_fail: bool = False) -> str:
        self.unused.discard(number)
        command = ["bash", "-euo", "pipefail", "-c", self.blocks[number]]
        done = run(command, env=self.env, cwd=self.work)
        with open(self.work / "steps.log", "a", encoding="utf-8") as log:
            log.write(f"step {number}: {done.stdout}\n")
        check(may_fail or done.returncode == 0, f"step {number} failed:\n{done.stdout}")
        return str(done.stdout)

    def pending(self) -> set[str]:
        def read() -> object:
            # On a busy machine, RocketMQ can take longer for brokerStatus than mqadmin waits.
            with contextlib.suppress(Failure):
                return json.loads(self.step(5))
            return None

        counts = wait_until(read, 60, f"step 5 to succeed (see {self.work}/steps.log)", 1)
        return {name for name in COUNTS if counts[name] != 0}


class Applications:
    """A producer and a consumer for each topic. The topic is the key of both tables."""

    def __init__(self, ctx: Context, stack: contextlib.ExitStack) -> None:
        self.ctx, self.stack = ctx, stack
        self.producers: dict[str, Child] = {}
        self.consumers: dict[str, Child] = {}
        for jars in all_versions():
            jars.fetch()
            # These poll routes every 30 s and start at the end of a queue, as by default.
            versioned = Context(ctx.cluster, ctx.work / jars.version, ctx.scale, jars)
            topic = "plain-" + jars.version.replace(".", "_")
            self.create_topic(topic)
            self.consumers[topic] = self.push(versioned, topic, f"{topic}-group")
            options = {"mode": "loop", "pause": 50, **LOOP}
            self.producers[topic] = self.start(versioned, "Produce", topic, options)
        for driver, bodies in BODIES.items():
            self.create_topic(driver)
            options = {"group": f"{driver}-group", "bodies": bodies, "pause": 1000, **LOOP}
            both = self.start(ctx, driver, driver, options)
            self.producers[driver] = self.consumers[driver] = both
        self.consumers["Transactions"] = self.push(ctx, "Transactions", "Transactions-consumers")

    def create_topic(self, topic: str) -> None:
        broker = remoting.members(self.ctx.namesrv, OLD_NAME)[0]
        words = ["updateTopic", "-n", self.ctx.namesrv, "-b", broker, "-t", topic]
        done = run([binaries() / "mqadmin", *words, "-r", "4", "-w", "4"])
        check(done.returncode == 0, done.stdout)
        wait_until(lambda: remoting.routed(self.ctx.namesrv, topic), 60, f"a route for {topic}")

    def start(self, ctx: Context, driver: str, topic: str, options: dict[str, object]) -> Child:
        name = f"{driver}-{len(list(ctx.work.glob('*.log')))}"
        child: Child = self.stack.enter_context(ctx.java(driver, name, topic=topic, **options))
        return child

    def push(self, ctx: Context, topic: str, group: str) -> Child:
        options: dict[str, object] = {"group": group, "instance": group, "from": "last"}
        consumer = self.start(ctx, "Push", topic, options)
        consumer.wait_for(lambda child: child.of("queues"), 120, f"{group} to get its queues")
        return consumer

    def wait_for_sends(self, broker: str, more: int = 8) -> None:
        """Waits until `broker` has acknowledged `more` further messages of every producer."""

        def count(producer: Child) -> int:
            return sum(record["broker"] == broker for record in acknowledged(producer))

        def reached(producer: Child) -> Callable[[], bool]:
            goal = count(producer) + more
            return lambda: count(producer) >= goal

        for topic, condition in [(topic, reached(each)) for topic, each in self.producers.items()]:
            wait_until(condition, 120, f"sends of {topic} to {broker}", 0.5)

    def check_delivery(self) -> None:
        for topic, producer in self.producers.items():
            if topic in BODIES:
                producer.write("stop sending")
                producer.wait_for(lambda child: child.of("all-sent"), 60, "the last send")
            else:
                check(producer.finish() == 0, f"the producer of {topic} failed")
        for topic, producer in self.producers.items():
            sent = {record["body"] for record in acknowledged(producer)}
            expected = {body for body in sent if not body.startswith("rollback")}

            def delivered(topic: str = topic) -> set[str]:
                got = self.consumers[topic].of("got")
                # The consumer of this topic fails the first attempt.
                return {each["body"] for each in got if topic != "Retry" or each["times"] != "0"}

            def complete(expected: set[str] = expected) -> bool:
                return expected <= delivered()

            wait_until(complete, DELAY_SECONDS + 120, f"all messages of {topic}", 0.5)
            unexpected = delivered() - expected - {"first"}
            check(not unexpected, f"{topic} delivered {unexpected}")


def check_monitoring(apps: Applications, old: Scrape, new: Scrape) -> None:
    """Queries by RocketMQ's labels cover both broker groups, and count each send once."""
    permissions = [sample.value for sample in old.select("rocketmq_broker_permission")]
    check(set(permissions) == {4}, f"the old brokers have the permissions {permissions}")
    both = Scrape(old.samples + new.samples)
    for topic in apps.producers.keys() - BODIES.keys():
        for name in (OLD_NAME, GROUP):
            sent = sum(record["broker"] == name for record in acknowledged(apps.producers[topic]))
            labels = {"cluster": CLUSTER, "node_id": name, "topic": topic}
            counted = both.total("rocketmq_messages_in_total", **labels)
            check(counted == sent, f"{labels}: {counted} messages counted, {sent} sent")
            labels["consumer_group"] = f"{topic}-group"
            for metric in ("rocketmq_consumer_lag_messages", "rocketmq_messages_out_total"):
                check(both.select(metric, **labels), f"no {metric} for {labels}")


def live(kind: type[StockCluster], ctx: Context) -> None:
    """No send fails and no message is lost while RaftMQ replaces the broker and the nameserver."""
    with contextlib.ExitStack() as stack:
        old = kind(ctx.work / "old", settings=(*UNHURRIED, KEEP_ALL, *SETTINGS))
        old.broker_name = OLD_NAME
        stack.enter_context(old)
        new = OurCluster(ctx.work / "new", settings=SETTINGS, namesrv=old.namesrv)
        manual = Manual(ctx.work, old, new)
        ctx = Context(old, ctx.work / "clients", ctx.scale, ctx.jars)
        apps = Applications(ctx, stack)
        plain = next(iter(apps.producers))
        intermittent = apps.push(ctx, plain, "intermittent")
        apps.wait_for_sends(OLD_NAME)

        stack.enter_context(new)
        manual.step(1)
        check(json.loads(manual.step(3)), "step 3 does not report the missing consumer groups")
        manual.step(2)
        wait_until(lambda: json.loads(manual.step(3)) == [], 180, "offsets on the new group", 1)
        check(intermittent.finish() == 0, "the intermittent consumer failed")
        apps.wait_for_sends(OLD_NAME, 2)
        manual.step(4)
        wait_until(lambda: manual.pending() == set(COUNTS), 30, "all kinds of pending messages", 1)

        # Open transactions and a stopped consumer keep the old broker from being drained.
        blocked = {"transactions", "unconsumed"}
        wait_until(lambda: manual.pending() == blocked, 240, "the delays to expire", 1)
        heir: dict[str, object] = {"group": "Transactions-group", "heir": "true"}
        apps.start(ctx, "Transactions", "Transactions", heir | {"bodies": "rollback"})
        resumed = apps.push(ctx, plain, "intermittent")

        def drained() -> bool:
            return not manual.pending() and manual.step(6, may_fail=True) == "drained\n"

        wait_until(drained, 240, "the old broker to be drained", 1)
        old_metrics = scrape(old, old.members)
        old.stop_in_order()
        check(not remoting.members(old.namesrv, OLD_NAME), "the old broker still has a route")

        old.stop()
        (ctx.work / "namesrv").mkdir()
        shutil.copy(old.folder / "namesrv.home/namesrv/kvConfig.json", ctx.work / "namesrv")
        stack.enter_context(start_namesrv(ctx.work / "namesrv", old.ports.namesrv))
        wait_until(lambda: GROUP in manual.step(8, may_fail=True), 60, "the new nameserver", 1)
        # This consumer knows only the new nameserver's routes.
        late = apps.push(ctx, plain, "late")
        late.wait_for(lambda child: child.of("got"), 60, "a message")
        apps.wait_for_sends(GROUP)

        apps.check_delivery()
        sent = {record["body"] for record in apps.producers[plain].of("sent")}
        resumed.wait_for(*all_of(sent - {record["body"] for record in intermittent.of("got")}))
        check(not manual.unused, f"the steps {manual.unused} did not run")
        check_monitoring(apps, old_metrics, scrape(new))


SETUPS = {"live": StockBroker, "dledger": StockCluster, "controller": ControllerCluster}
for case, setup in SETUPS.items():
    register = plain_case(f"migrate/{case}", (*JAVA, "jq"), False, "ours", is_long=True, alone=True)
    register(functools.partial(live, setup))
