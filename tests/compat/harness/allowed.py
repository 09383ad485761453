"""The differences from RocketMQ that are kept. docs/compatibility.md gives the reason for each."""

import re
from typing import NamedTuple

from .observations import ABSENT, Difference


class Rule(NamedTuple):
    """Regular expressions for the path and for both values of a difference."""

    path: str
    rocketmq: str = ".*"
    raftmq: str = ".*"


_PRESENT = f"(?!{ABSENT}).*"
_DEPLOYMENT = (
    r"\w*[pP]ort|\w*ThreadPoolNums|storePath\w+|rocketmqHome|bitMapLengthConsumeQueueExt"
    r"|flushDiskType|metricsExporterType|metricsPromExporterHost"
)

ENTRIES: dict[str, list[Rule]] = {
    "A transaction ends once": [
        Rule(r"committedTwice\.delivered", "2", "1"),
        Rule(r"committedAfterRollback\.delivered", "1", "0"),
        Rule(r"givenUp\.givenUp\.preparedTransactionOffset", "0", "<position>"),
    ],
    "A check does not copy the half message": [
        Rule(r"\w+\.check\d\.(msgId|offsetMsgId)", "<id>", "<defer.*>"),
        Rule(r"(checked|givenUp)\.\w+\.flag", "0", "7"),
    ],
    "Forwarding a received message": [
        Rule(r"transactional\.forwarded\.(flag|msgId|preparedTransactionOffset|sysFlag)"),
        Rule(r"transactional\.forwarded\.properties\[TRANSACTION_CHECK_TIMES\]", raftmq=ABSENT),
        Rule(r"timer\w+\.forward\..*recallHandle\]?", raftmq=ABSENT),
    ],
    "A new consumer group on an empty queue": [Rule(r"pulls\.newGroupEmpty\b.*")],
    "Invalid requests are rejected": [Rule(r"pulls\.(badSql|commitPastEnd)\b.*")],
    "Priority and lite topics": [Rule(r"topic\.create(PRIORITY|LITE)\b.*")],
    "Error texts": [
        # The remark of a pull is a status in capitals, which clients may parse.
        Rule(r".*\[remark\]", r".*[a-z].*", _PRESENT),
        Rule(r".*\[remark\]", "not set any response code|", ABSENT),
    ],
    "Broker configuration": [
        Rule(r"broker\.config\[\w+\]", rocketmq=ABSENT),
        Rule(r"broker\.config\[\w+\]", raftmq=ABSENT),
        Rule(rf"broker\.config\[({_DEPLOYMENT})\]"),
    ],
    "Runtime statistics": [
        Rule(r"broker\.runtime\.table\[.*\]", raftmq=_PRESENT),
        Rule(r"broker\.runtime\.table\[commitLogDiskRatio_.*\]"),
    ],
    "Storage internals": [
        Rule(r"broker\.(groups|topics)\.dataVersion\.(counter|stateVersion)"),
        Rule(r"broker\.topics\.topicConfigTable\[RMQ_SYS_ROCKSDB_\w+\]\..*", raftmq=ABSENT),
        Rule(r"broker\.topics\.response\[0\]\[totalTopicNum\]", "15", "13"),
        Rule(r"pending\.delayed\.units\.queueData\[0\]\.tagsCode", "<time>"),
    ],
}


def entry_for(difference: Difference) -> str | None:
    """The entry that allows a difference."""
    values = (difference.path, difference.rocketmq, difference.raftmq)
    for entry, rules in ENTRIES.items():
        if any(all(map(re.fullmatch, rule, values)) for rule in rules):
            return entry
    return None
