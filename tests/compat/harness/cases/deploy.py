"""The deploy scripts: what an operator types, and what is said in return."""

import contextlib
import json
import os
import re
import sys
import time
from pathlib import Path

from .. import python, remoting, tutorial
from ..clusters import GROUP, MEMBERS, OurCluster
from ..engine import succeed
from ..java import all_versions
from ..paths import CACHE, COMPAT, PROJECT, binaries, cached, missing_tools
from ..process import Child, Failure, Skip, check, free_port_base, run, wait_until
from ..registry import JAVA, Context, plain_case
from ..v5.clients import fetch_python_sdk

BIN = PROJECT / "deploy" / "bin"
# The member that prefers to lead each group, of as many groups as members.
PREFERRED = {f"RaftNode0{number}": member for number, member in enumerate(MEMBERS)}


def call(cluster: OurCluster, *words, expect: int = 0) -> str:
    done = run(["sh", BIN / "dledger" / "fast-try.sh", *words, "--dir", cluster.folder], seconds=120)
    check(done.returncode == expect, f"fast-try.sh {' '.join(map(str, words))} exited with {done.returncode}:\n{done.stdout}")
    return done.stdout


def require_namespaces(checked: str) -> None:
    """Skips the rest of a case unless it can create namespaces; root in a container may not."""
    if missing := missing_tools("unshare", "ip"):
        raise Skip(f"not installed: {', '.join(missing)}; checked only {checked}")
    if os.geteuid() != 0 or run(["unshare", "--net", "--pid", "--fork", "--mount-proc", "true"]).returncode != 0:
        raise Skip(f"needs root with the right to create namespaces; checked only {checked}")


@plain_case("deploy/fast-try", shared=False, only="ours")
def fast_try(ctx: Context) -> None:
    """start, status, quickstart, kill-leader, kill by port, restart, stop; twice where once must be enough."""
    cluster = OurCluster(ctx.work / "cluster")
    try:
        call(cluster, "start", "--no-leader-endpoint", "--port-base", cluster.ports.base)
        check("runs already" in call(cluster, "start"), "a second start did not see that all runs")
        status = call(cluster, "status")
        check(len(re.findall(rf"^RaftCluster +{GROUP} +\d", status, re.M)) == 3, f"status printed:\n{status}")
        check(f"5.x SDKs: {cluster.grpc}" in status, f"status does not name the gRPC endpoint:\n{status}")
        check(call(cluster, "quickstart").count("SEND_OK") == 1000, "quickstart did not send 1,000 messages")
        leader = cluster.leader()
        killed = call(cluster, "kill-leader")
        check(re.search(rf"killed {leader} \(port \d+, pid \d+\) at \d{{13}} ms", killed), f"kill-leader printed: {killed}")
        wait_until(lambda: cluster.leader() not in (None, leader), 10, "another member to lead")
        check("is not running" in call(cluster, "kill", leader, expect=1), "a dead member was killed again")
        call(cluster, "restart", leader)
        cluster.wait_ready(10)
        call(cluster, "quickstart")
        follower = next(member for member in MEMBERS if member != cluster.leader())
        check(f"killed {follower} " in call(cluster, "kill", str(cluster.ports.broker[follower])), "kill by port")
        call(cluster, "restart", str(cluster.ports.broker[follower]))
        check("is not a member" in call(cluster, "kill", "n7", expect=1), "n7 was taken for a member")
        call(cluster, "explode", expect=1)
    finally:
        call(cluster, "stop")
    call(cluster, "stop")
    check(not remoting.members(cluster.namesrv, GROUP), "something still answers after stop")


@plain_case("deploy/two-clusters", shared=False, only="ours")
def two_clusters(ctx: Context) -> None:
    """Two clusters run side by side, and settings reach the brokers."""
    with OurCluster(ctx.work / "a") as first, OurCluster(ctx.work / "b", settings=("autoCreateTopicEnable=false",)) as second:
        check(first.leader() and second.leader(), "both have a leader")
        conf = (second.folder / "conf" / "n1.conf").read_text(encoding="utf-8")
        check("autoCreateTopicEnable=false" in conf, "the setting is in the conf")
        done = run([BIN / "mqadmin", "topicList", "-n", second.namesrv])
        check(done.returncode == 0, f"mqadmin exited with {done.returncode}:\n{done.stdout}")


