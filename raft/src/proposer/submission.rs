//! Submissions and their outcomes.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::BytesMut;
use raftmq_proto::command::{Op, Write};

use crate::quorum_state::QuorumLoss;

/// Messages for one queue, to be stored together.
#[derive(Debug)]
pub struct Messages {
    /// Topic.
    pub topic: Arc<str>,
    /// Queue within the topic.
    pub queue_id: i32,
    /// Records back to back, as `NewRecord::encode` makes them, all of this topic and queue. Queue
    /// offset, physical offset and store time are stamped into them.
    pub records: BytesMut,
    /// Number of records, at least 1.
    pub count: u32,
}

/// Messages and rows of replicated tables that are applied as a whole or not at all.
#[derive(Debug, Default)]
pub struct Step {
    /// The state that the step was decided on holds in this term only: in any other term the step
    /// is refused with [`ProposeError::NotLeader`]. `None` for a step that does not depend on the
    /// leader.
    pub term: Option<u64>,
    /// Messages of any queues, in this order. Those that have a store time keep it.
    pub messages: Vec<Messages>,
    /// Rows to put or to delete. [`Write::record`] counts the records of all `messages`, from 0.
    pub writes: Vec<Write>,
}

/// What can be submitted. A submission is never split over several entries.
#[derive(Debug, derive_more::From)]
pub enum Submission {
    /// Messages for one queue.
    Messages(Messages),
    /// Messages and rows that go together.
    Step(Step),
    /// Changes of topics, groups, consumer offsets and the like, in this order. Each is applied or refused by itself.
    Ops(Vec<Op>),
    /// As `Ops`, but rejected with [`ProposeError::NotLeader`] in any other term. It may include
    /// steps without records, so that metadata and rows change in one entry.
    #[from(skip)]
    OpsInTerm(u64, Vec<Op>),
}

/// Receives the outcome of a submission: called exactly once, whatever happens, on any thread, also
/// within [`crate::Group::submit`]. Must not block. Applied submissions are told in the order of
/// the log, before the next entries are applied, except that a busy group tells sends later.
pub type Done = Box<dyn FnOnce(Result<Stored, ProposeError>) + Send>;

/// Where messages were stored. They are committed and applied: consumers can read them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Queue offset of the first message; the others of the same queue follow without a gap. 0
    /// without messages, and for records that stand in no consume queue.
    pub queue_offset: u64,
    /// Physical offset of each message.
    pub physical_offsets: PhysicalOffsets,
}

/// One offset for each message of a submission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PhysicalOffsets(Few);

/// Nearly all submissions are one message, which should not cost an allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Few {
    One([u64; 1]),
    Any(Vec<u64>),
}

impl PhysicalOffsets {
    pub(super) fn with_capacity(count: usize) -> Self {
        PhysicalOffsets(if count == 1 {
            Few::One([0])
        } else {
            Few::Any(Vec::with_capacity(count))
        })
    }

    pub(super) fn push(&mut self, offset: u64) {
        match &mut self.0 {
            Few::One(one) => *one = [offset],
            Few::Any(many) => many.push(offset),
        }
    }

    pub(super) fn add(&mut self, base: u64) {
        let offsets = match &mut self.0 {
            Few::One(one) => one.as_mut_slice(),
            Few::Any(many) => many.as_mut_slice(),
        };
        for offset in offsets {
            *offset += base;
        }
    }
}

impl Deref for PhysicalOffsets {
    type Target = [u64];

    fn deref(&self) -> &[u64] {
        match &self.0 {
            Few::One(one) => one,
            Few::Any(many) => many,
        }
    }
}

