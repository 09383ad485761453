//! The role of this member in its group, and which member leads.

use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;

use crate::types::{Types, Vote};

/// This member does not lead the group, or cannot prove that it still does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this member is not the leader (leader: {leader:?})")]
pub struct NotLeader {
    /// The member that leads, if known.
    pub leader: Option<u64>,
}

/// What this member is in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleState {
    /// Decides what enters the log.
    Leader,
    /// Copies the leader's log and votes.
    Follower,
    /// Stands for election.
    Candidate,
    /// Copies the leader's log without a vote, or has not heard of a group yet.
    Learner,
}

/// This member's role at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Role {
    /// Term of the vote this member last saved, or of a newer leader that it hears.
    pub term: u64,
    /// The leader this member follows or is; it may be gone without this member knowing yet.
    pub leader: Option<u64>,
    /// What this member is.
    pub state: RoleState,
    /// This member leads, and everything earlier leaders acknowledged is applied here: queue
    /// offsets can be assigned and reads answered.
    pub serving: bool,
}

impl Role {
    pub(crate) const UNKNOWN: Role = Role {
        term: 0,
        leader: None,
        state: RoleState::Learner,
        serving: false,
    };

    /// The role according to the Raft core's metrics and to `newest`, the newest leader that has
    /// sent a heartbeat. The core follows a new leader only once its vote is saved: while a flush
    /// hangs, a deposed leader would otherwise still name itself as the leader.
    pub(crate) fn new(
        id: u64,
        metrics: &RaftServerMetrics<Types>,
        applied_term: u64,
        newest: Option<Vote>,
    ) -> Self {
        let vote = &metrics.vote;
        let term = vote.leader_id.term;
        if let Some(newest) = newest.filter(|newest| newest.leader_id.term > term)
            && metrics.state == ServerState::Leader
        {
            return Role {
                term: newest.leader_id.term,
                leader: Some(newest.leader_id.voted_for),
                state: RoleState::Follower,
                serving: false,
            };
        }
        let state = match metrics.state {
            ServerState::Leader => RoleState::Leader,
            ServerState::Follower => RoleState::Follower,
            ServerState::Candidate => RoleState::Candidate,
            ServerState::Learner | ServerState::Shutdown => RoleState::Learner,
        };
        // The first entry of a term is the leader's own blank one, so an applied entry of the term
        // means that everything before it is applied too.
        let serving = state == RoleState::Leader
            && vote.committed
            && vote.leader_id.voted_for == id
            && applied_term == term;
        Role {
            term,
            leader: metrics.current_leader,
            state,
            serving,
        }
    }
}

/// Waits until the role meets a condition, or the member has stopped.
///
/// `select!` needs this in place of `wait_for`, whose result holds the role's lock while the other
/// branches are dropped. A destructor that reads the role would deadlock with the Raft thread.
pub async fn until_role(
    mut role: tokio::sync::watch::Receiver<Role>,
    is_met: impl FnMut(&Role) -> bool,
) {
    drop(role.wait_for(is_met).await);
}
