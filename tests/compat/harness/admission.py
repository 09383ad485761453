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


def _runnable() -> int:
    time.sleep(SAMPLE_SECONDS)
    return int(Path("/proc/loadavg").read_text(encoding="ascii").split()[3].split("/")[0])


class Admission:
    def __init__(self) -> None:
        self._limit = RUNNABLE_PER_CORE * len(os.sched_getaffinity(0))
        # Held while sampling, so that the load of one case shows before the next one starts.
        self._turn = threading.Lock()
        self._running: set[int] = set()

    def _has_capacity(self) -> bool:
        samples = []
        while len(self._running) >= CASES_MIN:
            samples.append(_runnable())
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
