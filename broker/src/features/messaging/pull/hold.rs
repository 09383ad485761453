//! Pulls that found no message and wait until one arrives (RocketMQ: `PullRequestHoldService`).
//!
//! Pure: the time and the arrived messages are arguments, and the pulls that are to be answered are returned. A pull leaves the table
//! exactly once.
//!
//! The apply task takes this table's lock, so no operation scans the pulls: each costs O(log n) per
//! message and per removed pull, and removes at most [`BATCH`] pulls. Only [`HoldTable::select`],
//! which is for rare events, looks at all pulls of one queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use raftmq_proto::filter::TagFilter;
use raftmq_store::state::Arrival;

/// Most pulls that one call removes. After a full batch the caller repeats the call.
pub(crate) const BATCH: usize = 64;

/// The table's byte limit is this much per allowed pull, and at least [`BYTES_MIN`].
const BYTES_PER_PULL: usize = 3 * 1024;
const BYTES_MIN: usize = 16 * 1024 * 1024;

/// Names a held pull: its connection, and a sequence number.
pub(crate) type HoldId = (u64, u64);
const FIRST_ID: HoldId = (0, 0);

/// Topic and queue id.
pub(crate) type QueueKey = (Arc<str>, i32);

/// An index key under which a pull is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    AnyMessage,
    /// Every pull with a tag filter, whatever its tags.
    Filtered,
    Tag(i64),
}

impl Interest {
    pub(crate) fn of(filter: &TagFilter) -> Vec<Interest> {
        match filter {
            TagFilter::All => vec![Interest::AnyMessage],
            TagFilter::Tags { codes, .. } => {
                let tags = codes.iter().copied().map(Interest::Tag);
                tags.chain([Interest::Filtered]).collect()
            }
        }
    }
}

/// What a pull waits for, and what it costs.
#[derive(Debug)]
pub(crate) struct Waiter {
    /// Id of the client's connection; 0 for a forwarded pull.
    pub(crate) connection: u64,
    pub(crate) queue: QueueKey,
    /// The first queue offset that would be new to the client.
    pub(crate) from: u64,
    pub(crate) interests: Vec<Interest>,
    pub(crate) deadline: Instant,
    pub(crate) bytes: usize,
}

/// Why a pull is not held.
#[derive(Debug, thiserror::Error)]
#[error(
    "too many long polls: {count} with {bytes} bytes are waiting, the limits are {max} \
     (longPollsMax) and {bytes_max} bytes"
)]
pub(crate) struct Full {
    count: usize,
    bytes: usize,
    max: usize,
    bytes_max: usize,
}

/// All held pulls of a member. Invariant: `queues`, `deadlines` and `bytes` cover exactly `pulls`.
#[derive(Debug)]
pub(crate) struct HoldTable<T> {
    pulls: BTreeMap<HoldId, (Waiter, T)>,
    queues: BTreeMap<QueueKey, BTreeSet<(Interest, u64, HoldId)>>,
    deadlines: BTreeSet<(Instant, HoldId)>,
    bytes: usize,
    sequence: u64,
    max: usize,
}

impl<T> HoldTable<T> {
    /// An empty table for up to `max` pulls.
    pub(crate) fn new(max: usize) -> HoldTable<T> {
        HoldTable {
            pulls: BTreeMap::new(),
            queues: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            bytes: 0,
            sequence: 0,
            max,
        }
    }

    /// Number of held pulls.
    pub(crate) fn len(&self) -> usize {
        self.pulls.len()
    }

    /// The usage and the limit, in pulls. Large pulls count for several.
    pub(crate) fn share(&self) -> (usize, usize) {
        let by_bytes = self.bytes / (self.bytes_max() / self.max);
        (self.len().max(by_bytes), self.max)
    }

    fn bytes_max(&self) -> usize {
        self.max.saturating_mul(BYTES_PER_PULL).max(BYTES_MIN)
    }

    /// Adds a pull, or returns it if the table is full.
    pub(crate) fn insert(&mut self, waiter: Waiter, payload: T) -> Result<HoldId, (T, Full)> {
        let (count, bytes, max) = (self.len(), self.bytes, self.max);
        let bytes_max = self.bytes_max();
        if count >= max || bytes + waiter.bytes > bytes_max {
            let full = Full {
                count,
                bytes,
                max,
                bytes_max,
            };
            return Err((payload, full));
        }
        self.sequence += 1;
        let id = (waiter.connection, self.sequence);
        let index = self.queues.entry(waiter.queue.clone()).or_default();
        index.extend(waiter.interests.iter().map(|key| (*key, waiter.from, id)));
        self.deadlines.insert((waiter.deadline, id));
        self.bytes += waiter.bytes;
        self.pulls.insert(id, (waiter, payload));
        Ok(id)
    }

