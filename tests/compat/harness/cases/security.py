"""Access control and TLS. The scenarios are in `harness.security`."""

import re
from collections.abc import Callable
from functools import partial

from ..paths import FAST_TRY, binaries
from ..process import check, run
from ..registry import JAVA, Context, plain_case
from ..security.acl1 import acl_files
from ..security.acl2 import users_and_policies
from ..security.clients import GO_CLIENT, JAVA_CLIENT, REMOTING_CLIENTS, run_clients
from ..security.cluster import SecureCluster
from ..security.rolling import rolling
from ..v5.clients import PYTHON_SDK, SDKS


def fast_try(ctx: Context) -> None:
    """Each action of the script on a secure cluster, and the commands that it prints."""
    cluster = SecureCluster(ctx.work, groups=3)

    def call(*words: object, status: int = 0) -> str:
        done = run([FAST_TRY, *words, "--dir", cluster.folder])
        check(done.returncode == status, f"fast-try.sh {words}:\n{done.stdout[-3000:]}")
        return str(done.stdout)

    said = call("start", "--secure", "--namesrv", cluster.namesrv, status=1)
    check("cannot be combined" in said, f"with another nameserver: {said}")
    with cluster:
        check(call("quickstart").count("SEND_OK") == 1000, "quickstart did not send 1,000 messages")
        refused = run([binaries() / "mqadmin", "updateTopic", "-b", cluster.members[0], "-t", "t"])
        check(refused.returncode != 0, f"an anonymous mqadmin printed:\n{refused.stdout}")
        commands = re.findall(r"^  (\S.*)", call("status"), re.MULTILINE)
        script = "\n".join(['PATH="$0:$PATH"', *commands, "mqadmin listAcl -c RaftCluster"])
        done = run(["sh", "-ec", script, binaries()])
        check("Topic:orders" in done.stdout, f"{commands} printed:\n{done.stdout}")
        (killed,) = re.findall(r"killed (n\d)", call("kill-leader", "RaftNode01"))
        call("restart", killed)
        call("stop")
        check("Access control is on" in call("start"), "the directory forgot --secure")
        check("shop" in cluster.mqadmin("listUser", "-c", "RaftCluster"), "the user is gone")
        for file in (cluster.folder / "conf").iterdir():
            check(not file.stat().st_mode & 0o77, f"others can read {file}")


def register(name: str, tools: tuple[str, ...], action: Callable[[Context], None]) -> None:
    plain_case(f"security/{name}", tools, shared=False, only="ours", is_long=True)(action)


# The only one in a short run.
plain_case("security/clients", (*JAVA, "go", "pip3"), shared=False, only="ours", waits=25)(
    partial(run_clients, sdks=(JAVA_CLIENT, GO_CLIENT, PYTHON_SDK), groups=1, brief=True)
)
for sdk in REMOTING_CLIENTS:
    register(sdk.name, sdk.tools, partial(run_clients, sdks=(sdk,), groups=1))
# With three groups, the member that serves gRPC relays most calls.
for sdk in SDKS:
    register(sdk.name, sdk.tools, partial(run_clients, sdks=(sdk,), groups=3))
register("acl-files", JAVA, acl_files)
register("mqadmin", JAVA, users_and_policies)
register("rolling", JAVA, rolling)
register("fast-try", (), fast_try)