@plain_case("deploy/new-topic", shared=False, only="ours")
def new_topic(ctx: Context) -> None:
    """A topic that a single message has made gets queues in every group."""
    cluster = OurCluster(ctx.work / "cluster", base=free_port_base(range(0, 250)))

    def printed(*words: str) -> str:
        done = run([BIN / "mqadmin", *words, "-n", cluster.namesrv])
        check(done.returncode == 0, f"mqadmin {words[0]} exited with {done.returncode}:\n{done.stdout}")
        return done.stdout

    try:
        call(cluster, "start", "--port-base", cluster.ports.base, "--groups", 2)
        topic = "made-by-one"
        check("SEND_OK" in printed("sendMessage", "-t", topic, "-p", "one"), "the message was not sent")
        wait_until(
            lambda: {queues["brokerName"] for queues in json.loads(printed("topicRoute", "-t", topic, "--json"))["queueDatas"]}
            == {"RaftNode00", "RaftNode01"},
            15,
            "queues in both groups",
        )
    finally:
        call(cluster, "stop")


@plain_case("deploy/groups", JAVA, shared=False, only="ours", is_long=True, alone=True)
def groups(ctx: Context) -> None:
    """Three groups in three processes, each led by the process that prefers it. A producer's default retries hide the death of
    any leader, without a leader endpoint too, and a restart of one process after the other."""
    for jars in all_versions():
        for options in (["--no-leader-endpoint"], []):
            by_route = bool(options)
            jars.fetch()
            folder = ctx.work / f"{jars.version}{''.join(options)}"
            cluster = OurCluster(folder / "cluster", base=free_port_base(range(0, 350)))
            try:
                call(cluster, "start", "--port-base", cluster.ports.base, "--groups", 3, *options)
                require_preferred(cluster, 60)
                kill_each_leader(cluster, jars, folder, by_route)
                # A process that is told to stop still forwards for clients with an older route: for half a minute, without
                # the endpoint.
                if not jars.version.startswith("4.") and (ctx.scale > 1 or not by_route):
                    restart_each(cluster, jars, folder)
            finally:
                call(cluster, "stop")
            require_groups_named(cluster)


def status(cluster: OurCluster, group: str) -> list[dict]:
    """The members of a group and how far each is; none while no member answers."""
    done = run([BIN / "mqadmin", "memberStatus", "-n", cluster.namesrv, "-g", group, "--json"])
    return json.loads(done.stdout)["members"] if done.returncode == 0 else []


def leading(cluster: OurCluster, group: str) -> str | None:
    """The member of a group that says it leads, whatever address the nameserver has of it."""
    return next((f"n{member['id']}" for member in status(cluster, group) if member["role"] == "leader"), None)


def require_preferred(cluster: OurCluster, seconds: float) -> None:
    """Each group is led by the member that prefers to, within `seconds`."""

    def leaders():
        return {group: leading(cluster, group) for group in PREFERRED}

    with contextlib.suppress(Failure):
        wait_until(lambda: leaders() == PREFERRED, seconds, "the preferred leaders")
    found = leaders()
    check(found == PREFERRED, f"within {seconds:g} s the groups are led by {found}")


def spread(cluster: OurCluster, jars, folder, name: str) -> Child:
    """Starts a producer with the client's own timeout and retries, not with the driver's. The topic, which its first message makes,
    is made in every group."""
    options = {"mode": "loop", "topic": "Spread", "count": 0, "pause": 1, "timeout": 3000, "retries": 2, "prefix": name}
    arguments = [part for option, value in options.items() for part in (f"--{option}", str(value))]
    return jars.start("Produce", arguments, folder, cluster.namesrv, name)


def more_sends(producer: Child, count: int, when: str) -> None:
    seen = len(producer.of("sent"))
    producer.wait_for(lambda p: len(p.of("sent")) >= seen + count, 30, f"{count} sends {when}")


def longest_gap(sent: list[dict], since: int) -> int:
    """The longest time, in ms, between two acknowledged sends of which the later came after the time `since`."""
    times = [int(record["at"]) for record in sent]
    return max((later - earlier for earlier, later in zip(times, times[1:]) if later > since), default=0)


