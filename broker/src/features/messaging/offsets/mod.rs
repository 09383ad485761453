//! Consumer offsets (requests 14, 15). The leader keeps a saved offset in memory at once, and proposes it to the group within 100 ms.
//! A client that waits for an answer gets it once the group has applied the offset. RocketMQ: `ConsumerOffsetManager`.

/// How long a member that hands leadership over tries to save the pending offsets first.
pub(crate) const SAVE_WITHIN: Duration = Duration::from_secs(1);
mod broadcast;
mod commits;
mod cursors;
mod delete;
mod lookups;
mod pass_on;
pub(crate) mod pending_offsets;
mod pulled;
mod pulls;
mod redirects;
mod reset;
mod reset_state;
mod skips;
mod starts;
mod strangers;
mod usage;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_positions::{Commit, Effect, Sender};
use raftmq_proto::command::{Op, SaveOffsets};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::base::limits::{self, Level, Usage};
use crate::base::request::{Refusal, wire};
use crate::base::runtime::spawn;
use crate::base::time::next_tick;
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
pub(crate) use cursors::rows_with_prefix;
use pending_offsets::{OffsetKey, PendingOffsets};
use pulled::Pulled;
pub(crate) use pulls::Pulling;
use reset_state::Resets;
pub(crate) use starts::{KNOWN_CONSUMERS, zero_offsets};
use strangers::Strangers;
use usage::OffsetQuota;

/// A saved offset waits at most this long for its batch.
const SAVE_PERIOD: Duration = Duration::from_millis(100);
/// How long an answer may take. Without a quorum an offset may never be saved.
const SAVED_WITHIN: Duration = Duration::from_secs(3);
/// Maximum number of offsets in one entry: with the longest names they fit the smallest segment.
const BATCH_MAX: usize = 2048;
/// Maximum number of pending offsets: enough for every queue of every group of a large installation.
const WAITING_MAX: usize = 2_000_000;
/// Applied batches that wait for a reader of [`Offsets::commits`].
const COMMITS_QUEUED_MAX: usize = 64;

/// The offsets of one applied batch.
pub(crate) type Commits = Arc<[(OffsetKey, i64)]>;

/// The offsets of all groups, as the leader knows them.
pub(crate) struct Offsets {
    pub(crate) cx: Arc<Context>,
    pub(crate) clients: Arc<Clients>,
    pending_offsets: Mutex<PendingOffsets>,
    /// Locked after `pending_offsets`.
    quota: Mutex<OffsetQuota>,
    /// Held while a batch of offsets is in flight, and by resets and deletions: an offset that was
    /// committed before one of those must not be applied after it.
    committing: tokio::sync::Mutex<()>,
    /// Locked for writing after `committing`; see [`cursors`].
    cursors: tokio::sync::RwLock<()>,
    cursor_deletions: watch::Sender<()>,
    commits: tokio::sync::broadcast::Sender<Commits>,
    /// Notified when a client waits for a saved offset: it is then proposed without waiting for the next tick.
    hurry: Notify,
    /// Changes whenever a batch was applied, or the pending offsets were given up.
    settled: watch::Sender<()>,
    pulled: Mutex<Pulled>,
    redirects: redirects::Redirects,
    lookups: Mutex<lookups::Lookups>,
    resets: Resets,
    /// Moves of consumer groups that are not stored yet.
    skips: Mutex<VecDeque<(OffsetKey, skips::Skip)>>,
    strangers: Strangers,
}

impl Offsets {
    pub(crate) fn new(cx: Arc<Context>, clients: Arc<Clients>) -> Offsets {
        Offsets {
            cx,
            clients,
            pending_offsets: Mutex::new(PendingOffsets::new(WAITING_MAX)),
            quota: Mutex::default(),
            committing: tokio::sync::Mutex::default(),
            cursors: tokio::sync::RwLock::default(),
            cursor_deletions: watch::Sender::default(),
            commits: tokio::sync::broadcast::Sender::new(COMMITS_QUEUED_MAX),
            hurry: Notify::new(),
            settled: watch::Sender::default(),
            pulled: Mutex::default(),
            redirects: redirects::Redirects::default(),
            lookups: Mutex::default(),
            resets: Resets::default(),
            skips: Mutex::default(),
            strangers: Strangers::default(),
        }
    }

