"""The commands on idle groups of one member: what is copied, and what blocks a retirement."""

import json

from .. import remoting
from ..clusters import CLUSTER
from ..console.scene import start_console
from ..process import check, run, wait_until
from ..security.cluster import PASSWORD
from .fleet import ADMIN, USER, Fleet

ALL = f"-c {CLUSTER}"
RETIRE = "retireBrokerGroup -g a -w 0 --timeoutSeconds 0"
RESIZE = f"resizeTopic {ALL} -t shop-fifo --pauseSeconds 0 --timeoutSeconds"
SEND, PULL, COMMIT, SEND_BACK, END_TRANSACTION, RECALL, POP = 10, 11, 15, 36, 37, 370, 200050
SYNC_METADATA, RESIZE_TOPIC = 41025, 41028
SHOP = remoting.Login(USER, PASSWORD)
OPS = remoting.Login("ops", PASSWORD)
WRONG_INNER = 'innerClientAuthenticationCredentials={"accessKey":"x","secretKey":"not a user"}'


def call(fleet, at, code, login=SHOP, **fields):
    """The response's fields, or the error as `error`."""
    texts = {name: str(value) for name, value in fields.items()}
    try:
        return remoting.exchange(fleet.address(at), code, texts, b"body", 30, login)[0]
    except remoting.RemoteError as error:
        return {"error": str(error)}


def send(fleet, at, topic, queue=0, **properties):
    text = "\x02".join(f"{name}\x01{value}" for name, value in properties.items())
    header = {"defaultTopic": "", "defaultTopicQueueNums": 1, "bornTimestamp": 0, "flag": 0}
    header |= {"producerGroup": "p", "sysFlag": 4 if "TRAN_MSG" in properties else 0}
    return call(fleet, at, SEND, topic=topic, queueId=queue, properties=text, **header)


def position(sent):
    return int(sent["msgId"][-16:], 16)


def commit(fleet, at, topic, offset, group="shop-g"):
    done = call(fleet, at, COMMIT, consumerGroup=group, topic=topic, queueId=0, commitOffset=offset)
    check("error" not in done, f"commit: {done}")


def commands(ctx):
    with Fleet(ctx.work, 1) as fleet:
        for topic in ("shop-all", "shop-idle", "shop-fifo -a +message.type=FIFO"):
            fleet.mqadmin(f"updateTopic {ALL} -r 1 -w 1 -t {topic}")
        fleet.mqadmin(f"updateTopic -b {fleet.address('a')} -t shop-lone")
        fleet.mqadmin(f"updateSubGroup {ALL} -g shop-g -r 3")
        fleet.mqadmin(f"updateQuota {ALL} -s User:{USER} --sendMessages 5000")
        fleet.mqadmin(f"setConsumeMode {ALL} -t shop-all -g shop-g -m POP")
        commit(fleet, "a", "shop-all", 0)
        commit(fleet, "a", "shop-fifo", 0)
        join(fleet)
        sync(ctx, fleet)
        absent(fleet)
        fleet.mqadmin(RETIRE, fails="topic shop-fifo is ordered")
        resize_permissions(fleet)
        resize(fleet)
        fleet.mqadmin(RETIRE, fails="topic shop-lone is writable in no other")
        fleet.mqadmin(f"deleteTopic {ALL} -t shop-lone")
        remainders(fleet)
        retire(fleet)
        for log in fleet.folder.glob("*.log"):
            check("pass#word" not in log.read_text(), f"{log} has a password")


def differences(fleet):
    rows = fleet.json("syncMetadata -f a -g c --dry-run")
    return {it["item"]: it["state"] for it in rows if it["state"] != "extra"}


def join(fleet):
    fleet.start_group("c", WRONG_INNER)
    log = fleet.children["c0"].log
    wait_until(lambda: log.exists() and "not registered until" in log.read_text(), 60, "a warning")
    check(not remoting.members(fleet.namesrv, "c"), "it has registered without its metadata")
    fleet.start_group("c")
    fleet.wait_for("c")
    left = differences(fleet)
    check(left == {"Topic:shop-fifo": "ordered", "Topic:shop-lone": "skipped"}, f"left: {left}")
    check("msgId" in send(fleet, "c", "shop-all"), "the user cannot send to the new group")
    query = {"consumerGroup": "shop-g", "topic": "shop-all", "setZeroIfNotFound": "false"}
    found = call(fleet, "c", remoting.QUERY_CONSUMER_OFFSET, queueId=0, **query)
    check(found == {"offset": "0"}, f"the offline consumer group has {found}")


