//! What a drill has sent and read back. Pure.

use std::collections::BTreeMap;

use raftmq_client::MessageQueue;

pub(super) struct Send {
    /// When it ended, in milliseconds since the drill began.
    pub(super) at_ms: u32,
    pub(super) micros: u32,
    /// If it was acknowledged, its index in [`Ledger::queues`] and its offset there.
    pub(super) place: Option<(u32, i64)>,
    /// Intact copies that were read back.
    pub(super) copies: u32,
    /// Whether one of them was in the queue that acknowledged it.
    is_in_its_queue: bool,
}

pub(super) struct Queue {
    pub(super) name: MessageQueue,
    /// The next offset to read.
    pub(super) next: i64,
    /// Retention has deleted the offsets below this one.
    pub(super) min_offset: i64,
    /// Why it has not been read to its end.
    pub(super) failure: Option<String>,
    /// For each sender, the highest number that was read.
    highest: BTreeMap<usize, usize>,
}

/// The messages of one run. Those of other runs and applications are ignored.
#[derive(Clone)]
pub(super) struct Bodies {
    pub(super) run: String,
    pub(super) size: usize,
}

impl Bodies {
    pub(super) fn key(&self, sender: usize, number: usize) -> String {
        format!("{}-{sender}-{number}", self.run)
    }

    pub(super) fn body(&self, sender: usize, number: usize) -> Vec<u8> {
        let key = self.key(sender, number) + " ";
        key.bytes().cycle().take(self.size).collect()
    }

    fn identify(&self, body: &[u8]) -> Option<(usize, usize)> {
        let rest = str::from_utf8(body).ok()?.strip_prefix(&self.run)?;
        let mut numbers = rest
            .split(['-', ' '])
            .skip(1)
            .map_while(|it| it.parse().ok());
        let (sender, number) = (numbers.next()?, numbers.next()?);
        (body == self.body(sender, number)).then_some((sender, number))
    }
}

pub(super) struct Ledger {
    pub(super) bodies: Bodies,
    /// By sender and number.
    pub(super) sends: Vec<Vec<Send>>,
    pub(super) queues: Vec<Queue>,
    pub(super) reordered: usize,
}

impl Ledger {
    pub(super) fn new(bodies: Bodies, senders: usize) -> Ledger {
        let sends = (0..senders).map(|_| Vec::new()).collect();
        Ledger {
            bodies,
            sends,
            queues: Vec::new(),
            reordered: 0,
        }
    }

    /// Has a queue read from `offset` at the latest: one that loses messages uses offsets again.
    pub(super) fn watch(&mut self, name: MessageQueue, offset: i64) -> usize {
        let known = self.queues.iter().position(|queue| queue.name == name);
        let index = known.unwrap_or_else(|| {
            let failure = Some("no response in time".to_owned());
            self.queues.push(Queue {
                name,
                next: offset,
                min_offset: 0,
                failure,
                highest: BTreeMap::new(),
            });
            self.queues.len() - 1
        });
        self.queues[index].next = self.queues[index].next.min(offset);
        index
    }

    /// Notes the outcome of a sender's next number.
    pub(super) fn sent(
        &mut self,
        sender: usize,
        at_ms: u32,
        micros: u32,
        place: Option<(MessageQueue, i64)>,
    ) {
        let place = place.map(|(queue, offset)| (self.watch(queue, offset) as u32, offset));
        self.sends[sender].push(Send {
            at_ms,
            micros,
            place,
            copies: 0,
            is_in_its_queue: false,
        });
    }

    /// Notes the next message of a queue.
    pub(super) fn read(&mut self, queue: usize, body: &[u8]) {
        let Some((sender, number)) = self.bodies.identify(body) else {
            return;
        };
        let Some(send) = self
            .sends
            .get_mut(sender)
            .and_then(|its| its.get_mut(number))
        else {
            return;
        };
        send.copies += 1;
        // An attempt that failed may be stored at any later time, so it has no order.
        if send.place.is_some_and(|(its, _)| its as usize == queue)
            && !std::mem::replace(&mut send.is_in_its_queue, true)
        {
            let highest = self.queues[queue].highest.entry(sender).or_default();
            self.reordered += usize::from(number < *highest);
            *highest = number.max(*highest);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.queues.iter().all(|queue| queue.failure.is_none())
            && self
                .sends
                .iter()
                .flatten()
                .all(|send| send.place.is_none() || send.copies > 0)
    }
}
