"""A release of the chart on a cluster of its own, and Java clients for it."""

import contextlib
import json
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

from ..java import Jars, all_versions
from ..process import Child, check, wait_until
from . import network
from .control_plane import NAMESPACE, ControlPlane
from .tools import Json, Tools, must

NAME = "r"
NAMESRV = f"{NAME}-namesrv.{NAMESPACE}.svc:9876"
GRPC = f"{NAME}-grpc.{NAMESPACE}.svc:8081"
TOPIC = "Orders"
# Generous, for a loaded machine.
PATIENCE = 300

T = TypeVar("T")


def members(group: str, release: str = NAME) -> list[str]:
    """The pods of a broker group, or of the nameservers."""
    return [f"{release}-{group}-{number}" for number in range(3)]


def is_ready(pod: Json) -> bool:
    conditions = {entry["type"]: entry["status"] for entry in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def accepts(host: str, port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((host, port), 1):
        return True
    return False


class Release(ABC):
    """Starts the cluster. `apply` installs or upgrades the release with `values`."""

    def __init__(self, work: Path, more_controllers: str = ""):
        self.name = NAME
        self.work = work
        self.tools = Tools(work, NAMESPACE)
        network.set_up_node(work)
        self.api = ControlPlane(self.tools, more_controllers)
        self.values: Json = {
            "groups": [{"name": "a"}],
            "broker": {"config": {"mappedFileSizeCommitLog": 16 << 20}},
        }
        self.producers: list[Child] = []
        self._clients = 0

    @abstractmethod
    def check_cluster(self) -> None:
        """Fails if a part of the cluster itself has failed."""

    @abstractmethod
    def execute(self, pod: str, *command: str) -> str:
        """The output of a command that has to succeed in a pod."""

    @abstractmethod
    def restarts(self, pod: str) -> int:
        """How often the pod's container was started again."""

    @abstractmethod
    def hold(self, pod: str, is_held: bool = True) -> None:
        """Keeps the next pod of this name from starting, or lets it start."""

    def reaches(self, host: str, port: int) -> bool:
        return accepts(host, port)

    def uids(self) -> dict[str, str]:
        """By name, the pods that are not being deleted."""
        pods = (pod["metadata"] for pod in self.api.items("pods").values())
        return {it["name"]: it["uid"] for it in pods if "deletionTimestamp" not in it}

    def upgrade_command(self, **changes: object) -> list[object]:
        chart = self.tools.chart({**self.values, **changes})
        return [*self.tools.helm, "upgrade", "--install", self.name, *chart]

    def apply(self, wait: bool = True) -> None:
        must(*self.upgrade_command())
        if wait:
            self.wait_ready()

    def uninstall(self) -> None:
        must(*self.tools.helm, "uninstall", self.name)
        self.wait(lambda: not self.api.items("pods"), "all pods to be deleted")

    def kubectl(self, *words: object) -> str:
        return must(*self.tools.kubectl, *words)

    def wait(self, condition: Callable[[], T | None], what: str) -> T:
        def checked() -> T | None:
            self.check_cluster()
            return condition()

        result: T = wait_until(checked, PATIENCE, f"{what} (logs: {self.work})", every=0.3)
        return result

    def ready(self) -> set[str]:
        return {name for name, pod in self.api.items("pods").items() if is_ready(pod)}

    def is_rolled_out(self) -> bool:
        """Whether all pods are ready and have the newest spec."""
        sets = self.api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets")["items"]
        pods = self.api.items("pods")
        for item in sets:
            if item["status"].get("observedGeneration") != item["metadata"]["generation"]:
                return False
            for pod in (pods.get(f"{item['metadata']['name']}-{number}") for number in range(3)):
                if not pod or not is_ready(pod):
                    return False
                revision = pod["metadata"]["labels"]["controller-revision-hash"]
                if revision != item["status"]["updateRevision"]:
                    return False
        return True

    def wait_ready(self) -> None:
        self.wait(self.is_rolled_out, "all pods to be ready")
        # kube-proxy follows up to a second later.
        ports = {group["name"]: 10900 for group in self.values["groups"]} | {"namesrv": 9876}
        for name, port in ports.items():
            host = f"{self.name}-{name}.{NAMESPACE}.svc"
            self.wait(partial(self.reaches, host, port), f"Service {name}")

    def admin(self, *words: str) -> str:
        """Runs mqadmin in a nameserver's pod."""
        return self.execute(members("namesrv", self.name)[0], "mqadmin", *words)

    def status(self) -> dict[str, Json]:
        """The members of group a, by pod."""
        listed = json.loads(self.admin("memberStatus", "-g", "a", "--json"))["members"]
        return {members("a")[member["id"]]: member for member in listed}

    def leader(self) -> str:
        def find() -> str | None:
            return next((pod for pod, at in self.status().items() if at["role"] == "leader"), None)

        return self.wait(find, "a leader")

    def java(
        self, jars: Jars, main: str, options: str, namesrv: str = NAMESRV, enter: Sequence[str] = ()
    ) -> Child:
        self._clients += 1
        name = f"{main}{self._clients}-{jars.version}"
        arguments = f"{options} --topic {TOPIC} --group g{self._clients} --prefix {name}".split()
        command = jars.command(main, arguments, self.work / f"{name}.home", namesrv)
        return Child(name, [*enter, *command], self.work / f"{name}.log")

    def produce(self, namesrv: str = NAMESRV, enter: Sequence[str] = ()) -> list[Child]:
        """Starts a producer of each Java version, with the client's default timeout and retries."""
        self.admin("updateTopic", "-c", "DefaultCluster", "-t", TOPIC)
        options = "--mode loop --count 0 --pause 20 --timeout 3000 --retries 2"
        started = [self.java(jars, "Produce", options, namesrv, enter) for jars in all_versions()]
        self.producers += started
        self.more_sends()
        return started

    def more_sends(self) -> None:
        """Waits until every running producer has had 100 more acknowledgements."""
        goals = {p: len(p.of("sent")) + 100 for p in self.producers if p.running()}
        self.wait(lambda: all(len(p.of("sent")) >= n for p, n in goals.items()), "more sends")

    def read_back(self, namesrv: str = NAMESRV, enter: Sequence[str] = ()) -> None:
        """Stops the producers, and requires each acknowledged message at its queue offset."""

        def places(records: list[dict[str, str]]) -> set[tuple[str, ...]]:
            return {tuple(r[key] for key in ("broker", "queue", "offset", "body")) for r in records}

        sent = set()
        for producer in self.producers:
            check(producer.finish() == 0, f"the producer failed (log: {producer.log})")
            sent |= places(producer.of("sent"))
        reader = self.java(all_versions()[-1], "Pull", "--mode classic", namesrv, enter)
        check(reader.wait(PATIENCE) == 0, f"the reader failed (log: {reader.log})")
        lost = sent - places(reader.of("got"))
        check(sent and not lost, f"{len(lost)} of {len(sent)} are lost: {sorted(lost)[:3]}")
        print(f"read back all {len(sent)} acknowledged messages")