def sync(ctx, fleet):
    at = f"-b {fleet.address('c')}"
    fleet.mqadmin(f"updateSubGroup {at} -g shop-g -r 9")
    fleet.mqadmin(f"deleteQuota {at} -s User:{USER}")
    fleet.mqadmin(f"createAcl {at} -s User:{USER} -r Topic:shop-all -a Pub -d Deny")
    fleet.start_group("c")
    fleet.wait_for("c")
    fleet.mqadmin("doctor", fails="c differs from a in 2 item(s): Group:shop-g, Quota:User:shop")
    check(differences(fleet)["User:shop"] == "differs", "a restart has copied again")
    console, api = start_console(ctx.work, "console", fleet.namesrv)
    with console:
        api.post("login", username=ADMIN.user, password=ADMIN.password)
        api.post("cluster/sync-metadata", **{"from": "a", "dryRun": False})
    check("msgId" in send(fleet, "c", "shop-all"), "the extra policy has stayed")
    check(len(differences(fleet)) == 2, f"left: {differences(fleet)}")


def absent(fleet):
    """What is copied depends on every broker group, so a copy waits for one that is down."""
    fleet.stop_group("b")
    wait_until(lambda: not remoting.members(fleet.namesrv, "b"), 60, "b to unregister")
    for command in ("syncMetadata -f a", "scalingStatus"):
        fleet.mqadmin(command, fails="broker group b has no registered member")
    said = call(fleet, "c", SYNC_METADATA, ADMIN, **{"from": "a"})
    check("broker group b is not registered" in said.get("error", ""), f"a copy without b: {said}")
    fleet.start_group("b")
    fleet.wait_for("b")


def resize_permissions(fleet):
    """A resize creates its topic and consumer groups, so it needs `Create` on them."""
    fleet.mqadmin(f"createUser {ALL} -u ops -p", PASSWORD)
    order = {"layout": {"number": 1, "queues": {"a": 1}}, "consumers": [{"groupName": "new"}]}
    request = (RESIZE_TOPIC, {"action": "begin", "topic": "new"}, json.dumps(order).encode())
    for grant, lacks in ((f"Cluster:{CLUSTER} -a Update", "Topic"), ("Topic:* -a Create", "Group")):
        fleet.mqadmin(f"createAcl {ALL} -s User:ops -d Allow -r {grant}")
        try:
            said = remoting.exchange(fleet.address("a"), *request, 30, OPS)
        except remoting.RemoteError as error:
            said = str(error)
        check(f"{lacks}:new" in said, f"a resize without Create on the {lacks}: {said}")


def resize(fleet):
    """The consumer group gets nothing new until it has consumed the old queues."""

    def pull():
        header = {"queueId": 0, "queueOffset": 0, "maxMsgNums": 9, "sysFlag": 4, "subVersion": 0}
        header |= {"commitOffset": 0, "suspendTimeoutMillis": 0, "subscription": "*"}
        return call(fleet, "c", PULL, consumerGroup="shop-g", topic="shop-fifo", **header)

    send(fleet, "a", "shop-fifo")
    fleet.mqadmin(f"{RESIZE} 0 --without z", fails="--without z is not allowed: a, b, c")
    # A group that cannot reach the others stops no send.
    fleet.start_group("c", WRONG_INNER)
    fleet.wait_for("c")
    fleet.mqadmin(f"{RESIZE} 1", fails="has not finished")
    wait_until(lambda: "check innerClient" in fleet.mqadmin("scalingStatus"), 60, "the cause")
    check("msgId" in send(fleet, "a", "shop-fifo"), "a resize that cannot begin stops sends")
    fleet.mqadmin(f"{RESIZE} 0 --cancel")
    fleet.start_group("c")
    fleet.wait_for("c")

    fleet.mqadmin(f"{RESIZE} 0 --without a", fails="has not finished")
    wait_until(lambda: fleet.mqadmin("scalingStatus").count("Draining") == 3, 60, "the switch")
    check("queue layout" in send(fleet, "a", "shop-fifo")["error"], "a removed queue is open")
    check("msgId" in send(fleet, "c", "shop-fifo"), "the new queue is closed")
    check(pull().get("error", "").startswith("19"), f"a new message has overtaken: {pull()}")
    fleet.mqadmin(f"{RESIZE} 0 --cancel", fails="the switch has begun")
    commit(fleet, "a", "shop-fifo", 2)
    fleet.mqadmin(f"{RESIZE} 60 --without a")
    check(pull().get("nextBeginOffset") == "1", f"the gate is still closed: {pull()}")
    fleet.mqadmin(f"updateTopic {ALL} -t shop-fifo -w 3", fails="use resizeTopic")
    fleet.mqadmin(f"{RESIZE} 0 --without a -w 2", fails="has not finished")
    wait_until(lambda: fleet.mqadmin("scalingStatus").count("Draining") == 3, 60, "the switch")
    fleet.mqadmin(f"{RESIZE} 0 --force")


