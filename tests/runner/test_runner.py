"""The runner reports failures and skips, and each linter rejects a faulty file."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from . import disk, jobs, steps, tiers, verdicts
from .jobs import Job
from .paths import PROJECT

PASSED = "echo 'test result: ok. 1 passed'"


def run(script, parser, **options):
    job = Job("step", "job", ["sh", "-c", script], parser, **options)
    with tempfile.TemporaryDirectory() as logs:
        (outcome,) = jobs.run([job], 1, Path(logs))
    return [(verdict.status.name, verdict.reason) for verdict in outcome.verdicts]


class Disk(unittest.TestCase):
    def test_a_disk_that_the_tests_would_overfill_is_named(self):
        self.assertIsNone(disk.obstacle("/data", 82 << 30, 18 << 30))
        self.assertRegex(disk.obstacle("/data", 84 << 30, 16 << 30), "/data .* free 1.0 GiB")


# Six cases, of which the first sends the signal. Stopping the cluster lasts longer than a case.
INTERRUPTED = """
import os, signal, sys, time, types
from harness import __main__ as harness, clusters, process, registry

def action(ctx):
    print("started", flush=True)
    try:
        if ctx.work.name == "signal-0":
            os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(1)
    finally:
        raise process.Failure("the cleanup failed")

for number in range(6):
    registry.plain_case(f"signal/{number}", shared=False, alone=sys.argv[1] == "alone")(action)
clusters.Cluster.created = [types.SimpleNamespace(stop=lambda: time.sleep(2))]
harness.BUSY_WORKERS = 6
harness.Admission._has_capacity = lambda self: time.sleep(0.1) or not self._running
sys.argv[1] = "signal/"
sys.exit(harness.main())
"""


class CompatHarness(unittest.TestCase):
    def test_no_case_starts_after_a_signal(self):
        for mode in "alone", "side by side":
            with self.subTest(mode), tempfile.TemporaryDirectory() as scratch:
                env = {**os.environ, "TMPDIR": scratch, "RAFTMQ_BIN_DIR": scratch}
                done = subprocess.run(
                    [sys.executable, "-B", "-c", INTERRUPTED, mode],
                    cwd=PROJECT / "tests/compat",
                    env=env,
                    capture_output=True,
                    text=True,
                    timeout=120,
                    check=False,
                )
                self.assertEqual((done.returncode, done.stdout.count("started")), (143, 1), done)


class Runner(unittest.TestCase):
    def setUp(self):
        environment = mock.patch.dict(os.environ)
        environment.start()
        self.addCleanup(environment.stop)
        os.environ.pop(verdicts.COMPLETE, None)

    def test_a_variable_turns_a_skip_into_a_failure(self):
        script = "echo 'SKIPPED: no tool'"
        self.assertEqual(run(script, verdicts.optional), [("SKIP", "no tool")])
        os.environ[verdicts.COMPLETE] = "1"
        self.assertEqual(run(script, verdicts.optional), [("FAIL", "no tool")])

    def test_only_a_complete_test_passes(self):
        for script, expected in [
            (PASSED, ("PASS", "")),
            (f"echo 'SKIPPED: no root'; {PASSED}", ("SKIP", "no root")),
            ("echo 'test a ... ignored, slow'", ("SKIP", "ignored, slow")),
            ("echo 'SKIPPED: no Go'; exit 101", ("FAIL", "exit code 101")),
            ("echo 'test result: ok. 0 passed'", ("FAIL", "no test ran")),
        ]:
            self.assertEqual(run(script, verdicts.rust), [expected])

    def test_a_hanging_job_fails(self):
        self.assertEqual(run("sleep 600", None, limit_seconds=1), [("FAIL", "timed out")])

    def test_a_suite_that_crashes_fails(self):
        self.assertEqual(
            run("echo 'PASS  a'; echo 'SKIP  b: no Go'; exit 3", verdicts.compat),
            [("PASS", ""), ("SKIP", "no Go"), ("FAIL", "exit code 3")],
        )

    def test_an_oversized_job_runs_alone(self):
        small, large = Job("s", "small", []), Job("s", "large", [], slots=9)
        self.assertIs(jobs.next_job([small], [small], 2), small)
        self.assertIsNone(jobs.next_job([large, small], [small], 2))
        self.assertIs(jobs.next_job([large, small], [], 2), large)
        self.assertIsNone(jobs.next_job([small], [large], 2))

    def test_a_new_test_is_in_the_tier_of_its_step(self):
        for step, name, tier in [
            ("unit", "broker new", "FIRST"),
            ("system", "tests/cluster new", "REST"),
            ("sim", "tests/sim/determinism new", "REST"),
            ("system", "tests/crash wiped::new", "FIRST"),
            ("system", "tests/upgrade rolling::groups_of_format_1_change", "FULL"),
            ("system", "tests/upgrade rolling::groups_of_format_15_change", "REST"),
        ]:
            self.assertEqual(tiers.tier_of(Job(step, name, [])).name, tier, name)

    def test_a_pattern_without_a_test_is_reported(self):
        unmatched = tiers.unmatched([Job("tools", "runner", [])])
        self.assertIn("first command", unmatched)
        self.assertNotIn("runner", unmatched)

    def test_the_shards_of_the_workflow_have_each_step_once(self):
        workflow = (PROJECT / ".github/workflows/test.yml").read_text()
        self.assertCountEqual(re.findall(r"--only (\w+)", workflow), steps.STEPS)

    def test_each_linter_rejects_its_fault(self):
        printf = 'package a\n\nimport "fmt"\n\nfunc F() { fmt.Printf("%d") }\n'
        for name, text, complaint in [
            ("a.py", "import os\n", "F401"),
            ("a.py", "def f(x):\n    return x\n", "no-untyped-def"),
            ("script", "#!/bin/sh\nrm $1\n", "SC2086"),
            ("A.java", "import java.util.List;\n\nclass A {}\n", "UnusedImports"),
            ("a.go", "package  a\n", "a.go"),
            ("a.go", printf, "Printf"),
            ("a.js", "debugger;\n", "no-debugger"),
            ("a.js", "Math.abs('1');\n", "TS2345"),
        ]:
            with tempfile.TemporaryDirectory() as directory:
                Path(directory, "go.mod").write_text("module a\n")
                Path(directory, name).write_text(text)
                command = [sys.executable, "-B", "-m", "tests.runner.lint", Path(directory, name)]
                done = subprocess.run(command, capture_output=True, text=True)
            self.assertIn(complaint, done.stdout + done.stderr)
            self.assertEqual(done.returncode, 1, name)
