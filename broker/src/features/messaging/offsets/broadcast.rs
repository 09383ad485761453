//! Offset resets of broadcasting groups, whose consumers each keep their own offsets.

use raftmq_proto::body::{ConsumeType, MessageModel};
use raftmq_proto::code::request;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::ResetOffsetRequestHeader;
use raftmq_remoting::Session;

use crate::base::request::Refusal;
use crate::features::clients::Clients;

/// The connections of a broadcasting group with several consumers. Empty for any other group: its
/// reset is delivered by redirecting a pull, which reaches only one consumer per queue.
pub(super) fn consumers(clients: &Clients, name: &str) -> Result<Vec<Session>, Refusal> {
    let registry = clients.registry();
    let group = registry.consumer_group(name);
    let group = group.filter(|group| group.message_model == MessageModel::Broadcasting);
    let Some(group) = group.filter(|_| registry.consumer_ids(name).len() > 1) else {
        return Ok(Vec::new());
    };
    let mut members: Vec<_> = group.members().collect();
    let is_push = group.consume_type == ConsumeType::ConsumePassively;
    let obeys = |language| is_push && matches!(language, LanguageCode::JAVA | LanguageCode::GO);
    if let Some(deaf) = members.iter().find(|member| !obeys(member.language)) {
        return Err(Refusal::error(format!(
            "group {name} is broadcasting, and its consumer {} stores its offsets locally; only \
             Java and Go push consumers can be reset together; nothing was done",
            deaf.client_id
        )));
    }
    // With a leader endpoint a client has two connections to this member.
    members.sort_by_key(|member| &member.client_id);
    members.dedup_by_key(|member| &member.client_id);
    Ok(members
        .iter()
        .map(|member| member.connection.clone())
        .collect())
}

/// Sends `RESET_CONSUMER_CLIENT_OFFSET` (220) to each consumer.
pub(super) fn notify(
    consumers: &[Session],
    header: &ResetOffsetRequestHeader,
    offsets: Vec<u8>,
) -> Result<(), Refusal> {
    let reset = RemotingCommand::request(request::RESET_CONSUMER_CLIENT_OFFSET);
    let reset = reset.with_header(header).with_body(offsets);
    let missed = |consumer: &&Session| consumer.send_oneway(reset.clone()).is_err();
    match consumers.iter().filter(missed).count() {
        0 => Ok(()),
        missed => Err(Refusal::error(format!(
            "{missed} of {} broadcasting consumers were not reset: their connections are closed \
             or congested",
            consumers.len()
        ))),
    }
}
