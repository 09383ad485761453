"""Directories, as `deploy/bin/common.sh` exports them."""

import os
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ["RAFTMQ_CACHE"]).resolve()
TARGET = Path(os.environ["CARGO_TARGET_DIR"]).resolve()
SCRIPTS = PROJECT / "deploy/bin"
BINARIES = TARGET / "debug"
LOGS = TARGET / "test-logs"
