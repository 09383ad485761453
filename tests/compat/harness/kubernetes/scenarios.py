"""What operators do with a release, and what happens to it."""

import contextlib
import json
import sys
import time
from collections.abc import Iterator

from .. import remoting
from ..checks import all_of
from ..java import all_versions
from ..paths import PROJECT, binaries
from ..process import Child, check
from ..v5.driver import now
from . import network
from .chart import VARIANTS
from .control_plane import CORE, ZONES, ApiError
from .nodes import images
from .nodes.cluster import NodeRelease
from .nodes.traffic import Traffic
from .release import GRPC, NAME, NAMESRV, Release, members
from .tools import CHART, must, rejected

GROUP = members("a")
RELEASED_CHART = "f32c52e:deploy/helm"


@contextlib.contextmanager
def measured(release: Release, event: str) -> Iterator[None]:
    """Requires that sends continue after the event, and prints how it affected each producer."""
    running = [producer for producer in release.producers if producer.running()]
    before = [(len(p.of("sent")) - 1, len(p.of("failed"))) for p in running]
    yield
    release.more_sends()
    for producer, (sent, failed) in zip(running, before, strict=True):
        times = [int(record["at"]) for record in producer.of("sent")[sent:]]
        gap = max(later - earlier for earlier, later in zip(times, times[1:], strict=False))
        failures = len(producer.of("failed")) - failed
        version = producer.name.partition("-")[2]
        print(f"{event}: Java {version}: {len(times)} sent, {failures} failed, gap {gap} ms")


def require_no_failure(producers: list[Child]) -> None:
    for producer in producers:
        # On a busy machine, a JVM can spend its first send's timeout on loading classes.
        started = int(producer.of("sent")[0]["at"])
        failed = [it for it in producer.of("failed") if int(it["at"]) > started]
        check(not failed, f"{producer.name}: {len(failed)} sends failed: {failed[:3]}")


def probe_grpc(release: Release, endpoint: str, *enter: object) -> None:
    must(*enter, sys.executable, "-B", "-m", "harness.v5.probe", release.work, endpoint)


def install(release: Release) -> None:
    """Validation, first start, placement, metrics, `helm test` and the disruption budget."""
    helm, manifest = release.tools.helm, release.work / "manifest.yaml"
    validate = [*release.tools.kubectl, "create", "--dry-run=server", "--validate=strict"]
    validate += ["--warnings-as-errors", "-f", str(manifest)]
    release.wait(lambda: release.api.items("serviceaccounts"), "the default service account")
    for values in VARIANTS:
        manifest.write_text(must(*helm, "template", NAME, *release.tools.chart(values)))
        must(*validate)
    as_root = release.tools.chart({"podSecurityContext": {"runAsUser": 0}})
    manifest.write_text(must(*helm, "template", NAME, *as_root))
    rejected("PodSecurity", *validate)

    release.values["namesrv"] = {"config": {"waitSecondsForService": 1}}
    must(*release.upgrade_command(), "--wait", seconds=330)
    release.wait_ready()
    pods = release.api.items("pods")
    for names in (GROUP, members("namesrv")):
        zones = {ZONES[pods[name]["spec"]["nodeName"]] for name in names}
        check(len(zones) == 3, f"{names} run in the zones {zones}")
    for name, pod in pods.items():
        port = int(pod["metadata"]["annotations"]["prometheus.io/port"])
        page = network.get(pod["status"]["podIP"], port, "/metrics", 30)
        check("\nraftmq_" in page, f"{name} has no metrics:\n{page}")
        check(not release.restarts(name), f"{name} was restarted")
    endpoint = NAMESRV.replace("namesrv", "a").replace("9876", "10900")
    release.wait(lambda: remoting.members(NAMESRV, "a").get(0) == endpoint, "the leader endpoint")
    must(*helm, "test", NAME, seconds=330)
    probe_grpc(release, GRPC)
    rejected("missing from groups", *release.upgrade_command(groups=[{"name": "b"}]))
    evict_member(release)


def drain(release: NodeRelease) -> None:
    """The checks of `install` on real nodes, and a drain of the leader's node under traffic."""
    install(release)
    release.hold(GROUP[0], False)
    release.wait_ready()
    traffic = Traffic(release, "Drained")
    node, began = release.node_of(release.leader()).name, now()
    release.kubectl("drain", node, "--ignore-daemonsets")
    traffic.wait_for_all()
    second = next(name for name in release.nodes if name != node)
    rejected("disruption budget", *release.tools.kubectl, "drain", second, "--timeout=3s")
    release.kubectl("uncordon", node, second)
    release.wait_ready()
    print(f"drain: longest pauses in seconds: {traffic.pauses(began)}")
    traffic.read_back()


