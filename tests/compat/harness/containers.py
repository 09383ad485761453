"""The services of deploy/container/compose.yaml without a container engine: what the Containerfile and the compose file say of each
is done with namespaces. To be run as a program, by root in network, mount and process namespaces of its own; without a work
directory as its argument it only checks the files. Needs PyYAML."""

import contextlib
import os
import re
import shlex
import shutil
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

import yaml

from . import remoting
from .clusters import GROUP
from .console.api import Api
from .paths import PROJECT, binaries
from .process import Child, Failure, check, run, wait_until
from .v5.probe import probe

CONTAINER = PROJECT / "deploy" / "container"
NETWORK = "10.89.0"
MEMBERS = ("n0", "n1", "n2")

# A container: waits for its network interface, mounts what it shares with the machine, and becomes what it is to run.
START = """
    set -e
    root="$1" programs="$2" address="$3" user="$4"
    shift 4
    echo @unshared
    read -r _
    if [ "$address" != host ]; then
        ip link set lo up
        ip address add "$address/24" dev eth0
        ip link set eth0 up
    fi
    mount --rbind /usr "$root/usr"
    mount --rbind /dev "$root/dev"
    mount -t proc proc "$root/proc"
    mount --bind "$programs" "$root/opt/raftmq/lib"
    exec chroot --userspec="$user:$user" --groups= "$root" /usr/bin/env -i "$@"
"""


class Image:
    """What the last stage of the Containerfile says of its containers."""

    def __init__(self) -> None:
        text = re.sub(r"^#.*\n", "", (CONTAINER / "Containerfile").read_text(encoding="utf-8"), flags=re.M)
        lines = text.replace("\\\n", " ").splitlines()
        self.copied: list[tuple[list[str], str]] = []
        self.env: list[str] = []
        self.said: dict[str, str] = {}
        stages: list[str] = []
        for instruction, _, rest in (line.partition(" ") for line in lines if line.strip()):
            words = rest.split()
            if instruction == "FROM":
                check(len(words) == 3 and words[1] == "AS", f"a stage without a name: FROM {rest}")
                stages.append(words[2])
                self.copied, self.env, self.said = [], [], {}
            elif instruction == "COPY" and words[0].startswith("--from="):
                check(words[0].removeprefix("--from=") in stages[:-1], f"no earlier stage: COPY {rest}")
            elif instruction == "COPY":
                missing = [source for source in words[:-1] if not (PROJECT / source).exists()]
                check(not missing, f"the checkout has no {missing}: COPY {rest}")
                self.copied.append((words[:-1], words[-1]))
            elif instruction == "ENV":
                self.env += shlex.split(rest)
            else:
                self.said[instruction] = rest
        self.user = int(self.said["USER"])
        self.entrypoint: list[str] = yaml.safe_load(self.said["ENTRYPOINT"])

    def unpack(self, root: Path) -> None:
        """Makes the root folder of a container; the system's files and the programs are mounted later."""
        for folder in ("usr", "dev", "proc", "etc", "opt/raftmq/lib", self.said["VOLUME"].strip("/")):
            (root / folder).mkdir(parents=True)
        for name in ("bin", "lib", "lib64", "sbin"):
            (root / name).symlink_to(f"usr/{name}")
        shutil.copytree(PROJECT / "deploy" / "bin", root / "opt" / "raftmq" / "bin")
        for sources, target in self.copied:
            (root / target.strip("/")).mkdir(parents=True)
            for source in sources:
                shutil.copy(PROJECT / source, root / target.strip("/"))