def kill_each_leader(cluster: OurCluster, jars, folder, by_route: bool) -> None:
    with spread(cluster, jars, folder, "Produce") as producer:
        for group in PREFERRED:
            more_sends(producer, 300, "before the kill")
            killed = re.search(r"killed (n\d)", call(cluster, "kill-leader", group)).group(1)
            seen = len(producer.of("sent"))

            def goes_on(child, seen=seen, group=group):
                # By its route a client finds the group again within 30 s; until then the others take its sends.
                sent = child.of("sent")[seen:]
                return len(sent) >= 600 if by_route else sum(record["broker"] == group for record in sent) >= 50

            producer.wait_for(goes_on, 30, f"sends after the death of {group}'s leader")
            call(cluster, "restart", killed)
            require_preferred(cluster, 20)
        check(producer.finish() == 0, f"the producer failed (log: {producer.log})")
        failed = producer.of("failed")
        if not jars.version.startswith("4."):
            check(not failed, f"{len(failed)} sends failed, the first: {failed[:1]}")
        # A 4.x client does not notice that a connection has closed: a send that was under way on it waits its whole time out.
        check(len(failed) <= 3, f"{len(failed)} sends failed, for three deaths: {failed}")
        sent = producer.of("sent")
    by_group = {group: sum(record["broker"] == group for record in sent) for group in PREFERRED}
    print(f"      {jars.version}: {len(sent)} sends, {len(failed)} failed, three leaders killed; by group {by_group}", flush=True)
    check(min(by_group.values()) > len(sent) / 10, f"sends are spread {by_group}")


def restart_each(cluster: OurCluster, jars, folder) -> None:
    """SIGTERM to one process after the other, each of which is started again, costs no send."""
    gaps = []
    with spread(cluster, jars, folder, "Produce-rolling") as producer:
        for member in MEMBERS:
            more_sends(producer, 300, f"before {member} is told to stop")
            told = int(time.time() * 1000)
            said = call(cluster, "restart", member)
            check("kill -9" not in said, f"{member} did not stop by itself:\n{said}")
            require_preferred(cluster, 20)
            gaps.append(longest_gap(producer.of("sent"), told))
        more_sends(producer, 300, "after all were restarted")
        check(producer.finish() == 0, f"the producer failed (log: {producer.log})")
        sent, failed = producer.of("sent"), producer.of("failed")
    print(f"      {jars.version}: {len(sent)} sends, {len(failed)} failed, three restarts; longest gaps {gaps} ms", flush=True)
    check(not failed, f"{len(failed)} sends failed, the first: {failed[:1]}")


def require_groups_named(cluster: OurCluster) -> None:
    """Requires that every line that a process with several members has logged names its group. Lines about a conf name the file
    instead, and the lines about the metrics and gRPC ports are for all members."""
    for number in range(len(MEMBERS)):
        logs = sorted((cluster.folder / "logs" / f"node0{number}").glob("broker.*.log"))
        lines = [line for log in logs for line in log.read_text(encoding="utf-8", errors="replace").splitlines()]
        check(lines, f"n{number} has logged nothing")
        conf = re.compile(rf" {re.escape(str(cluster.folder))}/conf/n{number}(-g\d)?\.conf: ")
        shared = re.compile(r": (metrics are exposed at|on gRPC ports,) ")
        named = re.compile(r"\bgroup=\"?RaftNode0\d")
        nameless = [line for line in lines if not any(known.search(line) for known in (named, conf, shared))]
        first = "\n".join(nameless[:5])
        check(not nameless, f"{len(nameless)} of {len(lines)} lines of n{number} name no group, the first:\n{first}")


@plain_case("deploy/endpoint", JAVA, shared=False, only="ours", waits=10)
def endpoint(ctx: Context) -> None:
    """One group as fast-try.sh starts it: five kills of the leader are hidden by a producer's default retries."""
    for jars in ctx.versions():
        jars.fetch()
        folder = ctx.work / jars.version
        cluster = OurCluster(folder / "cluster")
        try:
            call(cluster, "start", "--port-base", cluster.ports.base)
            kill_the_leader(cluster, jars, folder, ctx.short)
        finally:
            call(cluster, "stop")


