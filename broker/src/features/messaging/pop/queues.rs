//! Keeps a subscription's cursors in line with the group's offsets, resets and the log's start.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use bytes::Bytes;
use raftmq_pop::rows::{self, RETRY_QUEUES};
use raftmq_pop::{Now, Source, Subscription};
use raftmq_positions::{Begin, Wish};
use raftmq_proto::body::{PopLag, TopicConfig};
use raftmq_proto::table;
use raftmq_remoting::log_limited;

use super::job::Poll;
use super::owner::Owner;
use super::source::Stored;
use crate::base::request::Refusal;
use crate::queues;

/// Bytes of records in the response to a peek. The first message always passes.
const PEEK_BYTES_MAX: usize = 1024 * 1024;

impl Owner {
    /// The group's offset in a queue, if it has one.
    fn saved(&self, queue: i32) -> Option<u64> {
        let offsets = &self.pops.offsets;
        let known = |topic: &str, id| offsets.known(&self.group, topic, id);
        u64::try_from(self.stored().with(queue, known)?).ok()
    }

    /// Gives a cursor to each queue of a poll that has none.
    pub(super) fn start_queues(
        &mut self,
        core: &mut Subscription,
        topic: &TopicConfig,
        poll: &Poll,
    ) -> Result<(), Refusal> {
        let wanted = (topic.read_queue_nums, poll.is_from_front);
        if self
            .started
            .is_some_and(|it| it.0 == wanted.0 && it.1 >= wanted.1)
        {
            return Ok(());
        }
        let (offsets, stored) = (&self.pops.offsets, self.stored());
        // A queue that was added later has only messages that the group has not seen.
        let from_min = poll.starts_at_min || core.queue_ids().next().is_some();
        for id in (0..topic.read_queue_nums).chain(self.retry_queues(poll.is_from_front)) {
            if core.cursor(id).is_some() {
                continue;
            }
            let (min, max) = stored.bounds(id);
            let wish = match from_min || id >= RETRY_QUEUES {
                true => Wish::First,
                false => Wish::Last,
            };
            let start =
                match stored.with(id, |topic, id| offsets.start(&self.group, topic, id, wish))? {
                    Begin::Committed(at) | Begin::Known(at) | Begin::New(at) => {
                        at.unsigned_abs().clamp(min, max)
                    }
                    Begin::ClientChooses => min,
                };
            if id < RETRY_QUEUES {
                // This also applies the limit on offsets to cursors.
                offsets.save(&self.group, &self.topic, id, start.cast_signed())?;
                offsets.follow_reset(&self.group, &self.topic, id);
            }
            core.start(id, start);
        }
        self.started = Some(wanted);
        Ok(())
    }

    /// The queues in which retries wait that POP has not made.
    fn retry_queues(&self, is_from_front: bool) -> Vec<i32> {
        let (state, mut ids) = (self.pops.cx.state(), Vec::new());
        for (nth, topic) in (1..).zip(rows::retry_topics(&self.group, &self.topic)) {
            if let Some(config) = state.topic(&topic)
                && (nth > 1 || is_from_front)
                && topic != *self.topic
            {
                ids.extend((0..config.read_queue_nums).map(|id| nth * RETRY_QUEUES + id));
            }
        }
        ids
    }

    /// Forgets the queues whose cursor rows a reset or a deletion has removed.
    pub(super) fn drop_deleted(&mut self, core: &mut Subscription) -> Result<(), Refusal> {
        let prefix = rows::prefix(&self.group, &self.topic);
        for id in core.queue_ids().collect::<Vec<_>>() {
            let key = rows::cursor_key(&prefix, id);
            let row = self.pops.cx.state().row(table::POP_CURSORS, &key);
            if row?.is_none() {
                core.forget(id);
            }
        }
        Ok(())
    }

    /// Closes what was trimmed, or consumed by the group's pulling consumers.
    pub(super) fn follow_others(&mut self, core: &mut Subscription) {
        self.started = None;
        self.reported.clear();
        let (group, topic, state) = (&*self.group, &*self.topic, self.pops.cx.state());
        let open = core.progress().filter(|it| it.1.open > 0);
        let oldest_open: BTreeMap<_, _> = open.map(|(id, it)| (id, it.offset)).collect();
        for id in core.queue_ids().collect::<Vec<_>>() {
            let (min, max) = self.stored().bounds(id);
            let offsets = &self.pops.offsets;
            offsets.follow_reset(&self.group, &self.topic, id);
            core.skip_to(id, self.saved(id).unwrap_or(0).min(max));
            let mut count = core.skip_to(id, min);
            // An open message may also be in a gap between the archive's chunks.
            if let Some(offset) = oldest_open.get(&id).filter(|_| state.has_archive()) {
                let next = |it: &str, id| queues::next_stored(state, it, id, *offset);
                count += core.skip_to(id, self.stored().with(id, next));
            }
            if count > 0 {
                self.pops.counts.trimmed.fetch_add(count as u64, Relaxed);
                log_limited!(
                    warn,
                    group,
                    topic,
                    count,
                    "retention deleted unacknowledged messages"
                );
            }
        }
    }

