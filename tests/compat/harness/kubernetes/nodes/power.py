"""The leader's node loses power, and nobody deletes its pods."""

import os
import time
from signal import SIGCONT, SIGSTOP

from ...process import check
from ...v5.driver import now
from ..control_plane import CORE
from ..release import NAME, NAMESRV, members
from ..scenarios import measured, require_no_failure
from ..tools import must
from . import images
from .cluster import NodeRelease
from .node import Node
from .traffic import Traffic

SERVICES = (f"{NAME}-a", f"{NAME}-grpc")
AWAY_SECONDS = 120
# Targets for an idle machine. On any other, only the waits that the features remove are ruled out.
ROUTED_MAX, PAUSE_MAX = (3, 5) if "RAFTMQ_TESTS_TIMED" in os.environ else (20, 20)


def routes(node: Node) -> str:
    """The node's rules for new connections to the Services, which name the pods' addresses."""
    rules = must(*node.host.enter, "nft", "list", "table", "ip", "kube-proxy").splitlines()
    choices = (rule for rule in rules if "numgen" in rule)
    return "".join(rule for rule in choices if any(f"/{it}/" in rule for it in SERVICES))


class Outage:
    """Clients on another node, all connected to the leader: the worst case when that is lost."""

    def __init__(self, release: NodeRelease, topic: str):
        self.release, pod = release, release.leader()
        self.lost = release.node_of(pod)
        self.other = next(node for node in release.nodes.values() if node is not self.lost)
        self.address = release.pod(pod)["status"]["podIP"]
        self._server = f"Server group-a/n{pod[-1]} is "
        self._allow_only(pod)
        self.traffic = Traffic(release, topic, self.other.host.enter)
        self._allow_only(None)
        if release.leader() != pod:
            release.admin("transferLeader", "-g", "a", "-i", f"n{pod[-1]}")
        self.traffic.wait_for_all()

    def _allow_only(self, pod: str | None) -> None:
        if "nodeProxy" in self.release.values:
            # The proxies' checks fail at a closed port.
            for name in members("a"):
                target = '"metrics"' if pod in (name, None) else 1
                patch = f'{{"spec": {{"ports": [{{"port": 5557, "targetPort": {target}}}]}}}}'
                self.release.kubectl("patch", "service", name, "--patch", patch)
            time.sleep(3)
            return
        selector = {"spec": {"selector": {"statefulset.kubernetes.io/pod-name": pod}}}
        for service in SERVICES:
            self.release.api.call("PATCH", f"{CORE}/services/{service}", selector)
        former = f"mod {3 if pod else 1}"
        self.release.wait(lambda: former not in routes(self.other), "kube-proxy")

    def _is_routed(self) -> bool:
        if "nodeProxy" in self.release.values:
            log = max(self.other.directory.glob("log/pods/*-node-proxy-*/haproxy/*.log"))
            states = [line for line in log.read_text().splitlines() if self._server in line]
            return not states or " is UP" in states[-1]
        return f"__{self.address}/" in routes(self.other)

    def suffer(self, seconds: float) -> tuple[float, dict[str, float]]:
        """Returns for how long new connections went to the lost pod, and the clients' pauses."""
        check(self._is_routed(), "the pod gets no connections even before the outage")
        began = now()
        self.lost.power_off()
        self.release.wait(lambda: not self._is_routed(), "the lost pod to get no connections")
        routed = (now() - began) / 1000
        while now() < began + 1000 * seconds:
            check(not self._is_routed(), "the lost pod gets connections again")
            time.sleep(2)
        pauses = self.traffic.pauses(began)
        print(f"new connections for {routed:.1f} s; longest pauses in seconds: {pauses}")
        return routed, pauses

    def end(self) -> None:
        self.lost.power_on()
        self.release.wait_for_node(self.lost.name)
        self.release.wait_ready()
        self.traffic.wait_for_all()
        self.traffic.read_back()


def lost_node(release: NodeRelease) -> None:
    """Without the rights, Kubernetes takes its time. With them, the leader does not wait for it."""
    release.values["withdrawal"] = {"enabled": True, "createRole": False}
    release.apply()
    release.wait(lambda: 'cannot get resource "pods/status"' in release.doctor(), "the finding")
    outage = Outage(release, "Unprivileged")
    check(outage.suffer(AWAY_SECONDS)[0] > ROUTED_MAX, "something else withdraws the pod")
    outage.end()

    release.values["withdrawal"]["createRole"] = True
    release.apply()
    release.wait(lambda: "pod_withdrawal_fails" not in release.doctor(), "the rights")
    outage = Outage(release, "Withdrawn")
    check(outage.suffer(AWAY_SECONDS)[0] <= ROUTED_MAX, f"not withdrawn within {ROUTED_MAX} s")
    outage.end()


def node_proxy(release: NodeRelease) -> None:
    """With the proxies, open connections recover too, even while the API server hangs."""
    release.values |= {"withdrawal": {"enabled": True}, "nodeProxy": {"image": images.HAPROXY}}
    must(*release.upgrade_command(), "--wait", seconds=330)
    must(*release.tools.helm, "test", NAME, seconds=330)
    results = []
    for topic, signal in ("Proxied", SIGCONT), ("WithoutApi", SIGSTOP):
        outage = Outage(release, topic)
        os.kill(release.api.server.pid, signal)
        results.append(outage.suffer(AWAY_SECONDS))
        os.kill(release.api.server.pid, SIGCONT)
        outage.end()
    for routed, pauses in results:
        check(routed <= ROUTED_MAX, f"new connections went there for more than {ROUTED_MAX} s")
        check(max(pauses.values()) <= PAUSE_MAX, f"a client paused for more than {PAUSE_MAX} s")


def proxy_upgrade(release: NodeRelease) -> None:
    """Adds the proxies to a running release, and then replaces every member behind them."""
    inside = release.nodes["node1"].host.enter
    release.apply()
    release.produce(NAMESRV, inside)
    for in_service in False, True:
        release.values["nodeProxy"] = {"image": images.HAPROXY, "inService": in_service}
        must(*release.upgrade_command(), "--wait", seconds=330)
    release.produce(NAMESRV, inside)
    with measured(release, "rolling upgrade"):
        release.values["withdrawal"] = {"enabled": True}
        release.apply()
    release.read_back(NAMESRV, inside)
    require_no_failure([it for it in release.producers if "4.9" not in it.name])
