"""A DNS server whose records a case changes, for processes in private mount namespaces."""

import contextlib
import socket
import socketserver
import struct
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from .paths import missing_tools
from .process import Skip, run

TYPE_A, SERVFAIL, NXDOMAIN = 1, 2, 3
# A recursive response without an error.
RESPONSE = 0x8180
ENTER = """
    set -e
    mount --bind "$1/resolv.conf" /etc/resolv.conf
    mount --bind "$1/nsswitch.conf" /etc/nsswitch.conf
    shift
    exec "$@"
"""


class Dns(socketserver.ThreadingUDPServer):
    """Serves `records` after `delay` seconds, or only errors while `is_failing`."""

    daemon_threads = True

    def __init__(self, ip: str, directory: Path) -> None:
        super().__init__((ip, 53), socketserver.BaseRequestHandler)
        self.records: dict[str, list[str]] = {}
        self.delay = 0.0
        self.is_failing = False
        # Precedes a command that is to use this server and no other. The process ID stays the same.
        self.prefix = ["unshare", "--mount", "sh", "-c", ENTER, "sh", str(directory)]
        (directory / "resolv.conf").write_text(f"nameserver {ip}\noptions timeout:15\n")
        (directory / "nsswitch.conf").write_text("hosts: files dns\n")

    def finish_request(self, request: object, client_address: tuple[str, int] | str) -> None:
        assert isinstance(request, tuple)
        time.sleep(self.delay)
        with contextlib.suppress(OSError):
            self.socket.sendto(self._respond(request[0]), client_address)

    def _respond(self, query: bytes) -> bytes:
        labels, at = [], 12
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        (kind,) = struct.unpack_from(">H", query, at + 1)
        known = self.records.get(".".join(labels), [])
        code = SERVFAIL if self.is_failing else 0 if known else NXDOMAIN
        ips = known if code == 0 and kind == TYPE_A else []
        header = query[:2] + struct.pack(">5H", RESPONSE | code, 1, len(ips), 0, 0)
        # The name points to that of the question, and the time to live is 0.
        record = struct.pack(">HHHIH", 0xC00C, TYPE_A, 1, 0, 4)
        return header + query[12 : at + 5] + b"".join(record + socket.inet_aton(ip) for ip in ips)


@contextlib.contextmanager
def private_dns(directory: Path, port_base: int) -> Iterator[Dns]:
    """A server without records. The case's block of ports gives it a unique loopback address."""
    try:
        dns = Dns(f"127.53.{port_base >> 8}.{port_base & 255}", directory)
    except OSError as error:
        raise Skip(f"needs root, and port 53 of a loopback address: {error}") from error
    with dns:
        if missing_tools("unshare") or run([*dns.prefix, "true"]).returncode != 0:
            raise Skip("needs unshare, and root with the right to create mount namespaces")
        threading.Thread(target=dns.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield dns
        finally:
            dns.shutdown()