def evict_member(release: Release) -> None:
    """Evicts and holds pod 0. The disruption budget and the upgrade check protect the others."""
    group, pods = f"{release.name}-a", members("a", release.name)

    def evicts(name: str) -> bool:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        try:
            return bool(release.api.call("POST", f"{CORE}/pods/{name}/eviction", eviction))
        except ApiError as error:
            check("disruption budget" in str(error), str(error))
            return False

    release.hold(pods[0])
    release.wait(lambda: evicts(pods[0]), "the first eviction")
    check(not evicts(pods[1]), "two members of a group were evicted")
    release.wait(lambda: "2/3" in release.kubectl("get", "statefulset", group), "the status")
    rejected("allowDegradedUpgrade", *release.upgrade_command())
    must(*release.upgrade_command(allowDegradedUpgrade=True), "--dry-run=server")


def upgrade(release: NodeRelease) -> None:
    """Upgrades 0.9.0 and adds a group without a failed send, then removes that group."""
    release.tools.source = release.work / "released.tgz"
    archive = ("archive", "--prefix=raftmq/", "--output", release.tools.source, RELEASED_CHART)
    must("git", "-C", PROJECT, *archive)
    release.values["image"] = images.RELEASED
    release.apply()
    traffic = Traffic(release, "Upgraded")
    producers = release.produce()
    consumer = release.java(all_versions()[-1], "Push", "--heartbeat 30000")
    old = release.uids()

    def is_done() -> bool:
        ready = release.ready()
        for names in (GROUP, members("namesrv")):
            check(len(ready.intersection(names)) >= 2, f"only {ready} are ready")
        return release.is_rolled_out()

    with measured(release, "rolling upgrade"):
        release.tools.source = CHART
        release.values["image"] = images.CURRENT
        release.apply(wait=False)
        release.wait(is_done, "the upgrade")
    kept = old.items() & release.uids().items()
    check(not kept, f"{kept} were not replaced")
    traffic.wait_for_all()
    traffic.read_back()

    with measured(release, "new group"):
        release.values["groups"].append({"name": "b"})
        release.apply()
        release.admin("updateTopic", "-c", "DefaultCluster", "-t", "Orders")
        for producer in producers:
            producer.wait_for(lambda p: p.of("sent")[-1]["broker"] == "b", 120, "a send to b")
    release.read_back()
    require_no_failure(producers)
    sent = [record["body"] for producer in producers for record in producer.of("sent")]
    consumer.wait_for(*all_of(sent))

    release.kubectl("delete", "statefulset", f"{NAME}-b")
    release.values["groups"].pop()
    release.apply()
    claims = release.api.items("persistentvolumeclaims")
    check(all(f"data-{name}" in claims for name in members("b")), f"only {list(claims)} are left")


def catch_up(release: NodeRelease) -> None:
    """A config change rolls the pods, and waits for a member that is far behind on a slow link."""
    release.apply()
    release.admin("updateTopic", "-c", "DefaultCluster", "-t", "Backlog")
    change = ["-c", "DefaultCluster", "-k", "fileReservedTime", "-v", "48"]
    release.admin("updateBrokerConfig", *change)
    first, second, old = GROUP[2], GROUP[1], release.uids()
    link = release.node_of(first).host.link
    release.hold(first)
    release.values["broker"]["config"]["fileReservedTime"] = 24
    release.apply(wait=False)
    release.wait(lambda: release.uids().get(first) not in (None, old[first]), "the first stop")
    load = ["-t", "Backlog", "-s", 8192, "-q", 4000, "-w", 4]
    must(binaries() / "benchmark", "producer", "-n", NAMESRV, *load, seconds=300)
    goal = release.status()[release.leader()]["committedIndex"]
    must("tc", "qdisc", "add", "dev", link, *"root tbf rate 16mbit burst 128k latency 50ms".split())
    release.hold(first, False)
    began = time.monotonic()
    release.wait(lambda: release.uids().get(second) != old[second], "the second stop")
    applied = release.status()[first]["appliedIndex"]
    check(applied >= goal, f"the upgrade continued with {first} at {applied} of {goal}")
    print(f"the upgrade waited {time.monotonic() - began:.0f} s for {goal} entries")
    release.wait_ready()

    def has_new_config(name: str) -> bool:
        config = release.admin("getBrokerConfig", "-b", f"{name}:10911")
        return "fileReservedTime=24" in config.replace(" ", "")

    # The retention becomes shorter once the last member has reported its file to the leader.
    release.wait(lambda: all(map(has_new_config, GROUP)), "the new config on all members")


def lose_volumes(release: Release, *pods: str) -> None:
    """The commands of docs/kubernetes.md."""
    release.kubectl("delete", "pvc", "--wait=false", *(f"data-{name}" for name in pods))
    release.kubectl("delete", "pod", *pods)


