//! Term recovery: a member without a vote learns which terms it has to reject.
//!
//! It may have voted for a leader and acknowledged its entries. If it now acknowledged an earlier
//! leader, that one would have a quorum again and overwrite them. As in the recovery protocol of
//! Viewstamped Replication, it first queries enough voters to intersect every quorum, and saves
//! their highest term as its vote. The Raft core then rejects lower terms by its ordinary rules,
//! and a restart before that point finds no vote and begins again.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use raftmq_store::LogId;
use tokio::time::{Instant, timeout};

use super::census::Census;
use super::{ASK_AGAIN, VotingRecovery};
use crate::members::names;
use crate::types::{Raft, Vote, VoteRequest, log_id, vote_despite_lease};

/// Interval between warnings while too few voters respond.
const WARN_EVERY: Duration = Duration::from_secs(10);
/// How long a member whose config names no other member listens for a leader before it forms a
/// group: its group may have grown since. A leader reconnects several times within this time.
const LISTEN_FOR: Duration = Duration::from_millis(250);

/// Has the Raft core take `vote`, unless it has a higher one. `None` if the core has stopped.
async fn impose_vote(raft: &Raft, vote: Vote) -> Option<()> {
    // Neither this member's log nor a lease may cause a rejection.
    let last = LogId::new(vote.leader_id.term, u64::MAX);
    let request = VoteRequest::new(vote, Some(log_id(last)));
    vote_despite_lease(raft, request).await.ok().map(drop)
}

impl VotingRecovery {
    /// Surveys the other members until their responses allow this member to take part.
    pub(super) async fn conclusive_census(&self) -> Option<Census> {
        let options = &self.options;
        let started = Instant::now();
        let mut warned = started;
        if self.network.links.others().is_empty() {
            tokio::time::sleep(LISTEN_FOR.min(options.election_min)).await;
        }
        loop {
            // A silent candidate may hold this member's lost vote, and collect the rest of its
            // quorum after the others have responded. `ElectionWindow` bounds how long it can.
            let lost_vote_expired = started.elapsed() >= options.election_max * 2;
            let census = self.census().await?;
            let (exists, missing) = (census.group_exists(), census.missing());
            // The config of a joining member does not list the voters.
            let knows_voters = !options.join || (exists && census.has_membership);
            let knows_voters = knows_voters && !census.predates_takeover;
            let conclusive = missing.is_empty()
                || (exists && self.vote.vote().is_some())
                || (exists && lost_vote_expired && census.intersects_every_quorum())
                || (exists && crate::sim::skips(crate::sim::Safeguard::TermRecovery));
            if knows_voters && conclusive {
                return Some(census);
            }
            let missing = names(missing.into_iter());
            if knows_voters && options.vote_despite_loss {
                tracing::warn!(group = %options.group, member = options.self_id,
                    "raftVoteDespiteLoss=true: continuing without a response from {missing}");
                return Some(census);
            }
            if warned.elapsed() >= WARN_EVERY && !missing.is_empty() {
                warned = Instant::now();
                tracing::warn!(group = %options.group, member = options.self_id,
                    "this member's store is new or has lost its vote: it acknowledges nothing \
                    until more voters respond. Start {missing}. If that is impossible, restart \
                    this member with raftVoteDespiteLoss=true, which may lose acknowledged messages");
            }
            let _elapsed = timeout(ASK_AGAIN, self.request_waits.notified()).await;
        }
    }

    /// Has the Raft core save `floor` as its vote. A live leader of a lower term steps down when it
    /// sees that vote, and the next election passes the floor.
    pub(super) async fn save_floor(&self, floor: Vote) -> Option<()> {
        if crate::sim::skips(crate::sim::Safeguard::TermRecovery) {
            return Some(());
        }
        self.raise_term(floor).await?;
        tracing::info!(group = %self.options.group, member = self.options.self_id,
            term = floor.leader_id.term, "learned the current term from the other members");
        Some(())
    }

    /// Returns once this member's saved vote has at least the term of `floor`.
    pub(super) async fn raise_term(&self, floor: Vote) -> Option<()> {
        let term = floor.leader_id.term;
        impose_vote(&self.raft, floor).await?;
        // The metrics show a vote once it is durable.
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_watched().vote.leader_id.term < term {
            metrics.changed().await.ok()?;
        }
        assert!(self.vote.term() >= term, "the term floor is not saved");
        Some(())
    }
}