    /// Removes and returns one pull, if it is still in the table.
    pub(crate) fn withdraw(&mut self, id: HoldId) -> Option<T> {
        let (waiter, payload) = self.pulls.remove(&id)?;
        self.bytes -= waiter.bytes;
        self.deadlines.remove(&(waiter.deadline, id));
        debug_assert_eq!(self.deadlines.len(), self.pulls.len());
        if let Some(index) = self.queues.get_mut(&waiter.queue) {
            for key in waiter.interests {
                index.remove(&(key, waiter.from, id));
            }
            if index.is_empty() {
                self.queues.remove(&waiter.queue);
            }
        }
        Some(payload)
    }

    /// Removes a batch of the pulls that wait for one of the new messages, and advances `arrivals`
    /// past those that wake no more.
    pub(crate) fn wake(&mut self, arrivals: &mut &[Arrival]) -> Vec<T> {
        let mut ids = BTreeSet::new();
        while let Some((arrival, rest)) = arrivals.split_first() {
            let tags = arrival.tags_codes.iter().copied().map(Interest::Tag);
            let any = std::iter::once((Interest::AnyMessage, arrival.queue_offset_end));
            let queue = (Arc::clone(&arrival.topic), arrival.queue_id);
            self.find(&queue, any.chain(tags.zip(arrival.first + 1..)), &mut ids);
            if ids.len() == BATCH {
                break;
            }
            *arrivals = rest;
        }
        self.withdraw_all(ids)
    }

