//! Consumer offsets (requests 14, 15). The leader keeps a saved offset in memory at once, and proposes it to the group within 100 ms.
//! A client that waits for an answer gets it once the group has applied the offset. RocketMQ: `ConsumerOffsetManager`.

/// How long a member that hands leadership over tries to save the pending offsets first.
pub(crate) const SAVE_WITHIN: Duration = Duration::from_secs(1);
mod broadcast;
mod cursors;
mod delete;
mod lookups;
mod marks;
mod pass_on;
mod passed;
pub(crate) mod pending_offsets;
mod pulled;
mod reset;
mod reset_state;
mod starts;
mod strangers;
mod usage;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_proto::code::response;
use raftmq_proto::command::{Op, SaveOffsets};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{
    IS_PROGRESS_FIELD, QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader,
    UpdateConsumerOffsetRequestHeader,
};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::base::limits::Usage;
use crate::base::request::{Outcome, Refusal, V5_0_0, header};
use crate::base::runtime::spawn;
use crate::base::time::next_tick;
use crate::features::cluster::context::Context;
use crate::queues;
pub(crate) use cursors::rows_with_prefix;
pub(crate) use marks::{add_client_id, client_id, mark_progress, mark_rewind};
use pending_offsets::{OffsetKey, PendingOffsets, Saved};
use pulled::Pulled;
use reset_state::Resets;
pub(crate) use starts::KNOWN_CONSUMERS;
use strangers::Strangers;
pub(crate) use strangers::{Admission, Consumer};
use usage::OffsetQuota;

/// Marks a commit that may move its group back: see [`Offsets::is_rewind`].
const REWINDS_FIELD: &str = "raftmqRewinds";
/// Marks a commit that has no effect: see [`Offsets::is_foreign_commit`].
const FOREIGN_FIELD: &str = "raftmqForeign";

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
    passed: Mutex<passed::Passed>,
    lookups: Mutex<lookups::Lookups>,
    resets: Resets,
    strangers: Strangers,
}

impl Offsets {
    /// `recent_bytes`: how far behind the end of the log a message counts as recent. `broker_name`: the name in the queues that tools
    /// are sent.
    pub(crate) fn new(cx: Arc<Context>) -> Offsets {
        Offsets {
            cx,
            pending_offsets: Mutex::new(PendingOffsets::new(WAITING_MAX)),
            quota: Mutex::default(),
            committing: tokio::sync::Mutex::default(),
            cursors: tokio::sync::RwLock::default(),
            cursor_deletions: watch::Sender::default(),
            commits: tokio::sync::broadcast::Sender::new(COMMITS_QUEUED_MAX),
            hurry: Notify::new(),
            settled: watch::Sender::default(),
            pulled: Mutex::default(),
            passed: Mutex::default(),
            lookups: Mutex::default(),
            resets: Resets::default(),
            strangers: Strangers::default(),
        }
    }