    /// The offset of a group in a queue, applied or still pending. While a reset is open it is the offset of the reset.
    pub(crate) fn known(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let key = OffsetKey::new(group, topic, queue_id);
        if let Some(offset) = self.resets.get(&key) {
            return Some(offset);
        }
        // Under the lock, or a rewind could be applied and forgotten between the two reads.
        let pending = self.pending_offsets.lock();
        pending.known(&key, self.stored(&key))
    }

    /// The batches of offset commits that this leader applies from now on.
    pub(crate) fn commits(&self) -> tokio::sync::broadcast::Receiver<Commits> {
        self.commits.subscribe()
    }

    /// Topics in which a group has saved an offset, applied or not.
    pub(crate) fn topics_of(&self, group: &str) -> BTreeSet<String> {
        let waiting = self.pending_offsets.lock();
        let mut topics: BTreeSet<String> = waiting
            .topics(group)
            .map(|topic| topic.to_string())
            .collect();
        drop(waiting);
        let applied = self.cx.state().offsets_of_group(group);
        topics.extend(applied.iter().map(|(topic, ..)| topic.to_string()));
        topics
    }

    /// Saves an offset. An ordinary save never moves a group back: one that comes late, from a consumer that owned the queue before,
    /// succeeds and changes nothing.
    pub(crate) fn save(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        offset: i64,
    ) -> Result<(), Refusal> {
        let key = OffsetKey::new(group, topic, queue_id);
        self.commit(&key, offset, Sender::Consumer).map(drop)
    }

    /// Decides a commit, and makes it pending if it counts. A reset is left to the caller.
    fn commit(&self, key: &OffsetKey, offset: i64, sender: Sender) -> Result<Effect, Refusal> {
        let max = wire(self.cx.state().queue_bounds(&key.topic, key.queue_id).max);
        let reset = self.reset_stage(key);
        let mut pending = self.pending_offsets.lock();
        let committed = pending.known(key, self.stored(key));
        let facts = Commit {
            sender,
            offset,
            committed,
            max,
            reset,
        };
        let effect = raftmq_positions::commit(&facts);
        match effect {
            Effect::Reject => {
                return Err(Refusal::invalid(format!(
                    "commitOffset = {offset} is out of range for the queue: 0 to {max}"
                )));
            }
            Effect::Advance | Effect::Rewind => {
                if committed.is_none() {
                    self.admit(&pending, key.usage())?;
                }
                if effect == Effect::Rewind {
                    self.note_skip(key.clone(), committed, offset);
                }
                if !pending.insert(key, offset, effect == Effect::Rewind) {
                    return Err(Refusal::busy(format!(
                        "more than {WAITING_MAX} consumer offset commits are pending"
                    )));
                }
            }
            _ if committed == Some(offset) => {}
            _ => tracing::debug!(?key, ?facts, ?effect, "an offset commit is not stored"),
        }
        Ok(effect)
    }

    /// Reserves space for offsets that are neither applied nor pending.
    fn admit(&self, pending: &PendingOffsets, more: Usage) -> Result<(), Refusal> {
        let scan = || {
            let new = pending.keys().filter(|key| self.stored(key).is_none());
            let new: Usage = new.map(OffsetKey::usage).sum();
            let (count, bytes) = self.cx.state().offset_usage();
            new + Usage::new(count, bytes)
        };
        let term = self.cx.role().term;
        self.quota.lock().admit(more, term, Instant::now(), scan)
    }

    pub(crate) fn levels(&self) -> [Level; 3] {
        let (count, bytes) = self.cx.state().offset_usage();
        let pulled = self.pulled.lock().used;
        let resets = self.resets.rows.lock().used();
        [
            limits::OFFSETS.level("offsets", Usage::new(count, bytes)),
            limits::PULL_POSITIONS.level("pull_positions", pulled),
            limits::RESETS.level("resets", resets),
        ]
    }

    /// The offset in the applied state.
    fn stored(&self, key: &OffsetKey) -> Option<i64> {
        let state = self.cx.state();
        state.consumer_offset(&key.group, &key.topic, key.queue_id)
    }

