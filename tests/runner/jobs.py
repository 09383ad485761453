"""Runs commands in parallel, each with a log file, a time limit and its CPU time."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from .paths import PROJECT
from .verdicts import Parser, Verdict, judge


@dataclass(frozen=True)
class Job:
    step: str
    name: str
    command: Sequence[str | Path]
    parser: Parser | None = None
    directory: Path = PROJECT
    env: Mapping[str, str] = field(default_factory=dict)
    # The share of the scheduler's slots that it occupies.
    slots: float = 1
    # A job without deadlines uses no slot, and only the CPU time that the others leave.
    background: bool = False
    limit_seconds: int = 900
    # Its standard error goes to the terminal instead of the log, for progress and sudo's prompt.
    interactive: bool = False


@dataclass(frozen=True)
class Outcome:
    job: Job
    verdicts: list[Verdict]
    log: Path
    started: float
    ended: float
    cpu_seconds: float


@dataclass(frozen=True)
class _Running:
    job: Job
    process: subprocess.Popen[bytes]
    log: Path
    started: float


def next_job(waiting: Sequence[Job], running: Sequence[Job], slots: int) -> Job | None:
    """Jobs start in order. One that needs more than all slots runs alone."""
    used = sum(job.slots for job in running if not job.background)
    first = next((job for job in waiting if not job.background), None)
    if first and (used == 0 or used + first.slots <= slots):
        return first
    if sum(job.background for job in running) < 2:
        return next((job for job in waiting if job.background), None)
    return None


def run(jobs: Sequence[Job], slots: int, logs: Path) -> Iterator[Outcome]:
    """Yields each outcome as its job ends."""
    waiting = list(jobs)
    running: dict[int, _Running] = {}
    try:
        while waiting or running:
            while job := next_job(waiting, [one.job for one in running.values()], slots):
                waiting.remove(job)
                one = _start(job, logs)
                running[one.process.pid] = one
            pid, status, usage = os.wait4(-1, 0)
            # As a container's first process, this one also inherits orphans.
            if pid not in running:
                continue
            one = running.pop(pid)
            code = one.process.returncode = os.waitstatus_to_exitcode(status)
            output = one.log.read_text(errors="replace")
            verdicts = judge(one.job.name, code, output, one.job.parser)
            cpu = usage.ru_utime + usage.ru_stime
            yield Outcome(one.job, verdicts, one.log, one.started, time.monotonic(), cpu)
    finally:
        for one in running.values():
            one.process.send_signal(signal.SIGTERM)
        for one in running.values():
            one.process.wait()


def _start(job: Job, logs: Path) -> _Running:
    log = logs / job.step / (re.sub(r"[^\w.]+", "-", job.name) + ".log")
    log.parent.mkdir(parents=True, exist_ok=True)
    # `timeout` creates a process group and forwards signals to all of it.
    prefix = ["timeout", "--kill-after=20", str(job.limit_seconds)]
    if job.interactive:
        # Only the terminal's process group may read a password.
        prefix.insert(1, "--foreground")
    if job.background:
        prefix += ["chrt", "--idle", "0"]
    with log.open("wb") as output:
        process = subprocess.Popen(
            [*prefix, *job.command],
            cwd=job.directory,
            env={**os.environ, **job.env},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=None if job.interactive else subprocess.STDOUT,
        )
    return _Running(job, process, log, time.monotonic())
