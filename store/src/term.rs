//! What the upper bits of a Raft term say about the history of a log.
//!
//! | bits | raised by |
//! |---|---|
//! | 32 to 63 | a takeover |
//! | 24 to 31 | a start after the vote files of all voters were deleted |
//! | 16 to 23 | an election despite a loss of entries |
//! | 0 to 15 | an ordinary election |
//!
//! Raising a field clears those below it. A full field carries into the next one, which can repeat
//! messages or copy an archive, but loses nothing.

const ELECTION_BITS: u32 = 16;
const LOSS_BITS: u32 = 8;

/// The generation of a term: its upper 32 bits. Only a takeover raises it.
pub fn generation_of(term: u64) -> u32 {
    (term >> 32) as u32
}

/// The era of a term: all but its election bits. Entries of one era continue each other without a
/// loss, so each new era is a fork for consumers.
pub fn era_of(term: u64) -> u64 {
    term >> ELECTION_BITS
}

/// Whether an operator began a new history between two [eras](era_of), by a takeover or by deleting
/// every vote file. The former history may then continue elsewhere. A loss of entries is no such
/// act, and neither is any other era that version 0.10.0 began.
pub fn is_new_history(earlier_era: u64, later_era: u64) -> bool {
    earlier_era >> LOSS_BITS != later_era >> LOSS_BITS
}

/// The first term of the era after that of `term`. `None` if the generation has no further era.
pub fn next_era(term: u64) -> Option<u64> {
    raise(term, ELECTION_BITS)
}

/// The first term of the next [history](is_new_history). `None` if the generation has no more.
pub fn next_history(term: u64) -> Option<u64> {
    raise(term, ELECTION_BITS + LOSS_BITS)
}

fn raise(term: u64, low_bits: u32) -> Option<u64> {
    let first = ((term >> low_bits) + 1) << low_bits;
    (generation_of(first) == generation_of(term)).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eras_and_histories_stay_in_their_generation() {
        assert_eq!([next_era(1), next_era(65_535)], [Some(65_536); 2]);
        assert_eq!(next_era((3 << 32) + 65_536), Some((3 << 32) + 131_072));
        assert_eq!(next_era((1 << 32) - 1), None);
        assert_eq!(next_history(255 << 24), None);
    }

    #[test]
    fn only_an_operator_begins_a_history_however_many_losses_surround_it() {
        let after_losses = |term| (0..100).fold(term, |term, _| next_era(term).unwrap() + 3);
        let is_new = |earlier, later| is_new_history(era_of(earlier), era_of(later));
        let lossy = after_losses(7);
        assert!(!is_new(7, lossy));
        let cloned = next_history(lossy).unwrap();
        assert!(is_new(lossy, cloned) && is_new(7, after_losses(cloned)));
        assert!(!is_new(cloned, after_losses(cloned)));
        assert!(is_new(7, 1 << 32));
    }
}
