//! Resets the offsets of a consumer group, back or forward (requests 222, 314, and 15 from a tool).
//!
//! The group's consumers go on consuming meanwhile, and save their old positions. So each queue has a row in [`table::RESETS`] until a
//! consumer pulls at the new offset: the reset is open. While it is, the new offset counts as the group's, whatever consumers save, and
//! a pull at any other offset is answered with the new one. The rows go through the log, so the next leader knows them too. RocketMQ:
//! `resetOffsetTable` of `ConsumerOffsetManager`, which is lost in a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use raftmq_positions::{PullDuringReset, Reason, ResetStage, SWEEP_PERIOD};
use raftmq_proto::body::{MessageQueue, ResetOffsetBody};
use raftmq_proto::code::response;
use raftmq_proto::command::{Op, SaveOffsets, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{CloneGroupOffsetRequestHeader, ResetOffsetRequestHeader};
use raftmq_proto::lite::bound_topic;
use raftmq_proto::table;
use raftmq_raft::ProposeError;
use raftmq_remoting::log_limited;
use raftmq_store::state::Boundary;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::pending_offsets::{self, OffsetKey};
use super::usage::MeteredMap;
use super::{Offsets, broadcast};
use crate::base::limits;
use crate::base::request::{Outcome, PendingRequest, Refusal, header, json_response, wire};
use crate::base::runtime::spawn;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::metadata_writer::propose_in_term;
use crate::queues::{self};

/// Queues whose offsets are searched concurrently: each may need a request to the archive.
const QUEUES_AT_ONCE: usize = 16;

/// How long a change may take.
const DONE_WITHIN: Duration = Duration::from_secs(4);
/// Where consumers also pull from followers, the leader does not see how far they have come since a reset. After so long it takes what they
/// save for their new position.
const OLD_POSITIONS_FOR: Duration = Duration::from_secs(60);
/// How many rows one entry deletes: with the longest names they fit the smallest segment.
pub(super) const DELETES_PER_ENTRY: usize = 2048;
/// The timestamp in request 222 that stands for the end of the queue.
const AT_THE_END: i64 = -1;

impl Offsets {
    /// How far a group has come with a reset. One that it has caught up with is forgotten.
    pub(super) fn reset_stage(&self, key: &OffsetKey) -> ResetStage {
        if self.resets.get(key).is_some() {
            return ResetStage::Open;
        }
        let Some(old) = self.resets.old_position(key) else {
            return ResetStage::None;
        };
        match self.pulled(&key.group, &key.topic, key.queue_id) {
            Some(pulled) if pulled < old => ResetStage::Rereading(pulled),
            _ => {
                self.resets.forget_old_position(key);
                ResetStage::None
            }
        }
    }

    /// The offset of an open reset, as a follower knows it.
    pub(super) fn replicated_reset(&self, key: &OffsetKey) -> Option<(i64, Reason)> {
        let row = row_key(key);
        let value = self.cx.state().row(table::RESETS, &row).ok()??;
        Some((parse(&row, &value)?.1, Reason::Reset))
    }

    /// Notes a pull on the leader, or a pop if there is no `request`. Returns the open reset, if the
    /// consumer has yet to follow it.
    pub(super) fn pulled_during_reset(
        self: &Arc<Self>,
        key: OffsetKey,
        offset: i64,
        request: Option<&PendingRequest>,
    ) -> Option<(i64, Reason)> {
        self.resets.get(&key)?;
        // Only the reset of a deleted topic has no stored offset. It is for consumers that remember
        // an offset of that topic, unlike an operator's reset, which is for all.
        let reason = (self.stored(&key)).map_or(Reason::TopicDeleted, |_| Reason::Reset);
        let is_exempt = request.is_none_or(|it| {
            reason == Reason::TopicDeleted
                && (offset == 0 || self.has_looked_up(it.client(), &key, offset))
        });
        let arrived = request.map_or_else(Instant::now, PendingRequest::arrived);
        let comes =
            (self.resets.rows.lock().get_mut(&key)?).pulled_from(offset, arrived, is_exempt);
        match comes {
            PullDuringReset::Unaffected => None,
            PullDuringReset::Elsewhere(offset) => Some((offset, reason)),
            PullDuringReset::Ends => {
                let _task = spawn(Arc::clone(self).end_reset(key));
                None
            }
        }
    }

    /// Changes with each reset.
    pub(crate) fn resets(&self) -> watch::Receiver<()> {
        self.resets.told.subscribe()
    }

    /// Whether a group's offset in a queue has an open reset.
    pub(crate) fn is_reset(&self, group: &str, topic: &str, queue_id: i32) -> bool {
        let key = || OffsetKey::new(group, topic, queue_id);
        !self.resets.is_empty() && self.resets.get(&key()).is_some()
    }

    /// Answers `INVOKE_BROKER_TO_RESET_OFFSET` (222).
    pub(crate) async fn reset(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: ResetOffsetRequestHeader = header(request)?;
        let state = self.cx.state();
        let Some(topic) = state.topic(&header.topic) else {
            let text = format!("Topic {} does not exist", header.topic);
            return Err(Refusal::new(response::TOPIC_NOT_EXIST, text));
        };
        let Some(group) = state.group(&header.group) else {
            let text = format!("Group {} does not exist", header.group);
            return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
        };
        if bound_topic(&group) == Some(&header.topic) {
            return Err(Refusal::invalid(format!(
                "group {} has an offset per lite topic, and these cannot be reset: subscribe with \
                 an offset option, or delete and recreate the group to discard all of them",
                header.group
            )));
        }
        let queues = match header.queue_id {
            ..0 => 0..topic.read_queue_nums,
            one if one < topic.read_queue_nums => one..one + 1,
            none => {
                return Err(Refusal::invalid(format!(
                    "queueId = {none} is out of range for topic {}: 0 to {}",
                    header.topic,
                    topic.read_queue_nums - 1
                )));
            }
        };
        let mut offsets = Vec::new();
        let meant = queues.clone().map(|id| self.offset_meant(&header, id));
        let mut meant = stream::iter(meant)
            .buffered(QUEUES_AT_ONCE)
            .zip(stream::iter(queues));
        while let Some((offset, queue_id)) = meant.next().await {
            offsets.push((
                OffsetKey::new(&header.group, &header.topic, queue_id),
                offset?,
            ));
        }
        let body = ResetOffsetBody {
            offset_table: offsets
                .iter()
                .map(|(key, offset)| {
                    let queue = MessageQueue::new(&*key.topic, &self.cx.names.broker, key.queue_id);
                    (queue, *offset)
                })
                .collect::<BTreeMap<_, _>>(),
        };
        match &broadcast::consumers(&self.clients, &header.group)?[..] {
            [] => self.send_to(offsets).await?,
            consumers => broadcast::notify(consumers, &header, body.to_json())?,
        }
        json_response(&body)
    }

    /// The offset of a queue that a request for a reset asks for.
    async fn offset_meant(
        &self,
        header: &ResetOffsetRequestHeader,
        queue_id: i32,
    ) -> Result<i64, Refusal> {
        let state = self.cx.state();
        let bounds = queues::bounds(state, &header.topic, queue_id);
        let (min, max) = (wire(bounds.min), wire(bounds.max));
        // The request names either an offset in one queue, or a time.
        if let Some(offset) = header
            .offset
            .filter(|offset| header.queue_id >= 0 && *offset != -1)
        {
            return match (min..=max).contains(&offset) {
                true => Ok(offset),
                false => Err(Refusal::error(format!(
                    "Target offset {offset} not in consume queue range [{min}-{max}]"
                ))),
            };
        }
        let at_time = match header.timestamp {
            AT_THE_END => max,
            time => {
                let offset = self
                    .cx
                    .history
                    .search(&header.topic, queue_id, time, Boundary::Lower);
                wire(offset.await?)
            }
        };
        let known = self.known(&header.group, &header.topic, queue_id);
        Ok(match known {
            // Unless the reset is forced, a time moves a group back only.
            Some(known) if !header.is_force => at_time.min(known),
            _ => at_time,
        })
    }

    /// Answers `CLONE_GROUP_OFFSET` (314).
    pub(crate) async fn clone_group(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: CloneGroupOffsetRequestHeader = header(request)?;
        let state = self.cx.state();
        for group in [&header.src_group, &header.dest_group] {
            if state.group(group).is_none() {
                let text = format!("Group {group} does not exist");
                return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
            }
        }
        let only = header.topic.as_deref().filter(|topic| !topic.is_empty());
        let mut offsets = Vec::new();
        for topic in self.topics_of(&header.src_group) {
            let Some(config) = state.topic(&topic) else {
                continue;
            };
            if only.is_some_and(|only| only != topic) {
                continue;
            }
            offsets.extend((0..config.read_queue_nums).filter_map(|queue_id| {
                let offset = self.known(&header.src_group, &topic, queue_id)?;
                Some((OffsetKey::new(&header.dest_group, &topic, queue_id), offset))
            }));
        }
        self.send_to(offsets).await?;
        Ok(RemotingCommand::success())
    }

    /// Resets groups to these offsets, unless a deletion comes first. Returns once that is applied.
    pub(super) async fn send_to(
        self: &Arc<Self>,
        offsets: Vec<(OffsetKey, i64)>,
    ) -> Result<(), Refusal> {
        self.exclusively(|this, term| async move {
            let end = |key: &OffsetKey| this.cx.state().next_offset(&key.topic, key.queue_id);
            if let Some((key, at)) = offsets.iter().find(|(key, at)| *at > wire(end(key))) {
                let text = format!("topic {} has no offset {at}; it may be deleted", key.topic);
                return Err(Refusal::invalid(text));
            }
            this.open_resets(term, offsets).await
        })
        .await
    }

    /// Runs a change while no other reset, deletion or offset batch is in flight. The change gets
    /// the term in which it reads the state, and must propose in that term only.
    pub(super) async fn exclusively<F>(
        self: &Arc<Self>,
        change: impl FnOnce(Arc<Self>, u64) -> F + Send + 'static,
    ) -> Result<(), Refusal>
    where
        F: Future<Output = Result<(), Refusal>> + Send,
    {
        let writing = Arc::clone(&self.resets.writing).lock_owned();
        let writing = timeout(DONE_WITHIN, writing).await.map_err(|_elapsed| {
            Refusal::busy("another offset reset is in progress; nothing was done, try again")
        })?;
        let (tell, outcome) = oneshot::channel();
        let this = Arc::clone(self);
        // A task of its own, as the rows may be applied after the request has given up waiting.
        let _task = spawn(async move {
            let _one_at_a_time = writing;
            let _committing = this.committing.lock().await;
            let _no_pop = this.cursors.write().await;
            let role = this.cx.role();
            let outcome = match role.serving {
                true => Ok(change(Arc::clone(&this), role.term).await),
                false => Err(ProposeError::NotLeader { leader: None }),
            };
            this.cursor_deletions.send_replace(());
            drop(tell.send(outcome));
        });
        self.cx.group.outcome(outcome, DONE_WITHIN).await?
    }

    /// Writes the rows and the offsets of new resets in one entry, and redirects the consumers.
    pub(super) async fn open_resets(
        &self,
        term: u64,
        offsets: Vec<(OffsetKey, i64)>,
    ) -> Result<(), Refusal> {
        if offsets.is_empty() {
            return Ok(());
        }
        let mut ops = Vec::from_iter(self.put_rows(&offsets)?);
        ops.push(overwrite(&offsets));
        let keys: BTreeSet<_> = offsets.iter().map(|(key, _)| key).collect();
        for group in keys.iter().map(|key| &*key.group).collect::<BTreeSet<_>>() {
            let is_reset = |group: &str, _: &str, (topic, id): (String, i32)| {
                keys.contains(&OffsetKey::new(group, &topic, id))
            };
            let prefix = [group.as_bytes(), &[0]].concat();
            ops.extend(self.delete_pop_rows(table::POP_CURSORS, &prefix, is_reset)?);
        }
        let stored: Vec<_> = offsets.iter().map(|(key, _)| self.stored(key)).collect();
        let new = offsets.iter().zip(&stored).filter(|(_, at)| at.is_none());
        let new = new.map(|((key, _), _)| key.usage()).sum();
        self.admit(&self.pending_offsets.lock(), new)?;
        self.propose(term, ops).await?;
        self.announce(
            offsets
                .into_iter()
                .zip(stored)
                .map(|((key, offset), stored)| {
                    log_limited!(
                        info,
                        group = %key.group,
                        topic = %key.topic,
                        queue_id = key.queue_id,
                        offset,
                        "resetting a consumer offset"
                    );
                    let before = self.pending_offsets.lock().get(&key).max(stored);
                    self.note_skip(key.clone(), before.or(Some(0)), offset);
                    (key, offset, before)
                }),
        );
        self.save_skips().await;
        Ok(())
    }

    /// Puts applied resets into effect. Each comes with its new and its previous offset.
    pub(super) fn announce(&self, resets: impl Iterator<Item = (OffsetKey, i64, Option<i64>)>) {
        for (key, offset, before) in resets {
            // What was delivered before is no longer in flight, also if no consumer ever returns.
            if self.pulled(&key.group, &key.topic, key.queue_id).is_some() {
                self.note_next(&key.group, &key.topic, key.queue_id, offset);
            }
            self.resets.put(key, offset, before);
        }
        self.forget(|key| self.resets.get(key).is_some());
        self.resets.told.send_replace(());
    }

    /// The operation that stores the rows of new resets, if they are within the limit.
    pub(super) fn put_rows(&self, offsets: &[(OffsetKey, i64)]) -> Result<Option<Op>, Refusal> {
        let rows = self.resets.rows.lock();
        let new = offsets.iter().filter(|(key, _)| !rows.contains_key(key));
        limits::RESETS.grow(rows.used(), new.map(|(key, _)| key.usage()).sum())?;
        drop(rows);
        let now = self.cx.now_ms();
        Ok(self.write_rows(offsets.iter().map(|(key, offset)| {
            let value = [offset.to_be_bytes(), now.to_be_bytes()].concat();
            Write::put(table::RESETS, row_key(key), value)
        })))
    }

    /// The operation that deletes rows.
    pub(super) fn delete_rows(&self, keys: impl IntoIterator<Item = Vec<u8>>) -> Option<Op> {
        self.write_rows(
            keys.into_iter()
                .map(|key| Write::delete(table::RESETS, key)),
        )
    }

    /// `None` at feature level 1, which has no rows: only this leader knows the resets then.
    pub(super) fn write_rows(&self, writes: impl Iterator<Item = Write>) -> Option<Op> {
        let writes: Vec<_> = writes.collect();
        let has_rows = self.cx.state().feature_level() >= table::FEATURE_LEVEL_STEPS;
        (has_rows && !writes.is_empty()).then_some(Op::Step(Step { records: 0, writes }))
    }

    pub(super) async fn propose(&self, term: u64, ops: Vec<Op>) -> Result<(), ProposeError> {
        propose_in_term(&self.cx.group, term, ops).await
    }

    /// Ends a reset: a consumer has pulled at the new offset, or ignores it. From now on consumers'
    /// commits count again. Resets end in batches, or thousands of queues would keep the next reset
    /// or deletion waiting for as many entries.
    pub(super) async fn end_reset(self: Arc<Self>, key: OffsetKey) {
        let _one_at_a_time = self.resets.writing.lock().await;
        let term = self.cx.role().term;
        // A newer reset may have taken the place of the one that was to end.
        let ending = self.resets.ending(&key);
        if ending.is_empty() {
            return;
        }
        let mut ops = Vec::from_iter(self.delete_rows(ending.iter().map(|(key, _)| row_key(key))));
        let mut offsets = Vec::new();
        for (key, reset) in ending.iter().filter(|(_, reset)| reset.came) {
            (self.pulled.lock()).update(&key.group, &key.topic, key.queue_id, |at| {
                at.floor = reset.offset;
            });
            // A deleted topic has no offsets, and a new leader may accept a commit before it has
            // loaded the resets.
            let stored = self.stored(key);
            if stored != Some(reset.offset) {
                offsets.push((key.clone(), reset.offset));
            }
            if stored.is_none() {
                self.quota.lock().charge(key.usage());
            }
        }
        ops.extend((!offsets.is_empty()).then(|| overwrite(&offsets)));
        let outcome = self.propose(term, ops).await;
        if let Err(error) = &outcome {
            tracing::debug!(%error, "cannot complete an offset reset; retrying at the next pull");
        }
        let mut rewound = Vec::new();
        self.resets.change(|rows| {
            for (key, ended) in ending {
                match rows.get_mut(&key) {
                    Some(reset) if outcome.is_err() => reset.is_ending = false,
                    Some(reset) if ended.came && ended.before > Some(ended.offset) => {
                        reset.is_over = true;
                        rewound.push(key);
                    }
                    _ => rows.remove(&key),
                }
            }
        });
        if self.cx.config.pull.get().follower_reads && !rewound.is_empty() {
            // A strong reference would keep the store from being opened again after this member
            // has stopped.
            let this = Arc::downgrade(&self);
            let _task = spawn(async move {
                tokio::time::sleep(OLD_POSITIONS_FOR).await;
                if let Some(this) = this.upgrade() {
                    for key in &rewound {
                        this.resets.forget_old_position(key);
                    }
                }
            });
        }
    }

    /// Drops what this member learnt after its last leadership had ended: a reset under way then was still noted, and may have ended
    /// under another leader.
    async fn forget_earlier_leadership(&self) {
        let _one_at_a_time = self.resets.writing.lock().await;
        self.resets.change(MeteredMap::clear);
    }

    /// Takes over the open resets of earlier leaders, and ends those that are too old.
    async fn take_resets(&self) {
        let _one_at_a_time = self.resets.writing.lock().await;
        let term = self.cx.role().term;
        let old = self.read_resets();
        // Resets that have ended have no row, and neither have those of feature level 1.
        let now = Instant::now();
        self.resets
            .change(|rows| rows.retain(|_, reset| !reset.is_expired(0, now)));
        if !self.resets.is_empty() {
            // Consumers pull from a new leader at once. A pull that is held since before the resets were known ends now.
            self.resets.told.send_replace(());
        }
        for chunk in old.chunks(DELETES_PER_ENTRY) {
            let ops = Vec::from_iter(self.delete_rows(chunk.to_vec()));
            if self.propose(term, ops).await.is_err() {
                return;
            }
            self.resets.change(|rows| {
                for key in chunk.iter().filter_map(|row| parse_key(row)) {
                    rows.remove(&key);
                }
            });
        }
    }

    /// Takes over the resets that are young enough, and returns the keys of all other rows.
    fn read_resets(&self) -> Vec<Vec<u8>> {
        let mut old = Vec::new();
        for row in self.cx.state().scan(table::RESETS, &[]) {
            let (row, value) = match row {
                Ok(row) => row,
                Err(error) => {
                    tracing::warn!(%error, "cannot read the pending offset resets");
                    return old;
                }
            };
            match parse(&row, &value) {
                Some((key, offset, _)) if self.resets.get(&key).is_none() => {
                    self.resets.put(key, offset, None);
                }
                Some((key, _, since)) => {
                    let (age_ms, now) = (self.cx.now_ms().saturating_sub(since), Instant::now());
                    let reset = self.resets.rows.lock().get(&key).copied();
                    if reset.is_some_and(|reset| reset.is_expired(age_ms, now)) {
                        old.push(row);
                    }
                }
                None => old.push(row),
            }
        }
        old
    }
}

impl LeaderService for Offsets {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _forgotten_at_the_end = Leading(Arc::clone(&self));
            self.forget_earlier_leadership().await;
            let sweep = async {
                loop {
                    self.take_resets().await;
                    tokio::time::sleep(SWEEP_PERIOD).await;
                }
            };
            tokio::join!(sweep, self.record_visits(leadership.term()));
        })
    }
}

