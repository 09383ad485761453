"""Commands and metrics do what an operator expects who has not read the manual."""

import json
import re
import shutil
from typing import Any

from .. import remoting
from ..adoption.site import ACCOUNTS, ADMIN
from ..clusters import CLUSTER, GROUP, OurCluster
from ..plain import leader, mqadmin, query, send
from ..process import Child, check, free_port_base, wait_until
from ..registry import Context, plain_case
from .lite_tools import scrape

UPDATE_CONSUMER_OFFSET, GET_BROKER_CONFIG, HEARTBEAT, GET_TOPIC, GET_GROUP = 15, 26, 34, 351, 352
OTHER = "RaftNode01"


def stored(broker: str, code: int, *keys: str) -> list[Any]:
    config = json.loads(remoting.call(broker, code, {"topic": "T", "group": "g"}, seconds=30))
    return [config[key] for key in keys]


def alter(cluster: OurCluster) -> None:
    brokers = {12: leader(cluster), 3: leader(cluster, OTHER)}
    for line in "alterTopic -t T -p 4", "alterSubGroup -g g -r 1":
        mqadmin(cluster, line, fails="does not exist")
    for count, broker in brokers.items():
        for line in f"updateTopic -t T -r {count} -w {count}", f"updateSubGroup -g g -r {count}":
            check("reset" not in mqadmin(cluster, f"{line} -b {broker}"), "a creation has warned")
    mqadmin(cluster, "alterTopic -t T -a +dedup.window=2m")
    mqadmin(cluster, "alterSubGroup -g g -o true")
    mqadmin(cluster, "alterTopic -t T -w 4", fails="only 3 of 4 write queues")
    mqadmin(cluster, "alterTopic -t T", fails="no setting")
    for count, broker in brokers.items():
        found = stored(broker, GET_TOPIC, "readQueueNums", "writeQueueNums", "attributes")
        found += stored(broker, GET_GROUP, "retryMaxTimes", "consumeMessageOrderly")
        check(found == [count, count, {"dedup.window": "120"}, count, True], f"it has {found}")
    for line, warning in (
        ("updateTopic -t T -a -dedup.window", "readQueueNums from 12 to 8"),
        ("updateSubGroup -g g -r 5", "reset consumeMessageOrderly from true to false;"),
    ):
        check(warning in mqadmin(cluster, line), f"{line} has not warned")


def dropped_topic(cluster: OurCluster) -> None:
    def lags() -> list[str]:
        series = r'(?m)^(\w+_consumer_lag_\w+){.*consumer_group="g".*topic="T"'
        return sorted(re.findall(series, scrape(cluster)))

    broker, fields = leader(cluster), {"consumerGroup": "g", "topic": "T", "queueId": "0"}
    send(broker, "T", b"unread")
    remoting.call(broker, UPDATE_CONSUMER_OFFSET, fields | {"commitOffset": "0"}, seconds=30)
    wait_until(lambda: "rocketmq_consumer_lag_latency" in lags(), 30, "the name of RocketMQ 5.3")
    page = scrape(cluster)
    for name in "storage_size", "storage_flush_behind_bytes", "rpc_latency_bucket":
        check(f"\nrocketmq_{name}{{" in page, f"rocketmq_{name} is missing")
    consumer = {"groupName": "g", "subscriptionDataSet": [{"topic": "U", "subString": "*"}]}
    body = json.dumps({"clientID": "c", "consumerDataSet": [consumer]}).encode()
    header = json.dumps({"code": HEARTBEAT, "language": "JAVA"}).encode()
    frame = len(header).to_bytes(4) + header + body
    with remoting.connect(broker, 30) as connection:
        connection.sendall(len(frame).to_bytes(4) + frame)
        wait_until(lambda: not lags(), 30, "the lag in the dropped topic to go")
    wait_until(lags, 30, "the lag of the stopped group")


def unread_by_tools(cluster: OurCluster) -> None:
    fields = {"consumerGroup": "TOOLS_CONSUMER", "topic": "T", "queueId": "0", "commitOffset": "0"}
    remoting.call(leader(cluster), UPDATE_CONSUMER_OFFSET, fields, seconds=30)
    found = mqadmin(cluster, "doctor", fails="wait for consumer group g,")
    check("TOOLS_CONSUMER" not in found, f"doctor waits for the tools:\n{found}")


