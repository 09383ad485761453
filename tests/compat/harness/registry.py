"""The list of cases and what one is given when it runs."""

import dataclasses
import functools
from collections.abc import Callable
from pathlib import Path

from .clusters import Cluster
from .java import Jars, all_versions
from .paths import SERVER_VERSION


@dataclasses.dataclass
class Context:
    """What a case works with. `work` is its own folder; `scale` multiplies message counts."""

    cluster: Cluster
    work: Path
    scale: int
    jars: Jars | None = None
    short: bool = False
    record: bool = False

    @property
    def namesrv(self) -> str:
        return self.cluster.namesrv

    def versions(self) -> list[Jars]:
        """The Java versions for which a case repeats itself: in a short run only the newest."""
        return all_versions()[-1:] if self.short else all_versions()

    def on_another_cluster(self) -> "Context":
        """The same on a cluster like the common one, not started yet: a case that runs beside others may kill its members."""
        cluster = type(self.cluster)(self.work / "cluster", settings=self.cluster.settings)
        return dataclasses.replace(self, cluster=cluster)

    def java(self, main: str, name: str | None = None, **options):
        """Starts one of our Java drivers, or a published class when its name has dots."""
        arguments = [part for option, value in options.items() for part in (f"--{option}", str(value))]
        return self.jars.start(main, arguments, self.work, self.namesrv, name)


@dataclasses.dataclass
class Case:
    """One entry of the list. `tools` are commands without which it is skipped; `shared` cases use the common cluster; `waits` is
    about how many seconds a case has nothing to do: the longest begin first. `is_long` cases are left out of short runs.
    `alone` cases run one at a time, after all others."""

    name: str
    action: Callable[[Context], None]
    jars: Jars | None
    tools: tuple[str, ...]
    shared: bool
    only: str | None
    waits: int
    is_long: bool = False
    alone: bool = False


_java: list[tuple] = []
_other: list[tuple] = []

JAVA = ("java", "javac", "mvn")
# A short run repeats only these cases with older Java clients.
REPEATED_WHEN_SHORT = {"sync", "transactions"}
# A short run omits these cases, because it has another one of the same kind.
REPRESENTED_BY = {
    "adopt/late-seal": "adopt/faults",
    "adopt/plain": "adopt/faults",
    "deploy/endpoint": "deploy/haproxy",
    "deploy/ipv6": "addresses/mapped",
    "deploy/tutorial": "deploy/package",
    "deploy/two-clusters": "deploy/fast-try",
    "examples/test-junit": "examples/test-go",
    "go-2.1.1/push": "go-2.1.1/retry",
    "growth/broadcast": "growth/restarted-broadcast",
    "import/expired": "import/plain",
    "import/waiting": "import/plain",
    "java-5.5.0/quickstart": "deploy/package",
    "later/kill": "dedup/kill",
    "regions/runbook": "manual/regions",
    "reverse/java-broker-in-our-namesrv": "reverse/our-brokers-in-java-namesrv",
    "scaling/keys": "scaling/commands",
    "sdk-java-5.2.2/lite-kill": "sdk-java-5.2.2/kill",
}


def java_case(name: str, only: str | None = None, waits: int = 0):
    """Registers a case that runs once for each published Java version against the common cluster."""

    def register(action):
        _java.append((name, action, only, waits))
        return action

    return register


def plain_case(
    name: str, tools: tuple[str, ...] = (), shared: bool = True, only: str | None = None, waits: int = 0, is_long: bool = False,
    alone: bool = False,
):
    """Registers a case that runs once. `only` names the kind of cluster it makes sense for."""

    def register(action):
        _other.append((name, action, tools, shared, only, waits, is_long, alone))
        return action

    return register


def own_cluster(action):
    """Gives a case a running cluster of its own, because it would disturb the common one."""

    @functools.wraps(action)
    def isolated(common: Context) -> None:
        ctx = common.on_another_cluster()
        with ctx.cluster:
            action(ctx)

    return isolated


def cases(versions: list[Jars]) -> list[Case]:
    """All cases in the order of their registration."""
    found = [
        Case(
            f"java-{jars.version}/{name}", action, jars, JAVA, True, only, waits,
            is_long=name not in REPEATED_WHEN_SHORT and jars is not versions[-1],
        )
        for jars in versions
        for name, action, only, waits in _java
    ]
    # Cases with servers or tools of RocketMQ in them use the newest version's jars.
    newest = Jars(SERVER_VERSION)
    found += [
        Case(name, action, newest if "java" in tools else None, tools, shared, only, waits, is_long, alone)
        for name, action, tools, shared, only, waits, is_long, alone in _other
    ]
    by_name = {case.name: case for case in found}
    for name, representative in REPRESENTED_BY.items():
        by_name[name].is_long = True
        assert not by_name[representative].is_long, f"a short run needs {representative}"
    return found
