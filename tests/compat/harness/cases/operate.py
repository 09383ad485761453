"""Every command of the published mqadmin, and of ours, against contents that are known.

Those that have cases of their own for their tables are left out: see `admin` and `messages`. `clusterRT` and `startMonitoring` of the
original never end."""

import re
from collections.abc import Callable

from ..clusters import CLUSTER, GROUP
from ..checks import exactly_once
from ..process import check, wait_until
from ..registry import JAVA, Context, java_case, own_cluster, plain_case
from .admin import ours_printed
from .lookup import require_body_directory
from .send import bodies, consume, produce, topic_of

Printer = Callable[..., str]
COUNT = 24


def leader_of(ctx: Context) -> str:
    return f"127.0.0.1:{ctx.cluster.ports.broker[ctx.cluster.leader()]}"


def expect(printer: Printer, wanted: str, *command: str) -> None:
    """Runs a command; what it prints has a line that matches and no exception."""
    printed = printer(*command)
    check(not re.search(r"^(org|java)\.\S*Exception", printed, re.M), f"{' '.join(command)} printed:\n{printed[:1500]}")
    check(re.search(wanted, printed, re.M), f"{' '.join(command)}: nothing like {wanted!r} in:\n{printed[:1500]}")


def operate(ctx: Context, printer: Printer, name: str) -> None:
    topic = topic_of(ctx, name)
    group, other = f"{topic}-group", f"{topic}-other"
    sent = produce(ctx, "sync", topic, COUNT)
    exactly_once(sent, consume(ctx, topic, bodies(sent), group=group))
    leader, first = leader_of(ctx), sent[0]
    by_id = ["queryMsgById", "-i", first["offsetId"]]
    # Older tools do not know the option -t, newer ones need it.
    if not ctx.jars.version.startswith("4."):
        by_id += ["-t", topic]

    expect(printer, "update topic perm from 6 to 4 in .* success", "updateTopicPerm", "-c", CLUSTER, "-t", topic, "-p", "4")
    expect(printer, "update topic perm from 4 to 6 in .* success", "updateTopicPerm", "-b", leader, "-t", topic, "-p", "6")
    expect(printer, f"^{CLUSTER}$", "topicClusterList", "-t", topic)
    order = ("updateOrderConf", "-t", topic, "-m")
    expect(printer, rf"update orderConf success.*\[{GROUP}:4\]", *order, "put", "-v", f"{GROUP}:4")
    expect(printer, rf"get orderConf success.*\[{GROUP}:4\]", *order, "get")
    expect(printer, "delete orderConf success", *order, "delete")
    expect(printer, '"10.0.0.2":\\[', "allocateMQ", "-t", topic, "-i", "10.0.0.1,10.0.0.2")

    expect(printer, "create subscription group to .* success", "updateSubGroup", "-c", CLUSTER, "-g", other, "-r", "3")
    expect(printer, r"retryMaxTimes\s+=  3$", "getConsumerConfig", "-g", other)
    # Tools find a group by its retry topic, which exists once the group has had a consumer.
    consume(ctx, topic, bodies(sent), name="Push-other", group=other)
    sent_back = ("resetOffsetByTime", "-g", other, "-t", topic, "-s", "1000000000000")
    for back_again in (("cloneGroupOffset", "-s", group, "-d", other, "-t", topic), ("skipAccumulatedMessage", "-g", other, "-t", topic)):
        expect(printer, "#offset", *sent_back)
        expect(printer, rf"Diff Total: {COUNT}\b", "consumerProgress", "-g", other)
        expect(printer, "clone group offset success|#offset", *back_again)
        expect(printer, r"Diff Total: 0\b", "consumerProgress", "-g", other)
    expect(printer, rf"delete subscription group \[{other}\]", "deleteSubGroup", "-c", CLUSTER, "-g", other)

    expect(printer, "update broker config success", "updateBrokerConfig", "-b", leader, "-k", "fileReservedTime", "-v", "71")
    expect(printer, r"^fileReservedTime\s+=  71", "getBrokerConfig", "-b", leader)
    expect(printer, "update broker config success", "updateBrokerConfig", "-c", CLUSTER, "-k", "fileReservedTime", "-v", "72")
    expect(printer, r"^Diff Total: \d+", "brokerConsumeStats", "-b", leader)
    expect(printer, rf"^{topic} .*{group} .* {COUNT}\s+{COUNT}$", "statsAll", "-t", topic)
    expect(printer, "SEND_OK", "sendMsgStatus", "-b", GROUP, "-c", "2", "-s", "16")
    expect(printer, r"^Avg RT: \d", "checkMsgSendRT", "-t", topic, "-a", "3", "-s", "16")
    for command in ("cleanExpiredCQ", "cleanUnusedTopic", "deleteExpiredCommitLog"):
        expect(printer, "^success", command, "-c", CLUSTER)

    expect(printer, "physicOffset", "queryCq", "-t", topic, "-q", first["queue"], "-i", "0")
    expect(printer, first["id"], *by_id)
    expect(printer, first["id"], "queryMsgByUniqueKey", "-t", topic, "-i", first["id"])
    where = ("-b", GROUP, "-i", first["queue"], "-o", first["offset"])
    expect(printer, first["id"], "queryMsgByOffset", "-t", topic, *where)

    with ctx.java("Push", "Push-asked", topic=topic, group=group, instance="asked") as consumer:
        consumer.wait_for(lambda c: c.of("queues"), 30, "the consumer to be given queues")
        client = consumer.of("ready")[0]["client"]
        expect(printer, rf"={group}, trackType=CONSUMED\b", *by_id)
        expect(printer, "#Consumer jstack#", "consumerStatus", "-g", group, "-i", client, "-s")
        # Consumers give messages back through a producer of their own.
        inner = "CLIENT_INNER_PRODUCER"
        expect(printer, re.escape(client), "producerConnection", "-g", inner, "-t", topic)
        expect(printer, rf"producer group \({inner}\) instance .*{re.escape(client)}", "producer", "-b", leader)
        consumer.finish()


