//! How many seconds of the primary's log a standby member lacks. Pure.
//!
//! The end of the primary's log is sampled. A member's lag is the age of the last sample that it is
//! known to have. So it needs no wall clock, and grows without contact even if the group is idle.
//!
//! Invariant: the lag is never too low, except that it cannot exceed the age of this process.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// When there are this many samples, every second one of the older half is dropped.
const SAMPLES_MAX: usize = 4096;

/// How far a log reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) index: u64,
    pub(super) position: u64,
}

pub(super) struct Lags {
    began: Instant,
    samples: Vec<(Instant, Extent)>,
    members: BTreeMap<u64, Seen>,
}

#[derive(Clone, Copy)]
struct Seen {
    /// The member has everything that the primary had at this time.
    synced_at: Option<Instant>,
    position: u64,
}

impl Lags {
    pub(super) fn new(began: Instant) -> Lags {
        Lags {
            began,
            samples: Vec::new(),
            members: BTreeMap::new(),
        }
    }

    /// The primary's log was no longer than `end` at this time.
    pub(super) fn sample(&mut self, at: Instant, end: Extent) {
        self.samples.pop_if(|(_, last)| *last == end);
        self.samples.push((at, end));
        if self.samples.len() >= SAMPLES_MAX {
            let mut nth = 0;
            self.samples.retain(|_| {
                nth += 1;
                nth % 2 == 1 || nth > SAMPLES_MAX / 2
            });
        }
    }

    /// A member has applied up to this index, and flushed up to this position.
    pub(super) fn observe(&mut self, id: u64, has: Extent) {
        let covers = |end: &Extent| end.index <= has.index && end.position <= has.position;
        let sample = self.samples.iter().rfind(|(_, end)| covers(end));
        let seen = Seen {
            synced_at: sample.map(|(at, _)| *at),
            position: has.position,
        };
        self.members.insert(id, seen);
    }

    /// A voter counts as complete, so that it begins without lag if it becomes a standby member.
    pub(super) fn observe_voter(&mut self, id: u64) {
        if let Some((_, end)) = self.samples.last() {
            self.observe(id, *end);
        }
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.members.retain(|id, _| is_member(*id));
    }

    pub(super) fn lag(&self, id: u64, now: Instant) -> Duration {
        now.saturating_duration_since(self.synced_at(id).unwrap_or(self.began))
    }

    /// `None` if the member has not responded to this process.
    pub(super) fn lag_bytes(&self, id: u64) -> Option<u64> {
        let (_, end) = self.samples.last()?;
        Some(end.position.saturating_sub(self.members.get(&id)?.position))
    }

    /// The latest time up to which a majority of these members is known to be complete.
    pub(super) fn majority_synced_at(&self, ids: impl Iterator<Item = u64>) -> Option<Instant> {
        let mut times: Vec<_> = ids.map(|id| self.synced_at(id)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        *times.get(times.len() / 2)?
    }

    pub(super) fn synced_at(&self, id: u64) -> Option<Instant> {
        self.members.get(&id)?.synced_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(index: u64) -> Extent {
        let position = index * 100;
        Extent { index, position }
    }

    #[test]
    fn lag_is_the_age_of_the_last_sample_that_a_member_has() {
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        let mut lags = Lags::new(began);
        (1..=10).for_each(|second| lags.sample(at(second), end(second)));
        lags.observe(3, end(10));
        lags.observe(4, end(7));
        let unflushed = Extent { index: 9, ..end(2) };
        lags.observe(5, unflushed);
        // The group is idle, and there is no contact.
        lags.sample(at(20), end(10));
        let seconds = [3, 4, 5, 6].map(|id| lags.lag(id, at(20)).as_secs());
        assert_eq!(seconds, [10, 13, 18, 20]);
        assert_eq!([4, 6].map(|id| lags.lag_bytes(id)), [Some(300), None]);
        assert_eq!(lags.majority_synced_at(3..6), Some(at(7)));
        assert_eq!(lags.majority_synced_at(5..8), None);
        lags.observe(3, end(10));
        assert_eq!(lags.lag(3, at(20)), Duration::ZERO);
    }

    #[test]
    fn dropping_samples_never_lowers_a_lag() {
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        let mut lags = Lags::new(began);
        (0..50_000).for_each(|second| lags.sample(at(second), end(second)));
        assert!(lags.samples.len() < SAMPLES_MAX);
        for index in (0..50_000).step_by(499) {
            lags.observe(3, end(index));
            let lag = lags.lag(3, at(50_000)).as_secs();
            assert!(lag >= 50_000 - index);
            assert!(index < 48_000 || lag == 50_000 - index);
        }
    }
}
