"""What the tools and the metrics show of lite topics, on two broker groups with known contents."""

import json
import re
import time
import urllib.request
from collections.abc import Callable
from functools import partial

from .. import remoting
from ..clusters import CLUSTER, GROUP, OurCluster
from ..console.scene import Scene
from ..paths import PROJECT, binaries
from ..process import check, run, wait_until
from ..registry import JAVA, Context, plain_case

Tool = Callable[..., str]
POP_LITE_MESSAGE = 200070
OTHER = "RaftNode01"
SETTINGS = (
    "enableLmqQuota=true",
    "maxLmqConsumeQueueNum=10",
    "maxLiteSubscriptionCount=10",
    "liteActiveMax=6",
    "metricsExporterType=PROM",
    "metricsPromExporterHost=127.0.0.1",
)
TIME = r"[\d-]{10} [\d:,]{12}"
# A command, and lines that it prints.
EXPECTED = {
    f"getBrokerLiteInfo -c {CLUSTER} -d": (
        r"\S+ default 10 3 2 1 \d+ 2 1",
        r'Topic Meta: {"chats":90}',
        r'Group Meta: {"chats":\["agents"\]}',
    ),
    "getParentTopicInfo -p chats": (rf"{GROUP} 90 3 3 \[agents\]", rf"{OTHER} 90 1 1 \[agents\]"),
    "getLiteTopicInfo -p chats -l a1 -s": (rf"{GROUP} 0 3 {TIME} true 1", r"\[one@agents\]"),
    "getLiteTopicInfo -p chats -l none": (rf"{OTHER} 0 0 - false 0",),
    "getLiteClientInfo -p chats -g agents -c one -s": (
        rf"{GROUP} 2 {TIME} {TIME}",
        r"Lite Topics: \[%LMQ%\$chats\$a2\]",
    ),
    "getLiteClientInfo -p chats -g agents -c nobody -s": (f"{GROUP} N/A N/A N/A",),
    "getLiteGroupInfo -p chats -g agents": ("Total Lag Count: 9", f"1 a2 5 {TIME}"),
    "getLiteGroupInfo -p chats -g agents -k 1": (f"2 a1 3 {TIME}",),
    "getLiteGroupInfo -p chats -g agents -l a1": (f"{GROUP} 3 0 3 -", f"{OTHER} - - - -"),
    "triggerLiteDispatch -p chats -g agents -c one": (f"{GROUP} dispatched",),
    f"triggerLiteDispatch -p chats -g agents -b {OTHER}": (f"{OTHER} dispatched",),
}


def our_tool(namesrv: str, *words: str, status: int | None = 0) -> str:
    done = run([binaries() / "mqadmin", *words, "-n", namesrv], 60)
    check(status in (None, done.returncode), f"{words}: exit {done.returncode}\n{done.stdout}")
    return str(done.stdout)


def require_lines(printed: str, *patterns: str) -> None:
    lines = [" ".join(line.split()) for line in printed.splitlines()]
    for pattern in patterns:
        check(any(re.fullmatch(pattern, it) for it in lines), f"no {pattern!r} in:\n{printed}")


def comparable(printed: str) -> list[str]:
    """Without what depends on the clock or on the order of Java's hash tables."""
    printed = re.sub(r"\(\d+ s ago\)", "", printed)
    # The leader derives it from two clocks.
    printed = re.sub(rf"(?m)^(\S+ +\d+ +){TIME}(?= +({TIME}|N/A))", r"\1TIME", printed)
    printed = re.sub(r"\[(%LMQ%.*, .*)\]", lambda it: str(sorted(it[1].split(", "))), printed)
    return sorted(line.rstrip() for line in printed.rstrip().splitlines())


def fill(first: Scene, second: Scene) -> None:
    for scene, name, count in ((first, "a1", 3), (second, "a2", 5), (first, "a3", 1)):
        scene.send_lite("chats", name, count)
        scene.subscribe("agents", "chats", "one", name)
    first.send_lite("chats", "b2")
    consumer: dict[str, object] = {"clientId": "one", "consumerGroup": "agents", "topic": "chats"}
    times = {"invisibleTime": 600_000, "pollTime": 10_000, "bornTime": int(time.time() * 1000)}
    first.call(POP_LITE_MESSAGE, {**consumer, **times, "maxMsgNum": 1})


def compare(published: Tool, ours: Tool) -> None:
    for line, patterns in EXPECTED.items():
        theirs, mine = published(*line.split()), ours(*line.split())
        require_lines(theirs, *patterns)
        require_lines(mine, *patterns)
        is_same = comparable(theirs) == comparable(mine)
        check(is_same, f"{line}: RocketMQ's:\n{theirs}\nours:\n{mine}")
        check(json.loads(ours(*line.split(), "--json"))[0]["broker"], f"{line}: no JSON")


