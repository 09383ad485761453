//! A leader that lacks committed entries leads a new era, by which members find the fork.

use raftmq_raft::era_of;

use crate::history::{Check, History};
use crate::violation;

/// When the first leader after an outage begins. `before` entries were committed until then.
pub fn check(history: &History, before: usize, member: usize, term: u64) -> Check {
    let lost = before - history.committed.len();
    // A log that ends at entry 0 has no era to leave.
    match history.committed.last() {
        Some(last) if lost > 0 && last.term > 0 && era_of(last.term) == era_of(term) => violation!(
            "marked_loss",
            "n{member} lacks {lost} committed entries, and continues term {} in term {term}",
            last.term
        ),
        _ => Ok(()),
    }
}
