"""Directories, with the defaults of `deploy/bin/common.sh`."""

import os
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("RAFTMQ_CACHE", Path.home() / ".cache/raftmq")).resolve()
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", PROJECT / "target")).resolve()
SCRIPTS = PROJECT / "deploy/bin"
BINARIES = TARGET / "debug"
LOGS = TARGET / "test-logs"
