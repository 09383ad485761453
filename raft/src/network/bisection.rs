//! Shortens a new leader's search for the end of a distant member's log.
//!
//! openraft bisects that log from the middle, with one round trip for each step: 2 s for 16 million
//! entries at 100 ms. But the member nearly always has all that the leader has applied. One request
//! confirms that, and the steps below that entry need none.
//!
//! Invariant: only applied entries are confirmed here, so no commit depends on it.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::LogId;

/// From this duration of a step on, a member is distant whatever its region.
const SLOW: Duration = Duration::from_millis(40);
/// openraft renews the lease with every response, so a confirmation must not be used for long.
const VALID_FOR: Duration = Duration::from_millis(100);

/// The search in one member's log, during one leadership.
#[derive(Clone, Copy, Default)]
pub(super) enum Bisection {
    #[default]
    New,
    /// A step began at this time.
    Running(Instant),
    /// The member had this entry at this time.
    Confirmed(LogId, Instant),
    Over,
}

impl Bisection {
    /// Whether the next step is worth a look.
    pub(super) fn is_slow(&mut self, is_distant: bool, now: Instant) -> bool {
        match *self {
            Bisection::Over => false,
            Bisection::Confirmed(..) => true,
            Bisection::Running(began) if now - began >= SLOW => true,
            Bisection::New | Bisection::Running(_) => {
                *self = Bisection::Running(now);
                is_distant
            }
        }
    }

    /// Whether the member is known to have an entry. After the first that it is not, all steps go
    /// to the member, which may have lost its log meanwhile.
    pub(super) fn confirms(&mut self, entry: Option<LogId>, now: Instant) -> bool {
        let is_known = matches!((*self, entry), (Bisection::Confirmed(last, at), Some(entry))
            if entry <= last && now - at < VALID_FOR);
        if !is_known {
            *self = Bisection::Over;
        }
        is_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_covers_earlier_entries_briefly_and_until_the_first_miss() {
        let (entry, now) = (|index| LogId::new_term_index(2, index), Instant::now());
        let confirmed = || Bisection::Confirmed(entry(100), now);
        let mut bisection = confirmed();
        let known = [50, 100, 101, 50].map(|it| bisection.confirms(Some(entry(it)), now));
        assert_eq!(known, [true, true, false, false]);
        assert!(!confirmed().confirms(Some(entry(50)), now + VALID_FOR));
    }
}
