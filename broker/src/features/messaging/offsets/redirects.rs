//! Logs and counts each redirect of a consumer.
//!
//! It also collects what consumers with their own offsets have missed. The broker learns where such
//! a consumer stood only when it pulls below a queue's minimum, which may be long after the removal.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use raftmq_positions::{Caller, Reason};
use raftmq_remoting::log_limited;

use super::{Offsets, Pulling};

/// Pairs of topic and consumer group between two rounds of the count.
const PAIRS_MAX: usize = 10_000;

/// Numbers of messages, by topic and consumer group.
pub(crate) type Passed = HashMap<(String, String), u64>;

#[derive(Default)]
pub(super) struct Redirects {
    /// By [`Reason`].
    counts: [AtomicU64; Reason::NAMES.len()],
    passed: Mutex<Passed>,
}

impl Offsets {
    /// To be called for each response that sends a consumer to the offset `next`.
    pub(crate) fn note_redirect(&self, pull: Pulling<'_>, next: i64, why: Reason) {
        self.redirects.counts[why as usize].fetch_add(1, Relaxed);
        let (facts, reason) = (self.facts(pull), Reason::NAMES[why as usize]);
        let (group, topic, offset) = (&**pull.group, &**pull.topic, facts.offset);
        let (queue_id, client) = (pull.header.queue_id, pull.pending.client());
        // Each use has its own rate limit, so that a flood of one reason hides no other.
        macro_rules! log {
            ($level:ident, $text:literal) => {
                log_limited!($level, reason, group, topic, queue_id, %client, offset, next, $text)
            };
        }
        match why {
            Reason::Reset => log!(info, "moving a consumer to the offset of a reset"),
            Reason::TopicDeleted => {
                log!(info, "moving a consumer to the start of a recreated topic")
            }
            Reason::Fork => log!(
                info,
                "a consumer's offset may be from before a takeover, restore or adoption; moving it back"
            ),
            Reason::BeyondEnd => log!(warn, "a consumer has pulled beyond the end of its queue"),
            // A new consumer that wants all messages begins at 0, and has missed nothing.
            Reason::BelowMin if offset <= 0 || facts.caller == Caller::System => {
                log!(info, "a consumer begins after removed messages");
            }
            Reason::BelowMin => {
                // The count is replicated within a round. The log has it even if this member dies.
                log!(warn, "a consumer has missed removed messages");
                let key = (topic.to_owned(), group.to_owned());
                let mut passed = self.redirects.passed.lock();
                let fits = passed.len() < PAIRS_MAX || passed.contains_key(&key);
                // The losses of a group with an offset are counted when the messages are removed.
                if fits && facts.group_offset().is_none() {
                    let count = passed.entry(key).or_default();
                    *count = count.saturating_add(next.abs_diff(offset));
                }
            }
        }
    }

    /// The number of redirects for each of [`Reason::NAMES`].
    pub(crate) fn redirects(&self) -> [u64; Reason::NAMES.len()] {
        self.redirects.counts.each_ref().map(|it| it.load(Relaxed))
    }

    /// The missed messages since the last call.
    pub(crate) fn take_passed(&self) -> Passed {
        std::mem::take(&mut self.redirects.passed.lock())
    }

    /// Whether [`take_passed`](Self::take_passed) would return anything.
    pub(crate) fn has_passed(&self) -> bool {
        !self.redirects.passed.lock().is_empty()
    }
}
