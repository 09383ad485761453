//! What the operator has ordered, and what each consumer was told.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use raftmq_raft::era_of;

use super::transactions::Transaction;
use super::{CONSUMERS, Route};
use crate::history::Violation;
use crate::invariants::{no_needless_rewind, single_owner};
use crate::os::{self, Nanos};

/// A consumer in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reader {
    /// Its index in [`CONSUMERS`].
    pub consumer: usize,
    pub queue: i32,
}

/// A pull with its response.
pub struct Pulled {
    pub process: u16,
    pub route: Route,
    pub offset: i64,
    pub next: i64,
    pub is_at_end: bool,
    /// The response says that the offset is below the queue's minimum.
    pub is_removed: bool,
    pub messages: Vec<u64>,
}

/// Messages that a reader may skip: those below an offset, among the first so many that were sent.
pub struct Waiver {
    pub below: i64,
    pub sent: u64,
}

#[derive(Default)]
pub struct Account {
    /// When it first received each message.
    pub received: BTreeMap<u64, Nanos>,
    /// When it last received each message.
    pub last_received: BTreeMap<u64, Nanos>,
    /// The era of each offset at which it first received a message.
    pub eras: BTreeMap<i64, u64>,
    /// When it last received a message at each offset.
    pub served_at: BTreeMap<i64, Nanos>,
    pub waivers: Vec<Waiver>,
    /// The offsets that it was told were removed.
    pub passed: Vec<Range<i64>>,
    /// The offsets of all resets that were ordered.
    pub resets: BTreeSet<i64>,
    /// The highest offset whose commit was confirmed.
    pub committed: Option<i64>,
    /// The offsets of its commits without a confirmation, while a broker is being adopted.
    pub unconfirmed: Vec<i64>,
    /// Its group had an offset in the topic before this queue existed.
    precedes_queue: bool,
    /// The process that last received messages, and from which member in which term.
    pub served: Option<(u16, Route)>,
    /// When the group first responded to it after an adopted broker had.
    pub left_source: Option<Nanos>,
    is_at_source: bool,
    /// The term and the offset at which its last pull found no message.
    idle: Option<(u64, i64)>,
}

#[derive(Default)]
pub struct Ledger {
    pub accounts: BTreeMap<Reader, Account>,
    pub was_deleted: bool,
    pub has_forked: bool,
    /// An adoption's cut is a fork too, but it loses no consumer group's offsets.
    pub is_cut: bool,
    /// Whether the end that a new consumer has chosen also waives messages that are sent later. The
    /// broker does not know that consumer when the topic is recreated, and an adopted topic's
    /// messages are not numbered in order.
    pub has_lasting_choices: bool,
    pub violation: Option<Violation>,
    pub counts: BTreeMap<&'static str, u64>,
    /// How often consumers were moved past removed messages.
    pub passes: u64,
    /// How often each life of each member has counted that.
    pub counted_passes: BTreeMap<(usize, u64), u64>,
    pub transactions: BTreeMap<u64, Transaction>,
    pub lock_holder: Option<u16>,
    sent: u64,
}

impl Ledger {
    fn account(&mut self, reader: Reader) -> &mut Account {
        self.accounts.entry(reader).or_default()
    }

    pub fn count(&mut self, what: &'static str, count: usize) {
        *self.counts.entry(what).or_default() += count as u64;
    }

    pub fn note_routes(&mut self, routes: &[Route]) {
        self.has_forked |= routes.iter().any(|it| era_of(it.term) > 0);
    }

    /// Until the cut, pulls were relayed to the source, so an earlier fork has not checked them.
    pub fn cut(&mut self) {
        if !std::mem::replace(&mut self.is_cut, true) && self.has_forked {
            self.accounts.values_mut().for_each(|it| it.served = None);
        }
    }

    pub(super) fn next_message(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }

    pub(super) fn begins(&mut self, transaction: Transaction) -> u64 {
        let number = self.next_message();
        self.transactions.insert(number, transaction);
        self.count("transactions", 1);
        number
    }

    pub(super) fn transaction(&mut self, number: u64) -> &mut Transaction {
        self.transactions
            .get_mut(&number)
            .expect("a known transaction")
    }

    pub(super) fn locks(&mut self, process: u16, is_granted: bool) {
        let outcome = single_owner::check(self.lock_holder, process, is_granted);
        self.violation = self.violation.take().or(outcome.err());
        if is_granted && self.lock_holder.replace(process).is_none() {
            self.count("locks", 1);
        }
    }

