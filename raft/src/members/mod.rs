//! The members of the group: changing them while the group runs, and the status of each.
//!
//! The membership in the log rules; the configuration is for the first start. A change is an entry
//! like any other, two when voters change (joint consensus). The leader takes one at a time, and
//! refuses what would leave the group without a quorum that answers.
//!
//! ```text
//!   started with raftJoin ── Add ─▶ learner, caught up or seeded ── Promote ─▶ voter ── Remove ─▶ gone
//!                                           └───── Replace (one change) ─▶ voter in another's place
//! ```

mod change;
mod checks;
mod error;
mod half_done;
mod regions;
mod removal;
mod status;

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use raftmq_store::Store;
use tokio::sync::watch;

use crate::network::{Network, RepairSource};
use crate::options::GroupOptions;
use crate::transfer::Transfer;
use crate::types::{Raft, StoredMembership};
use crate::voter_state::VoterState;

pub use change::MemberChange;
pub use error::MemberError;
pub(crate) use half_done::finish_changes;
pub(crate) use removal::Removal;
pub use status::{MemberRole, MemberStatus};

/// Changes members, and reports their status.
pub(crate) struct Members {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    pub(crate) network: Network,
    pub(crate) transfer: Arc<Transfer>,
    pub(crate) repair_source: Arc<RepairSource>,
    pub(crate) voter_state: watch::Receiver<VoterState>,
    /// Held while a change is under way here: there is one at a time.
    pub(crate) change_lock: tokio::sync::Mutex<()>,
}

impl Members {
    /// The newest membership in the log.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.clone()
    }
}

/// Ids as shown to operators: `n0, n1`.
pub(crate) fn names(ids: impl Iterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.map(|id| format!("n{id}")).collect();
    ids.join(", ")
}
