//! Bounds the time in which a candidate collects the votes of one term.
//!
//! A voter may grant its vote and then lose its disk. Term recovery relies on that election being
//! over after a known time. openraft's request timeout does not ensure it: a candidate that was
//! paused would still count the responses that it finds in its sockets.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The term of this member's latest candidacy, and the time of its first request.
#[derive(Default)]
pub(crate) struct ElectionWindow {
    latest: Mutex<Option<(u64, Instant)>>,
    /// The term of the latest candidacy that a leadership transfer started.
    pub(crate) transferred: AtomicU64,
    /// The highest term that this member may have won with a store that it has lost. Invariant: it
    /// asks for no vote up to that term, because the voters would repeat theirs.
    pub(crate) spent: AtomicU64,
    paused_until: Mutex<Option<Instant>>,
}

impl ElectionWindow {
    /// Keeps this member from starting elections on its own. It still votes.
    pub(crate) fn pause_until(&self, end: Instant) {
        *self.paused_until.lock() = Some(end);
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.lock().is_some_and(|end| now < end)
    }

    /// The deadline for responses to a vote request that is sent `now`.
    pub(super) fn deadline(&self, term: u64, now: Instant, length: Duration) -> Instant {
        let mut latest = self.latest.lock();
        let current = latest.filter(|(latest, _)| *latest >= term);
        let (_, opened) = *latest.insert(current.unwrap_or((term, now)));
        opened + length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_one_term_share_a_deadline() {
        let (window, now) = (ElectionWindow::default(), Instant::now());
        let length = Duration::from_secs(1);
        let later = now + length * 5;
        assert_eq!(window.deadline(1, now, length), now + length);
        assert_eq!(window.deadline(1, later, length), now + length);
        assert_eq!(window.deadline(2, later, length), later + length);
    }
}
