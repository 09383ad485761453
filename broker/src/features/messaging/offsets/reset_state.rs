//! The leader's in-memory state of offset resets. [`reset`](super::reset) replicates it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::pending_offsets::OffsetKey;
use super::usage::MeteredMap;

/// Resets that have been open for longer are dropped: consumers that have not pulled by then will
/// not come back.
const AGE_MAX: Duration = Duration::from_secs(3 * 24 * 3600);
/// How often resets that are too old are looked for.
pub(super) const SWEEP_PERIOD: Duration = Duration::from_secs(3600);
/// How many pulls from other offsets are answered with the new one. A consumer that still pulls
/// elsewhere ignores it, and the reset ends.
const SENT_MAX: u32 = 3;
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

#[derive(Debug, Clone, Copy)]
pub(super) struct Reset {
    pub(super) offset: i64,
    /// How many pulls were answered with the offset.
    sent: u32,
    /// A consumer has pulled at the offset.
    pub(super) came: bool,
    /// The row is being deleted.
    pub(super) is_ending: bool,
    /// The offset that the group had before, if it is known.
    pub(super) before: Option<i64>,
    /// The reset has ended, and the consumer has not come as far as before yet. If its old position
    /// were saved now, no later save would move the group back again.
    pub(super) is_over: bool,
    /// When this leader learned of the reset.
    known_since: Instant,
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
            let reset = Reset::new(offset, before.max(earlier));
            rows.insert(key, reset);
        });
    }
}

/// What a pull from some offset means for a reset.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PullDuringReset {
    /// The reset is ending already: the pull is answered as usual.
    Unaffected,
    /// The consumer is told to pull at this offset instead.
    Elsewhere(i64),
    /// The reset is over: the consumer pulls at the new offset, or ignores it.
    Ends,
}

impl Reset {
    pub(super) fn new(offset: i64, before: Option<i64>) -> Reset {
        Reset {
            offset,
            sent: 0,
            came: false,
            is_ending: false,
            before,
            is_over: false,
            known_since: Instant::now(),
        }
    }

    /// Whether the reset is too old. `age_ms` compares wall clocks, which may be wrong. So running
    /// consumers always get one sweep period, and a row dated in the future still expires.
    pub(super) fn is_expired(&self, age_ms: i64, now: Instant) -> bool {
        let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
        let known_for = now.saturating_duration_since(self.known_since);
        known_for >= SWEEP_PERIOD && age.max(known_for) > AGE_MAX
    }

    /// With `is_exempt`, the consumer may stay at its offset.
    pub(super) fn pulled_from(&mut self, offset: i64, is_exempt: bool) -> PullDuringReset {
        if self.is_ending {
            return PullDuringReset::Unaffected;
        }
        // Once a consumer has come, its next pulls are from further on. They find the reset still
        // open if its row could not be deleted.
        self.came |= offset == self.offset;
        if self.came || is_exempt || self.sent >= SENT_MAX {
            self.is_ending = true;
            return PullDuringReset::Ends;
        }
        self.sent += 1;
        PullDuringReset::Elsewhere(self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_neither_expires_a_reset_at_once_nor_keeps_it_forever() {
        let (reset, year_ms) = (Reset::new(3, None), 365 * 24 * 3600 * 1000);
        let is_expired = |age_ms, after| reset.is_expired(age_ms, reset.known_since + after);
        assert!(!is_expired(year_ms, Duration::ZERO) && is_expired(year_ms, SWEEP_PERIOD));
        assert!(!is_expired(-year_ms, AGE_MAX) && is_expired(-year_ms, AGE_MAX * 2));
    }

    #[test]
    fn a_consumer_is_sent_until_it_comes() {
        let mut reset = Reset::new(3, None);
        assert_eq!(reset.pulled_from(9, false), PullDuringReset::Elsewhere(3));
        assert_eq!(reset.pulled_from(3, false), PullDuringReset::Ends);
        assert_eq!(reset.pulled_from(4, false), PullDuringReset::Unaffected);
    }

    #[test]
    fn a_consumer_that_came_is_not_sent_back_when_the_reset_could_not_be_ended() {
        let mut reset = Reset::new(3, None);
        assert_eq!(reset.pulled_from(3, false), PullDuringReset::Ends);
        reset.is_ending = false;
        assert_eq!(reset.pulled_from(4, false), PullDuringReset::Ends);
        assert!(reset.came);
    }

    #[test]
    fn the_end_of_a_reset_is_not_that_of_a_newer_one() {
        let (resets, key) = (Resets::default(), OffsetKey::new("g", "t", 0));
        let pulled_from = |offset| {
            let mut rows = resets.rows.lock();
            rows.get_mut(&key).unwrap().pulled_from(offset, false)
        };
        resets.put(key.clone(), 3, None);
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

    #[test]
    fn a_consumer_that_takes_no_notice_is_left_alone_in_the_end() {
        let mut reset = Reset::new(3, None);
        for _ in 0..SENT_MAX {
            assert_eq!(reset.pulled_from(9, false), PullDuringReset::Elsewhere(3));
        }
        assert_eq!(reset.pulled_from(9, false), PullDuringReset::Ends);
        assert!(!reset.came);
    }
}
