"""A release on three real nodes.

The test's own network namespace has the control plane and CoreDNS. It is also the router between
the nodes, and its kube-proxy is the load balancer for clients outside. It has no way out.
"""

from pathlib import Path

from ...process import Child, check, run
from ..control_plane import CORE
from ..network import NODE
from ..release import Release, is_ready, members
from ..tools import Json, must
from . import images
from .node import Node

# The lifecycle controller notices lost nodes, and the publisher gives pods the API server's CA.
CONTROLLERS = "nodelifecycle,root-ca-cert-publisher,daemonset,clusterrole-aggregation"
COREFILE = """. {{
    bind {address}
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} test
    }}
    hosts {hosts} {{
        reload 1s
        fallthrough cluster.local
    }}
}}
"""


class NodeRelease(Release):
    def __init__(self, work: Path):
        super().__init__(work, CONTROLLERS)
        self.values["image"] = images.CURRENT
        must("ip", "route", "add", "blackhole", "default")
        self._hosts, corefile = work / "public-names", work / "Corefile"
        self._hosts.touch()
        kubeconfig = self.tools.kubeconfig
        corefile.write_text(COREFILE.format(address=NODE, kubeconfig=kubeconfig, hosts=self._hosts))
        Child("coredns", ["coredns", "-conf", corefile], work / "coredns.log")
        self.nodes = {node.name: node for node in (Node(work, number) for number in (1, 2, 3))}
        self._add_storage()
        for name in self.nodes:
            self.wait_for_node(name)

    def _add_storage(self) -> None:
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        storage = {
            "metadata": {"name": "local", "annotations": default},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        self.api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage)
        for node in self.nodes.values():
            for number in range(8):
                self.api.call("POST", "/api/v1/persistentvolumes", node.volume(number))

    def wait_for_node(self, name: str) -> None:
        def is_up() -> bool:
            nodes = self.api.call("GET", "/api/v1/nodes")["items"]
            return any(is_ready(it) for it in nodes if it["metadata"]["name"] == name)

        self.wait(is_up, name)

    def check_cluster(self) -> None:
        for node in self.nodes.values():
            is_running = node.system.running() or not node.has_power
            check(is_running, f"{node.name} has stopped (logs: {node.directory})")

    def execute(self, pod: str, *command: str) -> str:
        return self.kubectl("exec", pod, "--", *command)

    def reaches(self, host: str, port: int) -> bool:
        connect = ["timeout", 1, "bash", "-c", f": < /dev/tcp/{host}/{port}"]
        return not any(run([*it.host.enter, *connect]).returncode for it in self.nodes.values())

    def doctor(self) -> str:
        pod = members("namesrv")[0]
        return str(run([*self.tools.kubectl, "exec", pod, "--", "mqadmin", "doctor"]).stdout)

    def publish(self, name: str, address: str) -> None:
        """Adds a name outside the cluster's domain."""
        with self._hosts.open("a") as hosts:
            hosts.write(f"{address} {name}\n")

    def pod(self, name: str) -> Json:
        return self.api.call("GET", f"{CORE}/pods/{name}")

    def node_of(self, pod: str) -> Node:
        return self.nodes[self.pod(pod)["spec"]["nodeName"]]

    def restarts(self, pod: str) -> int:
        status = self.api.items("pods").get(pod, {}).get("status", {})
        return sum(it["restartCount"] for it in status.get("containerStatuses", []))

    def hold(self, pod: str, is_held: bool = True) -> None:
        volume = self.api.items("persistentvolumeclaims")[f"data-{pod}"]["spec"]["volumeName"]
        label = {"metadata": {"labels": {volume: "held" if is_held else None}}}
        self.api.call("PATCH", f"/api/v1/nodes/{volume.partition('-')[0]}", label)

    def kill(self, pod: str, signal: str = "KILL") -> None:
        (status,) = self.pod(pod)["status"]["containerStatuses"]
        socket = f"/proc/{self.node_of(pod).system.pid}/root/run/containerd/containerd.sock"
        task = status["containerID"].partition("//")[2]
        must("ctr", "--address", socket, *"--namespace k8s.io tasks kill -s".split(), signal, task)

    def logs(self) -> str:
        """What all containers have printed, as far as the nodes still have it."""
        return "".join(log.read_text() for log in self.work.glob("node?/log/pods/*/*/*.log"))
