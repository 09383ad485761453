//! Detects a member that runs from an older copy of its store.
//!
//! Such a store is consistent, so only other members can tell. Each remembers the newest entry that
//! it knows to be on another member's disk: a leader from acknowledgements, a follower from its
//! leader's heartbeats. It says so in its requests and survey responses, and the member compares
//! that with its log.
//!
//! Invariant: an intact member never contradicts a witness. It keeps a flushed entry until a leader
//! of a later term replaces it, and a committed one forever. [`OwnLog`] allows for an entry that
//! was committed only after it had been replaced here.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_store::{LogId, State};

use crate::pb;

/// Members that are remembered; far more than a group has.
const MEMBERS_MAX: usize = 64;

/// What this process has seen of the other members' logs.
#[derive(Default)]
pub(crate) struct Witness {
    /// Tells which entries are committed. `None` while this member has no store.
    state: Option<Arc<State>>,
    flushed: Mutex<BTreeMap<u64, LogId>>,
}

impl Witness {
    pub(crate) fn new(state: Arc<State>) -> Self {
        Witness {
            state: Some(state),
            flushed: Mutex::default(),
        }
    }

    /// Records that `member` has flushed its log up to `entry`.
    pub(crate) fn observe(&self, member: u64, entry: pb::LogId) {
        let entry = from_wire(entry);
        let mut flushed = self.flushed.lock();
        let known = flushed.entry(member).or_insert(entry);
        *known = entry.max(*known);
        if flushed.len() > MEMBERS_MAX {
            flushed.pop_first();
        }
    }

    /// What `member` is known to have had.
    pub(crate) fn of(&self, member: u64) -> Option<pb::Witnessed> {
        let flushed = *self.flushed.lock().get(&member)?;
        let state = self.state.as_ref()?;
        let same_term = |id: &LogId| id.term == flushed.term;
        let applied = state.applied().filter(same_term);
        // Two entries of one term are from the same log, so the earlier one is in both prefixes.
        let applied = applied.or_else(|| state.term_ends().into_iter().find(same_term));
        Some(pb::Witnessed {
            flushed: Some(to_wire(flushed)),
            committed: applied.map(|applied| to_wire(applied.min(flushed))),
        })
    }
}

/// The newest entry that this member's log has had since its start.
///
/// One leader can replace an entry here, and the next one can still commit it from another member's
/// log. This member then lacks a committed entry that it has had, although its store is intact.
#[derive(Default)]
pub(crate) struct OwnLog(Mutex<Option<LogId>>);

impl OwnLog {
    /// To be called when entries were removed by anything but a leader.
    pub(super) fn forget(&self) {
        *self.0.lock() = None;
    }

    /// An entry that this member had according to `witnessed`, and has lost with its store. To be
    /// called for every request, so also before a leader's stream truncates the log.
    pub(super) fn lost_entry(
        &self,
        witnessed: Option<pb::Witnessed>,
        last: Option<LogId>,
        term: u64,
    ) -> Option<LogId> {
        if crate::sim::skips(crate::sim::Safeguard::Witnesses) {
            return None;
        }
        let mut newest = self.0.lock();
        *newest = last.max(*newest);
        contradiction(witnessed?, *newest, term)
    }
}

fn contradiction(witnessed: pb::Witnessed, last: Option<LogId>, term: u64) -> Option<LogId> {
    let flushed = witnessed.flushed.map(from_wire);
    let irreplaceable = flushed.filter(|flushed| term <= flushed.term);
    let expected = irreplaceable.max(witnessed.committed.map(from_wire));
    expected.filter(|_| last < expected)
}

fn from_wire(pb::LogId { term, index }: pb::LogId) -> LogId {
    LogId { term, index }
}

fn to_wire(LogId { term, index }: LogId) -> pb::LogId {
    pb::LogId { term, index }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The member had flushed entry 20 of term 5, and entry 18 is committed.
    fn lost(last: Option<(u64, u64)>, term: u64) -> Option<u64> {
        let witnessed = pb::Witnessed {
            flushed: Some(to_wire(LogId::new(5, 20))),
            committed: Some(to_wire(LogId::new(5, 18))),
        };
        let last = last.map(|(term, index)| LogId::new(term, index));
        contradiction(witnessed, last, term).map(|lost| lost.index)
    }

    #[test]
    fn a_flushed_entry_stays_within_its_term() {
        assert_eq!(lost(Some((5, 20)), 5), None);
        assert_eq!(lost(Some((5, 21)), 5), None);
        assert_eq!(lost(Some((5, 19)), 5), Some(20));
        assert_eq!(lost(Some((4, 90)), 4), Some(20));
        assert_eq!(lost(None, 0), Some(20));
    }

    #[test]
    fn an_entry_that_is_committed_after_its_truncation_is_not_lost() {
        let entry = LogId::new(3, 20);
        let witnessed = Some(pb::Witnessed {
            flushed: Some(to_wire(entry)),
            committed: Some(to_wire(entry)),
        });
        let truncated = Some(LogId::new(3, 18));
        let intact = OwnLog::default();
        assert_eq!(intact.lost_entry(None, Some(entry), 3), None);
        assert_eq!(intact.lost_entry(witnessed, truncated, 5), None);
        let older_copy = OwnLog::default();
        assert_eq!(older_copy.lost_entry(witnessed, truncated, 5), Some(entry));
    }

    #[test]
    fn a_later_leader_replaces_only_uncommitted_entries() {
        assert_eq!(lost(Some((5, 18)), 6), None);
        assert_eq!(lost(Some((6, 19)), 6), None);
        assert_eq!(lost(Some((5, 17)), 6), Some(18));
    }
}
