"""Failover on separate hosts as applications with default settings see it; see `harness.matrix`."""

import functools
import os
import sys

from .. import golang, python
from ..java import Jars
from ..matrix.rows import ROWS
from ..paths import COMPAT, JAVA_VERSIONS, PROJECT
from ..process import check, run
from ..registry import JAVA, Context, plain_case
from ..v5.clients import JAVA_SDK, fetch_python_sdk
from .deploy import require_namespaces

TOOLS = (*JAVA, "go", "haproxy", "ss")


def run_isolated(module: str, arguments: list[object], seconds: int, title: str) -> None:
    """Runs a module in network and PID namespaces of its own, and prints its output."""
    isolated = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
    program = [sys.executable, "-B", "-m", module, *arguments]
    done = run([*isolated, *program], seconds=seconds, env={"PYTHONPATH": str(COMPAT)})
    check(done.returncode == 0, done.stdout)
    lines = [title, *done.stdout.splitlines()]
    print("".join(f"      {line}\n" for line in lines), end="", flush=True)


def measure(row: str, faults: int, clients: list[str], ctx: Context) -> None:
    require_namespaces("nothing")
    # The namespace has no network to fetch them from.
    golang.build()
    python.fetch()
    fetch_python_sdk()
    for version in JAVA_VERSIONS:
        Jars(version).fetch()
    title = f"{row}: longest gap, median/max of {faults} fault(s)"
    run_isolated("harness.matrix", [ctx.work, row, faults, *clients], 300 + 100 * faults, title)


@plain_case("deploy/haproxy", TOOLS, shared=False, only="ours", waits=40)
def haproxy(ctx: Context) -> None:
    """Go consumers keep their queues and their order, and do not wait for their lost pulls."""
    measure("haproxy-kill", 1, ["go"], ctx)


@plain_case("fleet/balanced", (*JAVA, "haproxy", "ss"), False, "ours", is_long=True, alone=True)
def fleet(ctx: Context) -> None:
    """Hundreds of Java consumers behind HAProxy miss no message, and keep their queues."""
    require_namespaces("nothing")
    # The namespace has no network to fetch the SDK from.
    JAVA_SDK.launcher(ctx.work, "")
    run_isolated("harness.matrix.fleet", [ctx.work], 900, "fleet/balanced, by phase")


# Runs in a network namespace that has nothing but its loopback interface.
STANDBY = """
ip link set lo up
haproxy -D -f "$1"
ip address add 10.0.0.100/32 dev lo
for port in 10900 10898 8081; do : < /dev/tcp/10.0.0.100/$port; done
"""


@plain_case("deploy/standby", ("haproxy",), shared=False, only="ours")
def standby(_ctx: Context) -> None:
    """HAProxy starts without its address, and accepts connections once it has it."""
    require_namespaces("nothing")
    isolated = ["unshare", "--net", "--pid", "--fork", "--kill-child"]
    done = run([*isolated, "bash", "-ec", STANDBY, "bash", PROJECT / "deploy/haproxy/haproxy.cfg"])
    check(done.returncode == 0, done.stdout)


for name in ROWS:
    count = int(os.environ.get("RAFTMQ_FAULTS", "10"))
    register = plain_case(f"failover/{name}", TOOLS, False, "ours", is_long=True, alone=True)
    register(functools.partial(measure, name, count, [*JAVA_VERSIONS, "go", "python"]))