/// Drops this member's knowledge of open resets when its leadership ends. The next leader reads the rows.
struct Leading(Arc<Offsets>);

impl Drop for Leading {
    fn drop(&mut self) {
        self.0.resets.change(MeteredMap::clear);
    }
}

/// The operation that sets offsets, even if they move a group back.
fn overwrite(offsets: &[(OffsetKey, i64)]) -> Op {
    Op::SaveOffsets(SaveOffsets {
        rows: pending_offsets::rows(offsets, true),
    })
}

/// Group, topic and queue id with zero bytes between them: neither name can contain one.
pub(super) fn row_key(key: &OffsetKey) -> Vec<u8> {
    let queue_id = key.queue_id.to_be_bytes();
    [key.group.as_bytes(), key.topic.as_bytes(), &queue_id].join(&0)
}

fn parse_key(row: &[u8]) -> Option<OffsetKey> {
    let mut parts = row.splitn(3, |byte| *byte == 0);
    let mut name = || std::str::from_utf8(parts.next()?).ok();
    let (group, topic) = (name()?, name()?);
    let queue_id = i32::from_be_bytes(parts.next()?.try_into().ok()?);
    Some(OffsetKey::new(group, topic, queue_id))
}

/// The group and queue of a row, the new offset, and when the reset began (ms since 1970).
fn parse(row: &[u8], value: &[u8]) -> Option<(OffsetKey, i64, i64)> {
    let (offset, since) = value.split_first_chunk()?;
    let since = since.first_chunk()?;
    Some((
        parse_key(row)?,
        i64::from_be_bytes(*offset),
        i64::from_be_bytes(*since),
    ))
}