def all_close(cluster: OurCluster) -> bool:
    """Whether all members of the one group are there and lack nothing but what is on its way."""
    members = status(cluster, GROUP)
    return len(members) == len(MEMBERS) and all(m["answers"] and not m["recovering"] and m["lagEntries"] < 50 for m in members)


def kill_the_leader(cluster: OurCluster, jars, folder, short: bool) -> None:
    kills = 5
    times = []
    with spread(cluster, jars, folder, "Produce") as producer:
        for _ in range(kills):
            more_sends(producer, 300, "before the kill")
            name, at = re.search(r"killed (n\d) .* at (\d+) ms", call(cluster, "kill-leader")).groups()
            times.append(int(at))
            more_sends(producer, 300, f"after the death of {name}")
            call(cluster, "restart", name)
            wait_until(lambda: all_close(cluster), 10, f"{name} to catch up")
        check(producer.finish() == 0, f"the producer failed (log: {producer.log})")
        sent, failed = producer.of("sent"), producer.of("failed")
    ends = [*times[1:], int(sent[-1]["at"]) + 1]
    gaps = [
        longest_gap([record for record in sent if int(record["at"]) < end], killed) for killed, end in zip(times, ends)
    ]
    print(f"      deploy/endpoint: {jars.version}: {len(sent)} sends, {len(failed)} failed, {kills} kills; longest gaps {gaps} ms", flush=True)
    # 4.x clients wait for 3 s when their connection dies under a send. A short run shares its
    # cores, so it only shows that no client waits for its route refresh, every 30 s.
    limit = 15_000 if short else 10_000 if jars.version.startswith("4.") else 5_000
    check(max(gaps) < limit, f"the longest times without an acknowledgement are {gaps} ms; failed: {failed[:3]}")
    if not jars.version.startswith("4."):
        check(not failed, f"{len(failed)} of {len(sent) + len(failed)} sends failed, the first: {failed[:1]}")
    # As in `kill_each_leader`: a 4.x client may lose the send that is under way when a connection closes.
    check(len(failed) <= kills, f"{len(failed)} sends failed, for {kills} deaths: {failed}")


@plain_case("deploy/mqshutdown", shared=False, only="ours")
def mqshutdown(ctx: Context) -> None:
    """mqshutdown's call forms and texts, in a process namespace of its own: it ends every broker that it can see."""
    usage = run([BIN / "mqshutdown"])
    check(usage.stdout.startswith("Usage: mqshutdown broker | namesrv"), f"usage: {usage.stdout}")
    require_namespaces("the usage")
    cluster = OurCluster(ctx.work / "cluster")
    script = f"""
        {BIN}/mqshutdown broker
        {BIN}/fast-try.sh start --dir {cluster.folder} --port-base {cluster.ports.base} >/dev/null || exit 1
        {BIN}/mqshutdown broker
        {BIN}/mqshutdown namesrv
        for n in $(seq 200); do pgrep -x 'mqbroker|mqnamesrv' >/dev/null || exit 0; sleep 0.1; done
        exit 1
    """
    done = run(["unshare", "--pid", "--fork", "--mount-proc", "--kill-child", "bash", "-c", script], seconds=90)
    check(done.returncode == 0, f"not everything ended:\n{done.stdout}")
    for line in (
        r"No mqbroker running\.",
        r"The mqbroker\(\d+ \d+ \d+\) is running\.\.\.",
        r"Send shutdown request to mqbroker\(\d+ \d+ \d+\) OK",
        r"The mqnamesrv\(\d+\) is running\.\.\.",
        r"Send shutdown request to mqnamesrv\(\d+\) OK",
    ):
        check(re.search(rf"^{line}$", done.stdout, re.M), f"no line {line} in:\n{done.stdout}")


