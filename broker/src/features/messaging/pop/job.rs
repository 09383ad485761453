//! What requests ask of a subscription's owner.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use raftmq_pop::{Pop, Popped, Receipt};
use raftmq_proto::body::PopLag;
use raftmq_proto::filter::TagFilter;

use crate::base::request::Refusal;
use crate::features::messaging::filter::Expression;
use crate::features::messaging::quota::Turn;
use crate::features::messaging::receive::Reply;

/// Expanded by the owner, as a small bit set stands for many.
pub(super) type Receipts = Box<dyn Iterator<Item = Receipt> + Send>;

pub(super) enum Job {
    Poll(Box<Poll>),
    /// Ends the polls with this attempt ID.
    Cancel(u64),
    Ack(Receipts, Reply<()>),
    Renew(Receipts),
    /// Replies with the time of the new handle.
    Change {
        receipt: Receipt,
        invisible_ms: u32,
        suspend: bool,
        reply: Reply<i64>,
    },
    DeadLetter(Receipt, Reply<()>),
    /// Replies with records, and with how many there are in all.
    Peek {
        queue_id: i32,
        count: usize,
        reply: Reply<(Vec<Bytes>, u64)>,
    },
    CountPolls(i32, Reply<usize>),
    Lag(Reply<PopLag>),
    /// Replies with the first unacknowledged offset of a queue, if it has a cursor.
    Offset(i32, Reply<Option<u64>>),
}

impl Job {
    pub(super) fn reject(self, refusal: Refusal) {
        match self {
            Job::Poll(poll) => drop(poll.reply.send(Err(refusal))),
            Job::Ack(_, reply) | Job::DeadLetter(_, reply) => drop(reply.send(Err(refusal))),
            Job::Change { reply, .. } => drop(reply.send(Err(refusal))),
            Job::Peek { reply, .. } => drop(reply.send(Err(refusal))),
            Job::CountPolls(_, reply) => drop(reply.send(Err(refusal))),
            Job::Lag(reply) => drop(reply.send(Err(refusal))),
            Job::Offset(_, reply) => drop(reply.send(Err(refusal))),
            Job::Cancel(_) | Job::Renew(_) => {}
        }
    }
}

/// A pop or a notification.
pub(super) struct Poll {
    pub(super) pop: Pop,
    /// Negative for all.
    pub(super) queue_id: i32,
    pub(super) filter: Filter,
    pub(super) is_notification: bool,
    /// gRPC clients do not pull their group's retry topic, so it is popped for them.
    pub(super) is_from_front: bool,
    /// Where a new group starts.
    pub(super) starts_at_min: bool,
    pub(super) until: Instant,
    pub(super) arrived: Instant,
    pub(super) user: Option<Arc<str>>,
    /// The turn that a quota has it wait for.
    pub(super) turn: Option<Turn>,
    /// It has not been served yet.
    pub(super) is_new: bool,
    pub(super) is_cancelled: bool,
    pub(super) reply: Reply<Polled>,
}

pub(super) struct Filter {
    pub(super) tags: TagFilter,
    pub(super) expression: Option<Arc<Expression>>,
}

#[derive(Default)]
pub(super) struct Polled {
    pub(super) popped: Popped,
    /// Messages were popped, or would be.
    pub(super) is_ready: bool,
    /// There are messages, but a quota allows none yet.
    pub(super) is_throttled: bool,
    /// Messages beyond the cursors.
    pub(super) rest: u64,
}
