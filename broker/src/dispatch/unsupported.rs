//! Requests of tools that have no meaning here, and what there is instead.
//!
//! Clients find out whether a broker has a feature by sending its request. The codes of these
//! requests are not in this table, so that clients get RocketMQ's text.

use raftmq_proto::code::request;
use raftmq_proto::code::response::REQUEST_CODE_NOT_SUPPORTED;

use crate::base::request::Refusal;

const COLD: &str =
    "cold reads are not throttled: set slaveReadEnable=true to move them to followers";
const READ_AHEAD: &str =
    "the commit log relies on the operating system's read-ahead; there is no mode to set";
const CONTROLLER: &str = "there is no controller: the members of a broker group elect their leader \
    with Raft; mqadmin memberStatus lists them, and mqadmin transferLeader transfers leadership";
const HA: &str = "replication uses the broker group's Raft log: mqadmin memberStatus shows each \
    member's progress";
const CONTAINER: &str = "there is no broker container: to run several broker groups in one \
    process, give mqbroker one -c for each";
const STATIC: &str = "queues cannot move between broker groups: mqadmin updateTopic creates a \
    topic in each broker group of a cluster";
const ROCKSDB: &str =
    "consume queues are always in the state database, so there are no files to compare them with";
const ROCKSDB_EXPORT: &str = "topics, consumer groups and offsets are replicated state: mqadmin \
    exportMetadata exports them as JSON";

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
    let why = why(code).unwrap_or("this broker does not know the request code");
    Refusal::new(
        REQUEST_CODE_NOT_SUPPORTED,
        format!("not supported here, because {why}"),
    )
}
