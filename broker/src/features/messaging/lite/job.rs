//! What requests ask of a parent's owner.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use raftmq_lite::{Place, Pop, Popped, Receipt, Sync};
use tokio::sync::OwnedSemaphorePermit;

use crate::base::request::Refusal;
use crate::features::messaging::quota::Turn;
use crate::features::messaging::receive::Reply;

/// A consumer group and one of its clients.
pub(super) type Consumer = (Arc<str>, Arc<str>);

pub(super) enum Job {
    Poll(Box<Poll>),
    /// Ends a client's polls with this attempt ID.
    Cancel(Consumer, u64),
    Settle(Box<Settle>),
    Renew(Arc<str>, Vec<Receipt>, OwnedSemaphorePermit),
    Sync(Box<Subscribe>),
    /// Replies once the messages below this log position are indexed.
    Index(u64, Reply<()>),
    /// Replies with the times of a client's last request and delivery.
    Times(Consumer, Reply<Option<(i64, i64)>>),
    /// Serves the held polls of a group again.
    Trigger(Arc<str>),
}

impl Job {
    pub(super) fn reject(self, refusal: Refusal) {
        match self {
            Job::Poll(it) => drop(it.reply.send(Err(refusal))),
            Job::Settle(it) => drop(it.reply.send(Err(refusal))),
            Job::Sync(it) => drop(it.reply.map(|reply| reply.0.send(Err(refusal)))),
            Job::Index(_, reply) => drop(reply.send(Err(refusal))),
            Job::Times(_, reply) => drop(reply.send(Err(refusal))),
            Job::Cancel(..) | Job::Renew(..) | Job::Trigger(_) => {}
        }
    }
}

/// A request with a receipt.
pub(super) struct Settle {
    pub(super) group: Arc<str>,
    pub(super) receipt: Receipt,
    pub(super) how: How,
    /// The reply names the message's place, which takes a read.
    pub(super) is_traced: bool,
    pub(super) reply: Reply<Settled>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum How {
    Ack,
    DeadLetter,
    /// The invisible time in ms, and whether the next delivery is no attempt.
    Change(u32, bool),
}

#[derive(Default)]
pub(super) struct Settled {
    /// After a change, the time of the new handle.
    pub(super) pop_time: i64,
    pub(super) place: Option<Place>,
}

/// A change of subscriptions.
pub(super) struct Subscribe {
    pub(super) group: Arc<str>,
    pub(super) sync: Sync,
    /// The end of the log when it arrived.
    pub(super) position: u64,
    /// Gets the lite topics that the client has lost. `None` if the client has timed out.
    pub(super) reply: Option<(Reply<BTreeSet<String>>, OwnedSemaphorePermit)>,
}

/// A pop or a notification.
pub(super) struct Poll {
    pub(super) consumer: Consumer,
    pub(super) is_wildcard: bool,
    /// `None` for a notification.
    pub(super) pop: Option<Pop>,
    pub(super) until: Instant,
    pub(super) arrived: Instant,
    pub(super) user: Option<Arc<str>>,
    /// The turn that a quota has it wait for.
    pub(super) turn: Option<Turn>,
    pub(super) reply: Reply<Polled>,
    pub(super) _memory: OwnedSemaphorePermit,
}

#[derive(Default)]
pub(super) struct Polled {
    pub(super) popped: Popped,
    /// The lite topics that the client has lost.
    pub(super) evicted: BTreeSet<String>,
    /// A pop would find something.
    pub(super) is_ready: bool,
}
