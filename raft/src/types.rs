//! The one place where openraft's generics are spelled out.
//!
//! An [`Entry`] has one of two forms. On the leader a new entry is *fresh*: openraft gives an id to
//! a [`Proposal`] (or to a blank or membership payload), and the commit log gives it its position
//! and its bytes. Every other entry is *stored*: its bytes are final, a slice of the memory-mapped
//! segment or of the buffer in which the entry was received. Followers append these bytes
//! unchanged, so every member's log has exactly the bytes that the leader wrote.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use openraft::entry::{RaftEntry, RaftPayload};
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftTypeConfig};
use raftmq_store::{EntryKind, StoredEntry};

use crate::encoding::{MalformedMembership, decode_membership};
use crate::runtime::Runtime;
use crate::state_machine::StateMachine;

/// openraft's type parameters, chosen once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = Proposal;
    type R = EntryApplied;
    type NodeId = u64;
    type Node = Node;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::impls::ChangeMembers<u64, Node>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Completion<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// A member as the membership entry records it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Node {
    /// `host:port` or `[ipv6]:port`.
    pub(crate) addr: String,
    /// Empty in a group that has never had two regions.
    pub(crate) region: String,
}

impl Node {
    pub(crate) fn new(addr: impl ToString) -> Node {
        Node {
            addr: addr.to_string(),
            region: String::new(),
        }
    }
}

/// At most one leader a term, as in the Raft paper: an entry's id is its term and index.
pub(crate) type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
pub(crate) type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type Vote = openraft::impls::Vote<LeaderId>;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Membership = openraft::Membership<u64, Node>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;
pub(crate) type RaftState = openraft::RaftState<Types>;
pub(crate) type AppendEntriesRequest = openraft::raft::AppendEntriesRequest<Types>;
pub(crate) type AppendResult = openraft::raft::AppendResult<Types>;
pub(crate) type AppendError = openraft::raft::AppendError<Types>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<Types>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<Types>;
pub(crate) type TransferLeaderRequest = openraft::raft::TransferLeaderRequest<Types>;
pub(crate) type TransferLeaderResponse = openraft::raft::TransferLeaderResponse<Types>;
pub(crate) type TransferLeaderError = openraft::raft::TransferLeaderError<Types>;
pub(crate) type ClientWriteResult = openraft::raft::ClientWriteResult<Types>;
pub(crate) type ClientWriteError = openraft::errors::ClientWriteError<Types>;
pub(crate) type RPCError = openraft::errors::RPCError<Types>;
pub(crate) type Unreachable = openraft::errors::Unreachable<Types>;
pub(crate) type StreamingError = openraft::errors::StreamingError<Types>;
pub(crate) type IOFlushed = openraft::storage::IOFlushed<Types>;
pub(crate) type EntryResponder = openraft::storage::EntryResponder<Types>;
pub(crate) type LogState = openraft::LogState<Types>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<CommittedLeaderId, Membership, ()>;

/// Converts the store's log id to openraft's.
pub(crate) fn log_id(id: raftmq_store::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

/// Converts openraft's log id to the store's.
pub(crate) fn store_log_id(id: &LogId) -> raftmq_store::LogId {
    raftmq_store::LogId {
        term: id.leader_id.term,
        index: id.index,
    }
}

/// Handles a vote request as a part of a leadership transfer, which no lease holds back.
///
/// openraft exempts only a transfer that the leader of this member has authorized. The wire format
/// does not name that leader, and no read relies on the lease, so every transfer is exempt.
pub(crate) async fn vote_despite_lease(
    raft: &Raft,
    mut request: VoteRequest,
) -> Result<VoteResponse, openraft::errors::RaftError<Types>> {
    loop {
        let response = raft.vote(request.clone()).await?;
        // The leader is taken from each rejection, because it can change before the next request.
        let named = request.leadership_transfer_from.replace(response.vote);
        if response.vote_granted || !response.vote.committed || named == Some(response.vote) {
            return Ok(response);
        }
    }
}

/// What the proposer wants in the log: the body of an entry that has no id and no position yet.
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("Proposal({command_len} + {} bytes)", body.len())]
pub(crate) struct Proposal {
    /// Leading bytes of `body` that are an encoded command; the rest is message records.
    pub(crate) command_len: u32,
    pub(crate) body: BytesMut,
}

