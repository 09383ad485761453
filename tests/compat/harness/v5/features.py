"""One scenario per feature. Each runs with every SDK that has the feature."""

import re
import time
from collections import Counter
from collections.abc import Callable

from ..clusters import CLUSTER
from ..forwarder import forward
from ..process import check, wait_until
from .clients import MAX_BODY, PYTHON_SDK, REMOTING
from .driver import INVISIBLE_SECONDS, PATIENCE, Client, Record, SdkError, bodies, now
from .session import RETRY_DELAY_MS, Session, total_lag

Scenario = Callable[[Session], None]

# Each scenario, with the features that it needs. "jvm" is lacking in a short run.
SCENARIOS: list[tuple[Scenario, tuple[str, ...]]] = []
# How long a consumer keeps polling for a message that must not arrive.
QUIET_MS = 2000


def scenario(*needs: str) -> Callable[[Scenario], Scenario]:
    def register(action: Scenario) -> Scenario:
        SCENARIOS.append((action, needs))
        return action

    return register


def require_exactly(sent: list[Record], got: list[Record]) -> None:
    """Each message arrived once, as the first attempt, with its ID and properties."""
    check(sorted(bodies(got)) == sorted(bodies(sent)), f"sent {bodies(sent)}, got {bodies(got)}")
    by_body = {record["body"]: record for record in got}
    for message in sent:
        record = by_body[message["body"]]
        names = ["id", "topic", "tag", "group", "priority"]
        names += [name for name in message if name.startswith("p.")]
        same = all(record.get(name) == message[name] for name in names if name in message)
        same &= sorted(record["keys"].split()) == sorted(message["keys"].split())
        check(same and not record.get("corrupted"), f"sent {message}, got {record}")
        check(record["attempt"] == "1", f"not the first attempt: {record}")


def deliveries(consumer: Client, body: str) -> list[Record]:
    return [record for record in consumer.got if record["body"] == body]


def attempts(consumer: Client, body: str) -> list[int]:
    return [int(record["attempt"]) for record in deliveries(consumer, body)]


def receive_one(consumer: Client, invisible: int) -> Record:
    what = f"a message for {consumer.name}"
    record: Record = wait_until(lambda: consumer.receive(invisible, 1), PATIENCE, what, 0)[0]
    return record


@scenario()
def normal(s: Session) -> None:
    """Neither topic nor groups exist before. Sends reach every broker group."""
    if not s.has("grpc"):
        s.create_topic()
    producer = s.producer()
    consumers = [s.consumer(kind) for kind in s.kinds]
    sent: list[Record] = []

    def send_to_all() -> bool:
        sent.extend(producer.send(f"m{len(sent)}", keys="one two") for _ in range(24))
        leaders = s.leaders().values()
        return all(any(s.stored(at, s.name, queue) for queue in range(8)) for at in leaders)

    wait_until(send_to_all, PATIENCE, "messages in every broker group", 1)
    for consumer in consumers:
        require_exactly(sent, consumer.consume(sent))
        s.wait_until_acknowledged(consumer.kind)
        consumer.call("close")
    producer.call("close")


@scenario("grpc")
def missing_topic(s: Session) -> None:
    """Idle clients neither create their topic nor restore it, and work once a send creates it."""
    producer, consumers = s.producer(), [s.consumer(kind) for kind in s.kinds]

    def require_missing() -> None:
        # The start of a client queries the route, which the others repeat only every 30 s.
        s.consumer(s.kinds[-1], group=s.group("late")).idle(now() + QUIET_MS)
        check(not s.route(s.name), f"{s.name} exists without a send")

    require_missing()
    sent = [producer.send("m")]
    for consumer in consumers:
        require_exactly(sent, consumer.consume(sent))
    s.admin("deleteTopic", "-c", CLUSTER, "-t", s.name)
    wait_until(lambda: not s.route(s.name), PATIENCE, "the route to go")
    require_missing()


@scenario("simple")
def invisible_time(s: Session) -> None:
    """A message returns after its invisible time, or after the changed one, until its ack."""
    s.create_topic()
    s.producer().send("m")
    consumer = s.consumer("simple")
    first, second = receive_one(consumer, INVISIBLE_SECONDS), receive_one(consumer, PATIENCE)
    waited = int(second["at"]) - int(first["requested"])
    check(waited >= INVISIBLE_SECONDS * 1000, f"the message returned after {waited} ms")
    expected = [1, 2]
    if s.has("change"):
        changed = now()
        consumer.call("change", delivery=second["delivery"], invisible=2)
        second = receive_one(consumer, PATIENCE)
        waited = int(second["at"]) - changed
        check(waited >= 2000, f"after a change to 2 s, the message returned after {waited} ms")
        consumer.call("change", delivery=second["delivery"], invisible=PATIENCE)
        expected.append(3)
    consumer.ack(second)
    s.wait_until_acknowledged("simple")
    check(attempts(consumer, "m") == expected, f"the attempts are {attempts(consumer, 'm')}")


