//! Through any takeovers, each generation has one log, and no member loses an entry that it has
//! applied. An acknowledged send is in the last log, or in what the operator has salvaged.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::message::record;
use raftmq_store::{CommitLog, LogId};

use crate::history::{Check, EntryMark, History, Outcome};
use crate::os::{Nanos, SECOND};
use crate::replay::{mark, message};
use crate::violation;

#[derive(Default)]
pub struct Forks {
    /// What some member has applied, by its own generation and the index. A takeover may commit
    /// an entry that the old side has replaced.
    applied: BTreeMap<(u32, u64), EntryMark>,
    /// The last entry that each member has applied.
    kept: BTreeMap<usize, (u64, EntryMark)>,
    salvaged: BTreeSet<u64>,
}

impl Forks {
    /// `applied` is `None` until the member's generation is settled.
    pub fn check(
        &mut self,
        member: usize,
        log: &CommitLog,
        applied: Option<(u32, LogId)>,
    ) -> Check {
        let kept = self.kept.get(&member).copied();
        if let Some((index, known)) = kept
            && (index >= log.next_index() || mark(log, index)? != Some(known))
        {
            return violation!("one_log", "n{member} has lost {known:?} at {index}");
        }
        let next = kept.map_or(0, |(index, _)| index + 1);
        let Some((generation, applied)) = applied else {
            return Ok(());
        };
        for index in next..=applied.index {
            let Some(found) = mark(log, index)? else {
                continue;
            };
            let known = *self.applied.entry((generation, index)).or_insert(found);
            if known != found {
                return violation!(
                    "one_log",
                    "n{member} applied {found:?} at {index}, others {known:?}"
                );
            }
            self.kept.insert(member, (index, found));
        }
        Ok(())
    }

    /// A member's disk may have lost what it had applied.
    pub fn forget(&mut self, member: usize) {
        self.kept.remove(&member);
    }

    /// The generations that have committed an entry.
    pub fn generations(&self) -> usize {
        BTreeSet::from_iter(self.applied.keys().map(|(generation, _)| generation)).len()
    }

    /// Keeps the sends of those entries that the new log is not known to have.
    pub fn salvage(&mut self, log: &CommitLog, has: impl Fn(LogId) -> bool) {
        self.salvaged.append(&mut attempts(log, |id| !has(id)));
    }

    /// Returns how many acknowledged sends the last log lacks. With `limit`, they were all begun
    /// within about that time.
    pub fn check_end(
        &self,
        history: &History,
        log: &CommitLog,
        limit: Option<Nanos>,
    ) -> Result<u64, crate::history::Violation> {
        let (present, mut begun) = (attempts(log, |_| true), BTreeSet::new());
        for (id, attempt) in (0..).zip(&history.attempts) {
            if matches!(attempt.outcome, Some(Outcome::Stored(_))) && !present.contains(&id) {
                if !self.salvaged.contains(&id) {
                    return violation!("salvage", "{attempt:?} is neither stored nor salvaged");
                }
                begun.insert((attempt.begun, id));
            }
        }
        let span = begun.last().zip(begun.first()).map(|(a, b)| a.0 - b.0);
        // A send begins before it reaches the leader, which is when the limit applies.
        if span
            .zip(limit)
            .is_some_and(|(span, limit)| span > limit + SECOND)
        {
            return violation!("lag_limit", "the lost sends span {span:?} ns");
        }
        Ok(begun.len() as u64)
    }
}

fn attempts(log: &CommitLog, is_wanted: impl Fn(LogId) -> bool) -> BTreeSet<u64> {
    // A power loss can leave a hole among unflushed entries, and nobody repairs a fenced log.
    let entries = (log.first_index()..log.next_index()).flat_map(|at| log.read(at, at + 1, None));
    let entries: Vec<_> = entries.flatten().collect();
    let entries = entries.iter().filter(|entry| is_wanted(entry.id));
    let records = entries.flat_map(|entry| record::records(entry.records_slice()).flatten());
    let messages = records.filter_map(|record| message(record.body()));
    messages.map(|(attempt, _)| attempt).collect()
}
