//! Where a consumer group starts in a queue: `QUERY_CONSUMER_OFFSET` (14), and its first offsets.
//!
//! A new group chooses that itself, and by default skips the history of an old queue. A group that
//! consumed the topic before the queue existed is not new, however long it was offline since.
//!
//! Invariant: such a group has an offset in the queue before it is told where to start.

use std::collections::BTreeSet;
use std::ops::Range;

use raftmq_positions::{Begin, Start, Wish};
use raftmq_proto::code::response;
use raftmq_proto::command::{OffsetRow, Op, SaveOffsets};
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader};
use raftmq_raft::sim::{Safeguard, skips};
use raftmq_scaling::unread::Unread;
use tokio::time::timeout;

use super::pending_offsets::OffsetKey;
use super::{Offsets, SAVED_WITHIN};
use crate::base::request::{Outcome, Refusal, V5_0_0, header, wire};
use crate::base::tables::Table;
use crate::queues;

/// Key: `topic@group`. A row shows that the group consumes the topic, also without an offset in
/// this broker group. The module `holders` owns the rows.
pub(crate) const KNOWN_CONSUMERS: Table<Unread> = Table::json("unread");

/// Has consumer groups begin new queues at their first message, even if they are offline for long.
pub(crate) fn zero_offsets<'a>(
    topic: &str,
    groups: impl Iterator<Item = &'a String>,
    queues: Range<i32>,
) -> Op {
    let row = |group: &String, queue_id| OffsetRow {
        group: group.clone(),
        topic: topic.to_owned(),
        queue_id,
        offset: 0,
        reset: false,
    };
    let rows = groups.flat_map(|group| queues.clone().map(move |id| row(group, id)));
    Op::SaveOffsets(SaveOffsets {
        rows: rows.collect(),
    })
}

impl Offsets {
    /// Gives a topic's consumer groups an offset in the queues that it is about to gain.
    ///
    /// The queues are added only after this has succeeded. So no crash leaves a queue without the
    /// offsets, and an offset without its queue has no effect.
    pub(crate) async fn prepare_queues(
        &self,
        topic: &str,
        queue_ids: &Range<i32>,
    ) -> Result<(), Refusal> {
        let state = self.cx.state();
        if queue_ids.is_empty() || skips(Safeguard::KnownStarts) {
            return Ok(());
        }
        // The resets come first, as one that ends leaves an offset.
        let group_of = |key: &OffsetKey| (*key.topic == *topic).then(|| key.group.clone());
        let mut groups = BTreeSet::from_iter(self.resets.rows.lock().keys().filter_map(group_of));
        groups.extend(state.groups_of_topic(topic));
        for group in &groups {
            self.start_at_min(group, topic, queue_ids.clone())?;
        }
        let is_saved = |group: &str| {
            let mut ids = (queue_ids.clone()).filter(|id| !self.is_reset(group, topic, *id));
            ids.all(|id| state.consumer_offset(group, topic, id).is_some())
        };
        let mut settled = self.settled.subscribe();
        self.hurry.notify_one();
        let saved = settled.wait_for(|()| groups.iter().all(|group| is_saved(group)));
        match timeout(SAVED_WITHIN, saved).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Refusal::busy(format!(
                "the offsets of topic {topic} in its new queues are not saved yet; no topic was \
                 changed, try again"
            ))),
        }
    }

    /// Has a consumer group start at the minimum of each of these queues in which it has no offset.
    fn start_at_min(&self, group: &str, topic: &str, queue_ids: Range<i32>) -> Result<(), Refusal> {
        let state = self.cx.state();
        let mut missing = queue_ids.filter(|id| self.known(group, topic, *id).is_none());
        missing.try_for_each(|id| {
            let min = queues::bounds(state, topic, id).min;
            if min > 0 {
                raftmq_remoting::log_limited!(
                    warn,
                    group,
                    topic,
                    queue_id = id,
                    min,
                    "a consumer group has no offset in this queue, and starts after removed messages"
                );
            }
            self.save(group, topic, id, wire(min))
        })
    }

    /// Decides where a consumer starts. A group that is known to consume the topic gets a pending
    /// offset in all queues that lack one.
    pub(crate) fn start(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        wish: Wish,
    ) -> Result<Begin, Refusal> {
        let (state, committed) = (self.cx.state(), self.known(group, topic, queue_id));
        let queue_ids = 0..state.topic(topic).map_or(0, |it| it.read_queue_nums);
        let bounds = queues::bounds(state, topic, queue_id);
        // A deletion leaves resets without offsets, and the new topic may have more queues.
        let was_deleted =
            self.is_reset(group, topic, 0) && state.consumer_offset(group, topic, 0).is_none();
        let begin = raftmq_positions::start(&Start {
            wish,
            committed,
            is_known: queue_ids.contains(&queue_id)
                && (was_deleted || KNOWN_CONSUMERS.has(state, &format!("{topic}@{group}"))),
            // This may read the disk, and a committed offset takes precedence anyway.
            is_young: committed.is_none() && self.is_young(topic, queue_id),
            min: wire(bounds.min),
            max: wire(bounds.max),
        });
        match begin {
            Begin::Known(_) => self.start_at_min(group, topic, queue_ids)?,
            _ if was_deleted && queue_id == 0 => self.start_at_min(group, topic, queue_ids)?,
            Begin::New(at @ 1..) => {
                self.note_skip(OffsetKey::new(group, topic, queue_id), None, at)
            }
            _ => {}
        }
        Ok(begin)
    }

    /// Responds to `QUERY_CONSUMER_OFFSET` (14). The caller has confirmed that this member leads.
    pub(crate) async fn query(&self, request: &RemotingCommand) -> Outcome {
        let header: QueryConsumerOffsetRequestHeader = header(request)?;
        let key = OffsetKey::new(&header.consumer_group, &header.topic, header.queue_id);
        let wish = match header.set_zero_if_not_found {
            Some(false) => Wish::Committed,
            _ => Wish::Unstated,
        };
        let offset = match self.start(&key.group, &key.topic, key.queue_id, wish)? {
            Begin::ClientChooses => {
                let text = "Not found, maybe this group consumer boot first";
                return Err(Refusal::new(response::QUERY_NOT_FOUND, text));
            }
            Begin::New(offset) => offset,
            // The offset of an open reset was applied when the reset began.
            Begin::Committed(offset) if self.resets.tell(&key) => offset,
            // A pending offset could be lost with this member.
            Begin::Committed(offset) | Begin::Known(offset) => match self
                .applied(&key, offset)
                .await
            {
                Err(refusal) if !refusal.ask_leader => return self.query_applied(request, refusal),
                applied => applied.map(|()| offset)?,
            },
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
    fn is_young(&self, topic: &str, queue_id: i32) -> bool {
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
}
