//! Generations, and what a member does when it learns of a later one. Pure.

use raftmq_store::LogId;
pub use raftmq_store::term::generation_of;

use crate::pb;

/// The low bits of a generation's number are the ID of the member that founded it, so that no two
/// takeovers share a number. The others are the round.
const FOUNDER_BITS: u32 = 10;
/// The highest member ID that can take part in a takeover.
pub(super) const FOUNDER_MAX: u64 = (1 << FOUNDER_BITS) - 1;
/// Nameservers take the term as a signed number.
pub(super) const ROUND_MAX: u32 = i32::MAX as u32 >> FOUNDER_BITS;

/// The lowest ID that an entry of a generation can have.
pub(crate) fn floor(generation: u32) -> LogId {
    LogId::new(u64::from(generation) << 32, 0)
}

pub(super) fn number(round: u32, founder: u64) -> u32 {
    assert!(round <= ROUND_MAX && founder <= FOUNDER_MAX);
    (round << FOUNDER_BITS) | founder as u32
}

pub(super) fn round_of(generation: u32) -> u32 {
    generation >> FOUNDER_BITS
}

/// Whether an entry is in a log whose terms end at `ends`. One leader writes all entries of a term,
/// so every log has a prefix of them.
pub(super) fn contains(ends: &[pb::LogId], entry: Option<LogId>) -> bool {
    let has = |entry: LogId| {
        let mut ends = ends.iter();
        ends.any(|end| end.term == entry.term && end.index >= entry.index)
    };
    entry.is_none_or(has)
}

/// The entry of a halted participant that a log with these `ends` must have.
///
/// Its commit index is only a lower bound: a power loss sets it back. So its later entries may go
/// only if that log ends in their generation, where Raft's rules compare them, or if they merely
/// founded one.
pub(super) fn needed(
    ends: &[pb::LogId],
    last: Option<LogId>,
    committed: Option<LogId>,
) -> Option<LogId> {
    let is_void = |last: &LogId| {
        let generation = generation_of(last.term);
        let replaces = |end: &pb::LogId| generation_of(end.term) == generation;
        last.term == floor(generation).term || ends.last().is_some_and(replaces)
    };
    last.filter(|it| !is_void(it)).or(committed)
}

/// Whether a log may be another than the one that a generation continues. Its entries then have the
/// same IDs by coincidence. Only the first entry is the same in any case.
pub(super) fn is_other_log(later: &pb::Generation, log_id: u32, last: Option<LogId>) -> bool {
    later.log_id != 0 && later.log_id != log_id && last.is_some_and(|last| last.index > 0)
}

/// What a member knows about itself.
#[derive(Clone, Copy)]
pub(super) struct Own {
    pub(super) id: u64,
    pub(super) generation: u32,
    pub(super) promise: pb::Promise,
    /// Its log has not changed since it reported it to the promised takeover.
    pub(super) is_halted: bool,
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
    pub(super) log_id: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Ignore,
    /// It joins and votes. Its promise proves that it has lost nothing of the new generation.
    Vote,
    /// It joins like a member that has lost its vote.
    Follow,
    /// It may have acknowledged entries that the new log lacks. It keeps them, and stops.
    Fence,
}

pub(super) fn judge(own: &Own, later: &pb::Generation) -> Verdict {
    let awaits_another = own.is_halted && round_of(later.number) < own.promise.round;
    if later.number <= own.generation || awaits_another {
        return Verdict::Ignore;
    }
    let took_part = own.promise.lineage == later.lineage;
    let needed = match took_part && own.is_halted {
        true => needed(&later.ends, own.last, own.committed),
        false => own.last,
    };
    let fits = contains(&later.ends, needed) && !is_other_log(later, own.log_id, own.last);
    // An interrupted takeover that has committed nothing must never stop a working group.
    let is_called = fits && later.voters.contains(&own.id);
    if !later.established && !is_called {
        return Verdict::Ignore;
    }
    match (fits, took_part) {
        (true, true) => Verdict::Vote,
        (true, false) => Verdict::Follow,
        (false, _) => Verdict::Fence,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// n3 has founded it on a log whose terms end at (1, 10) and (3, 20).
    fn later(established: bool) -> pb::Generation {
        pb::Generation {
            number: number(1, 3),
            lineage: 77,
            ends: vec![LogId::new(1, 10).into(), LogId::new(3, 20).into()],
            voters: vec![3, 4, 5],
            established,
            log_id: 9,
        }
    }

    fn member(id: u64, term: u64, index: u64) -> Own {
        Own {
            id,
            generation: 0,
            promise: pb::Promise::default(),
            is_halted: false,
            last: Some(LogId::new(term, index)),
            committed: Some(LogId::new(1, 5)),
            log_id: 9,
        }
    }

    #[test]
    fn another_log_is_fenced_although_its_entry_ids_fit() {
        let verdict = |log_id, index, later: &pb::Generation| {
            let own = Own {
                log_id,
                ..member(4, 1, index)
            };
            judge(&own, later)
        };
        assert_eq!(verdict(8, 10, &later(true)), Verdict::Fence);
        assert_eq!(verdict(0, 2, &later(true)), Verdict::Fence);
        assert_eq!(verdict(8, 10, &later(false)), Verdict::Ignore);
        assert_eq!(verdict(0, 0, &later(true)), Verdict::Follow);
        let of_an_earlier_version = pb::Generation {
            log_id: 0,
            ..later(true)
        };
        assert_eq!(verdict(9, 10, &of_an_earlier_version), Verdict::Follow);
    }

    #[test]
    fn only_a_prefix_of_the_new_log_follows_it() {
        let verdict = |term, index| judge(&member(0, term, index), &later(true));
        assert_eq!([verdict(1, 10), verdict(3, 20)], [Verdict::Follow; 2]);
        let diverged = [
            verdict(1, 11),
            verdict(2, 11),
            verdict(3, 21),
            verdict(4, 21),
        ];
        assert_eq!(diverged, [Verdict::Fence; 4]);
    }

    #[test]
    fn a_generation_that_has_committed_nothing_only_invites_its_voters() {
        let verdict = |id, index| judge(&member(id, 3, index), &later(false));
        assert_eq!(verdict(4, 20), Verdict::Follow);
        let others = [verdict(4, 21), verdict(0, 20), verdict(0, 21)];
        assert_eq!(others, [Verdict::Ignore; 3]);
    }

    #[test]
    fn a_participant_drops_uncommitted_entries_only_while_it_is_halted() {
        let promised = |round, lineage, is_halted| Own {
            promise: pb::Promise { round, lineage },
            is_halted,
            ..member(4, 2, 12)
        };
        let verdict = |own| judge(&own, &later(true));
        assert_eq!(verdict(promised(1, 77, true)), Verdict::Vote);
        assert_eq!(verdict(promised(1, 77, false)), Verdict::Fence);
        assert_eq!(verdict(promised(2, 78, true)), Verdict::Ignore);
    }
}