class Container:
    """A service that runs."""

    def __init__(self, name: str, service: dict, image: Image, root: Path, addresses: dict[str, str]):
        self.name = name
        self.service = service
        self.image = image
        image.unpack(root)
        hosts = "".join(f"{address} {host}\n" for host, address in addresses.items())
        (root / "etc" / "hosts").write_text(f"127.0.0.1 localhost\n{hosts}", encoding="utf-8")
        for volume in service.get("volumes", []):
            source, target = volume.split(":")[:2]
            inside = root / target.strip("/")
            if source.startswith("."):
                shutil.copytree(CONTAINER / source, inside)
            else:
                # An empty volume gets what the image has there, and with it the owner.
                check(target == image.said["VOLUME"], f"{name} keeps {source} in {target}, and the image its files elsewhere")
                inside.mkdir(parents=True, exist_ok=True)
                os.chown(inside, image.user, image.user)
        inner = [*self.environment(), *image.entrypoint, *service["command"]]
        on_host = service.get("network_mode") == "host"
        script = ["sh", "-c", START, "sh", root, binaries(), "host" if on_host else addresses[name], image.user, *inner]
        space = ["unshare", *([] if on_host else ["--net"]), "--mount", "--pid", "--fork", "--kill-child"]
        self.child = Child(name, [*space, *script], root.parent / f"{name}.log")
        self.child.wait_for(lambda child: child.of("unshared"), 10, "its namespaces")
        # The program's process id outside of its namespace. Inside it is 1, and process 1 gets only the signals that
        # it handles.
        self.pid = run(["pgrep", "-P", self.child.pid]).stdout.strip()
        if not on_host:
            self.connect()
        self.child.write("go")
        for port in service.get("ports", []):
            host, outside, within = port.split(":")
            publish((host, int(outside)), (addresses[name], int(within)))

    def environment(self) -> list[str]:
        return [f"--chdir={self.image.said['WORKDIR']}", *self.image.env]

    def connect(self) -> None:
        """Puts a wire between the container and the bridge."""
        wire = f"to-{self.name}"
        for command in (
            ["ip", "link", "add", wire, "type", "veth", "peer", "name", "eth0", "netns", self.pid],
            ["ip", "link", "set", wire, "master", "containers", "up"],
        ):
            done = run(command)
            check(done.returncode == 0, f"{' '.join(command)}: {done.stdout}")

    def healthy(self) -> bool:
        """What the health check of the compose file says."""
        check(self.child.running(), f"{self.name} ended (log: {self.child.log})")
        kind, *test = self.service["healthcheck"]["test"]
        check(kind == "CMD", f"the health check of {self.name} is a {kind}")
        user = str(self.image.user)
        enter = ["nsenter", "--target", self.pid, "--all", "--root", "--setuid", user, "--setgid", user]
        return run([*enter, "/usr/bin/env", "-i", *self.environment(), *test], seconds=10).returncode == 0

    def stop(self) -> float:
        """As an engine stops it: SIGTERM, and a time to end in. Returns the seconds that it took."""
        grace = int(self.service["stop_grace_period"].removesuffix("s"))
        started = time.monotonic()
        os.kill(int(self.pid), 15)
        status = self.child.wait(grace)
        check(status == 0, f"{self.name} ended with {status} (log: {self.child.log})")
        return time.monotonic() - started


