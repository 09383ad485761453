"""The differences from RocketMQ that are kept. docs/compatibility.md gives the reason for each."""

import re
from typing import NamedTuple

from .observations import ABSENT, Difference
from .paths import SERVER_VERSION


class Rule(NamedTuple):
    """Regular expressions for the path and for both values of a difference."""

    path: str
    rocketmq: str = ".*"
    raftmq: str = ".*"
    # RaftMQ's text must contain RocketMQ's phrase.
    keeps_phrase: bool = False


_PRESENT = f"(?!{ABSENT}).*"
_DEPLOYMENT = (
    r"\w*[pP]ort|\w*ThreadPoolNums|storePath\w+|rocketmqHome|bitMapLengthConsumeQueueExt"
    r"|flushDiskType|metricsExporterType|metricsPromExporterHost"
)

# What RocketMQ puts around a phrase: Java's classes and frames, addresses, links, and values.
_BEFORE_PHRASE = r"^([\w.]+Exception: |CODE: \d+ +DESC: |the broker\[.*?\] )"
_AFTER_PHRASE = (
    r"(\. \w+Exception\.|, org\.| consumer:\[|,? +See https:|, the expected type|, max is"
    r"|(?<=the max)( size)? \d|(?<=for the topic): |(?<=by system): ).*"
)

Entries = dict[str, list[Rule]]


def _rejected(code: int) -> str:
    """What a Java client observes of an error response."""
    return f"{code}|0|NO_EXIST|MQBrokerException|{ABSENT}"


