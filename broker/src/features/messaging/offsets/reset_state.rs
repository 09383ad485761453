//! The leader's in-memory state of offset resets. [`reset`](super::reset) replicates it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use raftmq_positions::Reset;
use tokio::sync::watch;

use super::pending_offsets::OffsetKey;
use super::usage::MeteredMap;

/// Resets that end in one entry: with the longest names they fit the smallest segment.
const ENDS_PER_ENTRY: usize = 512;

/// The open resets, as the leader knows them.
#[derive(Default)]
pub(super) struct Resets {
    pub(super) rows: Mutex<MeteredMap<Reset>>,
    /// The number of open resets. Every pull and every save reads this first: while it is 0, they
    /// need not lock `rows`.
    pub(super) count: AtomicUsize,
    /// Changes with each reset, which wakes the pulls that are held.
    pub(super) told: watch::Sender<()>,
    /// Held while rows are written, so that the end of an older reset does not delete the row of a
    /// newer one.
    pub(super) writing: Arc<tokio::sync::Mutex<()>>,
}

impl Resets {
    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    pub(super) fn get(&self, key: &OffsetKey) -> Option<i64> {
        if self.is_empty() {
            return None;
        }
        let rows = self.rows.lock();
        let open = rows.get(key).filter(|reset| !reset.is_over);
        open.map(|reset| reset.offset)
    }

    /// Notes that a consumer starts at the offset of an open reset, if there is one.
    pub(super) fn tell(&self, key: &OffsetKey) -> bool {
        let mut rows = self.rows.lock();
        let open = rows.get_mut(key).filter(|reset| !reset.is_over);
        open.map(|reset| reset.is_told = true).is_some()
    }

    /// The offset that a group had before a reset, while it has not come as far again.
    pub(super) fn old_position(&self, key: &OffsetKey) -> Option<i64> {
        if self.is_empty() {
            return None;
        }
        let rows = self.rows.lock();
        let over = rows.get(key).filter(|reset| reset.is_over);
        over.and_then(|reset| reset.before)
    }

    pub(super) fn forget_old_position(&self, key: &OffsetKey) {
        self.change(|rows| {
            if rows.get(key).is_some_and(|reset| reset.is_over) {
                rows.remove(key);
            }
        });
    }

    /// If the reset of a queue is to end: it, and others that can end in the same entry.
    pub(super) fn ending(&self, key: &OffsetKey) -> Vec<(OffsetKey, Reset)> {
        let rows = self.rows.lock();
        let ends = |(_, reset): &(&OffsetKey, &Reset)| reset.is_ending && !reset.is_over;
        let Some(own) = rows.get_key_value(key).filter(ends) else {
            return Vec::new();
        };
        let others = rows.iter().filter(ends).filter(|it| it.0 != key);
        let all = std::iter::once(own).chain(others).take(ENDS_PER_ENTRY);
        all.map(|(key, reset)| (key.clone(), *reset)).collect()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut MeteredMap<Reset>)) {
        let mut rows = self.rows.lock();
        change(&mut rows);
        self.count.store(rows.len(), Ordering::Release);
    }

    pub(super) fn remove_group(&self, group: &str) {
        self.change(|rows| rows.retain(|key, _| *key.group != *group));
    }

    /// Notes a new reset. `before` is the offset that the group had until now.
    pub(super) fn put(&self, key: OffsetKey, offset: i64, before: Option<i64>) {
        self.change(|rows| {
            let earlier = rows.get(&key).and_then(|reset| reset.before);
            let reset = Reset::new(offset, before.max(earlier), Instant::now());
            rows.insert(key, reset);
        });
    }
}

#[cfg(test)]
mod tests {
    use raftmq_positions::PullDuringReset;

    use super::*;

    #[test]
    fn the_end_of_a_reset_is_not_that_of_a_newer_one() {
        let (resets, key) = (Resets::default(), OffsetKey::new("g", "t", 0));
        let pulled_from = |offset| {
            let mut rows = resets.rows.lock();
            rows.get_mut(&key)
                .unwrap()
                .pulled_from(offset, Instant::now(), false)
        };
        resets.put(key.clone(), 3, None);
        assert!(resets.tell(&key));
        assert_eq!(pulled_from(3), PullDuringReset::Ends);
        assert_eq!(resets.ending(&key)[0].1.offset, 3);
        resets.put(key.clone(), 7, None);
        assert!(resets.ending(&key).is_empty());
        assert_eq!(pulled_from(4), PullDuringReset::Elsewhere(7));
    }

    #[test]
    fn resets_end_in_batches() {
        let (resets, key) = (Resets::default(), |id| OffsetKey::new("g", "t", id));
        for id in 0..1000 {
            resets.put(key(id), 0, None);
            resets.change(|rows| rows.get_mut(&key(id)).unwrap().is_ending = id > 0);
        }
        assert!(resets.ending(&key(0)).is_empty());
        let batch = resets.ending(&key(999));
        assert_eq!((batch.len(), &batch[0].0), (ENDS_PER_ENTRY, &key(999)));
        assert!(batch.iter().all(|(_, reset)| reset.is_ending));
    }
}
