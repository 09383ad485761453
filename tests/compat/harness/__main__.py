"""Runs the cases and says of each whether it passed."""

import argparse
import contextlib
import fnmatch
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections import deque
from pathlib import Path

from . import cases as _registered  # noqa: F401
from . import golang, resident
from .admission import Admission
from .clusters import SOON, Cluster, OurCluster, StockCluster
from .java import all_versions
from .paths import PROJECT, binaries, missing_tools
from .process import Failure, Skip, check, ports_of_a_case, run
from .registry import Case, Context, cases

LONG_SCALE = 20
# The most cases that run at the same time; `Admission` lets fewer run on a busy machine.
WAITING_WORKERS = 6
BUSY_WORKERS = 2


def main() -> int:
    options = parse()
    known = cases(all_versions())
    if unknown := [name for name in options.case + options.without if not any(is_named(case, [name]) for case in known)]:
        print(f"no case is called {' or '.join(unknown)}; --list shows all", file=sys.stderr)
        return 2
    chosen = [case for case in known if wanted(case, options)]
    if options.list:
        print("\n".join(case.name for case in chosen))
        return 0
    if not chosen:
        print(f"no case is called {' or '.join(options.case)}; --list shows all", file=sys.stderr)
        return 2
    work = Path(tempfile.mkdtemp(prefix="raftmq-compat-"))
    suite = Run(options, work)
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, suite.interrupt)
    try:
        suite.all(chosen)
    except Failure as failure:
        print(f"FAIL  setup  {failure}")
        suite.failed += 1
    if suite.failed or options.keep:
        print(f"logs: {work}")
    else:
        shutil.rmtree(work, ignore_errors=True)
    print(f"{suite.passed} passed, {suite.failed} failed, {suite.skipped} skipped", flush=True)
    return 1 if suite.failed else 0


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--short", action="store_true", help="without the cases that take longest: what CI runs")
    length.add_argument("--long", action="store_true", help=f"{LONG_SCALE} times as many messages")
    parser.add_argument(
        "--target",
        choices=("ours", "stock"),
        default="ours",
        help="the cluster under test; stock is RocketMQ, to check the cases themselves",
    )
    parser.add_argument("--record", action="store_true", help="record the reference results again")
    parser.add_argument("--list", action="store_true", help="print the names of the cases and exit")
    parser.add_argument("--keep", action="store_true", help="keep logs and stores when all passed")
    parser.add_argument("--except", dest="without", metavar="CASE", nargs="+", default=[], help="leave these out")
    parser.add_argument("case", nargs="*", help="names or patterns such as 'java-5*/send*' or go; all without")
    return parser.parse_args()


def wanted(case: Case, options: argparse.Namespace) -> bool:
    if case.only and case.only != options.target:
        return False
    names = options.case
    if case.is_long and options.short and not names:
        return False
    return (not names or is_named(case, names)) and not is_named(case, options.without)


def is_named(case: Case, names: list[str]) -> bool:
    return any(
        fnmatch.fnmatch(case.name, name) or case.name.startswith(name) or name == case.name.split("/")[1] for name in names
    )


