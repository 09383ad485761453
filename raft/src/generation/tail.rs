//! What a takeover needs to know about the log of a member whose Raft core is not running.

use std::collections::BTreeMap;

use raftmq_store::{EntryKind, Error, LogId, NewEntry, Result, Store};

use super::log_id;
use super::rules::contains;
use crate::encoding::{decode_membership, encode_membership};
use crate::log_storage::READ_BYTES_MAX;
use crate::pb;
use crate::types::Membership;

/// The ends of this many terms fit the record's file.
const ENDS_MAX: usize = 20;

pub(super) struct Tail {
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
    /// The last entry of each of the last terms, ascending.
    pub(super) ends: Vec<pb::LogId>,
    /// The last one in the log, committed or not.
    pub(super) membership: Option<(LogId, Membership)>,
    /// See [`log_id`].
    pub(super) log_id: u32,
}

fn malformed(error: impl ToString) -> Error {
    let what = error.to_string();
    Error::Malformed { what }
}

impl Tail {
    /// Flushes the log, and reads what is not applied. `inherited` are the ends in the record of the
    /// member's generation, which may be older than its log.
    pub(super) fn read(store: &Store, inherited: &[pb::LogId]) -> Result<Tail> {
        let (log, state) = (&store.log, &store.state);
        log.flush()?;
        let (last, applied) = (log.last().or_else(|| log.purged()), state.applied());
        let marked = store.committed.load()?.filter(|id| Some(*id) <= last);
        let mut ends = state.term_ends();
        ends.extend(applied);
        let (mut membership, mut id) = (state.membership(), log_id::applied(state));
        let mut next = applied.map_or(0, |id| id.index + 1).max(log.first_index());
        while next < log.next_index() {
            for entry in log.read(next, log.next_index(), Some(READ_BYTES_MAX))? {
                if entry.kind == EntryKind::Membership {
                    membership = Some((entry.id, entry.body().to_vec()));
                }
                id = id.or_else(|| log_id::written_by(&entry));
                ends.pop_if(|end| end.term == entry.id.term);
                ends.push(entry.id);
                next = entry.id.index + 1;
            }
        }
        let first = ends.first().copied();
        let older = inherited.iter().map(|end| LogId::from(*end));
        let older = older.filter(|end| first.is_some_and(|first| end.term < first.term));
        let ends: Vec<_> = older.chain(ends).map(pb::LogId::from).collect();
        let decode = |(at, body): (LogId, Vec<u8>)| decode_membership(&body).map(|it| (at, it));
        Ok(Tail {
            last,
            committed: applied.max(marked),
            ends: ends[ends.len().saturating_sub(ENDS_MAX)..].to_vec(),
            membership: membership.map(decode).transpose().map_err(malformed)?,
            log_id: id.unwrap_or(0),
        })
    }

    /// Removes the uncommitted entries that a generation lacks. openraft cannot be left to do it:
    /// interrupted takeovers may leave two uncommitted memberships, and it takes the first for
    /// committed.
    pub(super) fn cut_at_fork(&self, store: &Store, ends: &[pb::LogId]) -> Result<()> {
        if contains(ends, self.last) {
            return Ok(());
        }
        let shared = self.ends.iter().filter_map(|own| {
            let other = ends.iter().find(|other| other.term == own.term)?;
            Some(own.index.min(other.index))
        });
        let kept = shared.max().max(self.committed.map(|id| id.index));
        store.log.truncate_after(kept)
    }

    /// Appends the first entry of a generation, which makes its voters the only ones. It is
    /// committed like any other, by a leader that they elect.
    pub(super) fn found(&self, store: &Store, generation: &pb::Generation) -> Result<()> {
        let nodes = self.membership.iter().flat_map(|(_, it)| it.nodes());
        let nodes: BTreeMap<_, _> = nodes.map(|(id, node)| (*id, node.clone())).collect();
        let voters = generation.voters.iter().copied().collect();
        let body = encode_membership(&Membership::new(vec![voters], nodes).map_err(malformed)?);
        let term = super::floor(generation.number).term;
        let entry = NewEntry::Fresh {
            id: LogId::new(term, store.log.next_index()),
            kind: EntryKind::Membership,
            command_len: u32::try_from(body.len()).map_err(malformed)?,
            body: body.as_slice().into(),
        };
        store.log.append([entry], Box::new(drop))?;
        store.log.flush()
    }
}

#[cfg(test)]
mod tests {
    use raftmq_store::StoreOptions;

    use super::*;
    use crate::types::Node;

    #[test]
    fn the_first_entries_of_interrupted_takeovers_are_truncated() {
        let directory = tempfile::tempdir().unwrap();
        let mut options = StoreOptions::new(directory.path(), "g", 0);
        options.segment_bytes = 4 << 20;
        let store = Store::open(options).unwrap();
        let nodes = BTreeMap::from([(0, Node::new("host:1"))]);
        let membership = Membership::new(vec![[0].into()], nodes).unwrap();
        let mut tail = Tail::read(&store, &[]).unwrap();
        tail.membership = Some((LogId::new(0, 0), membership));
        for number in 0..3 {
            let generation = pb::Generation {
                number,
                voters: vec![0],
                ..pb::Generation::default()
            };
            tail.found(&store, &generation).unwrap();
        }
        let tail = Tail::read(&store, &[]).unwrap();
        tail.cut_at_fork(&store, &tail.ends).unwrap();
        assert_eq!(store.log.next_index(), 3);
        tail.cut_at_fork(&store, &tail.ends[..1]).unwrap();
        assert_eq!(store.log.next_index(), 1);
    }
}
