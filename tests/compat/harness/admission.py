"""Starts a further case only while the machine has capacity.

Cases differ widely in CPU use. With dozens of runnable threads on two cores, each hop of a request
waits for a time slice, and clients run into their timeouts without the run ending any sooner.
"""

import contextlib
import os
import statistics
import threading
import time
from collections.abc import Iterator
from pathlib import Path

# So many cases run whatever the load is: it may come from other programs.
CASES_MIN = 2
RUNNABLE_PER_CORE = 3
SAMPLES = 20
SAMPLE_SECONDS = 0.05


def _idle_threads() -> list[Path]:
    """The status files of threads at idle priority, such as the linters'. They delay no case."""
    found: list[Path] = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.sched_getscheduler(int(process.name)) == os.SCHED_IDLE:
                found += process.glob("task/*/stat")
    return found


def _runnable(idle_threads: list[Path]) -> int:
    time.sleep(SAMPLE_SECONDS)
    count = int(Path("/proc/loadavg").read_text(encoding="ascii").split()[3].split("/")[0])
    for status in idle_threads:
        with contextlib.suppress(OSError):
            count -= status.read_bytes().rpartition(b") ")[2].startswith(b"R")
    return count


class Admission:
    def __init__(self) -> None:
        self._limit = RUNNABLE_PER_CORE * len(os.sched_getaffinity(0))
        # Held while sampling, so that the load of one case shows before the next one starts.
        self._turn = threading.Lock()
        self._running: set[int] = set()

    def _has_capacity(self) -> bool:
        samples, idle_threads = [], _idle_threads()
        while len(self._running) >= CASES_MIN:
            samples.append(_runnable(idle_threads))
            if len(samples) == SAMPLES:
                return statistics.mean(samples) <= self._limit
        return True

    @contextlib.contextmanager
    def admitted(self) -> Iterator[None]:
        with self._turn:
            while not self._has_capacity():
                pass
            self._running.add(threading.get_ident())
        try:
            yield
        finally:
            self._running.remove(threading.get_ident())
