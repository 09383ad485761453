//! Sends that wait for their quotas. Pure.
//!
//! Invariant: one user's sends to one topic are released in their order, even if the quotas change.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::quota::Subject;

use super::bucket::Amount;
use super::ledger::{Direction, Ledger, Name};

/// The longest delay. RocketMQ's clients give up after 3 s, and ours retries after 1.5 s.
pub(crate) const DELAY_MAX: Duration = crate::base::request::THROTTLE;
/// Bytes that wait for one account, and separately for its rejection.
const ACCOUNT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Bytes of all accounts. Waiting requests take the memory budget of everyone's connections.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// An account may always use this much, so that the floods of others do not fail its sends.
const ACCOUNT_BYTES_MIN: usize = 256 * 1024;

pub(super) struct Send<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) topic: &'a str,
    pub(super) amount: Amount,
    /// Its share of the limits while it waits, in bytes.
    pub(super) weight: usize,
    /// The same while only its rejection waits.
    pub(super) rejected_weight: usize,
}

pub(super) enum Decision {
    Pass,
    /// The caller has to [`hold`](Delays::hold) the send.
    Wait(Ticket),
    /// Not even the rejection has room to wait here. The client's listener delays it instead.
    Reject(Name),
}

/// User and topic.
type Lane = (Option<Arc<str>>, Arc<str>);

pub(super) struct Ticket {
    until: Instant,
    account: Name,
    /// `None` if the send will be rejected.
    lane: Option<Lane>,
    weight: usize,
}

impl Ticket {
    /// The account that rejects the send.
    pub(super) fn rejected_by(&self) -> Option<&str> {
        self.lane.is_none().then_some(&self.account)
    }
}

pub(super) struct Delays<T> {
    queue: BTreeMap<(Instant, u64), (Ticket, T)>,
    sequence: u64,
    /// The number of a lane's waiting sends, and the time and account of its last.
    lanes: HashMap<Lane, (usize, Instant, Name)>,
    /// By account, and by whether the sends will pass.
    weights: HashMap<(Name, bool), usize>,
    weight: usize,
}

impl<T> Delays<T> {
    pub(super) fn new() -> Self {
        Delays {
            queue: BTreeMap::new(),
            sequence: 0,
            lanes: HashMap::new(),
            weights: HashMap::new(),
            weight: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.weights.is_empty()
    }

    fn fits(&self, account: &Name, passes: bool, weight: usize) -> bool {
        let own = self.weights.get(&(Arc::clone(account), passes));
        let max = if self.weight + weight <= BYTES_MAX {
            ACCOUNT_BYTES_MAX
        } else {
            ACCOUNT_BYTES_MIN
        };
        own.is_none_or(|own| own + weight <= max)
    }

    /// Charges a send unless it is rejected.
    pub(super) fn decide(&self, ledger: &mut Ledger, send: &Send<'_>, now: Instant) -> Decision {
        let subjects = send
            .user
            .map(Subject::User)
            .into_iter()
            .chain([Subject::Topic(send.topic)]);
        let names = ledger.accounts(subjects, Direction::Send, now);
        let lane = || (send.user.map(Arc::from), Arc::from(send.topic));
        let earlier = (!self.lanes.is_empty())
            .then(|| self.lanes.get(&lane()))
            .flatten();
        let earlier =
            earlier.map(|(_, at, name)| (at.saturating_duration_since(now), Arc::clone(name)));
        let own = ledger
            .wait(&names, Direction::Send, now)
            .filter(|(wait, _)| !wait.is_zero());
        let Some((wait, account)) = own.max(earlier) else {
            ledger.charge(&names, Direction::Send, send.amount, [0; 2], now);
            return Decision::Pass;
        };
        let passes = wait <= DELAY_MAX && self.fits(&account, true, send.weight);
        match (ledger.quota(&account), passes) {
            (Some(quota), true) => quota.status.delayed_sends += 1,
            (Some(quota), false) => {
                quota.status.rejected_sends += 1;
                quota.rejected_at = Some(now);
            }
            (None, _) => {}
        }
        if passes {
            ledger.charge(&names, Direction::Send, send.amount, [0; 2], now);
        } else if !self.fits(&account, false, send.rejected_weight) {
            return Decision::Reject(account);
        }
        Decision::Wait(Ticket {
            // A rejection waits too: a client that got it at once would send in a busy loop.
            until: now + if passes { wait } else { DELAY_MAX },
            account,
            lane: passes.then(lane),
            weight: if passes {
                send.weight
            } else {
                send.rejected_weight
            },
        })
    }

    /// Returns whether this send is the next one that is due.
    pub(super) fn hold(&mut self, ticket: Ticket, send: T) -> bool {
        let account = || Arc::clone(&ticket.account);
        if let Some(lane) = &ticket.lane {
            let count = self.lanes.get(lane).map_or(0, |(count, ..)| *count);
            self.lanes
                .insert(lane.clone(), (count + 1, ticket.until, account()));
        }
        *self
            .weights
            .entry((account(), ticket.lane.is_some()))
            .or_default() += ticket.weight;
        self.weight += ticket.weight;
        self.sequence += 1;
        let is_next = self.next().is_none_or(|next| ticket.until < next);
        self.queue
            .insert((ticket.until, self.sequence), (ticket, send));
        is_next
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.queue.keys().next().map(|(until, _)| *until)
    }

    /// A send that is due. Later ones of its lane wait until it is [`done`](Self::done).
    pub(super) fn take(&mut self, now: Instant) -> Option<(Ticket, T)> {
        let first = self.queue.first_entry().filter(|it| it.key().0 <= now);
        first.map(|entry| entry.remove())
    }

    pub(super) fn done(&mut self, ticket: Ticket) {
        let key = (ticket.account, ticket.lane.is_some());
        self.weight -= ticket.weight;
        match self.weights.get_mut(&key) {
            Some(weight) if *weight > ticket.weight => *weight -= ticket.weight,
            _ => drop(self.weights.remove(&key)),
        }
        if let Some(lane) = ticket.lane {
            match self.lanes.get_mut(&lane) {
                Some((count @ 2.., ..)) => *count -= 1,
                _ => drop(self.lanes.remove(&lane)),
            }
        }
    }
}
