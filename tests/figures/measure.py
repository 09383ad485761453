"""Runs one stage."""

import contextlib
import os
import shutil
import subprocess
import time
from pathlib import Path

from .machine import DISK_BYTES, ISOLATED
from .results import Outcome, parse_samples
from .stages import PROJECT, Stage
from .tables import samples_of

# The first process of a PID namespace has to reap the orphans, and its end kills every server.
REAPER = ["bash", "-c", '"$@"; exit $?', "stage"]


def measure(stage: Stage, binary: Path, stores: Path, logs: Path, limit: float) -> Outcome:
    """Stops the stage after `limit` seconds. Its stores are removed, even if it fails."""
    log, file = logs / f"{stage.name}.log", logs / f"{stage.name}.samples"
    file.write_text("", encoding="utf-8")
    shutil.rmtree(logs / stage.name, ignore_errors=True)
    stores.mkdir()
    env = {**os.environ, **stage.env, "TMPDIR": str(stores), "RAFTMQ_SAMPLES": str(file)}
    env |= {"RAFTMQ_BIN_DIR": str(binary.parent), "CARGO_MANIFEST_DIR": str(PROJECT / "tests")}
    # The stage must not inherit the writeback of a build, or of the stage before it.
    os.sync()
    started, free = time.monotonic(), shutil.disk_usage(stores).free
    problem, most = "", 0
    with log.open("wb") as out:
        command = [*ISOLATED, *REAPER, *stage.command]
        child = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
    try:
        while child.poll() is None and not problem:
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(1)
            most = max(most, free - shutil.disk_usage(stores).free)
            if most > DISK_BYTES:
                problem = "it has used too much of the disk"
            elif time.monotonic() - started > limit:
                problem = "its time is up"
    finally:
        child.kill()
        child.wait()
    samples = parse_samples(file.read_text(encoding="utf-8"))
    # `bench` continues after a failure, and a skipped case also exits with 0.
    missing = sorted(samples_of(stage.name) - samples.keys())
    if not problem and child.returncode != 0:
        problem = f"it exited with {child.returncode}"
    elif not problem and missing:
        problem = f"it has not measured {', '.join(missing)}"
    elif not problem and " failed: " in log.read_text(encoding="utf-8", errors="replace"):
        problem = "a round has failed"
    if problem:
        _keep_logs(stores, logs / stage.name)
    _remove(stores)
    seconds = round(time.monotonic() - started)
    verdict = f"FAILED: {problem}; see {log}" if problem else "done"
    print(f"{stage.name}: {seconds} s, {most / 1e9:.1f} GB of disk, {verdict}", flush=True)
    return Outcome(not problem, seconds, samples)


def _keep_logs(stores: Path, into: Path) -> None:
    for file in stores.rglob("*"):
        # Kafka and RocksDB also call their data files `.log`, after a number.
        if file.suffix in (".log", ".out", ".err") and not file.stem.isdecimal() and file.is_file():
            copy = into / file.relative_to(stores)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)


def _remove(stores: Path) -> None:
    # Killed servers may still create files for a moment.
    while stores.exists():
        shutil.rmtree(stores, ignore_errors=True)
        time.sleep(0.2)
