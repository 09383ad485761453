"""300 consumers behind HAProxy through a leader kill and a rolling restart.

`python3 -m harness.matrix.fleet DIRECTORY` runs as the first process of its own network and PID
namespaces, so its exit stops everything.
"""

import contextlib
import dataclasses
import http.client
import itertools
import os
import re
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from ..clusters import CLUSTER, MEMBERS
from ..paths import SERVER_VERSION
from ..process import Failure, check, wait_until
from ..v5.clients import JAVA_SDK, Sdk, launch_java
from ..v5.driver import PATIENCE, Client, Driver, Record, SdkError, bodies, now
from .setups import FRONT, HOSTS, Balanced, must

FLEET = Sdk("fleet", (), partial(launch_java, SERVER_VERSION, ("RemotingDriver", "FleetDriver")))
QUEUES = {"normal": 64, "fifo": 32}
# Each consumer group's mode, topic and size. A gRPC consumer of a FIFO topic polls every queue.
GROUPS = {
    "concurrent-1": ("concurrent", "normal", 50),
    "concurrent-2": ("concurrent", "normal", 50),
    "concurrent-3": ("concurrent", "normal", 50),
    "orderly-1": ("orderly", "fifo", 23),
    "orderly-2": ("orderly", "fifo", 23),
    "broadcasting": ("broadcasting", "normal", 4),
    "grpc-fifo-1": ("grpc", "fifo", 48),
    "grpc-fifo-2": ("grpc", "fifo", 48),
    "grpc-normal": ("grpc", "normal", 4),
}
# Each client has its own thread pools, and thousands of threads make each GC pause expensive.
# The SDK would log a stack trace for each long poll that a fault ends.
JVM = {
    "_JAVA_OPTIONS": "-Xms640m -Xmx640m -Xmn320m -XX:ActiveProcessorCount=1"
    " -Dcom.rocketmq.remoting.client.worker.size=1 -Drocketmq.log.level=OFF"
}
LONG_POLLS = 3000
QUIET_MS = 10_000
# A consumer rebalances every 20 s, so a wrong client list may take that long to show.
REBALANCE_SECONDS = 25
PAUSE_SECONDS = 5


