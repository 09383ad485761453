//! Checks the promises of POP against what the consumers of one group saw. It is pure and
//! uses nothing else of this crate, because the simulator includes it too.
//!
//! A request takes effect between its start and its response, or at any later time if it got no
//! response. Only what no such timing explains is a violation.

use std::collections::BTreeMap;
use std::time::Duration;

/// Deadlines are in whole milliseconds, on the wall clock.
const TOLERANCE: Duration = Duration::from_millis(10);
/// How many predecessors in a message group a delivery is compared with: two full batches. Earlier
/// ones were compared with those.
const PREDECESSORS: usize = 64;

/// A moment on the monotonic clock of all consumers.
pub type Time = Duration;
/// Begin and end.
pub type Span = (Time, Time);
/// Queue and offset.
pub type Place = (i32, i64);

/// What is known about a request's effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It had taken effect by this time.
    Done(Time),
    /// It never takes effect.
    Rejected,
    /// It may take effect.
    Unknown,
}

/// An ack or a change of the invisible time.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// When the request was written.
    pub sent: Time,
    /// How it ended.
    pub outcome: Outcome,
}

/// One message in the response to a pop, and what its consumer did with the handle.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The pop's attempt id.
    pub pop: u64,
    /// The message's position in the response.
    pub position: usize,
    /// Earlier deliveries, as the broker counts them.
    pub attempt: i32,
    /// When the attempt id was first sent.
    pub first_sent: Time,
    /// When the request that got this response was sent.
    pub sent: Time,
    /// When the response arrived.
    pub received: Time,
    /// The pop's invisible time.
    pub invisible: Duration,
    /// One change of the invisible time, from its first try on.
    pub change: Option<(Call, Duration)>,
    /// Every try of an ack.
    pub acks: Vec<Call>,
}

/// A message that was stored.
#[derive(Debug, Clone, Default)]
pub struct Message {
    /// Its message group, if the consumer group is ordered.
    pub key: Option<String>,
    /// In any order.
    pub deliveries: Vec<Delivery>,
}

/// What one consumer group saw.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Messages whose send was acknowledged, or that were delivered.
    pub messages: BTreeMap<Place, Message>,
    /// The first offset of each queue at the end. Retention may have dropped earlier messages at
    /// any time, which acts like an ack.
    pub retained_from: BTreeMap<i32, i64>,
}

/// A broken promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// A message was delivered after its ack, and no predecessor in its message group had failed.
    Returned,
    /// A message without an ack was not delivered again, or not at all.
    Missing,
    /// A message was delivered while it was invisible.
    Early,
    /// A later delivery did not have a higher attempt.
    Attempt,
    /// A message was delivered before its predecessor in the message group was acknowledged.
    Order,
    /// Two pops held messages of one message group at the same time.
    Shared,
}

impl Delivery {
    /// The earliest time at which the message may be visible again.
    fn visible_from(&self) -> Time {
        let after = |start: Time, time: Duration| start + time.saturating_sub(TOLERANCE);
        let original = after(self.first_sent, self.invisible);
        match self.change {
            Some((call, time)) => match call.outcome {
                Outcome::Done(_) => after(call.sent, time),
                Outcome::Unknown => original.min(after(call.sent, time)),
                Outcome::Rejected => original,
            },
            None => original,
        }
    }

    /// When its consumer certainly held the message. A change that takes effect after the invisible
    /// time starts a second span: in between, the message group was free.
    fn held(&self) -> Vec<Span> {
        let until = self.visible_from();
        let original = self.first_sent + self.invisible.saturating_sub(TOLERANCE);
        match self.change.map(|(call, _)| call.outcome) {
            Some(Outcome::Done(at)) if at > original => {
                vec![(self.received, original.min(until)), (at, until)]
            }
            _ => vec![(self.received, until)],
        }
    }

    /// The earliest time at which an ack may have taken effect.
    fn maybe_acked(&self) -> Option<Time> {
        let acks = self.acks.iter();
        let acks = acks.filter(|ack| ack.outcome != Outcome::Rejected);
        acks.map(|ack| ack.sent).min()
    }
}

impl Message {
    /// When the first ack of these pops was known to have succeeded.
    fn acked(&self, counts: impl Fn(u64) -> bool) -> Option<Time> {
        let deliveries = self.deliveries.iter().filter(|one| counts(one.pop));
        let acks = deliveries.flat_map(|one| &one.acks);
        let done = acks.filter_map(|ack| match ack.outcome {
            Outcome::Done(at) => Some(at),
            _ => None,
        });
        done.min()
    }

    fn last_maybe_acked(&self) -> Option<Time> {
        let last = self.deliveries.iter().max_by_key(|one| one.attempt);
        last.and_then(Delivery::maybe_acked)
    }

    fn maybe_acked(&self) -> Option<Time> {
        let deliveries = self.deliveries.iter();
        deliveries.filter_map(Delivery::maybe_acked).min()
    }
}

impl History {
    fn is_retained(&self, (queue, offset): Place) -> bool {
        let first = self.retained_from.get(&queue);
        first.is_none_or(|first| offset >= *first)
    }

    /// Whether a pop's ack of a message may be void: that pop also delivered a predecessor in the
    /// message group, which then was, or may have been, delivered again.
    fn may_be_void(&self, place: Place, message: &Message, pop: u64) -> bool {
        let earlier = self.messages.range((place.0, i64::MIN)..place).rev();
        let same_key = earlier.filter(|(_, it)| it.key == message.key);
        let has_failed = |(at, it): (&Place, &Message)| {
            let last = it.deliveries.iter().map(|one| one.attempt).max();
            let mut of_pop = it.deliveries.iter().filter(|one| one.pop == pop);
            of_pop.any(|one| Some(one.attempt) < last || !self.is_retained(*at))
        };
        message.key.is_some() && same_key.take(PREDECESSORS).any(has_failed)
    }

