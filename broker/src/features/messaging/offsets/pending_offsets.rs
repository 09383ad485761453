//! Consumer offsets that clients have saved and the group has not applied yet.
//!
//! The leader answers queries from here first, so that a query after an update sees it at once, while updates travel
//! through the log in batches. Pure; [`super`] drives it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::command::OffsetRow;

use crate::base::limits::Usage;

/// Names a consumer offset.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct OffsetKey {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
    pub(crate) queue_id: i32,
}

impl OffsetKey {
    pub(crate) fn new(group: &str, topic: &str, queue_id: i32) -> OffsetKey {
        OffsetKey {
            group: group.into(),
            topic: topic.into(),
            queue_id,
        }
    }

    /// What the key adds to a table.
    pub(super) fn usage(&self) -> Usage {
        Usage::one(self.group.len() + self.topic.len())
    }
}

/// The saved offsets that are not applied yet: the newest one for each group and queue.
#[derive(Debug)]
pub(crate) struct PendingOffsets {
    rows: HashMap<OffsetKey, Row>,
    max: usize,
}

#[derive(Debug, Clone, Copy)]
struct Row {
    offset: i64,
    saved: Instant,
    /// The offset replaces the applied one even if it is lower.
    rewinds: bool,
}

impl PendingOffsets {
    /// Room for `max` offsets that wait at once.
    pub(crate) fn new(max: usize) -> PendingOffsets {
        PendingOffsets {
            rows: HashMap::new(),
            max,
        }
    }

    /// Takes an offset, unless the table is full. With `rewinds`, it may move the group back.
    pub(crate) fn insert(&mut self, key: &OffsetKey, offset: i64, rewinds: bool) -> bool {
        let row = Row {
            offset,
            saved: Instant::now(),
            rewinds: rewinds || self.rewinds(key),
        };
        let fits = self.rows.len() < self.max || self.rows.contains_key(key);
        if fits {
            self.rows.insert(key.clone(), row);
        }
        fits
    }

    /// The offset once the pending one is applied. That may be the older one: another member may
    /// have led meanwhile and saved more.
    pub(crate) fn known(&self, key: &OffsetKey, applied: Option<i64>) -> Option<i64> {
        self.get(key).max(applied.filter(|_| !self.rewinds(key)))
    }

    /// Whether a pending offset moves the group back.
    pub(crate) fn rewinds(&self, key: &OffsetKey) -> bool {
        self.rows.get(key).is_some_and(|row| row.rewinds)
    }

