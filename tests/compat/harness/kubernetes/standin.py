"""A release on stand-ins for the kubelets and DNS, which need no image and start quickly."""

from pathlib import Path

from ..process import check
from . import network
from .container import Container
from .control_plane import NAMESPACE, ZONES
from .kubelet import Kubelet
from .release import Release

VOLUMES = 24


class StandInRelease(Release):
    def __init__(self, work: Path):
        super().__init__(work)
        self._populate()
        self.kubelet = Kubelet(self.api, work)
        self.public_names: dict[str, str] = {}
        self._cluster_names: dict[str, str] = {}
        network.serve_dns(self._resolve)

    def _populate(self) -> None:
        room = {"cpu": "8", "memory": "32Gi", "pods": "110"}
        for name, zone in ZONES.items():
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
            node = {"metadata": {"name": name, "labels": labels}, "status": {"allocatable": room}}
            self.api.call("POST", "/api/v1/nodes", node)
        # A released volume is never bound again, so a new claim gets an empty one.
        for name in (f"volume{number}" for number in range(VOLUMES)):
            spec = {
                "capacity": {"storage": "100Gi"},
                "accessModes": ["ReadWriteOnce"],
                "hostPath": {"path": str(self.work / name)},
            }
            volume = {"metadata": {"name": name}, "spec": spec}
            self.api.call("POST", "/api/v1/persistentvolumes", volume)

    def _resolve(self, name: str, client: str) -> str | None:
        service = name.removesuffix(f".{NAMESPACE}.svc.cluster.local")
        if "." in service or service == name:
            return self.public_names.get(name)
        # Each release resolves only its own Services, as if it had a cluster to itself.
        for pod in list(self.kubelet.pods.values()):
            if pod.host.address == client and pod.name.split("-")[0] != service.split("-")[0]:
                return None
        if service not in self._cluster_names:
            services = self.api.items("services").items()
            self._cluster_names = {key: item["spec"]["clusterIP"] for key, item in services}
        return self._cluster_names.get(service)

    def uninstall(self) -> None:
        super().uninstall()
        self._cluster_names = {}

    def check_cluster(self) -> None:
        check(not self.kubelet.errors, "\n".join(self.kubelet.errors))

    def container(self, pod: str) -> Container:
        container = self.kubelet.pods[pod].container
        assert container
        return container

    def execute(self, pod: str, *command: str) -> str:
        done = self.container(pod).execute(*command)
        check(done.returncode == 0, f"{' '.join(command)}:\n{done.stdout}")
        return done.stdout

    def restarts(self, pod: str) -> int:
        return self.kubelet.pods[pod].restarts

    def hold(self, pod: str, is_held: bool = True) -> None:
        (self.kubelet.held.add if is_held else self.kubelet.held.discard)(pod)