# What tutorials have their readers type, and what they see.
TUTORIAL = """
    cd "$1"
    nohup sh bin/mqnamesrv >"$HOME/namesrv.log" 2>&1 &
    nohup sh bin/mqbroker -n localhost:9876 --enable-proxy >"$HOME/broker.log" 2>&1 &
    export NAMESRV_ADDR=localhost:9876
    for n in $(seq 100); do sh bin/mqadmin clusterList 2>/dev/null | grep -q true && break; sleep 0.1; done
    sh bin/tools.sh org.apache.rocketmq.example.quickstart.Producer
    sh bin/tools.sh org.apache.rocketmq.example.quickstart.Consumer -c 1000
    sh bin/mqproxy -n localhost:9876 || exit 1
    "$2" -B -m harness.v5.probe "$HOME" localhost:8081 || exit 1
    sh bin/mqshutdown proxy || exit 1
    sh bin/mqshutdown broker nobody.conf
    sh bin/mqshutdown broker
    for n in $(seq 200); do pgrep -x mqbroker >/dev/null || break; sleep 0.1; done
    nohup sh bin/mqproxy -pm local -n localhost:9876 >"$HOME/proxy.log" 2>&1 &
    sh bin/mqproxy || exit 1
    sh bin/mqshutdown broker
    sh bin/mqshutdown namesrv
    for n in $(seq 200); do pgrep -x 'mqbroker|mqnamesrv' >/dev/null || exit 0; sleep 0.1; done
    exit 1
"""


PACKAGING = ("objcopy", "strip", "dpkg-deb")


def packages(ctx: Context) -> tuple[Path, Path]:
    """The archive and the Debian package, built once for all cases of a run."""

    def build(folder: Path) -> None:
        succeed("sh", BIN / "package.sh", folder, env={"GZIP": "-1"})

    (debian,) = cached(ctx.work.parent / "packages", build).glob("*.deb")
    return debian.with_suffix(".tar.gz"), debian


def without_toolchain(home: Path) -> dict[str, str]:
    """An environment with neither a toolchain nor an existing build."""
    return {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(home), "RAFTMQ_BIN_DIR": "", "CARGO_TARGET_DIR": ""}


@plain_case("deploy/tutorial", PACKAGING, shared=False, only="ours")
def follow_tutorial(ctx: Context) -> None:
    """The commands of docs/tutorial.md print what the page shows."""
    archive, _ = packages(ctx)
    cluster = OurCluster(ctx.work / "cluster")
    try:
        tutorial.follow(archive, cluster, ctx.work, without_toolchain(ctx.work))
    finally:
        cluster.stop()


@plain_case("deploy/package", PACKAGING, shared=False, only="ours")
def package(ctx: Context) -> None:
    """Both packages, unpacked somewhere, run a cluster without a toolchain; the tutorials' own commands work in a checkout and there."""
    archive, debian = packages(ctx)
    sums = run(["sha256sum", "--check", "SHA256SUMS"], cwd=archive.parent)
    check(sums.returncode == 0 and f"{debian.name}: OK" in sums.stdout, f"sha256sum printed:\n{sums.stdout}")
    unpacked, root = ctx.work / "some where", ctx.work / "root"
    unpacked.mkdir()
    for command in (["tar", "-xzf", archive, "-C", unpacked, "--strip-components=1"], ["dpkg-deb", "-x", debian, root]):
        done = run(command)
        check(done.returncode == 0, f"{command[0]} exited with {done.returncode}:\n{done.stdout}")
    depends = run(["dpkg-deb", "--field", debian, "Depends"]).stdout
    check(re.search(r"libc6 \(>= 2\.\d+", depends), f"the package installs with any libc: {depends}")
    for page in unpacked.rglob("*.md"):
        for target in re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", page.read_text()):
            check((page.parent / target).exists(), f"{page.relative_to(unpacked)} links to {target}, which is not in the package")
    alone = without_toolchain(ctx.work)
    for number, folder in enumerate((unpacked, root / "opt" / "raftmq")):
        cluster = OurCluster(ctx.work / f"cluster-{number}")
        try:
            for script, words in (("dledger/fast-try.sh", ["start", "--port-base", cluster.ports.base]), ("fast-try.sh", ["quickstart"])):
                done = run(["sh", f"bin/{script}", *words, "--dir", cluster.folder], env=alone, cwd=folder)
                check(done.returncode == 0, f"fast-try.sh {words[0]} in {folder}:\n{done.stdout[-2000:]}")
        finally:
            call(cluster, "stop")
    require_namespaces("the packages, not the tutorials' commands")
    fetch_python_sdk()
    for folder in (unpacked, PROJECT / "deploy"):
        home = ctx.work / f"home-{folder.name}"
        home.mkdir()
        space = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
        script = f"ip link set lo up\n{TUTORIAL}"
        # The checkout's launchers take the programs under test.
        env = {"HOME": str(home)} if folder != unpacked else {**alone, "HOME": str(home)}
        env |= {"PYTHONPATH": str(COMPAT), "RAFTMQ_CACHE": str(CACHE)}
        done = run([*space, "sh", "-c", script, "sh", folder, sys.executable], seconds=300, env=env)
        check(done.returncode == 0, f"{folder}:\n{done.stdout[-3000:]}")
        for line in ("SEND_OK", "Receive New Messages", r"No mqbroker with nobody\.conf running", r"request to mqbroker\(\d+\) OK"):
            check(re.search(line, done.stdout), f"no {line} in:\n{done.stdout[-3000:]}")


