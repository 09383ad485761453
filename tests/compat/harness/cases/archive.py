"""The published Java clients read messages that only an S3 bucket has, with access control on."""

import dataclasses
import random
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .. import remoting, s3
from ..clusters import CLUSTER, GROUP
from ..paths import SERVER_VERSION
from ..process import Failure, check, wait_until
from ..registry import JAVA, Context, plain_case
from ..security.clients import JAVA_CLIENT, STRANGER, signed_in
from ..security.cluster import PASSWORD, SecureCluster
from ..v5.clients import JAVA_SDK, launch_java
from ..v5.driver import PATIENCE, Client, Record, SdkError, bodies, now
from ..v5.session import Session

GET_BROKER_RUNTIME_INFO = 28
SEND_MESSAGE_V2 = 310
TOPIC = "history"
QUEUES = 4
SEGMENT = 2304 << 10
LARGE = 120 << 10
SETTINGS = (
    f"mappedFileSizeCommitLog={SEGMENT}",
    "maxMessageSize=131072",
    "fileReservedTime=0",
    "deleteWhen=" + ";".join(f"{hour:02}" for hour in range(24)),
    "cleanResourceInterval=100",
)
REMOTING = dataclasses.replace(
    JAVA_CLIENT, launcher=partial(launch_java, SERVER_VERSION, ("RemotingDriver", "HistoryDriver"))
)
# Every listener fails on this message.
POISON = "poison"


def position(sent: Record) -> int:
    return int(sent["offsetId"][-16:], 16)


def send_large(s: Session, leader: str, number: int) -> Record:
    """A random body, which the Java producer's driver cannot send."""
    body, queue = random.Random(number).randbytes(LARGE), str(number % QUEUES)
    unique = f"{number + 1:032X}"
    fields = {"a": TOPIC, "b": TOPIC, "c": "TBW102", "d": "4", "e": queue, "f": "0", "h": "0"}
    fields |= {"g": str(now()), "i": f"UNIQ_KEY\1{unique}\2"}
    sent = remoting.exchange(leader, SEND_MESSAGE_V2, fields, body, 30, s.ctx.cluster.admin)[0]
    place = {"queue": queue, "offset": sent["queueOffset"], "offsetId": sent["msgId"]}
    return {"body": f"{LARGE}:{zlib.crc32(body)}", "id": unique, **place}


def write(s: Session, segments: int) -> list[Record]:
    """Fills the segments, and waits until no member has them."""
    producer, leader = s.producer(), s.leaders()[GROUP]
    sent = [producer.send(POISON, properties={"failures": "99"})]
    for segment in range(1, segments + 1):
        for _ in range(16):
            sent.append(producer.send(f"m{len(sent)}", begin=now()))
            # Store times then differ.
            time.sleep(0.002)
        while position(sent[-1]) < segment * SEGMENT:
            sent.append(send_large(s, leader, len(sent)))

    def is_trimmed(port: int) -> bool:
        address, admin = f"127.0.0.1:{port}", s.ctx.cluster.admin
        info = remoting.call(address, GET_BROKER_RUNTIME_INFO, None, b"", 30, admin)
        return int(remoting.loads(info)["table"]["commitLogMinOffset"]) >= segments * SEGMENT

    for port in s.ctx.cluster.ports.broker.values():
        wait_until(partial(is_trimmed, port), PATIENCE, f"the member on port {port} to trim")
    # The log still has these.
    return sent + [producer.send(f"local{number}") for number in range(2 * QUEUES)]


def require_same(sent: list[Record], got: list[Record], who: str) -> None:
    """Bodies, IDs, queues and offsets are those that were acknowledged, and each arrived once."""

    def places(records: list[Record]) -> list[tuple[str, ...]]:
        return sorted((it["queue"], it["offset"], it["id"], it["body"]) for it in records)

    wanted, found = places(sent), places(got)
    differences = sorted(set(wanted) ^ set(found))[:6]
    check(wanted == found, f"{who} got {len(found)} of {len(wanted)}; different: {differences}")


def first_attempts(consumer: Client) -> list[Record]:
    return [record for record in consumer.got if record["attempt"] == "1"]


def require_dead_letter(s: Session, reader: Client, group: str, sent: Record) -> None:
    topic = f"%DLQ%{group}"
    wait_until(lambda: s.route(topic), PATIENCE, f"the route of {topic}")
    wait_until(lambda: s.stored(s.leaders()[GROUP], topic), PATIENCE, f"a message in {topic}")
    seen = len(reader.got)
    reader.driver.call("read", client=reader.name, topic=topic)
    check(bodies(reader.got[seen:]) == [sent["body"]], f"{topic} has {reader.got[seen:]}")


