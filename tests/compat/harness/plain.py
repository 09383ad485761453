"""Operates a cluster without a published client, for cases that are about something else."""

import json
from typing import Any

from . import remoting
from .clusters import Cluster
from .process import check, run

SEND_MESSAGE_V2 = 310


def mqadmin(cluster: Cluster, line: str, fails: str = "") -> str:
    """Both outputs. With `fails`, the command has to fail and print that text."""
    done = run([*cluster.tool("mqadmin"), *line.split(), "-n", cluster.namesrv])
    is_expected = bool(done.returncode) == bool(fails) and fails in done.stdout
    check(is_expected, f"mqadmin {line} exited with {done.returncode}:\n{done.stdout}")
    return str(done.stdout)


def query(cluster: Cluster, line: str) -> Any:
    return json.loads(mqadmin(cluster, f"{line} --json"))


def leader(cluster: Cluster, group: str = "") -> str:
    return str(remoting.members(cluster.namesrv, group or cluster.broker_name)[0])


def send(broker: str, topic: str, body: bytes, queue: int = 0, **more: str) -> None:
    fields = {"a": "g", "b": topic, "c": "TBW102", "e": str(queue), "i": "TAGS\1t\2"}
    remoting.call(broker, SEND_MESSAGE_V2, dict.fromkeys("dfgh", "0") | fields | more, body, 30)
