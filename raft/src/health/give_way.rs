//! Samples progress on the Raft thread, and makes a leader that commits nothing give way.
//!
//! An ordinary [transfer](crate::transfer) needs a target with all entries, which a stuck leader
//! cannot deliver. So this leader only tells a follower to start an election at once.
//!
//! Invariant: that is an ordinary election, in which voters compare logs, so no committed entry is
//! lost. No decision relies on the lease that it cuts short. This member keeps leading until it
//! sees the higher term, so a request that is lost changes nothing.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use raftmq_store::{LogId, Store};
use tokio::time::{Instant, sleep, timeout};

use super::observed::{SAMPLE_PERIOD, Sample};
use super::{Health, successor};
use crate::lease::Lease;
use crate::network::{Lane, wire};
use crate::progress::progress;
use crate::read_index::configs;
use crate::role::RoleState;
use crate::tick::next_tick;
use crate::transfer::Transfer;
use crate::types::{TransferLeaderRequest, Vote};

/// How long a leader may have work without a commit, unless the election timeout is longer.
const PATIENCE: Duration = Duration::from_secs(2);
/// For how many election timeouts, and for how long at least, a leader that gave way starts no
/// election: its log is the longest, so it would win. The pause ends in case nobody else can.
const PAUSE_ELECTIONS: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(3);

/// See the module's description.
pub(crate) struct GiveWay {
    pub(crate) transfer: Arc<Transfer>,
    pub(crate) store: Store,
    pub(crate) lease: Lease,
    pub(crate) health: Arc<Health>,
}

impl GiveWay {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        tokio::select! {
            biased;
            () = self.keep_sampling() => {}
            () = self.watch() => {}
        }
    }

    async fn keep_sampling(&self) {
        let metrics = self.transfer.raft.metrics();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        while metrics.borrow_watched().running_state.is_ok() {
            let role = *self.transfer.role.borrow();
            let sample = Sample {
                leads: (role.state == RoleState::Leader).then_some(role.term),
                serves: role.serving && self.lease.holds(),
                applied: index(self.store.state.applied()),
                last: index(self.store.log.last()),
            };
            self.health.lock().record(sample, Instant::now());
            next_tick(SAMPLE_PERIOD).await;
        }
    }

    async fn watch(&self) {
        let group = &self.transfer.options.group;
        // The latest terms in which this member gave way, and in which it found no successor.
        let (mut resigned, mut reported) = (None, None);
        loop {
            next_tick(SAMPLE_PERIOD).await;
            let Some(term) = self.stuck_in() else {
                continue;
            };
            // Elected again during its hold: giving way did not help.
            let is_relapse = resigned != Some(term) && self.health.lock().gave_way(Instant::now());
            let to = match is_relapse {
                true => None,
                false => self.confirmed_successor(term).await,
            };
            if self.stuck_in() != Some(term) {
                continue;
            }
            let Some(to) = to else {
                if reported.replace(term) != Some(term) {
                    tracing::warn!(%group, term,
                        "this leader cannot commit, and no other member can take over");
                }
                continue;
            };
            if resigned.replace(term) != Some(term) {
                self.health.lock().give_way(Instant::now());
                tracing::warn!(%group, term, to, "this leader cannot commit and is stepping down");
            }
            self.tell(to, term).await;
            sleep(self.transfer.options.election_max).await;
        }
    }

    fn stuck_in(&self) -> Option<u64> {
        let options = &self.transfer.options;
        let mut patience = PATIENCE.max(options.election_max);
        // `flushStallMax` decides about this member's own disk, with a transfer that loses no send.
        let flush = self.store.log.flushing_for();
        if flush.is_some_and(|flush| flush >= SAMPLE_PERIOD) {
            patience += options.flush_stall_max;
        }
        self.health.lock().stuck_in(patience)
    }

    /// Asks twice, as a slow follower looks sound between its flush and the commit that follows.
    async fn confirmed_successor(&self, term: u64) -> Option<u64> {
        self.successor(term).await?;
        sleep(SAMPLE_PERIOD * 2).await;
        self.successor(term).await
    }

    async fn successor(&self, term: u64) -> Option<u64> {
        let Transfer { raft, network, .. } = &*self.transfer;
        let mut replies = network.survey_active().await;
        // A member whose Raft core waits for the disk responds to a survey, but not to heartbeats.
        let mut heard = progress(raft);
        heard.retain(|member| member.silent.is_some_and(|it| it < self.lease.length()));
        replies.retain(|(id, _)| heard.iter().any(|member| member.id == *id));
        let flush = self.store.log.options().flush;
        successor::choose(&configs(raft, network), term, flush, &replies)
    }

    /// Tells a follower to start an election with the log that it has.
    async fn tell(&self, to: u64, term: u64) {
        let (options, network) = (&self.transfer.options, &self.transfer.network);
        let pause = PAUSE_MIN.max(options.election_max * PAUSE_ELECTIONS);
        network.election.pause_until(Instant::now() + pause);
        let vote = Vote::new_committed(term, options.self_id);
        let request = TransferLeaderRequest::new(vote, to, None);
        let message = wire::to_transfer(network.identity.hello(to), &request);
        let link = network.links.link(to, Lane::Control);
        let call = async { link.client()?.transfer_leader(message).await };
        let response = timeout(options.election_max, call).await;
        tracing::debug!(to, ?response, "asked a member to take over leadership");
    }
}
