"""Compares the interfaces that docs/stability.md names with `recorded/interfaces.txt`.

`run.sh --record release/interfaces` adds new lines. A line is removed only by hand, and only in a
major version. The Rust client has its own list, and the stores have their fixtures.
"""

import importlib
import json
import re
import sys
from collections.abc import Iterator
from typing import Any

from .. import python
from ..clusters import CLUSTER, GROUP, OurCluster
from ..console.scene import Scene
from ..engine import succeed
from ..paths import COMPAT, PROJECT, binaries
from ..process import check, run
from ..registry import Context, plain_case

RECORDED = COMPAT / "recorded/interfaces.txt"
OPTION = re.compile(r"(?m)^ +((?:-\w+, ?)?--?[A-Za-z][\w-]*)( [<A-Z])?")
# Queries whose results have the same fields in every run. They need `-t T` and `-g g`.
QUERIES = f"""
    clusterList; memberStatus; topicRoute -t T; topicStatus -t T; statsAll
    consumerProgress; consumerProgress -g g; getConsumerConfig -g g; queryMsgByKey -t T -k k
    diagnose -g g; diagnose -t T -k k; doctor; doctor --production; resendDeadLetters -g g --dry-run
    listQuota; queryMsgByOffset -t T -b {GROUP} -i 0 -o 0; purgeTopic -c {CLUSTER} -t T -e 0
"""
ROUTES = """
    session clusters topics topic?name=T consumers consumer?name=g messages?topic=T dead-letters
    messages/search?topic=T&key=k consumer/reset-preview?name=g&topic=T quotas
"""
# Keys that are data: addresses, numbers, and the names in this scene.
DATA = re.compile(rf"[^A-Za-z].*|.*[^\w].*|[Tgk]|{GROUP}|{CLUSTER}")


def printed(*words: str) -> str:
    return str(run([binaries() / words[0], *words[1:]]).stdout)


def in_sources(pattern: str, *paths: str) -> list[Any]:
    names = run(["git", "ls-files", *paths], cwd=PROJECT).stdout.split()
    texts = ((PROJECT / name).read_text(encoding="utf-8") for name in names)
    return [it for text in texts for it in re.findall(pattern, text.split("\nmod tests")[0])]


def options(command: str, text: str) -> Iterator[str]:
    yield f"command {command}"
    for names, value in OPTION.findall(text):
        for name in re.split(", ?", names):
            yield f"command {command} {name}{' VALUE' if value else ''}"


def commands() -> Iterator[str]:
    for name in re.findall(r"(?m)^   (\w+) ", printed("mqadmin")):
        yield from options(f"mqadmin {name}", printed("mqadmin", "help", name))
    for program in "storetool", "raftmq":
        for name in set(re.findall(r"(?m)^  ([a-z-]+)  ", printed(program, "--help"))) - {"help"}:
            yield from options(f"{program} {name}", printed(program, name, "--help"))


def paths(value: object, path: str) -> Iterator[str]:
    # Which findings a run has depends on the machine. `declared` lists their values.
    if isinstance(value, dict) and not path.endswith(".values"):
        for key, item in value.items():
            yield (inner := f"{path}.{'*' if DATA.fullmatch(key) else key}")
            yield from paths(item, inner)
    elif isinstance(value, list):
        for item in value:
            yield from paths(item, f"{path}[]")


def declared() -> Iterator[str]:
    for server in "mqbroker", "mqnamesrv":
        keys = re.findall(r"(?m)^([\w.]+)=", printed(server, "-p"))
        yield from (f"key {server} {key}" for key in keys)
    names = in_sources(r'"((?:raftmq|rocketmq)_[a-z_]+[a-z])"', "*/metrics*.rs", ":!tests")
    yield from (f"metric {name}" for name in names)
    for name, values in in_sources(r"(?m)^    (\w+)\((.*?)\)(?: from .*)?:$", "*/catalog.rs"):
        yield from (f"finding {name} {it}".strip() for it in ["", *values.split(", ")])
    routes = in_sources(r'(?m)^        "([a-z/-]+)" =>', "tools/console/src/api/mod.rs")
    yield from (f"route {it}" for it in routes)
    sys.path.append(str(python.fetch("PyYAML==6.0.3")))
    schema = json.loads((PROJECT / "deploy/helm/values.schema.json").read_text(encoding="utf-8"))
    text = (PROJECT / "deploy/helm/values.yaml").read_text(encoding="utf-8")
    yield from paths(importlib.import_module("yaml").safe_load(text), "chart ")
    yield from (f"chart .{name}" for name in schema["properties"])


def json_fields(cluster: OurCluster) -> Iterator[str]:
    scene = Scene(cluster)
    scene.add_group("g")
    scene.give_up("g", scene.send("T", b"body", KEYS="k", TAGS="t", UNIQ_KEY="id"))
    scene.commit("g", "T", 0, 0)
    mqadmin = [*cluster.tool("mqadmin")]
    for change in "updateQuota -s Topic:T --sendMessages 9", "updateTopic -t %RETRY%g":
        succeed(*mqadmin, *change.split(), "-c", CLUSTER, "-n", cluster.namesrv)
    for query in re.split(r"\s*[;\n]\s*", QUERIES.strip()):
        text = run([*mqadmin, *query.split(), "--json", "-n", cluster.namesrv]).stdout
        check(re.match(r"[\[{\s]+\"", text), f"`{query}` prints no fields: {text}")
        value = json.JSONDecoder().raw_decode(text)[0]
        yield from paths(value, f"json mqadmin {query.split()[0]} ")
    for route in ROUTES.split():
        yield from paths(json.loads(scene.api.raw(route)[1]), f"json /{route.partition('?')[0]} ")


@plain_case("release/interfaces", ("pip3",), shared=False, only="ours")
def interfaces(ctx: Context) -> None:
    with OurCluster(ctx.work / "cluster") as cluster:
        present = {*commands(), *declared(), *json_fields(cluster)}
    recorded = set(RECORDED.read_text(encoding="utf-8").splitlines())
    if ctx.record:
        recorded |= present
        RECORDED.write_text("".join(f"{it}\n" for it in sorted(recorded)), encoding="utf-8")
    gone, new = "\n".join(sorted(recorded - present)), "\n".join(sorted(present - recorded))
    check(not gone, f"users depend on these, and they are gone:\n{gone}")
    check(not new, f"these are new; `run.sh --record release/interfaces` keeps them:\n{new}")