    /// The saved value that is not applied yet.
    pub(crate) fn get(&self, key: &OffsetKey) -> Option<i64> {
        self.rows.get(key).map(|row| row.offset)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &OffsetKey> {
        self.rows.keys()
    }

    /// Topics in which a group has saved an offset that is not applied yet.
    pub(crate) fn topics(&self, group: &str) -> impl Iterator<Item = &Arc<str>> {
        let of_group = self.rows.keys().filter(move |key| *key.group == *group);
        of_group.map(|key| &key.topic)
    }

    /// Up to `max` rows to propose next. They stay here until [`applied`](Self::applied).
    pub(crate) fn batch(&self, max: usize) -> Vec<(OffsetKey, i64)> {
        self.rows
            .iter()
            .take(max)
            .map(|(key, row)| (key.clone(), row.offset))
            .collect()
    }

    /// The wire form of a [`batch`](Self::batch).
    pub(crate) fn rows_of(&self, batch: &[(OffsetKey, i64)]) -> Vec<OffsetRow> {
        let mut rows = rows(batch, false);
        for (row, (key, _)) in rows.iter_mut().zip(batch) {
            row.reset = self.rewinds(key);
        }
        rows
    }

    /// Removes all pending offsets, and returns those that were saved less than `age_max` ago.
    pub(crate) fn take(&mut self, age_max: Duration) -> Vec<(OffsetKey, i64)> {
        let rows = std::mem::take(&mut self.rows).into_iter();
        let lately = rows.filter(|(_, row)| row.saved.elapsed() < age_max);
        lately.map(|(key, row)| (key, row.offset)).collect()
    }

    /// Forgets rows that are applied now, unless a newer value has come meanwhile.
    pub(crate) fn applied(&mut self, rows: &[(OffsetKey, i64)]) {
        for (key, offset) in rows {
            if self.get(key) == Some(*offset) {
                self.rows.remove(key);
            }
        }
    }

    /// Drops the pending offsets that `gone` picks, such as those of a deleted topic or group.
    pub(crate) fn forget(&mut self, gone: impl Fn(&OffsetKey) -> bool) {
        self.rows.retain(|key, _| !gone(key));
    }
}

/// The wire form of a batch. With `reset`, the offsets are saved also if they move a group back.
pub(crate) fn rows(batch: &[(OffsetKey, i64)], reset: bool) -> Vec<OffsetRow> {
    let row = |(key, offset): &(OffsetKey, i64)| OffsetRow {
        group: key.group.to_string(),
        topic: key.topic.to_string(),
        queue_id: key.queue_id,
        offset: *offset,
        reset,
    };
    batch.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(queue_id: i32) -> OffsetKey {
        OffsetKey::new("g", "t", queue_id)
    }

    #[test]
    fn a_full_table_still_takes_the_queues_that_it_has() {
        let mut pending_offsets = PendingOffsets::new(2);
        assert!(pending_offsets.insert(&key(0), 5, false));
        assert_eq!(pending_offsets.known(&key(0), Some(3)), Some(5));
        assert_eq!(pending_offsets.known(&key(0), Some(9)), Some(9));
        assert!(pending_offsets.insert(&key(1), 10, false));
        assert!(!pending_offsets.insert(&key(2), 1, false));
        assert!(pending_offsets.insert(&key(1), 11, false));
        assert!(pending_offsets.topics("g").all(|topic| **topic == *"t"));
        assert_eq!(pending_offsets.topics("g").count(), 2);
        assert_eq!(pending_offsets.topics("h").count(), 0);
    }

    #[test]
    fn a_newer_value_survives_the_batch_that_carried_the_older() {
        let mut pending_offsets = PendingOffsets::new(10);
        pending_offsets.insert(&key(0), 5, false);
        let batch = pending_offsets.batch(10);
        pending_offsets.insert(&key(0), 6, false);
        pending_offsets.applied(&batch);
        assert_eq!(pending_offsets.get(&key(0)), Some(6));
        pending_offsets.applied(&pending_offsets.batch(10));
        assert!(pending_offsets.rows.is_empty());
        pending_offsets.insert(&key(1), 1, false);
        pending_offsets.forget(|key| &*key.topic == "t");
        assert!(pending_offsets.rows.is_empty());
    }

    #[test]
    fn progress_after_a_rewind_still_replaces_the_applied_offset() {
        let mut pending = PendingOffsets::new(10);
        pending.insert(&key(0), 5, true);
        pending.insert(&key(0), 7, false);
        assert_eq!(pending.known(&key(0), Some(20)), Some(7));
        let batch = pending.batch(10);
        assert!(pending.rows_of(&batch)[0].reset);
        pending.applied(&batch);
        assert_eq!(pending.known(&key(0), Some(9)), Some(9));
    }

    #[test]
    fn what_is_left_is_taken_out_unless_it_is_old() {
        let mut pending_offsets = PendingOffsets::new(10);
        pending_offsets.insert(&key(0), 5, false);
        assert_eq!(
            pending_offsets.take(Duration::from_secs(60)),
            vec![(key(0), 5)]
        );
        assert!(pending_offsets.rows.is_empty());
        pending_offsets.insert(&key(0), 6, false);
        assert_eq!(pending_offsets.take(Duration::ZERO), vec![]);
        assert!(pending_offsets.rows.is_empty());
    }
}