    /// A reset without a response may take effect at any later time.
    pub(super) fn resets(&mut self, reader: Reader, below: i64) {
        tracing::info!(?reader, below, "the operator resets an offset");
        let (account, sent) = (self.account(reader), u64::MAX);
        account.resets.insert(below);
        account.waivers.push(Waiver { below, sent });
        self.count("resets", 1);
    }

    pub(super) fn has_reset(&mut self, reader: Reader) {
        let sent = self.sent;
        let mut waivers = self.account(reader).waivers.iter_mut();
        let last = waivers.rfind(|it| it.sent == u64::MAX);
        last.expect("the reset's waiver").sent = sent;
    }

    pub(super) fn adds_queue(&mut self, queue: i32) {
        tracing::info!(queue, "the operator adds a queue");
        for consumer in 0..CONSUMERS.len() {
            let is_known = (0..queue).any(|queue| !self.is_new(Reader { consumer, queue }));
            self.account(Reader { consumer, queue }).precedes_queue = is_known;
        }
        self.count("added-queues", 1);
    }

    pub(super) fn deletes_topic(&mut self) {
        tracing::info!("the operator deletes the topic");
        self.was_deleted = true;
        self.count("deleted-topics", 1);
    }

    /// Whether the broker may know nothing about the reader.
    pub(super) fn is_new(&mut self, reader: Reader) -> bool {
        let account = self.account(reader);
        account.committed.is_none() && !account.precedes_queue
    }

    /// The reader was told that it has no offset. A fork can lose the offsets of a group.
    pub(super) fn chose_end(&mut self, reader: Reader, below: i64, was_new: bool) {
        if was_new || self.has_forked {
            let sent = if self.has_lasting_choices {
                u64::MAX - 1
            } else {
                self.sent
            };
            self.account(reader).waivers.push(Waiver { below, sent });
        }
        self.count("starts-at-the-end", 1);
    }

    pub(super) fn started(&mut self, reader: Reader, offset: i64) {
        tracing::info!(?reader, offset, "a consumer starts");
        let account = self.account(reader);
        account.idle = None;
        if account.committed.is_none() {
            // A group without an offset may be started at the queue's minimum, which is logged.
            account.passed.push(0..offset);
        }
        let outcome = no_needless_rewind::start(self, reader, offset);
        self.violation = self.violation.take().or(outcome.err());
    }

    pub(super) fn commits_at_source(&mut self, reader: Reader, offset: i64) {
        self.account(reader).unconfirmed.push(offset);
    }

    pub(super) fn committed(&mut self, reader: Reader, offset: i64) {
        tracing::debug!(?reader, offset, "a commit is confirmed");
        let account = self.account(reader);
        account.committed = account.committed.max(Some(offset));
        account.unconfirmed.pop_if(|it| *it == offset);
    }

    pub(super) fn pulled(&mut self, reader: Reader, pull: &Pulled) {
        let (offset, next, term) = (pull.offset, pull.next, pull.route.term);
        let (process, member, messages) = (pull.process, pull.route.member, &pull.messages);
        tracing::debug!(?reader, process, member, offset, next, ?messages, "pulled");
        let account = self.account(reader);
        let is_at_source = pull.route == Route::SOURCE;
        if std::mem::replace(&mut account.is_at_source, is_at_source) && !is_at_source {
            account.left_source = Some(os::now());
        }
        for (at, number) in (offset..).zip(messages) {
            account.eras.entry(at).or_insert(era_of(term));
            account.received.entry(*number).or_insert(os::now());
            account.served_at.insert(at, os::now());
            account.last_received.insert(*number, os::now());
            account.served = Some((process, pull.route));
        }
        account.idle = (pull.is_at_end && pull.route.leads).then_some((term, next));
        if pull.is_removed {
            // A consumer that comes from the source is reported with its offset there, which can be
            // beyond the cut. The removed messages below that offset belong to the same pass.
            let is_from_source = account.served.is_some_and(|it| it.1 == Route::SOURCE);
            let first = if is_from_source { 0 } else { offset };
            account.passed.push(first..next);
            self.passes += 1;
            self.count("passes", 1);
        }
        if next < offset {
            let outcome = no_needless_rewind::redirect(self, reader, pull);
            self.violation = self.violation.take().or(outcome.err());
            self.count("rewinds", 1);
        }
        self.count("pulled", messages.len());
    }

    /// Whether the leader of this term has told every consumer that it is at the queue's end.
    pub fn is_consumed(&self, queue: i32, term: u64, end: i64) -> bool {
        (0..CONSUMERS.len()).all(|consumer| {
            let account = self.accounts.get(&Reader { consumer, queue });
            account.is_some_and(|it| it.idle == Some((term, end)))
        })
    }
}
