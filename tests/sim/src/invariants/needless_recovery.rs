//! An intact member votes. One that recovers without a reason can stop its group: it waits for
//! members that may be down.

use crate::history::Check;
use crate::member::Member;
use crate::violation;

pub fn check(member: &Member) -> Check {
    // A spare machine starts without a log.
    let has_reason = member.recovering || member.suspect || member.restored;
    let is_spare = member.id >= crate::MEMBERS;
    if !has_reason && !is_spare && member.group().is_some_and(|group| group.recovering()) {
        return violation!(
            "needless_recovery",
            "n{} has lost nothing and does not vote",
            member.id
        );
    }
    Ok(())
}
