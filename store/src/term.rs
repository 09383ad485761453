//! What the upper bits of a Raft term say about the history of a log.

/// The low bits of a term, which ordinary elections count up. They also fill an era in the end,
/// which only makes consumers repeat messages.
const ELECTION_BITS: u32 = 16;

/// The generation of a term: its upper 32 bits. Only a takeover raises it.
pub fn generation_of(term: u64) -> u32 {
    (term >> 32) as u32
}

/// The era of a term. Entries of one era continue each other without a loss.
///
/// A takeover begins a new era. So does an election despite a loss of entries, which includes the
/// first one among file copies of the stores.
pub fn era_of(term: u64) -> u64 {
    term >> ELECTION_BITS
}

/// The first term of an era.
pub fn first_of_era(era: u64) -> u64 {
    era << ELECTION_BITS
}
