"""Finds and runs Helm and the Kubernetes binaries."""

import json
import os
import shutil
from functools import partial
from pathlib import Path
from typing import Any

from ..paths import CACHE, PROJECT, cached
from ..process import Skip, check, run

CHART = PROJECT / "deploy" / "helm"
DIRECTORY = CACHE / "kubernetes"
PACKAGES = ("kubernetes-helm=4.2", "kubernetes-server=1.34", "kubernetes-client=1.34", "etcd=3.4")
SERVERS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")
NODE_PACKAGES = ("kubernetes-node=1.34", "cni-plugins=1.3", "coredns=1.8")
NODE_TOOLS = ("kubelet", "ptp", "coredns")

Json = dict[str, Any]


def search_path(*names: str) -> str:
    """A PATH with these tools. Installs them if micromamba is there; otherwise skips the case."""
    sources = {DIRECTORY: PACKAGES, CACHE / "kubernetes-nodes": NODE_PACKAGES}
    binaries, plugins = ([f"{it}/{below}" for it in sources] for below in ("bin", "lib/cni"))
    path = os.pathsep.join([*binaries, os.environ["PATH"], *plugins, "/usr/lib/cni"])

    def missing() -> list[str]:
        return [name for name in names if not shutil.which(name, path=path)]

    def install(packages: tuple[str, ...], prefix: Path) -> None:
        print(f"fetching {', '.join(packages)} into {CACHE}", flush=True)
        create = ["micromamba", "create", "-qy", "-p", prefix, "--override-channels"]
        must(*create, "-c", "conda-forge", *packages, seconds=1200)

    for directory, packages in sources.items():
        if missing() and shutil.which("micromamba"):
            cached(directory, partial(install, packages))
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
        self.source = CHART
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
        return [self.source, "--values", file]
