//! How many messages are removed before a consumer group has consumed them.
//!
//! A count is an upper bound: it includes messages that the group's filter rejects, and those that
//! it has consumed without committing its offset yet.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Field of `GET_CONSUME_STATS` that asks for a [`Report`] instead.
pub const FIELD: &str = "raftmqUnread";

/// The counts of one consumer group. RocketMQ's response reads as an empty one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// By topic.
    pub unread: Vec<Unread>,
}

/// What a consumer group has lost of a topic in one broker group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Unread {
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// Messages that retention has removed.
    pub expired: u64,
    /// When it last did.
    pub expired_ms: i64,
    /// Messages that a purge has removed.
    pub purged: u64,
    /// The last [`Loss::gap`], which the next leader must not count again.
    pub gap: u64,
}

impl Unread {
    /// Without a loss.
    pub fn new(topic: &str, group: &str) -> Unread {
        Unread {
            topic: topic.to_owned(),
            group: group.to_owned(),
            ..Unread::default()
        }
    }

    /// Of both causes.
    pub fn total(&self) -> u64 {
        self.expired.saturating_add(self.purged)
    }

    /// Counts more messages.
    pub fn add(&mut self, count: u64, is_purge: bool, now_ms: i64) {
        if is_purge {
            self.purged = self.purged.saturating_add(count);
        } else if count > 0 {
            (self.expired, self.expired_ms) = (self.expired.saturating_add(count), now_ms);
        }
    }
}

/// A topic's queues at one time, and the offsets of the consumer groups that were behind.
#[derive(Debug)]
pub struct Sample {
    queues: Vec<Range<u64>>,
    behind: BTreeMap<String, Vec<u64>>,
}

/// What a [`Sample`] shows of one consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Messages that were removed unread, and are not counted yet.
    pub count: u64,
    /// By how many messages its offsets are below the minimums.
    pub gap: u64,
}

impl Sample {
    /// `queues` has the stored offsets, by queue ID.
    pub fn new(queues: &[Range<u64>]) -> Sample {
        Sample {
            queues: queues.to_vec(),
            behind: BTreeMap::new(),
        }
    }

    /// Adds a consumer group's offsets, by queue ID, and returns its loss since the sample
    /// `before`. That one also shows what a group has skipped in between. Without it, the loss is
    /// by how much the gap exceeds the one that is counted.
    pub fn add(
        &mut self,
        group: &str,
        offsets: &[Option<u64>],
        before: Option<&Sample>,
        counted_gap: u64,
    ) -> Loss {
        let (mut loss, mut next, mut is_behind) = (Loss::default(), Vec::new(), false);
        let earlier = before.and_then(|it| it.behind.get(group));
        for (id, (queue, offset)) in self.queues.iter().zip(offsets).enumerate() {
            let old_min = before.and_then(|it| it.queues.get(id)).map(|it| it.start);
            let old = earlier.and_then(|it| it.get(id));
            // A group that is new, and has no offset, has lost nothing.
            if let Some(from) = offset.iter().chain(old).min() {
                loss.count += queue.start.saturating_sub(old_min.unwrap_or(0).max(*from));
            }
            loss.gap += offset.map_or(0, |it| queue.start.saturating_sub(it));
            let first = offset.unwrap_or(0).max(queue.start);
            is_behind |= first < queue.end;
            next.push(first);
        }
        if before.is_none() {
            loss.count = loss.gap.saturating_sub(counted_gap);
        }
        if is_behind {
            self.behind.insert(group.to_owned(), next);
        }
        loss
    }
}
