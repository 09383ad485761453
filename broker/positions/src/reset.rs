//! How an offset reset reaches the consumers, and when it ends.

use std::time::{Duration, Instant};

/// Resets that have been open for longer are dropped: consumers that have not pulled by then will
/// not come back.
const AGE_MAX: Duration = Duration::from_secs(3 * 24 * 3600);
/// How often resets that are too old are looked for.
pub const SWEEP_PERIOD: Duration = Duration::from_secs(3600);
/// How many pulls from other offsets are answered with the new one. A consumer that still pulls
/// elsewhere ignores it, and the reset ends.
const SENT_MAX: u32 = 3;

/// The reset of a consumer group in one queue, as the leader knows it.
#[derive(Debug, Clone, Copy)]
pub struct Reset {
    /// The new offset.
    pub offset: i64,
    /// How many pulls were answered with the offset.
    sent: u32,
    /// A consumer was given the offset, by a redirect or in response to its query.
    pub is_told: bool,
    /// A consumer has pulled at the offset.
    pub came: bool,
    /// The row is being deleted.
    pub is_ending: bool,
    /// The offset that the group had before, if it is known.
    pub before: Option<i64>,
    /// The reset has ended, and the consumer has not come as far as before yet. If its old position
    /// were saved now, no later save would move the group back again.
    pub is_over: bool,
    /// When this leader learned of the reset.
    known_since: Instant,
}

/// How far a consumer group has come with a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetStage {
    /// There is none.
    None,
    /// No consumer has pulled at the new offset yet.
    Open,
    /// The group was moved back, and has pulled up to this offset, which is less than before.
    Rereading(i64),
}

impl ResetStage {
    /// Whether a commit may be the position from before the reset. Java's lite pull consumers
    /// commit that until they have consumed a message at the new one, and C++ consumers whenever
    /// they have consumed all that they have pulled.
    pub fn overrules(self, offset: i64) -> bool {
        match self {
            ResetStage::None => false,
            ResetStage::Open => true,
            ResetStage::Rereading(pulled) => offset > pulled,
        }
    }
}

/// What a pull from some offset means for a reset.
#[derive(Debug, PartialEq, Eq)]
pub enum PullDuringReset {
    /// The reset is ending already: the pull is answered as usual.
    Unaffected,
    /// The consumer is told to pull at this offset instead.
    Elsewhere(i64),
    /// The reset is over: the consumer pulls at the new offset, or ignores it.
    Ends,
}

impl Reset {
    /// An open reset that the leader learns of at `now`.
    pub fn new(offset: i64, before: Option<i64>, now: Instant) -> Reset {
        Reset {
            offset,
            sent: 0,
            is_told: false,
            came: false,
            is_ending: false,
            before,
            is_over: false,
            known_since: now,
        }
    }

    /// Whether the reset is too old. `age_ms` compares wall clocks, which may be wrong. So running
    /// consumers always get one sweep period, and a row dated in the future still expires.
    pub fn is_expired(&self, age_ms: i64, now: Instant) -> bool {
        let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
        let known_for = now.saturating_duration_since(self.known_since);
        known_for >= SWEEP_PERIOD && age.max(known_for) > AGE_MAX
    }

    /// Notes a pull that has `arrived` at this time. With `is_exempt`, the consumer may stay at its
    /// offset.
    pub fn pulled_from(
        &mut self,
        offset: i64,
        arrived: Instant,
        is_exempt: bool,
    ) -> PullDuringReset {
        if self.is_ending {
            return PullDuringReset::Unaffected;
        }
        // A long poll from before the reset shows nothing: its client may have abandoned it.
        let is_later = arrived >= self.known_since;
        // A consumer that pulls at the offset without being told may still hang on an earlier
        // message. Once one has come, its next pulls are from further on. They find the reset still
        // open if its row could not be deleted.
        self.came |= offset == self.offset && (is_exempt || (self.is_told && is_later));
        if self.came || is_exempt || (is_later && self.sent >= SENT_MAX) {
            self.is_ending = true;
            return PullDuringReset::Ends;
        }
        self.sent += u32::from(is_later);
        self.is_told = true;
        PullDuringReset::Elsewhere(self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_neither_expires_a_reset_at_once_nor_keeps_it_forever() {
        let (reset, year_ms) = (Reset::new(3, None, Instant::now()), 365 * 24 * 3600 * 1000);
        let is_expired = |age_ms, after| reset.is_expired(age_ms, reset.known_since + after);
        assert!(!is_expired(year_ms, Duration::ZERO) && is_expired(year_ms, SWEEP_PERIOD));
        assert!(!is_expired(-year_ms, AGE_MAX) && is_expired(-year_ms, AGE_MAX * 2));
    }

    #[test]
    fn a_consumer_is_sent_until_it_comes() {
        let mut reset = Reset::new(3, None, Instant::now());
        assert_eq!(
            reset.pulled_from(9, Instant::now(), false),
            PullDuringReset::Elsewhere(3)
        );
        assert_eq!(
            reset.pulled_from(3, Instant::now(), false),
            PullDuringReset::Ends
        );
        assert_eq!(
            reset.pulled_from(4, Instant::now(), false),
            PullDuringReset::Unaffected
        );
    }

    #[test]
    fn a_consumer_that_came_is_not_sent_back_when_the_reset_could_not_be_ended() {
        let mut reset = Reset::new(3, None, Instant::now());
        reset.is_told = true;
        assert_eq!(
            reset.pulled_from(3, Instant::now(), false),
            PullDuringReset::Ends
        );
        reset.is_ending = false;
        assert_eq!(
            reset.pulled_from(4, Instant::now(), false),
            PullDuringReset::Ends
        );
        assert!(reset.came);
    }

    #[test]
    fn a_consumer_that_is_at_the_offset_already_is_redirected_once() {
        let now = Instant::now();
        let mut reset = Reset::new(3, Some(0), now);
        assert_eq!(
            reset.pulled_from(3, now, false),
            PullDuringReset::Elsewhere(3)
        );
        assert_eq!(reset.pulled_from(3, now, false), PullDuringReset::Ends);
    }

    #[test]
    fn earlier_long_polls_neither_follow_a_reset_nor_use_it_up() {
        let before = Instant::now();
        let mut reset = Reset::new(3, None, before + Duration::from_millis(1));
        for offset in [9, 9, 9, 9, 3] {
            assert_eq!(
                reset.pulled_from(offset, before, false),
                PullDuringReset::Elsewhere(3)
            );
        }
        assert_eq!(
            reset.pulled_from(9, reset.known_since, false),
            PullDuringReset::Elsewhere(3)
        );
    }

    #[test]
    fn a_consumer_that_takes_no_notice_is_left_alone_in_the_end() {
        let mut reset = Reset::new(3, None, Instant::now());
        for _ in 0..SENT_MAX {
            assert_eq!(
                reset.pulled_from(9, Instant::now(), false),
                PullDuringReset::Elsewhere(3)
            );
        }
        assert_eq!(
            reset.pulled_from(9, Instant::now(), false),
            PullDuringReset::Ends
        );
        assert!(!reset.came);
    }
}
