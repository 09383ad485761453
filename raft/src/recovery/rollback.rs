//! What a member does when a [witness](super::witness) shows that its store went back in time.
//!
//! Its vote is as old as its log. So it discards the vote, and recovers like a wiped member.

use std::sync::Arc;

use raftmq_store::Result;
use tokio::sync::watch;

use super::witness::OwnLog;
use crate::network::{Network, RepairSource};
use crate::pb;
use crate::vote_keeper::VoteKeeper;
use crate::voter_state::VoterState;

/// Compares this member with what the others have seen of it. Only a full voter is checked: any
/// other already knows that it may lack entries.
#[derive(Clone)]
pub(crate) struct RollbackCheck {
    pub(crate) group: String,
    pub(crate) network: Network,
    pub(crate) repair_source: Arc<RepairSource>,
    pub(crate) own_log: Arc<OwnLog>,
    pub(crate) vote: Arc<VoteKeeper>,
    pub(crate) voter_state: watch::Sender<VoterState>,
}

impl RollbackCheck {
    /// Asks the members that respond, before this one votes or acknowledges anything.
    pub(crate) async fn before_start(&self) -> Result<()> {
        if *self.voter_state.borrow() != VoterState::Full {
            return Ok(());
        }
        for (witness, reply) in self.network.survey_others().await {
            if self.disqualifies(witness, reply.witnessed) {
                return self.vote.discard();
            }
        }
        Ok(())
    }

    /// Asks again after a torn write was cut off. A witness of those entries refutes that verdict.
    pub(crate) async fn after_truncation(&self) -> Result<()> {
        self.own_log.forget();
        self.before_start().await
    }

    /// Checks a request, for a witness that was out of reach at the start. On evidence, no later
    /// request reaches the Raft core, and the member is restarted without its vote.
    pub(crate) fn on_request(&self, hello: &pb::Hello) {
        let Some(raft) = self.network.raft.get() else {
            return;
        };
        if !self.disqualifies(hello.from, hello.witnessed) {
            return;
        }
        raft.runtime_config().elect(false);
        let (vote, repair_source) = (self.vote.clone(), self.repair_source.clone());
        drop(crate::blocking::spawn_blocking(move || {
            // A failure poisons the store, which stops this member.
            if vote.discard_at_restart().is_ok() {
                repair_source.ask_restart("its store is an older copy");
            }
        }));
    }

    fn disqualifies(&self, witness: u64, witnessed: Option<pb::Witnessed>) -> bool {
        let is_voter = *self.voter_state.borrow() == VoterState::Full;
        let log = self.repair_source.log();
        // The log is read first, because a new leader raises the term before it truncates the log.
        let last = log.last().or_else(|| log.purged());
        let lost = self.own_log.lost_entry(witnessed, last, self.vote.term());
        let Some(lost) = lost.filter(|_| is_voter) else {
            return false;
        };
        self.voter_state.send_replace(VoterState::Undecided);
        tracing::error!(group = %self.group, member = self.network.identity.id(), last = ?log.last(),
            "this member has lost entries: n{witness} knows that it had entry {lost}. Its store \
            is an older copy, or its disk drops flushed writes. It recovers from the other members. \
            Never restore a single member from a snapshot: delete its store instead");
        true
    }
}
