"""Checks that a deployment serves gRPC: `python3 -m harness.v5.probe DIRECTORY ENDPOINTS…`.

Call `clients.fetch_python_sdk` before entering a namespace without a network.
"""

import sys
from pathlib import Path

from ..process import Failure
from .clients import PYTHON_SDK
from .driver import Client, now


def probe(work: Path, *endpoints: str) -> None:
    """The Python SDK sends and receives a message through each of the endpoints."""
    with PYTHON_SDK.start(work) as driver:
        for endpoint in endpoints:
            producer = Client(driver, "producer", "Probe", endpoint=endpoint)
            consumer = Client(driver, "simple", "Probe", endpoint=endpoint, group="probe")
            consumer.consume([producer.send(f"{endpoint} at {now()}")])


if __name__ == "__main__":
    try:
        probe(Path(sys.argv[1]), *sys.argv[2:])
    except Failure as failure:
        sys.exit(str(failure))
