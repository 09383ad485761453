//! Recognizes synchronous senders, which send again as soon as they are acknowledged. Pure.
//!
//! Left alone, they split into two halves that take turns, and each send waits for two commits. If
//! the next entry waits for the senders of the last one, they all share one commit. A lone sender
//! never waits, because it is the one that is awaited.
//!
//! Synchronous senders return sooner than a stream at the same average rate would bring as many
//! sends. Finding that out takes no waiting.

use std::time::Duration;

use tokio::time::Instant;

use crate::sim;

/// Each entry whose senders return in time adds to the score, up to this.
const SCORE_MAX: u32 = 16;
/// It adds one, and one more for so many senders: many sends are rarely early by chance.
const SENDERS_PER_POINT: usize = 8;
/// Each other entry subtracts this, so three of four small ones have to be in time.
const PENALTY: u32 = 3;
/// What a commit may exceed twice the average by, so that one stall hardly moves the average.
const OUTLIER: Duration = Duration::from_millis(8);
/// From this average of sends in flight on, they are many, until it falls by a quarter.
const MANY: usize = 160;

#[derive(Default)]
pub(super) struct Senders {
    /// The moving average of the time from proposal to apply.
    pub(super) commit: Duration,
    committed_at: Option<Instant>,
    /// How many sends are still expected, and until when.
    awaited: Option<(usize, Instant)>,
    /// What their return in time adds to the score.
    points: u32,
    score: u32,
    /// The recent rate, as two sums that fade with each entry. The time since the last entry alone
    /// says little, because entries that overlap can be committed together.
    recent_time: Duration,
    recent_sends: f64,
    /// The moving average of the sends in flight.
    in_flight: f64,
    are_many: bool,
}

impl Senders {
    /// An entry with so many sends is about to be acknowledged.
    pub(super) fn committed(&mut self, now: Instant, duration: Duration, sends: usize) {
        let longest = self.commit * 2 + OUTLIER;
        self.commit = (self.commit * 7 + duration.min(longest)) / 8;
        if sends == 0 {
            return;
        }
        let interval = self
            .committed_at
            .replace(now)
            .map_or(duration, |last| now - last);
        self.recent_time = (self.recent_time + interval.min(longest)) * 7 / 8;
        self.recent_sends *= 7.0 / 8.0;

        let missing = sends + self.awaited(now).map_or(0, |(missing, _)| missing);
        let share = missing as f64 / self.recent_sends.max(1.0);
        let as_stream = self.recent_time.mul_f64(share);
        let patience = (self.commit * 3 / 2).min(as_stream * 2 / 3);
        self.awaited = Some((missing, now + patience));
        self.points = 1 + (missing / SENDERS_PER_POINT).min(SCORE_MAX as usize / 2) as u32;
    }

    /// Takes the number of sends in flight at a commit. True while they are so many that they share
    /// each wake-up, and gain more from other cores than they lose by a change of threads.
    pub(super) fn are_many(&mut self, in_flight: usize) -> bool {
        self.in_flight += (in_flight as f64 - self.in_flight) / 8.0;
        let many = sim::threshold(MANY, 2) as f64;
        self.are_many = self.in_flight > if self.are_many { many * 0.75 } else { many };
        self.are_many
    }

    /// Counts a send. True if the wait for senders ends with it.
    pub(super) fn arrived(&mut self, now: impl FnOnce() -> Instant) -> bool {
        self.recent_sends += 1.0;
        if self.awaited.is_none() {
            return false;
        }
        match self.awaited(now()) {
            Some((1, _)) => {
                (self.awaited, self.score) = (None, SCORE_MAX.min(self.score + self.points))
            }
            awaited => self.awaited = awaited.map(|(missing, until)| (missing - 1, until)),
        }
        self.awaited.is_none()
    }

    pub(super) fn awaited(&mut self, now: Instant) -> Option<(usize, Instant)> {
        if self.awaited.take_if(|(_, until)| *until <= now).is_some() {
            self.score = self.score.saturating_sub(PENALTY);
        }
        self.awaited
    }

