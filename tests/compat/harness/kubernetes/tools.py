"""Finds and runs Helm and the Kubernetes binaries."""

import json
import os
import shutil
from pathlib import Path
from typing import Any

from ..paths import CACHE, PROJECT, cached
from ..process import Skip, check, run

CHART = PROJECT / "deploy" / "helm"
DIRECTORY = CACHE / "kubernetes"
PACKAGES = ("kubernetes-helm=4.2", "kubernetes-server=1.34", "kubernetes-client=1.34", "etcd=3.4")
SERVERS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")

Json = dict[str, Any]


def search_path(*names: str) -> str:
    """A PATH with these tools. Installs them if micromamba is there; otherwise skips the case."""
    path = f"{DIRECTORY / 'bin'}{os.pathsep}{os.environ['PATH']}"

    def missing() -> list[str]:
        return [name for name in names if not shutil.which(name, path=path)]

    def install(prefix: Path) -> None:
        print(f"fetching Helm and Kubernetes into {DIRECTORY}", flush=True)
        create = ["micromamba", "create", "-qy", "-p", prefix, "--override-channels"]
        must(*create, "-c", "conda-forge", *PACKAGES, seconds=1200)

    if missing() and shutil.which("micromamba"):
        cached(DIRECTORY, install)
    if missing():
        raise Skip(f"not on the PATH or in {DIRECTORY}/bin: {', '.join(missing())}")
    return path


def must(*command: object, seconds: float = 120) -> str:
    """The output of a command that has to succeed."""
    done = run(list(command), seconds)
    check(done.returncode == 0, f"{' '.join(map(str, command))}:\n{done.stdout[-3000:]}")
    return str(done.stdout)


def rejected(text: str, *command: object) -> None:
    """Requires that a command fails with `text` in its output."""
    done = run(list(command))
    expected = done.returncode != 0 and text in done.stdout
    check(expected, f"{' '.join(map(str, command))} did not fail with {text!r}:\n{done.stdout}")


class Tools:
    """Command lines that use nothing of the user's: no kubeconfig, no cache, no plugins."""

    def __init__(self, work: Path, namespace: str):
        self.work = work
        self.kubeconfig = work / "kubeconfig"
        self.kubeconfig.touch(0o600)
        clean = ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={work}"]
        options = [f"--kubeconfig={self.kubeconfig}", f"--namespace={namespace}"]
        self.helm = [*clean, "helm", *options]
        self.kubectl = [*clean, "kubectl", *options]

    def chart(self, values: Json) -> list[object]:
        """The arguments that name the chart and these values."""
        file = self.work / "values.json"
        text = json.dumps({"image": "raftmq:test", **values}, ensure_ascii=False)
        file.write_text(text, encoding="utf-8")
        return [CHART, "--values", file]
