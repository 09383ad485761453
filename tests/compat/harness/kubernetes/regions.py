"""Two releases as two regions, with the commands of docs/kubernetes.md.

The east is reached by multi-cluster DNS, and the west by load balancers.
"""

import copy
import json
from functools import partial

from .. import remoting
from ..process import check
from .control_plane import CORE
from .network import LOAD_BALANCERS
from .release import PATIENCE, accepts, members
from .scenarios import evict_member, lose_volumes, measured
from .secure import apply_secrets, security
from .standin import StandInRelease
from .tools import must, rejected

EAST, WEST = members("a"), members("a", "w")
HOLD = "/var/lib/raftmq/hold"


def execute(release: StandInRelease, pod: str, *command: str, status: int = 0) -> str:
    done = release.container(pod).execute(*command, seconds=PATIENCE)
    check(done.returncode == status, f"{pod}: {' '.join(command)}:\n{done.stdout}")
    return done.stdout


def storetool(release: StandInRelease, pod: str, *words: str, status: int = 0) -> str:
    return execute(release, pod, "storetool", *words, f"-c/etc/raftmq/{pod}.conf", status=status)


def publish_names(release: StandInRelease) -> None:
    for number, (name, service) in enumerate(release.api.items("services").items(), 1):
        if name.startswith("r-"):
            release.public_names[f"{name}.east.test"] = service["spec"]["clusterIP"]
        elif service["spec"]["type"] == "LoadBalancer":
            address = f"{LOAD_BALANCERS}.{number}"
            status = {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}
            release.api.call("PATCH", f"{CORE}/services/{name}/status", status)
            release.public_names[f"{name.removesuffix('-external')}.west.test"] = address


def roll(release: StandInRelease, **changes: object) -> None:
    """Requires that `helm upgrade --wait` replaces every member."""
    old = {name: release.kubelet.pods[name] for name in members("a", release.name)}
    release.values.update(changes)
    must(*release.upgrade_command(), "--wait", seconds=330)
    kept = [name for name, pod in old.items() if release.kubelet.pods[name] is pod]
    check(not kept, f"{kept} were not replaced")
    release.wait_ready()


def require_standby(release: StandInRelease, *ids: int) -> None:
    (group,) = json.loads(release.admin("regionStatus", "--json"))
    found = [member["id"] for member in group["members"] if member["isStandby"]]
    check(found == list(ids), f"the standby is not {ids}: {group}")


def add_standby(east: StandInRelease, west: StandInRelease) -> None:
    region = {"name": "east", "domain": "east.test"}
    roll(east, region={**region, "peer": {"release": west.name, "domain": "west.test"}})
    west.apply(wait=False)
    publish_names(west)
    for number, pod in enumerate(EAST):
        east.admin("updateMember", "-g", "a", "-i", f"n{number}", "-a", f"{pod}.east.test:40911")
    for number, pod in enumerate(WEST, 3):
        west.wait(partial(accepts, f"{pod}.west.test", 40911), f"the Raft port of {pod}")
        check(pod not in west.ready(), f"{pod} is ready before it is a member")
        east.admin("addMember", "-g", "a", "-i", f"n{number}", "-a", f"{pod}.west.test:40911")
    west.kubectl("rollout", "status", "statefulset", "w-a")
    west.wait_ready()
    for pod in members("namesrv", west.name):
        west.wait(partial(remoting.members, f"{pod}.west.test:9876", "a"), f"a route at {pod}")
    require_standby(west, 3, 4, 5)