    /// Notes the offset at which a group continues after a response.
    pub(crate) fn note_next(&self, group: &Arc<str>, topic: &Arc<str>, queue_id: i32, offset: i64) {
        let mut pulled = self.pulled.lock();
        pulled.update(group, topic, queue_id, |at| at.offset = offset);
    }

    /// The offset up to which a group has pulled.
    pub(crate) fn pulled(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        Some(self.pulled.lock().get(group, topic, queue_id)?.offset)
    }

    /// Waits until the group has applied an offset that was saved, or a larger one.
    async fn applied(&self, key: &OffsetKey, offset: i64) -> Result<(), Refusal> {
        let mut settled = self.settled.subscribe();
        self.hurry.notify_one();
        let term = self.cx.role().term;
        let applied = async {
            let mut rewound = false;
            loop {
                let (rewinds, stored) = {
                    let pending = self.pending_offsets.lock();
                    (pending.rewinds(key), self.stored(key))
                };
                let role = self.cx.role();
                // A pending rewind disappears when it is applied, or when leadership ends.
                let is_settled = match rewound {
                    true => stored == Some(offset) || (role.serving && role.term == term),
                    false => stored >= Some(offset),
                };
                if is_settled && !rewinds {
                    return Ok(());
                }
                rewound |= rewinds;
                if !role.serving || settled.changed().await.is_err() {
                    return Err(Refusal::deposed());
                }
            }
        };
        tokio::select! {
            outcome = timeout(SAVED_WITHIN, applied) => outcome.unwrap_or_else(|_| Err(Refusal::late(SAVED_WITHIN))),
            loss = self.cx.group.lost() => {
                let name = self.cx.group.name();
                Err(Refusal::unknown(format!("group {name} has {loss}")))
            }
        }
    }

    /// Drops the pending offsets that `gone` picks.
    fn forget(&self, gone: impl Fn(&OffsetKey) -> bool) {
        self.pending_offsets.lock().forget(gone);
    }

    /// When a group last pulled a queue from this leader.
    pub(crate) fn last_pull(&self, group: &str, topic: &str, queue_id: i32) -> Option<Instant> {
        self.pulled.lock().get(group, topic, queue_id)?.last_pull
    }

    /// Proposes pending offsets, for as long as the member runs.
    pub(crate) async fn run_saving(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = next_tick(SAVE_PERIOD) => {}
                () = self.hurry.notified() => {}
            }
            if !self.cx.role().serving {
                self.leave_to_next_leader();
                *self.pulled.lock() = Pulled::default();
                self.lookups.lock().clear();
                self.skips.lock().clear();
                self.strangers.forget_forks();
                continue;
            }
            self.save_all().await;
            if !self.skips.lock().is_empty() {
                let _committing = self.committing.lock().await;
                self.save_skips().await;
            }
        }
    }

    /// Gives up the pending offsets when another member leads. Clients that wait for them are told to ask the new leader; offsets
    /// saved in the last second are passed on to it.
    pub(crate) fn leave_to_next_leader(self: &Arc<Self>) {
        let left = self.pending_offsets.lock().take(pass_on::AGE_MAX);
        self.settled.send_replace(());
        if !left.is_empty() {
            let _task = spawn(Arc::clone(self).pass_on(left));
        }
    }

    /// Proposes all pending offsets. Stops at the first batch that fails: the next tick tries again.
    pub(crate) async fn save_all(&self) {
        loop {
            let _committing = self.committing.lock().await;
            let (batch, rows) = {
                let pending = self.pending_offsets.lock();
                let batch = pending.batch(BATCH_MAX);
                let rows = pending.rows_of(&batch);
                (batch, rows)
            };
            if batch.is_empty() {
                return;
            }
            let op = Op::SaveOffsets(SaveOffsets { rows });
            // Later saves wait for the outcome of this batch: an older offset must not be applied after a newer one.
            match self.cx.group.propose(vec![op], Duration::MAX).await {
                Ok(_) => {
                    self.pending_offsets.lock().applied(&batch);
                    // This fails unless POP is running.
                    drop(self.commits.send(batch.into()));
                    self.settled.send_replace(());
                }
                Err(error) => {
                    tracing::debug!(
                        %error,
                        rows = batch.len(),
                        "cannot commit consumer offsets; retrying"
                    );
                    return;
                }
            }
        }
    }
}