_REMOTING: Entries = {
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
    "A deletion is counted": [Rule(r"topic\.delete\.response\[\d+\]\[purged\]", ABSENT, r"\d+")],
    "A deleted topic is remembered": [
        Rule(r"topic\.deletedConfig\.response\[\d+\]\[raftmqDeletedWith\]", ABSENT, _PRESENT)
    ],
    "Error texts": [
        # The remark of a pull is a status in capitals, which clients may parse.
        Rule(r".*\[remark\]", r".*[a-z].*", _PRESENT),
        Rule(r".*\[remark\]", "not set any response code|", ABSENT),
    ],
    "Broker configuration": [
        Rule(r"broker\.config\[[\w.]+\]", rocketmq=ABSENT),
        Rule(r"broker\.config\[\w+\]", raftmq=ABSENT),
        Rule(rf"broker\.config\[({_DEPLOYMENT})\]"),
        Rule(r"broker\.config\[maxLiteSubscriptionCount\]", "100000", "1000000"),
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

_POP_ERRORS = (
    r"\w+\.(bad(Queue|Group|Sql|Tags|Type)|unknownTopic|batch33|disabledGroup|writeOnlyTopic)"
)
_POP: Entries = {
    "A POP retry is the same record": [
        Rule(r"popRetry\.second\..*\.(bornHost|msgId|queueOffset|storeSizeWithoutProperties)"),
        Rule(r"popRetry\.second\..*\[(POP_CK|ORIGIN_GROUP|(msg|start)OffsetInfo)\]"),
    ],
    "Outdated receipt handles are rejected": [
        Rule(r"pop(Expiry|Orderly)\.outdated\..*", raftmq=_rejected(208)),
        Rule(r"badAck\.(ack\.forged|change\.acked)\b.*", raftmq=_rejected(208)),
        Rule(r"popLate\.outdated\.b", raftmq=_rejected(208)),
    ],
    "A repeated attempt ID returns the same messages": [
        Rule(r"popAttempt\.afterFirstAck", raftmq=r"\[c#0\]"),
        Rule(r"popAttempt\.expired", raftmq=r"\[a#1\]"),
        Rule(r"popAttempt\.unordered", raftmq=r"\[a#0\]"),
    ],
    "Attempts never decrease": [Rule(r"popSmaller\.rest", raftmq=r"\[b#1, c#1, d#0\]")],
    "Only the failing message becomes a dead letter": [
        Rule(r"popPoison\.third", raftmq=r"\[b#2, c#2\]"),
    ],
    "Invalid requests are rejected": [
        Rule(r"bad(Pop|Ack)\.range\..*\[remark\]"),
        Rule(r"(bad(Pop|Ack)\.range|assignment\.badStrategy)\b.*", raftmq=_rejected(29)),
        Rule(r"badAck\.\w+\.malformed\..*\[code\]", "1", "208"),
        Rule(r"badAck\.change\.malformed\..*", ABSENT, "0|<revive queue>"),
        Rule(r"badAck\.ack\.unknownGroup\..*", raftmq=_rejected(26)),
        Rule(r"badAck\.batch\.unknownTopic\..*", raftmq=_rejected(17)),
    ],
    "Long polls ignore the client's clock": [Rule(r"badPop\.slowClock\b.*")],
    "A pop compares tags as text": [
        Rule(r"popFilter\.sameHash", raftmq=r"FOUND \[Aa#0\]"),
        Rule(r"popFilter\.sameHash\..*\[msgOffsetInfo\]", raftmq="0 0 2"),
    ],
    "POP response headers": [
        Rule(rf"{_POP_ERRORS}\.response\[0\]\[\w+\]", "0|false|<revive queue>", ABSENT),
        Rule(r"popFilter\.\w+\.response\[0\]\[startOffsetInfo\]", "0 0 0", r"0 0 \d"),
    ],
    "Error texts": [
        Rule(r".*\[remark\]", r".*[a-z].*", keeps_phrase=True),
        Rule(r".*\[remark\]", "not set any response code|", ABSENT),
        Rule(r".*\[remark\]", "not set any response code|offset is illegal.*", "the receipt .*"),
        Rule(r".*\[remark\]", r"java\.lang\.(?!Runtime)\w+Exception.*", _PRESENT),
        Rule(r".*\[remark\]", ABSENT, "the (receipt handle|batch has) .*|.* not exist, .*"),
        Rule(r"assignment\.badStrategy\..*\[remark\]"),
    ],
}

_ECHO = "<as in the request>"
_CLIENT_ERROR = r"BAD_REQUEST|FORBIDDEN|INVALID_RECEIPT_HANDLE|INVALID_TRANSACTION_ID|ILLEGAL_\w+"
_OUTDATED = r"(badHandle\.(acked|foreign)|\w+\.outdated)"
_GRPC: Entries = {
    "A POP retry is the same record": [
        Rule(r"retry\.second\[1\]\..*\.queue_offset", "0", "1"),
        Rule(r"exhausted\.dead\..*(bornHost|\[(1ST_POP_TIME|ORIGIN_GROUP|RETRY_TOPIC)\])"),
    ],
    "Outdated receipt handles are rejected": [
        Rule(rf"{_OUTDATED}\..*\.code", "OK", "INVALID_RECEIPT_HANDLE"),
        Rule(rf"{_OUTDATED}\..*\.message", "OK", ".*receipt handle.*"),
        Rule(r"\w+\.outdated\.change\.receipt_handle", raftmq=_ECHO),
    ],
    "A repeated attempt ID returns the same messages": [
        Rule(r"attempt\.afterFirstAck", raftmq="OK c#1 time"),
    ],
    "Only the failing message becomes a dead letter": [
        Rule(r"poison\.third", raftmq="OK b#3 c#3 d#1 time"),
    ],
    "Invalid requests are rejected": [
        Rule(r"badReceive\.(longAttemptId|negativePoll)", raftmq=f"({_CLIENT_ERROR}) time"),
        Rule(r"badReceive\.(longAttemptId|negativePoll)\.status\.message", ABSENT),
    ],
    "Routes repeat the client's endpoints": [
        Rule(r"route\.mapped\..*\.port", "<port>", "1"),
        Rule(r"route\.brokerIds", raftmq=r"\[0\]"),
        Rule(r"route\.noEndpoints\.(code|message)", "OK", "ILLEGAL_ACCESS_POINT|.* addresses.*"),
    ],
    "Routes have the true queue IDs": [
        Rule(r"route\.read1write3perm6", raftmq="0:READ_WRITE 1:WRITE 2:WRITE"),
        Rule(r"route\.read3write1perm6", raftmq="0:READ_WRITE 1:READ 2:READ"),
        Rule(r"route\.read2write2perm0", raftmq="0:NONE"),
    ],
    "gRPC clients create topics": [
        Rule(r"(route\.unknownTopic|badTopic\.unknownTopic\.status)\.(code|message)", raftmq="OK"),
        Rule(r"assignment\.unknownTopic\..*", f"{ABSENT}|TOPIC_NOT_FOUND|CODE: 17 .*"),
        Rule(r"badReceive\.unknownTopic", "TOPIC_NOT_FOUND time", "MESSAGE_NOT_FOUND time"),
    ],
    "A topic without a type accepts all": [
        Rule(r"types\.untyped\.\w+", raftmq="OK"),
        Rule(r"route\.accepts\.untyped", raftmq=r"\[NORMAL, FIFO, DELAY, TRANSACTION\]"),
    ],
    "No call needs earlier settings": [
        Rule(r"client\.noSettings\..*", raftmq="OK|MESSAGE_NOT_FOUND time"),
        Rule(r"transaction\.commitAgain\.status\.code", raftmq="OK"),
    ],
    "Client errors have client error codes": [
        Rule(r".*", "INTERNAL_SERVER_ERROR( time)?", f"({_CLIENT_ERROR})( time)?"),
        Rule(r"badReceive\.batch0", raftmq="BAD_REQUEST time"),
    ],
    "Short polls and long delays": [
        Rule(r"badReceive\.shortDeadline", raftmq="OK a#1 time"),
        Rule(r"badReceive\.shortDeadline\.status\.message", raftmq=ABSENT),
        Rule(r"badSend\.delay25h\.status\.code", raftmq="OK"),
    ],
    "FIFO order is per message group": [
        Rule(r"ordered\.otherGroup(\.status\.message)?", raftmq=f"OK b1#1 time|{ABSENT}"),
    ],
    "Bodies are delivered uncompressed": [Rule(r"\w+\.compressed\.\w+", raftmq="IDENTITY|true")],
    "Dead letters keep their type and origin": [
        Rule(r"\w+\.dead\..*(\[DLQ_ORIGIN_\w+\]|\.dead_letter_queue\.\w+)", ABSENT),
        Rule(r"\w+\.dead\..*\.message_type", "DELAY", "NORMAL|FIFO"),
        Rule(r"exhausted\.dead\.pulled\.reconsumeTimes", "2", "1"),
        Rule(r"exhausted\.dead\..*\.delivery_attempt", "3", "2"),
    ],
    "gRPC response fields": [
        Rule(r"batch\.send\.entries\[0\]\.message_id", raftmq="batch-a"),
        Rule(r"batch\.send\.entries\[1\]\..*", ABSENT, "batch-b|1|OK"),
        Rule(r"(?!transaction)\w+\.(send|defer)\..*\.transaction_id", raftmq=ABSENT),
        Rule(r".*\.(change|change13h|changeNegative)\.receipt_handle", ABSENT, _ECHO),
        Rule(r"badHandle\.acked\.change\.receipt_handle", raftmq=_ECHO),
        Rule(r"bare\..*(bornTimestamp|born_timestamp|\[BORN_TIMESTAMP\])", "0", "<time>"),
        Rule(r"orphan\.check\.status\.\w+", ABSENT, "OK"),
        Rule(r"noClientId\.receive", raftmq="CLIENT_ID_REQUIRED time"),
        Rule(r"noClientId\.settings\.\w+", raftmq=f"{ABSENT}|INVALID_ARGUMENT"),
    ],
    "Error texts": [
        Rule(r".*\.status\.message", _PRESENT, keeps_phrase=True),
        # RocketMQ names an internal failure, or the codes differ, which has a rule of its own.
        Rule(r".*\.status\.message", r"INTERNAL_SERVER_ERROR|(Parse failed|java\.).*", _PRESENT),
        Rule(r".*\.status\.message", _PRESENT, "OK"),
        Rule(r"(badHandle\.forged|badReceive\.batch0)\..*\.message"),
        Rule(r"(client\.noSettings\.receive|badReceive\.unknownTopic)\.status\.message"),
    ],
}

_INNER = r"\[INNER_MULTI_\w+\]"
_LITE: Entries = {
    "An exclusive name has one owner": [
        Rule(r"exclusive\.afterSync", raftmq="exclusive@second"),
        Rule(r"exclusive\.second", r"\[\]", r"\[a1@1#1\]"),
    ],
    "A complete sync keeps new names": [Rule(r"complete\.step3\[.*young\]", ABSENT)],
    "Lite consumers are always ordered": [Rule(r"settings\.unordered\.fifo", "false", "true")],
    "An offset option applies once": [Rule(r"repeatedOption\.after", raftmq=r"\[a2@2#1\]")],
    "An offset past the end is the end": [
        Rule(r"\w+Offsets\.pastEnd", r"\[\]", r"\[pastEnd6@6#1\]"),
    ],
    "A suspension is no attempt": [
        Rule(r"suspend\.suspended", raftmq="OK a0#1 time"),
        Rule(r"suspend\.changed", raftmq="OK a0#2 time"),
    ],
    "A dead letter leaves its lite topic": [
        Rule(r"(exhausted\.third|forward\.next)", raftmq=r"\[a1@1#1\]"),
    ],
    "Stored records have no lite offset": [
        Rule(rf"(message\.pulled|forward\.dead){_INNER}", raftmq=ABSENT),
    ],
    "Lite statistics": [
        Rule(r"admin\.broker\.(cqTableSize|offsetTableSize|orderInfoCount)", r"\d+", r"\d+"),
        Rule(r"admin\.clientOf\.own\.lastConsumeTime", "0", "<time>"),
        Rule(r"admin\.(group\.own|lag\.unread)\.earliestUnconsumedTimestamp", "-1", "<time>"),
        Rule(r"admin\.group\.own\.lagTimestampTopK\[[01]\]\.\w+", ABSENT),
        Rule(r"admin\.lag\.unread\.liteTopicOffsetWrapper\.\w+", ABSENT, "0|1"),
        Rule(r"admin\.lag\.unread\.totalLagCount", "0", "1"),
        Rule(r"admin\.topic\.(absent|empty)\.shardingToBroker", "true", "false"),
    ],
    "A missing group or parent is named": [
        Rule(r"admin\.\w+\.absent\.(exceptionCode|response\[0\]\[code\])", "29", "26"),
        Rule(r"badSync\.unknownGroup\..*", raftmq="CONSUMER_GROUP_NOT_FOUND|.* does not exist.*"),
        Rule(r"badSync\.unknownTopic\..*", raftmq="TOPIC_NOT_FOUND|.* does not exist.*"),
    ],
    "Lite input is checked": [
        Rule(r"badSync\.negative\w+\.status\.\w+", "OK", "BAD_REQUEST|.* not allowed.*"),
        Rule(r"badSync\.emptyOption\.status\.\w+", raftmq="OK"),
        Rule(r"attributes\.(client_quota__1|wildcard_false)\b.*", f"returned|0|{ABSENT}"),
        Rule(r"attributes\.model_exclusive\b.*", raftmq=f"returned|0|{ABSENT}"),
    ],
    "The group selects lite delivery": [
        Rule(r"badReceive\.ordinaryGroup(\.status\.message)?", raftmq=f"OK a0#1 time|{ABSENT}"),
    ],
    "Client errors have client error codes": [
        Rule(r".*", "INTERNAL_SERVER_ERROR( time)?", f"({_CLIENT_ERROR})( time)?"),
    ],
    "Dead letters keep their type and origin": [Rule(r"forward\.dead\[DLQ_ORIGIN_\w+\]", ABSENT)],
    "gRPC response fields": [
        Rule(r"message\.send\..*\.transaction_id", raftmq=ABSENT),
        Rule(r"exclusive\.notice\.status\.\w+", ABSENT, "OK"),
    ],
    "Error texts": [
        Rule(r".*\.status\.message", _PRESENT, keeps_phrase=True),
        Rule(r"forward\.letter\.status\.message", "0", "OK"),
        # RocketMQ names an internal failure.
        Rule(r".*\.message", r"(java\.|.*Exception\. org\.|\[LMQ_).*", _PRESENT),
        Rule(r"badReceive\.otherTopic\.status\.message", raftmq=".* bind topic .*"),
        Rule(r"quota\.subscriptions\..*\.message", raftmq="lite subscription quota exceeded.*"),
        Rule(r".*\[remark\]", r".*[a-z].*", _PRESENT),
        Rule(r".*\[remark\]", "not set any response code|", ABSENT),
    ],
}

_STATUS: Entries = {
    "Runtime statistics": [
        Rule(r"status\.\w+\[(raft|store|retention|pending|event)[A-Z]\w+\]", rocketmq=ABSENT),
        Rule(r"status\.\w+\[(pullsHeld|brokerVersion|remainHowManyDataToCommit)\]", ABSENT),
        Rule(r"status\..*\bgetTransferedTps\]?", rocketmq=ABSENT),
        Rule(r"status\.\w+\[brokerVersionDesc\]", raftmq="V5_3_3"),
        Rule(r"status\.leader\[putMessageTimesTotal\]", "16", "9"),
        Rule(r"status\.follower\[putMessageTimesTotal\]", "16", "0"),
        Rule(r"status\.follower\[putMessageDistributeTime\]", "null", r"\[<=0ms\].*"),
    ],
}

# The recordings in which each of their entries must occur. The others show a part of the first's.
ENTRIES = {f"java-{SERVER_VERSION}": _REMOTING, "pop": _POP, "grpc": _GRPC, "status": _STATUS}
ENTRIES["lite"] = _LITE

# Declarations of RocketMQ's API that are newer than the artifact rocketmq-proto.
NEWER_DECLARATIONS = {
    "apache.rocketmq.v2.Code.INVALID_CLIENT_PROPERTIES": "40021",
    "apache.rocketmq.v2.Settings.client_properties": "map<string,string> = 9",
}


def entry_for(recording: str, difference: Difference) -> str | None:
    """The entry that allows a difference."""
    values = (difference.path, difference.rocketmq, difference.raftmq)
    phrase = re.sub(_AFTER_PHRASE, "", re.sub(_BEFORE_PHRASE, "", difference.rocketmq))
    has_phrase = bool(phrase) and phrase in difference.raftmq
    for entry, rules in ENTRIES.get(recording, _REMOTING).items():
        for rule in rules:
            if all(map(re.fullmatch, rule[:3], values)) and (has_phrase or not rule.keeps_phrase):
                return entry
    return None
