"""The API without a browser: guards, paging, and a cluster of which a part is down."""

import json
import socket
import time

from ..clusters import CLUSTER, GROUP, OurCluster
from ..paths import binaries
from ..process import Child, check, free_port_base, wait_until
from .scene import Scene

TOPIC = {"name": "spread", "cluster": CLUSTER, "queues": 3}


def api(ctx):
    cluster = OurCluster(ctx.work / "cluster")
    # A busy port must not fail the cluster.
    with socket.create_server(("127.0.0.1", cluster.ports.base + 8)), cluster:
        scene = Scene(cluster)
        guards(scene)
        with second_group(ctx, cluster) as second:
            wait_until(lambda: leaders(scene) == 2, 60, "the second broker group")
            scene.api.post("topic/create", **TOPIC)
            scene.api.rejects(409, "exists", "topic/create", TOPIC)
            paging(scene)
            dead_letters(scene)
            second.kill()
            partial_outage(scene)


def leaders(scene):
    return sum(it["leader"] is not None for it in scene.api.get("cluster")["groups"])


def second_group(ctx, cluster):
    port = free_port_base(range(10)) + 2
    settings = {
        "brokerClusterName": CLUSTER,
        "brokerName": "second",
        "brokerIP1": "127.0.0.1",
        "listenPort": port,
        "namesrvAddr": cluster.namesrv,
        "storePathRootDir": ctx.work / "second",
        "enableDLegerCommitLog": "true",
        "dLegerGroup": "second",
        "dLegerPeers": f"n0-127.0.0.1:{port + 2}",
        "dLegerSelfId": "n0",
        "grpcServerPort": 0,
        "metricsPromExporterPort": port + 3,
    }
    conf = ctx.work / "second.conf"
    conf.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return Child("second", [binaries() / "mqbroker", "-c", conf], ctx.work / "second.log")


def guards(scene):
    rejects = scene.api.rejects
    rejects(403, "cross-site", "topic/create", TOPIC, Origin="http://other.test")
    rejects(403, "cross-site", "topics", **{"Sec-Fetch-Site": "cross-site"})
    rejects(403, "--host", "topics", Host="other.test")
    rejects(415, "application/json", "topic/create", TOPIC, **{"Content-Type": "text/plain"})
    rejects(404, "no GET", "topic/delete?name=x")
    rejects(400, "unknown field `queue`", "topic/create", {**TOPIC, "queue": 1})
    rejects(400, "allowed: queues", "topics?sort=size")
    rejects(400, "cursor", "messages?topic=t&before=x")
    rejects(400, "ends before", "messages?topic=t&from=2&to=1")
    rejects(404, "no broker group", "message?broker=127.0.0.1:1&position=0")
    rejects(404, "no message at", f"message?broker={GROUP}&position=1")
    rejects(404, "", "topic/send", {"topic": "misspelled", "body": "x"})
    rejects(409, "do not check passwords", "login", {"username": "any", "password": "any"})
    check(scene.api.get("topics")["total"] == 0, "a rejected request has created a topic")


def read_all(scene, **params):
    bodies, page = [], scene.api.get("messages", topic="spread", **params)
    while True:
        bodies += [int(message["preview"]) for message in page["messages"]]
        if not page["remaining"]:
            return bodies
        page = scene.api.get("messages", topic="spread", before=page["older"], **params)


def paging(scene):
    def send(numbers):
        for number in numbers:
            scene.api.post("topic/send", topic="spread", body=str(number))

    send(range(70))
    first = scene.api.get("messages", topic="spread")
    middle = max(message["storeTimestamp"] for message in first["messages"])
    wait_until(lambda: time.time() * 1000 > middle + 500, 5, "a later store time")
    send(range(70, 130))
    check(sorted(read_all(scene)) == list(range(130)), "pages repeat or skip messages")
    check(sorted(read_all(scene, to=middle)) == list(range(70)), "the range ends elsewhere")
    later = sorted(read_all(scene, **{"from": middle + 1}))
    check(later == list(range(70, 130)), f"the range begins elsewhere: {later}")
    tail = scene.api.get("messages", topic="spread", after=first["newer"])
    check((len(tail["messages"]), tail["remaining"]) == (50, 10), f"the tail: {tail}")
    quiet = scene.api.get("messages", topic="spread", after=tail["newer"])
    check(quiet["messages"] == [], f"the tail repeats: {quiet}")
    check(scene.api.get("consumers")["total"] == 0, "reading has created a consumer group")


def dead_letters(scene):
    """Each message has an outcome, and none that is not delivered counts as resent."""
    scene.add_group("g")
    offset_id = scene.send("single", b"dead")
    scene.give_up("g", offset_id)
    (letter,) = scene.api.get("messages", topic="%DLQ%g")["messages"]
    positions = letter["position"], str(int(offset_id[-16:], 16)), "1"
    messages = [{"broker": GROUP, "position": position} for position in positions]

    def errors():
        results = scene.api.post("dead-letters/resend", group="g", messages=messages)["results"]
        return json.dumps([result["error"] for result in results])

    missing = f"{GROUP} has no message at position 1"
    expected = json.dumps([None, "the message is not a dead letter of g", missing])
    check((got := errors()) == expected, got)
    scene.add_group("g", retryQueueNums=0)
    check((got := errors()).count("retryQueueNums is 0") == 3, got)


def partial_outage(scene):
    """The group that is down is named, also once the nameserver has forgotten it."""
    wait_until(lambda: leaders(scene) == 1, 30, "the outage")
    (down,) = (it for it in scene.api.get("cluster")["groups"] if it["name"] == "second")
    check(down["error"] and down["inTps"] is None, f"the group that is down: {down}")
    for route in ("topics", "consumers", "topic?name=spread", "messages?topic=spread"):
        failures = json.loads(scene.api.raw(route)[1])["failures"]
        check([it["source"] for it in failures] == ["second"], f"{route}: {failures}")
    scene.api.rejects(502, "nothing was done", "topic/delete", {"name": "spread"})
    scene.api.rejects(502, "second", "dead-letters/export?group=g&format=csv")
