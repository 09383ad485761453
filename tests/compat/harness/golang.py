"""The published Go client: our driver is built against it once, outside of the project."""

import os
from pathlib import Path

from .paths import CACHE, COMPAT, cached, digest
from .process import Child, Failure, run

SOURCE = COMPAT / "go"
VERSION = "2.1.2"
OLD_VERSION = "2.1.1"


def build(version: str = VERSION) -> Path:
    """Builds the driver into the cache, once for each content of its sources."""
    # Stamping the revision fails in a clone that belongs to another user.
    command = ["go", "build", "-mod=readonly", "-buildvcs=false"]
    if version != VERSION:
        # A module file of its own, and without what only the newest client can do.
        command += [f"-modfile=go-{version}.mod", "-tags=v" + version.replace(".", "_")]

    def compile_to(binary: Path) -> None:
        done = run([*command, "-o", binary, "."], seconds=600, cwd=SOURCE)
        if done.returncode != 0:
            raise Failure(f"go build failed:\n{done.stdout[-3000:]}")

    return cached(CACHE / "go" / f"driver-{version}-{digest(sorted(SOURCE.iterdir()))}", compile_to)


def start(binary: Path, action: str, work: Path, namesrv: str, name: str | None = None, **options) -> Child:
    """Starts one action of the driver as a child that logs below `work`."""
    name = name or f"go-{action}"
    home = work / f"{name}.home"
    home.mkdir(parents=True, exist_ok=True)
    arguments = [part for option, value in options.items() for part in (f"-{option}", str(value))]
    env = {"HOME": str(home), "ROCKETMQ_GO_LOG_LEVEL": "warn", "GOGC": os.environ.get("GOGC", "100")}
    return Child(name, [binary, action, "-namesrv", namesrv, *arguments], work / f"{name}.log", env=env)
