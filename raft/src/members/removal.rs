//! Notices that this member was removed from its group, or added again.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use raftmq_store::Store;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::network::{Network, RepairSource, wire};
use crate::options::GroupOptions;
use crate::pb;
use crate::types::Raft;
use crate::voter_state::VoterState;

/// Time without a leader after which this member asks whether it still belongs to the group, and between two questions.
const UNHEARD: Duration = Duration::from_secs(1);

/// Finds out that this member was removed. A leader sends nothing to a removed member, so this member asks the others when it
/// hears no leader.
pub(crate) struct Removal {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    pub(crate) network: Network,
    /// When a leader was last heard.
    pub(crate) heard: Arc<Mutex<Instant>>,
    pub(crate) repair_source: Arc<RepairSource>,
    pub(crate) voter_state: watch::Receiver<VoterState>,
    pub(crate) removed: watch::Sender<bool>,
}

impl Removal {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        loop {
            sleep(UNHEARD).await;
            if self.raft.metrics().borrow_watched().running_state.is_err() {
                return;
            }
            let removed = *self.removed.borrow();
            if self.heard.lock().elapsed() < UNHEARD {
                if removed {
                    self.back();
                }
            } else if !removed && self.excluded().await {
                self.gone();
            }
        }
    }

    /// Whether this member was removed: a leader has applied a membership without it, which is no
    /// older than the one that this member knows. An older one may come from a deposed leader that
    /// does not know yet that this member was added. A member without a log has never belonged to
    /// the group.
    async fn excluded(&self) -> bool {
        let (leads, known) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let leads = metrics.state == openraft::ServerState::Leader;
            (leads, *metrics.membership_config.log_id())
        };
        if leads || self.store.log.last().is_none() {
            return false;
        }
        let own = self.options.self_id;
        let answers = self.network.survey_others().await;
        answers.iter().any(|(_, reply)| {
            let without = |members: &pb::Membership| members.nodes.iter().all(|n| n.id != own);
            let at = reply.membership_at.map(wire::from_log_id);
            let as_new = at.is_some() && at >= known;
            let without = as_new && reply.membership.as_ref().is_some_and(without);
            reply.leads && !reply.recovering && without
        })
    }

    /// Called when this member was removed: it does not stand for election any more.
    fn gone(&self) {
        tracing::error!(group = %self.options.group, member = self.options.self_id,
            "this member is not in the group's membership: it neither votes nor registers, and \
             only forwards client requests. If it is new, add it with mqadmin addMember; if it was \
             removed, stop it and delete its store");
        self.raft.runtime_config().elect(false);
        self.removed.send_replace(true);
    }

    /// Called when this member was added again.
    fn back(&self) {
        tracing::info!(group = %self.options.group, member = self.options.self_id,
            "this member is in the group's membership again");
        let votes = self.voter_state.borrow().votes_for(self.store.log.last());
        self.raft
            .runtime_config()
            .elect(votes && !self.repair_source.leaving());
        self.removed.send_replace(false);
    }
}