    pub(super) fn are_synchronous(&self) -> bool {
        self.score >= SCORE_MAX / 2
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{DefaultHasher, Hasher};

    use super::*;

    const COMMIT: Duration = Duration::from_millis(3);

    /// Commits entries of `sends`. As many arrive after each of them, evenly within `spread`.
    fn run(senders: &mut Senders, entries: u32, sends: u32, spread: Duration) {
        for _ in 0..entries {
            let now = senders.committed_at.unwrap_or_else(Instant::now) + COMMIT;
            senders.committed(now, COMMIT, sends as usize);
            let ends = (1..=sends).filter(|nth| senders.arrived(|| now + spread * *nth / sends));
            assert_eq!(ends.count(), 1);
            assert_eq!(senders.awaited, None);
        }
    }

    #[test]
    fn a_steady_stream_is_not_taken_for_synchronous_senders() {
        for sends in [1, 8] {
            let mut senders = Senders::default();
            run(&mut senders, 20, sends, COMMIT / 10);
            assert!(senders.are_synchronous());
            run(&mut senders, 3, sends, COMMIT);
            assert!(!senders.are_synchronous());
        }
    }

    #[test]
    fn many_senders_stay_recognized_if_every_other_return_is_late() {
        let mut senders = Senders::default();
        run(&mut senders, 20, 64, COMMIT / 10);
        for _ in 0..20 {
            run(&mut senders, 1, 64, COMMIT);
            assert!(senders.are_synchronous());
            run(&mut senders, 1, 64, COMMIT / 2);
        }
    }

    #[test]
    fn senders_are_recognized_after_entries_that_commit_together() {
        let mut senders = Senders::default();
        run(&mut senders, 20, 64, COMMIT);
        assert!(!senders.are_synchronous());
        let now = senders.committed_at.unwrap() + COMMIT;
        senders.committed(now, COMMIT, 32);
        senders.committed(now, COMMIT, 32);
        for _ in 0..64 {
            senders.arrived(|| now + COMMIT / 2);
        }
        assert!(senders.are_synchronous());
    }

    #[test]
    fn sends_at_random_times_are_rarely_taken_for_synchronous() {
        for per_commit in [4, 16, 64] {
            let (mut senders, mut random) = (Senders::default(), DefaultHasher::new());
            let (mut now, mut sends, mut mistakes) = (Instant::now(), [0, 0], 0);
            for _ in 0..1000 {
                senders.committed(now, COMMIT, sends[0]);
                sends = [sends[1], 0];
                for _ in 0..1000 {
                    now += COMMIT / 1000;
                    random.write_u8(0);
                    if random.finish() % 1000 < per_commit {
                        senders.arrived(|| now);
                        sends[1] += 1;
                    }
                }
                mistakes += u32::from(senders.are_synchronous());
            }
            assert!(mistakes <= 10, "{mistakes} with {per_commit} sends");
        }
    }

    #[test]
    fn a_burst_is_not_many_senders_and_a_dip_does_not_end_them() {
        let mut senders = Senders::default();
        let mut after = |commits, in_flight| {
            let results = Vec::from_iter((0..commits).map(|_| senders.are_many(in_flight)));
            results[commits - 1]
        };
        assert!(!after(1, 1000));
        assert!(!after(100, MANY - 1));
        assert!(after(10, 256));
        assert!(after(100, MANY - 1));
        assert!(!after(3, 1));
    }

    #[test]
    fn a_stall_or_a_pause_hardly_lengthens_the_wait() {
        let (mut senders, minute) = (Senders::default(), Duration::from_secs(60));
        run(&mut senders, 100, 8, COMMIT / 10);
        let now = Instant::now() + minute;
        senders.committed(now, minute, 8);
        assert!(senders.awaited(now + COMMIT / 2).is_some());
        assert!(senders.awaited(now + 2 * COMMIT).is_none());
    }
}
