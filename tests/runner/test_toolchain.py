"""The functions of `deploy/toolchain`, with a local mirror and a compiler that only keeps a log."""

import os
import shutil
import subprocess
import tempfile
import threading
import unittest
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

from .paths import CACHE, PROJECT

GIB = 2**30
# Writes its output file, unless the file `budget` says that it has been called often enough.
COMPILER = """#!/bin/bash
[ "$1" != -dumpmachine ] || exit 0
if [[ "$*" = *" -c "* ]]; then
    [ "$(wc -l < "$TEST_ROOT/calls")" -lt "$(cat "$TEST_ROOT/budget")" ] || exit 137
    echo "${@: -1}" >> "$TEST_ROOT/calls"
fi
echo object > "${@: -1}"
"""


class Mirror(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


class Toolchain(unittest.TestCase):
    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        self.env = {key: value for key, value in os.environ.items() if key != "CARGO_BUILD_JOBS"}

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(str(text))
        return path

    def bash(self, script, **env):
        prefix = f'. "{PROJECT}/deploy/toolchain/functions.sh"; set -euo pipefail; '
        command = ["bash", "-c", prefix + script, "bash", self.root]
        return subprocess.run(command, env=self.env | env, capture_output=True, text=True)

    def jobs(self, wanted=""):
        script = f'nproc() {{ echo 16; }}; CARGO_BUILD_JOBS={wanted} build_jobs "$1"'
        return int(self.bash(script).stdout)

    def test_jobs_are_limited_by_cores_memory_and_cgroups(self):
        self.write("proc/self/cgroup", "4:memory:/a/b\n3:cpu:/c\n0::/d/e\n")
        self.write("sys/fs/cgroup/d/e/memory.max", "max\n")
        self.write("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n")
        for file, text, jobs in [
            ("proc/meminfo", f"MemAvailable: {64 * GIB // 1024} kB\n", 16),
            ("proc/meminfo", f"MemAvailable: {8 * GIB // 1024} kB\n", 4),
            ("sys/fs/cgroup/d/memory.max", f"{6 * GIB}\n", 3),
            ("sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", f"{5 * GIB}\n", 2),
            ("sys/fs/cgroup/memory.max", f"{GIB}\n", 1),
        ]:
            self.write(file, text)
            self.assertEqual(self.jobs(), jobs, file)
        self.assertEqual(self.jobs("7"), 7)
        self.assertEqual(self.jobs("default"), 1)

    def test_the_pinned_rocksdb_is_that_of_the_crate(self):
        version = self.bash('rocksdb_version "$PROJECT"').stdout.strip().partition("+")[2]
        pinned = (PROJECT / "deploy/toolchain/conda-forge.txt").read_text()
        self.assertIn(f"\nrocksdb-{version} linux-64/rocksdb-{version}-", pinned)

    def test_the_config_of_cargo_follows_the_cache_and_keeps_the_users_lines(self):
        script = 'PROJECT="$1"; configure_cargo'
        config = self.root / ".cargo/config.toml"
        self.bash(script, ROCKSDB_LIB_DIR="/old")
        config.write_text(config.read_text() + "[build]\njobs = 3\n")
        self.bash(script, ROCKSDB_LIB_DIR='/a "b" \\c')
        lines = ['ROCKSDB_STATIC = "1"', r'ROCKSDB_LIB_DIR = "/a \"b\" \\c"', "[build]", "jobs = 3"]
        self.assertEqual(config.read_text().splitlines()[1:], ["[env]", *lines])

        config.write_text("[alias]\n")
        done = self.bash(script, ROCKSDB_LIB_DIR="/new")
        self.assertEqual(config.read_text(), "[alias]\n")
        self.assertIn('ROCKSDB_LIB_DIR = "/new"', done.stderr)

    def test_a_wrong_download_is_replaced_by_a_build_that_resumes(self):
        pinned = (PROJECT / "deploy/toolchain/conda-forge.txt").read_text().split()
        package = next(word for word in pinned if word.startswith("linux-64/rocksdb-"))
        self.write(f"mirror/conda-forge/{package}", "<html>Log in to use this network</html>")
        server = HTTPServer(("127.0.0.1", 0), partial(Mirror, directory=self.root / "mirror"))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        for library in CACHE.glob("py-rattler-*"):
            (self.root / library.name).symlink_to(library)
        self.write("c++", COMPILER).chmod(0o755)
        calls = self.write("calls", "")
        build = partial(
            self.bash,
            "configure_cargo() { :; }; rocksdb_once",
            RAFTMQ_CACHE=str(self.root),
            CONDA_CHANNEL_ALIAS=f"http://127.0.0.1:{server.server_port}",
            no_proxy="127.0.0.1",
            CXX=str(self.root / "c++"),
            CARGO_BUILD_JOBS="1",
            TEST_ROOT=str(self.root),
        )

        self.write("budget", 5)
        done = build()
        self.assertEqual(done.returncode, 1, done.stderr)
        if os.uname().machine == "x86_64":
            self.assertRegex(done.stderr, "its SHA-256 is [0-9a-f]{64}, and has to be")
        self.assertRegex(done.stderr, r"RocksDB: 5 of \d+ units")
        self.assertEqual(list(self.root.glob("rocksdb-*/librocksdb.a")), [])

        self.write("budget", 1000)
        done = build()
        self.assertEqual(done.returncode, 0, done.stderr)
        objects = calls.read_text().splitlines()
        self.assertCountEqual(objects, set(objects))
        self.assertIn(f"{len(objects)} of {len(objects)} units", done.stderr)
        left = sorted(path.name for path in self.root.glob("rocksdb-*/*"))
        self.assertEqual(left, ["librocksdb.a", "lock"])
