"""Prints progress and the summary."""

import re
import time
from collections import Counter
from collections.abc import Iterable

from .jobs import Job, Outcome
from .paths import LOGS
from .tiers import Tier
from .verdicts import Status

SLOWEST_LISTED = 10


def _counts(outcomes: Iterable[Outcome]) -> str:
    counts = Counter(verdict.status for outcome in outcomes for verdict in outcome.verdicts)
    return ", ".join(f"{counts[status]} {status.value}" for status in Status) if counts else ""


def _failed(outcome: Outcome) -> bool:
    return any(verdict.status is Status.FAIL for verdict in outcome.verdicts)


def _output(outcome: Outcome) -> list[str]:
    """The log without cargo's JSON messages."""
    lines = outcome.log.read_text(errors="replace").splitlines()
    return [line for line in lines if not line.startswith('{"reason":')]


def _suites(jobs: list[Job]) -> Iterable[str]:
    """A line for each step, with the number of jobs of each Rust suite, and the others by name."""
    for step in dict.fromkeys(job.step for job in jobs):
        names = (job.name for job in jobs if job.step == step)
        counts = Counter(name.split()[0] if name.startswith("tests/") else name for name in names)
        parts = (f"{count} of {name}" if "/" in name else name for name, count in counts.items())
        yield f"  {step:8} {'; '.join(parts)}"


class Report:
    def __init__(self, verbose: bool) -> None:
        self._verbose = verbose
        self._started = time.monotonic()
        self.outcomes: list[Outcome] = []
        # The next tier, and its jobs.
        self.left_out: tuple[Tier, list[Job]] = Tier.REST, []

    @property
    def failed(self) -> bool:
        return any(map(_failed, self.outcomes))

    def add(self, outcome: Outcome) -> None:
        self.outcomes.append(outcome)
        job, seconds = outcome.job, outcome.ended - outcome.started
        with (LOGS / "times.tsv").open("a") as times:
            times.write(f"{seconds:.2f}\t{outcome.cpu_seconds:.2f}\t{job.step}\t{job.name}\n")
        skipped = {verdict.status for verdict in outcome.verdicts} == {Status.SKIP}
        word = "FAIL" if _failed(outcome) else "SKIP" if skipped else "PASS"
        if self._verbose:
            print(*_output(outcome), sep="\n")
        if self._verbose or word != "PASS" or seconds >= 5:
            print(f"{word} {seconds:6.1f} s  {job.name}", flush=True)

    def summarize(self) -> None:
        for outcome in filter(_failed, self.outcomes):
            print(f"\n==== {outcome.job.name}: {outcome.log}")
            lines = [line for line in _output(outcome) if not re.match(r"PASS | +Compiling ", line)]
            lines += ["Its errors are printed above."] * outcome.job.interactive
            print(*(line[:400] for line in lines[-120:]), sep="\n")
        print("\n==== the jobs with the most CPU time")
        for one in sorted(self.outcomes, key=lambda it: -it.cpu_seconds)[:SLOWEST_LISTED]:
            print(f"{one.ended - one.started:5.0f} s {one.cpu_seconds:5.0f} s CPU  {one.job.name}")
        print(f"\n==== summary (steps overlap; logs and times.tsv are in {LOGS})")
        for step in dict.fromkeys(outcome.job.step for outcome in self.outcomes):
            own = [outcome for outcome in self.outcomes if outcome.job.step == step]
            seconds = max(one.ended for one in own) - min(one.started for one in own)
            cpu = sum(one.cpu_seconds for one in own)
            print(f"{step:10} {seconds:5.0f} s {cpu:5.0f} s CPU  {_counts(own) or 'ok'}")
        for status in Status.SKIP, Status.FAIL:
            for verdict in (v for one in self.outcomes for v in one.verdicts if v.status is status):
                print(f"{status.name}  {verdict.name}: {verdict.reason}")
        tier, left_out = self.left_out
        if left_out:
            print(f"{len(left_out)} jobs were left out; `test.sh --{tier.value}` runs them:")
            print(*_suites(left_out), sep="\n")
        print(f"total {time.monotonic() - self._started:.0f} s")
        print(_counts(self.outcomes) or "no test ran", flush=True)
