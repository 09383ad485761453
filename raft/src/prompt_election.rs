//! Prompt elections: a follower stands for election as soon as the leader's process is known to be gone.
//!
//! A follower that hears no leader waits for the leader's lease and a random time more, as it
//! cannot tell a dead leader from a slow one. If the leader's process ends, its connections end
//! with it. A follower that sees this connects to the leader's port. If that is refused, it ends
//! the lease at once; otherwise it only leaves out the random time.
//!
//! Invariant: no decision relies on the lease, as linearizable reads take a round of heartbeats. So
//! ending it early is safe. An election begins with a pre-vote, and each follower ends only its own
//! lease: a leader that a majority still reaches is not deposed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::network::{Lane, Links, RepairSource};
use crate::types::{Raft, TransferLeaderRequest, Vote};
use crate::voter_state::VoterState;

/// Pause between two rounds of pre-votes: the members that are asked may have heard the leader
/// later, and refuse until the lease is over for them too.
const AGAIN: Duration = Duration::from_millis(20);
/// The first pause, which doubles up to [`AGAIN`]. The first round often fails only because another
/// follower needs a moment longer to notice the same closed connection.
const AGAIN_FIRST: Duration = Duration::from_millis(3);
/// Each member waits this part of a lease, one `TURNS`th, for every voter with a lower id, so that the votes are not split.
const TURNS: u32 = 6;
/// Pauses before each connection to the leader's port, in milliseconds. A dying process may close
/// that port after its connections.
const PROBES_MS: [u64; 5] = [0, 2, 8, 20, 60];

/// Held by each stream of entries from a member; notifies when the stream has ended and that member is the leader.
pub(crate) struct EndOfStream {
    pub(crate) from: u64,
    pub(crate) raft: Raft,
    pub(crate) tell: Arc<Notify>,
}

impl Drop for EndOfStream {
    fn drop(&mut self) {
        if leader(&self.raft) == Some(self.from) {
            self.tell.notify_one();
        }
    }
}

fn leader(raft: &Raft) -> Option<u64> {
    raft.server_metrics().borrow_watched().current_leader
}

/// The task that starts prompt elections.
pub(crate) struct PromptElection {
    pub(crate) self_id: u64,
    pub(crate) raft: Raft,
    pub(crate) links: Arc<Links>,
    /// The leader's lease.
    pub(crate) lease: Duration,
    /// When a leader was last heard.
    pub(crate) heard: Arc<Mutex<Instant>>,
    /// The leader's stream of entries has ended.
    pub(crate) stream_ended: Arc<Notify>,
    pub(crate) voter_state: watch::Receiver<VoterState>,
    pub(crate) removed: watch::Receiver<bool>,
    pub(crate) repair_source: Arc<RepairSource>,
}

impl PromptElection {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        loop {
            self.stream_ended.notified().await;
            let vote = self.raft.server_metrics().borrow_watched().vote;
            let gone = vote.leader_id.voted_for;
            if leader(&self.raft) != Some(gone) || gone == self.self_id {
                continue;
            }
            let ended = Instant::now();
            let expiry = *self.heard.lock() + self.lease;
            let refused = timeout_at(expiry, self.is_refused(gone)).await == Ok(true);
            let released = (refused && self.end_lease(vote, gone).await).then(Instant::now);
            let mut pause = AGAIN_FIRST;
            while leader(&self.raft) == Some(gone) && self.may_stand() {
                let (heard, now) = (*self.heard.lock(), Instant::now());
                let expiry = heard + self.lease;
                let due = released.unwrap_or(expiry) + self.turn(gone);
                // Messages that the leader sent before its connection ended may arrive up to half a
                // lease later; a leader that is heard after that is alive. After one more lease the
                // ordinary election timeout is due.
                if heard > ended + self.lease / 2 || now > expiry.max(due) + self.lease {
                    break;
                }
                if now < due {
                    sleep_until(due).await;
                } else if self.raft.trigger().elect(true).await.is_ok() {
                    sleep(pause).await;
                    pause = AGAIN.min(pause * 2);
                } else {
                    return;
                }
            }
        }
    }

    /// Whether the leader's host says that nothing listens on its port.
    async fn is_refused(&self, leader: u64) -> bool {
        let link = self.links.link(leader, Lane::Control);
        for pause in PROBES_MS {
            sleep(Duration::from_millis(pause)).await;
            let refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            if link.probe().await.is_err_and(refused) {
                return true;
            }
        }
        false
    }

    /// Ends the lease of the leader with this vote, for the rest of its term. openraft does that
    /// for a leadership transfer; one to the leader itself starts no election here.
    async fn end_lease(&self, vote: Vote, leader: u64) -> bool {
        tracing::info!(leader, "the leader's port refuses connections");
        let request = TransferLeaderRequest::new(vote, leader, None);
        self.raft.handle_transfer_leader(request).await.is_ok()
    }

    /// How long this member waits to let voters with lower ids stand first.
    fn turn(&self, gone: u64) -> Duration {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let before = metrics.membership_config.voter_ids();
        let before = before
            .filter(|id| *id != gone && *id < self.self_id)
            .count();
        self.lease / TURNS * u32::try_from(before).unwrap_or(TURNS)
    }

    /// Whether this member may stand for election: openraft does not check that when an election is triggered.
    fn may_stand(&self) -> bool {
        *self.voter_state.borrow() == VoterState::Full
            && !*self.removed.borrow()
            && !self.repair_source.leaving()
            && !self.repair_source.in_trouble()
    }
}
