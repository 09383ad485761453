//! Where a consumer group starts in a queue in which it has no offset.
//!
//! A new group chooses that itself, and by default skips the history of an old queue. A group that
//! consumed the topic before the queue existed is not new, however long it was offline since.
//!
//! Invariant: such a group has an offset in the queue before it is told where to start.

use std::ops::Range;

use super::Offsets;
use crate::base::request::{Refusal, wire};

/// Key: `topic@group`. A row shows that the group consumes the topic, also without an offset in
/// this broker group. The module `holders` owns the rows.
pub(crate) const KNOWN_CONSUMERS: &str = "unread";

impl Offsets {
    /// Has a consumer group start at the minimum of each of these queues in which it has no offset.
    pub(crate) fn start_at_min(
        &self,
        group: &str,
        topic: &str,
        queue_ids: Range<i32>,
    ) -> Result<(), Refusal> {
        let state = &self.group.store().state;
        let mut missing = queue_ids.filter(|id| self.known(group, topic, *id).is_none());
        missing.try_for_each(|id| {
            let min = crate::queues::bounds(state, topic, id).min;
            self.save(group, topic, id, wire(min))
        })
    }

    /// The same for all queues of a topic, if the consumer group is known to consume it.
    pub(crate) fn start_if_known(&self, group: &str, topic: &str) -> Result<(), Refusal> {
        let state = &self.group.store().state;
        let row = state.kv(KNOWN_CONSUMERS, &format!("{topic}@{group}"));
        match row.and_then(|_| state.topic(topic)) {
            Some(config) => self.start_at_min(group, topic, 0..config.read_queue_nums),
            None => Ok(()),
        }
    }
}
