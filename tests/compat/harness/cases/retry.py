"""Messages that a consumer fails to handle: they come again, later each time, and end in the group's dead-letter topic."""

import json
from collections.abc import Callable

from .. import golang, python, remoting
from ..checks import all_of
from ..clusters import CLUSTER, DELAYS
from ..process import Child, check, wait_until
from ..registry import JAVA, Context, java_case, plain_case
from .go import GO, new_topic
from .send import topic_of

MAX = 2
# For each way to fail, the levels of the delays before the next attempts, and whether the message is a dead letter in the end.
WAYS = {
    "later": ((3, 4), True),
    "throw": ((3, 4), True),
    "level1": ((1, 1), True),
    "dead": ((), True),
    "once": ((3,), False),
    "ok": ((), False),
}


def of(child: Child, kind: str, body: str) -> list[dict]:
    return [record for record in child.of(kind) if record["body"] == body]


def leader_address(ctx: Context) -> str:
    return f"127.0.0.1:{ctx.cluster.ports.broker[ctx.cluster.leader()]}"


def retried(child: Child, topic: str, body: str, levels: tuple[int, ...], resets_topic: bool = True) -> None:
    """The message came once, and after each of the delays once more, with what it was and how often it was tried."""
    attempts = of(child, "got", body)
    times = [int(record["times"]) for record in attempts]
    check(times == list(range(len(levels) + 1)), f"{body}: reconsumeTimes were {times}")
    (sent,) = of(child, "sent", body)
    for before, after, level in zip(attempts, attempts[1:], levels):
        waited = int(after["at"]) - int(before["at"])
        check(waited >= DELAYS[level - 1] * 1000, f"{body}: attempt {after['times']} came after {waited} ms, level {level}")
        check(after["topic"] == topic or not resets_topic, f"{body}: its topic became {after['topic']}")
        came_from(after, topic, sent)


def came_from(record: dict, topic: str, sent: dict) -> None:
    """A message that went back to the brokers still says what it was."""
    body = record["body"]
    check(record["retryTopic"] == topic, f"{body}: RETRY_TOPIC is {record['retryTopic']}")
    check(record["id"] == sent["id"], f"{body}: its id was {sent['id']} and became {record['id']}")
    if origin := sent.get("offsetId"):
        check(record["origin"] == origin, f"{body}: ORIGIN_MESSAGE_ID is {record['origin']} instead of {origin}")


@java_case("retry", waits=10)
def retry(ctx: Context) -> None:
    """A listener that throws, or asks for a message again, gets it after the delay of each attempt. After the last it is a dead
    letter, which a consumer reads and sends to its topic once more. The group has two retry queues."""
    topic = topic_of(ctx, "retry")
    group = f"{topic}-group"
    settings = {"groupName": group, "consumeEnable": True, "retryQueueNums": 2, "retryMaxTimes": 16}
    remoting.call(leader_address(ctx), remoting.UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body=json.dumps(settings).encode())
    # Two each, so that hardly ever all of them are put into the same of the two queues.
    bodies = [f"{way}-{number}" for number in range(2) for way in WAYS]
    with ctx.java("Retry", topic=topic, group=group, max=MAX, bodies=",".join(WAYS), count=2) as consumer:
        dead = {body for body in bodies if WAYS[body.split("-")[0]][1]}
        wanted = {f"again-{body}" for body in dead}
        consumer.wait_for(*all_of(wanted, 120))
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
    for body in bodies:
        levels, _ = WAYS[body.split("-")[0]]
        retried(consumer, topic, body, levels)
        letters = of(consumer, "dead", body)
        check(len(letters) == (body in dead), f"{body} is {len(letters)} times in the dead-letter topic")
        for letter in letters:
            check(letter["topic"] == f"%DLQ%{group}", f"{body}: the dead letter's topic is {letter['topic']}")
            came_from(letter, topic, of(consumer, "sent", body)[0])
    check(len(consumer.of("again")) == len(dead), "not every dead letter could be sent again")
    queues = {record["queue"] for record in consumer.of("got") if record["times"] != "0"}
    check(queues == {"0", "1"}, f"the retry topic's messages were in the queues {queues}")


