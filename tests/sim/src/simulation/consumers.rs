//! Consumers that pop. Each has one request in flight, and repeats it until it has a response.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Due, Said, Simulation};
use crate::broker::pop::{self, GROUPS, ORDERED, Request, Response, key_of};
use crate::broker::receive::{Pop, Receipt, Received};
use crate::history::{Check, WAITING};
use crate::invariants::pop_promises;
use crate::invariants::pop_promises::checker::{Call, Delivery, History, Outcome, Time};
use crate::os::{self, MS};
use crate::workload::PATIENCE;

/// Consumers of all groups.
pub(super) const CONSUMERS: usize = 3 * GROUPS.len();

#[derive(Default)]
pub(super) struct Consumers {
    all: [Consumer; CONSUMERS],
    histories: [History; GROUPS.len()],
    pops: u64,
}

#[derive(Default)]
struct Consumer {
    /// The first one is repeated until it has a response.
    actions: VecDeque<Action>,
    /// Counts tries and responses. Events with an earlier number are outdated.
    turn: u64,
    sent: Time,
    /// Abandoned deliveries, which it acknowledges later.
    late: Vec<Held>,
}

enum Action {
    /// With the time of its first try.
    Pop(Pop, Time),
    Ack(Vec<Held>),
    Change(Held, u32),
}

#[derive(Clone, Copy)]
struct Held {
    receipt: Receipt,
    /// Its index among the message's deliveries.
    index: usize,
}

impl Held {
    fn delivery(self, history: &mut History) -> &mut Delivery {
        let place = (self.receipt.queue, self.receipt.offset as i64);
        &mut history.messages.entry(place).or_default().deliveries[self.index]
    }
}

fn now() -> Time {
    Duration::from_nanos(os::now())
}

impl Simulation {
    /// Sends the consumer's next request, or repeats one that has timed out.
    pub(super) fn consume(&mut self, id: usize, turn: u64) {
        let group = id % GROUPS.len();
        if self.consumers.all[id].turn != turn {
            return;
        }
        let Some(leader) = self.any_leader() else {
            return self.consume_after(id, 50 * MS);
        };
        if self.consumers.all[id].actions.is_empty() {
            self.consumers.pops += 1;
            let pop = Pop::new(self.consumers.pops, self.healed.is_some(), &mut self.random);
            let pop = Action::Pop(pop, now());
            self.consumers.all[id].actions.push_back(pop);
        }
        let request = self.begin_try(id);
        // Retries add work. On a slow network, every response could then come too late.
        self.consume_after(id, PATIENCE * self.healed.map_or(1, |_| 4));
        let is_lost = self.healed.is_none() && self.random.percent(3);
        self.request(leader, move |broker| async move {
            let response = pop::send(&broker, GROUPS[group], request).await?;
            (!is_lost).then_some(Said::Consumed(id, turn + 1, response))
        });
    }

    fn consume_after(&mut self, consumer: usize, delay: os::Nanos) {
        self.consumers.all[consumer].turn += 1;
        let turn = self.consumers.all[consumer].turn;
        self.after(delay, Due::Consume { consumer, turn });
    }

    /// Records a try of the first action, with an unknown outcome.
    fn begin_try(&mut self, id: usize) -> Request {
        let history = &mut self.consumers.histories[id % GROUPS.len()];
        let consumer = &mut self.consumers.all[id];
        consumer.sent = now();
        let call = Call {
            sent: now(),
            outcome: Outcome::Unknown,
        };
        match &consumer.actions[0] {
            Action::Pop(pop, _) => Request::Pop(*pop),
            Action::Ack(batch) => {
                for held in batch {
                    held.delivery(history).acks.push(call);
                }
                Request::Ack(batch.iter().map(|held| held.receipt).collect())
            }
            &Action::Change(held, ms) => {
                let change = &mut held.delivery(history).change;
                change.get_or_insert((call, Duration::from_millis(ms.into())));
                Request::Change(held.receipt, ms)
            }
        }
    }