/// Why a submission was not stored, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member does not lead, or has lost touch with a quorum. Nothing was stored.
    #[error("this member is not the leader (leader: {leader:?})")]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// A bound is reached. Nothing was stored.
    #[error("{what}: {value}, limit {limit} ({key})")]
    Busy {
        /// What there is too much of.
        what: &'static str,
        /// How much it would have been.
        value: u64,
        /// How much is allowed.
        limit: u64,
        /// The configuration key of the limit.
        key: &'static str,
    },
    /// The disk is full. Nothing was stored.
    #[error("disk full: {what}")]
    DiskFull {
        /// Which folder, how much is used, and the limit.
        what: Arc<str>,
    },
    /// A majority of the standby lacks too much of the log. Nothing was stored.
    #[error("the standby region is more than standbyLagMax = {limit_ms} ms behind, or unreachable")]
    StandbyBehind {
        /// The limit.
        limit_ms: u64,
    },
    /// Longer than any entry of the log may be. Nothing was stored; retrying is pointless.
    #[error("{size} bytes exceed the log entry limit of {limit}")]
    TooLarge {
        /// Bytes submitted.
        size: u64,
        /// Most that fit.
        limit: u64,
    },
    /// The submission is not what it says it is. Nothing was stored; retrying is pointless.
    #[error("malformed submission: {what}")]
    Malformed {
        /// What is wrong with it.
        what: String,
    },
    /// Refused at apply because its queue offsets had become stale. Nothing was stored, and it may
    /// be submitted again at once.
    #[error("the assigned queue offsets had become stale; nothing was stored")]
    Renumber,
    /// An operation that no member can apply. The others of the submission were applied.
    #[error("operation {nth} of {count} was rejected when it was applied")]
    Refused {
        /// Its number, from 1.
        nth: usize,
        /// Number of operations in the submission.
        count: usize,
    },
    /// Members of an older version could not apply the submission. Nothing was stored.
    #[error(
        "the group has feature level {level} until all its members run a version that supports \
         level {needed} (see memberStatus)"
    )]
    FeatureLevel {
        /// The group's level.
        level: u32,
        /// The level that the submission needs.
        needed: u32,
    },
    /// The leader changed while the submission was under way. It may or may not be stored.
    #[error("leadership changed before the outcome was known; it may or may not be stored")]
    Unknown,
    /// The deadline has passed. It may or may not be stored.
    #[error("not acknowledged by a quorum within {within_ms} ms")]
    Late {
        /// How long the outcome was waited for.
        within_ms: u64,
    },
    /// Too few members answer for a quorum. It may or may not be stored.
    #[error("group {group} has {loss}")]
    NoQuorum {
        /// The group.
        group: String,
        /// The members that answer.
        loss: Arc<QuorumLoss>,
    },
    /// The Raft core or the store has failed; this process must be restarted.
    #[error("this member has failed: {0}")]
    Poisoned(String),
    /// The group is being shut down. Nothing was stored.
    #[error("this member is shutting down")]
    Closed,
}

/// Sees to it that a [`Done`] is called exactly once.
pub(super) struct Waiter {
    done: Option<Done>,
    /// The outcome if the submission is dropped without one.
    otherwise: ProposeError,
}

impl Waiter {
    /// A waiter whose submission has not left this member's queue.
    pub(super) fn new(done: Done) -> Self {
        Waiter {
            done: Some(done),
            otherwise: ProposeError::Closed,
        }
    }

    /// To be called when the submission becomes part of an entry: from now on it may get into the
    /// log even if its outcome never becomes known here.
    pub(super) fn proposed(&mut self) {
        self.otherwise = ProposeError::Unknown;
    }

    pub(super) fn complete(mut self, outcome: Result<Stored, ProposeError>) {
        self.call(outcome);
    }

    fn call(&mut self, outcome: Result<Stored, ProposeError>) {
        if let Some(done) = self.done.take() {
            // A panic here would end the apply task, and with it this member.
            if catch_unwind(AssertUnwindSafe(move || done(outcome))).is_err() {
                tracing::error!("the receiver of a submission's outcome panicked");
            }
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if self.done.is_some() {
            let outcome = Err(self.otherwise.clone());
            self.call(outcome);
        }
    }
}