@java_case("retry-orderly", waits=2)
def retry_orderly(ctx: Context) -> None:
    """An orderly consumer gets a message again before all that stand behind it, and after the last attempt goes on without it."""
    topic = topic_of(ctx, "retry-orderly")
    group = f"{topic}-group"
    bodies = ["ok-0", "later-0", "ok-behind-0", "throw-0", "ok-last-0"]
    failing = ["later-0", "throw-0"]
    kinds = "ok,later,ok-behind,throw,ok-last"
    with ctx.java("Retry", topic=topic, group=group, max=MAX, orderly="true", bodies=kinds) as consumer:
        wanted = {f"again-{body}" for body in failing}
        consumer.wait_for(*all_of(wanted, 120))
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
    got = [(record["body"], int(record["times"])) for record in consumer.of("got") if record["body"] in bodies]
    expected = [(body, times) for body in bodies for times in range(MAX + 1 if body in failing else 1)]
    check(got == expected, f"messages and attempts came as {got}")
    letters = {record["body"]: record for record in consumer.of("dead")}
    check(sorted(letters) == failing and len(consumer.of("dead")) == len(failing), f"dead letters: {consumer.of('dead')}")
    for letter in letters.values():
        check(letter["retryTopic"] == topic, f"{letter['body']}: RETRY_TOPIC is {letter['retryTopic']}")


def python_topic(ctx: Context, topic: str) -> None:
    """Makes a topic with a message in each of its four queues. A new group of the Python client begins at the end of a queue,
    unless the brokers tell it to begin with the first message, as they do while that one is recent."""

    # Four sends can miss a queue. The client's first send may collide with its heartbeat over the new connection, and is then
    # repeated in another queue.
    def fill() -> bool:
        with python.start(ctx.work, ctx.namesrv, "python-topic", topic=topic, bodies="ok,ok,ok,ok") as producer:
            check(producer.wait(60) == 0, f"the producer failed (log: {producer.log})")
        return all(stored(ctx, topic, 4))

    wait_until(fill, 60, f"a message in every queue of {topic}")


def known_group(ctx: Context, start: Callable[..., Child], group: str) -> None:
    """Has a group's first retry done before the case begins. The brokers make a group's retry topic once they know the group. Go
    and C++ clients see it when they next look at the routes, and take a queue that was empty at their next rebalance."""
    with start(name="first", bodies="once-first") as first:
        wait_until(lambda: sum(stored(ctx, f"%RETRY%{group}")) > 0, 60, f"the first message in the retry topic of {group}")
        check(first.finish() == 0, f"the first consumer did not end cleanly (log: {first.log})")


def stored(ctx: Context, topic: str, queues: int = 2) -> list[int]:
    """How many messages each of the first queues of a topic has had."""
    return [remoting.stored(leader_address(ctx), topic, queue) for queue in range(queues)]


def go_retry(ctx: Context, version: str) -> None:
    """A Go listener that returns ConsumeRetryLater."""
    topic = f"compat-retry-go-{version.replace('.', '_')}"
    group = f"{topic}-group"
    binary = golang.build(version)

    def start(name: str, bodies: str) -> Child:
        return golang.start(binary, "retry", ctx.work, ctx.namesrv, name=name, topic=topic, group=group, max=MAX, bodies=bodies)

    new_topic(ctx, topic)
    known_group(ctx, start, group)
    bodies = [f"{way}-0" for way in WAYS if way != "throw"]
    dead = {body for body in bodies if WAYS[body.split("-")[0]][1]}
    with start("go-retry", ",".join(bodies)) as consumer:
        wait_until(lambda: stored(ctx, f"%DLQ%{group}")[0] >= len(dead), 90, f"{len(dead)} dead letters")
        consumer.wait_for(lambda c: len(of(c, "got", "once-0")) == 2, 60, "the message that fails once")
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
    for body in bodies:
        # Before 2.1.2 the client leaves the name of the retry topic in a message.
        retried(consumer, topic, body, WAYS[body.split("-")[0]][0], resets_topic=version != golang.OLD_VERSION)
    dlq = {"topic": f"%DLQ%{group}", "group": f"{group}-dead"}
    with golang.start(binary, "push", ctx.work, ctx.namesrv, name="go-dead", **dlq) as reader:
        reader.wait_for(lambda r: len(r.of("got")) >= len(dead), 60, "the dead letters")
        letters = reader.of("got")
    check(sorted(record["body"] for record in letters) == sorted(dead), f"dead letters: {letters}")
    for letter in letters:
        came_from(letter, topic, of(consumer, "sent", letter["body"])[0])