@plain_case("deploy/cargo-install", ("cargo", "git"), shared=False, only="ours", alone=True)
def cargo_install(ctx: Context) -> None:
    """cargo installs programs from a repository's address: what is committed here. A long run installs them all, others the smallest.
    A short run does not optimize."""
    crates = {"raftmq-namesrv": ["mqnamesrv"]}
    if ctx.scale > 1:
        crates |= {"raftmq": ["raftmq"], "raftmq-broker": ["mqbroker"], "raftmq-admin": ["mqadmin", "quickstart"], "raftmq-storetool": ["storetool"]}
    root = ctx.work / "root"
    # This build is kept between runs. It has a folder of its own, as cargo moves what it installs, and the programs under
    # test have to stay.
    env = {"CARGO_TARGET_DIR": str(binaries().parent / "install")}
    command = ["cargo", "install", "--locked", "--git", f"file://{PROJECT}", "--root", root, *crates]
    if ctx.short:
        command += ["--debug", "--config", "profile.dev.opt-level=0"]
    done = run(command, cwd=PROJECT, seconds=3600, env=env)
    check(done.returncode == 0, f"cargo install exited with {done.returncode}:\n{done.stdout[-3000:]}")
    for program in (program for programs in crates.values() for program in programs):
        told = run([root / "bin" / program, "-h"])
        check(re.search(r"(?i)\busage\b|mqadmin commands", told.stdout), f"{program} -h:\n{told.stdout}")


@plain_case("deploy/containers", ("pip3",), shared=False, only="ours")
def containers(ctx: Context) -> None:
    """The services of compose.yaml serve clients of this machine, and a leader that is stopped hands over. Namespaces take the
    place of a container engine."""
    command = [sys.executable, "-B", "-m", "harness.containers"]
    env = {"PYTHONPATH": f"{COMPAT}:{python.fetch('PyYAML==6.0.3')}"}
    done = run(command, env=env)
    check(done.returncode == 0, done.stdout)
    require_namespaces("the files")
    fetch_python_sdk()
    done = run(["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", *command, ctx.work], seconds=600, env=env)
    check(done.returncode == 0, done.stdout)
    print(f"      deploy/containers: {done.stdout.strip()}", flush=True)


@plain_case("deploy/image", ("docker",), shared=False, only="ours", is_long=True, alone=True)
def image(ctx: Context) -> None:
    """A container engine builds the image and starts compose.yaml's cluster: clients of this machine go on after the leader's
    container is killed. The first build takes a quarter of an hour and more."""
    compose = ["docker", "compose", "--project-name", "raftmq-test", "--file", PROJECT / "deploy" / "container" / "compose.yaml"]
    namesrv = "127.0.0.1:9876"
    if run(["docker", "compose", "version"]).returncode != 0:
        raise Skip("not installed: the compose plugin of docker")

    def composed(*words: str, seconds: float = 60) -> str:
        done = run([*compose, *words], seconds=seconds)
        check(done.returncode == 0, f"docker compose {' '.join(words)} exited with {done.returncode}:\n{done.stdout[-3000:]}")
        return done.stdout

    def exchange() -> None:
        for words, line in (["producer"], "SEND_OK"), (["consumer", "-c", "1000"], "Receive New Messages"):
            done = run([BIN / "quickstart", *words], env={"NAMESRV_ADDR": namesrv})
            check(done.stdout.count(line) >= 1000, f"quickstart {words[0]} exited with {done.returncode}:\n{done.stdout[-2000:]}")

    try:
        composed("up", "--build", "--wait", seconds=3600)
        exchange()
        leader = remoting.members(namesrv, GROUP)[0]
        service = next(member for member in MEMBERS if leader in composed("port", member, leader.rpartition(":")[2]))
        composed("kill", service)
        exchange()
        composed("up", "--wait")
        listed = composed("exec", "-T", service, "mqadmin", "clusterList", "-n", "namesrv0:9876")
        check(len(re.findall(rf"^RaftCluster +{GROUP} +\d", listed, re.M)) == len(MEMBERS), f"clusterList in a container:\n{listed}")
    finally:
        run([*compose, "down", "--volumes"], seconds=120)


