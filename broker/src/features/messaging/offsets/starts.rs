//! Where a consumer group starts in a queue in which it has no offset.
//!
//! A new group chooses that itself, and by default skips the history of an old queue. A group that
//! consumed the topic before the queue existed is not new, however long it was offline since.
//!
//! Invariant: such a group has an offset in the queue before it is told where to start.

use std::ops::Range;

use raftmq_raft::sim::{Safeguard, skips};
use tokio::time::timeout;

use super::{Offsets, SAVED_WITHIN};
use crate::base::request::{Refusal, wire};

/// Key: `topic@group`. A row shows that the group consumes the topic, also without an offset in
/// this broker group. The module `holders` owns the rows.
pub(crate) const KNOWN_CONSUMERS: &str = "unread";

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
        let groups = state.groups_of_topic(topic);
        for group in &groups {
            self.start_at_min(group, topic, queue_ids.clone())?;
        }
        let is_saved = |group: &str| {
            let mut ids = queue_ids.clone();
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
            let min = crate::queues::bounds(state, topic, id).min;
            self.save(group, topic, id, wire(min))
        })
    }

    /// Does the same for all queues of a topic, if the consumer group is known to consume it.
    pub(crate) fn start_if_known(&self, group: &str, topic: &str) -> Result<(), Refusal> {
        let state = self.cx.state();
        let row = state.kv(KNOWN_CONSUMERS, &format!("{topic}@{group}"));
        match row.and_then(|_| state.topic(topic)) {
            Some(config) => self.start_at_min(group, topic, 0..config.read_queue_nums),
            None => Ok(()),
        }
    }
}
