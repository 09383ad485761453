"""The steps of a test run, and their jobs other than single Rust tests."""

import os
import shlex
import sys
from dataclasses import replace
from pathlib import Path

from . import tiers, verdicts
from .jobs import Job
from .paths import BINARIES, PROJECT, SCRIPTS, TARGET
from .rust import ALONE

STEPS = {
    "format": "rustfmt",
    "clippy": "Rust lints",
    "doc": "cargo doc with its link check, the client crate's API, and the documentation tests",
    "lint": "linters and type checkers for Python, shell, Java, Go, JavaScript and the workflow",
    "deny": "licences, duplicates and sources of dependencies",
    "tools": "tests of the manual, the build scripts, this runner, and the checkers of histories",
    "build": "binaries and tests, with overflow checks and debug assertions",
    "unit": "unit, property and in-process tests",
    "system": "real processes under faults, and the README's first command",
    "compat": "published Java, Go and Python clients",
    "sim": "deterministic simulation",
    "bench": "one second of benchmarks and overload scenes, and the budgets of a request",
}
QUICK = {"format", "clippy", "unit", "system"}
WITH_BROKERS = {"unit", "system", "compat", "bench"}
NEED_BUILD = {"build", "unit", "system", "compat", "sim", "bench"}
# Time limit for jobs that compile or download.
LONG = 7200
# Time limit for all compat cases together, which take over three hours on two cores.
ALL_CASES = 8 * 3600
# Each of these seeds of the operator test finds another fault of release 0.10.0.
OPERATOR_SEEDS = [
    "23",  # A broadcasting consumer is moved back in a queue that it has read.
    "145",  # A write to the nameserver rewinds consumer groups.
    "153",  # Another cluster that is switched off stops auto-creation.
    "177",  # A clock step makes young messages expire.
    "207",  # A former broker name stops auto-creation, and held queues overrule a command.
    "247",  # After a move of the stores, a job with its own offsets gets messages again.
    "477",  # A power loss copies the archive.
    "681",  # A repeated restore rewinds consumer groups.
]
OPERATOR_REPLAYS = {
    # A topic spreads to another broker group and is trimmed there, while its consumers are offline.
    "pull": "add-group group=one/b; create topic=one/Orders on=first; "
    "create topic=one/Events on=last; consume topic=one/Orders group=pull; "
    "consume topic=one/Events group=pull; offline group=one/pull; "
    "queues topic=one/Events count=2; trim group=one/a",
    "POP": "add-group group=one/b; create topic=one/Orders on=last producer=keyless; "
    "consume topic=one/Orders group=orderly; offline group=one/orderly; "
    "queues topic=one/Orders count=2; trim group=one/a",
    # The backup is older than the consumer groups, so the restored group has no offsets for them.
    # Those that keep running return to the fork, and the others start as new ones do.
    "restore": "create topic=one/Orders queues=1; trim group=one/a; backup group=one/a; "
    "consume topic=one/Orders group=pull; consume topic=one/Orders group=external; "
    "consume topic=one/Orders group=pop; restore group=one/a source=directory; "
    "redeploy group=one/external client=new",
    # From RocketMQ and back, with clients that stay up. The episode ends with another adoption.
    "adoption": "rocketmq; create topic=one/Events; create topic=one/Reminders; "
    "consume topic=one/Events group=external; consume topic=one/Events group=pop; "
    "consume topic=one/Reminders group=pull; adopt to=relay interrupt=300ms; export; "
    "adopt to=finish; export",
}


def _cargo(verb: str, *options: str, quick: bool = False) -> list[str | Path]:
    # Another selection of packages would change their features and rebuild everything. The
    # simulator adds no feature.
    without = ["--exclude", "raftmq-sim"] if quick else []
    return [SCRIPTS / "cargo.sh", verb, "--locked", "--workspace", *without, *options]


def preparation(steps: set[str], quick: bool, full: bool, rest: bool) -> list[Job]:
    """Jobs that run first, one after the other. The last one builds the tests, if any need it."""
    tools = "--tests" if rest and not quick else "--first-tier"
    jobs = [Job("setup", "setup", ["sh", "-c", 'exec "$@" >&2', "sh", SCRIPTS / "setup.sh", tools])]
    if (full or verdicts.COMPLETE in os.environ) and rest and "system" in steps:
        jobs.append(Job("build", "earlier releases", [PROJECT / "tests/upgrade/build-releases.sh"]))
    if full and steps & {"build", "system", "compat"}:
        jobs.append(Job("build", "release build", [SCRIPTS / "build.sh"]))
    if steps & NEED_BUILD:
        options = ["--bins", "--tests", "--message-format=json-render-diagnostics"]
        # A wrapper of the caller, such as sccache, takes precedence.
        env = {"RUSTC_WRAPPER": os.environ.get("RUSTC_WRAPPER", f"{PROJECT}/tests/runner/rustc.sh")}
        jobs.append(Job("build", "build", _cargo("build", *options, quick=quick), env=env))
    return [replace(job, limit_seconds=LONG, interactive=True) for job in jobs]


