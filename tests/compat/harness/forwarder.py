"""A port mapping, as a container engine's proxy provides it."""

import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator


class Forwarder(socketserver.ThreadingTCPServer):
    """Relays connections to `target` and counts them and their bytes."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, address: tuple[str, int], target: tuple[str, int]) -> None:
        super().__init__(address, socketserver.BaseRequestHandler)
        self.target = target
        self.connections = 0
        self.bytes = 0
        # Tells whether to close the connection instead of relaying these bytes from the target.
        self.drops: Callable[[bytes], bool] = lambda _data: False

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        self.connections += 1
        with contextlib.suppress(OSError), socket.create_connection(self.target) as server:
            other = {request: server, server: request}
            while True:
                for ready in select.select(list(other), [], [])[0]:
                    if not (data := ready.recv(65536)):
                        return
                    if ready is server and self.drops(data):
                        return
                    self.bytes += len(data)
                    other[ready].sendall(data)


@contextlib.contextmanager
def forward(address: tuple[str, int], target: tuple[str, int]) -> Iterator[Forwarder]:
    """Maps `address` to `target` until the context ends."""
    with Forwarder(address, target) as forwarder:
        threading.Thread(target=forwarder.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield forwarder
        finally:
            forwarder.shutdown()
