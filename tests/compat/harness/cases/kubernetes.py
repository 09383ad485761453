"""The Helm chart. The scenarios are in `harness.kubernetes`."""

import contextlib
import os
import sys
from functools import partial

from .. import python
from ..java import all_versions
from ..kubernetes import tools
from ..kubernetes.nodes import cgroups, images
from ..kubernetes.nodes.traffic import CLIENTS
from ..paths import CACHE, COMPAT, binaries
from ..process import Skip, check, run
from ..registry import JAVA, Context, plain_case
from ..v5.clients import fetch_python_sdk
from .deploy import PACKAGING, require_namespaces
from .image import image_archive

STAND_IN = ("pip3", "nft", "openssl", "nsenter", "setpriv", "mawk")
NODES = (*STAND_IN, *JAVA, *PACKAGING, "go", "tc", "mmdebstrap", "containerd", "runc", "haproxy")
ON_NODES = "drain upgrade catch_up faults second_group external secure archive".split()
ON_NODES += "lost_node node_proxy proxy_upgrade paused_leader two_networks".split()
RELEASED = CACHE / "releases/format-13"


def prepare_nodes(name: str, ctx: Context) -> None:
    """Builds the images and drivers while there is a network."""
    programs = {images.CURRENT: [binaries() / "raftmq"]}
    if name == "upgrade":
        if not RELEASED.exists():
            raise Skip(f"{RELEASED} is missing: run tests/upgrade/build-releases.sh")
        programs[images.RELEASED] = [RELEASED / it for it in ("mqbroker", "mqnamesrv", "mqadmin")]
    images.write(ctx.work / "images.tar", image_archive(ctx), programs)
    for sdk in CLIENTS:
        sdk.launcher(ctx.work, "")


def scenario(name: str, ctx: Context) -> None:
    command = [sys.executable, "-Bu", "-m", "harness.kubernetes", name, str(ctx.work)]
    needed = ["helm"]
    if name != "chart":
        require_namespaces("the rendered chart (kubernetes/chart)")
        command = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", *command]
        needed += ["kubectl", *tools.SERVERS]
        fetch_python_sdk()
    if ctx.jars:
        for jars in all_versions():
            jars.fetch()
    if name in ON_NODES:
        needed += tools.NODE_TOOLS
        prepare_nodes(name, ctx)
    env = {
        "PATH": tools.search_path(*needed),
        "PYTHONPATH": f"{COMPAT}{os.pathsep}{python.fetch('PyYAML==6.0.3')}",
    }
    with contextlib.ExitStack() as stack:
        if name in ON_NODES:
            env |= stack.enter_context(cgroups.temporary())
        done = run(command, seconds=1800, env=env)
    check(done.returncode == 0, done.stdout)
    for line in done.stdout.splitlines():
        print(f"      kubernetes/{name.replace('_', '-')}: {line}", flush=True)


def register(name: str, needs: tuple[str, ...], is_long: bool = False) -> None:
    case = f"kubernetes/{name.replace('_', '-')}"
    decorate = plain_case(case, needs, shared=False, only="ours", is_long=is_long, alone=is_long)
    decorate(partial(scenario, name))


register("chart", ("pip3",))
register("install", STAND_IN)
register("regions", (*STAND_IN, *JAVA), is_long=True)
for long in ON_NODES:
    register(long, NODES, is_long=True)
