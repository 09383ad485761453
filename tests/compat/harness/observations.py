"""Normalizes, stores and compares what the scenarios of the differential test observe."""

import re
from dataclasses import dataclass
from pathlib import Path

Observations = dict[str, str]
ABSENT = "<absent>"

# Hexadecimal message IDs, and the UUIDs of requests.
_ID = re.compile(r"\b(?:[0-9A-Fa-f]{32,56}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\b")
_TIME = re.compile(r"\b1\d{12}(?:\d{6})?\b")
_ADDRESS = re.compile(r"\b\d+\.\d+\.\d+\.\d+:\d+")
_SENT_ID = re.compile(r".*\.(send|defer|forward)\.(msgId|offsetMsgId|response\[0\]\[msgId\])")
# A position in the commit log is part of a message's ID. Zero means "none".
_POSITION = re.compile(r".*(commitLogOffset|preparedTransactionOffset|physicOffset|Phyoffset)\]?")
# So is an offset in a system topic that parallel scenarios share.
_SHARED_OFFSET = re.compile(r".*\.(defer|forward|check\d)\.(queueOffset|response.*queueOffset\])")
_SHARED_GRPC_OFFSET = re.compile(r".*\.(defer\.entries.*offset|check\..*queue_offset)")
# This size includes IDs, which are longer on a machine with an IPv6 address.
_SIZE = re.compile(r".*\.physicSize")
_DURATION = re.compile(r".*\.(delayTime|properties\[TTL\])")
_HANDLE = re.compile(r".*recallHandle\]?")
# RocketMQ takes turns over its revive queues. Only 999, for an orderly pop, means something.
_REVIVE_QUEUE = re.compile(r".*\[reviveQid\]")
_REVIVE_QUEUE_IN_HANDLE = re.compile(r"(?<= )\d(?= \d RaftNode)")
# An MD5 digest looks like an ID.
_VERBATIM = re.compile(r".*\.body_digest\.checksum")


@dataclass(frozen=True)
class Difference:
    """One observation that differs. A missing one is `ABSENT`."""

    path: str
    rocketmq: str
    raftmq: str

    def __str__(self) -> str:
        return f"{self.path}: RocketMQ {self.rocketmq} | RaftMQ {self.raftmq}"


def normalize(seen: list[tuple[str, str]], names: dict[str, str]) -> Observations:
    """Replaces IDs, addresses and times. `names` has the known addresses and directories.

    An ID that a send returned is named after that send, so that its identity is compared too.
    """
    ids: dict[str, str] = {}
    for path, value in sorted(seen):
        if _SENT_ID.fullmatch(path):
            for nth, id_ in enumerate(_ID.findall(value)):
                ids.setdefault(id_, f"<{path.partition('.')[2]}{f' {nth}' if nth else ''}>")

    def clean(text: str) -> str:
        for known, name in names.items():
            text = re.sub(re.escape(known) + r"(?!\d)", name, text)
        text = _ID.sub(lambda id_: ids.get(id_.group(), "<id>"), text)
        return _TIME.sub("<time>", _ADDRESS.sub("<address>", text)).strip()

    observations: Observations = {}
    for path, value in seen:
        if _SHARED_OFFSET.fullmatch(path) or (_POSITION.fullmatch(path) and value != "0"):
            value = "<position>"
        elif _DURATION.fullmatch(path):
            value = "<duration>"
        elif _SIZE.fullmatch(path):
            value = "<size>"
        elif _HANDLE.fullmatch(path):
            value = "<id>"
        elif _REVIVE_QUEUE.fullmatch(path) and len(value) == 1:
            value = "<revive queue>"
        elif _SHARED_GRPC_OFFSET.fullmatch(path):
            continue  # Protobuf omits an offset of 0.
        value = _REVIVE_QUEUE_IN_HANDLE.sub("<revive queue>", value)
        path, value = clean(path), value if _VERBATIM.fullmatch(path) else clean(value)
        # A message that is delivered twice must not hide behind its first delivery.
        earlier = f"{observations[path]}, then " if path in observations else ""
        observations[path] = earlier + value
    return observations


def save(path: Path, observations: Observations) -> None:
    lines = (f"{name} = {value}".rstrip() + "\n" for name, value in sorted(observations.items()))
    path.write_text("".join(lines), encoding="utf-8")


def load(path: Path) -> Observations:
    lines = (line.partition(" =") for line in path.read_text(encoding="utf-8").splitlines())
    return {name: value.strip() for name, _, value in lines}


def compare(rocketmq: Observations, raftmq: Observations) -> list[Difference]:
    pairs = (
        Difference(path, rocketmq.get(path, ABSENT), raftmq.get(path, ABSENT))
        for path in sorted(rocketmq.keys() | raftmq.keys())
    )
    return [pair for pair in pairs if pair.rocketmq != pair.raftmq]
