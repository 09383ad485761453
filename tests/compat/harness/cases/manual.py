"""The opening examples of the manual's pages, run as a reader runs them.

An opening example is the first `sh` block before the first section, if it begins with
`bin/raftmq try start`. A `text` block after it has lines that the output must contain in that
order. There, `…` stands for any text, and the amount of whitespace does not matter.
"""

import contextlib
import dataclasses
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ..clusters import OurCluster
from ..paths import PROJECT
from ..process import Failure, check, free_port_base, run
from ..registry import Context, plain_case
from ..v5.clients import fetch_python_sdk

# These pages must have an example. That of any other page is run too.
FEATURES = """
    acl archive backup configuration console delays-and-transactions diagnosis exactly-once filters
    grpc leader-endpoint links lite-topics membership pop quotas regions scaling security storage
    tls
""".split()
# Each port that a page may name, with its distance from `--port-base`.
PORTS = {9876: 0, 8081: 7, 8080: 8, 8082: 97}
PORTS |= {30900 + offset: offset for offset in range(200)}
PORTS |= {40911 + member: 41 + member for member in range(6)}
# Instead of a second broker group, a page may have `--dir /tmp/rmqstore2 --port-base 20000`.
PORTS |= {20000 + offset: 100 + offset for offset in range(100)}
SECONDS = 300

_idle_bases: list[int] = []


@dataclasses.dataclass
class Example:
    commands: str
    shown: str


def _opening_example(page: Path) -> Example | None:
    opening = page.read_text(encoding="utf-8").partition("\n## ")[0]
    commands, _, rest = opening.partition("```sh\n")[2].partition("```\n")
    if not commands.startswith("bin/raftmq try start"):
        return None
    language, _, block = rest.partition("```")[2].partition("\n")
    return Example(commands, block.partition("```")[0] if language == "text" else "")


@contextlib.contextmanager
def _port_base() -> Iterator[int]:
    """A run has few blocks of ports and releases none, so these cases reuse theirs."""
    try:
        base = _idle_bases.pop()
    except IndexError:
        base = free_port_base(range(max(PORTS.values()) + 1))
    yield base
    # Not reached after a failure, which may have left a server running.
    _idle_bases.append(base)


def _localized(text: str, base: int, work: Path) -> str:
    """The text with the case's ports and directory in place of the default ones."""
    own = {str(port): str(base + offset) for port, offset in PORTS.items()}
    text = re.sub(r"(:|port |--port-base )(\d+)", lambda it: it[1] + own.get(it[2], it[2]), text)
    options = f"--dir /tmp/rmqstore --port-base {base} "
    text = re.sub(r"(?<=bin/raftmq try )(?![^\n;&|]*--dir)", options, text)
    return text.replace("/tmp/", f"{work}/")


def _check_output(output: str, shown: str) -> None:
    remaining = (" ".join(line.split()) for line in output.splitlines())
    for line in filter(str.strip, shown.splitlines()):
        pattern = ".*".join(map(re.escape, " ".join(line.split()).split("…")))
        is_found = any(re.fullmatch(pattern, printed) for printed in remaining)
        check(is_found, f"this line is missing or out of order:\n{line}\nOutput:\n{output[-6000:]}")


def _run_example(example: Example | None, ctx: Context) -> None:
    if example is None:
        raise Failure("the page does not open with a block that begins with bin/raftmq try start")
    (ctx.work / "bin").symlink_to(PROJECT / "deploy/bin")
    env = {"no_proxy": "127.0.0.1"}
    script = example.commands
    if "from rocketmq import" in script:
        env["PYTHONPATH"] = str(fetch_python_sdk())
        # The SDK logs to the home directory.
        script = f'python3() {{ HOME="$PWD" command python3 "$@"; }}\n{script}'
    with _port_base() as base, contextlib.ExitStack() as cleanup:
        for name in {"rmqstore", *re.findall(r"--dir /tmp/(\S+)", script)}:
            cleanup.callback(OurCluster(ctx.work / name, base).stop)
        # `timeout` also ends the command that the shell is waiting for.
        shell = ["timeout", str(SECONDS), "bash", "-eo", "pipefail", "-c"]
        done = run([*shell, _localized(script, base, ctx.work)], SECONDS + 30, env, ctx.work)
    (ctx.work / "example.log").write_text(done.stdout, encoding="utf-8")
    check(done.returncode == 0, f"the block exited with {done.returncode}:\n{done.stdout[-6000:]}")
    _check_output(done.stdout, _localized(example.shown, base, ctx.work))


def _register() -> None:
    pages = (PROJECT / "docs").glob("*.md")
    examples = {page.stem: found for page in pages if (found := _opening_example(page))}
    for name in sorted({*FEATURES, *examples}):
        example = examples.get(name)
        tools = ("curl",) if example and "curl " in example.commands else ()
        register = plain_case(f"manual/{name}", tools, shared=False, only="ours")
        register(partial(_run_example, example))


_register()
