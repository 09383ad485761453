"""Packages from PyPI: the published Python client, which brings the C++ client with it, and what cases need themselves."""

import sys
from pathlib import Path

from .paths import CACHE, COMPAT, cached
from .process import Child, Failure, run

# The newest one that holds the C++ client. The later `rocketmq-client-python` wants a library that no registry of packages has.
PACKAGE = "rocketmq==0.4.4"


def fetch(package: str = PACKAGE) -> Path:
    """Installs a package into the cache, once; returns the folder to import its module from."""

    def install(folder: Path) -> None:
        print(f"fetching {package}", flush=True)
        command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", folder, package]
        done = run(command, seconds=300)
        if done.returncode != 0:
            raise Failure(f"pip could not fetch {package}:\n{done.stdout[-2000:]}")

    return cached(CACHE / "python" / package, install)


def start(work: Path, namesrv: str, name: str, **options) -> Child:
    """Starts the driver as a child that logs below `work`."""
    home = work / f"{name}.home"
    home.mkdir(parents=True, exist_ok=True)
    arguments = [part for option, value in options.items() for part in (f"--{option}", str(value))]
    env = {"HOME": str(home), "PYTHONPATH": str(fetch())}
    command = [sys.executable, "-B", COMPAT / "python" / "driver.py", "--namesrv", namesrv, *arguments]
    return Child(name, command, work / f"{name}.log", env=env)