@scenario("grpc")
def fifo(s: Session) -> None:
    """Two consumers keep each message group in order, also past a message that fails."""
    s.create_topic("FIFO")
    kind = s.kinds[0]
    s.create_group(kind, orderly=True)
    producer, consumers = s.producer(), [s.consumer(kind), s.consumer(kind)]
    sent = [
        producer.send(f"m{n}", group=f"g{n % 5}", properties={"failures": str(int(n == 7))})
        for n in range(40)
    ]

    def has_all() -> bool:
        for consumer in consumers:
            consumer.poll()
        return {body for c in consumers for body in bodies(c.got)} == set(bodies(sent))

    wait_until(has_all, PATIENCE, "all FIFO messages", 0)
    got = sorted((record for c in consumers for record in c.got), key=lambda r: int(r["at"]))
    if kind == "push":
        sent.insert(7, sent[7])
    for group in {message["group"] for message in sent}:
        wanted, found = ([r["body"] for r in side if r["group"] == group] for side in (sent, got))
        check(found == wanted, f"{group} arrived as {found}")


@scenario("simple", "change")
def fifo_partial_acks(s: Session) -> None:
    """A message group is repeated from its failing message on, whatever else is acknowledged."""
    s.create_topic("FIFO", max(s.leaders()))
    s.create_group("simple", orderly=True)
    producer = s.producer()
    for n in range(6):
        producer.send(str(n), group="g")
    consumer, rounds = s.consumer("simple"), []
    for fails in (True, True, False, False):
        batch = wait_until(lambda: consumer.receive(most=3), PATIENCE, "a batch", 0)
        rounds.append("".join(bodies(batch)))
        for record in reversed(batch[1:] if fails else batch):
            consumer.ack(record)
        if fails:
            consumer.call("change", delivery=batch[0]["delivery"], invisible=1)
    check(rounds == ["012", "012", "012", "345"], f"the batches are {rounds}")


@scenario("grpc", "push")
def fifo_and_normal(s: Session) -> None:
    """In a group that was created for a FIFO topic, a failing normal message blocks no other."""
    normal = s.named("normal")
    s.create_topic("FIFO")
    normal.create_topic("NORMAL")
    first = s.consumer("push")
    first.consume([s.producer().send("fifo", group="g")])
    first.call("close")
    producer = normal.producer()
    producer.send("always", properties={"failures": "99"})
    sent = [producer.send(f"m{n}") for n in range(8 * len(s.leaders()))]
    consumer = s.consumer("push", normal.name)
    consumer.consume(sent)


