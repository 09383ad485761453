"""The deployments that are measured. They need root in a private network namespace."""

import json
import os
import re
import signal
import time
from pathlib import Path

from ..clusters import CLUSTER, GROUP, MEMBERS, OurCluster, start_namesrv
from ..paths import PROJECT, binaries
from ..process import Child, Failure, check, run, wait_until

# The addresses of the shipped HAProxy config. Clients, nameserver and load balancer share a host.
FRONT = "10.0.0.100"
HOSTS = {member: f"10.0.0.{10 + number}" for number, member in enumerate(MEMBERS)}


def must(*command: object) -> str:
    done = run([*command])
    check(done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}")
    return str(done.stdout)


class Setup:
    """A running broker group."""

    namesrv: str

    def admin(self, *words: str) -> str:
        return must(binaries() / "mqadmin", *words, "-n", self.namesrv)

    def leader(self) -> str | None:
        """The leader, if all members respond and have caught up."""
        try:
            members = json.loads(self.admin("memberStatus", "-g", GROUP, "--json"))["members"]
        except Failure:
            return None
        if not all(member["answers"] and not member["recovering"] for member in members):
            return None
        return next((f"n{it['id']}" for it in members if it["role"] == "leader"), None)

    def wait_whole(self) -> str:
        return str(wait_until(self.leader, 60, "a leader and two followers", 0.3))

    def aim(self) -> str:
        """Makes the member that the clients are connected to the leader, and returns it."""
        return self.wait_whole()

    def lead(self, member: str) -> str:
        if self.wait_whole() != member:
            self.admin("transferLeader", "-g", GROUP, "-i", member)
        return member

    def inject(self, fault: str, member: str) -> None:
        raise NotImplementedError

    def repair(self, fault: str, member: str) -> None:
        raise NotImplementedError


class FastTry(Setup):
    """`fast-try.sh`: one host, where the members share the leader endpoint's socket."""

    def __init__(self, work: Path) -> None:
        self.cluster = OurCluster(work / "cluster", endpoint=True)
        self.cluster.start()
        self.namesrv = self.cluster.namesrv

    def inject(self, fault: str, member: str) -> None:
        self.cluster.kill(member)

    def repair(self, fault: str, member: str) -> None:
        self.cluster.restart(member)


class Hosts(Setup):
    """Three hosts on a bridge, with RocketMQ's DLedger configs."""

    settings: tuple[str, ...] = ()

    def __init__(self, work: Path) -> None:
        self.work = work
        self.namesrv = f"{FRONT}:9876"
        self.starts = 0
        must("ip", "link", "add", "lan", "up", "type", "bridge")
        must("ip", "address", "add", f"{FRONT}/24", "dev", "lan")
        start_namesrv(work, 9876)
        self.hosts = {member: self._plug_in(member) for member in MEMBERS}
        self.brokers = {member: self._start(member) for member in MEMBERS}

    def _plug_in(self, member: str) -> list[object]:
        """Creates a host, and returns the prefix of commands that run there."""
        idle = ["unshare", "--net", "sh", "-c", "echo @up; exec cat"]
        host = Child(member, idle, self.work / f"{member}-host.log")
        host.wait_for(lambda child: child.of("up"), 10, "its namespace")
        must("ip", "link", "add", member, "type", "veth", "peer", "eth0", "netns", host.pid)
        must("ip", "link", "set", member, "master", "lan", "up")
        there = ["nsenter", "--net", "--target", host.pid]
        must(*there, "ip", "address", "add", f"{HOSTS[member]}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            must(*there, "ip", "link", "set", device, "up")
        return there

    def _start(self, member: str) -> Child:
        self.starts += 1
        settings = [
            f"brokerClusterName={CLUSTER}",
            f"brokerName={GROUP}",
            f"brokerIP1={HOSTS[member]}",
            f"namesrvAddr={self.namesrv}",
            f"storePathRootDir={self.work / member}",
            "enableDLegerCommitLog=true",
            f"dLegerGroup={GROUP}",
            "dLegerPeers=" + ";".join(f"{id_}-{host}:40911" for id_, host in HOSTS.items()),
            f"dLegerSelfId={member}",
            *self.settings,
        ]
        command = [*self.hosts[member], binaries() / "mqbroker", *settings]
        return Child(member, command, self.work / f"{member}-{self.starts}.log")

    def inject(self, fault: str, member: str) -> None:
        if fault == "freeze":
            os.kill(self.brokers[member].pid, signal.SIGSTOP)
            return
        if fault == "vanish":
            must("ip", "link", "set", member, "nomaster")
        self.brokers[member].kill()

    def repair(self, fault: str, member: str) -> None:
        if fault == "freeze":
            os.kill(self.brokers[member].pid, signal.SIGCONT)
            return
        must("ip", "link", "set", member, "master", "lan")
        self.brokers[member] = self._start(member)


class Supervised(Hosts):
    """A killed member starts again after the `RestartSec` of the shipped systemd unit."""

    def inject(self, fault: str, member: str) -> None:
        unit = (PROJECT / "deploy/systemd/raftmq-broker@.service").read_text(encoding="utf-8")
        (pause_ms,) = re.findall(r"^RestartSec=(\d+)ms$", unit, re.MULTILINE)
        super().inject(fault, member)
        # systemd rounds its timers up to a multiple of 250 ms.
        time.sleep(int(pause_ms) / 1000 + 0.25)
        self.brokers[member] = self._start(member)

    def repair(self, fault: str, member: str) -> None:
        pass


class Balanced(Hosts):
    """The shipped HAProxy config. For the worst case, all clients connect to the same member."""

    balance = "first"

    def __init__(self, work: Path) -> None:
        config = (PROJECT / "deploy/haproxy/haproxy.cfg").read_text(encoding="utf-8")
        self.settings += tuple(re.findall(r"^#   (\w+=.*)$", config, re.MULTILINE))
        super().__init__(work)
        self.wait_whole()
        (work / "haproxy.cfg").write_text(config.replace("leastconn", self.balance))
        Child("haproxy", ["haproxy", "-db", "-f", work / "haproxy.cfg"], work / "haproxy.log")
        wait_until(lambda: must("ss", "-Hltn", "src", f"{FRONT}:10900"), 30, "HAProxy to listen")

    def busiest(self) -> str:
        sockets = must("ss", "-Htnp", "state", "established", "dport", "= :10911").splitlines()
        proxied = "".join(line for line in sockets if "haproxy" in line)
        return max(MEMBERS, key=lambda member: proxied.count(f"{HOSTS[member]}:"))

    def aim(self) -> str:
        return self.lead(self.busiest())


class BalancedOnFollower(Balanced):
    """The member that dies carries the clients' connections, and does not lead."""

    def aim(self) -> str:
        victim = self.busiest()
        self.lead(next(member for member in MEMBERS if member != victim))
        return victim
