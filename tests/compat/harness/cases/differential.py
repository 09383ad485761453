"""The same scenarios against RaftMQ and, as a recording, against RocketMQ."""

import re
import socket
import threading
from collections.abc import Callable

from .. import allowed, golang, observations, proxy, remoting, schema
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
POP_SUITES = ["PopPrioritySuite", "PopSuite", "PopBatchSuite", "PopQuerySuite", "PopErrorSuite"]
GRPC_SUITES = [f"Grpc{name}Suite" for name in ("Batch", "Message", "Receive", "Send", "Client")]
GRPC_SETTINGS = (*SETTINGS, "enableMixedMessageType=true")
LITE_SUITES = ["LiteAdminSuite", "LiteSuite", "LiteErrorSuite"]
LITE_LIMITS = ("enableLmqQuota=true", "maxLmqConsumeQueueNum=80", "maxLiteSubscriptionCount=80")
# The recordings that need a proxy, and their settings.
PROXIED: dict[str, tuple[type[StockCluster], tuple[str, ...]]] = {
    "grpc": (proxy.ProxiedCluster, GRPC_SETTINGS),
    "lite": (proxy.ProxiedBroker, (*SETTINGS, *LITE_LIMITS)),
}
CREATE_TOPIC = 17
# With several clusters of RocketMQ on one machine, clients time out and send again.
_recording = threading.Lock()


def address(cluster: Cluster, member: str) -> str:
    return f"127.0.0.1:{cluster.ports.broker[member]}"


def java(jars: Jars, suites: list[str]) -> Driver:
    def start(ctx: Context, cluster: Cluster) -> Child:
        jars.fetch()
        options = ["Differential", "--suites", ",".join(suites), "--grpc", cluster.grpc]
        options += ["--leader", address(cluster, "n0"), "--follower", address(cluster, "n1")]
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
        running = cluster.members if isinstance(cluster, StockCluster) else MEMBERS
        route = {n: address(cluster, member) for n, member in expected.items() if member in running}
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
        kind, settings = PROXIED.get(client, (StockCluster, SETTINGS))
        if ctx.record:
            stock = kind(ctx.work / "stock", settings=settings)
            with _recording:
                observations.save(recording, observe(ctx, stock, driver))
        ours = observe(ctx, OurCluster(ctx.work / "ours", settings=settings), driver)
        differences = observations.compare(observations.load(recording), ours)
        unexpected = [str(one) for one in differences if not allowed.entry_for(client, one)]
        check(not unexpected, "\n".join([f"{len(unexpected)} differences:", *unexpected]))
        if client in allowed.ENTRIES:
            check_allow_list(client, differences)

    name = f"differential/{client}"
    plain_case(name, tools, shared=False, only="ours", waits=25, is_long=is_long)(compare)


def check_allow_list(client: str, differences: list[observations.Difference]) -> None:
    """The manual lists exactly the allowed differences, and each of them still occurs."""
    used = {allowed.entry_for(client, one) for one in differences}
    unused = allowed.ENTRIES[client].keys() - used
    check(not unused, f"allowed, but not observed: {sorted(unused)}")
    manual = (PROJECT / "docs" / "compatibility.md").read_text(encoding="utf-8")
    section = manual.partition("## Differences from RocketMQ")[2].partition("\n## ")[0]
    listed = re.findall(r"^\| \*\*(.+?)\*\* \|", section, flags=re.M)
    entries = {entry for of_client in allowed.ENTRIES.values() for entry in of_client}
    check(set(listed) == entries, f"docs/compatibility.md differs in {entries ^ set(listed)}")


for _version in JAVA_VERSIONS:
    _is_old = _version != SERVER_VERSION
    _driver = java(Jars(_version), SUITES if _is_old else NEWEST_SUITES)
    register(f"java-{_version}", _driver, JAVA, is_long=_is_old)
register("go", go, (*JAVA, "go"), is_long=False)
register("pop", java(Jars(SERVER_VERSION), POP_SUITES), JAVA, is_long=False)
register("grpc", java(proxy.JARS, GRPC_SUITES), JAVA, is_long=False)
register("lite", java(proxy.JARS, LITE_SUITES), JAVA, is_long=False)
register("status", java(Jars(SERVER_VERSION), ["StatusSuite"]), JAVA, is_long=True)


@plain_case("differential/schema", JAVA, shared=False, only="ours")
def same_schema(ctx: Context) -> None:
    """Our .proto files agree with the artifact rocketmq-proto in each name, number and type."""
    proxy.JARS.fetch()
    with proxy.JARS.start("Schema", [], ctx.work, "") as printer:
        check(printer.wait(120) == 0, f"Schema failed (log: {printer.log})")
    published = {record["name"]: record["value"] for record in printer.of("declared")}
    published |= allowed.NEWER_DECLARATIONS
    ours: dict[str, str] = {}
    for path in (PROJECT / "broker" / "grpc" / "proto").rglob("*.proto"):
        ours |= schema.declarations(path.read_text(encoding="utf-8"))
    check(ours, "broker/grpc/proto declares nothing")
    differences = [str(one) for one in observations.compare(published, ours)]
    check(not differences, "\n".join([f"{len(differences)} differences:", *differences]))
