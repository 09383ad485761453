"""The clusters that are compared, and what their processes use."""

import os
import re
import time
from dataclasses import dataclass
from pathlib import Path

from .. import remoting
from ..clusters import GROUP, Cluster, StockCluster
from ..process import check, wait_until

TOPIC = "benchmark"
QUEUES = "8"
CREATE_TOPIC = 17
HEAP = ["-Xms2g", "-Xmx2g", "-XX:MaxDirectMemorySize=4g"]
# The optimizing compiler, and the collector with the least overhead on few cores.
JVM = ("-XX:+UseSerialGC",)


@dataclass
class Side:
    name: str
    cluster: Cluster
    pids: list[str]


def setting(name: str, default: int) -> int:
    text = os.environ.get(f"RAFTMQ_BENCHMARK_{name}", str(default))
    check(text.isdecimal() and int(text) > 0, f"RAFTMQ_BENCHMARK_{name}={text} is not 1 or more")
    return int(text)


def create_topic(cluster: Cluster, attributes: str = "", topic: str = TOPIC) -> None:
    fields = {"topic": topic, "defaultTopic": "TBW102", "topicFilterType": "SINGLE_TAG"}
    fields |= {"readQueueNums": QUEUES, "writeQueueNums": QUEUES, "perm": "6", "order": "false"}
    fields |= {"attributes": attributes} if attributes else {}
    remoting.call(remoting.members(cluster.namesrv, GROUP)[0], CREATE_TOPIC, fields, seconds=30)
    wait_until(lambda: remoting.routed(cluster.namesrv, topic), 60, "the route", 0.01)


def pid_of(cluster: Cluster, server: str) -> str:
    if isinstance(cluster, StockCluster):
        return str(cluster.pid(server))
    return (cluster.folder / "run" / f"{server}.pid").read_text(encoding="utf-8").strip()


def cpu_seconds(pids: list[str]) -> float:
    # The ID that clock_getcpuclockid returns. /proc counts in steps of 10 ms, too coarse when idle.
    return sum(time.clock_gettime(~int(pid) << 3 | 2) for pid in pids)


def private_mib(pids: list[str]) -> float:
    status = "".join(Path(f"/proc/{pid}/status").read_text(encoding="utf-8") for pid in pids)
    return sum(map(int, re.findall(r"^RssAnon:\s*(\d+)", status, re.MULTILINE))) / 1024


def bytes_written(directory: Path) -> int:
    """Flushes the page cache, and returns what the directory's disk has written: 0 without one."""
    os.sync()
    device = directory.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return 512 * int(counters.read_text(encoding="utf-8").split()[6]) if counters.exists() else 0