@java_case("operate", only="ours", waits=20)
@own_cluster
def published(ctx: Context) -> None:
    """What an operator does on day two, with the published mqadmin."""
    require_body_directory()
    with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin:
        operate(ctx, admin, "operate")


@plain_case("tools/our-operate", JAVA, only="ours")
@own_cluster
def ours(ctx: Context) -> None:
    """The same with ours."""
    operate(ctx, lambda *command: ours_printed(ctx, list(command)), "our-operate")
    printed = ours_printed(ctx, ["clusterRT", "-c", CLUSTER, "-a", "3", "-i", "0"])
    check(re.search(rf"^{CLUSTER}\s+{GROUP}\s+[\d.]+\s+3\s+0", printed, re.M), f"clusterRT printed:\n{printed}")
    printed = ours_printed(ctx, ["top", "-l", "1"])
    check("#Drained" in printed and f"{GROUP} " in printed, f"top printed:\n{printed}")


@java_case("rewind", only="ours", waits=15)
def rewind(ctx: Context) -> None:
    """A running consumer is sent back, and reads everything once more."""
    topic = topic_of(ctx, "rewind")
    group = f"{topic}-group"
    sent = produce(ctx, "sync", topic, COUNT)
    with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin, ctx.java("Push", topic=topic, group=group) as consumer:
        consumer.wait_for(lambda c: len(c.of("got")) == COUNT, 60, "the messages")
        wait_until(lambda: re.search(r"Diff Total: 0\b", admin("consumerProgress", "-g", group)), 30, "their offsets to be saved")
        expect(admin, "#offset", "resetOffsetByTime", "-g", group, "-t", topic, "-s", "1000000000000")
        consumer.wait_for(lambda c: len(c.of("got")) >= 2 * COUNT, 90, "all of them again")
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
    seen = [record["body"] for record in consumer.of("got")]
    again = [body for body in bodies(sent) if seen.count(body) < 2]
    check(not again, f"not received again: {again[:3]}")


# What each page of the dashboard has to show.
PAGES = {
    "cluster/config": GROUP,
    "cluster/nameserver": "1",
    "topic/list": "true",
    "topic/clusters": f"[{CLUSTER}]",
    "consumer/groups": "true",
    "consumer/progress": "0",
    "consumer/connections": "1",
    "consumer/client": "true",
    "consumer/config": "16",
    "consumer/status": "1",
    "consumer/topics": "true",
    "consumer/subscription": "*",
    "producer/connections": "1",
    "producer/all": "true",
    "message/key": "1",
    "message/track": "CONSUMED",
    "message/consume again": "CR_SUCCESS",
    "message/broker": "false",
    "ops/kv": "value",
    "ops/delete": "deleted",
}


@plain_case("tools/console", JAVA, only="ours", waits=35)
def console(ctx: Context) -> None:
    """What RocketMQ's dashboard asks for its pages is answered, before and after the death of the leader."""
    ctx = ctx.on_another_cluster()
    with ctx.cluster as cluster:
        for topic in ("compat-console", "compat-console-after"):
            if topic.endswith("after"):
                killed = cluster.leader()
                cluster.kill_leader()
                wait_until(lambda killed=killed: cluster.leader() not in (None, killed), 30, "another member to lead")
            with ctx.java("Console", f"Console-{topic}", topic=topic) as pages:
                check(pages.wait(90) == 0, f"the console failed (log: {pages.log})")
            refused = pages.of("refused")
            check(not refused, f"{len(refused)} questions were refused: {refused[:4]}")
            shown = {record["page"]: record["answer"] for record in pages.of("asked")}
            wrong = {page: shown.get(page) for page, answer in PAGES.items() if shown.get(page) != answer}
            check(not wrong, f"shown: {wrong}")