#[cfg(test)]
mod tests {
    use raftmq_proto::code::request;
    use raftmq_proto::header::{IS_PROGRESS_FIELD, UpdateConsumerOffsetRequestHeader};

    use super::*;
    use crate::features::messaging::pull::tests::{Member, within};

    #[test]
    fn rows_name_their_queue() {
        for queue_id in [0, 7, 256, i32::MAX] {
            let key = OffsetKey::new("%RETRY%g", "topic", queue_id);
            let value = [5i64.to_be_bytes(), 9i64.to_be_bytes()].concat();
            assert_eq!(parse(&row_key(&key), &value), Some((key, 5, 9)));
        }
        assert_eq!(parse(b"x", &[0; 16]), None);
        assert_eq!(parse(&row_key(&OffsetKey::new("g", "t", 1)), &[0; 9]), None);
    }

    /// Some consumers go on saving the position that they had before a reset after they have pulled at the new one.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_reset_is_not_undone_by_the_position_before_it() {
        let member = Member::alone("").await;
        // More than one answer has.
        for _ in 0..40 {
            member.send("T", "").await;
        }
        let key = OffsetKey::new("g", "T", 0);
        let save = async |offset| {
            let header = UpdateConsumerOffsetRequestHeader {
                consumer_group: "g".to_owned(),
                topic: "T".to_owned(),
                queue_id: 0,
                commit_offset: offset,
            };
            let save = RemotingCommand::request(request::UPDATE_CONSUMER_OFFSET);
            let save = save.with_header(&header);
            let answer = member.ask(save.with_field(IS_PROGRESS_FIELD, "true")).await;
            assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
        };
        let saved = || member.group().store().state.consumer_offset("g", "T", 0);
        assert_eq!(member.pull(39).await, response::SUCCESS);
        save(40).await;
        let reset = ResetOffsetRequestHeader {
            group: "g".to_owned(),
            topic: "T".to_owned(),
            queue_id: 0,
            offset: Some(0),
            ..ResetOffsetRequestHeader::default()
        };
        let reset =
            RemotingCommand::request(request::INVOKE_BROKER_TO_RESET_OFFSET).with_header(&reset);
        assert_eq!(member.ask(reset.clone()).await.code, response::SUCCESS);
        assert_eq!(member.pull(40).await, response::PULL_OFFSET_MOVED);
        assert_eq!(member.pull(0).await, response::SUCCESS);
        let is_open = || {
            let row = member
                .group()
                .store()
                .state
                .row(table::RESETS, &row_key(&key));
            row.unwrap().is_some()
        };
        let ended = async {
            while is_open() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        within("end of the reset", ended).await;
        for _ in 0..20 {
            save(40).await;
        }
        assert_eq!(saved(), Some(0));
        save(4).await;
        save(40).await;
        assert_eq!(saved(), Some(4));
        assert_eq!(member.pull(32).await, response::SUCCESS);
        save(40).await;
        assert_eq!(saved(), Some(40));
        // Each of these commits arrives while the end of its reset is being flushed.
        for _ in 0..20 {
            assert_eq!(member.ask(reset.clone()).await.code, response::SUCCESS);
            assert_eq!(member.pull(40).await, response::PULL_OFFSET_MOVED);
            assert_eq!(member.pull(0).await, response::SUCCESS);
            save(4).await;
            assert_eq!(saved(), Some(4));
        }
        member.stop().await;
    }
}
