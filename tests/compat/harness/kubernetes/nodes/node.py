"""One node, with network, mount, process and cgroup namespaces of its own."""

import json
import os
import shutil
from pathlib import Path

from ...process import Child
from ..control_plane import ZONES
from ..network import NODE, Host
from ..tools import Json, must
from . import cgroups, images

CONTAINERD = """version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{networks}" }}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    # Only the test's namespaces reach it.
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [NODE],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    # These leave the host as it is, and ignore how full it is.
    "protectKernelDefaults": True,
    "makeIPTablesUtilChains": False,
    "oomScoreAdj": 0,
    "volumePluginDir": "/var/lib/kubelet/volume-plugins",
    "failSwapOn": False,
    "evictionHard": {"nodefs.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "localStorageCapacityIsolation": False,
}
ENTER_CGROUPS = """set -e
    for cgroup in "${@:3}"; do echo $$ > "$cgroup/cgroup.procs"; done
    exec unshare --mount --pid --cgroup --uts --ipc --mount-proc --kill-child "$@"
"""


class Node:
    """Its directory is its disk, which outlasts a loss of power."""

    def __init__(self, work: Path, number: int):
        self.name = f"node{number}"
        self.address = f"192.0.2.{10 + number}"
        self.directory = work / self.name
        self._pods = f"10.244.{number}.0/24"
        networks = self.directory / "cni"
        networks.mkdir(parents=True)
        ipam = {"type": "host-local", "subnet": self._pods, "routes": [{"dst": "0.0.0.0/0"}]}
        network = {"cniVersion": "1.0.0", "name": "pods", "type": "ptp", "ipam": ipam}
        (networks / "pods.conf").write_text(json.dumps(network))
        plugins = Path(shutil.which("ptp") or "").parent
        config = CONTAINERD.format(pause=images.PAUSE, plugins=plugins, networks=networks)
        (self.directory / "containerd.toml").write_text(config)
        (self.directory / "kubelet.json").write_text(json.dumps(KUBELET))
        self.power_on()

    def power_on(self) -> None:
        self.host = Host(self.directory, self.address, "default")
        must("ip", "route", "add", self._pods, "via", self.address)
        own = cgroups.create(f"{os.environ[cgroups.VARIABLE]}/{self.name}")
        boot = [Path(__file__).with_name("boot.sh"), self.directory, *own]
        env = [f"PATH={os.environ['PATH']}", f"NODE_IP={self.address}"]
        env += [f"NODE_ZONE={ZONES[self.name]}"]
        command = [*self.host.enter, "env", "-i", *env, "bash", "-c", ENTER_CGROUPS, "-", *boot]
        self.system = Child(self.name, command, self.directory / "boot.log")
        self.has_power = True

    def power_off(self) -> None:
        """No connection is closed, and no error tells a sender that the node is gone."""
        self.has_power = False
        self.host.disconnect()
        self.system.kill()

    def signal_kubelet(self, signal: str) -> None:
        first = must("pgrep", "--parent", self.system.pid).strip()
        must("kill", "-s", signal, must("pgrep", "--parent", first, "kubelet").strip())

    def volume(self, number: int) -> Json:
        """A local PersistentVolume. A node label of its name makes it unavailable to new pods."""
        name = f"{self.name}-{number}"
        path = self.directory / f"volume{number}"
        path.mkdir()
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.name]}
        terms = [{"matchExpressions": [here, {"key": name, "operator": "DoesNotExist"}]}]
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
        }
        return {"metadata": {"name": name}, "spec": spec}
