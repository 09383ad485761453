"""Each cause is named, no other is, and its remedy clears it."""

import json
import re

from ..cases.lite_tools import scrape
from ..clusters import CLUSTER
from ..process import check, run, wait_until
from ..v5.driver import PATIENCE

# A client chooses this, and no terminal may obey it.
INSTANCE = "same\x1b[2J"


def everywhere(stage, finding):
    """`doctor` and the metric have the same verdict."""
    command = [*stage.cluster.tool("mqadmin"), "doctor", "--json", "-n", stage.cluster.namesrv]
    found = json.JSONDecoder().raw_decode(run(command).stdout)[0]
    own = [it["id"] for it in found if it["values"].get("consumer_group") == stage.name]
    check(own == [finding["id"]], f"doctor has {own}")
    series = rf'consumer_problem{{.*"{stage.name}",cause="{finding["id"]}"}} 1'
    wait_until(lambda: re.search(series, scrape(stage.cluster)), 30, "the metric", 1)


def hung(stage):
    stage.create()
    with stage.process() as process:
        consumer = stage.client(on=process, hangs=True)
        stage.has_received(consumer, stage.send())
        key = stage.send(hang="true")
        stage.has_received(consumer, key, stage.send(), stage.send(1))
        found = stage.expect("queue_blocked", message=key, queue="0", offset="1", client="@")
        everywhere(stage, found)
        stage.expect_state(key, "in_flight")
        if not stage.is_grpc:
            command = ["consumerStatus", "-g", stage.name, "-n", stage.cluster.namesrv]
            text = run([*stage.cluster.tool("mqadmin"), *command], cwd=stage.ctx.work).stdout
            check(key in text and "Rebalance OK" not in text, text)
    stage.client()
    stage.expect_cleared()
    stage.expect_state(key, "passed")


def failing_in_order(stage):
    is_popped = stage.is_grpc
    stage.create("-a +message.type=FIFO" if is_popped else "", f"-o {is_popped}")
    with stage.process() as process:
        consumer = stage.client(on=process, orderly=True, hangs=is_popped, pause=100)
        key = stage.send(failures="0" if is_popped else "9999", hang="true", __SHARDINGKEY="k")
        stage.send(__SHARDINGKEY="k")
        stage.has_received(consumer, key)
        stage.expect("queue_blocked", message=key, client="@")


def differing(stage):
    stage.create()
    stage.client(tags="A")
    with stage.process() as process:
        stage.client(on=process, tags="B || C")
        stage.is_connected(2)
        check(stage.findings("advice")[0]["id"] == "subscriptions_differ", "no advice at once")
        found = stage.expect("subscriptions_differ")
        wants = {found["values"][it] for it in ("wants", "other_wants")}
        check(wants == {f"{stage.name} (A)", f"{stage.name} (B || C)"}, f"it names {wants}")
        everywhere(stage, found)
    stage.expect_cleared()


def shared_id(stage):
    stage.create()
    with stage.process() as one:
        with stage.process() as other:
            pair = [stage.client(on=it, instance=INSTANCE + stage.name) for it in (one, other)]
            found = stage.expect("client_id_shared", client="same\\u{1b}")
            key = stage.send()
            for consumer in pair:
                stage.has_received(consumer, key)
            stage.is_connected(2)
            everywhere(stage, found)
        stage.client()
        stage.expect_cleared()


def unread(stage):
    stage.create()
    consumer = stage.client(queues="0")
    key = stage.send(1)
    stage.expect("queue_unread", queue="1", count="1")
    consumer.call("close")
    stage.has_received(stage.client(), key)
    stage.expect_cleared()


def never_receiving(stage):
    stage.create()
    consumer = stage.client("simple")
    consumer.receive()
    sent = [{"body": stage.send(queue)} for queue in (0, 1)]
    stage.expect("queue_unread", queue="0, 1", count="2")
    consumer.consume(sent)
    stage.expect_cleared()


def locked(stage):
    stage.create()
    owner = stage.client(orderly=True, queues="0", instance="owner")
    stage.has_received(owner, stage.send())
    owner.call("suspend")
    # This message ends a pull that is already held. A slow client has not sent that pull yet.
    stage.send()
    other = stage.client(orderly=True, queues="0", instance="other")
    key = stage.send()
    stage.expect("queue_locked", client="@owner", other="@other")
    owner.call("close")
    stage.has_received(other, key)
    stage.expect_cleared()


def limited(stage):
    stage.create()
    consumer = stage.client()
    stage.has_received(consumer, stage.send(), stage.send(1))
    where = f"-c {CLUSTER} -g {stage.name}"
    stage.admin(f"alterSubGroup {where} -s false")
    stage.apply(stage.expect("consumption_limited", setting="consumeEnable"))
    stage.expect_cleared()
    stage.admin(f"alterTopic -c {CLUSTER} -t {stage.name} -p 2")
    keys = [stage.send(), stage.send()]
    stage.apply(stage.expect("consumption_limited", setting="perm"))
    stage.has_received(consumer, *keys)
    stage.admin(f"updateQuota -c {CLUSTER} -s Group:{stage.name} --receiveMessages 1")
    for _ in range(30):
        stage.send()

    def names_the_quota():
        return any("quota Group:" in it["problem"] for it in stage.findings("advice"))

    wait_until(names_the_quota, PATIENCE, "the quota to be named", 1)
    check(not stage.findings(), "a quota is a problem")


def offline(stage):
    stage.create()
    with stage.process() as process:
        stage.has_received(stage.client(on=process), key := stage.send())
        stage.expect_state(key, "passed")
    stage.is_connected(0)
    key = stage.send()
    stage.expect("consumers_offline", count="1")
    stage.has_received(stage.client(), key)
    stage.expect_cleared()
