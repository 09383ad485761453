//! Request and response codes, under RocketMQ's own names.

/// A module with a constant for each code, and their names.
macro_rules! codes {
    ($(#[$about:meta])* $module:ident { $($(#[$more:meta])* $name:ident = $code:literal),* $(,)? }) => {
        $(#[$about])*
        pub mod $module {
            $(
                #[doc = concat!("The code `", stringify!($name), "`.")]
                #[doc = ""]
                $(#[$more])*
                pub const $name: i32 = $code;
            )*

            /// The name of a code, for logs and metrics; `None` for an undefined one.
            pub fn name(code: i32) -> Option<&'static str> {
                match code {
                    $($code => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    /// What a request asks for (RocketMQ: `RequestCode`).
    request {
        /// Stores one message; header with the long names.
        SEND_MESSAGE = 10,
        /// Reads messages of one queue, held while there are none.
        PULL_MESSAGE = 11,
        QUERY_MESSAGE = 12,
        QUERY_BROKER_OFFSET = 13,
        QUERY_CONSUMER_OFFSET = 14,
        UPDATE_CONSUMER_OFFSET = 15,
        UPDATE_AND_CREATE_TOPIC = 17,
        UPDATE_AND_CREATE_TOPIC_LIST = 18,
        GET_ALL_TOPIC_CONFIG = 21,
        GET_TOPIC_CONFIG_LIST = 22,
        GET_TOPIC_NAME_LIST = 23,
        UPDATE_BROKER_CONFIG = 25,
        GET_BROKER_CONFIG = 26,
        TRIGGER_DELETE_FILES = 27,
        GET_BROKER_RUNTIME_INFO = 28,
        SEARCH_OFFSET_BY_TIMESTAMP = 29,
        GET_MAX_OFFSET = 30,
        GET_MIN_OFFSET = 31,
        GET_EARLIEST_MSG_STORETIME = 32,
        VIEW_MESSAGE_BY_ID = 33,
        /// Registers the producers and consumers of a client.
        HEART_BEAT = 34,
        UNREGISTER_CLIENT = 35,
        CONSUMER_SEND_MSG_BACK = 36,
        END_TRANSACTION = 37,
        GET_CONSUMER_LIST_BY_GROUP = 38,
        CHECK_TRANSACTION_STATE = 39,
        NOTIFY_CONSUMER_IDS_CHANGED = 40,
        LOCK_BATCH_MQ = 41,
        UNLOCK_BATCH_MQ = 42,
        GET_ALL_CONSUMER_OFFSET = 43,
        GET_ALL_DELAY_OFFSET = 45,
        CHECK_CLIENT_CONFIG = 46,
        GET_CLIENT_CONFIG = 47,
        /// `UPDATE_AND_CREATE_ACL_CONFIG` of releases up to 5.2 (ACL 1.0).
        UPDATE_AND_CREATE_ACL_CONFIG = 50,
        /// `DELETE_ACL_CONFIG` of releases up to 5.2 (ACL 1.0).
        DELETE_ACL_CONFIG = 51,
        /// `GET_BROKER_CLUSTER_ACL_INFO` of releases up to 5.2 (ACL 1.0).
        GET_BROKER_CLUSTER_ACL_INFO = 52,
        /// `UPDATE_GLOBAL_WHITE_ADDRS_CONFIG` of releases up to 5.2 (ACL 1.0).
        UPDATE_GLOBAL_WHITE_ADDRS_CONFIG = 53,
        /// `GET_BROKER_CLUSTER_ACL_CONFIG` of releases up to 5.2 (ACL 1.0).
        GET_BROKER_CLUSTER_ACL_CONFIG = 54,
        GET_TIMER_CHECK_POINT = 60,
        GET_TIMER_METRICS = 61,
        PUT_KV_CONFIG = 100,
        GET_KV_CONFIG = 101,
        DELETE_KV_CONFIG = 102,
        REGISTER_BROKER = 103,
        UNREGISTER_BROKER = 104,
        GET_ROUTEINFO_BY_TOPIC = 105,
        GET_BROKER_CLUSTER_INFO = 106,
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP = 200,
        GET_ALL_SUBSCRIPTIONGROUP_CONFIG = 201,
        GET_TOPIC_STATS_INFO = 202,
        GET_CONSUMER_CONNECTION_LIST = 203,
        GET_PRODUCER_CONNECTION_LIST = 204,
        WIPE_WRITE_PERM_OF_BROKER = 205,
        GET_ALL_TOPIC_LIST_FROM_NAMESERVER = 206,
        DELETE_SUBSCRIPTIONGROUP = 207,
        GET_CONSUME_STATS = 208,
        SUSPEND_CONSUMER = 209,
        RESUME_CONSUMER = 210,
        RESET_CONSUMER_OFFSET_IN_CONSUMER = 211,
        RESET_CONSUMER_OFFSET_IN_BROKER = 212,
        ADJUST_CONSUMER_THREAD_POOL = 213,
        WHO_CONSUME_THE_MESSAGE = 214,
        DELETE_TOPIC_IN_BROKER = 215,
        DELETE_TOPIC_IN_NAMESRV = 216,
        REGISTER_TOPIC_IN_NAMESRV = 217,
        GET_KVLIST_BY_NAMESPACE = 219,
        RESET_CONSUMER_CLIENT_OFFSET = 220,
        GET_CONSUMER_STATUS_FROM_CLIENT = 221,
        INVOKE_BROKER_TO_RESET_OFFSET = 222,
        INVOKE_BROKER_TO_GET_CONSUMER_STATUS = 223,
        GET_TOPICS_BY_CLUSTER = 224,
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST = 225,
        QUERY_TOPIC_CONSUME_BY_WHO = 300,
        REGISTER_FILTER_SERVER = 301,
        REGISTER_MESSAGE_FILTER_CLASS = 302,
        QUERY_CONSUME_TIME_SPAN = 303,
        GET_SYSTEM_TOPIC_LIST_FROM_NS = 304,
        GET_SYSTEM_TOPIC_LIST_FROM_BROKER = 305,
        CLEAN_EXPIRED_CONSUMEQUEUE = 306,
        GET_CONSUMER_RUNNING_INFO = 307,
        QUERY_CORRECTION_OFFSET = 308,
        CONSUME_MESSAGE_DIRECTLY = 309,
        /// Stores one message; header with the one-letter names.
        SEND_MESSAGE_V2 = 310,
        GET_UNIT_TOPIC_LIST = 311,
        GET_HAS_UNIT_SUB_TOPIC_LIST = 312,
        GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST = 313,
        CLONE_GROUP_OFFSET = 314,
        VIEW_BROKER_STATS_DATA = 315,
        CLEAN_UNUSED_TOPIC = 316,
        GET_BROKER_CONSUME_STATS = 317,
        UPDATE_NAMESRV_CONFIG = 318,
        GET_NAMESRV_CONFIG = 319,
        /// Stores a batch of messages; header with the one-letter names.
        SEND_BATCH_MESSAGE = 320,
        QUERY_CONSUME_QUEUE = 321,
        QUERY_DATA_VERSION = 322,
        RESUME_CHECK_HALF_MESSAGE = 323,
        SEND_REPLY_MESSAGE = 324,
        SEND_REPLY_MESSAGE_V2 = 325,
        PUSH_REPLY_MESSAGE_TO_CLIENT = 326,
        ADD_WRITE_PERM_OF_BROKER = 327,
        GET_ALL_PRODUCER_INFO = 328,
        DELETE_EXPIRED_COMMITLOG = 329,
        QUERY_TOPICS_BY_CONSUMER = 343,
        QUERY_SUBSCRIPTION_BY_CONSUMER = 345,
        GET_TOPIC_CONFIG = 351,
        GET_SUBSCRIPTIONGROUP_CONFIG = 352,
        UPDATE_AND_GET_GROUP_FORBIDDEN = 353,
        CHECK_ROCKSDB_CQ_WRITE_PROGRESS = 354,
        EXPORT_ROCKSDB_CONFIG_TO_JSON = 355,
        LITE_PULL_MESSAGE = 361,
        RECALL_MESSAGE = 370,
        QUERY_ASSIGNMENT = 400,
        SET_MESSAGE_REQUEST_MODE = 401,
        GET_ALL_MESSAGE_REQUEST_MODE = 402,
        UPDATE_AND_CREATE_STATIC_TOPIC = 513,
        GET_BROKER_MEMBER_GROUP = 901,
        ADD_BROKER = 902,
        REMOVE_BROKER = 903,
        BROKER_HEARTBEAT = 904,
        NOTIFY_MIN_BROKER_ID_CHANGE = 905,
        EXCHANGE_BROKER_HA_INFO = 906,
        GET_BROKER_HA_STATUS = 907,
        RESET_MASTER_FLUSH_OFFSET = 908,
        CONTROLLER_ALTER_SYNC_STATE_SET = 1001,
        CONTROLLER_ELECT_MASTER = 1002,
        CONTROLLER_REGISTER_BROKER = 1003,
        CONTROLLER_GET_REPLICA_INFO = 1004,
        CONTROLLER_GET_METADATA_INFO = 1005,
        CONTROLLER_GET_SYNC_STATE_DATA = 1006,
        GET_BROKER_EPOCH_CACHE = 1007,
        NOTIFY_BROKER_ROLE_CHANGED = 1008,
        UPDATE_CONTROLLER_CONFIG = 1009,
        GET_CONTROLLER_CONFIG = 1010,
        CLEAN_BROKER_DATA = 1011,
        CONTROLLER_GET_NEXT_BROKER_ID = 1012,
        CONTROLLER_APPLY_BROKER_ID = 1013,
        BROKER_CLOSE_CHANNEL_REQUEST = 1014,
        CHECK_NOT_ACTIVE_BROKER_REQUEST = 1015,
        GET_BROKER_LIVE_INFO_REQUEST = 1016,
        GET_SYNC_STATE_DATA_REQUEST = 1017,
        RAFT_BROKER_HEART_BEAT_EVENT_REQUEST = 1018,
        UPDATE_COLD_DATA_FLOW_CTR_CONFIG = 2001,
        REMOVE_COLD_DATA_FLOW_CTR_CONFIG = 2002,
        GET_COLD_DATA_FLOW_CTR_INFO = 2003,
        SET_COMMITLOG_READ_MODE = 2004,
        AUTH_CREATE_USER = 3001,
        AUTH_UPDATE_USER = 3002,
        AUTH_DELETE_USER = 3003,
        AUTH_GET_USER = 3004,
        AUTH_LIST_USER = 3005,
        AUTH_CREATE_ACL = 3006,
        AUTH_UPDATE_ACL = 3007,
        AUTH_DELETE_ACL = 3008,
        AUTH_GET_ACL = 3009,
        AUTH_LIST_ACL = 3010,
        POP_MESSAGE = 200_050,
        ACK_MESSAGE = 200_051,
        PEEK_MESSAGE = 200_052,
        CHANGE_MESSAGE_INVISIBLETIME = 200_053,
        NOTIFICATION = 200_054,
        POLLING_INFO = 200_055,
        POP_ROLLBACK = 200_056,
        /// Receives messages of the lite topics that a client subscribes to.
        POP_LITE_MESSAGE = 200_070,
        /// Changes clients' subscriptions to lite topics.
        LITE_SUBSCRIPTION_CTL = 200_071,
        GET_BROKER_LITE_INFO = 200_074,
        GET_PARENT_TOPIC_INFO = 200_075,
        GET_LITE_TOPIC_INFO = 200_076,
        GET_LITE_CLIENT_INFO = 200_077,
        GET_LITE_GROUP_INFO = 200_078,
        TRIGGER_LITE_DISPATCH = 200_079,
        BATCH_ACK_MESSAGE = 200_151,
        /// RaftMQ's own request: asks what a member knows about its group.
        RAFT_MEMBER_STATUS = 41_001,
        /// RaftMQ's own request: hands leadership over.
        RAFT_TRANSFER_LEADER = 41_002,
        /// RaftMQ's own request: changes the members of the group.
        RAFT_CHANGE_MEMBERS = 41_003,
        /// RaftMQ's own request: renews the invisible time of popped messages.
        RAFT_POP_RENEW = 41_004,
        /// RaftMQ's own request: the lag of a group that pops.
        RAFT_POP_STATS = 41_005,
        /// RaftMQ's own request: creates a missing topic as its first send would.
        RAFT_ENSURE_TOPIC = 41_006,
        /// RaftMQ's own request: succeeds if its sender may produce to or consume from a topic.
        RAFT_CHECK_ACCESS = 41_007,
        /// RaftMQ's own request: how a broker or nameserver is protected.
        RAFT_SECURITY_STATUS = 41_008,
        /// RaftMQ's own request between members: waits until a change of the rules is in force.
        RAFT_AWAIT_RULES = 41_009,
        /// RaftMQ's own request: size and rate of every topic.
        RAFT_TOPIC_SUMMARIES = 41_010,
        /// RaftMQ's own request: lag and consumers of every consumer group.
        RAFT_GROUP_SUMMARIES = 41_011,
        /// RaftMQ's own request: the delayed messages or open transactions of a topic.
        RAFT_PENDING_MESSAGES = 41_012,
        /// RaftMQ's own request, between members: the clients that are connected to one.
        RAFT_MEMBER_CLIENTS = 41_013,
        /// RaftMQ's own request: creates or changes a topic link.
        RAFT_UPDATE_LINK = 41_014,
        /// RaftMQ's own request: settings and progress of topic links.
        RAFT_LINK_STATUS = 41_015,
        /// RaftMQ's own request: moves the cursors of a topic link.
        RAFT_RESET_LINK = 41_016,
        /// RaftMQ's own request: deletes a topic link.
        RAFT_DELETE_LINK = 41_017,
        /// RaftMQ's own request: a broker group's regions, and the lag of its standby.
        RAFT_REGION_STATUS = 41_018,
        /// RaftMQ's own request: moves a broker group's voters and leader to a region.
        RAFT_SWITCH_REGION = 41_019,
        /// RaftMQ only: removes a topic's messages, and keeps the topic.
        RAFT_PURGE_TOPIC = 41_020,
        /// RaftMQ only: sets or removes rates of a quota.
        RAFT_UPDATE_QUOTA = 41_021,
        /// RaftMQ only: the quotas, and how often each has applied.
        RAFT_LIST_QUOTAS = 41_022,
        /// RaftMQ only: a page of the metadata that broker groups should agree on.
        RAFT_INVENTORY = 41_023,
        /// RaftMQ only: a page of the users, encrypted for another broker group.
        RAFT_EXPORT_USERS = 41_024,
        /// RaftMQ only: copies metadata from another broker group.
        RAFT_SYNC_METADATA = 41_025,
        /// RaftMQ only: the progress of a retirement and of resizes.
        RAFT_SCALING_STATUS = 41_026,
        /// RaftMQ only: begins, completes or cancels the retirement of a broker group.
        RAFT_RETIRE = 41_027,
        /// RaftMQ only: begins or cancels a change of queues that keeps the order.
        RAFT_RESIZE_TOPIC = 41_028,
        /// RaftMQ only: removes a retired broker group from a member's gRPC routes.
        RAFT_FORGET_GROUP = 41_029,
        /// RaftMQ only: what the sender may do.
        RAFT_PERMISSIONS = 41_030,
        /// RaftMQ only: messages by queue offset, without a consumer group.
        RAFT_READ_QUEUE = 41_031,
        /// RaftMQ only: which of some dead letters were resent.
        RAFT_RESENT = 41_032,
        /// RaftMQ only: what a member knows of the archive and the continuous backup.
        RAFT_ARCHIVE_STATUS = 41_033,
        /// RaftMQ only: makes a broker group forget its archive.
        RAFT_DETACH_ARCHIVE = 41_034,
        /// Restarts the invisible time of messages of lite topics.
        RAFT_LITE_RENEW = 41_035,
        /// Lists a parent's lite topics with their subscribers and lag.
        RAFT_LIST_LITE_TOPICS = 41_036,
        /// A member asks its leader to change the broker group's retention.
        RAFT_CHANGE_RETENTION = 41_037,
        /// The progress of an adoption. A nameserver that can hide adopted brokers succeeds too.
        RAFT_ADOPTION_STATUS = 41_038,
        /// Changes the stage or the settings of an adoption.
        RAFT_ADOPT = 41_039,
        /// A topic link tells its source which topics it copies, including future ones.
        RAFT_LINK_TOPICS = 41_040,
        /// Why a consumer group does not get its messages; see [`crate::diagnosis`].
        RAFT_DIAGNOSE_GROUP = 41_041,
        /// The same for all consumer groups.
        RAFT_DIAGNOSE_ALL = 41_042,
        /// The state of the messages that have a key, in each consumer group.
        RAFT_DIAGNOSE_MESSAGE = 41_043,
        /// Between members: the consumers that pop, with their subscriptions.
        RAFT_MEMBER_CONSUMERS = 41_044,
        DELETE_TOPIC_IN_BROKER_LIST = 5002,
        DELETE_SUBSCRIPTION_GROUP_LIST = 5003,
    }
}

codes! {
    /// How a request ended (RocketMQ: `ResponseCode`).
    response {
        /// Done.
        SUCCESS = 0,
        /// Failed; the remark says why. Producers retry it elsewhere.
        SYSTEM_ERROR = 1,
        /// Refused for now. Java producers before 5.3.0 and Go producers do not retry it.
        SYSTEM_BUSY = 2,
        /// The server does not handle this request code.
        REQUEST_CODE_NOT_SUPPORTED = 3,
        TRANSACTION_FAILED = 4,
        FLUSH_DISK_TIMEOUT = 10,
        SLAVE_NOT_AVAILABLE = 11,
        FLUSH_SLAVE_TIMEOUT = 12,
        /// The message breaks a limit; never retried.
        MESSAGE_ILLEGAL = 13,
        /// This broker cannot store now; producers retry it elsewhere.
        SERVICE_NOT_AVAILABLE = 14,
        VERSION_NOT_SUPPORTED = 15,
        /// Not readable, not writable or not allowed.
        NO_PERMISSION = 16,
        /// Unknown topic; clients refresh their route.
        TOPIC_NOT_EXIST = 17,
        TOPIC_EXIST_ALREADY = 18,
        /// No message at this offset yet.
        PULL_NOT_FOUND = 19,
        /// Nothing matched up to `nextBeginOffset`; pull again from there.
        PULL_RETRY_IMMEDIATELY = 20,
        /// The offset is outside of the queue; `nextBeginOffset` corrects it.
        PULL_OFFSET_MOVED = 21,
        /// Nothing is stored under the requested key, id or offset.
        QUERY_NOT_FOUND = 22,
        SUBSCRIPTION_PARSE_FAILED = 23,
        SUBSCRIPTION_NOT_EXIST = 24,
        SUBSCRIPTION_NOT_LATEST = 25,
        SUBSCRIPTION_GROUP_NOT_EXIST = 26,
        FILTER_DATA_NOT_EXIST = 27,
        FILTER_DATA_NOT_LATEST = 28,
        INVALID_PARAMETER = 29,
        TRANSACTION_SHOULD_COMMIT = 200,
        TRANSACTION_SHOULD_ROLLBACK = 201,
        TRANSACTION_STATE_UNKNOW = 202,
        TRANSACTION_STATE_GROUP_WRONG = 203,
        NO_BUYER_ID = 204,
        NOT_IN_CURRENT_UNIT = 205,
        CONSUMER_NOT_ONLINE = 206,
        CONSUME_MSG_TIMEOUT = 207,
        NO_MESSAGE = 208,
        POLLING_FULL = 209,
        POLLING_TIMEOUT = 210,
        BROKER_NOT_EXIST = 211,
        BROKER_DISPATCH_NOT_COMPLETE = 212,
        BROADCAST_CONSUMPTION = 213,
        FLOW_CONTROL = 215,
        NOT_LEADER_FOR_QUEUE = 501,
        ILLEGAL_OPERATION = 604,
        GO_AWAY = 1500,
        /// The broker group has too many lite topics.
        LMQ_QUOTA_EXCEEDED = 2017,
        LITE_SUBSCRIPTION_QUOTA_EXCEEDED = 2018,
        USER_NOT_EXIST = 3001,
        POLICY_NOT_EXIST = 3002,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_follow_codes() {
        assert_eq!(super::request::name(200_050), Some("POP_MESSAGE"));
        assert_eq!(super::request::name(-1), None);
        assert_eq!(super::response::name(0), Some("SUCCESS"));
        assert_eq!(super::response::name(9), None);
    }
}
