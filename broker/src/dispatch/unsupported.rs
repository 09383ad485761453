//! Requests of tools that have no meaning here, and what there is instead.
//!
//! Clients find out whether a broker has a feature by sending its request. The codes of these
//! requests are not in this table, so that clients get RocketMQ's text.

use raftmq_proto::code::request;
use raftmq_proto::code::response::REQUEST_CODE_NOT_SUPPORTED;

use crate::base::request::Refusal;

const COLD: &str =
    "reads of old messages are not slowed down: followers can take them, with slaveReadEnable=true";
const READ_AHEAD: &str = "the log is read as its readers go, which the system's own read-ahead follows; there is no mode to set";
const CONTROLLER: &str = "there is no controller: the members of a group elect their leader themselves; \
     mqadmin memberStatus shows them, mqadmin transferLeader hands leadership over";
const HA: &str =
    "the group's Raft log is the replication: mqadmin memberStatus shows how far each member is";
const CONTAINER: &str = "there is no broker container: mqbroker takes one -c for each group that is to run in its process";
const STATIC: &str = "topics have no queues that move between groups: mqadmin updateTopic makes a topic in each group of a cluster";
const ROCKSDB: &str =
    "consume queues are always in the state database, so there are no files to compare them with";
const ROCKSDB_EXPORT: &str = "topics, groups and offsets are the group's replicated state: mqadmin exportMetadata writes them as JSON";

/// Why the requests of a code have no meaning here; `None` for all others.
#[rustfmt::skip]
pub(crate) fn why(code: i32) -> Option<&'static str> {
    use request::*;
    Some(match code {
        CHECK_ROCKSDB_CQ_WRITE_PROGRESS      => ROCKSDB,
        EXPORT_ROCKSDB_CONFIG_TO_JSON        => ROCKSDB_EXPORT,
        UPDATE_AND_CREATE_STATIC_TOPIC       => STATIC,
        ADD_BROKER                           => CONTAINER,
        REMOVE_BROKER                        => CONTAINER,
        EXCHANGE_BROKER_HA_INFO              => HA,
        GET_BROKER_HA_STATUS                 => HA,
        RESET_MASTER_FLUSH_OFFSET            => HA,
        CONTROLLER_ALTER_SYNC_STATE_SET      => CONTROLLER,
        CONTROLLER_ELECT_MASTER              => CONTROLLER,
        CONTROLLER_REGISTER_BROKER           => CONTROLLER,
        CONTROLLER_GET_REPLICA_INFO          => CONTROLLER,
        CONTROLLER_GET_METADATA_INFO         => CONTROLLER,
        CONTROLLER_GET_SYNC_STATE_DATA       => CONTROLLER,
        GET_BROKER_EPOCH_CACHE               => CONTROLLER,
        NOTIFY_BROKER_ROLE_CHANGED           => CONTROLLER,
        UPDATE_CONTROLLER_CONFIG             => CONTROLLER,
        GET_CONTROLLER_CONFIG                => CONTROLLER,
        CLEAN_BROKER_DATA                    => CONTROLLER,
        CONTROLLER_GET_NEXT_BROKER_ID        => CONTROLLER,
        CONTROLLER_APPLY_BROKER_ID           => CONTROLLER,
        BROKER_CLOSE_CHANNEL_REQUEST         => CONTROLLER,
        CHECK_NOT_ACTIVE_BROKER_REQUEST      => CONTROLLER,
        GET_BROKER_LIVE_INFO_REQUEST         => CONTROLLER,
        GET_SYNC_STATE_DATA_REQUEST          => CONTROLLER,
        RAFT_BROKER_HEART_BEAT_EVENT_REQUEST => CONTROLLER,
        UPDATE_COLD_DATA_FLOW_CTR_CONFIG     => COLD,
        REMOVE_COLD_DATA_FLOW_CTR_CONFIG     => COLD,
        GET_COLD_DATA_FLOW_CTR_INFO          => COLD,
        SET_COMMITLOG_READ_MODE              => READ_AHEAD,
        _ => return None,
    })
}

/// The refusal of a request that has no meaning here, with the reason.
pub(crate) fn refusal(code: i32) -> Refusal {
    let why = why(code).unwrap_or("this broker does not know it");
    Refusal::new(
        REQUEST_CODE_NOT_SUPPORTED,
        format!("not supported here, because {why}"),
    )
}
