"""Finds the Rust tests and makes a job of each."""

import json
import re
import subprocess
from collections.abc import Collection, Iterator
from pathlib import Path

from . import verdicts
from .jobs import Job
from .paths import PROJECT

ALONE = 1_000
# Tests that saturate the CPU or the disk, and would make others miss their deadlines.
SLOTS = {
    # A switchover waits while round trips are slow, as they are on a busy machine.
    r"tests/chaos regions": ALONE,
    r"tests/cluster calm::": ALONE,
    r"tests/cluster preloaded::": ALONE,
}
# Unit tests start few processes, and mostly wait.
UNIT_SLOTS = 0.625
# The system test that `--quick` runs.
LEADER_KILL = "tests/cluster failover::the_leader_is_killed_once"


def tests(build_output: str, steps: Collection[str]) -> Iterator[Job]:
    """The tests of these steps, from the JSON messages of `cargo build --tests`."""
    for line in build_output.splitlines():
        artifact = json.loads(line) if line.startswith('{"reason":"compiler-artifact"') else None
        if not artifact or not artifact["profile"]["test"]:
            continue
        package = Path(artifact["manifest_path"]).parent
        target, executable = artifact["target"], artifact["executable"]
        suite = str(package.relative_to(PROJECT))
        step = "unit"
        if target["kind"] == ["test"]:
            step = {"tests": "system", "tests/sim": "sim"}.get(suite, step)
        if target["kind"] != ["lib"]:
            suite += f"/{target['name']}"
        if step not in steps:
            continue
        env = {"CARGO_MANIFEST_DIR": str(package)}
        # These are nextest's options, so it finds the same tests.
        listing = subprocess.check_output([executable, "--list", "--format", "terse"], text=True)
        usual = UNIT_SLOTS if step == "unit" else 1
        for test in re.findall(r"^(.+): test$", listing, re.MULTILINE):
            name = f"{suite} {test}"
            yield Job(
                step,
                name,
                [executable, "--exact", test, "--nocapture"],
                verdicts.rust,
                package,
                env,
                slots=next((n for pattern, n in SLOTS.items() if re.match(pattern, name)), usual),
                background=step == "sim",
                limit_seconds=7200 if step == "sim" else 600,
            )
