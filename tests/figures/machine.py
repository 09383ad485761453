"""The package under test, and the machine that runs it."""

import datetime
import hashlib
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

from .pages import OUTPUTS, RESULTS
from .results import Error, Results
from .stages import PROJECT

TOOLS = ("unshare", "nsenter", "ip", "ss", "haproxy", "java", "javac", "mvn", "go")
ISOLATED = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
DISK_BYTES = 15 * 10**9


def output(*command: str | Path, errors: int | None = None) -> str:
    done = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, stderr=errors, text=True)
    if done.returncode != 0:
        raise Error(f"`{' '.join(map(str, command))}` exited with {done.returncode}")
    return done.stdout


def require_ready(scratch: Path) -> None:
    if missing := [tool for tool in TOOLS if not shutil.which(tool)]:
        raise Error(f"not installed: {', '.join(missing)}; run deploy/bin/setup.sh --tests")
    if os.geteuid() != 0 or subprocess.run([*ISOLATED, "--net", "true"]).returncode != 0:
        raise Error("measuring needs root with the right to create namespaces")
    if (free := shutil.disk_usage(scratch).free) < DISK_BYTES:
        raise Error(
            f"{scratch.parent} has {free / 1e9:.0f} GB free and the stores may need"
            f" {DISK_BYTES / 1e9:.0f}; free some space or set TMPDIR"
        )


def build_package() -> Path:
    """The portable package for x86-64, without the build for ARM64."""
    binaries = f"RAFTMQ_BIN_DIR={output(PROJECT / 'deploy/bin/guided.sh').strip()}"
    lines = output("env", binaries, PROJECT / "deploy/bin/package.sh", "--portable").splitlines()
    return Path(next(line for line in lines if line.endswith(".tar.gz")))


def build_bench(target: Path) -> Path:
    cargo = PROJECT / "deploy/bin/cargo.sh"
    output(cargo, "build", "--release", "--workspace", "--bin", "bench")
    return target / "release/bench"


def unpack(tarball: Path, into: Path) -> Path:
    """Returns the package's binary."""
    into.mkdir()
    output("tar", "-C", into, "--strip-components=1", "-xzf", tarball)
    if not (binary := into / "lib/raftmq").is_file():
        raise Error(f"{tarball} has no lib/raftmq; give the tarball that package.sh builds")
    return binary


def describe(binary: Path) -> Results:
    """Results that have no stage yet."""
    others = [f":!{name}" for name in (RESULTS, *OUTPUTS)]
    is_changed = output("git", "status", "--porcelain", "--untracked-files=no", "--", ".", *others)
    commit = output("git", "rev-parse", "--short", "HEAD").strip()
    cpuinfo = Path("/proc/cpuinfo").read_text(encoding="utf-8")
    model = re.search(r"^model name\s*: (.*)$", cpuinfo, re.MULTILINE)
    kernel = ".".join(platform.release().split(".")[:2])
    return Results(
        version=output(binary, "--version").split()[1],
        commit=commit + ("-dirty" if is_changed else ""),
        date=datetime.date.today().isoformat(),
        sha256=hashlib.sha256(binary.read_bytes()).hexdigest(),
        cpu=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        system=f"Linux {kernel}" + (", virtual machine" if " hypervisor" in cpuinfo else ""),
        java=" ".join(output("java", "--version").split()[:2]),
    )
