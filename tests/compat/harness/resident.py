"""Resident JVMs. Each runs one driver at a time, so output and kill -9 concern only that driver."""

import contextlib
import subprocess
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

from .process import Child, Failure, spawn

# These shut their clients down, return from main, and set no property that is read once per JVM.
DRIVERS = ("Produce", "Push", "Pull")

_idle: defaultdict[str, list[subprocess.Popen[str]]] = defaultdict(list)
_lock = threading.Lock()


class Driver(Child):
    """One run of a driver in an idle JVM of `version`, or in a new one started by `command`."""

    def __init__(
        self, name: str, words: list[str], log: Path, version: str, command: Callable[[], list[str]]
    ) -> None:
        self._version = version
        self._returned = False
        with _lock:
            jvm = _idle[version].pop() if _idle[version] else None
        super().__init__(name, jvm or spawn(command()), log)
        self.write("\t".join(words))

    def _lines(self) -> Iterator[str]:
        # The command line names the client's log directory, which may be under an earlier case.
        yield f"resident JVM: {self._process.args!r}\n"
        for line in super()._lines():
            if line == "@idle\n":
                with _lock:
                    self._returned = True
                    if self._process.poll() is None:
                        _idle[self._version].append(self._process)
                return
            yield line

    def finish(self, seconds: float = 30) -> int:
        with _lock, contextlib.suppress(BrokenPipeError):
            if self.running():
                self.write("")
        return self.wait(seconds)

    def wait(self, seconds: float) -> int:
        self._reader.join(seconds)
        if self._reader.is_alive():
            self.kill()
            raise Failure(f"{self.name} did not end within {seconds:g} s (log: {self.log})")
        return 0 if self._returned else self._process.wait()

    def kill(self) -> None:
        # The lock keeps the JVM from passing to another driver between the check and the signal.
        with _lock:
            if self.running():
                self._process.kill()
                self._process.wait()
        self._reader.join(10)

    def running(self) -> bool:
        return not self._returned and super().running()


def stop_idle() -> None:
    """Kills the idle JVMs. Busy ones exit when the harness does, as their input closes."""
    with _lock:
        for jvms in _idle.values():
            for jvm in jvms:
                jvm.kill()
                jvm.wait()
        _idle.clear()
