"""The gRPC calls of a producer and a simple consumer, each on a connection of its own.

Field numbers are those of `broker/grpc/proto/messaging.proto`. Requests and responses are
small, so they need neither flow control nor header compression.
"""

import hmac
import struct
from collections.abc import Iterator
from dataclasses import dataclass

from tests.compat.harness.remoting import connect

from .remoting import LOGIN, TIMEOUT

Fields = dict[int, int | str | bytes]

_OK, _MESSAGE_NOT_FOUND = 20000, 40401
_FIFO, _LITE = 2, 5
_DATA, _HEADERS, _RST_STREAM, _SETTINGS = 0, 1, 3, 4
_END_STREAM, _END_HEADERS = 1, 4
INVISIBLE_SECONDS = 3
_POLL_NANOS = 10_000_000
# The signature covers only this time, whose age no server checks.
_SIGNED_AT = "20260101T000000Z"
_AUTHORIZATION = (
    f"MQv2-HMAC-SHA1 Credential={LOGIN.user}, SignedHeaders=x-mq-date-time, Signature="
    + hmac.digest(LOGIN.password.encode(), _SIGNED_AT.encode(), "sha1").hex().upper()
)


@dataclass(frozen=True)
class Delivery:
    body: str
    handle: bytes
    lite_topic: bytes


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 127:
        out.append(128 | number & 127)
        number >>= 7
    return bytes([*out, number])


def _encode(fields: Fields) -> bytes:
    out = b""
    for number, value in fields.items():
        if isinstance(value, int):
            out += _varint(number << 3) + _varint(value)
        else:
            data = value.encode() if isinstance(value, str) else value
            out += _varint(number << 3 | 2) + _varint(len(data)) + data
    return out


def _decode(data: bytes) -> dict[int, bytes]:
    """The last value of each field. An integer is returned as its decimal digits."""
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            value |= (data[at] & 127) << shift
            at, shift = at + 1, shift + 7
            if data[at - 1] < 128:
                return value

    fields = {}
    while at < len(data):
        tag, value = varint(), varint()
        if tag & 7 == 2:
            fields[tag >> 3], at = data[at : at + value], at + value
        else:
            fields[tag >> 3] = str(value).encode()
    return fields


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


def _exchange(address: str, method: str, client: str, request: bytes) -> Iterator[bytes]:
    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":path": f"/apache.rocketmq.v2.MessagingService/{method}",
        ":authority": address,
        "content-type": "application/grpc",
        "te": "trailers",
        "grpc-timeout": "3S",
        "x-mq-client-id": client,
        "x-mq-date-time": _SIGNED_AT,
        "authorization": _AUTHORIZATION,
    }
    block = "".join(f"\0{len(name):c}{name}{len(text):c}{text}" for name, text in headers.items())
    with connect(address, TIMEOUT) as connection, connection.makefile("rb") as incoming:
        connection.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + _frame(_SETTINGS, 0, 0, b"")
            + _frame(_HEADERS, _END_HEADERS, 1, block.encode())
            + _frame(_DATA, _END_STREAM, 1, struct.pack(">BI", 0, len(request)) + request)
        )
        while len(head := incoming.read(9)) == 9:
            payload, kind = incoming.read(int.from_bytes(head[:3], "big")), head[3]
            if kind == _DATA:
                yield payload
            if kind == _RST_STREAM or kind in (_DATA, _HEADERS) and head[4] & _END_STREAM:
                return
    raise ConnectionError("closed by the server")


def _call(address: str, method: str, client: str, request: Fields) -> list[dict[int, bytes]]:
    """The responses; none if the outcome is unknown."""
    try:
        data = b"".join(_exchange(address, method, client, _encode(request)))
    except OSError:
        return []
    responses = []
    while data:
        end = 5 + int.from_bytes(data[1:5], "big")
        responses.append(_decode(data[5:end]))
        data = data[end:]
    return responses


def _status(responses: list[dict[int, bytes]]) -> int:
    return next((int(_decode(it[1]).get(1, b"0")) for it in responses if 1 in it), 0)


def _resource(name: str) -> bytes:
    return _encode({2: name})


def send(address: str, topic: str, body: str, message_id: str, key: str, lite: bool) -> str:
    """The rejection; empty for an acknowledgement. `key` is a lite topic or a message group."""
    kind: Fields = {6: _LITE, 21: key} if lite else {6: _FIFO, 17: key}
    message = _encode({1: _resource(topic), 3: _encode({3: message_id, 5: 1, **kind}), 4: body})
    responses = _call(address, "SendMessage", "producer", {1: message})
    if not responses:
        return "no response"
    status, text = _status(responses), _decode(responses[0].get(1, b"")).get(2, b"")
    return "" if status == _OK else f"status {status}: {text.decode()}"


def subscribe(address: str, client: str, group: str, topic: str, name: str) -> bool:
    request: Fields = {2: _resource(topic), 3: _resource(group), 4: name}
    return _status(_call(address, "SyncLiteSubscription", client, request)) == _OK


def receive(address: str, client: str, group: str, topic: str, count: int) -> list[Delivery] | None:
    """None if the call failed."""
    request: Fields = {
        1: _resource(group),
        2: _encode({1: _resource(topic)}),
        3: _encode({1: 1, 2: "*"}),
        4: count,
        5: _encode({1: INVISIBLE_SECONDS}),
        7: _encode({2: _POLL_NANOS}),
    }
    responses = _call(address, "ReceiveMessage", client, request)
    if _status(responses) not in (_OK, _MESSAGE_NOT_FOUND):
        return None
    deliveries = []
    for message in (_decode(it[2]) for it in responses if 2 in it):
        system = _decode(message[3])
        deliveries.append(Delivery(message[4].decode(), system[12], system.get(21, b"")))
    return deliveries


def acknowledge(address: str, client: str, group: str, topic: str, delivery: Delivery) -> bool:
    entry: Fields = {1: "id", 2: delivery.handle}
    if delivery.lite_topic:
        entry[3] = delivery.lite_topic
    request: Fields = {1: _resource(group), 2: _resource(topic), 3: _encode(entry)}
    return _status(_call(address, "AckMessage", client, request)) == _OK