def publish(outside: tuple[str, int], inside: tuple[str, int]) -> None:
    """Connects a port of the machine to one of a container."""

    class Forward(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection(inside, 3) as to:
                to.settimeout(None)
                threading.Thread(target=pump, args=(to, self.request), daemon=True).start()
                pump(self.request, to)

    server = socketserver.ThreadingTCPServer(outside, Forward)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()


def pump(source: socket.socket, target: socket.socket) -> None:
    """Copies bytes until the source ends, and then ends the target."""
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def check_confs(services: dict) -> None:
    """Requires that members ignore nothing in their confs, and that they have enough time to stop."""
    for name in MEMBERS:
        conf = CONTAINER / "conf" / Path(services[name]["command"][-1]).name
        done = run([binaries() / "mqbroker", "-c", conf, "-m"])
        warnings = [line for line in done.stdout.splitlines() if line.startswith("mqbroker:")]
        check(done.returncode == 0 and not warnings, f"mqbroker does not take {conf} as it is:\n{done.stdout[:2000]}")
        forwards = int(dict(line.split("=", 1) for line in done.stdout.splitlines())["shutdownForwardMs"]) / 1000
        grace = int(services[name]["stop_grace_period"].removesuffix("s"))
        check(grace >= forwards + 10, f"{name} is killed after {grace} s, and may forward for {forwards:g} s")


def start(work: Path, services: dict, image: Image) -> dict[str, Container]:
    """Starts all services, and waits until they say that they are well."""
    for command in ("link set lo up", "link add containers type bridge", f"address add {NETWORK}.1/24 dev containers", "link set containers up"):
        done = run(["ip", *command.split()])
        check(done.returncode == 0, f"ip {command}: {done.stdout}")
    addresses = {name: f"{NETWORK}.{number}" for number, name in enumerate(services, 10)}
    running = {name: Container(name, service, image, work / name, addresses) for name, service in services.items()}
    for container in running.values():
        wait_until(container.healthy, 30, f"{container.name} to be healthy (log: {container.child.log})")
    return running


def call(program: str, *words: str, namesrv: str) -> str:
    """One of our tools, on the machine that runs the containers."""
    done = run([binaries() / program, *words], env={"NAMESRV_ADDR": namesrv})
    said = "\n".join(line for line in done.stdout.splitlines() if "SEND_OK" not in line and "Receive New Messages" not in line)
    check(done.returncode == 0, f"{program} {' '.join(words)} exited with {done.returncode}:\n{said}")
    return done.stdout


def serve(work: Path, services: dict, image: Image) -> None:
    """Clients of this machine send and consume, and go on when the leader's container is stopped."""
    running = start(work, services, image)
    nameservers = [services[name]["ports"][0].rpartition(":")[0] for name in ("namesrv0", "namesrv1")]
    published = {services[name]["ports"][0].rpartition(":")[0]: name for name in MEMBERS}

    def members(namesrv: str) -> dict[int, str]:
        return remoting.members(namesrv, GROUP)

    for namesrv in nameservers:
        wait_until(lambda namesrv=namesrv: 0 in members(namesrv) and len(members(namesrv)) == 3, 10, f"all members at {namesrv}")
        check(set(members(namesrv).values()) == set(published), f"{namesrv} names {members(namesrv)}, published are {published}")
        # Producers take the route of TBW102 for new topics. The first leader of a new group registers a moment before
        # that topic exists.
        wait_until(lambda namesrv=namesrv: remoting.routed(namesrv, "TBW102"), 5, f"a route for new topics at {namesrv}")
    both = ";".join(nameservers)
    check(call("quickstart", "producer", namesrv=both).count("SEND_OK") == 1000, "the producer did not send 1,000 messages")
    received = call("quickstart", "consumer", "-c", "1000", namesrv=both).count("Receive New Messages")
    check(received >= 1000, f"the consumer received {received} messages")
    topics = Api("http://127.0.0.1:8080/").get("topics")["rows"]
    check([row["messages"] for row in topics] == [1000], f"the console lists {topics}")
    grpc = [services[name]["ports"][-1].rpartition(":")[0] for name in MEMBERS]
    probe(work, *grpc)
    leader = published[members(nameservers[0])[0]]
    seconds = running[leader].stop()
    successor = published[wait_until(lambda: members(nameservers[0]).get(0), 1, "a leader, at once")]
    check(successor != leader, f"{leader} has stopped and is still named as the leader")
    check("SEND_OK" in call("mqadmin", "sendMessage", "-t", "TopicTest", "-p", "one", namesrv=both), "no message after the stop")
    probe(work, ";".join(grpc))
    log = running[leader].child.log.read_text(encoding="utf-8")
    check("boot success" in log and " INFO " in log, f"{leader} has not logged to its output:\n{log}")
    print(f"{leader} handed over to {successor} and ended after {seconds:.1f} s")


def main() -> int:
    try:
        services = yaml.safe_load((CONTAINER / "compose.yaml").read_text(encoding="utf-8"))["services"]
        image = Image()
        check_confs(services)
        if len(sys.argv) > 1:
            serve(Path(sys.argv[1]), services, image)
    except Failure as failure:
        print(failure)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