def pull_and_look_up(s: Session, sent: list[Record]) -> None:
    """The pull consumer; queries by time, key, unique key and ID; a send-back as a dead letter."""
    reader = s.consumer("pull")
    reader.call("read")
    require_same(sent, reader.got, reader.name)
    small = [record for record in sent if "begin" in record]
    for record in small[9], small[-1]:
        for verb, value in ("key", "keys"), ("id", "id"), ("id", "offsetId"):
            seen = len(reader.got)
            reader.call(verb, **{verb: record[value]})
            require_same([record], reader.got[seen:], f"the query by {value}")
        found = reader.call("time", broker=GROUP, queue=record["queue"], time=record["begin"])
        check(found["offset"] == record["offset"], f"the search for {record} found {found}")
    reader.call("give-up", id=small[0]["offsetId"], broker=GROUP)
    require_dead_letter(s, reader, s.group("pull"), small[0])

    stranger = s.consumer("pull", user=STRANGER)
    try:
        stranger.call("id", id=small[1]["offsetId"])
    except SdkError:
        check(not stranger.got, f"a user without a policy got {stranger.got}")
    else:
        raise Failure("a user without a policy viewed an archived message")


def push_and_reset(s: Session, sent: list[Record]) -> None:
    """The push consumer's send-back, and a reset to a time within the archive."""
    consumer = s.consumer("push")
    consumer.consume(sent)
    require_same(sent, first_attempts(consumer), consumer.name)
    wait_until(lambda: bodies(consumer.got).count(POISON) > 1, PATIENCE, "a retry")
    # If a send-back fails, the client logs that and sends a copy itself.
    for log in s.ctx.work.rglob("client.log"):
        check("sendMessageBack" not in log.read_text(encoding="utf-8"), f"see {log}")
    s.wait_until_acknowledged("push")
    s.admin("resetOffsetByTime", "-g", s.group("push"), "-t", TOPIC, "-s", sent[9]["begin"])
    total = 2 * len(sent) - 9
    wait_until(lambda: len(first_attempts(consumer)) >= total, PATIENCE, "the replay")
    require_same(sent[9:], first_attempts(consumer)[len(sent) :], "after the reset, it")


def pop(s: Session, sent: list[Record]) -> None:
    s.set_mode(TOPIC, s.group("pop"), "POP")
    consumer = s.consumer("push", group=s.group("pop"), assigned=True)
    consumer.consume(sent)
    check({record["mode"] for record in consumer.got} == {"POP"}, "it has pulled")
    require_same(sent, first_attempts(consumer), consumer.name)


def grpc(sdk: Session, s: Session, sent: list[Record]) -> None:
    """The SDK's push consumer gets a message again, and then makes it a dead letter."""
    # A new group would start at the end.
    s.admin("resetOffsetByTime", "-g", s.group("grpc"), "-t", TOPIC, "-s", 0)
    consumer = sdk.consumer("push", group=s.group("grpc"))
    consumer.consume(sent)
    # The SDK does not tell a message's queue.
    sent, got = ([it | {"queue": ""} for it in side] for side in (sent, first_attempts(consumer)))
    require_same(sent, got, consumer.name)
    reader = s.consumer("pull", group=s.group("dead-letters"))
    require_dead_letter(s, reader, s.group("grpc"), sent[0])
    check(bodies(consumer.got).count(POISON) == 2, "the dead letter did not have two attempts")


def require_no_secret(cluster: SecureCluster) -> None:
    shown = [cluster.mqadmin("archiveStatus"), cluster.mqadmin("archiveStatus", "--json")]
    check(all(TOPIC in text for text in shown), f"archiveStatus printed {shown}")
    shown += [cluster.mqadmin("getBrokerConfig", "-b", address) for address in cluster.members]
    shown += [log.read_text(encoding="utf-8") for log in (cluster.folder / "logs").glob("*.*")]
    for line in "\n".join(shown).splitlines():
        check(s3.SECRET_KEY not in line and "panicked at" not in line, line)


@plain_case("archive/clients", JAVA, shared=False, only="ours", waits=20)
def clients(common: Context) -> None:
    with s3.bucket(common.work) as settings:
        cluster = SecureCluster(common.work, *SETTINGS, *settings)
        ctx = dataclasses.replace(common, cluster=cluster)
        with (
            cluster,
            signed_in(ctx, REMOTING, cluster.ca, TOPIC) as s,
            signed_in(ctx, JAVA_SDK, cluster.ca, TOPIC) as sdk,
        ):
            s.name = sdk.name = TOPIC
            cluster.add_user(TOPIC, TOPIC)
            cluster.mqadmin("createUser", "-c", CLUSTER, "-u", STRANGER, "-p", PASSWORD)
            queues = ("-r", QUEUES, "-w", QUEUES)
            s.admin("updateTopic", "-c", CLUSTER, "-t", TOPIC, *queues, "-a", "+reserve.time=30d")
            for kind in "pull", "push", "pop", "dead-letters":
                s.create_group(kind)
            s.create_group("grpc", retries=1)
            wait_until(lambda: s.route(TOPIC), PATIENCE, "the topic's route")
            sent = write(s, 100 if ctx.scale > 1 else 2)
            readers = [partial(it, s, sent) for it in (pull_and_look_up, push_and_reset, pop)]
            with ThreadPoolExecutor(4) as pool:
                for reader in [pool.submit(it) for it in (*readers, partial(grpc, sdk, s, sent))]:
                    reader.result()
            require_no_secret(cluster)
