//! Adaptive group commit: how long an entry waits for those in flight, and how large it gets. Pure.
//!
//! An entry costs each member system calls, wake-ups and a flush, however few messages it has. So
//! with members close by, one entry is in flight and the next takes all that has arrived meanwhile.
//! With members far apart, that would nearly double the latency, so entries overlap.
//!
//! On a slow disk they overlap too, but their flushes can only if they share no page. So an entry
//! goes early if a little padding makes it end at a page boundary. Synchronous senders need none of
//! that: see [`senders`](super::senders).
//!
//! Only speed depends on these decisions: the window alone bounds the entries in flight.

use std::time::Duration;

use raftmq_store::entry::HEADER;
use tokio::time::Instant;

const PAGE: u64 = 4096;
/// A disk is slow if a flush takes this long.
const SLOW_FLUSH: Duration = Duration::from_micros(1500);
/// Padded entries in one commit time. Each further one would save less latency for the same cost.
const PADDED_MAX: u32 = 3;
/// Members are close by if a round trip to them takes less than this, or less than a flush.
const NEAR: Duration = Duration::from_millis(1);
/// How long an entry then waits for the one before, or for two commit times if that is longer.
const NEAR_SPACING: Duration = Duration::from_millis(8);
/// From this size on, a submission costs more for its bytes than for its entry.
const LARGE_BYTES: usize = 16 * 1024;
/// A quiet topic waits for two entries, so they stay this small while another topic floods.
const FAIR_BYTES: usize = 96 * 1024;
const FAIR_FOR: Duration = Duration::from_secs(1);

/// What is known when the next entry is due.
#[derive(Clone, Copy)]
pub(super) struct Situation {
    pub(super) now: Instant,
    pub(super) round_trip: Duration,
    pub(super) commit: Duration,
    pub(super) flush: Duration,
    /// Where the next entry begins, if flushes can overlap.
    pub(super) position: Option<u64>,
    /// Whether senders have been sending again as soon as they were acknowledged.
    pub(super) are_synchronous: bool,
    /// Bytes of the next submission, and of all that wait.
    pub(super) first_bytes: usize,
    pub(super) waiting_bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The entry is proposed once none is in flight, or this long after the one before.
    pub(super) spacing: Duration,
    pub(super) bytes_max: usize,
    /// With none in flight, it still waits for the senders of the last entry.
    pub(super) awaits_senders: bool,
    /// It is padded if that is cheap, so each further submission can change `spacing`.
    pub(super) pads: bool,
}

pub(super) struct Pace {
    window: u32,
    bytes_max: usize,
    padding_percent: usize,
    fair_until: Option<Instant>,
}

impl Pace {
    pub(super) fn new(window: u32, bytes_max: usize, padding_percent: usize) -> Pace {
        Pace {
            window,
            bytes_max,
            padding_percent,
            fair_until: None,
        }
    }

    /// A topic has had all its messages proposed, while another has more than an entry waiting.
    pub(super) fn quiet_topic_seen(&mut self, now: Instant) {
        self.fair_until = Some(now + FAIR_FOR);
    }

    /// What an entry of `size` bytes lacks to end at a page boundary; `None` if that is too much.
    pub(super) fn padding(&self, position: Option<u64>, size: usize) -> Option<usize> {
        let end = position? + size as u64;
        let bytes = (end.next_multiple_of(PAGE) - end) as usize;
        let is_cheap = bytes * 100 <= size * self.padding_percent && size + bytes <= self.bytes_max;
        // The field that holds it takes three bytes.
        (is_cheap && !matches!(bytes, 1 | 2)).then_some(bytes)
    }

    pub(super) fn plan(&self, at: Situation) -> Plan {
        let is_near = at.round_trip < NEAR.max(at.flush);
        let is_fair = is_near && self.fair_until.is_some_and(|until| at.now < until);
        let is_large = at.first_bytes >= LARGE_BYTES || at.waiting_bytes >= self.bytes_max;
        let even = at.commit / self.window;
        let is_paced = is_near && !is_large && !is_fair;
        let pads =
            is_paced && !at.are_synchronous && at.flush >= SLOW_FLUSH && self.padding_percent > 0;
        let fills_pages = self
            .padding(at.position, HEADER + at.waiting_bytes)
            .is_some();
        Plan {
            awaits_senders: is_paced && at.are_synchronous,
            pads,
            spacing: match (is_large && !is_fair, is_near) {
                (true, _) => Duration::ZERO,
                (false, true) if pads && fills_pages => at.commit / PADDED_MAX,
                (false, true) if is_fair => even.max(NEAR_SPACING),
                (false, true) => (at.commit * 2).max(NEAR_SPACING),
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
            flush: ms(0),
            position: Some(0),
            are_synchronous: false,
            first_bytes,
            waiting_bytes,
        }
    }

    #[test]
    fn entries_overlap_if_members_are_far_or_entries_large() {
        let spacing = |at| Pace::new(4, ENTRY, 25).plan(at).spacing;
        assert_eq!(spacing(situation(0, 100, 100)), NEAR_SPACING);
        assert_eq!(spacing(situation(2, 100, 100)), ms(1));
        assert_eq!(spacing(situation(30, 100, 100)), ms(8));
        assert_eq!(spacing(situation(0, LARGE_BYTES, LARGE_BYTES)), ms(0));
        assert_eq!(spacing(situation(30, 100, ENTRY)), ms(0));
    }

    #[test]
    fn on_a_very_slow_disk_an_entry_still_waits_for_the_one_before() {
        let (commit, flush) = (ms(22), ms(20));
        let at = Situation {
            commit,
            flush,
            ..situation(0, 100, 100)
        };
        assert!(Pace::new(4, ENTRY, 25).plan(at).spacing > commit);
    }

    #[test]
    fn a_quiet_topic_keeps_entries_small_and_single_for_a_while() {
        let (mut pace, flood) = (Pace::new(4, ENTRY, 25), situation(0, 100, 10 * ENTRY));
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
    fn on_a_slow_disk_an_entry_goes_early_if_it_nearly_fills_its_pages() {
        let slow = |bytes| Situation {
            flush: ms(2),
            ..situation(1, 100, bytes)
        };
        let spacing = |at| Pace::new(4, ENTRY, 25).plan(at).spacing;
        assert_eq!(spacing(slow(3600)), ms(1));
        for at in [
            slow(2400),
            Situation {
                position: Some(1000),
                ..slow(3600)
            },
            Situation {
                position: None,
                ..slow(3600)
            },
            Situation {
                are_synchronous: true,
                ..slow(3600)
            },
            situation(0, 100, 3600),
        ] {
            assert_eq!(spacing(at), NEAR_SPACING);
        }
        assert!(!Pace::new(4, ENTRY, 0).plan(slow(3600)).pads);
    }

    #[test]
    fn padding_stays_within_its_share_and_the_entry_limit() {
        let padding = |size| Pace::new(4, 8000, 25).padding(Some(PAGE), size);
        let sizes = [3276, 3277, 4093, 4094, 4096, 7900];
        assert_eq!(
            sizes.map(padding),
            [None, Some(819), Some(3), None, Some(0), None]
        );
    }
}