/// What the proposer learns about an entry once it is applied.
#[derive(Debug, Default)]
pub(crate) struct EntryApplied {
    /// Position of the entry's header in the log.
    pub(crate) position: u64,
    /// Physical offsets of the records that were refused, ascending; normally none.
    pub(crate) refused: Vec<u64>,
    /// Indexes, from 0, of the entry's operations that were refused, ascending; normally none.
    pub(crate) refused_ops: Vec<usize>,
}

/// Content of an entry, see the module's introduction.
#[derive(derive_more::Debug, derive_more::Display)]
#[display("{self:?}")]
pub(crate) enum Payload {
    #[debug("blank")]
    Blank,
    #[debug("{_0}")]
    Proposal(Proposal),
    #[debug("membership {_0}")]
    Membership(Membership),
    #[debug("{:?} at {} ({} bytes)", _0.entry.kind, _0.entry.position, _0.entry.raw.len())]
    Stored(StoredPayload),
    /// A committed entry that was not read, for a follower that may have it already. It is never
    /// sent or stored: the network turns it into a check that the follower has its id.
    #[debug("unread")]
    Unread,
}

/// An entry whose bytes are final.
pub(crate) struct StoredPayload {
    pub(crate) entry: StoredEntry,
    /// Decoded body of a membership entry; `None` for other entries. Decoded when the entry is
    /// received or read, while a malformed one can still be refused.
    pub(crate) membership: Option<Arc<Membership>>,
}

impl RaftPayload for Payload {
    type D = Proposal;
    type Membership = Membership;

    fn blank() -> Self {
        Payload::Blank
    }

    fn with_normal(self, data: Proposal) -> Self {
        Payload::Proposal(data)
    }

    fn with_membership(self, membership: Membership) -> Self {
        Payload::Membership(membership)
    }

    fn get_membership(&self) -> Option<Membership> {
        match self {
            Payload::Membership(m) => Some(m.clone()),
            Payload::Stored(s) => s.membership.as_deref().cloned(),
            Payload::Blank | Payload::Proposal(_) | Payload::Unread => None,
        }
    }
}

/// A log entry on its way into or out of the commit log.
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{leader}.{index}: {payload:?}")]
pub(crate) struct Entry {
    leader: CommittedLeaderId,
    index: u64,
    pub(crate) payload: Payload,
}

impl Entry {
    /// Wraps an entry whose bytes are final. Fails when it is a membership entry that cannot be
    /// decoded.
    pub(crate) fn stored(entry: StoredEntry) -> Result<Self, MalformedMembership> {
        let membership = match entry.kind {
            EntryKind::Membership => Some(Arc::new(decode_membership(entry.body())?)),
            EntryKind::Blank | EntryKind::Data => None,
        };
        Ok(Entry {
            leader: CommittedLeaderId::new(entry.id.term),
            index: entry.id.index,
            payload: Payload::Stored(StoredPayload { entry, membership }),
        })
    }

    /// The bytes that travel to followers; `None` for an entry that was not read from the log.
    pub(crate) fn raw(&self) -> Option<&Bytes> {
        match &self.payload {
            Payload::Stored(s) => Some(&s.entry.raw),
            Payload::Blank | Payload::Proposal(_) | Payload::Membership(_) | Payload::Unread => {
                None
            }
        }
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = CommittedLeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        Entry {
            leader: log_id.leader_id,
            index: log_id.index,
            payload,
        }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId, u64) {
        (&self.leader, self.index)
    }

    fn get_membership(&self) -> Option<Membership> {
        self.payload.get_membership()
    }
}

/// Passes the outcome of a proposal to a closure, on the task where the outcome becomes known.
///
/// For an applied entry this is the apply task itself, so the results of a whole batch are
/// delivered without waking another task. When the Raft core stops, the closure is dropped without
/// a call: whatever has to happen then must be in the `Drop` of a value that the closure owns.
pub(crate) struct Completion<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Completion<T> {
    pub(crate) fn new(on_complete: impl FnOnce(T) + Send + 'static) -> Self {
        Completion(Box::new(on_complete))
    }
}

impl<T: Send + 'static> Responder<Types, T> for Completion<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}
