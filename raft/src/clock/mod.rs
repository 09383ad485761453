//! Group time: the median of the voters' wall clocks.
//!
//! Store times, due times, transaction checks and retention use group time, so a minority of wrong
//! clocks neither deletes the log nor fires timers. Between two synchronizations it advances with
//! the monotonic clock, so a local wall clock step has no effect even before it is noticed.
//!
//! Invariant: a member does not serve as leader before its first synchronization.

mod median;
mod sync;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use raftmq_proto::command::Command;
use raftmq_proto::message::record;
use raftmq_store::CommitLog;

pub(crate) use sync::ClockSync;

/// A local clock this close to the median is used as it is: it has no network jitter.
const TOLERANCE_MS: u64 = 500;
/// Timestamps further ahead of group time than this come from a wrong clock.
const FUTURE_MS: i64 = 5_000;

/// Whether a clock with this skew is reported.
pub(crate) fn is_wrong(skew_ms: i64) -> bool {
    skew_ms.saturating_abs() > FUTURE_MS
}
/// How many of the log's last entries are searched for the last store time.
const TIME_ENTRIES_MAX: u64 = 64;
/// The offset before the first synchronization.
const UNSYNCHRONIZED: i64 = i64::MIN;

/// This machine's wall clock, in ms since 1970. Replicated decisions use [`GroupClock`] instead.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    millis(since.unwrap_or_default())
}

/// Whether `time_ms` is later than `now_ms` by more than the skew of healthy clocks explains.
pub fn is_future(time_ms: i64, now_ms: i64) -> bool {
    time_ms.saturating_sub(now_ms) > FUTURE_MS
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// One member's view of group time. Clones share their state.
#[derive(Clone)]
pub struct GroupClock(Arc<Shared>);

struct Shared {
    origin: Instant,
    /// Group time minus the monotonic time since `origin`.
    offset_ms: AtomicI64,
    /// How much later the median may be, while a silent voter's clock could decide it.
    doubt_ms: AtomicI64,
    latest_ms: AtomicI64,
    /// Monotonic time of the last backward step.
    stepped_back_ms: AtomicI64,
}

impl GroupClock {
    pub(crate) fn new() -> Self {
        GroupClock(Arc::new(Shared {
            origin: Instant::now(),
            offset_ms: AtomicI64::new(UNSYNCHRONIZED),
            doubt_ms: AtomicI64::new(0),
            latest_ms: AtomicI64::new(0),
            stepped_back_ms: AtomicI64::new(0),
        }))
    }

    /// Group time in ms since 1970; the local wall clock until a quorum has responded once.
    pub fn now_ms(&self) -> i64 {
        let local = now_ms();
        self.agreed_ms()
            .filter(|agreed| agreed.abs_diff(local) > TOLERANCE_MS)
            .unwrap_or(local)
    }

    /// The median of the voters' clocks in ms since 1970; `None` until a quorum has responded once.
    pub fn agreed_ms(&self) -> Option<i64> {
        Some(self.offset_ms()?.saturating_add(self.monotonic_ms()))
    }

    /// How far the local wall clock is ahead of the median; negative if it is behind.
    pub fn skew_ms(&self) -> i64 {
        let agreed = self.agreed_ms();
        agreed.map_or(0, |agreed| now_ms().saturating_sub(agreed))
    }

    /// The highest group time that this process has seen. It is in the future after a step back.
    pub fn latest_ms(&self) -> i64 {
        self.0.latest_ms.load(SeqCst)
    }

    /// When group time last stepped back; the member's start if it never did.
    pub fn steady_since(&self) -> Instant {
        self.0.origin + Duration::from_millis(self.0.stepped_back_ms.load(SeqCst).unsigned_abs())
    }

    /// The store time of the entry after one stored at `previous_ms`. Store times are monotonic,
    /// except that they return from the future once a quorum of clocks shows that they are in it.
    pub(crate) fn store_time(&self, previous_ms: i64) -> i64 {
        let now = self.now_ms();
        self.0.latest_ms.fetch_max(previous_ms.max(now), SeqCst);
        let latest_possible = now.saturating_add(self.0.doubt_ms.load(SeqCst));
        match is_future(previous_ms, latest_possible) {
            true => now,
            false => previous_ms.max(now),
        }
    }

    fn monotonic_ms(&self) -> i64 {
        millis(self.0.origin.elapsed())
    }

    fn offset_ms(&self) -> Option<i64> {
        Some(self.0.offset_ms.load(SeqCst)).filter(|offset| *offset != UNSYNCHRONIZED)
    }

    fn set_doubt(&self, doubt_ms: i64) {
        self.0.doubt_ms.store(doubt_ms, SeqCst);
    }

    fn set_offset(&self, offset_ms: i64) {
        let monotonic = self.monotonic_ms();
        let previous = self.offset_ms().unwrap_or(offset_ms);
        let latest = previous.max(offset_ms).saturating_add(monotonic);
        self.0.latest_ms.fetch_max(latest, SeqCst);
        if is_future(previous, offset_ms) {
            self.0.stepped_back_ms.store(monotonic, SeqCst);
        }
        self.0.offset_ms.store(offset_ms, SeqCst);
    }
}

/// The store time of the last record in the log's last entries, 0 if they have none.
pub(crate) fn last_store_time(log: &CommitLog) -> i64 {
    let Some(last) = log.last() else { return 0 };
    let first = log
        .first_index()
        .max(last.index.saturating_sub(TIME_ENTRIES_MAX - 1));
    for index in (first..=last.index).rev() {
        let Ok(entries) = log.read(index, index + 1, None) else {
            return 0;
        };
        for entry in entries {
            let records = record::records(entry.records_slice()).map_while(Result::ok);
            if let Some(last) = records.last() {
                // An adopted record has its time from another broker's clock.
                return Command::time_of(entry.command()).unwrap_or_else(|| last.store_timestamp());
            }
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 86_400_000;

    #[test]
    fn a_wrong_local_clock_is_ignored() {
        let clock = GroupClock::new();
        assert_eq!(clock.agreed_ms(), None);
        clock.set_offset(YEAR_MS);
        assert!((YEAR_MS..YEAR_MS + 60_000).contains(&clock.now_ms()));
        assert!(clock.skew_ms() > YEAR_MS);
    }

    #[test]
    fn store_times_do_not_follow_a_guess_back() {
        let clock = GroupClock::new();
        let stored = clock.now_ms() + 60_000;
        clock.set_doubt(60_000);
        assert!(clock.store_time(stored) >= stored);
        clock.set_doubt(0);
        assert!(clock.store_time(stored) < stored);
    }

    #[test]
    fn store_times_absorb_skew_and_return_from_the_future() {
        let clock = GroupClock::new();
        let skewed = clock.now_ms() + FUTURE_MS - 100;
        assert!(clock.store_time(skewed) >= skewed);
        assert!(clock.store_time(skewed + YEAR_MS) <= clock.now_ms());
        assert_eq!(clock.latest_ms(), skewed + YEAR_MS);
    }
}