@scenario()
def delay(s: Session) -> None:
    """A delayed message is not early, and has its time."""
    s.create_topic("DELAY")
    producer, consumer = s.producer(), s.consumer(s.kinds[0])
    # Some SDKs only have seconds.
    due = (now() // 1000 + 4) * 1000
    sent = [producer.send(f"m{n}", due=due) for n in range(6)]
    require_exactly(sent, consumer.consume(sent))
    for record in consumer.got:
        # The Spring starter takes a duration, and adds it to a later reading of the clock.
        check(due <= int(record["due"]) <= int(record["at"]), f"due at {due}: {record}")


@scenario("recall")
def recall(s: Session) -> None:
    s.create_topic("DELAY")
    producer, consumer = s.producer(), s.consumer(s.kinds[0])
    due = now() + 10_000
    sent = [producer.send(f"m{n}", due=due, recallable=True) for n in range(6)]
    for message in sent[::2]:
        producer.call("recall", handle=message["handle"])
    consumer.consume(sent[1::2])
    consumer.idle(now() + QUIET_MS)
    require_exactly(sent[1::2], consumer.got)


@scenario("priority")
def priority(s: Session) -> None:
    """Priorities apply within a broker group, so the topic is in only one, the last."""
    s.create_topic("PRIORITY", max(s.leaders()))
    producer = s.producer()
    sent = [producer.send(f"m{n}", priority=n % 3 + 1) for n in range(9)]
    consumer = s.consumer("simple")
    for _ in sent:
        consumer.ack(receive_one(consumer, PATIENCE))
    require_exactly(sent, consumer.got)
    order = "".join(record["priority"] for record in consumer.got)
    check(order == "333222111", f"the priorities arrived as {order}")


@scenario("priority", "change")
def priority_retry(s: Session) -> None:
    """A retry comes after the new messages, whatever its priority."""
    s.create_topic("PRIORITY", max(s.leaders()))
    producer, consumer = s.producer(), s.consumer("simple")
    producer.send("failed", priority=3)
    failed = receive_one(consumer, PATIENCE)
    producer.send("new", priority=1)
    consumer.call("change", delivery=failed["delivery"], invisible=1)
    time.sleep(1)
    order = [receive_one(consumer, PATIENCE)["body"] for _ in range(2)]
    check(order == ["new", "failed"], f"the messages arrived as {order}")


@scenario("grpc")
def transactions(s: Session) -> None:
    """Commit and rollback, by the producer and by check-backs, in every broker group."""
    s.create_topic("TRANSACTION")
    producer, consumer = s.producer(), s.consumer(s.kinds[0])
    ends = [("commit",) * 2, ("rollback",) * 2, ("open", "commit"), ("open", "rollback")]
    sent = [
        producer.send(f"{end}-{outcome}-{n}", transaction=end, properties={"check": outcome})
        for end, outcome in ends
        for n in range(len(s.leaders()))
    ]
    left_open = {message["body"] for message in sent if message["transaction"] == "open"}
    wait_until(lambda: left_open <= set(bodies(producer.checks)), PATIENCE, "the check-backs")
    committed = [message for message in sent if message["p.check"] == "commit"]
    consumer.consume(committed)
    consumer.idle(now() + QUIET_MS)
    require_exactly(committed, consumer.got)
    # The broker gives a transaction up after 10 checks, one second apart.
    checks = Counter(bodies(producer.checks))
    for message in committed:
        early = deliveries(consumer, message["body"])[0]["at"] < producer.checks[0]["at"]
        check(message["body"] not in left_open or not early, f"{message} preceded its check")
    check(max(checks.values()) < 10, f"the answers to checks had no effect: {checks}")


@scenario()
def filters(s: Session) -> None:
    s.create_topic()
    producer = s.producer()
    by_tag = s.consumer(s.kinds[0], tags="Aa || TagC")
    by_sql = s.consumer(s.kinds[-1], group=s.group("sql"), sql="n >= 8 AND TAGS <> 'Aa'")
    # "Aa" and "BB" have the same hash code.
    tags = ("Aa", "BB", "TagC")
    sent = [producer.send(f"m{n}", tag=tags[n % 3], properties={"n": str(n)}) for n in range(18)]
    for consumer, wanted in (
        (by_tag, [message for message in sent if message["tag"] != "BB"]),
        (by_sql, [message for message in sent[8:] if message["tag"] != "Aa"]),
    ):
        consumer.consume(wanted)
        consumer.idle(now() + QUIET_MS)
        require_exactly(wanted, consumer.got)


def require_dead_letter(s: Session, consumer: Client, message: Record, expected: list[int]) -> None:
    """`message` is delivered with the `expected` attempts, and then is a dead letter."""
    topic = f"%DLQ%{s.group(consumer.kind)}"

    def is_dead() -> bool:
        if consumer.kind == "simple":
            consumer.receive(INVISIBLE_SECONDS)
        return any(s.stored(leader, topic) for leader in s.leaders().values())

    wait_until(is_dead, PATIENCE, f"a message in {topic}", 0.3)
    s.wait_until_acknowledged(consumer.kind)
    found = attempts(consumer, message["body"])
    check(found == expected, f"the attempts before the dead letter are {found}")
    wait_until(lambda: s.route(topic), PATIENCE, f"a route of {topic}")
    (letter,) = s.consumer(s.kinds[-1], topic, group=s.group("dead")).consume([message])[:1]
    check(letter["id"] == message["id"], f"sent {message}, the dead letter is {letter}")


@scenario("push")
def retries(s: Session) -> None:
    s.create_topic()
    s.create_group("push", retries=1)
    producer, consumer = s.producer(), s.consumer("push")
    producer.send("once", properties={"failures": "1"})
    always = producer.send("always", properties={"failures": "99"})
    require_dead_letter(s, consumer, always, [1, 2])
    check(attempts(consumer, "once") == [1, 2], f"the attempts are {attempts(consumer, 'once')}")
    first, second = deliveries(consumer, "once")
    check(second["topic"] == s.name, f"the retry has another topic: {second}")
    # Half, because `at` is when the harness read the record.
    waited = int(second["at"]) - int(first["at"])
    check(waited >= RETRY_DELAY_MS / 2 or not s.has("backoff"), f"the retry came after {waited} ms")


@scenario("simple")
def never_acknowledged(s: Session) -> None:
    s.create_topic()
    s.create_group("simple", retries=1)
    require_dead_letter(s, s.consumer("simple"), s.producer().send("m"), [1, 2])


@scenario("grpc", "push")
def fifo_dead_letter(s: Session) -> None:
    """The SDK retries in memory and forwards the dead letter, which unblocks its message group."""
    s.create_topic("FIFO")
    s.create_group("push", retries=1, orderly=True)
    producer, consumer = s.producer(), s.consumer("push")
    always = producer.send("always", group="g", properties={"failures": "99"})
    got = consumer.consume([producer.send("next", group="g")])
    check(bodies(got) == ["always", "always", "next"], f"the deliveries are {bodies(got)}")
    require_dead_letter(s, consumer, always, [1, 1] if s.sdk is PYTHON_SDK else [1, 2])


@scenario()
def large(s: Session) -> None:
    """The largest body is accepted, and the largest that the SDK can receive arrives."""
    s.create_topic()
    producer, consumer = s.producer(), s.consumer(s.kinds[-1], tags="TagA")
    if s.sdk.largest_received < MAX_BODY:
        producer.send("unread", MAX_BODY, tag="TagB")
    sent = [producer.send(f"m{n}", s.sdk.largest_received) for n in range(len(s.leaders()) + 1)]
    require_exactly(sent, consumer.consume(sent))
    try:
        producer.send("oversized", MAX_BODY + 1)
    except SdkError as error:
        check(re.search("(?i)size|large|exceed", str(error)), f"the cause is not named: {error}")
    else:
        check(False, "a body above 4 MiB was accepted")


@scenario("plaintext")
def plaintext(s: Session) -> None:
    s.create_topic()
    sent = [s.producer(plaintext=True).send("m")]
    require_exactly(sent, s.consumer("simple", plaintext=True).consume(sent))


@scenario("list")
def address_list(s: Session) -> None:
    """One of the addresses refuses connections, as that of a dead member does."""
    s.create_topic()
    endpoint = f"127.0.0.1:{s.ctx.cluster.ports.grpc - 1};{s.ctx.cluster.grpc}"
    sent = [s.producer(endpoint=endpoint).send("m")]
    require_exactly(sent, s.consumer("simple", endpoint=endpoint).consume(sent))


@scenario("grpc")
def mapped_port(s: Session) -> None:
    """Clients keep to the address that they were given, which no broker knows."""
    s.create_topic()
    size = 100_000
    with forward(("127.0.0.1", 0), ("127.0.0.1", s.ctx.cluster.ports.grpc)) as mapping:
        endpoint = f"127.0.0.1:{mapping.server_address[1]}"
        producer, consumer = s.producer(endpoint=endpoint), s.consumer("simple", endpoint=endpoint)
        sent = [producer.send(f"m{n}", size) for n in range(6)]
        require_exactly(sent, consumer.consume(sent))
        check(mapping.bytes > 2 * size * len(sent), f"only {mapping.bytes} bytes used the mapping")
        producer.call("close")
        consumer.call("close")


@scenario("grpc", "jvm")
def across_protocols(s: Session) -> None:
    """Both protocols read each other's messages. Remoting compresses bodies from 4 KiB."""
    s.create_topic()
    with REMOTING.start(s.ctx.work, s.ctx.namesrv) as old:
        producers = [s.producer()]
        for compression in ("ZLIB", "LZ4", "ZSTD"):
            producers.append(Client(old, "producer", s.name, compression=compression))
        sent, due = [], (now() // 1000 + 3) * 1000
        for n, producer in enumerate(producers):
            sent.append(producer.send(f"small{n}", keys="one two"))
            sent.append(producer.send(f"large{n}", 100_000))
            sent.append(producer.send(f"fifo{n}", group="g"))
        delayed = [producer.send(f"delayed{producer.name}", due=due) for producer in producers[:2]]
        sent += delayed
        for consumer in (s.consumer("simple"), Client(old, "push", s.name, group=s.group("pull"))):
            require_exactly(sent, consumer.consume(sent))
            for message in delayed:
                (record,) = deliveries(consumer, message["body"])
                check(due <= int(record["due"] or 0) <= int(record["at"]), f"due {due}: {record}")


@scenario("simple", "jvm")
def tools(s: Session) -> None:
    """The published mqadmin shows the SDK's lag and its connection."""
    s.create_topic()
    producer, consumer = s.producer(), s.consumer("simple", tags="TagA")
    group = s.group("simple")
    consumer.consume([producer.send(f"read{n}") for n in range(12)])
    s.wait_until_acknowledged("simple")
    for n in range(5):
        producer.send(f"unread{n}")
    assert s.ctx.jars
    with s.ctx.jars.mqadmin(s.ctx.work, s.ctx.namesrv) as mqadmin:
        progress = mqadmin("consumerProgress", "-g", group)
        check(total_lag(progress) == 5, f"5 messages are unread:\n{progress}")
        listed = mqadmin("consumerConnection", "-g", group)
    clients = re.findall(r"^\S+ +127\.0\.0\.1:\d+ +[A-Z_]+ ", listed, re.MULTILINE)
    subscribed = re.search(rf"^{s.name} +TagA", listed, re.MULTILINE)
    check(len(clients) == 1 and subscribed, f"consumerConnection printed:\n{listed}")
