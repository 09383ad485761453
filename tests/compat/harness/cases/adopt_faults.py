"""An adoption with a hurried operator, and with a source that changes, shrinks and dies."""

import json
import os
import shutil
import socket
import time
import urllib.request
from typing import Any

from .. import remoting
from ..adoption.site import ADMIN, SHOP, Single, Site
from ..clusters import CLUSTER, GROUP, MEMBERS
from ..process import check, wait_until
from ..registry import JAVA, Context, plain_case

SEND_MESSAGE_V2, DELETE_TOPIC, HEARTBEAT, REGISTER_BROKER = 310, 215, 34, 103
PULL_MESSAGE, SEND_BACK, NO_PERMISSION, PULL_AGAIN = 11, 36, 16, 20
NO_SUCH_GROUP, POP_MESSAGE, UPDATE_OFFSET = 26, 200050, 15
AT_ONCE = ("-w", "0", "--timeoutSeconds", "5")
SEAL = "startAcceptSendRequestTimeStamp"


def send(broker: str, topic: str, body: str, properties: str = "TAGS\1t\2") -> int | None:
    """The message's offset, unless it is rejected."""
    fields = {"a": "g", "b": topic, "c": "TBW102", "i": properties} | dict.fromkeys("defgh", "0")
    try:
        response, _ = remoting.exchange(broker, SEND_MESSAGE_V2, fields, body.encode(), 30)
    except remoting.RemoteError:
        return None
    return int(response["queueOffset"])


def code_of(
    broker: str, code: int, fields: dict[str, str], login: remoting.Login | None = None
) -> int:
    try:
        remoting.call(broker, code, fields, seconds=30, login=login)
    except remoting.RemoteError as error:
        return int(str(error).split(":")[0])
    return 0


def quiet_pull(offset: int) -> dict[str, str]:
    """The request of a consumer without heartbeats and commits."""
    fields = {"consumerGroup": "quiet", "topic": "kept", "subscription": "*", "sysFlag": "4"}
    zeros = ("queueId", "commitOffset", "suspendTimeoutMillis", "subVersion")
    return fields | dict.fromkeys(zeros, "0") | {"maxMsgNums": "1", "queueOffset": str(offset)}


def pull(broker: str, offset: int = 0) -> int:
    return code_of(broker, PULL_MESSAGE, quiet_pull(offset))


def pop(broker: str) -> bytes:
    fields = {"consumerGroup": "popping", "topic": "kept", "maxMsgNums": "32"}
    fields |= dict.fromkeys(("queueId", "pollTime", "initMode"), "0")
    fields |= {"invisibleTime": "3600000", "bornTime": str(int(time.time() * 1000))}
    return bytes(remoting.call(broker, POP_MESSAGE, fields, seconds=30))


def fill(site: Site, topic: str, *bodies: str) -> None:
    old = site.master_address()
    last = [send(old, topic, it) for it in bodies][-1]
    wait_until(lambda: remoting.stored(old, topic) - 1 == last, 30, f"the messages of {topic}")


def rejected(site: Site, text: str, *words: str) -> None:
    """The command fails, and soon says why."""
    wait_until(lambda: text in str(site.adopt(*words, succeeds=False)), 60, f"{words}: {text}")


def differences(site: Site) -> dict[str, Any]:
    found = site.adopt("--verify", succeeds=False)
    return {key: found[key] for key in ("changed", "missing", "extra") if found[key]}


def forget_the_setting(site: Site) -> None:
    site.start_group("adoptBroker=false")
    log = site.members[site.leader()].log
    wait_until(lambda: "belongs to running RocketMQ" in log.read_text(), 60, "the rejection")
    check(len(remoting.members(site.namesrv, GROUP)) == 1, "the empty group has a route")
    rejected(site, "adoptBroker=true", "--to", "cut")
    for name in MEMBERS:
        site.members[name].kill()
        shutil.rmtree(site.work / name)


