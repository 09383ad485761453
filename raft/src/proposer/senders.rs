//! Recognizes synchronous senders, which send again as soon as they are acknowledged. Pure.
//!
//! Left alone, they split into two halves that take turns, and each send waits for two commits. If
//! the next entry waits for the senders of the last one, they all share one commit. A lone sender
//! never waits, because it is the one that is awaited.
//!
//! A stream at a fixed rate needs a whole interval between two entries to bring as many sends as the
//! last one had. Synchronous senders return sooner. Finding that out takes no waiting.

use std::time::Duration;

use tokio::time::Instant;

/// Each entry whose senders return in time adds one to the score, up to this.
const SCORE_MAX: u32 = 16;
/// Each other entry subtracts this, so three of four have to be in time.
const PENALTY: u32 = 3;
/// What a commit may exceed twice the average by, so that one stall hardly moves the average.
const OUTLIER: Duration = Duration::from_millis(8);

#[derive(Default)]
pub(super) struct Senders {
    /// The moving average of the time from proposal to apply.
    pub(super) commit: Duration,
    committed_at: Option<Instant>,
    /// How many sends are still expected, and until when.
    awaited: Option<(usize, Instant)>,
    score: u32,
}

impl Senders {
    /// An entry with so many sends is about to be acknowledged.
    pub(super) fn committed(&mut self, now: Instant, duration: Duration, sends: usize) {
        self.commit = (self.commit * 7 + duration.min(self.commit * 2 + OUTLIER)) / 8;
        if sends > 0 {
            let interval = self
                .committed_at
                .replace(now)
                .map_or(duration, |last| now - last);
            let patience = self.commit.min(interval * 2 / 3);
            let missing = self.awaited(now).map_or(0, |(missing, _)| missing);
            self.awaited = Some((missing + sends, now + patience));
        }
    }

    /// Counts a send. True if the wait for senders ends with it.
    pub(super) fn arrived(&mut self, now: impl FnOnce() -> Instant) -> bool {
        if self.awaited.is_none() {
            return false;
        }
        match self.awaited(now()) {
            Some((1, _)) => (self.awaited, self.score) = (None, SCORE_MAX.min(self.score + 1)),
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
    fn a_stall_or_a_pause_hardly_lengthens_the_wait() {
        let (mut senders, minute) = (Senders::default(), Duration::from_secs(60));
        run(&mut senders, 100, 8, COMMIT / 10);
        let now = Instant::now() + minute;
        senders.committed(now, minute, 8);
        assert!(senders.awaited(now + COMMIT).is_some());
        assert!(senders.awaited(now + 2 * COMMIT).is_none());
    }
}