    /// Tells `Offsets` and the metrics how far the applied rows have come.
    pub(super) fn report(&mut self, core: &Subscription) {
        let (mut open, mut acked) = (0, 0);
        let offsets = &self.pops.offsets;
        for (id, progress) in core.progress() {
            let (offset, cursor) = (progress.offset, progress.cursor);
            open += progress.open - progress.waiting;
            if id < RETRY_QUEUES {
                acked += cursor - offset - progress.open as u64;
            }
            // The first retry topic is shared by the group's topics, so one cannot speak for it.
            if id / RETRY_QUEUES != 1
                && self.reported.insert(id, (offset, cursor)) != Some((offset, cursor))
            {
                if id < RETRY_QUEUES {
                    offsets.note_next(&self.group, &self.topic, id, cursor.cast_signed());
                }
                let save =
                    |topic: &str, id| offsets.save(&self.group, topic, id, offset.cast_signed());
                // The rows decide. The next refresh saves the offset again.
                drop(self.stored().with(id, save));
            }
        }
        self.mailbox.open.store(open as u64, Relaxed);
        self.mailbox.acked_ahead.store(acked, Relaxed);
    }

    /// Whether nothing is left that only a later attempt would complete, such as a rejected offset
    /// or a message that a poll could not get. Publishes which trim would change that.
    pub(super) fn is_settled(&self, core: &Subscription, now: Now) -> bool {
        let (stored, has_polls) = (self.stored(), !self.held.is_empty());
        let mut oldest = u64::MAX;
        for (id, progress) in core.progress() {
            let is_unsaved =
                id / RETRY_QUEUES != 1 && self.saved(id).unwrap_or(0) < progress.offset;
            if is_unsaved || has_polls && progress.cursor < stored.bounds(id).1 {
                return false;
            }
            if progress.open > 0 {
                oldest = oldest.min(stored.position(id, progress.offset).unwrap_or(0));
            }
        }
        // Before the log's start is read: a later trim then marks the mailbox.
        self.mailbox.oldest_position.store(oldest, SeqCst);
        oldest >= stored.state.log_start() && !(has_polls && core.has_due(now))
    }

    /// The next messages of one queue or of all, and how many there are in all.
    pub(super) fn peek(&self, core: &Subscription, queue: i32, count: usize) -> (Vec<Bytes>, u64) {
        let topic = self.pops.cx.state().topic(&self.topic);
        let ids = 0..topic.map_or(0, |topic| topic.read_queue_nums);
        let mut stored: Stored<'_> = self.stored();
        let (mut records, mut bytes, mut rest) = (Vec::new(), 0, 0);
        for id in ids.filter(|id| queue < 0 || queue == *id) {
            let (min, max) = stored.bounds(id);
            let from = core.cursor(id).or_else(|| self.saved(id));
            let from = from.unwrap_or(min).max(min);
            rest += max.saturating_sub(from);
            if records.len() < count {
                for message in stored.scan(id, from, count - records.len()).messages {
                    bytes += message.record.len();
                    if bytes <= PEEK_BYTES_MAX || records.is_empty() {
                        records.push(message.record);
                    }
                }
            }
        }
        (records, rest)
    }

    pub(super) fn lag(&self, core: &Subscription) -> PopLag {
        let (stored, mut lag, mut oldest) = (self.stored(), PopLag::default(), Vec::new());
        for (id, progress) in core.progress() {
            let (min, max) = stored.bounds(id);
            lag.open += (progress.open - progress.waiting) as u64;
            lag.ready += progress.waiting as u64;
            if id < RETRY_QUEUES {
                lag.ready += max.saturating_sub(progress.cursor.max(min));
                let first = progress.offset.max(min);
                oldest.extend(queues::store_time_at(stored.state, &self.topic, id, first));
            }
        }
        lag.oldest_timestamp = oldest.into_iter().min().unwrap_or(0);
        lag
    }
}
