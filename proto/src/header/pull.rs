//! Pulling messages: codes 11 and 361.

use super::headers;

/// Extension field of a pull that wants all its `maxMsgNums`, although that exceeds the default of
/// `maxTransferCountOnMessageInMemory`. A limit that the operator has set still applies.
pub const LARGE_PULL_FIELD: &str = "raftmqLargePull";

headers! {
    /// A pull (11, 361). `subscription` counts only with the SUBSCRIPTION bit of `sysFlag`.
    PullMessageRequestHeader {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        queue_offset: i64 = "queueOffset",
        max_msg_nums: i32 = "maxMsgNums",
        sys_flag: i32 = "sysFlag",
        commit_offset: i64 = "commitOffset",
        suspend_timeout_millis: i64 = "suspendTimeoutMillis",
        subscription: Option<String> = "subscription",
        sub_version: i64 = "subVersion",
        expression_type: Option<String> = "expressionType",
        max_msg_bytes: Option<i32> = "maxMsgBytes",
        request_source: Option<i32> = "requestSource",
        proxy_froward_client_id: Option<String> = "proxyFrowardClientId",
    }

    /// Reply to a pull; clients demand the first four fields for codes 0, 19, 20 and 21.
    PullMessageResponseHeader {
        suggest_which_broker_id: i64 = "suggestWhichBrokerId",
        next_begin_offset: i64 = "nextBeginOffset",
        min_offset: i64 = "minOffset",
        max_offset: i64 = "maxOffset",
        offset_delta: Option<i64> = "offsetDelta",
        topic_sys_flag: Option<i32> = "topicSysFlag",
        group_sys_flag: Option<i32> = "groupSysFlag",
        forbidden_type: Option<i32> = "forbiddenType",
    }
}
