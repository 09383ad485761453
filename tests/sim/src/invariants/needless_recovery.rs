//! An intact member votes. One that recovers without a reason can stop its group: it waits for
//! members that may be down. A power loss with `SYNC_FLUSH` is no reason.

use raftmq_raft::era_of;

use crate::history::Check;
use crate::member::Member;
use crate::violation;

pub fn check(member: &Member) -> Check {
    // A spare machine starts without a log.
    let is_spare = member.id >= crate::MEMBERS;
    if !member.may_have_lost()
        && !is_spare
        && member.group().is_some_and(|group| group.recovering())
    {
        return violation!(
            "needless_recovery",
            "n{} has lost nothing and does not vote",
            member.id
        );
    }
    Ok(())
}

/// For a leader of a group whose intact members have always been a quorum.
pub fn check_era(member: usize, term: u64) -> Check {
    match era_of(term) {
        0 => Ok(()),
        _ => violation!(
            "needless_recovery",
            "n{member} leads a new era in term {term}, although a quorum has lost nothing"
        ),
    }
}
