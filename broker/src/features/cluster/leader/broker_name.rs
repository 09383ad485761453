//! One group is one broker: all members are registered under the leader's `brokerName`, whatever their own confs say. If they had
//! different names, clients would take them for several brokers and read every message from each.
//!
//! Conversely, one broker is one group: the log gets a random ID, to which nameservers bind the
//! name. The ID is replicated state, so it survives failovers and the loss of a member.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_proto::command::Write;
use raftmq_proto::random::random;
use raftmq_proto::table;
use raftmq_raft::{Group, era_of};

use super::{LeaderService, Leadership, step_of};

/// Pause before another attempt, while the group's feature level does not allow steps or the group is too busy.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Key in [`table::GROUP`] of the log's ID. Written once and never changed.
const LOG_ID: &[u8] = table::LOG_ID;

/// Stores the leader's `brokerName` and the log's ID in the group's state, where all members find
/// it.
pub(crate) struct BrokerName {
    pub(crate) group: Group,
    /// `brokerName`.
    pub(crate) name: String,
}

impl LeaderService for BrokerName {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let state = &self.group.store().state;
            // A new group's first registration waits for the ID, so do not sleep before that.
            self.group.raise_feature_level().await;
            while state.feature_level() < table::FEATURE_LEVEL_STEPS {
                tokio::time::sleep(LOOK_PERIOD).await;
            }
            loop {
                let name = self.name.as_bytes();
                let mut writes = vec![Write::put(table::GROUP, table::BROKER_NAME, name)];
                // A read error must not replace an existing ID.
                if matches!(state.row(table::GROUP, LOG_ID), Ok(None)) {
                    let id = format!("{:016x}", random());
                    writes.push(Write::put(table::GROUP, LOG_ID, id.as_bytes()));
                } else if of_group(&self.group).as_deref() == Some(&*self.name) {
                    return;
                }
                if let Err(error) = leadership.apply(step_of(writes)).await {
                    tracing::debug!(%error, "cannot store the group's broker name; retrying");
                    tokio::time::sleep(LOOK_PERIOD).await;
                }
            }
        })
    }
}

/// The broker name that the last leader has stored.
pub(crate) fn of_group(group: &Group) -> Option<String> {
    let row = group.store().state.row(table::GROUP, table::BROKER_NAME);
    String::from_utf8(row.ok()??).ok()
}

/// The log's ID. `None` at feature level 1, and until this member has applied it.
pub(crate) fn log_id(group: &Group) -> Option<String> {
    let row = group.store().state.row(table::GROUP, LOG_ID);
    String::from_utf8(row.ok()??).ok()
}

/// The name of a leader's history, once the log has its ID. A restore changes that ID. A takeover,
/// deleted votes and a loss of entries begin an era.
pub(crate) fn history(group: &Group, leadership: &Leadership) -> Option<String> {
    Some(format!("{}/{}", log_id(group)?, era_of(leadership.term())))
}