    pub(super) fn consumed(&mut self, id: usize, turn: u64, response: Response) {
        let consumer = &mut self.consumers.all[id];
        if consumer.turn != turn {
            return;
        }
        let history = &mut self.consumers.histories[id % GROUPS.len()];
        let outcome = |accepted| match accepted {
            true => Outcome::Done(now()),
            false => Outcome::Rejected,
        };
        match (consumer.actions.pop_front(), response) {
            (Some(Action::Pop(pop, first_sent)), Response::Popped(popped)) => {
                let batch = self.record(id, &pop, first_sent, &popped);
                if batch.is_empty() {
                    return self.consume_after(id, 100 * MS);
                }
                self.plan_acks(id, batch);
            }
            (Some(Action::Ack(batch)), Response::Accepted(accepted)) => {
                for (held, accepted) in batch.into_iter().zip(accepted) {
                    let call = held.delivery(history).acks.last_mut();
                    call.expect("its try").outcome = outcome(accepted);
                }
            }
            (Some(Action::Change(held, _)), Response::Accepted(accepted)) => {
                let (call, _) = held.delivery(history).change.as_mut().expect("its try");
                // The rejection of a repeated change says nothing about its first try.
                if accepted[0] || call.sent == consumer.sent {
                    call.outcome = outcome(accepted[0]);
                }
            }
            _ => unreachable!("a response has the kind of its request"),
        }
        let delay = self.random.range(MS, 60 * MS);
        self.consume_after(id, delay);
    }

    fn record(&mut self, id: usize, pop: &Pop, first_sent: Time, popped: &[Received]) -> Vec<Held> {
        let mut batch = Vec::new();
        for (position, received) in popped.iter().enumerate() {
            self.count(match received.attempts {
                1 => "popped",
                _ => "popped-again",
            });
            let history = &mut self.consumers.histories[id % GROUPS.len()];
            let place = (received.receipt.queue, received.receipt.offset as i64);
            let deliveries = &mut history.messages.entry(place).or_default().deliveries;
            let receipt = Receipt {
                expires: id.is_multiple_of(3),
                ..received.receipt
            };
            let index = deliveries.len();
            batch.push(Held { receipt, index });
            deliveries.push(Delivery {
                pop: pop.attempt_id,
                position,
                attempt: received.attempts,
                first_sent,
                sent: self.consumers.all[id].sent,
                received: now(),
                invisible: Duration::from_millis(pop.invisible_ms.into()),
                change: None,
                acks: Vec::new(),
            });
        }
        batch
    }

    /// Acknowledges most batches. Until the faults are healed, some are cut short.
    fn plan_acks(&mut self, id: usize, mut batch: Vec<Held>) {
        let (consumer, random) = (&mut self.consumers.all[id], &mut self.random);
        if self.healed.is_none() && random.percent(25) {
            let rest = batch.split_off(random.below(batch.len() as u64) as usize);
            let held = *random.pick(&rest);
            if random.percent(50) {
                let change = Action::Change(held, *random.pick(&[0, 100, 1500]));
                consumer.actions.push_back(change);
            }
            if random.percent(50) {
                consumer.late.push(held);
            }
        } else if random.percent(15) {
            batch.append(&mut consumer.late);
        }
        if !batch.is_empty() {
            consumer.actions.push_back(Action::Ack(batch));
        }
    }

    /// Adds the stored messages to the histories, and tells whether all are acknowledged.
    pub(super) fn is_all_acked(&mut self) -> bool {
        if !self.plan.pop {
            return true;
        }
        for (group, history) in self.consumers.histories.iter_mut().enumerate() {
            for (id, place) in self.history.replay.queues[..WAITING].iter().flatten() {
                if let Some(key) = key_of(*id) {
                    let place = (place.queue as i32, place.offset as i64);
                    let message = history.messages.entry(place).or_default();
                    if group == ORDERED && message.key.is_none() {
                        message.key = Some(key.to_string());
                    }
                }
            }
        }
        let mut histories = self.consumers.histories.iter();
        histories.all(|history| history.open().next().is_none())
    }

    /// The position of the first message that a consumer group may not have acknowledged.
    pub(super) fn first_unacked(&mut self) -> Option<u64> {
        self.is_all_acked();
        let messages = self.consumers.histories.iter().flat_map(|it| &it.messages);
        let unacked = messages.filter(|(_, message)| {
            let mut acks = message.deliveries.iter().flat_map(|it| &it.acks);
            !acks.any(|ack| matches!(ack.outcome, Outcome::Done(_)))
        });
        let queues = &self.history.replay.queues;
        let stored = unacked
            .filter_map(|((queue, offset), _)| queues[*queue as usize].get(*offset as usize));
        stored.map(|(_, place)| place.physical_offset).min()
    }

    pub(super) fn check_pops(&mut self) -> Check {
        self.is_all_acked();
        let clocks_were_wrong = !self.wrong_clocks.is_empty();
        let mut groups = GROUPS.iter().zip(&self.consumers.histories);
        groups.try_for_each(|(group, it)| pop_promises::check(group, it, clocks_were_wrong))
    }
}
