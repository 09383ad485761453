//! Consumers of lite topics. Each has one request in flight, and repeats it until it is answered.

use std::time::Duration;

use super::{Due, Said, Simulation};
use crate::broker::lite::{self, EXCLUSIVE, GROUPS, NAMES, Request, Response, SHARED, name_of};
use crate::broker::receive::{Pop, Receipt, Received};
use crate::history::{Check, WAITING};
use crate::invariants::lite_promises;
use crate::invariants::lite_promises::checker::{Batch, Call, History, Message, Time};
use crate::os::{self, MS};
use crate::run::Flaw;
use crate::workload::PATIENCE;

/// Of all groups. A subscriber's number modulo the number of groups is its group.
pub(super) const SUBSCRIBERS: usize = 2 * GROUPS.len();

#[derive(Default)]
pub(super) struct Subscribers {
    all: [Subscriber; SUBSCRIBERS],
    /// By group and name.
    histories: [[History; NAMES.len()]; GROUPS.len()],
    pops: u64,
}

#[derive(Default)]
struct Subscriber {
    action: Option<Action>,
    /// Counts tries and responses. Events with an earlier number are outdated.
    turn: u64,
    sent: Time,
    /// It takes a new client ID after each takeover with an unknown outcome. That may take effect
    /// at any time, and would excuse every delivery to the old ID.
    renamed: u64,
}

enum Action {
    Subscribe(Vec<usize>),
    /// With the time of its first try.
    Pop(Pop, Time),
    /// Each with its lite topic.
    Ack(Vec<(usize, Message, Receipt)>),
}

fn now() -> Time {
    Duration::from_nanos(os::now())
}

fn all_names() -> Action {
    Action::Subscribe((0..NAMES.len()).collect())
}

impl Subscribers {
    fn client(&self, id: usize) -> u64 {
        id as u64 + self.all[id].renamed * SUBSCRIBERS as u64
    }

    /// Records the last try of a subscriber's ack or subscription, as far as it was not rejected.
    fn record(&mut self, id: usize, done: Option<Time>, accepted: &[bool]) {
        let (client, subscriber) = (self.client(id), &self.all[id]);
        let (histories, sent) = (&mut self.histories[id % GROUPS.len()], subscriber.sent);
        let call = Call { sent, done };
        match &subscriber.action {
            Some(Action::Subscribe(names)) => {
                for name in names {
                    histories[*name].takeovers.push((client, call));
                }
            }
            Some(Action::Ack(batch)) => {
                let mut redelivered = None;
                for (nth, (name, message, _)) in batch.iter().enumerate() {
                    if accepted.get(nth) == Some(&false) {
                        redelivered = Some(name);
                        continue;
                    }
                    // The acks are concurrent. One that overtakes a rejected one closes nothing,
                    // because a redelivery includes the later messages of its batch.
                    let done = done.filter(|_| redelivered != Some(name));
                    histories[*name].acks.push((*message, Call { sent, done }));
                }
            }
            _ => {}
        }
    }
}

impl Simulation {
    pub(super) fn start_subscribers(&mut self) {
        for id in 0..SUBSCRIBERS {
            // They never subscribe again, so their subscriptions have to survive every fault.
            self.subscribers.all[id].action = (id % GROUPS.len() == SHARED).then(all_names);
            self.request_after(id, 500 * MS);
        }
    }

    fn request_after(&mut self, subscriber: usize, delay: os::Nanos) {
        self.subscribers.all[subscriber].turn += 1;
        let turn = self.subscribers.all[subscriber].turn;
        self.after(delay, Due::Lite { subscriber, turn });
    }

    /// Sends the subscriber's next request, or repeats one that has timed out.
    pub(super) fn request_lite(&mut self, id: usize, turn: u64) {
        let group = id % GROUPS.len();
        if self.subscribers.all[id].turn != turn {
            return;
        }
        if self.subscribers.all[id].sent != Time::ZERO {
            self.subscribers.record(id, None, &[]);
            let subscriber = &mut self.subscribers.all[id];
            let is_sync = matches!(subscriber.action, Some(Action::Subscribe(_)));
            subscriber.renamed += u64::from(is_sync && group == EXCLUSIVE);
            subscriber.sent = Time::ZERO;
        }
        let Some(leader) = self.any_leader() else {
            return self.request_after(id, 50 * MS);
        };
        let action = self.subscribers.all[id].action.take();
        let action = action.unwrap_or_else(|| self.next_action(group));
        let subscriber = &mut self.subscribers.all[id];
        subscriber.sent = now();
        let request = match subscriber.action.insert(action) {
            Action::Subscribe(names) => Request::Subscribe(names.clone()),
            Action::Pop(pop, _) => Request::Pop(*pop),
            Action::Ack(batch) => Request::Ack(batch.iter().map(|it| it.2).collect()),
        };
        // Retries add work. On a slow network, every response could then come too late.
        self.request_after(id, PATIENCE * self.healed.map_or(1, |_| 4));
        let client = self.subscribers.client(id);
        let is_lost = self.healed.is_none() && self.random.percent(3);
        self.request(leader, move |broker| async move {
            let response = lite::send(&broker, GROUPS[group], client, request).await?;
            (!is_lost).then_some(Said::Lite(id, turn + 1, response))
        });
    }