class Shipped(Balanced):
    """The unchanged HAProxy config, and election timeouts that outlast a busy machine's stalls."""

    balance = "leastconn"
    settings = ("raftElectionTimeoutMinMs=3000", "raftElectionTimeoutMaxMs=4000")

    def long_polls(self) -> int:
        """The gRPC receives that wait on the leader."""
        address = HOSTS[self.wait_whole()]
        with contextlib.closing(http.client.HTTPConnection(address, 5557, PATIENCE)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return sum(map(int, re.findall(r"^raftmq_pop_long_polls\S* (\d+)", text, re.MULTILINE)))


@dataclasses.dataclass
class Traffic:
    """A producer that alternates between the topics. `sent` has the acknowledged messages."""

    producer: Client
    sent: list[Record] = dataclasses.field(default_factory=list)
    failed: list[Record] = dataclasses.field(default_factory=list)
    stop: threading.Event = dataclasses.field(default_factory=threading.Event)

    def run(self) -> None:
        for number, topic in enumerate(itertools.cycle(QUEUES)):
            if self.stop.wait(0.2):
                return
            self.producer.topic = topic
            key = {"group": f"key-{number}"} if topic == "fifo" else {}
            try:
                self.sent.append(self.producer.send(str(number), 0, None, **key))
            except SdkError:
                self.failed.append({"at": str(now())})


def start_consumers(setup: Shipped, remoting: Driver, grpc: Driver) -> dict[str, list[Client]]:
    """Returns the sets of consumers that must each receive every message of their topic."""
    for topic, count in QUEUES.items():
        shape = ("-r", str(count), "-w", str(count), "-a", f"+message.type={topic.upper()}")
        setup.admin("updateTopic", "-c", CLUSTER, "-t", topic, *shape)
    readers: dict[str, list[Client]] = {}
    for group, (mode, topic, size) in GROUPS.items():
        is_fifo = str(topic == "fifo").lower()
        setup.admin("updateSubGroup", "-c", CLUSTER, "-g", group, "-o", is_fifo, "-d", "true")
        options = {"group": group, "mode": mode, "threads": 1, "endpoint": f"{FRONT}:8081"}
        driver = grpc if mode == "grpc" else remoting
        clients = [Client(driver, "push", topic, plaintext=True, **options) for _ in range(size)]
        if mode == "broadcasting":
            readers |= {f"{group} {client.name}": [client] for client in clients}
        else:
            readers[group] = clients
    return readers


def is_settled(remoting: Driver) -> bool:
    """Whether the remoting consumers hold all their queues, and have stopped exchanging them."""
    taken, released = remoting.of("taken"), remoting.of("released")
    held = Counter(it["group"] for it in taken if it["topic"] in QUEUES)
    held -= Counter(it["group"] for it in released if it["topic"] in QUEUES)
    wanted = {
        group: QUEUES[topic] * (size if mode == "broadcasting" else 1)
        for group, (mode, topic, size) in GROUPS.items()
        if mode != "grpc"
    }
    return held == wanted and all(int(it["at"]) < now() - QUIET_MS for it in released)


def disturb(setup: Shipped) -> dict[str, int]:
    """Runs the phases, and returns the start of each."""
    phases = {"settled": now()}
    time.sleep(PAUSE_SECONDS)
    leader = setup.wait_whole()
    phases[f"kill {leader}"] = now()
    setup.inject("kill", leader)
    time.sleep(REBALANCE_SECONDS)
    phases[f"start {leader}"] = now()
    setup.repair("kill", leader)
    for member in MEMBERS:
        setup.wait_whole()
        time.sleep(PAUSE_SECONDS)
        role = "leader" if setup.wait_whole() == member else "follower"
        phases[f"restart {role} {member}"] = now()
        setup.brokers[member].terminate(PATIENCE)
        setup.repair("kill", member)
    setup.wait_whole()
    time.sleep(REBALANCE_SECONDS)
    return phases


def missing(readers: dict[str, list[Client]], sent: list[Record]) -> dict[str, list[str]]:
    """The acknowledged messages that each reader has not received."""
    found = {}
    for name, clients in readers.items():
        wanted = {it["body"] for it in sent if it["topic"] == clients[0].topic}
        if lacking := wanted.difference(*(bodies(client.got) for client in clients)):
            found[name] = sorted(lacking, key=int)
    return found


def report(
    phases: dict[str, int], traffic: Traffic, readers: dict[str, list[Client]], remoting: Driver
) -> None:
    """Prints each phase. A delay runs from a send's acknowledgement, and counts for its phase."""
    acknowledged = {it["body"]: it["at"] for it in traffic.sent}
    duplicates: list[Record] = []
    delays: dict[str, list[tuple[int, int]]] = {"remoting": [], "gRPC": []}
    for clients in readers.values():
        first: dict[str, Record] = {}
        for got in sorted((it for client in clients for it in client.got), key=lambda it: it["at"]):
            if first.setdefault(got["body"], got) is not got:
                duplicates.append(got)
            elif at := int(acknowledged.get(got["body"], 0)):
                protocol = "remoting" if clients[0].driver is remoting else "gRPC"
                delays[protocol].append((at, int(got["at"]) - at))
    events = {"sent": traffic.sent, "failed": traffic.failed, "duplicates": duplicates}
    events |= {"notices": remoting.of("notice"), "releases": remoting.of("released")}
    for (phase, begin), end in zip(phases.items(), [*phases.values(), now()][1:], strict=True):
        counts = [
            f"{sum(begin <= int(it['at']) < end for it in records)} {name}"
            for name, records in events.items()
        ]
        longest = [
            f"{name} {max([0, *(ms for at, ms in pairs if begin <= at < end)]) / 1000:.1f} s"
            for name, pairs in delays.items()
        ]
        print(f"{phase}: {', '.join(counts)}; longest delay: {', '.join(longest)}")


def run(work: Path) -> None:
    must("ip", "link", "set", "lo", "up")
    remoting, grpc = FLEET.start(work, f"{FRONT}:9876", JVM), JAVA_SDK.start(work, "", JVM)
    # The servers inherit this priority. Without it, the clients' threads starve them, HAProxy's
    # checks time out, and the reconnecting clients prolong the overload.
    os.nice(-20)
    setup = Shipped(work)
    readers = start_consumers(setup, remoting, grpc)
    wait_until(lambda: is_settled(remoting), PATIENCE, "the consumers to settle", 1)
    for _ in range(30):
        if (polls := setup.long_polls()) >= LONG_POLLS:
            break
        time.sleep(1)
    traffic = Traffic(Client(remoting, "producer", "normal"))
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(traffic.run)
        try:
            phases = disturb(setup)
        finally:
            traffic.stop.set()
        sending.result()
    with contextlib.suppress(Failure):
        wait_until(lambda: not missing(readers, traffic.sent), PATIENCE, "all messages", 1)
    print(f"{polls} gRPC long polls on the leader")
    report(phases, traffic, readers, remoting)
    late = (it for it in remoting.of("released") if int(it["at"]) >= phases["settled"])
    problems = [f"{name} lacks {it}" for name, it in missing(readers, traffic.sent).items()]
    if released := Counter(it["group"] for it in late):
        problems.append(f"queues were released: {dict(released)}")
    if polls < LONG_POLLS:
        problems.append(f"fewer than {LONG_POLLS} long polls reached the leader")
    if len(traffic.sent) <= len(traffic.failed):
        problems.append("most sends failed")
    check(not problems, "\n".join(problems))


if __name__ == "__main__":
    try:
        run(Path(sys.argv[1]))
    except Failure as failure:
        sys.stdout.flush()
        sys.exit(str(failure))
