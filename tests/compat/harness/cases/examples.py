"""The commands of `examples/README.md`, as a user types them."""

import os
import re
import shlex
import shutil
from functools import partial
from pathlib import Path

from ..clusters import CLUSTER
from ..paths import CACHE, PROJECT, binaries
from ..process import Child, check, free_port_base, run
from ..registry import JAVA, Context, plain_case

EXAMPLES = PROJECT / "examples"
TOOLS = {
    "java": JAVA,
    "spring-boot": JAVA,
    "go": ("go",),
    "python": ("pip3",),
    "node": ("node", "npm"),
    "rust": ("cargo",),
}
# Includes the first download and build.
SECONDS = 900


def _documented(name: str, page: Path = EXAMPLES / "README.md") -> tuple[Path, list[list[str]]]:
    """The example's directory and its commands."""
    text = page.read_text(encoding="utf-8")
    ((link, line),) = re.findall(rf"^\| \[{name}\]\((.+?)\) .* `(.+)` \|$", text, re.M)
    return (page.parent / link).resolve(), [shlex.split(part) for part in line.split("&&")]


def _received_own(example: Child) -> bool:
    output = example.log.read_text(encoding="utf-8")
    sent = re.search(r"sent (\w+)$", output, re.M)
    return sent is not None and f"received {sent[1]} hello from " in output


def _environment(ctx: Context) -> dict[str, str]:
    return {
        "NAMESRV_ADDR": ctx.namesrv,
        "GRPC_ENDPOINT": ctx.cluster.grpc,
        "PIP_TARGET": str(ctx.work / "packages"),
        "PYTHONPATH": str(ctx.work / "packages"),
        "MAVEN_OPTS": f"-Drocketmq.log.root={ctx.work}/logs",
        "CARGO_TARGET_DIR": str(CACHE / "examples"),
    }


def _run_example(name: str, ctx: Context) -> None:
    directory, (*installs, command) = _documented(name)
    # Builds and logs stay out of the project and the user's home directory.
    if directory.is_relative_to(EXAMPLES):
        directory = Path(shutil.copytree(directory, ctx.work / name))
    env = _environment(ctx)
    topic = [str(binaries() / "mqadmin"), "updateTopic", "-c", CLUSTER, "-t", "orders"]
    for step in (topic, *installs):
        done = run(step, SECONDS, env, directory)
        check(done.returncode == 0, f"{step} failed:\n{done.stdout[-3000:]}")
    if installs:
        env["HOME"] = str(ctx.work)
    with Child(name, command, ctx.work / f"{name}.log", env, directory) as example:
        example.wait_for(_received_own, SECONDS, "the example to receive its message")
        if name != "spring-boot":
            check(example.wait(60) == 0, f"the example failed (log: {example.log})")


@plain_case("examples/sessions", ("pip3",), only="ours", is_long=True)
def _run_sessions(ctx: Context) -> None:
    text = (EXAMPLES / "README.md").read_text(encoding="utf-8")
    (block,) = re.findall(r"^\[sessions\].*?```sh\n(.*?)```", text, re.M | re.S)
    *steps, command = map(shlex.split, block.splitlines())
    env = {**_environment(ctx), "PATH": f"{binaries()}:{os.environ['PATH']}"}
    for step in steps:
        done = run(step, SECONDS, env, EXAMPLES / "sessions")
        check(done.returncode == 0, f"{step} failed:\n{done.stdout[-3000:]}")
    done = run(command, 120, {**env, "HOME": str(ctx.work)}, EXAMPLES / "sessions")
    users = re.findall(r"^(\w+)-\w+: every session has its own queue$", done.stdout, re.M)
    is_right = done.returncode == 0 and users == ["alice", "bob"]
    check(is_right, f"the example exited with {done.returncode}:\n{done.stdout[-3000:]}")


def _run_inbox(options: tuple[str, ...], status: int, verdict: str, _ctx: Context) -> None:
    command = [EXAMPLES / "inbox/run.sh", "--port-base", free_port_base(range(61)), *options]
    done = run(command, SECONDS)
    stored = "stored for 2000 payments: 2000 payments and 2000 points"
    is_right = done.returncode == status and f"{stored}\nthe balances are {verdict}" in done.stdout
    check(is_right, f"run.sh exited with {done.returncode}:\n{done.stdout[-3000:]}")


def _run_test(name: str, verdict: str, ctx: Context) -> None:
    """An example of `docs/testing.md`. The Rust one is among the unit tests."""
    directory, (command,) = _documented(name, PROJECT / "docs/testing.md")
    logs = f"-Drocketmq.log.root={ctx.work}/logs"
    env = {"PATH": f"{binaries()}:{os.environ['PATH']}", "JAVA_TOOL_OPTIONS": logs}
    done = run(command, SECONDS, env, Path(shutil.copytree(directory, ctx.work / name)))
    is_right = done.returncode == 0 and verdict in done.stdout
    check(is_right, f"{command} exited with {done.returncode}:\n{done.stdout[-3000:]}")


_test = partial(plain_case, shared=False, only="ours")
_test("examples/test-junit", JAVA)(partial(_run_test, "junit", "Tests run: 1, Failures: 0"))
_test("examples/test-go", ("go",))(partial(_run_test, "go", "hello from Go"))
_inbox = partial(plain_case, tools=JAVA, shared=False, only="ours", waits=60, is_long=True)
_inbox("examples/inbox")(partial(_run_inbox, (), 0, "exact"))
_inbox("examples/inbox-without")(partial(_run_inbox, ("--no-inbox",), 1, "wrong"))

for _name, _tools in TOOLS.items():
    # Only Go needs no download or build beyond those of the other cases.
    _register = plain_case(f"examples/{_name}", _tools, only="ours", is_long=_name != "go")
    _register(partial(_run_example, _name))