def at_full_size(job: Job) -> Job:
    """Under `--full`, a system test has more load and clients, and keeps a whole core busy."""
    if job.step != "system":
        return job
    return replace(job, slots=2 * job.slots, limit_seconds=3 * job.limit_seconds)


def checks(quick: bool) -> list[Job]:
    """Jobs that do not depend on timing."""
    python = [sys.executable, "-B", "-m"]
    targets = ["--lib", "--bins", "--tests", "--examples"]
    runner = [*python, "unittest", "-v", "tests.runner.test_runner", "tests.figures.test_figures"]
    runner += ["tests.runner.test_toolchain"]
    manual = [*python, "unittest", "-v", "tests.runner.test_manual"]
    ledger = [*python, "unittest", "discover", "-v", "-t", ".", "-s", "tests/operations"]
    doc = _cargo("doc", "--no-deps", "--lib", "--keep-going", quick=True)
    api = shlex.join([*python, "tests.runner.api"])
    checker = PROJECT / "tests/linearizability"
    jobs = [
        Job("format", "format", ["cargo", "fmt", "--all", "--check"]),
        Job("clippy", "clippy", _cargo("clippy", *targets, "--", "-D", "warnings", quick=quick)),
        Job("lint", "lint", [*python, "tests.runner.lint"]),
        Job("lint", "workflow", [PROJECT / "tests/workflow.sh"], verdicts.optional),
        Job("doc", "cargo doc and the client API", ["sh", "-c", f'"$@" && {api}', "sh", *doc]),
        Job("doc", "doctest", _cargo("test", "--doc", quick=True)),
        Job("deny", "cargo deny", [PROJECT / "tests/deny.sh"], verdicts.optional),
        Job("build", "one build", [*python, "tests.runner.one_build"], verdicts.program),
        Job("tools", "manual", manual, verdicts.unittest),
        Job("tools", "runner", runner, verdicts.unittest),
        Job("tools", "ledger", ledger, verdicts.unittest),
        Job("tools", "linearizability", ["go", "test", "-count=1", "-v"], verdicts.go, checker),
    ]
    return [replace(job, background=True, limit_seconds=LONG) for job in jobs]


def programs(scratch: Path, full: bool) -> list[Job]:
    """Test programs that start real processes."""
    run: list[str | Path] = [SCRIPTS / "run.sh", "--stop", "--port-base", "19600"]
    compat = [f"{PROJECT}/tests/compat/run.sh", *([] if full else ["--short"])]
    bench = [f"{BINARIES}/bench", "--sides", "ours,echo", "--seconds", "1"]
    if full:
        bench += ["--link", "100", "--standby", "100", "--archive", "30", "--fleet", "100"]
    else:
        bench += ["--works", "send,drain,latency", "--callers", "16"]
    budgets = [f"{BINARIES}/bench", "--budgets", "check"]
    pressure = [f"{BINARIES}/pressure", "--seconds", "1"]
    operator = [sys.executable, "-B", "-u", "-m", "tests.operations", "--no-shrink"]
    release = {"RAFTMQ_BIN_DIR": str(TARGET / "release")} if full else {}
    # Without this variable, run.sh builds the binaries itself.
    own = {"RAFTMQ_BIN_DIR": ""} if full else {}
    return [
        Job("system", "first command", [*run, "--dir", scratch / "run"], verdicts.program, env=own),
        Job("system", "operator", [*operator, "--seeds", *OPERATOR_SEEDS], verdicts.compat),
        *(
            Job("system", f"operator {name}", [*operator, "--replay", steps], verdicts.compat)
            for name, steps in OPERATOR_REPLAYS.items()
        ),
        *(
            Job(
                "compat",
                name,
                [*compat, *cases],
                verdicts.compat,
                env=release,
                slots=ALONE,
                limit_seconds=ALL_CASES if full else LONG,
            )
            for name, cases in [
                ("compat, first tier", tiers.COMPAT),
                ("compat, rest", ["--except", *tiers.COMPAT]),
            ]
        ),
        Job("bench", "bench", bench, verdicts.benchmark, slots=ALONE),
        Job("bench", "budgets", budgets, verdicts.program, slots=ALONE),
        Job("bench", "pressure", pressure, verdicts.program, slots=ALONE),
    ]
