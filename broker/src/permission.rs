//! `brokerPermission` at run time. Operators drain a broker with it, and a broker is a whole group,
//! so the value is replicated. It overrides the config files until it is set back to their value.

use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::table;
use raftmq_raft::Group;

use crate::metadata_writer::{propose_in_term, put_topic, refusal_of};
use crate::pending_request::Refusal;

pub(crate) const KEY: &str = "brokerPermission";

/// The permission in force, given the one in this member's config file.
pub(crate) fn effective(group: &Group, configured: i32) -> i32 {
    let row = group
        .store()
        .state
        .row(table::GROUP, table::BROKER_PERMISSION);
    let replicated = row.ok().flatten().and_then(|row| row.first().copied());
    replicated.map_or(configured, i32::from)
}

/// Replicates a new permission, on the leader. `topic` is any topic that exists.
pub(crate) async fn replicate(
    group: &Group,
    permission: u8,
    configured: i32,
    topic: &str,
) -> Result<(), Refusal> {
    let (state, role) = (&group.store().state, *group.role().borrow());
    let Some(topic) = state.topic(topic).filter(|_| role.serving) else {
        return Err(Refusal::busy(
            "no leader is ready; nothing was done, try again",
        ));
    };
    let write = match i32::from(permission) == configured {
        true => Write::delete(table::GROUP, table::BROKER_PERMISSION),
        false => Write::put(table::GROUP, table::BROKER_PERMISSION, [permission]),
    };
    let step = Step {
        records: 0,
        writes: vec![write],
    };
    // Rewriting a topic raises the data version, without which nameservers keep the old routes.
    let ops = vec![Op::Step(step), put_topic(&topic)];
    let applied = propose_in_term(group, role.term, ops).await;
    applied.map_err(|error| refusal_of(&error))
}