@plain_case("traps/two-groups", shared=False, only="ours")
def two_groups(ctx: Context) -> None:
    settings = ("metricsExporterType=PROM", "metricsUnitSuffix = false")
    with OurCluster(ctx.work / "c", free_port_base(range(200)), settings, groups=2) as cluster:
        mqadmin(cluster, "memberStatus", fails=f'"{GROUP}", "{OTHER}"')
        alter(cluster)
        mqadmin(cluster, "deleteTopic -t T", fails="Missing required option")
        mqadmin(cluster, "updateBrokerConfig -k listenPort -v 9", fails="for each with -b")
        dropped_topic(cluster)
        unread_by_tools(cluster)
        link = f"updateLink -l own -f localhost:{cluster.ports.namesrv} -t"
        for rule in "T", "T*":
            mqadmin(cluster, f"{link} {rule}", fails="the source is this cluster")
        mqadmin(cluster, f"{link} T=copy")


@plain_case("traps/standby", shared=False, only="ours")
def standby(ctx: Context) -> None:
    cluster = OurCluster(ctx.work / "c", free_port_base(range(100)))
    cluster.start_options = ("--regions", "2", "--archive")
    with cluster:
        check("n5" in mqadmin(cluster, "memberStatus"), "the only group is not the default")
        update = f"updateBrokerConfig -c {CLUSTER} -k transactionTimeOut -v 2m"
        wait_until(lambda: mqadmin(cluster, "getBrokerConfig").count("Standby:") == 3, 30, "all")
        mqadmin(cluster, update)
        values = [it["transactionTimeOut"] for it in query(cluster, "getBrokerConfig").values()]
        check(values == ["120000"] * 6, f"the members have {values}")
        last = f"127.0.0.1:{cluster.ports.base + 81}"
        wait_until(lambda: last in mqadmin(cluster, "archiveStatus"), 30, "a standby's archive")
        voter = "n1" if cluster.leader() == "n2" else "n2"
        for member in "n5", voter:
            cluster.kill(member)
        wait_until(lambda: len(remoting.members(cluster.namesrv, GROUP)) == 2, 30, "the new route")
        mqadmin(cluster, update, fails=f"n5 of {GROUP} and {voter} of {GROUP} was not reached")


@plain_case("traps/accounts", shared=False, only="ours")
def accounts(ctx: Context) -> None:
    """The launcher has no account in a cluster whose access control it has not set up."""
    (ctx.work / "conf").mkdir()
    (ctx.work / "conf/plain_acl.yml").write_text(ACCOUNTS, encoding="utf-8")
    cluster = OurCluster(ctx.work / "c", settings=("aclEnable=true",), endpoint=True)
    cluster.env = {"ROCKETMQ_HOME": str(ctx.work)}
    with cluster:
        mqadmin(cluster, "updateTopic -t T", fails="RAFTMQ_ACCESS_KEY")
        config = remoting.call(leader(cluster), GET_BROKER_CONFIG, seconds=30, login=ADMIN)
        check(b"aclEnable=true" in config, "access control is off")


@plain_case("traps/retired-endpoint", shared=False, only="ours")
def retired_endpoint(ctx: Context) -> None:
    with OurCluster(ctx.work / "c", free_port_base(range(200)), endpoint=True, groups=2) as cluster:
        mqadmin(cluster, f"retireBrokerGroup -g {OTHER} -w 1s")
        wait_until(lambda: not remoting.members(cluster.namesrv, OTHER), 30, "its routes to go")


@plain_case("traps/segment-size", shared=False, only="ours")
def segment_size(ctx: Context) -> None:
    """As the leader, a member with smaller segments would stop the others for good."""
    with OurCluster(ctx.work / "c", settings=("mappedFileSizeCommitLog=32MB",)) as cluster:
        cluster.kill("n2")
        (config,) = cluster.folder.glob("conf/*n2.conf")
        text = config.read_text(encoding="utf-8")
        config.write_text(text.replace("32MB", "16MB"), encoding="utf-8")
        shutil.rmtree(cluster.folder / "node02")
        command = [*cluster.tool("mqbroker"), "-c", config, "logDir="]
        with Child("n2", command, ctx.work / "n2.log") as odd:
            rejection = "mappedFileSizeCommitLog=33554432, but member 2 has 16777216"
            wait_until(lambda: odd.log.exists() and rejection in odd.log.read_text(), 60, rejection)
            wait_until(lambda: cluster.leader() in ("n0", "n1"), 60, "a leader")
            mqadmin(cluster, "transferLeader -i n2", fails="failed")
            for _ in range(17):
                send(leader(cluster), "T", bytes(1 << 20), d="1")
        config.write_text(text, encoding="utf-8")
        shutil.rmtree(cluster.folder / "node02")
        cluster.restart("n2")
        cluster.wait_ready(60)