def remainders(fleet):
    """Each kind blocks the retirement by itself."""

    def blocks(kind):
        done = run(["sh", "-c", '"$@" 2>/dev/null', "sh", *fleet.command(RETIRE, "--json")])
        kinds = [it["kind"] for it in json.loads(done.stdout)["remaining"]]
        check(done.returncode == 1 and kinds == [kind], f"not {kind}: {done}")

    send(fleet, "a", "shop-idle")
    blocks("unread")
    # A consumer group that has never contacted this broker group.
    commit(fleet, "b", "shop-idle", 0)
    blocks("lag")
    commit(fleet, "a", "shop-idle", 1)
    # An offline broadcasting group leaves nothing but its name.
    fleet.mqadmin(f"updateSubGroup {ALL} -g shop-offline")
    blocks("unverified")
    fleet.mqadmin(f"deleteSubGroup {ALL} -g shop-offline")

    timer = send(fleet, "a", "shop-all", TIMER_DELAY_SEC=3600, UNIQ_KEY="T")
    blocks("timers")
    call(fleet, "a", RECALL, topic="shop-all", recallHandle=timer["recallHandle"])

    immune = {"CHECK_IMMUNITY_TIME_IN_SECONDS": 600}
    half = send(fleet, "a", "shop-all", TRAN_MSG="true", PGROUP="p", UNIQ_KEY="H", **immune)
    blocks("transactions")
    ended = {"tranStateTableOffset": half["queueOffset"], "commitLogOffset": position(half)}
    call(fleet, "a", END_TRANSACTION, producerGroup="p", commitOrRollback=12, msgId="H", **ended)

    sent = send(fleet, "a", "shop-all")
    pop = {"queueId": -1, "maxMsgNums": 1, "invisibleTime": 600_000, "pollTime": 0, "bornTime": 0}
    popped = call(fleet, "a", POP, consumerGroup="shop-g", topic="shop-all", initMode=0, **pop)
    check("popTime" in popped, f"pop: {popped}")
    blocks("lag")
    commit(fleet, "a", "shop-all", 1)
    back = call(fleet, "a", SEND_BACK, group="shop-g", offset=position(sent), delayLevel=-1)
    check("error" not in back, f"a retiring group rejects send-backs: {back}")
    blocks("deadLetters")


def retire(fleet):
    fleet.mqadmin(f"{RETIRE} --abandon all", fails="'all' is not allowed")
    fleet.mqadmin(f"{RETIRE} --abandon Group:shop-g", fails="has not retired")
    said = fleet.mqadmin(f"{RETIRE} --abandon deadLetters")
    check("abandoned: 1 dead letter(s) in %DLQ%shop-g" in said, f"the loss is not reported: {said}")
    check("has retired" in send(fleet, "a", "shop-all")["error"], "it still stores messages")
    fleet.start_group("a")
    again = f"retireBrokerGroup -b {fleet.address('a')}"
    check("has retired" in fleet.mqadmin(again), "a restart has undone the retirement")
    check(not remoting.members(fleet.namesrv, "a"), "it has registered again")
    check("no registered member" not in run(fleet.command("doctor")).stdout, "it is still expected")
    fleet.mqadmin(again, "--cancel")
    fleet.wait_for("a")
    check("msgId" in send(fleet, "a", "shop-all"), "it is not back in service")
