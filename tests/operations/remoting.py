"""Remoting over a lasting connection, as a consumer needs to get the broker's own requests."""

import json
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from tests.compat.harness import remoting

SEND, PULL, QUERY_OFFSET, COMMIT_OFFSET, MAX_OFFSET, HEARTBEAT = 10, 11, 14, 15, 30, 34
END_TRANSACTION, RESET_CLIENT_OFFSET, TOPIC_CONFIG, SCALING_STATUS = 37, 220, 351, 41_026
SUCCESS, TOPIC_NOT_EXIST, QUERY_NOT_FOUND = 0, 17, 22
# Found, not found, retry immediately and offset moved: each names the next offset.
PULLED = (SUCCESS, 19, 20, 21)
READABLE, WRITABLE = 4, 2
TIMEOUT = 15
# Clients and tools always sign as this user. A server without access control ignores that.
LOGIN = remoting.Login("operator", "made-up-for-a-test")

_RESPONSE_FLAG = 1
# Size, store time, and the length of the body, of a record whose hosts are IPv4.
_RECORD = struct.Struct(">I52xq20xI")


@dataclass(frozen=True)
class Frame:
    code: int
    fields: dict[str, str]
    body: bytes
    remark: str


@dataclass(frozen=True)
class Queue:
    broker: str
    address: str
    id: int


@dataclass(frozen=True)
class Record:
    body: str
    stored_ms: int


class Connection:
    """Raises `OSError` if the server is gone; the connection is then of no further use."""

    def __init__(self, address: str, signs: bool) -> None:
        self._signs = signs
        self._socket = remoting.connect(address, TIMEOUT)
        self._incoming = self._socket.makefile("rb")
        # The requests that the server has sent.
        self.requests: list[Frame] = []

    def close(self) -> None:
        self._incoming.close()
        self._socket.close()

    def call(self, code: int, body: bytes = b"", **fields: object) -> Frame:
        texts = {name: str(value) for name, value in fields.items()}
        if self._signs:
            texts = LOGIN.sign(texts, body)
        head = {"code": code, "language": "JAVA", "version": 479, "opaque": 1, "flag": 0}
        header = json.dumps({**head, "extFields": texts}).encode()
        lengths = struct.pack(">II", 4 + len(header) + len(body), len(header))
        self._socket.sendall(lengths + header + body)
        while True:
            size, header_size = struct.unpack(">II", self._read(8))
            got = json.loads(self._read(header_size))
            rest = self._read(size - 4 - header_size)
            frame = Frame(got["code"], got.get("extFields") or {}, rest, got.get("remark") or "")
            if got["flag"] & _RESPONSE_FLAG:
                return frame
            self.requests.append(frame)

    def _read(self, size: int) -> bytes:
        data = self._incoming.read(size)
        if len(data) < size:
            raise ConnectionError("closed by the server")
        return data


class Connections:
    """The connections of one client."""

    def __init__(self, signs: bool = True) -> None:
        self._signs = signs
        self.open: dict[str, Connection] = {}
        # What became of the last send that was not acknowledged.
        self.rejection = ""

    def call(self, address: str, code: int, body: bytes = b"", **fields: object) -> Frame | None:
        """None if the outcome is unknown."""
        try:
            if address not in self.open:
                self.open[address] = Connection(address, self._signs)
            return self.open[address].call(code, body, **fields)
        except OSError:
            self.close(address)
            return None

    def close(self, *addresses: str) -> None:
        """Closes these connections, or all."""
        for address in addresses or list(self.open):
            if connection := self.open.pop(address, None):
                connection.close()

    def send(
        self, queue: Queue, topic: str, body: bytes, properties: Mapping[str, str], flags: int = 0
    ) -> Frame | None:
        """The response, if it is an acknowledgement."""
        sent = self.call(
            queue.address,
            SEND,
            body,
            producerGroup="producer",
            topic=topic,
            defaultTopic="TBW102",
            defaultTopicQueueNums=4,
            queueId=queue.id,
            sysFlag=flags,
            bornTimestamp=0,
            flag=0,
            properties="".join(f"{name}\1{value}\2" for name, value in properties.items()),
        )
        if sent and sent.code == SUCCESS:
            return sent
        self.rejection = f"code {sent.code}: {sent.remark}" if sent else "no response"
        return None

    def pull(
        self, queue: Queue, topic: str, group: str, offset: int, commits: bool = False
    ) -> Frame | None:
        return self.call(
            queue.address,
            PULL,
            consumerGroup=group,
            topic=topic,
            queueId=queue.id,
            queueOffset=offset,
            maxMsgNums=32,
            sysFlag=5 if commits else 4,
            commitOffset=offset if commits else 0,
            suspendTimeoutMillis=0,
            subscription="*",
            subVersion=0,
            expressionType="TAG",
        )


def position(sent: Frame) -> int:
    """Where in the log an acknowledged message is."""
    return int(sent.fields["msgId"][-16:], 16)


def records(data: bytes) -> Iterator[Record]:
    start = 0
    while start < len(data):
        size, stored_ms, length = _RECORD.unpack_from(data, start)
        yield Record(data[start + _RECORD.size :][:length].decode(errors="replace"), stored_ms)
        start += size


def queues(nameserver: str, topic: str, permission: int) -> list[Queue]:
    """The readable or writable queues in a topic's route, at the leaders."""
    try:
        found = remoting.call(nameserver, remoting.GET_ROUTEINFO_BY_TOPIC, {"topic": topic})
    except (OSError, remoting.RemoteError):
        return []
    route: dict[str, Any] = remoting.loads(found)
    leaders = {it["brokerName"]: it["brokerAddrs"].get("0") for it in route["brokerDatas"]}
    count = "readQueueNums" if permission == READABLE else "writeQueueNums"
    return [
        Queue(data["brokerName"], leader, number)
        for data in sorted(route["queueDatas"], key=lambda it: it["brokerName"])
        if data["perm"] & permission and (leader := leaders.get(data["brokerName"]))
        for number in range(data[count])
    ]
