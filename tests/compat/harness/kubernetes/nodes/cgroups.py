"""The cgroups of the nodes. They lie below the test's own, whose limits therefore still apply."""

import contextlib
import os
import secrets
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ...process import Skip, wait_until

ROOT = Path("/sys/fs/cgroup")
VARIABLE = "RAFTMQ_NODE_CGROUP"


def create(name: str) -> list[Path]:
    """Creates a cgroup in each hierarchy, unless it exists."""
    created = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        hierarchy = ROOT / (controllers.removeprefix("name=") or "unified")
        if hierarchy.is_dir():
            directory = hierarchy / own.lstrip("/") / name
            directory.mkdir(exist_ok=True)
            for file in ("cpuset.cpus", "cpuset.mems") if controllers == "cpuset" else ():
                (directory / file).write_text((directory.parent / file).read_text())
            created.append(directory)
    return created


def _remove(directory: Path) -> bool:
    for below, _, _ in os.walk(directory, topdown=False):
        # A cgroup is busy until its last process has exited.
        with contextlib.suppress(OSError):
            os.rmdir(below)
    return not directory.exists()


@contextlib.contextmanager
def temporary() -> Iterator[dict[str, str]]:
    """Yields the environment for a scenario, and then removes all cgroups of its nodes."""
    if not (ROOT / "memory").is_dir():
        raise Skip("the nodes need a host with cgroup v1")
    name = f"raftmq-{secrets.token_hex(4)}"
    directories = create(name)
    try:
        yield {VARIABLE: name}
    finally:
        for directory in directories:
            wait_until(partial(_remove, directory), 60, f"the removal of {directory}")
