//! What the member that has a client's connection adds to its offset commits.

use raftmq_proto::header::{IS_PROGRESS_FIELD, UpdateConsumerOffsetRequestHeader};
use raftmq_remoting::Session;

use super::{Consumer, FOREIGN_FIELD, Offsets, REWINDS_FIELD};
use crate::base::request::PendingRequest;
use crate::features::clients::Clients;

/// The client ID under which a request's connection consumes in its group; empty if it has sent no
/// such heartbeat. Commits that members make for a client have no such field.
const CLIENT_FIELD: &str = "raftmqConsumer";

/// Adds [`CLIENT_FIELD`], if this member has the client's connection.
pub(crate) fn add_client_id(clients: &Clients, pending: &mut PendingRequest) {
    let Some(connection) = pending.session().map(Session::id) else {
        return;
    };
    let (registry, fields) = (clients.registry(), &mut pending.request.ext_fields);
    let group = fields.get("consumerGroup");
    let member = group.and_then(|group| registry.consumer_group(group)?.member(connection));
    fields.insert(CLIENT_FIELD, member.map_or("", |it| &it.client_id));
}

/// What [`add_client_id`] has found.
pub(crate) fn client_id(pending: &PendingRequest) -> Option<&str> {
    let id = pending.request.ext_fields.get(CLIENT_FIELD);
    id.filter(|id| !id.is_empty())
}

/// Whether a commit is a consumer's, and may be an offset of another history. A client that waits
/// for the response without having sent a heartbeat is a tool.
fn is_foreign(
    offsets: &Offsets,
    pending: &PendingRequest,
    commit: &UpdateConsumerOffsetRequestHeader,
) -> bool {
    let consumer = Consumer {
        group: &commit.consumer_group,
        topic: &commit.topic,
        queue_id: commit.queue_id,
        address: pending.client(),
        id: client_id(pending),
    };
    let is_direct = pending.request.ext_fields.get(CLIENT_FIELD).is_some();
    (consumer.id.is_some() || (is_direct && pending.request.is_oneway()))
        && offsets.is_foreign_commit(consumer, commit.commit_offset)
}

/// Marks an offset commit that deliberately moves its group back, or that must have no effect.
pub(crate) fn mark_rewind(
    offsets: &Offsets,
    clients: &Clients,
    mut pending: PendingRequest,
) -> PendingRequest {
    let Ok(commit) = pending.header::<UpdateConsumerOffsetRequestHeader>() else {
        return pending;
    };
    if offsets.has_forks() {
        add_client_id(clients, &mut pending);
        if is_foreign(offsets, &pending, &commit) {
            pending.request = pending.request.with_field(FOREIGN_FIELD, "true");
        }
    }
    let is_only_consumer = || {
        let registry = clients.registry();
        let group = registry.consumer_group(&commit.consumer_group);
        let member = group.zip(pending.session());
        member.is_some_and(|(group, own)| group.has(own.id()) && group.members().count() == 1)
    };
    if offsets.is_rewind(&commit, pending.client(), is_only_consumer) {
        pending.request = pending.request.with_field(REWINDS_FIELD, "true");
    }
    pending
}

/// Marks a save as a consumer's progress if the client consumes in that group. Only the member that the client is connected to
/// can tell.
pub(crate) fn mark_progress(clients: &Clients, mut pending: PendingRequest) -> PendingRequest {
    add_client_id(clients, &mut pending);
    if !pending.request.is_oneway() && client_id(&pending).is_some() {
        pending.request = pending.request.with_field(IS_PROGRESS_FIELD, "true");
    }
    pending
}
