//! Changes the membership: the leader checks a change, then commits it with openraft's joint consensus.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, RaftError};
use tokio::time::timeout;

use super::checks::require_member;
use super::{MemberError, Members};
use crate::role::NotLeader;
use crate::types::{ClientWriteError, Node};

/// How long a change may take to be committed.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);

/// A change of the group's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// A new member, without a vote, at `host:port`. It has to be running.
    Add {
        /// An id that no member of the group has.
        id: u64,
        /// Where it listens for the others.
        address: String,
    },
    /// A learner that has caught up gets a vote.
    Promote {
        /// The learner.
        id: u64,
    },
    /// A member leaves the group.
    Remove {
        /// The member.
        id: u64,
    },
    /// A learner that has caught up takes the vote and the place of a member, which leaves the group.
    Replace {
        /// The member that leaves.
        id: u64,
        /// The learner.
        by: u64,
    },
    /// A member is at another `host:port` now.
    Move {
        /// The member.
        id: u64,
        /// Where it listens for the others.
        address: String,
    },
}

impl Members {
    /// Checks a change and commits it.
    pub(crate) async fn change(&self, change: MemberChange) -> Result<(), MemberError> {
        let role = *self.transfer.role.borrow();
        if !role.serving {
            let leader = role.leader.filter(|id| *id != self.options.self_id);
            return Err(NotLeader { leader }.into());
        }
        let Ok(_lock) = self.change_lock.try_lock() else {
            return Err(MemberError::UnderWay);
        };
        let membership = self.membership();
        if membership.get_joint_config().len() > 1 {
            return Err(MemberError::UnderWay);
        }
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if !voters.contains(&self.options.self_id) {
            // This member was removed from the group, and is about to notice that.
            return Err(NotLeader { leader: None }.into());
        }
        let change = match change {
            MemberChange::Add { id, address } => {
                if let Some(node) = membership.get_node(&id) {
                    let address = node.addr.clone();
                    return Err(MemberError::IdInUse { id, address });
                }
                let node = self.check_address(&membership, id, address).await?;
                ChangeMembers::SetNodes(self.with_regions(&membership, id, node).await)
            }
            MemberChange::Move { id, address } => {
                require_member(&membership, id)?;
                let node = self.check_address(&membership, id, address).await?;
                ChangeMembers::SetNodes(self.with_regions(&membership, id, node).await)
            }
            MemberChange::Promote { id } => {
                require_member(&membership, id)?;
                if voters.contains(&id) {
                    return Err(MemberError::Voter(id));
                }
                self.require_caught_up(id).await?;
                let mut after = voters;
                after.insert(id);
                self.require_quorum(&after).await?;
                ChangeMembers::AddVoterIds(BTreeSet::from([id]))
            }
            MemberChange::Remove { id } => {
                require_member(&membership, id)?;
                let mut after = voters;
                if after.remove(&id) {
                    self.require_quorum(&after).await?;
                    self.step_aside(id).await?;
                    ChangeMembers::RemoveVoters(BTreeSet::from([id]))
                } else {
                    ChangeMembers::RemoveNodes(BTreeSet::from([id]))
                }
            }
            MemberChange::Replace { id, by } => {
                require_member(&membership, id)?;
                require_member(&membership, by)?;
                if voters.contains(&by) {
                    return Err(MemberError::Voter(by));
                }
                let mut after = voters;
                if !after.remove(&id) {
                    return Err(MemberError::NoVote(id));
                }
                self.require_caught_up(by).await?;
                after.insert(by);
                self.require_quorum(&after).await?;
                self.step_aside(id).await?;
                ChangeMembers::Batch(vec![
                    ChangeMembers::AddVoterIds(BTreeSet::from([by])),
                    ChangeMembers::RemoveVoters(BTreeSet::from([id])),
                ])
            }
        };
        self.commit(change).await
    }

    /// Returns once a quorum has the change.
    pub(crate) async fn commit(&self, change: ChangeMembers<u64, Node>) -> Result<(), MemberError> {
        self.commit_keeping(change, false).await
    }

    /// With `keeps_learners`, members that lose their vote stay in the group.
    pub(super) async fn commit_keeping(
        &self,
        change: ChangeMembers<u64, Node>,
        keeps_learners: bool,
    ) -> Result<(), MemberError> {
        let what = change.to_string();
        // The Raft core waits for the flush of this entry, with ASYNC_FLUSH too. Flushing the log before leaves it little to
        // wait for.
        let log = self.store.log.clone();
        let changing = async {
            drop(crate::blocking::spawn_blocking(move || log.flush()).await);
            self.raft.change_membership(change, keeps_learners).await
        };
        let outcome = timeout(COMMITTED_WITHIN, changing)
            .await
            .map_err(|_elapsed| MemberError::Timeout(COMMITTED_WITHIN))?;
        match outcome {
            Ok(_committed) => {
                tracing::info!(group = %self.options.group, member = self.options.self_id,
                    change = what, members = %self.membership().membership(), "membership changed");
                Ok(())
            }
            // The first half of the change is in the log, and the next leader goes on from there.
            Err(RaftError::APIError(_)) if self.membership().get_joint_config().len() > 1 => {
                Err(MemberError::HalfDone)
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => Err(NotLeader {
                leader: to.leader_id,
            }
            .into()),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            ))) => Err(MemberError::UnderWay),
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(NotLeader { leader: None }.into())
            }
            Err(error) => Err(MemberError::Stopped(error.to_string())),
        }
    }

    /// Hands leadership over if the change removes this member: a leader does not remove itself. The error then names the
    /// next leader, which takes the change.
    async fn step_aside(&self, id: u64) -> Result<(), MemberError> {
        if id != self.options.self_id {
            return Ok(());
        }
        match self.transfer.run(None).await {
            Ok(leader) => Err(NotLeader {
                leader: Some(leader),
            }
            .into()),
            Err(error) => Err(MemberError::Leads {
                id,
                cause: error.to_string(),
            }),
        }
    }
}
