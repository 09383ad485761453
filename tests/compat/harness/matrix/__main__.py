"""Measures one row of the matrix: `python3 -m harness.matrix DIRECTORY ROW FAULTS CLIENT…`.

Runs as the first process of its own network and PID namespaces, so its end stops everything.
"""

import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from ..clusters import CLUSTER
from ..process import Failure, check, wait_until
from ..samples import record
from ..v5.probe import probe
from .application import MODES, QUEUES, Application
from .rows import ROWS, Row
from .setups import FRONT, Balanced, Setup, Supervised, must

# A lost pull times out after 30 s. Single faults may take that long; a median must not come near.
RECOVERY_SECONDS = 45
MEDIAN_SECONDS = 25
# Longer than a send's timeout: a request that is lost in the fault must count for this fault.
OBSERVED_SECONDS = 4
# Between faults, clients get a new route and send a heartbeat over their new connections.
CLIENT_PERIOD_SECONDS = 30


@dataclass
class Gaps:
    """The longest gaps of one application in seconds, one for each fault."""

    sends: list[float] = field(default_factory=list)
    consumers: dict[str, list[float]] = field(default_factory=lambda: {it: [] for it in MODES})


def start(setup: Setup, client: str, work: Path) -> Application:
    topic, queues = "steady-" + client.replace(".", "_"), str(QUEUES)
    setup.admin("updateTopic", "-c", CLUSTER, "-t", topic, "-r", queues, "-w", queues)
    return Application(client, topic, work, setup.namesrv)


def one_fault(setup: Setup, row: Row, gaps: dict[Application, Gaps]) -> None:
    victim = setup.aim()
    time.sleep(2)
    fault = time.time()
    setup.inject(row.fault, victim)
    time.sleep(OBSERVED_SECONDS)
    for app, seen in gaps.items():
        what = f"{app.client} to recover after the {row.fault} of {victim}"
        wait_until(lambda app=app: app.has_recovered(fault), RECOVERY_SECONDS, what, 0.3)
        seen.sends.append(app.send_gap(fault - 1))
        for mode in MODES:
            seen.consumers[mode].append(app.consumer_gap(mode, fault - 1))
    if isinstance(setup, Balanced):
        probe(setup.work, f"{FRONT}:8081")
    setup.repair(row.fault, victim)


def measure(work: Path, row: Row, faults: int, clients: list[str]) -> None:
    must("ip", "link", "set", "lo", "up")
    setup = row.setup(work)
    setup.wait_whole()
    is_advised = "clients fail for up to 30 s" in setup.admin("doctor")
    check(is_advised == isinstance(setup, Supervised), f"doctor advises an endpoint: {is_advised}")
    gaps = {start(setup, client, work): Gaps() for client in clients}
    for app in gaps:
        # An orderly consumer that finds a queue locked tries again after 20 s.
        wait_until(lambda app=app: app.is_balanced(time.time() - 2), 150, f"{app.client}", 0.5)
    begin = time.time()
    for nth in range(faults):
        time.sleep(CLIENT_PERIOD_SECONDS if nth else 0)
        one_fault(setup, row, gaps)
    end = time.time()
    for app, seen in gaps.items():
        wait_until(lambda app=app: app.has_all(begin, end), 60, f"all messages of {app.client}")
        app.check_order(begin)
        columns = {"sends": seen.sends, **seen.consumers}
        times = [f"{name} {median(it):.2f}/{max(it):.2f} s" for name, it in columns.items()]
        failed, again = len(app.since("failed", begin)), app.redelivered(begin)
        for name, values in (columns | {"failed": [failed]}).items():
            for value in values:
                record(f"fault/{app.client}/{name}", value)
        print(f"{app.client:7}{', '.join(times)}, {failed} failed, {again} redelivered")
        check(max(map(median, columns.values())) < MEDIAN_SECONDS, f"{app.client} stalls")


if __name__ == "__main__":
    try:
        measure(Path(sys.argv[1]), ROWS[sys.argv[2]], int(sys.argv[3]), sys.argv[4:])
    except Failure as failure:
        sys.exit(str(failure))
