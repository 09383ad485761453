//! Marks in the log itself where committed entries may be missing. Pure.
//!
//! After such a loss, queue offsets are assigned again, and consumers may hold the former ones. So
//! a member that votes despite a loss first raises its term into the next *era*. Every member then
//! finds the fork in its log, with the first entry that follows it.
//!
//! Invariant: a leader that needed such a vote leads a later era than that of the longest log.

pub use raftmq_store::term::era_of;
use raftmq_store::term::{first_of_era, generation_of};

/// The first term of the era after that of `term`. `None` if the generation has no further era.
pub fn next_era(term: u64) -> Option<u64> {
    let first = first_of_era(era_of(term) + 1);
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