    fn next_action(&mut self, group: usize) -> Action {
        if group == EXCLUSIVE && self.healed.is_none() && self.random.percent(30) {
            return Action::Subscribe(vec![self.random.below(NAMES.len() as u64) as usize]);
        }
        self.subscribers.pops += 1;
        let pop = Pop::new(
            self.subscribers.pops,
            self.healed.is_some(),
            &mut self.random,
        );
        Action::Pop(pop, now())
    }

    pub(super) fn responded_lite(&mut self, id: usize, turn: u64, response: Response) {
        if self.subscribers.all[id].turn != turn {
            return;
        }
        let mut delay = self.random.range(MS, 60 * MS);
        let next = match response {
            Response::Subscribed => {
                self.count("lite-subscriptions");
                self.subscribers.record(id, Some(now()), &[]);
                None
            }
            Response::Accepted(accepted) => {
                self.subscribers.record(id, Some(now()), &accepted);
                None
            }
            Response::Popped(popped) if popped.is_empty() => {
                delay = 100 * MS;
                // Some lite topics may belong to IDs that are no longer in use.
                (id == EXCLUSIVE && self.healed.is_some()).then(all_names)
            }
            Response::Popped(popped) => self.receive(id, &popped),
        };
        let subscriber = &mut self.subscribers.all[id];
        (subscriber.action, subscriber.sent) = (next, Time::ZERO);
        self.request_after(id, delay);
    }

    /// Records a pop's batches, and plans their acks. While faults last, some are cut short.
    fn receive(&mut self, id: usize, popped: &[Received]) -> Option<Action> {
        let subscriber = &self.subscribers.all[id];
        let (&Some(Action::Pop(pop, first_sent)), sent) = (&subscriber.action, subscriber.sent)
        else {
            unreachable!("a response has the kind of its request");
        };
        let mut all = Vec::new();
        for received in popped {
            self.count(match received.attempts {
                1 => "lite-popped",
                _ => "lite-popped-again",
            });
            let receipt = received.receipt;
            let message = Message {
                offset: receipt.offset,
                position: self.shown(receipt.queue, received.position),
            };
            let name = NAMES.iter().position(|it| Some(*it) == receipt.lite_topic);
            all.push((name.expect("a name"), message, receipt));
        }
        for own in all.chunk_by(|a, b| a.0 == b.0) {
            let batch = Batch {
                client: self.subscribers.client(id),
                pop: pop.attempt_id,
                first_sent,
                sent,
                received: now(),
                invisible: Duration::from_millis(pop.invisible_ms.into()),
                messages: own.iter().map(|it| it.1).collect(),
            };
            let histories = &mut self.subscribers.histories[id % GROUPS.len()];
            histories[own[0].0].batches.push(batch);
        }
        if self.healed.is_none() && self.random.percent(25) {
            all.truncate(self.random.below(all.len() as u64) as usize);
        }
        (!all.is_empty()).then_some(Action::Ack(all))
    }

    /// The position of a message, as the checker is told.
    fn shown(&self, queue: i32, position: u64) -> u64 {
        match self.plan.flaw {
            Some(Flaw::LiteUnordered) if queue == 1 => position + (1 << 40),
            _ => position,
        }
    }

    /// Adds the stored messages to the histories, and tells whether all are acknowledged.
    pub(super) fn is_lite_consumed(&mut self) -> bool {
        if !self.plan.lite {
            return true;
        }
        for (message, place) in self.history.replay.queues[..WAITING].iter().flatten() {
            if let Some(name) = name_of(*message) {
                let position = self.shown(place.queue as i32, place.physical_offset);
                for group in &mut self.subscribers.histories {
                    group[name].stored.insert(position);
                }
            }
        }
        (self.subscribers.histories.iter().flatten()).all(|it| it.open() == 0)
    }

    pub(super) fn check_lite(&mut self) -> Check {
        self.is_lite_consumed();
        for id in 0..SUBSCRIBERS {
            if self.subscribers.all[id].sent != Time::ZERO {
                self.subscribers.record(id, None, &[]);
            }
        }
        let clocks_were_wrong = !self.wrong_clocks.is_empty();
        for (group, histories) in self.subscribers.histories.iter().enumerate() {
            for (name, history) in NAMES.iter().zip(histories) {
                let what = format!("group {}, lite topic {name}", GROUPS[group]);
                lite_promises::check(&what, history, group == EXCLUSIVE, clocks_were_wrong)?;
            }
        }
        Ok(())
    }
}