def take_over(east: StandInRelease, west: StandInRelease) -> None:
    """The east takes over during a partition, in which the west acknowledges a message."""
    west.admin("updateTopic", "-c", "DefaultCluster", "-t", "Fork", "-r", "1", "-w", "1")
    must(*east.tools.helm, "test", east.name, seconds=330)
    pods = east.kubelet.pods.values()
    sides = [",".join(pod.host.address for pod in pods if pod.name[0] == side) for side in "rw"]
    rules = "".join(f"ip saddr {{{a}}} ip daddr {{{b}}} drop; " for a, b in (sides, sides[::-1]))
    must("nft", f"table ip cut {{ chain cut {{ type filter hook forward priority 0; {rules}}}; }}")
    queue = ("-t", "Fork", "-b", "a", "-i", "0")
    west.admin("sendMessage", *queue, "-p", "left-behind")
    east.wait(lambda: east.ready().isdisjoint(EAST), "the standby to miss its leader")
    shown = storetool(east, EAST[0], "takeover", status=1)
    check("nothing was changed" in shown, shown)
    print(storetool(east, EAST[0], "takeover", "--confirm").splitlines()[-1])
    east.wait_ready()
    east.admin("sendMessage", *queue, "-p", "after-takeover")
    must("nft", "delete table ip cut")

    def has_logged(text: str) -> bool:
        containers = [west.kubelet.pods[pod].container for pod in WEST]
        return all(it and text in it.child.log.read_text() for it in containers)

    west.wait(partial(has_logged, "this member is fenced"), "the fence")
    west.wait(lambda: west.ready().isdisjoint(WEST), "fenced members to leave their Services")
    for pod in WEST:
        execute(west, pod, "touch", HOLD)
    west.kubectl("delete", "pod", *WEST)
    west.wait(partial(has_logged, HOLD), "pods without a running member")
    shown = storetool(west, WEST[0], "salvage")
    check("found 1 message(s)" in shown, shown)
    print(storetool(west, WEST[0], "salvage", "--send").splitlines()[-1])
    for pod in WEST:
        storetool(west, pod, "salvage", "--rejoin")
        execute(west, pod, "rm", HOLD)
    west.wait_ready()
    require_standby(west, 3, 4, 5)
    stored = west.admin("consumeMessage", *queue)
    check(stored.count("left-behind") == stored.count("after-takeover") == 1, stored)


def regions(east: StandInRelease) -> None:
    """A release gains a standby, switches over, takes over again, and salvages the other side."""
    apply_secrets(east, east.work / "security", "unused-secret")
    east.values["broker"]["config"]["shutdownForwardMs"] = 2000
    # Twelve pods and their DNS share one machine.
    timeouts = {"raftElectionTimeoutMinMs": 1500, "raftElectionTimeoutMaxMs": 2500}
    east.values["broker"]["config"] |= {**timeouts, "raftHeartbeatIntervalMs": 300}
    east.values["namesrv"] = {"config": {"waitSecondsForService": 5}}
    # The Java clients have no credentials, so access is enforced only once they have finished.
    east.values["security"] = security("preferred", "enforcing", "audit")
    west = copy.copy(east)
    west.name = "w"
    region = {"name": "west", "join": True, "peer": {"release": east.name, "domain": "east.test"}}
    external = {"type": "LoadBalancer", "domain": "west.test"}
    west.values = {**east.values, "region": region, "external": external}

    east.apply()
    publish_names(east)
    producers = east.produce()
    with measured(east, "new standby"):
        add_standby(east, west)
    rejected("region.join cannot change", *west.upgrade_command(region={**region, "join": False}))
    rejected("must stay west", *west.upgrade_command(region={**region, "name": "north"}))
    label = ("label", "--overwrite", "statefulset", "w-a")
    west.kubectl(*label, "raftmq/raft-tls-mode=preferred")
    rejected("before you set region.peer", *west.upgrade_command())
    west.kubectl(*label, "raftmq/raft-tls-mode=enforcing")

    failed = [producer.of("failed") for producer in producers]
    with measured(east, "upgrade of the standby in the west"):
        roll(west, image="raftmq:next")
    with measured(east, "switchover"):
        switch = "mqadmin switchRegion -c DefaultCluster -r west -w 35"
        execute(east, members("namesrv")[0], *switch.split())
    require_standby(east, 0, 1, 2)
    with measured(east, "upgrade of the standby in the east"):
        roll(east, image="raftmq:next")
    east.read_back()

    evict_member(east)
    east.kubelet.held.clear()
    east.wait_ready()
    for release in (east, west):
        release.values["security"] = security("enforcing", "enforcing", "enforce")
        release.apply(wait=False)
    east.wait_ready()
    # The founding members must not form a second group.
    lose_volumes(east, *EAST)
    east.wait_ready()
    require_standby(east, 0, 1, 2)
    take_over(east, west)
    check(failed == [producer.of("failed") for producer in producers], "sends have failed")
