"""The Helm chart. The scenarios are in `harness.kubernetes`."""

import os
import sys
from functools import partial

from .. import python
from ..java import all_versions
from ..kubernetes import tools
from ..paths import COMPAT
from ..process import check, run
from ..registry import JAVA, Context, plain_case
from ..security.clients import JAVA_CLIENT
from ..v5.clients import fetch_python_sdk
from .deploy import require_namespaces

NODE = ("pip3", "nft", "openssl", "nsenter", "setpriv", "mawk")


def scenario(name: str, ctx: Context) -> None:
    command = [sys.executable, "-B", "-m", "harness.kubernetes", name, str(ctx.work)]
    needed = ["helm"]
    if name != "chart":
        require_namespaces("the rendered chart (kubernetes/chart)")
        command = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", *command]
        needed += ["kubectl", *tools.SERVERS]
        fetch_python_sdk()
    if ctx.jars:
        for jars in all_versions():
            jars.fetch()
    if name == "secure":
        # Builds its driver while there is a network.
        JAVA_CLIENT.launcher(ctx.work, "")
    env = {
        "PATH": tools.search_path(*needed),
        "PYTHONPATH": f"{COMPAT}{os.pathsep}{python.fetch('PyYAML==6.0.3')}",
    }
    done = run(command, seconds=1800, env=env)
    check(done.returncode == 0, done.stdout)
    for line in done.stdout.splitlines():
        print(f"      kubernetes/{name.replace('_', '-')}: {line}", flush=True)


def register(name: str, needs: tuple[str, ...], is_long: bool = False) -> None:
    case = f"kubernetes/{name.replace('_', '-')}"
    decorate = plain_case(case, needs, shared=False, only="ours", is_long=is_long, alone=is_long)
    decorate(partial(scenario, name))


register("chart", ("pip3",))
register("install", NODE)
register("catch_up", (*NODE, "tc"), is_long=True)
for long in ("upgrade", "faults", "second_group", "external", "secure", "regions"):
    register(long, (*NODE, *JAVA), is_long=True)
