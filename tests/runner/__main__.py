"""Builds, lints and tests RaftMQ. Continues after a failed test, and then exits with 1.

Without arguments, it runs the first tier: the fast checks, and a test of each guarantee.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from . import disk, jobs, rust, steps, tiers
from .paths import BINARIES, LOGS
from .report import Report
from .tiers import Tier

# Most tests wait for timers, so several share a core. Beyond the maximum, the disk is the limit.
SLOTS = min(2 * len(os.sched_getaffinity(0)), 12)
# The caller's environment takes precedence over these. Only `--full` draws new seeds.
SHORT = {"PROPTEST_RNG_SEED": "1", "SIM_SEEDS": "50"}
# A plain `test.sh` searches less.
FIRST = {**SHORT, "SIM_SEEDS": "25", "PROPTEST_CASES": "32", "RAFTMQ_PROPERTY_CASES": "100"}
FULL = {"RAFTMQ_TESTS_FULL": "1", "RAFTMQ_STOCK_INTERVALS": "1", "SIM_SEEDS": "2000"}


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "test.sh",
        description=__doc__,
        epilog="steps:\n" + "\n".join(f"  {name:8} {what}" for name, what in steps.STEPS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    size = parser.add_mutually_exclusive_group()
    size.add_argument("--quick", action="store_true", help="format, clippy, unit, one leader kill")
    size.add_argument("--rest", action="store_true", help="the second tier")
    size.add_argument("--all", action="store_true", help="both tiers; the default with --only")
    size.add_argument("--full", action="store_true", help="also long runs and all older versions")
    size.add_argument("--timed", action="store_true", help="targets for times, on an idle machine")
    option = parser.add_argument
    option("--only", metavar="STEP", choices=steps.STEPS, action="append", help="can be repeated")
    option("--verbose", action="store_true", help="print the output of every test")
    option("filter", metavar="FILTER", nargs="?", help="only tests whose names contain this")
    arguments = parser.parse_args()
    if arguments.quick and set(arguments.only or []) - steps.QUICK:
        parser.error(f"--quick has only the steps {', '.join(sorted(steps.QUICK))}")
    if not os.environ.get("PROPTEST_CASES", "1").strip("0"):
        parser.error("PROPTEST_CASES must be at least 1, or the property tests would test nothing")
    return arguments


def _tiers(arguments: argparse.Namespace) -> set[Tier]:
    if arguments.rest:
        return {Tier.REST}
    if arguments.full or arguments.timed or arguments.filter:
        return set(Tier)
    selects = arguments.all or arguments.quick or arguments.only
    return {Tier.FIRST, Tier.REST} if selects else {Tier.FIRST}


def _run(arguments: argparse.Namespace, scratch: Path, report: Report) -> None:
    quick, full = arguments.quick, arguments.full
    chosen = set(arguments.only or (steps.QUICK if quick else steps.STEPS))
    if arguments.timed and not arguments.only:
        chosen = {"unit", "system"}
    wanted = _tiers(arguments)
    for job in steps.preparation(chosen, quick, full, rest=Tier.REST in wanted):
        print(f"==== {job.name}", flush=True)
        report.add(*jobs.run([job], SLOTS, LOGS))
        if report.failed:
            return

    built = report.outcomes[-1].log.read_text(errors="replace")
    todo = [*rust.tests(built, chosen), *steps.programs(scratch, full)]
    todo.sort(key=lambda job: (list(steps.STEPS).index(job.step), -job.slots, job.name))
    todo = [job for job in steps.checks(quick) + todo if job.step in chosen]
    if chosen == set(steps.STEPS) and (unmatched := tiers.unmatched(todo)):
        sys.exit(f"test.sh: no test matches these patterns of tiers.py: {', '.join(unmatched)}")
    if not arguments.quick and Tier.FULL not in wanted:
        later = Tier.FULL if Tier.REST in wanted else Tier.REST
        report.left_out = later, [job for job in todo if tiers.tier_of(job) is later]
    todo = [job for job in todo if tiers.tier_of(job) in wanted]
    if arguments.timed:
        todo = [job for job in todo if tiers.is_timed(job)]
        if not todo:
            sys.exit("test.sh: only the steps unit and system have targets for times")
    if full:
        todo = [steps.at_full_size(job) for job in todo]
    if arguments.timed or full:
        os.environ["RAFTMQ_TESTS_TIMED"] = "1"
        todo = [replace(job, slots=rust.ALONE) if tiers.is_timed(job) else job for job in todo]
    if arguments.filter:
        todo = [job for job in todo if not job.parser or arguments.filter in job.name]
        if not any(job.parser for job in todo):
            sys.exit(f"test.sh: no test name contains {arguments.filter!r}")
    elif quick and "system" in chosen:
        (kill,) = (job for job in todo if job.name == rust.LEADER_KILL)
        todo = [kill, *(job for job in todo if job.step != "system")]

    _, used, free = shutil.disk_usage(scratch)
    obstacle = disk.obstacle(str(scratch.parent), used, free)
    if obstacle and any(job.step in steps.WITH_BROKERS for job in todo):
        sys.exit(f"test.sh: {obstacle}")

    print(f"==== {len(todo)} jobs; slow, skipped and failed ones are listed", flush=True)
    for outcome in jobs.run(todo, SLOTS, LOGS):
        report.add(outcome)


def main() -> int:
    arguments = _arguments()
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    shutil.rmtree(LOGS, ignore_errors=True)
    scratch = Path(tempfile.mkdtemp(prefix="raftmq-"))
    # Some tests run a server under another account.
    scratch.chmod(0o755)
    # Some tests expect panics, whose backtraces would hide the message.
    os.environ.update(TMPDIR=str(scratch), RAFTMQ_BIN_DIR=str(BINARIES), RUST_BACKTRACE="0")
    sizes = FULL if arguments.full else FIRST if _tiers(arguments) == {Tier.FIRST} else SHORT
    os.environ.update({**sizes, **os.environ})
    report = Report(arguments.verbose)
    try:
        _run(arguments, scratch, report)
    finally:
        # Failed tests leave their stores and logs there.
        if not report.failed:
            shutil.rmtree(scratch, ignore_errors=True)
    report.summarize()
    return int(report.failed)


if __name__ == "__main__":
    sys.exit(main())
