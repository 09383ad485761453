"""The remoting requests of the benchmark, for a parent of lite topics or for an ordinary topic."""

import json
import struct
import time
from collections.abc import Iterable
from typing import Any

from .. import remoting
from ..benchmark.sides import QUEUES, TOPIC
from ..clusters import GROUP, Cluster

SEND_BATCH_MESSAGE = 320
POP_MESSAGE = 200050
POP_LITE_MESSAGE = 200070
LITE_SUBSCRIPTION_CTL = 200071
GET_BROKER_LITE_INFO = 200074
GET_LITE_GROUP_INFO = 200078
CLIENTS = 5
SECONDS = 30


def name(index: int) -> str:
    """Scattered like session IDs, so that the active names are not neighbours in the index."""
    return f"session-{index * 0x9E3779B97F4A7C15 % 2**64:016x}"


def leader(cluster: Cluster) -> str:
    return remoting.members(cluster.namesrv, GROUP)[0]


def create_group(cluster: Cluster, group: str, is_lite: bool) -> None:
    config: dict[str, object] = {"groupName": group}
    if is_lite:
        config |= {"consumeMessageOrderly": True, "attributes": {"+lite.bind.topic": TOPIC}}
    code, body = remoting.UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, json.dumps(config).encode()
    remoting.call(leader(cluster), code, body=body, seconds=SECONDS)


def send(broker: str, queue: int, indexes: Iterable[int], is_lite: bool) -> None:
    """One batch, with message number 0 of each name."""
    items = []
    for index in indexes:
        properties = f"__LITE_TOPIC\1{name(index)}\2".encode() if is_lite else b""
        rest = struct.pack(">IIIIIIH", 0, 0, 0, 8, index, 0, len(properties)) + properties
        items.append(struct.pack(">I", 4 + len(rest)) + rest)
    fields = {"a": TOPIC, "b": TOPIC, "c": "TBW102", "d": QUEUES, "e": str(queue % int(QUEUES))}
    fields |= {"f": "0", "g": f"{time.time() * 1000:.0f}", "h": "0", "m": "true"}
    remoting.call(broker, SEND_BATCH_MESSAGE, fields, b"".join(items), SECONDS)


def sync(broker: str, group: str, action: str, active: int, at_end: bool = False) -> None:
    """Changes the subscriptions of all clients. Client N has every fifth name from N on."""
    for client in range(CLIENTS):
        entry: dict[str, object] = {"action": action, "group": group, "topic": TOPIC}
        entry["clientId"] = f"client-{client}"
        entry["liteTopicSet"] = [name(index) for index in range(client, active, CLIENTS)]
        entry |= {"offsetOption": {"type": "POLICY", "value": 2}} if at_end else {}
        body = json.dumps({"subscriptionSet": [entry]}).encode()
        remoting.call(broker, LITE_SUBSCRIPTION_CTL, body=body, seconds=SECONDS)


def pop(broker: str, group: str, is_lite: bool, attempt: str, at_end: bool, ms: int = 2000) -> None:
    """Receives one message as client 0, for good. Without one, it raises `RemoteError`."""
    fields = {"consumerGroup": group, "topic": TOPIC, "attemptId": attempt, "pollTime": str(ms)}
    fields |= {"invisibleTime": "3600000", "bornTime": f"{time.time() * 1000:.0f}"}
    if is_lite:
        fields |= {"clientId": "client-0", "maxMsgNum": "1"}
    else:
        fields |= {"queueId": "-1", "maxMsgNums": "1", "initMode": str(int(at_end))}
    code = POP_LITE_MESSAGE if is_lite else POP_MESSAGE
    if not remoting.call(broker, code, fields, seconds=SECONDS):
        raise remoting.RemoteError("the response has no message")


def info(broker: str, code: int = GET_BROKER_LITE_INFO, **fields: str) -> dict[str, Any]:
    """The response comes once all earlier messages are indexed. Empty if that takes seconds."""
    try:
        return remoting.loads(remoting.call(broker, code, fields, seconds=SECONDS))
    except remoting.RemoteError as error:
        if "outcome unknown" in str(error):
            return {}
        raise