# Kernel settings as RocketMQ's own os.sh leaves them, and the values that RaftMQ's os.sh changes them to.
SETTINGS = {
    "vm.overcommit_memory": (1, 1),
    "vm.min_free_kbytes": (67584, 67584),
    "vm.drop_caches": (1, 1),
    "vm.zone_reclaim_mode": (0, 0),
    "vm.max_map_count": (655360, 655360),
    "vm.dirty_background_ratio": (50, 10),
    "vm.dirty_ratio": (50, 20),
    "vm.dirty_writeback_centisecs": (360000, 500),
    "vm.page-cluster": (3, 3),
    "vm.swappiness": (1, 1),
    "fs.file-max": (9223372036854775807, 9223372036854775807),
    "fs.nr_open": (1048576, 1048576),
    "net.core.somaxconn": (128, 1024),
}

# Takes the place of sysctl, and keeps each setting in a file beside itself.
SYSCTL = """#!/bin/sh
case "$1" in
    -n) cat "$0.$2" ;;
    -w) echo "${2#*=}" >"$0.${2%%=*}" ;;
esac
"""


@plain_case("deploy/os", shared=False, only="ours")
def kernel_settings(ctx: Context) -> None:
    """os.sh names each setting and changes none; with --set, root changes what is named. On a sysctl that only pretends to."""
    sysctl, user = ctx.work / "sysctl", ctx.work / "id"
    sysctl.write_text(SYSCTL, encoding="utf-8")
    sysctl.chmod(0o755)
    user.touch(0o755)

    def settings() -> dict[str, int]:
        return {name: int(Path(f"{sysctl}.{name}").read_text(encoding="utf-8")) for name in SETTINGS}

    def call_os(*words: str, uid: int = 0, expect: int = 0) -> str:
        user.write_text(f"#!/bin/sh\necho {uid}\n", encoding="utf-8")
        done = run(["sh", BIN / "os.sh", *words], env={"PATH": f"{ctx.work}:{os.environ['PATH']}"})
        check(done.returncode == expect, f"os.sh {' '.join(words)} exited with {done.returncode}:\n{done.stdout}")
        return done.stdout

    before = {name: value for name, (value, _) in SETTINGS.items()}
    for name, value in before.items():
        Path(f"{sysctl}.{name}").write_text(f"{value}\n", encoding="utf-8")
    table = call_os(uid=1000)
    page = (PROJECT / "docs" / "platforms.md").read_text(encoding="utf-8")
    for name in (*SETTINGS, "nofile", "memlock", "transparent_hugepage", "net.ipv4.ip_local_reserved_ports"):
        check(re.search(rf"^[* ] {re.escape(name)} ", table, re.M), f"no line about {name} in:\n{table}")
        check(name in page, f"docs/platforms.md does not explain {name}")
    marked = re.findall(r"^\* ((?:vm|fs|net\.core)\S+)", table, re.M)
    check(marked == [name for name, (value, advised) in SETTINGS.items() if value != advised], f"marked are {marked}")
    call_os("--help")
    check("only root" in call_os("--set", "all", uid=1000, expect=1), "a user may change settings")
    for wrong in (["--set"], ["--set", "vm.dirty_ratio", "vm.nothing"], ["--set", "vm.drop_caches"], ["vm.dirty_ratio"]):
        call_os(*wrong, expect=1)
    check(settings() == before, f"something was changed: {settings()}")
    check("was 50 and is 20 now" in call_os("--set", "vm.dirty_ratio", "vm.swappiness"), "it does not say what it did")
    check(settings() == {**before, "vm.dirty_ratio": 20}, f"--set vm.dirty_ratio changed others: {settings()}")
    call_os("--set", "all")
    check(settings() == {name: advised for name, (_, advised) in SETTINGS.items()}, f"--set all left {settings()}")