    /// The offset of a group in a queue, applied or still pending. While a reset is open it is the offset of the reset.
    pub(crate) fn known(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let key = OffsetKey::new(group, topic, queue_id);
        if let Some(offset) = self.reset_of(&key) {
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
        self.commit(group, topic, queue_id, offset, false)
    }

    /// Whether a commit is below the group's offset, and comes from the queue's current owner.
    pub(crate) fn is_rewind(
        &self,
        commit: &UpdateConsumerOffsetRequestHeader,
        client: SocketAddr,
        is_only_consumer: impl FnOnce() -> bool,
    ) -> bool {
        let (group, topic) = (&commit.consumer_group, &commit.topic);
        if self.known(group, topic, commit.queue_id) <= Some(commit.commit_offset) {
            return false;
        }
        let pulled = self.pulled.lock();
        let position = pulled.get(group, topic, commit.queue_id);
        let (is_owner, floor) = position.map_or((false, 0), |at| (at.is_owner(client), at.floor));
        drop(pulled);
        commit.commit_offset >= floor && (is_owner || is_only_consumer())
    }

    fn commit(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        offset: i64,
        rewinds: bool,
    ) -> Result<(), Refusal> {
        let state = self.cx.state();
        let max = state.queue_bounds(topic, queue_id).max;
        check_range(offset, max)?;
        let key = OffsetKey::new(group, topic, queue_id);
        if self.is_overruled(&key, offset) {
            return Ok(());
        }
        let mut pending = self.pending_offsets.lock();
        let applied = state.consumer_offset(group, topic, queue_id);
        if applied.is_none() && pending.get(&key).is_none() {
            self.admit(&pending, key.usage())?;
        }
        let saved = match rewinds {
            true => pending.rewind(key, offset),
            false => pending.save(key, offset, applied),
        };
        match saved {
            Saved::Taken | Saved::Same => Ok(()),
            Saved::Behind(known) => {
                tracing::debug!(
                    group,
                    topic,
                    queue_id,
                    offset,
                    known,
                    "ignoring an offset commit below the current offset"
                );
                Ok(())
            }
            Saved::Full => Err(Refusal::busy(format!(
                "more than {WAITING_MAX} consumer offset commits are pending"
            ))),
        }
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

    /// The offset in the applied state.
    fn stored(&self, key: &OffsetKey) -> Option<i64> {
        let state = self.cx.state();
        state.consumer_offset(&key.group, &key.topic, key.queue_id)
    }

    /// Notes the offset at which a consumer pulls.
    pub(crate) fn note_pull(
        &self,
        group: &Arc<str>,
        topic: &Arc<str>,
        queue_id: i32,
        offset: i64,
        client: SocketAddr,
        now: Instant,
    ) {
        let mut pulled = self.pulled.lock();
        pulled.update(group, topic, queue_id, |at| {
            at.pulled_by(client, offset, now)
        });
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

    /// Answers `UPDATE_CONSUMER_OFFSET` (15) for a client that waits: once the group has applied the offset, or a larger one.
    ///
    /// Java consumers save their progress without waiting for an answer. So a Java client that waits is a tool, and the group gets
    /// the offset that it names, also if that moves the group back. An exception are requests that are marked as a consumer's
    /// progress (see `Dispatch::mark_progress`).
    pub(crate) async fn update_for_sure(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: UpdateConsumerOffsetRequestHeader = header(request)?;
        let (group, topic) = (&header.consumer_group, &header.topic);
        let key = OffsetKey::new(group, topic, header.queue_id);
        let is_tool = request.language == LanguageCode::JAVA
            && request.ext_fields.get(IS_PROGRESS_FIELD).is_none();
        let known = self.known(group, topic, header.queue_id);
        // A reset may end right after it has made `update` ignore the offset, which is then never
        // applied. So this is read before the update, as well as after it.
        let was_overruled = self.is_overruled(&key, header.commit_offset);
        // An offset below the known one moves the group back, which takes a reset. While an older reset is open, a tool's newer
        // offset replaces it, also if it lies ahead.
        if is_tool && (known > Some(header.commit_offset) || was_overruled) {
            self.check(&header)?;
            self.send_to(vec![(key, header.commit_offset)]).await?;
            return Ok(RemotingCommand::success());
        }
        let answer = self.update(request)?;
        let is_foreign = request.ext_fields.get(FOREIGN_FIELD).is_some();
        if is_foreign || was_overruled || self.is_overruled(&key, header.commit_offset) {
            return Ok(answer);
        }
        let applied = self
            .applied(group, topic, header.queue_id, header.commit_offset)
            .await;
        match applied {
            Ok(()) => Ok(answer),
            // The offset may be in the log although this member does not lead any more.
            Err(refusal) if refusal.ask_leader => Err(Refusal {
                ask_leader: true,
                ..Refusal::error("outcome unknown: the leader has changed")
            }),
            Err(refusal) => Err(refusal),
        }
    }

    /// Waits until the group has applied an offset that was saved, or a larger one.
    async fn applied(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        offset: i64,
    ) -> Result<(), Refusal> {
        let mut settled = self.settled.subscribe();
        self.hurry.notify_one();
        let key = OffsetKey::new(group, topic, queue_id);
        let term = self.cx.role().term;
        let applied = async {
            let mut rewound = false;
            loop {
                let (rewinds, stored) = {
                    let pending = self.pending_offsets.lock();
                    (pending.rewinds(&key), self.stored(&key))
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
                    return Err(Refusal::not_leader("this member is no longer the leader"));
                }
            }
        };
        tokio::select! {
            outcome = timeout(SAVED_WITHIN, applied) => outcome.unwrap_or_else(|_elapsed| {
                Err(Refusal::error(format!(
                    "outcome unknown: not acknowledged by a quorum within {} ms",
                    SAVED_WITHIN.as_millis()
                )))
            }),
            loss = self.cx.group.lost() => {
                let name = self.cx.group.name();
                Err(Refusal::error(format!("outcome unknown: group {name} has {loss}")))
            }
        }
    }

    /// Answers `UPDATE_CONSUMER_OFFSET` (15).
    pub(crate) fn update(&self, request: &RemotingCommand) -> Outcome {
        let header: UpdateConsumerOffsetRequestHeader = header(request)?;
        if request.ext_fields.get(FOREIGN_FIELD).is_some() {
            return Ok(RemotingCommand::success());
        }
        self.check(&header)?;
        self.commit(
            &header.consumer_group,
            &header.topic,
            header.queue_id,
            header.commit_offset,
            request.ext_fields.get(REWINDS_FIELD).is_some(),
        )?;
        Ok(RemotingCommand::success())
    }

    /// Whether the group, the queue and the offset in it exist.
    fn check(&self, header: &UpdateConsumerOffsetRequestHeader) -> Result<(), Refusal> {
        let state = self.cx.state();
        if state.group(&header.consumer_group).is_none() {
            let text = format!("Group {} not exist!", header.consumer_group);
            return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
        }
        let Some(topic) = state.topic(&header.topic) else {
            return Err(Refusal::new(
                response::TOPIC_NOT_EXIST,
                format!("Topic {} not exist!", header.topic),
            ));
        };
        let queues = topic.read_queue_nums.max(topic.write_queue_nums);
        // A queue may still be consumed to its end after its topic was given fewer queues. RocketMQ accepts any queue id.
        if !(0..queues).contains(&header.queue_id)
            && state.queue_bounds(&header.topic, header.queue_id).max == 0
        {
            return Err(Refusal::error(format!(
                "queueId = {} is out of range for topic {}: 0 to {}",
                header.queue_id,
                header.topic,
                queues.saturating_sub(1)
            )));
        }
        let max = state.queue_bounds(&header.topic, header.queue_id).max;
        check_range(header.commit_offset, max)
    }

    /// Answers `QUERY_CONSUMER_OFFSET` (14). The caller has confirmed that this member still leads.
    ///
    /// A pending offset could be lost with this member, so the answer waits until the group has applied it.
    pub(crate) async fn query(&self, request: &RemotingCommand) -> Outcome {
        let header: QueryConsumerOffsetRequestHeader = header(request)?;
        let (group, topic) = (&header.consumer_group, &header.topic);
        let key = OffsetKey::new(group, topic, header.queue_id);
        let wants_start = header.set_zero_if_not_found != Some(false);
        if wants_start && self.known(group, topic, header.queue_id).is_none() {
            self.start_if_known(group, topic)?;
        }
        let offset = match self.known(group, topic, header.queue_id) {
            // The offset of an open reset needs no wait: it was applied when the reset began.
            Some(offset) if self.reset_of(&key).is_some() => offset,
            Some(offset) => {
                let saved = self.applied(group, topic, header.queue_id, offset).await;
                match saved {
                    Err(refusal) if !refusal.ask_leader => {
                        return self.query_applied(request, refusal);
                    }
                    saved => saved?,
                }
                offset
            }
            // A new group on a young queue starts at its beginning, whatever its consumers ask for.
            None if wants_start && self.is_young(topic, header.queue_id) => 0,
            None => {
                let text = "Not found, maybe this group consumer boot first";
                return Err(Refusal::new(response::QUERY_NOT_FOUND, text));
            }
        };
        Ok(RemotingCommand::success().with_header(&QueryConsumerOffsetResponseHeader { offset }))
    }

    /// Answers `QUERY_CONSUMER_OFFSET` (14) without a quorum, with the offset that this member has applied. It may be a little old,
    /// so that some messages are consumed again.
    ///
    /// Only for clients that take a refusal for "never consumed", and begin with the whole history or at the end. All others ask
    /// again until the leader answers.
    pub(crate) fn query_applied(&self, request: &RemotingCommand, refusal: Refusal) -> Outcome {
        let asks_again = match request.language {
            LanguageCode::JAVA => request.version >= V5_0_0,
            LanguageCode::CPP | LanguageCode::PYTHON | LanguageCode::GO => false,
            _ => true,
        };
        if asks_again {
            return Err(refusal);
        }
        let header: QueryConsumerOffsetRequestHeader = header(request)?;
        let state = self.cx.state();
        let offset = state.consumer_offset(&header.consumer_group, &header.topic, header.queue_id);
        let offset = offset.ok_or(refusal)?;
        Ok(RemotingCommand::success().with_header(&QueryConsumerOffsetResponseHeader { offset }))
    }

    /// Whether the queue has never had a message, or its first message is still there and recent.
    pub(crate) fn is_young(&self, topic: &str, queue_id: i32) -> bool {
        let store = self.cx.group.store();
        let bounds = store.state.queue_bounds(topic, queue_id);
        if bounds.min > 0 || bounds.max == 0 {
            return bounds.max == 0;
        }
        let first = queues::units(&store.state, topic, queue_id, 0, 1);
        let recent =
            |offset: u64| store.log.end_position().saturating_sub(offset) <= self.cx.recent_bytes;
        first.is_ok_and(|units| {
            units
                .first()
                .is_some_and(|unit| recent(unit.physical_offset))
        })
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
                self.strangers.forget_forks();
                continue;
            }
            self.save_all().await;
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

/// Refuses an offset beyond the end of the queue. As saves never move a group back, the group would skip the messages that arrive
/// next.
fn check_range(offset: i64, max: u64) -> Result<(), Refusal> {
    match u64::try_from(offset) {
        Ok(offset) if offset <= max => Ok(()),
        _ => Err(Refusal::invalid(format!(
            "commitOffset = {offset} is out of range for the queue: 0 to {max}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_offsets_within_the_queue_are_saved() {
        assert_eq!(check_range(0, 0), Ok(()));
        assert_eq!(check_range(7, 7), Ok(()));
        for offset in [8, -1, i64::MIN, i64::MAX] {
            assert_eq!(
                check_range(offset, 7).unwrap_err().code,
                response::INVALID_PARAMETER
            );
        }
    }
}