def own_commands(ours: Tool) -> None:
    listing = partial(ours, "listLiteTopics", "-p", "chats")
    first = listing("-m", "2")
    require_lines(first, rf"a2 {OTHER} 0 5 {TIME} agents\(5/1\)", "Next Page: --after=a2")
    for options, names in ((["--after=a2"], ["a3", "b2"]), (["--prefix", "a"], ["a1", "a2", "a3"])):
        page = json.loads(listing(*options, "--json"))
        found = [it["name"] for it in page["liteTopics"]], page["next"], page["total"]
        check(found == (names, None, 4), f"{options}: {found}")
    check("is not allowed" in listing("--prefix", "a*", status=1), "a pattern was accepted")
    printed = ours("getLiteGroupInfo", "-p", "chats", "-g", "missing", status=1)
    require_lines(printed, rf"\[{GROUP}\] error.", r".*Group \[missing\] not exist.*")
    for options in ([], ["-t", "chats"]):
        require_lines(ours("consumerProgress", "-g", "agents", *options), "Consume Diff Total: 9")
    # The list finds groups by the retry topic that their first heartbeat creates.
    ours("updateTopic", "-c", CLUSTER, "-t", "%RETRY%agents")
    wait_until(lambda: re.search(r"(?m)^agents .* 9$", ours("consumerProgress")), 30, "its lag")
    require_lines(ours("statsAll", "-t", "chats"), r"chats +agents +9 .*")
    require_lines(ours("top", "-g", "agents", "-l", "1"), r"agents +chats +9 .*")
    for queues, warns in (("8", False), ("4", True)):
        printed = ours("updateTopic", "-c", CLUSTER, "-t", "chats", "-w", queues)
        check(("moves lite topics" in printed) == warns, f"with {queues} queues:\n{printed}")


def scrape(cluster: OurCluster) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    urls = (f"http://127.0.0.1:{cluster.ports.base + 51 + nth}/metrics" for nth in range(3))
    return "".join(opener.open(url, timeout=30).read().decode() for url in urls)


def metrics(cluster: OurCluster) -> None:
    page = scrape(cluster)
    for name, total in (
        ("raftmq_lite_topics", 4),
        ("raftmq_lite_topics_limit", 20),
        ("raftmq_lite_subscriptions", 3),
        ("raftmq_lite_clients", 2),
        ("raftmq_lite_active_topics", 3),
        ("raftmq_lite_in_flight_topics", 1),
        ("raftmq_lite_lag_messages", 9),
        ('raftmq_consumer_lag_messages(?=.*topic="chats")', 9),
        ('rocketmq_consumer_lag_messages(?=.*topic="chats")', 9),
        ('rocketmq_messages_in_total(?=.*message_type="lite")', 10),
    ):
        values = re.findall(rf"(?m)^{name}{{.*}} (\S+)$", page)
        check(sum(map(float, values)) == total, f"{name} is {values}, not {total} in all")
    ages = re.findall(r'(?m)^raftmq_consumer_lag_seconds{.*"agents".*} (\S+)$', page)
    check(any(map(float, ages)), f"the lag has the ages {ages}")
    manual = (PROJECT / "docs/metrics.md").read_text(encoding="utf-8")
    missing = {it for it in re.findall(r"(?m)^raftmq_lite\w+", page) if f"`{it}`" not in manual}
    check(not missing, f"not in docs/metrics.md: {missing}")


def doctor(ours: Tool, first: Scene) -> None:
    check("nothing is wrong" in ours("doctor"), "doctor has findings")
    # These hash to the first broker group, with 4 and with 8 queues in each.
    names = [f"c{number}" for number in (4, 10, 11, 14, 15, 17, 18)]
    for name in names:
        first.send_lite("chats", name)
    first.subscribe("agents", "chats", "two", *names)
    ours("updateTopic", "-c", CLUSTER, "-t", "plain")
    for group, topic in (("lost", "missing"), ("wrong", "plain")):
        binding = f"+lite.bind.topic={topic}"
        ours("updateSubGroup", "-c", CLUSTER, "-g", group, "--attributes", binding)
    leader = ("-b", remoting.members(first.cluster.namesrv, OTHER)[0])
    ours("updateSubGroup", *leader, "-g", "agents", "--attributes", "+lite.sub.model=Exclusive")
    ours("updateTopic", *leader, "-t", "chats", "-w", "4", "-a", "+lite.topic.expiration=5")
    wait_until(lambda: remoting.routed(first.cluster.namesrv, "plain"), 30, "a route")
    require_lines(
        ours("doctor", status=1),
        f"problem: {GROUP} at .*: it has 10 of at most 10 lite topics",
        f"problem: {GROUP} at .*: it has 9 of at most 10 lite subscriptions",
        "problem: .* the active lite topics of agents do not fit in memory.*",
        "problem: consumer group lost is bound to topic missing, which has no route",
        "problem: consumer group wrong is bound to topic plain, whose message type is not LITE",
        "problem: .* differs .*Group:agents.*",
        "problem: .* differs .*Topic:chats.*",
    )


@plain_case("tools/lite", JAVA, shared=False, only="ours")
def tools(ctx: Context) -> None:
    assert ctx.jars
    cluster = OurCluster(ctx.work / "cluster", settings=SETTINGS, groups=2)
    with cluster, ctx.jars.mqadmin(ctx.work, cluster.namesrv) as published:
        ours = partial(our_tool, cluster.namesrv)
        wait_until(lambda: 0 in remoting.members(cluster.namesrv, OTHER), 30, "both leaders")
        check("raftmq_lite" not in scrape(cluster), "there are metrics without a parent")
        # Each tool sets the attributes in one broker group.
        for tool, broker in ((published, GROUP), (ours, OTHER)):
            at = ("-b", remoting.members(cluster.namesrv, broker)[0])
            attributes = "+message.type=LITE,+lite.topic.expiration=90"
            tool("updateTopic", *at, "-t", "chats", "-a", attributes)
            tool("updateSubGroup", *at, "-g", "agents", "--attributes", "+lite.bind.topic=chats")
        route = partial(ours, "topicRoute", "-t", "chats", status=None)
        wait_until(lambda: GROUP in route() and OTHER in route(), 30, "the route")
        first = Scene(cluster)
        fill(first, Scene(cluster, OTHER))
        compare(published, ours)
        metrics(cluster)
        own_commands(ours)
        doctor(ours, first)
