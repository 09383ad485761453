//! `brokerPermission` at run time. Operators drain a broker with it, and a broker is a whole group,
//! so the value is replicated. It overrides the config files until it is set back to the default.

use raftmq_proto::body::perm;
use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::message::name;
use raftmq_proto::table;
use raftmq_raft::Group;

use crate::base::request::Refusal;
use crate::features::cluster::lifecycle;
use crate::features::cluster::metadata_writer::{propose_in_term, put_topic};

pub(crate) const KEY: &str = "brokerPermission";

/// The permission in force, given the one in this member's config file.
pub(crate) fn effective(group: &Group, configured: i32) -> i32 {
    let state = &group.store().state;
    let mask = lifecycle::retirement(state).map_or(!0, |_| perm::READ);
    mask & match state.row(table::GROUP, table::BROKER_PERMISSION) {
        Ok(row) => row
            .and_then(|row| row.first().copied())
            .map_or(configured, i32::from),
        // An unreadable row must not reopen a drained broker.
        Err(_) => 0,
    }
}

/// Replicates a new permission, on the leader.
pub(crate) async fn replicate(
    group: &Group,
    permission: u8,
    configured: i32,
) -> Result<(), Refusal> {
    let (state, role) = (&group.store().state, *group.role().borrow());
    let Some(topic) = state.topic(name::TRANS_HALF_TOPIC).filter(|_| role.serving) else {
        return Err(Refusal::busy(
            "no leader is ready; nothing was done, try again",
        ));
    };
    // A restriction is always stored: the next leader's config file may allow more than this one.
    let is_default = |value: i32| value == perm::READ | perm::WRITE;
    let write = match is_default(permission.into()) && is_default(configured) {
        true => Write::delete(table::GROUP, table::BROKER_PERMISSION),
        false => Write::put(table::GROUP, table::BROKER_PERMISSION, [permission]),
    };
    let step = Step {
        records: 0,
        writes: vec![write],
    };
    // Rewriting a topic raises the data version, without which nameservers keep the old routes.
    let ops = vec![Op::Step(step), put_topic(&topic)];
    Ok(propose_in_term(group, role.term, ops).await?)
}
