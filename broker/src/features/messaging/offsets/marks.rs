//! What the member that has a client's connection adds to its offset commits.

use raftmq_proto::header::{IS_PROGRESS_FIELD, UpdateConsumerOffsetRequestHeader};

use super::{Offsets, REWINDS_FIELD};
use crate::base::request::PendingRequest;
use crate::features::clients::Clients;

/// Marks an offset commit that deliberately moves its group back.
pub(crate) fn mark_rewind(
    offsets: &Offsets,
    clients: &Clients,
    mut pending: PendingRequest,
) -> PendingRequest {
    let Ok(commit) = pending.header::<UpdateConsumerOffsetRequestHeader>() else {
        return pending;
    };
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
    if pending.request.is_oneway() {
        return pending;
    }
    let consumes = pending.session().is_some_and(|connection| {
        let registry = clients.registry();
        let group = pending.request.ext_fields.get("consumerGroup");
        let group = group.and_then(|group| registry.consumer_group(group));
        group.is_some_and(|group| group.has(connection.id()))
    });
    if consumes {
        pending.request = pending.request.with_field(IS_PROGRESS_FIELD, "true");
    }
    pending
}