@plain_case("go/retry", GO, waits=10)
def go_newest(ctx: Context) -> None:
    go_retry(ctx, golang.VERSION)


@plain_case(f"go-{golang.OLD_VERSION}/retry", GO, waits=10)
def go_old(common: Context) -> None:
    # Here the leader has just begun to lead, in `go.old_push` it started a while ago. Only this client may notice a
    # difference.
    ctx = common.on_another_cluster()
    with ctx.cluster:
        go_retry(ctx, golang.OLD_VERSION)


@plain_case("go/retry-orderly", GO, waits=5)
def go_orderly(ctx: Context) -> None:
    """An orderly Go consumer. It tries once more than it is told, and makes the dead letter by a request like any other's."""
    topic = "compat-retry-orderly-go"
    group = f"{topic}-group"
    new_topic(ctx, topic)
    options = {"topic": topic, "group": group, "max": MAX, "bodies": "ok-0,later-1,ok-2"}
    with golang.start(golang.build(), "retry", ctx.work, ctx.namesrv, "go-orderly", **options, orderly="true") as consumer:
        consumer.wait_for(*all_of(["ok-2"], 120))
        wait_until(lambda: stored(ctx, f"%DLQ%{group}")[0] == 1, 60, "the dead letter")
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
    got = [(record["body"], int(record["times"])) for record in consumer.of("got") if record["body"] != f"{topic}-0"]
    expected = [("ok-0", 0), *(("later-1", times) for times in range(MAX + 2)), ("ok-2", 0)]
    check(got == expected, f"messages and attempts came as {got}")


@plain_case("python/retry", (*JAVA, "pip3"), waits=10)
def python_retry(ctx: Context) -> None:
    """A Python listener that returns RECONSUME_LATER. Its client does not say how often a message may be tried: the group's
    settings do, from the published mqadmin."""
    topic = "compat-retry-python"
    group = f"{topic}-group"
    command = ("updateSubGroup", "-c", CLUSTER, "-g", group, "-q", "2", "-r", str(MAX))
    with ctx.jars.mqadmin(ctx.work, ctx.namesrv) as admin:
        # mqadmin gives up if the nameserver does not answer within three seconds.
        wait_until(lambda: "success" in admin(*command), 60, "updateSubGroup to succeed")

    def start(name: str, bodies: str) -> Child:
        return python.start(ctx.work, ctx.namesrv, name, topic=topic, group=group, bodies=bodies)

    python_topic(ctx, topic)
    known_group(ctx, start, group)
    dlq = f"%DLQ%{group}"
    with start("python-retry", "later-0,ok-1") as consumer:
        consumer.wait_for(lambda c: len(of(c, "got", "later-0")) > MAX, 90, f"{MAX} retries")
        # RocketMQ stumbles over what this client leaves out of its last request. The message is lost.
        if ctx.cluster.kind != "stock":
            wait_until(lambda: stored(ctx, dlq)[0] > 0, 60, "the dead letter")
        check(consumer.finish() == 0, f"the consumer did not end cleanly (log: {consumer.log})")
    retried(consumer, topic, "later-0", WAYS["later"][0], resets_topic=True)
    retried(consumer, topic, "ok-1", ())
    if ctx.cluster.kind != "stock":
        with python.start(ctx.work, ctx.namesrv, "python-dead", topic=dlq, group=f"{group}-dead") as reader:
            reader.wait_for(lambda r: r.of("got"), 60, "the dead letter")
            (letter,) = reader.of("got")
            came_from(letter, topic, of(consumer, "sent", "later-0")[0])