def compare(site: Site) -> None:
    """`--verify` finds a missing, a changed, a malformed and an extra message."""
    site.adopt("--cancel")
    fill(site, "kept", "third")
    check(differences(site) == {"missing": 1}, "a missing message was not found")
    site.adopt("--to", "shadow")
    with open(site.old.folder / f"store-n0/commitlog/{0:020}", "r+b", buffering=0) as log:
        position = log.read().index(b"second")
        # The body's length precedes the body.
        for text, fault in (b"\6sec0nd", "differs in its body"), (b"\5second", "is malformed"):
            os.pwrite(log.fileno(), text, position - 1)
            found = site.adopt("--verify", succeeds=False)
            check(f"kept/0: offset 1 {fault}" in str(found), f"a change was missed: {found}")
            check((found["changed"], found["equal"]) == (1, 4), f"the counts are wrong: {found}")
        os.pwrite(log.fileno(), b"\6", position - 1)
    remoting.call(site.master_address(), DELETE_TOPIC, {"topic": "rewound"}, seconds=30)
    check(differences(site) == {"extra": 2}, "the extra messages were not found")


def recopy(site: Site) -> None:
    """A queue that has other messages at the same offsets stops the cut, and keeps its copies."""
    site.create_topic("rewound", 1)
    fill(site, "rewound", "x", "y", "z")
    rejected(site, "no longer has what was copied", "--to", "cut", *AT_ONCE)
    check("adoption_fails" in site.mqadmin("doctor", "--json", succeeds=False), "doctor is silent")
    check(site.old.leader() == "n0", "the route has changed")
    notes = site.adopt("--to", "shadow", "--recopy")["notes"]
    check("2 copies were discarded" in str(notes), f"the notes are {notes}")
    check(site.adopt("--verify")["equal"] == 6, "the second copy differs")


def cut_past_a_client(site: Site) -> None:
    """A client that ignores the routes holds the cut. After it, that client cannot send."""
    old, new = site.master_address(), site.addresses["n0"]
    header = json.dumps({"code": HEARTBEAT, "language": "JAVA"}).encode()
    body = json.dumps({"clientID": "stubborn", "producerDataSet": [{"groupName": "g"}]}).encode()
    frame = len(header).to_bytes(4) + header + body
    with socket.create_connection(("127.0.0.1", site.old.ports.broker["n0"])) as client:
        client.sendall(len(frame).to_bytes(4) + frame)
        client.recv(4)
        rejected(site, "client stubborn", "--to", "cut", *AT_ONCE)
        check([send(it, "kept", "both") for it in (old, new)] == [3, 4], "the relay has no effect")
        forced = ("--to", "cut", "--abandon", "clients", "-w", "0")
        rejected(site, "--pauseMillis", *forced, "--pauseMillis", "1", "--timeoutSeconds", "0")
        check(send(new, "kept", "resumed") == 5, "a failed cut has stopped the relay")
        check(pull(old) == 0, "the old broker rejects consumers before the cut")
        for _ in range(2):
            site.adopt(*forced)
    check([pull(old), pull(new)] == [NO_PERMISSION, 0], "the wrong side serves consumers")
    check([send(it, "kept", "late") for it in (old, new)] == [None, 6], "both sides accept sends")
    rejected(site, "draining", "--cancel")

    def unseal() -> int | None:
        site.mqadmin("updateBrokerConfig", "-b", old, "-k", SEAL, "-v", "0")
        return send(old, "kept", "stray")

    wait_until(unseal, 60, "a send to the old broker")
    wait_until(lambda: site.adopt()["strays"] == 1, 60, "the stray message to be noticed")
    check(remoting.stored(new, "kept") == 8, "the stray message was not copied")
    port = site.ports.metrics[site.leader()]
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
        check(b'stage="draining"' in page.read(), "the stage has no metric")


def register_hidden(site: Site) -> None:
    """The old brokers get no route, but a slave still learns its master."""
    master, slave = site.master_address(), f"127.0.0.1:{site.old.ports.broker['n1']}"
    for number, address in enumerate((master, slave)):
        fields = {"brokerName": GROUP, "clusterName": CLUSTER, "brokerId": str(number)}
        fields |= {"brokerAddr": address, "haServerAddr": address}
        response, _ = remoting.exchange(site.namesrv, REGISTER_BROKER, fields, b"", 30)
        check(address not in remoting.members(site.namesrv, GROUP).values(), "it has a route")
    check(response.get("masterAddr") == master, f"the slave was told {response}")