def faults(release: NodeRelease) -> None:
    """The leader loses its process and its volume."""
    release.apply()
    release.produce()
    with measured(release, "killed container"):
        name = release.leader()
        release.kill(name)
        release.wait(lambda: release.restarts(name), "the restart")
        release.wait_ready()
    with measured(release, "lost volume"):
        name = release.leader()
        before = release.api.items("persistentvolumeclaims")[f"data-{name}"]["spec"]["volumeName"]
        lose_volumes(release, name)
        release.wait_ready()
        after = release.api.items("persistentvolumeclaims")[f"data-{name}"]["spec"]["volumeName"]
        check(before != after, f"{name} still has {before}")
    # The member with the new volume has to serve the old messages.
    if release.leader() != name:
        release.admin("transferLeader", "-g", "a", "-i", f"n{name[-1]}")
    release.read_back()


def second_group(release: NodeRelease) -> None:
    """Neither scaling, nor reinstalling, nor empty volumes replace the group by another one."""
    release.apply()
    release.produce()
    release.kubectl("scale", "statefulset", f"{NAME}-a", "--replicas=4")
    release.wait(lambda: release.restarts(f"{NAME}-a-3"), "the fourth pod to fail")
    release.kubectl("scale", "statefulset", f"{NAME}-a", "--replicas=1")
    release.wait(lambda: not release.ready().intersection(GROUP), "the loss of the quorum")
    release.kubectl("scale", "statefulset", f"{NAME}-a", "--replicas=3")
    release.wait_ready()
    release.more_sends()
    release.read_back()

    goal = release.status()[release.leader()]["committedIndex"]
    release.wait(lambda: release.status()[GROUP[2]]["appliedIndex"] >= goal, "replication")
    release.uninstall()
    release.kubectl("delete", "pvc", *(f"data-{name}" for name in GROUP[:2]))
    release.hold(GROUP[2])
    # One of the other two may take its node meanwhile.
    release.values["spread"] = {"nodes": "preferred"}
    release.apply(wait=False)
    release.wait(lambda: release.ready().issuperset(members("namesrv")), "the nameservers")
    time.sleep(15)
    for name in GROUP[:2]:
        in_pod = [*release.tools.kubectl, "exec", name, "--"]
        rejected("group a", *in_pod, "healthy.sh", 5557, "/readyz")
    release.hold(GROUP[2], False)
    release.wait_ready()
    release.read_back()

    # Only the nameservers' volumes remember the group now.
    release.uninstall()
    release.kubectl("delete", "pvc", *(f"data-{name}" for name in GROUP))
    release.apply()
    release.wait(lambda: "belongs to another commit log" in release.logs(), "the conflict")
    listed = remoting.loads(remoting.call(NAMESRV, remoting.GET_BROKER_CLUSTER_INFO))
    check(not listed["brokerAddrTable"], f"an empty group is registered: {json.dumps(listed)}")


def external(release: NodeRelease) -> None:
    """Clients that reach neither pods nor cluster IPs use node ports, then load balancers."""
    networks = (network.NODE, f"{network.LOAD_BALANCERS}.0/24")
    outside = network.Host(release.work, network.OUTSIDE, *networks).enter

    def use(namesrv: str, host_suffix: str) -> None:
        producers = release.produce(namesrv, outside)
        addresses = remoting.members(NAMESRV, "a").values()
        check(len(set(addresses)) == 4, f"the route has {addresses}")
        for address in addresses:
            host, _, port = address.rpartition(":")
            check(host.endswith(host_suffix), f"the route has {address}")
            for target in (address, f"{host}:{int(port) - 2}"):
                must(*outside, binaries() / "mqadmin", "brokerStatus", "-b", target)
        with measured(release, f"{release.values['external']['type']}, deleted leader"):
            release.kubectl("delete", "pod", release.leader())
            release.wait_ready()
        release.read_back(namesrv, outside)
        require_no_failure(producers)
        must(*release.tools.helm, "test", NAME, seconds=330)

    release.values["groups"][0]["nodePort"] = 30910
    release.values["external"] = {"type": "NodePort", "host": network.NODE}
    release.apply()
    use(f"{network.NODE}:30876", network.NODE)

    source = [f"{network.OUTSIDE}/32", f"{network.NODE}/32", f"{network.PODS}.0/16"]
    domain = "mq.test"
    release.values["external"] = {"type": "LoadBalancer", "domain": domain, "sourceRanges": source}
    first, old = GROUP[2], release.uids()
    release.apply(wait=False)
    # As with a cloud provider, addresses and names appear after the first pod has started.
    release.wait(lambda: release.uids().get(first) not in (None, old[first]), "the first new pod")
    time.sleep(5)
    for number, (name, service) in enumerate(release.api.items("services").items(), 1):
        if service["spec"]["type"] == "LoadBalancer":
            check(len(service["spec"]["ports"]) <= 2, f"{name} exposes more than client ports")
            address = f"{network.LOAD_BALANCERS}.{number}"
            status = {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}
            release.api.call("PATCH", f"{CORE}/services/{name}/status", status)
            host = service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]
            release.publish(host, address)
    release.wait_ready()
    check(not release.restarts(first), f"{first} did not wait for its name")
    use(f"{NAME}-namesrv.{domain}:9876", domain)
