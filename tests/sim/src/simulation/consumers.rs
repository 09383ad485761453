//! Consumers that pop. Each has one request in flight, and repeats it until it has a response.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftmq_pop::{BATCH_MAX, Pop, Popped, Receipt};

use super::{Due, Said, Simulation};
use crate::history::Check;
use crate::invariants::pop_promises;
use crate::invariants::pop_promises::checker::{Call, Delivery, History, Outcome, Time};
use crate::os::{self, MS};
use crate::pop::{GROUPS, Job, ORDERED, QUEUES, Request, Response, matching};
use crate::workload::PATIENCE;

/// Consumers of all groups.
pub(super) const CONSUMERS: usize = 3 * GROUPS.len();
/// The last one exceeds the time that a new leader leaves for repeated acks.
const INVISIBLE_MS: [u32; 5] = [50, 200, 500, 1000, 4000];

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
        // Deposed leaders are included.
        let leaders = self.members.iter().filter(|member| member.leads());
        let leaders: Vec<usize> = leaders.map(|member| member.id).collect();
        if leaders.is_empty() {
            return self.consume_after(id, 50 * MS);
        }
        if self.consumers.all[id].actions.is_empty() {
            let pop = Action::Pop(self.new_pop(group), now());
            self.consumers.all[id].actions.push_back(pop);
        }
        let request = self.begin_try(id);
        // Retries add work. On a slow network, every response could then come too late.
        self.consume_after(id, PATIENCE * self.healed.map_or(1, |_| 4));
        let member = &mut self.members[*self.random.pick(&leaders)];
        let Some(life) = &member.life else { return };
        let (alive, said, turn) = (life.alive.clone(), self.said.clone(), turn + 1);
        let is_lost = self.healed.is_none() && self.random.percent(3);
        let respond = Box::new(move |response| {
            if alive.load(Ordering::Relaxed) && !is_lost {
                said.lock().push(Said::Consumed(id, turn, response));
            }
        });
        if let Some(jobs) = &life.pop_jobs {
            drop(jobs.send(Job {
                group,
                request,
                respond,
            }));
        }
        member.wakes = Some(os::now());
    }

    fn consume_after(&mut self, consumer: usize, delay: os::Nanos) {
        self.consumers.all[consumer].turn += 1;
        let turn = self.consumers.all[consumer].turn;
        self.after(delay, Due::Consume { consumer, turn });
    }

    fn new_pop(&mut self, group: usize) -> Pop {
        self.consumers.pops += 1;
        Pop {
            count: match self.healed {
                Some(_) => BATCH_MAX,
                None => self.random.range(1, 8) as usize,
            },
            // On a slow network, short times expire before the ack, and the backlog hardly shrinks.
            invisible_ms: *self
                .random
                .pick(&INVISIBLE_MS[self.healed.map_or(0, |_| 3)..]),
            attempt_id: self.consumers.pops,
            is_orderly: group == ORDERED,
            looks_ahead: true,
            attempts_max: u32::MAX,
            sharers: self.random.range(1, 3) as usize,
            ..Pop::default()
        }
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

    fn record(&mut self, id: usize, pop: &Pop, first_sent: Time, popped: &Popped) -> Vec<Held> {
        let mut batch = Vec::new();
        for (position, received) in popped.messages.iter().enumerate() {
            self.count(match received.attempts {
                1 => "popped",
                _ => "popped-again",
            });
            let history = &mut self.consumers.histories[id % GROUPS.len()];
            let place = (received.queue, received.offset as i64);
            let deliveries = &mut history.messages.entry(place).or_default().deliveries;
            let receipt = Receipt {
                queue: received.queue,
                offset: received.offset,
                pop_time: popped.pop_time,
                expires: id.is_multiple_of(3),
            };
            let index = deliveries.len();
            batch.push(Held { receipt, index });
            deliveries.push(Delivery {
                pop: pop.attempt_id,
                position,
                attempt: received.attempts as i32,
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
            for queue in QUEUES {
                let end = self.history.replay.queues[queue as usize].len() as u64;
                for (offset, key) in matching(0, end) {
                    let message = history.messages.entry((queue, offset as i64)).or_default();
                    if group == ORDERED && message.key.is_none() {
                        message.key = Some(key.to_string());
                    }
                }
            }
        }
        let mut histories = self.consumers.histories.iter();
        histories.all(|history| history.open().next().is_none())
    }

    pub(super) fn check_pops(&mut self) -> Check {
        self.is_all_acked();
        let clocks_were_wrong = !self.wrong_clocks.is_empty();
        let mut groups = GROUPS.iter().zip(&self.consumers.histories);
        groups.try_for_each(|(group, it)| pop_promises::check(group, it, clocks_were_wrong))
    }
}