    /// Removes a batch of the pulls whose deadline has passed at `now`.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<T> {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now);
        self.withdraw_all(due.map(|(_, id)| *id).take(BATCH).collect())
    }

    /// Removes a batch of the pulls that wait below `end`, whatever their filter.
    pub(crate) fn behind(&mut self, queue: &QueueKey, end: u64) -> Vec<T> {
        let mut ids = BTreeSet::new();
        let all = [(Interest::AnyMessage, end), (Interest::Filtered, end)];
        self.find(queue, all, &mut ids);
        self.withdraw_all(ids)
    }

    /// Removes the pulls of a queue that `is_concerned` picks.
    pub(crate) fn select(
        &mut self,
        queue: &QueueKey,
        is_concerned: impl Fn(&(Waiter, T)) -> bool,
    ) -> Vec<T> {
        let index = self.queues.get(queue).into_iter().flatten();
        let once = index.take_while(|(key, ..)| *key <= Interest::Filtered);
        let is_picked = |id: &HoldId| self.pulls.get(id).is_some_and(&is_concerned);
        self.withdraw_all(once.map(|(.., id)| *id).filter(is_picked).collect())
    }

    /// Removes a batch of the pulls of a connection.
    pub(crate) fn disconnect(&mut self, connection: u64) -> Vec<T> {
        let own = self.pulls.range((connection, 0)..=(connection, u64::MAX));
        self.withdraw_all(own.map(|(id, _)| *id).take(BATCH).collect())
    }

    /// Empties the table in constant time, and returns the old one.
    pub(crate) fn take(&mut self) -> Self {
        let old = std::mem::replace(self, Self::new(self.max));
        self.sequence = old.sequence;
        old
    }

    pub(crate) fn into_pulls(self) -> impl Iterator<Item = T> {
        self.pulls.into_values().map(|(_, payload)| payload)
    }

    /// The queues that have held pulls.
    pub(crate) fn queues(&self) -> Vec<QueueKey> {
        self.queues.keys().cloned().collect()
    }

    /// Fills a batch with the pulls that have one of the interests and wait below its offset.
    fn find(
        &self,
        queue: &QueueKey,
        ends: impl IntoIterator<Item = (Interest, u64)>,
        ids: &mut BTreeSet<HoldId>,
    ) {
        let Some(index) = self.queues.get(queue) else {
            return;
        };
        for (key, end) in ends {
            for (_, _, id) in index.range((key, 0, FIRST_ID)..(key, end, FIRST_ID)) {
                ids.insert(*id);
                if ids.len() == BATCH {
                    return;
                }
            }
        }
    }

    fn withdraw_all(&mut self, ids: BTreeSet<HoldId>) -> Vec<T> {
        ids.into_iter().filter_map(|id| self.withdraw(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftmq_proto::message::tags_code;

    use super::*;

    fn wanted(queue_id: i32, from: u64, filter: &str, deadline: Instant) -> Waiter {
        Waiter {
            connection: 1,
            queue: ("T".into(), queue_id),
            from,
            interests: Interest::of(&TagFilter::parse(filter).unwrap()),
            deadline,
            bytes: 1,
        }
    }

    fn arrival(topic: &str, queue_id: i32, first: u64, tags: &[&str]) -> Arrival {
        Arrival {
            topic: topic.into(),
            queue_id,
            first,
            queue_offset_end: first + tags.len() as u64,
            tags_codes: tags.iter().map(|tag| tags_code(tag)).collect(),
            bytes: 0,
        }
    }

    #[test]
    fn wakes_only_who_waits_for_that_offset_and_tag() {
        let now = Instant::now();
        let mut table = HoldTable::new(10);
        table.insert(wanted(0, 5, "*", now), "any from 5").unwrap();
        table.insert(wanted(0, 5, "a || b", now), "a or b").unwrap();
        table.insert(wanted(0, 6, "*", now), "any from 6").unwrap();
        table.insert(wanted(0, 6, "a", now), "a from 6").unwrap();
        table.insert(wanted(1, 0, "*", now), "other queue").unwrap();
        let mut wake = |arrival| table.wake(&mut &[arrival][..]);
        assert_eq!(wake(arrival("T", 0, 4, &["a", "c"])), ["any from 5"]);
        assert!(wake(arrival("U", 0, 9, &["a"])).is_empty());
        assert_eq!(
            wake(arrival("T", 0, 6, &["a", "b"])),
            ["a or b", "any from 6", "a from 6"]
        );
        assert_eq!(table.len(), 1);
    }

    #[test]
    fn each_pull_leaves_once_and_the_table_is_bounded() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut table = HoldTable::new(3);
        let first = table.insert(wanted(0, 0, "*", now), 1).unwrap();
        table.insert(wanted(0, 0, "a", later), 2).unwrap();
        table.insert(wanted(1, 7, "*", later), 3).unwrap();
        assert!(table.insert(wanted(0, 0, "*", now), 4).is_err());
        assert_eq!(table.expire(now), [1]);
        assert_eq!(table.withdraw(first), None);
        assert_eq!(table.behind(&("T".into(), 0), 1), [2]);
        assert!(table.behind(&("T".into(), 1), 7).is_empty());
        assert_eq!(Vec::from_iter(table.take().into_pulls()), [3]);
        assert_eq!((table.len(), table.expire(later).len()), (0, 0));
    }

    #[test]
    fn an_event_selects_only_the_pulls_that_it_concerns() {
        let mut table = HoldTable::new(10);
        for (n, (queue, filter)) in [(0, "*"), (0, "*"), (0, "a || b"), (1, "*")]
            .iter()
            .enumerate()
        {
            let waiter = wanted(*queue, 0, filter, Instant::now());
            table.insert(waiter, n).unwrap();
        }
        assert_eq!(table.select(&("T".into(), 0), |(_, n)| *n != 1), [0, 2]);
        assert_eq!(table.len(), 2);
    }

    #[test]
    fn bytes_are_bounded_and_freed_on_disconnect() {
        let mut table = HoldTable::new(10);
        let large = |connection| Waiter {
            connection,
            bytes: BYTES_MIN / 2,
            ..wanted(0, 0, "*", Instant::now())
        };
        table.insert(large(1), 1).unwrap();
        table.insert(large(2), 2).unwrap();
        assert!(table.insert(large(3), 3).is_err());
        assert_eq!(table.disconnect(1), [1]);
        table.insert(large(3), 3).unwrap();
    }

    #[test]
    fn many_pulls_are_woken_in_batches() {
        let mut table = HoldTable::new(1000);
        for n in 0..1000 {
            let filter = if n % 3 == 0 { "*" } else { "a || b" };
            table
                .insert(wanted(n % 2, 0, filter, Instant::now()), n)
                .unwrap();
        }
        let arrivals = [0, 1].map(|queue| arrival("T", queue, 0, &["a", "b", "a"]));
        let mut rest = &arrivals[..];
        for left in (0..=1000).rev().step_by(BATCH) {
            assert_eq!(table.wake(&mut rest).len(), BATCH.min(left));
        }
        assert!(rest.is_empty() && table.queues.is_empty() && table.deadlines.is_empty());
        assert_eq!(table.bytes, 0);
    }
}
