"""The states of a message, and the resending of dead letters."""

import collections
import json
import time

from .. import plain, remoting
from ..process import Child, check, wait_until
from ..v5.driver import PATIENCE

SEND_BACK, LETTERS = 36, 120


def pending(stage):
    stage.create()
    stage.send()
    due = str(time.time_ns() // 1_000_000 + 3_600_000)
    found = stage.expect_state(stage.send(TIMER_DELIVER_MS=due), "pending", "scheduled")
    check(3400 < int(found["values"]["seconds"]) <= 3600, f"it is due: {found}")
    stage.expect_state("0" * 31 + "X", "not_found", "missing")
    producer = stage.client("producer")
    stage.expect_state(producer.send("a", transaction="open")["id"], "pending", "uncommitted")
    stage.expect_state(producer.send("b", transaction="rollback")["id"], "not_found", "withdrawn")
    sent = producer.send("c", transaction="commit")
    stage.client()
    stage.expect_state(sent["id"], "passed")
    sent = producer.send("d")
    for words in ("-k", "key-d"), ("-i", sent["offsetId"]):
        (message,) = stage.diagnose("-t", stage.name, *words)["messages"]
        check(message["msgId"] == sent["id"], f"{words} finds {message}")


def filtered(stage):
    stage.create()
    consumer = stage.client(sql="price > 5")
    stage.has_received(consumer, stage.send(price="7"))
    cheap, dear = stage.send(price="1"), stage.send(price="9")
    stage.expect_state(dear, "passed")
    check("price > 5" in stage.expect_state(cheap, "filtered")["problem"], "it names no filter")


def skipped(stage):
    stage.create()
    consumer = stage.client()
    stage.has_received(consumer, first := stage.send())
    stage.expect_state(first, "passed")
    consumer.call("close")
    stage.is_connected(0)
    keys = [stage.send(), stage.send()]
    check(stage.expect_state(keys[1], "queued")["values"]["count"] == "1", "not one is ahead")
    stage.admin(f"skipAccumulatedMessage -g {stage.name} -t {stage.name}")
    found = stage.expect_state(keys[1], "skipped", "reset_past")
    stage.expect_state(first, "passed", "offline")
    stage.apply(found)
    stage.has_received(stage.client(), keys[1])
    stage.expect_state(keys[1], "passed")


def started_later(stage):
    stage.create()
    early = stage.send()
    time.sleep(1.5)
    # A new group starts at the end only if a queue has lost its first message.
    stage.admin(f"purgeTopic -c RaftCluster -t {stage.name}")
    stage.expect_state(early, "not_found")
    # A group that pops starts with the last message.
    missed, _ = stage.send(), stage.send()
    consumer = stage.client(latest=True)
    found = stage.expect_state(missed, "skipped", "before_start")
    stage.apply(found)
    stage.has_received(consumer, missed)


def retrying(stage):
    """The delay before the second attempt is an hour."""
    policy = '{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[3600000,3600000,3600000]}}'
    stage.create(group_options=f"-p {policy}" if stage.is_grpc else "")
    stage.has_received(stage.client(), stage.send())
    found = stage.expect_state(stage.send(failures="1"), "retrying")
    check(found["values"]["attempt"] == "2", f"the attempt is wrong: {found}")


def dead(stage):
    stage.create(group_options="-r 0")
    consumer = stage.client(retries=0)
    stage.has_received(consumer, stage.send())
    key = stage.send(failures="1")
    stage.apply(stage.expect_state(key, "dead_letter"))
    wait_until(lambda: [it["body"] for it in consumer.got].count(key) == 2, PATIENCE, "the resend")
    stage.expect_state(key, "passed")
    (message,) = stage.diagnose("-t", stage.name, "-i", key)["messages"]
    kinds = [it["kind"] for it in message["events"]]
    check(kinds == ["stored", "dead_letter", "resent", "retried"], f"its course is {kinds}")


def resend(stage):
    """Runs overlap, are killed, and lose their leader. Each dead letter arrives once."""
    stage.create()
    keys = [stage.send(tag="AB"[nth % 2]) for nth in range(LETTERS)]
    for key in keys:
        (message,) = stage.diagnose("-t", stage.name, "-i", key)["messages"]
        fields = {"group": stage.name, "offset": message["position"], "delayLevel": "-1"}
        remoting.call(plain.leader(stage.cluster), SEND_BACK, fields, seconds=30)
    line = f"resendDeadLetters -g {stage.name}"

    def counts(options):
        text = stage.admin(f"{line} {options} --json")
        return list(json.loads(text[text.index("{") :]).values())

    check(counts("--tag A --dry-run") == [LETTERS // 2, 0, 0], "the dry run is wrong")
    check(counts("-t other") == counts("-e 1000") == [0, 0, 0], "a filter is ignored")
    check(stage.admin(f"{line} --dry-run").count(stage.name) == LETTERS + 1, "it lists too few")
    plain.mqadmin(stage.cluster, f"{line} --tag=", fails="is empty")
    plain.mqadmin(stage.cluster, "resendDeadLetters -g absent", fails="does not exist")
    command = [*stage.cluster.tool("mqadmin"), *line.split(), "-n", stage.cluster.namesrv]

    def start(name):
        return Child(name, [*command, "--tag", "A", "--rate", "5"], stage.ctx.work / f"{name}.log")

    with start("killed"), start("survivor") as survivor:
        wait_until(lambda: "done; at most" in survivor.log.read_text(), PATIENCE, "progress")
        stage.cluster.kill_leader()
        check(survivor.wait(PATIENCE) == 0, survivor.log.read_text())
    with start("late"):
        time.sleep(0.5)
    check(counts("") == [LETTERS // 2] * 3, "the last run has not resent the other half")
    check(counts("") == [0, 0, LETTERS], "a repeated run resends")
    consumer = stage.client(tags="none")
    stage.has_received(consumer, *keys)
    stored = remoting.stored(plain.leader(stage.cluster), f"%RETRY%{stage.name}", 0, None)
    deliveries = collections.Counter(it["body"] for it in consumer.got)
    twice = [key for key, count in deliveries.items() if count > 1]
    check(stored == LETTERS and not twice, f"{stored} retries; these came twice: {twice}")