class Run:
    """One run: the shared cluster, started when first needed, and the verdicts."""

    def __init__(self, options: argparse.Namespace, work: Path):
        self.options = options
        self.work = work
        self.cluster: Cluster | None = None
        self.passed = self.failed = self.skipped = 0
        # Set once a signal has arrived.
        self.exit_code: int | None = None
        self.verdicts = threading.Lock()

    def interrupt(self, number: int, _frame: object) -> None:
        """Ends the run on a signal."""
        self.exit_code = 128 + number
        sys.exit(self.exit_code)

    def all(self, chosen: list[Case]) -> None:
        """Runs the cases and counts their verdicts."""
        if self.options.target == "ours" and "RAFTMQ_BIN_DIR" not in os.environ and not (binaries() / "mqbroker").exists():
            print("building first", flush=True)
            check(run([PROJECT / "deploy" / "bin" / "build.sh"], seconds=7200).returncode == 0, "deploy/bin/build.sh failed")
        try:
            ready = [case for case in chosen if self.ready_for(case)]
            self.side_by_side([case for case in ready if not case.alone])
            for case in ready:
                if case.alone:
                    self.one(case)
            if self.cluster and self.options.target == "ours":
                self.judge("cluster/no-panic", lambda: no_panic(self.work))
        except SystemExit:
            for cluster in Cluster.created:
                cluster.stop()
            raise
        finally:
            resident.stop_idle()
            if self.cluster:
                self.cluster.stop()

    def side_by_side(self, chosen: list[Case]) -> None:
        """Runs several of the cases at the same time."""
        waiting = deque(sorted((case for case in chosen if case.waits), key=lambda case: -case.waits))
        # Cases that start their own servers take longest.
        busy = deque(sorted((case for case in chosen if not case.waits), key=lambda case: case.shared))

        admission = Admission()

        def work(*queues: deque[Case]):
            for queue in queues:
                with contextlib.suppress(IndexError):
                    while queue:
                        with admission.admitted():
                            self.one(queue.popleft())

        workers = [(waiting,)] * WAITING_WORKERS + [(busy, waiting)] * BUSY_WORKERS
        if self.options.target == "stock":
            # Each of its clusters is four JVMs.
            workers = [(waiting, busy)] * BUSY_WORKERS
        # Daemon threads, so that a run that is told to end does not wait for its cases. Their drivers end
        # when their input is closed.
        threads = [threading.Thread(target=work, args=queues, daemon=True) for queues in workers]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def ready_for(self, case: Case) -> bool:
        """Brings about what the case needs before its time begins; false when it has to be skipped."""
        if missing := missing_tools(*case.tools):
            self.skip(case.name, f"not installed: {', '.join(missing)}")
            return False
        if case.jars:
            case.jars.fetch()
        if "go" in case.tools:
            golang.build()
        if case.shared:
            self.start_cluster()
            if case.jars:
                case.jars.archive_classes(self.cluster.namesrv)
        return True

    def one(self, case: Case) -> None:
        # The signal's own exit does not reach a worker thread, and a failed cleanup can replace it.
        if self.exit_code:
            sys.exit(self.exit_code)

        def action():
            work = self.work / case.name.replace("/", "-")
            work.mkdir(parents=True)
            scale = LONG_SCALE if self.options.long else 1
            case.action(Context(self.cluster, work, scale, case.jars, self.options.short, self.options.record))
            if not self.options.keep:
                # Preallocated segments of all cases together would fill the disk, which `doctor` reports.
                for segments in list(work.rglob("commitlog")):
                    shutil.rmtree(segments, ignore_errors=True)
                    segments.with_name("reserve").unlink(missing_ok=True)
                # So would the images of the Kubernetes nodes, with over 1 GB for each case.
                for images in list(work.glob("node*/lib/containerd")):
                    shutil.rmtree(images, ignore_errors=True)

        with ports_of_a_case():
            self.judge(case.name, action)

    def start_cluster(self) -> None:
        """Starts the shared cluster before the first case that uses it; its time is not that case's."""
        if self.cluster:
            return
        kind = OurCluster if self.options.target == "ours" else StockCluster
        self.cluster = kind(self.work / "cluster", settings=(*kind.defaults, *SOON))
        started = time.monotonic()
        self.cluster.start()
        print(f"{kind.kind} cluster at {self.cluster.namesrv} after {time.monotonic() - started:.1f} s", flush=True)

    def skip(self, name: str, reason: str) -> None:
        with self.verdicts:
            self.skipped += 1
            print(f"SKIP  {name}: {reason}", flush=True)

    def judge(self, name: str, action) -> None:
        """Runs one action and prints its verdict line."""
        started = time.monotonic()
        try:
            action()
        except Skip as reason:
            self.skip(name, str(reason))
            return
        except Failure as failure:
            verdict, text = "FAIL", str(failure)
        except Exception:  # a mistake in a case must not end the run
            verdict, text = "FAIL", traceback.format_exc()
        else:
            verdict, text = "PASS", ""
        seconds = time.monotonic() - started
        with self.verdicts:
            if verdict == "PASS":
                self.passed += 1
            else:
                self.failed += 1
            print(f"{verdict}  {name}  {seconds:.1f} s", flush=True)
            if text:
                print("".join(f"      {line}\n" for line in text.splitlines()), end="", flush=True)


def no_panic(work: Path) -> None:
    """No member said that a thread panicked, whatever the clients made of it."""
    for log in work.rglob("*"):
        if log.is_file() and log.suffix in (".log", ".out"):
            text = log.read_text(encoding="utf-8", errors="replace")
            check("panicked at" not in text, f"a thread panicked, see {log}")


if __name__ == "__main__":
    os.environ.setdefault("LC_ALL", "C.UTF-8")
    sys.exit(main())