@plain_case("adopt/faults", JAVA, False, "ours", 40)
def faults(ctx: Context) -> None:
    """Each mistake and each difference is named, and none costs a message."""
    with Site(ctx.work, Single) as site:
        for topic, bodies in ("kept", ("first", "second")), ("rewound", ("a", "b")):
            site.create_topic(topic, 1)
            fill(site, topic, *bodies)
        rejected(site, "with -b", "--to", "finish")
        forget_the_setting(site)
        site.start_group("fileReservedTime=24")
        rejected(site, "set fileReservedTime=72", "--to", "finish")
        new = ("-b", site.addresses["n0"])
        site.mqadmin("updateBrokerConfig", *new, "-k", "fileReservedTime", "-v", "72")
        site.mqadmin("updateTopic", *new, "-t", "kept", succeeds=False)
        check(send(new[1], "kept", "early") is None, "the shadow has accepted a send")
        compare(site)
        recopy(site)
        cut_past_a_client(site)
        register_hidden(site)
        lost = f"source,Broker:{site.master_address()}"
        site.kill_master(restarts=False)
        rejected(site, "nothing is counted", "--to", "finish", *AT_ONCE)
        notes = site.adopt("--to", "finish", "--abandon", lost)["notes"]
        check("abandoned: " in str(notes), f"the notes are {notes}")
        check("no adoption" in site.mqadmin("adoptBroker"), "a finished adoption is still listed")


def read_on_both_sides(site: Site) -> None:
    """A group that pulls on both sides holds up the finish. One that pops cannot skip anything."""
    old, new = site.master_address(), site.addresses[site.leader()]
    wait_until(lambda: remoting.stored(new, "kept") == 5, 60, "the copy of the late message")
    pop(old)
    wait_until(lambda: remoting.committed(old, "popping", "kept", 0) == 2, 30, "the pop's offset")
    popped = pop(new)
    check(b"first here" in popped and b"late at the" in popped, f"a pop here got {popped!r}")
    remoting.call(old, UPDATE_OFFSET, quiet_pull(2) | {"commitOffset": "2"}, seconds=30)
    wait_until(lambda: "Group:quiet" in str(site.adopt()["issues"]), 60, "the report")
    check("Group:popping" not in str(site.adopt()["issues"]), "a pop holds up the finish")


@plain_case("adopt/late-seal", JAVA, False, "ours", 40)
def late_seal(ctx: Context) -> None:
    """A consumer reads on at the source between the cut and the seal, and skips nothing here."""
    site = Site(ctx.work, Single)
    usual = site.old.settings
    site.old.settings = (*usual, f"configBlackList={SEAL}")
    with site:
        old = site.master_address()
        site.create_topic("kept", 1)
        fill(site, "kept", "before")
        site.start_group()
        site.adopt("--to", "cut", "-w", "0")
        for body in "first here", "second here", "third here":
            send(site.addresses[site.leader()], "kept", body)
        fill(site, "kept", "late at the source")
        check(pull(old, 1) == 0, "the source is sealed already")

        def codes() -> list[int]:
            return [pull(site.addresses[site.leader()], offset) for offset in (1, 2, 3)]

        check(codes() == [0, PULL_AGAIN, PULL_AGAIN], f"offset 1 is skipped: {codes()}")
        read_on_both_sides(site)
        site.old.settings = usual
        site.kill_master()
        # Only the offset that a consumer can have reached at the source stays in doubt.
        wait_until(lambda: codes() == [0, PULL_AGAIN, 0], 60, "the seal to end the overlap", 0.5)
        newcomer = quiet_pull(1) | {"consumerGroup": "newcomer"}
        check(code_of(old, PULL_MESSAGE, newcomer) == NO_SUCH_GROUP, "the source serves new groups")
        site.kill_leader()
        wait_until(lambda: codes() == [0, PULL_AGAIN, 0], 60, "the next leader to agree", 0.5)


