"""A consumer group on a topic of the same name, and what `diagnose` says about it."""

import contextlib
import dataclasses
import itertools
import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .. import plain, remoting
from ..clusters import CLUSTER, OurCluster
from ..process import Failure, check, run, wait_until
from ..registry import Context
from ..v5.clients import REMOTING, Sdk
from ..v5.driver import PATIENCE, Client, Driver
from ..v5.session import Session

Finding = dict[str, Any]
_numbers = itertools.count()


@dataclasses.dataclass
class Stage:
    ctx: Context
    cluster: OurCluster
    sdk: Sdk
    driver: Driver
    name: str

    @property
    def is_grpc(self) -> bool:
        return self.sdk.name.startswith("sdk-")

    def admin(self, line: str) -> str:
        return plain.mqadmin(self.cluster, line)

    def create(self, topic_options: str = "", group_options: str = "") -> None:
        self.admin(f"updateTopic -c {CLUSTER} -t {self.name} -r 2 -w 2 {topic_options}")
        self.admin(f"updateTopic -c {CLUSTER} -t %RETRY%{self.name} -r 1 -w 1")
        self.admin(f"updateSubGroup -c {CLUSTER} -g {self.name} {group_options}")
        if self.sdk is REMOTING:
            Session(self.ctx, self.sdk, self.driver, "").set_mode(self.name, self.name, "POP")

    def client(self, kind: str = "push", on: Driver | None = None, **options: object) -> Client:
        options = {"endpoint": self.cluster.grpc, "group": self.name, **options}
        options.setdefault("instance", f"process{next(_numbers)}")
        if self.sdk is REMOTING:
            options["assigned"] = True
        return Client(on or self.driver, kind, self.name, **options)

    def process(self) -> Driver:
        """Another process of the same client library."""
        namesrv = "" if self.is_grpc else self.cluster.namesrv
        return self.sdk.start(self.ctx.work / f"{self.name}-{next(_numbers)}", namesrv)

    def send(self, queue: int = 0, tag: str = "A", **properties: str) -> str:
        """Returns the message's ID, which is also its body."""
        key = f"{next(_numbers):032X}"
        pairs = {"UNIQ_KEY": key, "TAGS": tag, **properties}.items()
        text = "".join(f"{name}\1{value}\2" for name, value in pairs)
        flag = "4" if "TRAN_MSG" in properties else "0"
        plain.send(plain.leader(self.cluster), self.name, key.encode(), queue, i=text, f=flag)
        return key

    def diagnose(self, *words: str) -> dict[str, Any]:
        tool = self.cluster.tool("mqadmin")
        done = run([*tool, "diagnose", *words, "--json", "-n", self.cluster.namesrv])
        check(done.stdout.startswith("{"), f"diagnose {words} printed:\n{done.stdout}")
        report: dict[str, Any] = json.JSONDecoder().raw_decode(done.stdout)[0]
        has_problem = any(it["severity"] == "problem" for it in report["findings"])
        check(done.returncode == has_problem, f"exit code {done.returncode}:\n{done.stdout}")
        return report

    def findings(self, severity: str = "problem") -> list[Finding]:
        found = self.diagnose("-g", self.name)["findings"]
        return [it for it in found if it["severity"] == severity]

    def expect(self, cause: str, **values: str) -> Finding:
        """Waits for this problem, which must be the only one. Each value is part of its own."""
        found = wait_until(self.findings, PATIENCE, f"{self.name} to have {cause}", 2)
        check([it["id"] for it in found] == [cause], f"expected only {cause}: {found}")
        for name, part in values.items():
            check(part in found[0]["values"][name], f"{name} lacks {part}: {found}")
        return dict(found[0])

    def expect_cleared(self) -> None:
        wait_until(lambda: not self.findings(), PATIENCE, f"the remedy in {self.name}", 2)

    def expect_state(self, key: str, state: str, verdict: str = "") -> Finding:
        seen: list[Finding] = []

        def has_it() -> bool:
            (message,) = self.diagnose("-t", self.name, "-i", key)["messages"]
            seen[:] = message["states"]
            return [it["state"] for it in seen] == [state] and verdict in seen[0]["id"]

        try:
            wait_until(has_it, 60, f"{key} to be {state}", 1)
        except Failure as failure:
            raise Failure(f"{failure}: {seen}") from None
        return seen[0]

    def apply(self, finding: Finding) -> None:
        """Runs the command at the end of a remedy."""
        self.admin(finding["remedy"].rpartition("mqadmin ")[2])

    def has_received(self, consumer: Client, *keys: str) -> None:
        def has_all() -> bool:
            return set(keys) <= {it["body"] for it in consumer.got}

        wait_until(has_all, PATIENCE, f"{consumer.name} to receive {keys}")

    def is_connected(self, count: int) -> None:
        def has_all() -> bool:
            with contextlib.suppress(remoting.RemoteError):
                body = remoting.call(plain.leader(self.cluster), 203, {"consumerGroup": self.name})
                return len(remoting.loads(body)["connectionSet"]) == count
            return count == 0

        wait_until(has_all, PATIENCE, f"{count} consumer(s) in {self.name}", 0.3)


Scenario = Callable[[Stage], None]


def play(ctx: Context, plan: dict[Sdk, list[Scenario]], problem_after: int) -> None:
    """Runs all scenarios at once, and reports all that fail."""
    settings = (f"consumerProblemAfter={problem_after}s", "messageDelayLevel=1s 1s 1h")
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(OurCluster(ctx.work / "c", settings=settings, endpoint=True))
        ctx, runs = dataclasses.replace(ctx, cluster=cluster), []
        for sdk, scenarios in plan.items():
            namesrv = "" if sdk.name.startswith("sdk-") else cluster.namesrv
            driver = stack.enter_context(sdk.start(ctx.work, namesrv))
            for scenario in scenarios:
                name = f"{sdk.name}-{scenario.__name__}".replace(".", "")
                runs.append((scenario, Stage(ctx, cluster, sdk, driver, name)))

        def attempt(one: tuple[Scenario, Stage]) -> str:
            try:
                one[0](one[1])
            except Failure as failure:
                return f"{one[1].name}: {failure}"
            return ""

        with ThreadPoolExecutor(len(runs)) as pool:
            failures = [text for text in pool.map(attempt, runs) if text]
        check(not failures, "\n".join(failures))
