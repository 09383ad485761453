//! The health checks of one member. None of them reads the store unless the Raft thread runs, so
//! they respond while a disk is frozen.

use raftmq_raft::{Group, QuorumState, RoleState, Trouble};
use raftmq_server::Check;

/// A follower that still has to apply more committed entries than this is not ready.
const ENTRIES_BEHIND_MAX: u64 = 1000;

/// Fails with the reason, in one line.
pub(super) fn run(check: Check, group: &Group) -> Result<(), String> {
    available(group)?;
    match check {
        Check::Available if group.is_idle_standby() => Err("this member is a standby".to_owned()),
        Check::Available => Ok(()),
        Check::Ready => ready(group),
        Check::Leads if leads(group) => Ok(()),
        Check::Leads => Err("this member is not the leader".to_owned()),
    }
}

/// [`Group::serves`], except that a role is not believed if the thread that updates it is blocked.
pub(super) fn leads(group: &Group) -> bool {
    group.serves() && !matches!(group.trouble(), Some(Trouble::Blocked(_)))
}

/// Whether clients are served no worse here than by another member.
fn available(group: &Group) -> Result<(), String> {
    if let Some(reason) = &*group.fatal().borrow() {
        return Err(format!("this member has failed: {reason}"));
    }
    if *group.removed().borrow() {
        return Err("this member was removed from its group".to_owned());
    }
    if let QuorumState::Lost(loss) = &*group.quorum_state().borrow() {
        return Err(loss.to_string());
    }
    let trouble = group.trouble().filter(|_| group.is_unavailable());
    trouble.map_or(Ok(()), |trouble| Err(describe(group, &trouble)))
}

/// Whether the member leads, or follows a leader and has applied nearly all that is committed.
fn ready(group: &Group) -> Result<(), String> {
    if *group.quorum_state().borrow() == QuorumState::Electing {
        return Err("no leader is known; an election is in progress".to_owned());
    }
    if let Some(trouble) = group.trouble() {
        return Err(describe(group, &trouble));
    }
    let role = *group.role().borrow();
    match role.state {
        _ if role.serving => return Ok(()),
        RoleState::Leader => {
            return Err(
                "this member was elected and is still applying entries from earlier terms"
                    .to_owned(),
            );
        }
        _ if role.leader.is_none() => return Err("no leader is known".to_owned()),
        _ => {}
    }
    let marks = group.watermarks();
    let index = |id: Option<raftmq_store::LogId>| id.map_or(0, |id| id.index);
    let behind = index(marks.committed).saturating_sub(index(marks.applied));
    if behind > ENTRIES_BEHIND_MAX {
        return Err(format!("{behind} committed entries are not applied yet"));
    }
    Ok(())
}

fn describe(group: &Group, trouble: &Trouble) -> String {
    format!("member n{}: {trouble}", group.self_id())
}
