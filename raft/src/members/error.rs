//! Why a change of members was refused or failed.

use std::time::Duration;

use crate::role::NotLeader;

/// Why members were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// This member does not lead.
    #[error(transparent)]
    NotLeader(#[from] NotLeader),
    /// No such member.
    #[error("no member of the group has the id n{id}; its members are {members}")]
    Unknown {
        /// The id.
        id: u64,
        /// The group's members.
        members: String,
    },
    /// The id is taken.
    #[error("the id n{id} is in use: that member is at {address}")]
    IdInUse {
        /// The id.
        id: u64,
        /// Where its owner is.
        address: String,
    },
    /// The address is taken.
    #[error("the address {address} is in use: n{id} is there")]
    AddressInUse {
        /// The address.
        address: String,
        /// The member that has it.
        id: u64,
    },
    /// The text is not an address.
    #[error("'{0}' is not a valid address: use host:port, such as 192.168.0.4:40911")]
    Address(String),
    /// The member votes already.
    #[error("n{0} is already a voter")]
    Voter(u64),
    /// The member to be replaced has no vote that the other one could take over.
    #[error("n{0} is not a voter: remove it and promote the new member instead")]
    NoVote(u64),
    /// The member does not answer.
    #[error(
        "n{id} does not respond at {address}: {cause}; start it there first, and wait until it \
         logs 'member started'"
    )]
    Silent {
        /// The member.
        id: u64,
        /// Where it should be.
        address: String,
        /// What the connection said.
        cause: String,
    },
    /// The learner lacks too many entries, or entries that it acknowledged once.
    #[error("n{id} has not caught up: {what}; retry when memberStatus shows that it has")]
    Behind {
        /// The learner.
        id: u64,
        /// What it lacks.
        what: String,
    },
    /// Too few voters could commit.
    #[error(
        "this would lose the quorum: {needed} of the resulting voters {voters} must be reachable, \
         caught up and voting, but only {able} are"
    )]
    Quorum {
        /// Voters after the change.
        voters: String,
        /// How many of them make a quorum.
        needed: usize,
        /// How many of them answer, keep up and vote now.
        able: usize,
    },
    /// Another change is not finished.
    #[error("another membership change is in progress")]
    UnderWay,
    /// Leadership would have to move first and did not.
    #[error("n{id} is the leader, and the leadership transfer failed: {cause}")]
    Leads {
        /// The leader.
        id: u64,
        /// Why.
        cause: String,
    },
    /// The change was not committed in time. It may still take effect.
    #[error("outcome unknown: the change was not committed within {} s", .0.as_secs())]
    Timeout(Duration),
    /// Leadership was lost in the middle of the change. It may still take effect.
    #[error(
        "outcome unknown: the change is partly committed, and the next leader will complete it"
    )]
    HalfDone,
    /// The Raft core has stopped.
    #[error("the Raft core has stopped: {0}")]
    Stopped(String),
}