    /// Messages that still have to be delivered and acknowledged.
    pub fn open(&self) -> impl Iterator<Item = (&Place, &Message)> {
        let messages = self.messages.iter();
        messages.filter(|(place, message)| {
            // An ack without a response may take effect even after its repetition was rejected.
            let is_closed = message
                .acked(|_| true)
                .or_else(|| message.last_maybe_acked())
                .is_some();
            !is_closed && self.is_retained(**place)
        })
    }
}

/// All violations, after the consumers had time to acknowledge everything. Group time may have been
/// wrong during `wrong_time`, which excuses early deliveries.
pub fn check(history: &History, wrong_time: &[Span]) -> Vec<(Violation, String)> {
    let mut checker = Checker {
        history,
        wrong_time,
        found: Vec::new(),
    };
    for (place, message) in history.open() {
        checker.report(Violation::Missing, *place, message.deliveries.last());
    }
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (&place, message) in &history.messages {
        checker.check_ack(place, message);
        checker.check_redeliveries(place, message);
        if let Some(key) = &message.key
            && history.is_retained(place)
        {
            let group = groups.entry((place.0, key)).or_default();
            group.push((place, message));
        }
    }
    for group in groups.values() {
        checker.check_order(group);
        checker.check_exclusive(group);
    }
    checker.found
}

struct Checker<'a> {
    history: &'a History,
    wrong_time: &'a [Span],
    found: Vec<(Violation, String)>,
}

impl Checker<'_> {
    fn report(&mut self, violation: Violation, place: Place, evidence: impl std::fmt::Debug) {
        let text = format!("queue {}, offset {}: {evidence:?}", place.0, place.1);
        self.found.push((violation, text));
    }

    fn is_excused(&self, from: Time, to: Time) -> bool {
        let mut spans = self.wrong_time.iter();
        spans.any(|(begin, end)| *begin <= to && from <= *end)
    }

    fn check_ack(&mut self, place: Place, message: &Message) {
        let is_final = |pop| !self.history.may_be_void(place, message, pop);
        let Some(acked) = message.acked(is_final) else {
            return;
        };
        let deliveries = &message.deliveries;
        // An ack with an outdated handle succeeds only if the last delivery was acknowledged.
        let outlived = message.last_maybe_acked().is_none_or(|sent| sent > acked)
            && self.history.is_retained(place);
        if outlived || deliveries.iter().any(|one| one.sent > acked) {
            self.report(Violation::Returned, place, deliveries);
        }
    }

    fn check_redeliveries(&mut self, place: Place, message: &Message) {
        let history = self.history;
        let mut deliveries: Vec<_> = message.deliveries.iter().collect();
        deliveries.sort_by_key(|one| one.attempt);
        for (index, lower) in deliveries.iter().enumerate() {
            // An ack ends the invisible time, even if it turns out to be void.
            let is_free = |at| {
                lower.maybe_acked().is_some_and(|sent| sent < at)
                    && history.may_be_void(place, message, lower.pop)
            };
            for higher in &deliveries[index + 1..] {
                if lower.attempt == higher.attempt || higher.received < lower.sent {
                    self.report(Violation::Attempt, place, (lower, higher));
                } else if higher.received < lower.visible_from()
                    && !self.is_excused(lower.first_sent, higher.received)
                    && !is_free(higher.received)
                {
                    self.report(Violation::Early, place, (lower, higher));
                }
            }
        }
    }

    fn check_order(&mut self, group: &[(Place, &Message)]) {
        for (index, (place, message)) in group.iter().enumerate() {
            for delivery in &message.deliveries {
                let is_before =
                    |one: &Delivery| one.pop == delivery.pop && one.position < delivery.position;
                let predecessors = &group[index.saturating_sub(PREDECESSORS)..index];
                let overtaken = predecessors.iter().find(|(_, earlier)| {
                    let acked = earlier.maybe_acked();
                    acked.is_none_or(|sent| sent > delivery.received)
                        && !earlier.deliveries.iter().any(is_before)
                });
                if let Some(overtaken) = overtaken {
                    self.report(Violation::Order, *place, (delivery, overtaken));
                }
            }
        }
    }

    fn check_exclusive(&mut self, group: &[(Place, &Message)]) {
        let mut holds = Vec::new();
        for (place, message) in group {
            let acked = message.maybe_acked().unwrap_or(Time::MAX);
            for one in &message.deliveries {
                let hold = |(from, until): Span| (*place, one, from, until.min(acked));
                holds.extend(one.held().into_iter().map(hold));
            }
        }
        holds.retain(|(.., from, until)| from < until);
        holds.sort_by_key(|(.., from, _)| *from);
        for (index, (_, holder, _, until)) in holds.iter().enumerate() {
            let later = holds[index + 1..].iter();
            let mut during = later.take_while(|(.., from, _)| from < until);
            if let Some((place, other, from, _)) = during.find(|it| it.1.pop != holder.pop)
                && !self.is_excused(holder.first_sent.min(other.first_sent), *from)
            {
                self.report(Violation::Shared, *place, (holder, other));
            }
        }
    }
}

#[cfg(test)]
mod tests;
