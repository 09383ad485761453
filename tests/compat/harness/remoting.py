"""The few remoting calls the harness makes itself: enough to see routes without starting a JVM."""

import base64
import dataclasses
import hmac
import itertools
import json
import re
import socket
import ssl
import struct
from pathlib import Path

QUERY_CONSUMER_OFFSET = 14
GET_MAX_OFFSET = 30
GET_ROUTEINFO_BY_TOPIC = 105
GET_BROKER_CLUSTER_INFO = 106
UPDATE_AND_CREATE_SUBSCRIPTIONGROUP = 200
SET_MESSAGE_REQUEST_MODE = 401
GET_SECURITY_STATUS = 41008
GET_LITE_TOPIC_INFO = 200076
GET_LITE_GROUP_INFO = 200078

_opaque = itertools.count(1)


class RemoteError(Exception):
    """The server answered with a code other than 0."""

    def __init__(self, text: str, code: int = 0, fields: dict[str, str] | None = None) -> None:
        super().__init__(text)
        self.code, self.fields = code, fields or {}


@dataclasses.dataclass(frozen=True)
class Login:
    """Who signs requests. With `ca`, connections use TLS and verify the server."""

    user: str
    password: str
    ca: Path | None = None

    def sign(self, fields: dict[str, str], body: bytes) -> dict[str, str]:
        fields = {**fields, "AccessKey": self.user}
        content = "".join(fields[name] for name in sorted(fields)).encode() + body
        signature = hmac.digest(self.password.encode(), content, "sha1")
        return {**fields, "Signature": base64.b64encode(signature).decode()}


def connect(address: str, seconds: float, ca: Path | None = None) -> socket.socket:
    host, _, port = address.rpartition(":")
    connection = socket.create_connection((host, int(port)), seconds)
    if ca:
        return ssl.create_default_context(cafile=ca).wrap_socket(connection, server_hostname=host)
    return connection


def call(
    address: str, code: int, fields: dict | None = None, body: bytes = b"", seconds: float = 3, login: Login | None = None
) -> bytes:
    """One request over its own connection; returns the response body."""
    return exchange(address, code, fields, body, seconds, login)[1]


def exchange(
    address: str, code: int, fields: dict | None, body: bytes, seconds: float, login: Login | None = None
) -> tuple[dict, bytes]:
    """One request over its own connection; returns the response's fields and its body."""
    if login:
        fields = login.sign(fields or {}, body)
    header = {"code": code, "language": "OTHER", "version": 479, "opaque": next(_opaque), "flag": 0, "extFields": fields or {}}
    encoded = json.dumps(header).encode()
    frame = struct.pack(">II", 4 + len(encoded) + len(body), len(encoded)) + encoded + body
    with connect(address, seconds, login.ca if login else None) as connection:
        connection.settimeout(seconds)
        connection.sendall(frame)
        (length,) = struct.unpack(">I", _read(connection, 4))
        answer = _read(connection, length)
    header_length = struct.unpack(">I", answer[:4])[0] & 0xFFFFFF
    reply = json.loads(answer[4 : 4 + header_length])
    if reply.get("code", 0) != 0:
        raise RemoteError(f"{reply['code']}: {reply.get('remark')}", reply["code"], reply.get("extFields"))
    return reply.get("extFields") or {}, answer[4 + header_length :]


def _read(connection: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        part = connection.recv(length - len(data))
        if not part:
            raise ConnectionError("the connection was closed in the middle of an answer")
        data += part
    return data


def stored(broker: str, topic: str, queue: int = 0, login: Login | None = None) -> int:
    """How many messages a queue has had so far; 0 while its topic does not exist."""
    try:
        return int(exchange(broker, GET_MAX_OFFSET, {"topic": topic, "queueId": str(queue)}, b"", 3, login)[0]["offset"])
    except (OSError, RemoteError):
        return 0


def committed(broker: str, group: str, topic: str, queue: int) -> int:
    """A consumer group's committed offset in a queue; 0 while it has none."""
    fields = {"consumerGroup": group, "topic": topic, "queueId": str(queue)}
    try:
        return int(exchange(broker, QUERY_CONSUMER_OFFSET, fields, b"", 3)[0]["offset"])
    except (OSError, RemoteError):
        return 0


def routed(namesrv: str, topic: str) -> bool:
    """Whether the nameserver knows where the topic is."""
    try:
        call(namesrv, GET_ROUTEINFO_BY_TOPIC, {"topic": topic})
    except (OSError, RemoteError):
        return False
    return True


def loads(text: bytes) -> dict:
    """JSON as the Java servers write it: map keys that are numbers may come without quotes."""
    return json.loads(re.sub(rb"([{,])(\d+):", rb'\1"\2":', text))


def members(namesrv: str, broker_name: str) -> dict[int, str]:
    """Broker id → address of one group as the nameserver tells it; empty while it cannot be asked."""
    try:
        info = loads(call(namesrv, GET_BROKER_CLUSTER_INFO))
    except (OSError, RemoteError, ValueError):
        return {}
    broker = info.get("brokerAddrTable", {}).get(broker_name, {})
    return {int(number): address for number, address in broker.get("brokerAddrs", {}).items()}
