"""The S3 server of `tests/seaweedfs.sh`."""

import contextlib
import socket
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from .paths import PROJECT
from .process import Child, Skip, free_port_base, run, wait_until

SCRIPT = PROJECT / "tests" / "seaweedfs.sh"
ACCESS_KEY = "compat-tests"
SECRET_KEY = "w3Rt8NotForLogs5Yq"


@contextlib.contextmanager
def bucket(work: Path) -> Iterator[tuple[str, ...]]:
    """Runs the server, and yields the settings that make a broker group archive there."""
    found = run([SCRIPT, "find"])
    if found.returncode != 0:
        raise Skip(found.stdout.strip())
    base = free_port_base(range(8))
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def is_ready() -> bool:
        # The file API creates the bucket and its volumes.
        url = f"http://127.0.0.1:{base + 1}/buckets/raftmq/ready"
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", base), 10):
            direct.open(urllib.request.Request(url, b"ready", method="PUT"), timeout=30).close()
            return True
        return False

    command = [SCRIPT, "serve", work / "s3", ACCESS_KEY, SECRET_KEY, *range(base, base + 8)]
    with Child("weed", command, work / "s3.log") as server:
        wait_until(is_ready, 60, f"the S3 server (log: {server.log})")
        yield (
            "archiveUrl=s3://raftmq/history",
            f"archiveEndpoint=http://127.0.0.1:{base}",
            "archiveRegion=us-east-1",
            f"archiveAccessKey={ACCESS_KEY}",
            f"archiveSecretKey={SECRET_KEY}",
        )
