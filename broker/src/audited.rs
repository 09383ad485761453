//! The requests that are audited.

use raftmq_proto::code::request::*;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::IS_PROGRESS_FIELD;

/// Requests by which operators change brokers and nameservers, by hand or with a tool.
const CHANGES: [i32; 27] = [
    UPDATE_AND_CREATE_TOPIC,
    UPDATE_AND_CREATE_TOPIC_LIST,
    UPDATE_BROKER_CONFIG,
    PUT_KV_CONFIG,
    DELETE_KV_CONFIG,
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
    WIPE_WRITE_PERM_OF_BROKER,
    DELETE_SUBSCRIPTIONGROUP,
    DELETE_TOPIC_IN_BROKER,
    DELETE_TOPIC_IN_NAMESRV,
    REGISTER_TOPIC_IN_NAMESRV,
    INVOKE_BROKER_TO_RESET_OFFSET,
    CLEAN_EXPIRED_CONSUMEQUEUE,
    CONSUME_MESSAGE_DIRECTLY,
    CLONE_GROUP_OFFSET,
    CLEAN_UNUSED_TOPIC,
    UPDATE_NAMESRV_CONFIG,
    RESUME_CHECK_HALF_MESSAGE,
    ADD_WRITE_PERM_OF_BROKER,
    DELETE_EXPIRED_COMMITLOG,
    UPDATE_AND_GET_GROUP_FORBIDDEN,
    SET_COMMITLOG_READ_MODE,
    UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
    REMOVE_COLD_DATA_FLOW_CTR_CONFIG,
    RAFT_CHANGE_MEMBERS,
    RAFT_TRANSFER_LEADER,
];

/// Whether a request is one by which operators change something. Of the requests that save a consumer group's offset, those of tools are:
/// they come from Java, wait for the answer, and are not marked as a consumer's progress.
pub(crate) fn is_change(request: &RemotingCommand) -> bool {
    let sets_offset = request.code == UPDATE_CONSUMER_OFFSET
        && request.language == LanguageCode::JAVA
        && !request.is_oneway()
        && request.ext_fields.get(IS_PROGRESS_FIELD).is_none();
    sets_offset || CHANGES.contains(&request.code)
}
