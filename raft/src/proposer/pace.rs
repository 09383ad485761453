//! Adaptive group commit: how long an entry waits for those in flight, and how large it gets. Pure.
//!
//! An entry costs each member system calls, wake-ups and a flush, however few messages it has. So
//! with members close by, one entry is in flight and the next takes all that has arrived meanwhile.
//! With members far apart, that would nearly double the latency, so entries overlap.
//!
//! Only speed depends on these decisions: the window alone bounds the entries in flight.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// Members are close by if a round trip to them takes less than this.
const NEAR: Duration = Duration::from_millis(1);
/// How long an entry then waits for the one before, unless commits are far slower still.
const NEAR_SPACING: Duration = Duration::from_millis(8);
/// From this size on, a submission costs more for its bytes than for its entry.
const LARGE_BYTES: usize = 16 * 1024;
/// A quiet topic waits for two entries, so they stay this small while another topic floods.
const FAIR_BYTES: usize = 96 * 1024;
const FAIR_FOR: Duration = Duration::from_secs(1);

/// What the proposer learns from the entries that complete.
#[derive(Default)]
pub(super) struct Commits {
    /// The moving average of the time from proposal to apply, in microseconds.
    average: AtomicU64,
    pub(super) completed: Notify,
}

impl Commits {
    /// Entries are applied by one task, so no update is lost.
    pub(super) fn add(&self, duration: Duration) {
        let average = self.average();
        // One stall must not space out the entries after it.
        let duration = duration.min(average * 2 + NEAR_SPACING);
        let micros = ((average * 7 + duration) / 8).as_micros();
        self.average.store(micros as u64, Relaxed);
    }

    pub(super) fn average(&self) -> Duration {
        Duration::from_micros(self.average.load(Relaxed))
    }
}

/// What is known when the next entry is due.
#[derive(Clone, Copy)]
pub(super) struct Situation {
    pub(super) now: Instant,
    pub(super) round_trip: Duration,
    pub(super) commit: Duration,
    /// Bytes of the next submission, and of all that wait.
    pub(super) first_bytes: usize,
    pub(super) waiting_bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The entry is proposed once none is in flight, or this long after the one before.
    pub(super) spacing: Duration,
    pub(super) bytes_max: usize,
}

pub(super) struct Pace {
    window: u32,
    bytes_max: usize,
    fair_until: Option<Instant>,
}

impl Pace {
    pub(super) fn new(window: u32, bytes_max: usize) -> Pace {
        Pace {
            window,
            bytes_max,
            fair_until: None,
        }
    }

    /// A topic has had all its messages proposed, while another has more than an entry waiting.
    pub(super) fn quiet_topic_seen(&mut self, now: Instant) {
        self.fair_until = Some(now + FAIR_FOR);
    }

    pub(super) fn plan(&self, at: Situation) -> Plan {
        let is_near = at.round_trip < NEAR;
        let is_fair = is_near && self.fair_until.is_some_and(|until| at.now < until);
        let is_large = at.first_bytes >= LARGE_BYTES || at.waiting_bytes >= self.bytes_max;
        let even = at.commit / self.window;
        Plan {
            spacing: match (is_large && !is_fair, is_near) {
                (true, _) => Duration::ZERO,
                (false, true) => even.max(NEAR_SPACING),
                (false, false) => even,
            },
            bytes_max: match is_fair {
                true => self.bytes_max.min(FAIR_BYTES),
                false => self.bytes_max,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: usize = 256 * 1024;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn situation(round_trip_ms: u64, first_bytes: usize, waiting_bytes: usize) -> Situation {
        Situation {
            now: Instant::now(),
            round_trip: ms(round_trip_ms),
            commit: ms(round_trip_ms + 2),
            first_bytes,
            waiting_bytes,
        }
    }

    #[test]
    fn entries_overlap_if_members_are_far_or_entries_large() {
        let spacing = |at| Pace::new(4, ENTRY).plan(at).spacing;
        assert_eq!(spacing(situation(0, 100, 100)), NEAR_SPACING);
        assert_eq!(spacing(situation(2, 100, 100)), ms(1));
        assert_eq!(spacing(situation(30, 100, 100)), ms(8));
        assert_eq!(spacing(situation(0, LARGE_BYTES, LARGE_BYTES)), ms(0));
        assert_eq!(spacing(situation(30, 100, ENTRY)), ms(0));
    }

    #[test]
    fn a_quiet_topic_keeps_entries_small_and_single_for_a_while() {
        let (mut pace, flood) = (Pace::new(4, ENTRY), situation(0, 100, 10 * ENTRY));
        pace.quiet_topic_seen(flood.now);
        let plan = |at| (pace.plan(at).spacing, pace.plan(at).bytes_max);
        assert_eq!(plan(flood), (NEAR_SPACING, FAIR_BYTES));
        let now = flood.now + FAIR_FOR;
        assert_eq!(plan(Situation { now, ..flood }), (ms(0), ENTRY));
        // At a distance, small entries would cost most of the throughput.
        let round_trip = ms(30);
        assert_eq!(
            plan(Situation {
                round_trip,
                ..flood
            }),
            (ms(0), ENTRY)
        );
    }

    #[test]
    fn one_stall_hardly_moves_the_average() {
        let commits = Commits::default();
        (0..100).for_each(|_| commits.add(ms(30)));
        assert!((ms(29)..=ms(30)).contains(&commits.average()));
        commits.add(Duration::from_secs(60));
        assert!(commits.average() < ms(36));
    }
}
