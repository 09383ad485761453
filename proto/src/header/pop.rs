//! POP: receiving messages that stay invisible until they are acknowledged.

use super::headers;

/// Marks a request that the gRPC listener makes for its client. Rejections then carry their
/// [`Reason`](crate::reason::Reason), and POP follows the rules of the gRPC API.
pub const FRONT_FIELD: &str = "raftmqFront";

headers! {
    /// Receives messages (200050). Queue -1 stands for all. `initMode` 0 starts a new group at the
    /// first message, 1 at the last. With `renew`, the invisible time can be renewed (41004).
    PopMessageRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        max_msg_nums: i32 = "maxMsgNums",
        invisible_time: i64 = "invisibleTime",
        poll_time: i64 = "pollTime",
        born_time: i64 = "bornTime" or 0,
        init_mode: i32 = "initMode" or 1,
        exp_type: Option<String> = "expType",
        exp: Option<String> = "exp",
        order: bool = "order" or false,
        attempt_id: Option<String> = "attemptId",
        renew: Option<bool> = "raftmqRenew",
    }

    /// Response to a pop or a peek. Clients decode it for empty results too.
    PopMessageResponseHeader {
        pop_time: i64 = "popTime",
        invisible_time: i64 = "invisibleTime",
        revive_qid: i32 = "reviveQid",
        rest_num: i64 = "restNum",
        start_offset_info: Option<String> = "startOffsetInfo",
        msg_offset_info: Option<String> = "msgOffsetInfo",
        order_count_info: Option<String> = "orderCountInfo",
    }

    /// Acknowledges a message (200051). With `dead_letter`, it moves to the dead-letter topic.
    AckMessageRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        extra_info: String = "extraInfo",
        offset: i64 = "offset",
        dead_letter: Option<bool> = "raftmqDeadLetter",
    }

    /// Reads a group's next messages without receiving them (200052).
    PeekMessageRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        max_msg_nums: i32 = "maxMsgNums",
    }

    /// Sets when a message is visible again (200053). With `suspend`, its next delivery does not
    /// count as an attempt.
    ChangeInvisibleTimeRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        extra_info: String = "extraInfo",
        offset: i64 = "offset",
        invisible_time: i64 = "invisibleTime",
        suspend: bool = "suspend" or false,
    }

    /// The parts of the new receipt handle.
    ChangeInvisibleTimeResponseHeader {
        pop_time: i64 = "popTime",
        invisible_time: i64 = "invisibleTime",
        revive_qid: i32 = "reviveQid",
    }

    /// Waits until a pop would find a message (200054).
    NotificationRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        poll_time: i64 = "pollTime",
        born_time: i64 = "bornTime" or 0,
        order: bool = "order" or false,
        attempt_id: Option<String> = "attemptId",
        exp_type: Option<String> = "expType",
        exp: Option<String> = "exp",
    }

    /// Response to a notification.
    NotificationResponseHeader {
        has_msg: bool = "hasMsg",
        polling_full: bool = "pollingFull" or false,
    }

    /// Counts the long polls of a group (200055). With [`FRONT_FIELD`], the body of the response is
    /// the group's configuration.
    PollingInfoRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
    }

    /// Response to a request for polling info.
    PollingInfoResponseHeader {
        polling_num: i32 = "pollingNum",
    }

    /// Requests a group's [`PopStats`](crate::body::PopStats) (41005).
    PopStatsRequestHeader {
        consumer_group: String = "consumerGroup",
    }

    /// Creates a missing topic as its first send would (41006). The body of the response is the
    /// topic's configuration.
    EnsureTopicRequestHeader {
        topic: String = "topic",
    }
}
