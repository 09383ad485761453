"""Runs the commands of docs/tutorial.md, and compares their output with the page."""

import re
import shlex
import urllib.request
from pathlib import Path

from .clusters import MEMBERS, OurCluster
from .paths import PROJECT
from .process import check, run

STEP = re.compile(r"```sh\n(.*?)```\n\n```text\n(.*?)```", re.S)
# What differs between runs: the leader, its port, process IDs, times, the queue and message IDs.
VARIABLE = re.compile(
    r"(?<=leader is )n\d|(?<=killed )n\d \(port \d+|pid \d+|\d+ ms|\d\d:\d\d:\d\d\.\d+"
    r"|\d(?= +SEND_OK)|[0-9A-F]{32,}"
)


def _localized(text: str, cluster: OurCluster) -> str:
    """The page with the cluster's ports and directory in place of the default ones."""
    ports = cluster.ports
    own = {"9876": ports.namesrv, "8080": ports.base + 8, "8081": ports.grpc}
    own |= {f"309{number + 1}1": ports.broker[name] for number, name in enumerate(MEMBERS)}
    text = re.sub(r"\b\d{4,5}\b", lambda port: str(own.get(port[0], port[0])), text)
    folder = shlex.quote(str(cluster.folder))
    text = text.replace("/tmp/rmqstore", folder)
    return text.replace("raftmq try ", f"raftmq try --dir {folder} --port-base {ports.base} ")


def follow(archive: Path, cluster: OurCluster, work: Path, env: dict[str, str]) -> None:
    """Follows the page in `work`, with nothing but the archive."""
    page = _localized((PROJECT / "docs/tutorial.md").read_text(encoding="utf-8"), cluster)
    page = re.sub(r"raftmq-[\d.]+-x86_64", archive.name.removesuffix(".tar.gz"), page)
    steps = STEP.findall(page)
    check(steps and len(steps) == page.count("```sh"), "a command block shows no output")
    (work / archive.name).symlink_to(archive)
    # Each block runs in a new shell, which needs the directory and variables of the earlier ones.
    state, killed = "", "n0"
    for number, (commands, shown) in enumerate(steps):
        done = run(["bash", "-eo", "pipefail", "-c", state + commands], env=env, cwd=work)
        if "grep starting" in commands:
            port = cluster.ports.broker[killed]
            shown = re.sub(r"n\d on port \d+", f"{killed} on port {port}", shown)
        is_same = VARIABLE.sub("*", done.stdout) == VARIABLE.sub("*", shown)
        check(
            done.returncode == 0 and is_same,
            f"{commands}exited with {done.returncode}:\n{done.stdout}The page shows:\n{shown}",
        )
        state += "".join(re.findall(r"^(?:cd|export) .*\n", commands, re.M))
        if found := re.search(r"killed (n\d)", done.stdout):
            killed = found[1]
        if number == 0:
            (url,) = re.findall(r"<(http://\S+)>", page)
            with urllib.request.urlopen(url, timeout=30) as response:
                check(b"RaftMQ" in response.read(), f"{url} is not the console")
    check(not cluster.folder.exists(), "the cleanup left the cluster's directory")
