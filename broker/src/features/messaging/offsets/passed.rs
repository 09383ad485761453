//! What consumers that keep their own offsets have missed. The broker learns where such a consumer
//! stood only when it pulls below a queue's minimum, which may be long after the removal.

use std::collections::HashMap;

use raftmq_proto::message::name;
use raftmq_remoting::log_limited;

use super::Offsets;

/// Pairs of topic and consumer group between two rounds of the count.
const PAIRS_MAX: usize = 10_000;

/// Numbers of messages, by topic and consumer group.
pub(crate) type Passed = HashMap<(String, String), u64>;

impl Offsets {
    /// Notes that the leader moves a consumer from `offset` forward to the minimum `min`.
    pub(crate) fn note_passed(&self, group: &str, topic: &str, offset: i64, min: i64) {
        if min <= offset.max(0) || name::is_system_group(group) {
            return;
        }
        // A new consumer that wants all messages also begins at 0, and has missed nothing.
        if offset <= 0 {
            log_limited!(
                info,
                topic,
                group,
                min,
                "a consumer begins after removed messages"
            );
            return;
        }
        // The count is replicated within a round. The log has it even if this leader dies first.
        log_limited!(
            warn,
            topic,
            group,
            offset,
            min,
            "a consumer has missed removed messages"
        );
        let (mut passed, key) = (self.passed.lock(), (topic.to_owned(), group.to_owned()));
        if passed.len() < PAIRS_MAX || passed.contains_key(&key) {
            let count = passed.entry(key).or_default();
            *count = count.saturating_add(min.abs_diff(offset));
        }
    }

    /// What was noted since the last call.
    pub(crate) fn take_passed(&self) -> Passed {
        std::mem::take(&mut self.passed.lock())
    }

    /// Whether [`take_passed`](Self::take_passed) would return anything.
    pub(crate) fn has_passed(&self) -> bool {
        !self.passed.lock().is_empty()
    }
}
