"""Stands in for the kubelets: runs scheduled pods, probes them and reports their status."""

import contextlib
import itertools
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from ..process import Failure
from .container import Container
from .control_plane import CORE, ApiError, ControlPlane
from .network import PODS, Host
from .tools import Json


class Probe:
    """The state of one probe during one run of a container."""

    def __init__(self, container: Container, kind: str):
        self._container = container
        self._spec = container.spec.get(f"{kind}Probe")
        self._due = time.monotonic() + (self._spec or {}).get("initialDelaySeconds", 0)
        self._failures = 0
        # None until the probe has succeeded or reached its failure threshold.
        self.result: bool | None = None if self._spec else True

    def poll(self) -> bool | None:
        if self._spec and time.monotonic() >= self._due:
            self._due = time.monotonic() + self._spec["periodSeconds"]
            if self._container.passes(self._spec):
                self._failures, self.result = 0, True
            else:
                self._failures += 1
                if self._failures >= self._spec["failureThreshold"]:
                    self.result = False
        return self.result


class Pod:
    """One pod, from its scheduling to its deletion. Each has a new address."""

    def __init__(self, api: ControlPlane, manifest: Json, work: Path, address: str):
        self.manifest = manifest
        self.name: str = manifest["metadata"]["name"]
        self.host = Host(work, address, "default")
        self.container: Container | None = None
        self.restarts = 0
        self.deleted = threading.Event()
        self._api = api
        self._work = work
        self._reported: tuple[str, bool] | None = None

    def run(self) -> None:
        spec = self.manifest["spec"]
        while not self.deleted.is_set():
            root = self._work / f"{self.name}-{self.host.address}-{self.restarts}"
            self.container = container = Container(self._api, self.manifest, self.host, root)
            self._watch(container)
            status = container.stop(spec["terminationGracePeriodSeconds"])
            if self.deleted.is_set() or spec["restartPolicy"] == "Never":
                self._report("Failed" if status else "Succeeded", ready=False)
                self.deleted.wait()
            else:
                self._report("Running", ready=False)
                self.restarts += 1
                self.deleted.wait(min(self.restarts, 10))
        self.host.disconnect()
        uid = {"uid": self.manifest["metadata"]["uid"]}
        self._call("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": uid})

    def _watch(self, container: Container) -> None:
        """Returns when the container has exited or has to be stopped."""
        startup, live, ready = (Probe(container, k) for k in ("startup", "liveness", "readiness"))
        while container.child.running() and not self.deleted.wait(0.1):
            for volume in container.secret_volumes:
                volume.poll()
            started = startup.result or startup.poll()
            if started is False or (started and live.poll() is False):
                return
            self._report("Running", ready=bool(started and ready.poll()))

    def _report(self, phase: str, ready: bool) -> None:
        if self._reported == (phase, ready):
            return
        self._reported = phase, ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        conditions = [
            {"type": kind, "status": str(value), "lastTransitionTime": now}
            for kind, value in (("PodScheduled", True), ("Ready", ready))
        ]
        status = {"phase": phase, "podIP": self.host.address, "conditions": conditions}
        uid = {"uid": self.manifest["metadata"]["uid"]}
        self._call("PATCH", "/status", {"metadata": uid, "status": status})

    def _call(self, method: str, suffix: str, body: Json) -> None:
        # The pod may have been deleted by force.
        with contextlib.suppress(ApiError):
            self._api.call(method, f"{CORE}/pods/{self.name}{suffix}", body)


class Kubelet:
    """Runs in the background."""

    def __init__(self, api: ControlPlane, work: Path):
        # The newest pod of each name.
        self.pods: dict[str, Pod] = {}
        # Pods of these names are not started, as if their nodes were down.
        self.held: set[str] = set()
        # Failures of background threads, such as a container that outlasts its grace period.
        self.errors: list[str] = []
        self._api = api
        self._work = work
        self._addresses = (f"{PODS}.{number}" for number in itertools.count(10))
        self._spawn(self._sync)

    def _spawn(self, action: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                action()
            except Failure as failure:
                self.errors.append(str(failure))
            except Exception:
                self.errors.append(traceback.format_exc())

        threading.Thread(target=guarded, daemon=True).start()

    def _sync(self) -> None:
        known: dict[str, Pod] = {}
        while True:
            wanted = set()
            for name, manifest in self._api.items("pods").items():
                uid = manifest["metadata"]["uid"]
                deleted = "deletionTimestamp" in manifest["metadata"]
                if not deleted:
                    wanted.add(uid)
                if uid in known or "nodeName" not in manifest["spec"]:
                    continue
                if deleted or name not in self.held:
                    pod = Pod(self._api, manifest, self._work, next(self._addresses))
                    known[uid] = self.pods[name] = pod
                    if deleted:
                        pod.deleted.set()
                    self._spawn(pod.run)
            for uid in known.keys() - wanted:
                known[uid].deleted.set()
            time.sleep(0.3)
