"""Where things are: the project, what it built, and the cache for what is fetched (never inside the project)."""

import fcntl
import hashlib
import os
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

COMPAT = Path(__file__).resolve().parent.parent
PROJECT = COMPAT.parent.parent
CACHE = Path(os.environ.get("RAFTMQ_CACHE", Path.home() / ".cache" / "raftmq"))
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", PROJECT / "target"))
FAST_TRY = PROJECT / "deploy" / "bin" / "fast-try.sh"

# The last 4.x line and the newest 5.x on Maven Central; servers are started from the newest only.
JAVA_VERSIONS = ("4.9.8", "5.5.0")
SERVER_VERSION = JAVA_VERSIONS[-1]


def binaries() -> Path:
    """Folder of mqbroker, mqnamesrv, mqadmin and quickstart."""
    if "RAFTMQ_BIN_DIR" in os.environ:
        return Path(os.environ["RAFTMQ_BIN_DIR"])
    return TARGET / "release"


def digest(inputs: list[Path]) -> str:
    """Names what is built from these files, so that checkouts with different ones can run at the same time."""
    content = hashlib.sha256()
    for path in inputs:
        content.update(f"{path.name}\n".encode() + path.read_bytes())
    return content.hexdigest()[:12]


def cached(path: Path, build: Callable[[Path], None]) -> Path:
    """Returns `path`. If it is missing, one caller builds it under a temporary name first."""
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(f"{path}.lock", "wb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not path.exists():
                with tempfile.TemporaryDirectory(prefix="unfinished-", dir=path.parent) as scratch:
                    build(Path(scratch, path.name))
                    Path(scratch, path.name).rename(path)
    return path


def missing_tools(*names: str) -> list[str]:
    """Those of the named commands that are not on the PATH."""
    return [name for name in names if shutil.which(name) is None]
