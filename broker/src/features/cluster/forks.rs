//! Where this log has left another history: at a takeover, a restore or an adoption, or at an
//! election despite lost entries or deleted votes. Nothing outside the log begins a fork.
//!
//! Every member finds a recent fork in its applied terms, so no request precedes its discovery. The
//! leader also records it, because a trim removes those terms.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use raftmq_proto::command::Op;
use raftmq_raft::era_of;
use raftmq_store::{LogId, State};

use crate::base::tables::Table;

/// Key: the last term before a fork, [`CUT`], or `TERM@POSITION` from 0.10.0. Value: the fork's
/// position, and the time in ms at which it was recorded.
const FORKS: Table<(u64, i64)> = Table::pairs("raftmq.forks");
const CUT: &str = "cut";
/// A fork counts for at least this long, and for as long as it is in the log.
const KEPT_MS: i64 = 3 * 24 * 3600 * 1000;

/// The last terms before the forks among these terms, which are given by their last entries.
///
/// A takeover and a loss of entries begin an era. A restore is known by its first entry, which is a
/// membership where an elected leader writes a blank one. Only the latest `membership` is known.
fn forked_terms(ends: &[LogId], membership: Option<LogId>) -> impl Iterator<Item = u64> {
    let pairs = ends.iter().zip(ends.iter().skip(1));
    let forks = pairs.filter(move |(last, next)| {
        era_of(last.term) != era_of(next.term)
            || membership == Some(LogId::new(next.term, last.index + 1))
    });
    forks.map(|(last, _)| last.term)
}

/// The position of each fork by its key, and when it was recorded.
fn all(state: &State) -> BTreeMap<Arc<str>, (u64, Option<i64>)> {
    let mut ends = state.term_ends();
    ends.extend(state.applied());
    let found = forked_terms(&ends, state.membership().map(|(id, _)| id)).filter_map(|term| {
        let position = state.term_end_position(term)?;
        Some((Arc::from(term.to_string()), (position, None)))
    });
    let recorded = FORKS
        .rows(state)
        .map(|(key, (at, time))| (key, (at, Some(time))));
    let mut forks: BTreeMap<_, _> = found.collect();
    forks.extend(recorded);
    forks
}

/// The positions of the forks that still count.
pub(crate) fn positions(state: &State) -> Vec<u64> {
    all(state).into_values().map(|(at, _)| at).collect()
}

/// Describes the forks that still count, for `doctor`.
pub(crate) fn report(state: &State) -> Option<String> {
    let describe = |(key, (position, recorded)): (Arc<str>, (u64, Option<i64>))| {
        let kind = if *key == *CUT {
            "an adoption's cut"
        } else {
            "a fork"
        };
        let time = recorded.and_then(|ms| Timestamp::from_second(ms / 1000).ok());
        let time = time.map_or_else(|| "just now".to_owned(), |it| it.to_string());
        format!("{kind} at log position {position} ({time})")
    };
    let forks = Vec::from_iter(all(state).into_iter().map(describe));
    (!forks.is_empty()).then(|| forks.join(", "))
}

/// The operation that records the cut of an adoption. It replaces that of an earlier attempt.
pub(crate) fn at_cut(position: u64, now_ms: i64) -> Op {
    FORKS.put(CUT, &(position, now_ms))
}

/// The operations that record new forks, and forget those that no longer count.
pub(crate) fn changes(state: &State, now_ms: i64) -> Vec<Op> {
    let change = |(key, (position, recorded)): (Arc<str>, (u64, Option<i64>))| match recorded {
        None => Some(FORKS.put(&key, &(position, now_ms))),
        Some(time) if position < state.log_start() && now_ms.saturating_sub(time) > KEPT_MS => {
            Some(FORKS.delete(&key))
        }
        Some(_) => None,
    };
    all(state).into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_and_membership_changes_are_no_forks() {
        let ends = [(0, 0), (1, 10), (2, 20), (1 << 32, 21), ((1 << 32) + 1, 30)];
        let ends = ends.map(|(term, index)| LogId::new(term, index));
        let forks =
            |term, index| Vec::from_iter(forked_terms(&ends, Some(LogId::new(term, index))));
        assert_eq!([forks(0, 0), forks(2, 12)], [[2], [2]]);
        assert_eq!(forks(2, 11), [1, 2]);
    }

    #[test]
    fn an_election_despite_a_loss_is_a_fork() {
        let ends = [(1, 10), (65_537, 20), (65_538, 30)].map(|it| LogId::new(it.0, it.1));
        assert_eq!(Vec::from_iter(forked_terms(&ends, None)), [1]);
    }
}
