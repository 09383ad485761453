"""The same scenarios against RaftMQ and, as a recording, against RocketMQ."""

import re
import socket
import threading
from collections.abc import Callable

from .. import allowed, golang, observations, remoting
from ..clusters import GROUP, MEMBERS, UNHURRIED, Cluster, OurCluster, StockCluster
from ..java import Jars
from ..paths import COMPAT, JAVA_VERSIONS, PROJECT, SERVER_VERSION
from ..process import Child, check, wait_until
from ..registry import JAVA, Context, plain_case

Driver = Callable[[Context, Cluster], Child]

SETTINGS = (
    "preferredLeaderId=n0",
    "brokerIP2=127.0.0.1",
    "messageDelayLevel=1s 2s 3s 4s 5s 1h",
    "transactionCheckInterval=1000",
    "transactionCheckMax=6",
    "recallMessageEnable=true",
    "enablePropertyFilter=true",
    *UNHURRIED,
)
SUITES = ["TransactionSuite", "PathSuite", "OffsetSuite", "SendSuite"]
NEWEST_SUITES = ["RecallSuite", *SUITES, "AdminSuite"]
CREATE_TOPIC = 17
# With several clusters of RocketMQ on one machine, clients time out and send again.
_recording = threading.Lock()


def address(cluster: Cluster, member: str) -> str:
    return f"127.0.0.1:{cluster.ports.broker[member]}"


def java(version: str) -> Driver:
    def start(ctx: Context, cluster: Cluster) -> Child:
        jars = Jars(version)
        jars.fetch()
        suites = ",".join(NEWEST_SUITES if version == SERVER_VERSION else SUITES)
        leader, follower = address(cluster, "n0"), address(cluster, "n1")
        options = ["Differential", "--suites", suites, "--leader", leader, "--follower", follower]
        return jars.start("Warm", options, ctx.work, cluster.namesrv, f"{cluster.kind}-client")

    return start


def go(ctx: Context, cluster: Cluster) -> Child:
    for topic in ("observed", "%RETRY%observed"):
        queues = {"readQueueNums": "1", "writeQueueNums": "1", "perm": "6", "order": "false"}
        fields = {"topic": topic, "defaultTopic": "TBW102", "topicFilterType": "SINGLE_TAG"}
        remoting.call(address(cluster, "n0"), CREATE_TOPIC, fields | queues, seconds=20)
    wait_until(lambda: remoting.routed(cluster.namesrv, topic), 30, "the routes")
    name, options = f"{cluster.kind}-client", {"topic": "observed", "group": "observed"}
    return golang.start(golang.build(), "observe", ctx.work, cluster.namesrv, name, **options)


def observe(ctx: Context, cluster: Cluster, driver: Driver) -> observations.Observations:
    with cluster:
        expected = {0: "n0", 2: "n1", 3: "n2"}
        route = {number: address(cluster, member) for number, member in expected.items()}
        wait_until(lambda: remoting.members(cluster.namesrv, GROUP) == route, 120, "n0 to lead")
        with driver(ctx, cluster) as client:
            client.wait_for(lambda child: child.of("done"), 240, "the scenarios")
    names = {address(cluster, member): f"<{member}>" for member in MEMBERS}
    names |= {cluster.namesrv: "<namesrv>", str(cluster.folder): "<directory>"}
    names[socket.gethostname()] = "<host>"
    seen = [(record["path"], record["value"]) for record in client.of("seen")]
    found = observations.normalize(seen, names)
    observations.save(ctx.work / f"{cluster.kind}.txt", found)
    broken = [path for path in found if path.endswith(".aborted") or ", then " in found[path]]
    check(cluster.kind == "ours" or not broken, f"nothing recorded: {broken} (log: {client.log})")
    return found


def register(client: str, driver: Driver, tools: tuple[str, ...], is_long: bool) -> None:
    def compare(ctx: Context) -> None:
        recording = COMPAT / "recorded" / f"{client}.txt"
        if ctx.record:
            stock = StockCluster(ctx.work / "stock", settings=SETTINGS)
            with _recording:
                observations.save(recording, observe(ctx, stock, driver))
        ours = observe(ctx, OurCluster(ctx.work / "ours", settings=SETTINGS), driver)
        differences = observations.compare(observations.load(recording), ours)
        unexpected = [str(one) for one in differences if not allowed.entry_for(one)]
        check(not unexpected, "\n".join([f"{len(unexpected)} differences:", *unexpected]))
        if client == f"java-{SERVER_VERSION}":
            check_allow_list(differences)

    name = f"differential/{client}"
    plain_case(name, tools, shared=False, only="ours", waits=25, is_long=is_long)(compare)


def check_allow_list(differences: list[observations.Difference]) -> None:
    """The manual lists exactly the allowed differences, and each of them still occurs."""
    unused = allowed.ENTRIES.keys() - {allowed.entry_for(one) for one in differences}
    check(not unused, f"allowed, but not observed: {sorted(unused)}")
    manual = (PROJECT / "docs" / "compatibility.md").read_text(encoding="utf-8")
    section = manual.partition("## Differences from RocketMQ")[2].partition("\n## ")[0]
    listed = re.findall(r"^\| \*\*(.+?)\*\* \|", section, flags=re.M)
    check(listed == list(allowed.ENTRIES), f"docs/compatibility.md lists {listed}")


for _version in JAVA_VERSIONS:
    register(f"java-{_version}", java(_version), JAVA, is_long=_version != SERVER_VERSION)
register("go", go, (*JAVA, "go"), is_long=False)
