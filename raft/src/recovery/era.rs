//! Marks in the log itself where committed entries may be missing. Pure.
//!
//! After such a loss, queue offsets are assigned again, and consumers may hold the former ones. So
//! a member that votes despite a loss first raises its term into the next *era*. Every member then
//! finds the fork in its log, with the first entry that follows it.
//!
//! Invariant: a leader that needed such a vote leads a later era than that of the longest log.

use crate::generation::generation_of;

/// Ordinary elections also fill an era in the end. That only makes consumers repeat messages.
const TERM_BITS: u32 = 16;

/// The era of a term. Entries of one era continue each other without a loss. A takeover begins a
/// new era too.
pub fn era_of(term: u64) -> u64 {
    term >> TERM_BITS
}

/// The first term of the era after that of `term`. `None` if the generation has no further era.
pub(super) fn next_era(term: u64) -> Option<u64> {
    let first = (era_of(term) + 1) << TERM_BITS;
    (generation_of(first) == generation_of(term)).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_era_stays_in_its_generation() {
        assert_eq!([next_era(1), next_era(65_535)], [Some(65_536); 2]);
        assert_eq!(next_era((3 << 32) + 65_536), Some((3 << 32) + 131_072));
        assert_eq!(next_era((1 << 32) - 1), None);
    }
}
