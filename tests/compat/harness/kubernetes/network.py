"""The cluster's network: routed namespaces for pods, a client outside, and DNS."""

import contextlib
import http.client
import socket
import struct
import threading
from collections.abc import Callable
from pathlib import Path

from ..process import check
from .tools import must

# These addresses exist only inside the test's network namespace.
NODE = "192.0.2.1"
OUTSIDE = "192.0.2.2"
LOAD_BALANCERS = "198.51.100"
PODS = "10.244.0"
SERVICES = "10.96.0.0/16"
API_SERVICE = "10.96.0.1"


def etc_files(namespace: str) -> dict[str, str]:
    """What a pod has in /etc for name resolution."""
    search = f"{namespace}.svc.cluster.local svc.cluster.local cluster.local"
    return {
        "resolv.conf": f"nameserver {NODE}\nsearch {search}\noptions ndots:5\n",
        "nsswitch.conf": "hosts: files dns\n",
        "hosts": f"127.0.0.1 localhost {socket.gethostname()}\n",
    }


def set_up_node(work: Path) -> None:
    """Makes this process's namespaces the node, whose processes resolve names as pods do."""
    links = must("ip", "-o", "link", "show", "up")
    if links.strip():
        raise RuntimeError(f"expected a new network namespace, found:\n{links}")
    for command in (
        "link set lo up",
        "link add node type bridge",
        f"address add {NODE}/32 dev node",
        "link set node up",
        f"route add {SERVICES} dev node",
        f"route add {LOAD_BALANCERS}.0/24 dev node",
        # The address of a deleted pod stays silent, which is worse for its peers than an error.
        f"route add {PODS}.0/24 dev node",
    ):
        must("ip", *command.split())
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    for name, text in etc_files("default").items():
        (work / name).write_text(text)
        must("mount", "--bind", work / name, f"/etc/{name}")


class Host:
    """A network namespace that reaches `networks` through the node."""

    def __init__(self, work: Path, address: str, *networks: str):
        self.address = address
        self.link = f"v{address}"
        self._file = work / f"net-{address}"
        self._file.touch()
        self.enter = ["nsenter", f"--net={self._file}"]
        must("unshare", f"--net={self._file}", "true")
        script = f"""set -e
            ip link add {self.link} up type veth peer name eth0 netns "$1"
            ip address add {NODE}/32 dev {self.link}
            ip route add {address} dev {self.link}
            printf '%s\\n' "$2" | nsenter --net="$1" ip -batch -"""
        inside = ["link set lo up", "link set eth0 up", f"address add {address}/32 dev eth0"]
        inside += [f"route add {network} via {NODE} dev eth0 onlink" for network in networks]
        must("sh", "-c", script, "sh", self._file, "\n".join(inside))

    def disconnect(self) -> None:
        must("ip", "link", "delete", self.link)
        must("umount", self._file)


def get(address: str, port: int, path: str, seconds: float) -> str:
    """The body of a successful HTTP response."""
    connection = http.client.HTTPConnection(address, port, timeout=seconds)
    with contextlib.closing(connection):
        connection.request("GET", path)
        response = connection.getresponse()
        check(response.status == 200, f"{path}: {response.status}")
        return response.read().decode()


def serve_dns(resolve: Callable[[str, str], str | None]) -> None:
    """Answers queries for IPv4 addresses in the background. `resolve` gets name and client."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((NODE, 53))

    def serve() -> None:
        while True:
            query, client = server.recvfrom(4096)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            address, answer = resolve(".".join(labels).lower(), client[0]), b""
            if address and query[at + 1 : at + 3] == b"\0\1":
                answer = struct.pack(">HHHIH", 0xC00C, 1, 1, 30, 4) + socket.inet_aton(address)
            flags = 0x8580 if address else 0x8583
            header = query[:2] + struct.pack(">HHHHH", flags, 1, bool(answer), 0, 0)
            with contextlib.suppress(OSError):
                server.sendto(header + query[12 : at + 5] + answer, client)

    threading.Thread(target=serve, daemon=True).start()