@plain_case("adopt/lost-source", JAVA, False, "ours", is_long=True)
def lost_source(ctx: Context) -> None:
    """The shadow of a source that is gone for good can still serve its copies."""
    with Site(ctx.work, Single) as site:
        site.create_topic("kept", 1)
        fill(site, "kept", "first", "second")
        site.start_group()
        site.adopt("--to", "shadow")
        site.kill_master(restarts=False)
        rejected(site, "nothing is copied", "--to", "cut", *AT_ONCE)
        site.adopt("--to", "cut", "--abandon", "source")
        leader = wait_until(lambda: remoting.members(site.namesrv, GROUP).get(0), 60, "a route")
        check(send(leader, "kept", "third") == 2, "the queue does not continue")


@plain_case("adopt/lost-topic", JAVA, False, "ours", is_long=True)
def lost_topic(ctx: Context) -> None:
    """The finish waits for a delayed message whose topic the source has lost."""
    with Site(ctx.work, Single) as site:
        old = site.master_address()
        site.create_topic("late", 1)
        site.start_group()
        site.adopt("--to", "relay", "-w", "0")
        check(send(old, "late", "delayed", "DELAY\0012\2") is not None, "the send has failed")
        remoting.call(old, DELETE_TOPIC, {"topic": "late"}, seconds=30)
        rejected(site, "has its messages only", "--to", "finish", *AT_ONCE)
        site.create_topic("late", 1)
        site.adopt("--to", "finish")
        check(remoting.stored(site.addresses["n0"], "late") == 1, "the message was not copied")


@plain_case("adopt/other-store", JAVA, False, "ours", is_long=True)
def other_store(ctx: Context) -> None:
    """The source restarts on an empty disk, which says nothing about its pending messages."""
    with Site(ctx.work, Single) as site:
        site.create_topic("late", 1)
        site.start_group()
        site.adopt("--to", "relay", "-w", "0")
        check(send(site.master_address(), "late", "delayed", "DELAY\0012\2") is not None, "no send")
        site.adopt("--to", "cut", "-w", "0")
        store, aside = site.old.folder / "store-n0", site.old.folder / "aside"
        site.old.stop_one("n0")
        store.rename(aside)
        site.old.start_one("n0")
        rejected(site, "lacks the marker of the cut", "--to", "finish", *AT_ONCE)
        site.old.stop_one("n0")
        shutil.rmtree(store)
        aside.rename(store)
        site.old.start_one("n0")
        site.adopt("--to", "finish")
        check(remoting.stored(site.addresses["n0"], "late") == 1, "the message was not copied")


@plain_case("adopt/send-back", JAVA, False, "ours", is_long=True)
def send_back(ctx: Context) -> None:
    """A consumer can send back only those of the source's messages that it may read."""
    with Site(ctx.work, Single, is_secure=True) as site:
        old, new, requests = site.master_address(), site.addresses["n0"], []
        for topic in "public", "private":
            site.create_topic(topic, 1)
            fields = {"a": "g", "b": topic, "c": "TBW102"} | dict.fromkeys("defgh", "0")
            sent = remoting.exchange(old, SEND_MESSAGE_V2, fields, b"text", 30, ADMIN)[0]["msgId"]
            named = {"offset": str(int(sent[-16:], 16)), "originMsgId": sent}
            requests.append(named | {"group": "g", "delayLevel": "1", "originTopic": "public"})
        site.start_group()
        site.mqadmin("createUser", "-b", new, "-u", SHOP.user, "-p", SHOP.password)
        rights = ("-r", "Topic:public,Group:g", "-a", "Sub", "-d", "Allow")
        site.mqadmin("createAcl", "-b", new, "-s", f"User:{SHOP.user}", *rights)
        for stage in "relay", "cut":
            site.adopt("--to", stage, "-w", "0")
            codes = [code_of(new, SEND_BACK, it, SHOP) for it in requests]
            check(codes == [0, NO_PERMISSION], f"after the {stage}, the codes are {codes}")
