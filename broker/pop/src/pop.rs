//! Chooses the messages of a pop.

use bytes::Bytes;

use crate::block::State;
use crate::queue::Queue;
use crate::{BATCH_MAX, Now, Subscription};

/// Messages of a queue that may wait behind busy keys. Beyond that, one key blocks its queue.
const LOOK_AHEAD_MAX: usize = 10_000;
/// Messages of a queue that one pop passes over; the next pop continues.
const LOOK_AHEAD_AT_ONCE: usize = 1024;
/// Retries of a queue that one pop ranks.
const RANKED_MAX: usize = 4 * BATCH_MAX;
/// Bytes of records in one pop. The first message always passes.
const BYTES_MAX: usize = 1024 * 1024;
/// An exhausted message is reported again after this long, unless it was closed.
const EXHAUSTED_AGAIN_MS: i64 = 5000;
/// Exhausted messages that one pop reports.
const EXHAUSTED_MAX: usize = 256;

/// The stored messages, as one consumer's filter sees them.
pub trait Source {
    /// Up to `max` matching messages from an offset on. It may stop early.
    fn scan(&mut self, queue: i32, from: u64, max: usize) -> Scan;
    /// The record of an open message; `None` if it cannot be read now.
    fn record(&mut self, queue: i32, offset: u64) -> Option<Bytes>;
}

/// A result of [`Source::scan`].
#[derive(Debug, Default)]
pub struct Scan {
    /// In ascending order.
    pub messages: Vec<Message>,
    /// The first offset that was not examined.
    pub next: u64,
}

/// A stored message.
#[derive(Debug)]
pub struct Message {
    /// In its queue.
    pub offset: u64,
    /// Hash of its message group. A collision only orders more than necessary.
    pub key: u32,
    /// As stored.
    pub record: Bytes,
}

/// How an unordered pop ranks retries against new messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Retries {
    /// They get at most half while new messages wait.
    #[default]
    Shared,
    /// Before all new messages.
    First,
    /// Only when no new message waits.
    Last,
}

/// What a consumer asks for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pop {
    /// Most messages, up to [`BATCH_MAX`].
    pub count: usize,
    /// How long they stay invisible.
    pub invisible_ms: u32,
    /// A pop with a known ID gets the same messages again; 0 for none.
    pub attempt_id: u64,
    /// Keep the order of each key.
    pub is_orderly: bool,
    /// With `is_orderly`: pass over busy keys. Pointless if all messages have the same key.
    pub looks_ahead: bool,
    /// See [`Subscription::renew`].
    pub is_renewable: bool,
    /// Deliveries after which a message is exhausted.
    pub attempts_max: u32,
    /// Without `is_orderly`: when retries are delivered.
    pub retries: Retries,
    /// Unless retries are shared: rank them by queue, not by how long they are overdue.
    pub retries_by_queue: bool,
    /// Pops that wait, this one included. They share the free keys.
    pub sharers: usize,
    /// Too many messages are open: deliver only those.
    pub is_full: bool,
}

/// A delivered message.
#[derive(Debug)]
pub struct Received {
    /// Its queue.
    pub queue: i32,
    /// Its offset.
    pub offset: u64,
    /// 1 for the first delivery.
    pub attempts: u32,
    /// As stored.
    pub record: Bytes,
}

/// A result of [`Subscription::pop`].
#[derive(Debug, Default)]
pub struct Popped {
    /// The time in the messages' receipt handles.
    pub pop_time: i64,
    /// Grouped by queue, in ascending order; by rank if retries come first or last.
    pub messages: Vec<Received>,
    /// Queue and offset of messages whose attempts are used up. They stay open until the driver
    /// has stored them as dead letters.
    pub exhausted: Vec<(i32, u64)>,
    /// An earlier pop with the same attempt ID got these messages, so a consumer may have them.
    pub is_repeated: bool,
    /// Messages were passed over, so another pop may find more at once.
    pub has_advanced: bool,
}

/// A pop in progress.
struct Choice<'a, S> {
    pop: Pop,
    source: &'a mut S,
    now: Now,
    popped: Popped,
    bytes: usize,
    is_over_bytes: bool,
}

impl<'a, S: Source> Choice<'a, S> {
    fn new(pop: &Pop, source: &'a mut S, now: Now) -> Self {
        let count = pop.count.clamp(1, BATCH_MAX);
        Choice {
            pop: Pop { count, ..*pop },
            source,
            now,
            popped: Popped::default(),
            bytes: 0,
            is_over_bytes: false,
        }
    }

    fn left(&self) -> usize {
        let is_over = self.is_over_bytes || self.popped.exhausted.len() >= EXHAUSTED_MAX;
        match is_over {
            true => 0,
            false => self.pop.count - self.popped.messages.len(),
        }
    }

    /// Whether one more record fits.
    fn fits(&mut self, record: &Bytes) -> bool {
        self.is_over_bytes |= self.bytes > 0 && self.bytes + record.len() > BYTES_MAX;
        self.left() > 0
    }

    fn push(&mut self, queue: i32, offset: u64, attempts: u32, record: Bytes) {
        self.bytes += record.len();
        self.popped.messages.push(Received {
            queue,
            offset,
            attempts,
            record,
        });
    }

    /// Takes an open message whose deadline has passed. False if it is not delivered. A message
    /// that `follows` another of its key is not exhausted: it may never have had its turn.
    fn take_open(&mut self, id: i32, queue: &Queue, offset: u64, follows: bool) -> bool {
        let Some(state) = queue.get(offset) else {
            return false;
        };
        let attempts = state
            .attempts
            .saturating_add(u32::from(!state.is_suspended));
        if !follows && attempts - state.excused > self.pop.attempts_max.max(1) {
            if !self.popped.exhausted.contains(&(id, offset)) {
                self.popped.exhausted.push((id, offset));
            }
            return false;
        }
        let record = self.source.record(id, offset);
        let Some(record) = record.filter(|record| self.fits(record)) else {
            return false;
        };
        self.push(id, offset, attempts, record);
        true
    }

    /// Takes due messages until only `reserve` places are left.
    fn take_due(&mut self, id: i32, queue: &Queue, reserve: usize) {
        // The bound keeps unreadable messages from costing a scan of all.
        for offset in queue.due(self.now.steady_ms).take(LOOK_AHEAD_AT_ONCE) {
            if self.left() <= reserve {
                return;
            }
            let mut taken = self.popped.messages.iter();
            if !taken.any(|it| (it.queue, it.offset) == (id, offset)) {
                self.take_open(id, queue, offset, false);
            }
        }
    }

    fn take_new(&mut self, id: i32, queue: &mut Queue) {
        if self.left() == 0 || self.pop.is_full {
            return;
        }
        let scan = self.source.scan(id, queue.cursor, self.left());
        self.popped.has_advanced |= scan.next > queue.cursor;
        for message in scan.messages {
            if !self.fits(&message.record) {
                queue.cursor = message.offset;
                return;
            }
            queue.admit(message.offset, message.key);
            self.push(id, message.offset, 1, message.record);
        }
        queue.cursor = queue.cursor.max(scan.next);
    }

    /// Opens new messages as waiting until `wanted` belong to free keys. Returns how many do.
    fn look_ahead(&mut self, id: i32, queue: &mut Queue, wanted: usize) -> usize {
        let (now, start) = (self.now.steady_ms, queue.cursor);
        loop {
            let free = queue.order.iter().flat_map(|order| order.free(now));
            let ready: usize = free.take(wanted).map(|chain| chain.len()).sum();
            let is_busy = queue.open > 0 && ready == 0;
            let may_look = queue.waiting < LOOK_AHEAD_MAX && (self.pop.looks_ahead || !is_busy);
            let is_far = queue.cursor - start >= LOOK_AHEAD_AT_ONCE as u64;
            if ready >= wanted || !may_look || is_far || self.pop.is_full {
                return ready;
            }
            let missing = wanted - if self.pop.looks_ahead { 0 } else { ready };
            let scan = self.source.scan(id, queue.cursor, missing);
            if scan.next <= queue.cursor {
                return ready;
            }
            self.popped.has_advanced = true;
            for message in scan.messages {
                queue.admit(message.offset, message.key);
            }
            queue.cursor = scan.next;
        }
    }
}

impl Subscription {
    /// Calls `each` for the known ones of these queues, in their order.
    fn visit(&mut self, ids: &[i32], is_orderly: bool, mut each: impl FnMut(i32, &mut Queue)) {
        for id in ids {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.keep_order(is_orderly);
                each(*id, queue);
            }
        }
    }

    /// Whether a pop with this ID would get an earlier pop's messages again.
    pub fn knows_attempt(&self, attempt_id: u64, now: Now) -> bool {
        self.queues.values().any(|queue| {
            let mut offsets = queue.of_attempt(attempt_id, now.steady_ms);
            offsets.any(|offset| queue.get(offset).is_some_and(|it| !it.is_acked))
        })
    }

    /// Delivers messages of these queues, preferring earlier queues.
    pub fn pop(&mut self, ids: &[i32], pop: &Pop, source: &mut impl Source, now: Now) -> Popped {
        let mut choice = Choice::new(pop, source, now);
        let is_repeated = self.knows_attempt(pop.attempt_id, now);
        let is_ranked = !is_repeated && !pop.is_orderly && pop.retries != Retries::Shared;
        if is_repeated {
            self.choose_again(&mut choice);
        } else if pop.is_orderly {
            self.choose_in_order(ids, &mut choice);
        } else if is_ranked {
            if pop.retries == Retries::First {
                self.choose_retries(ids, &mut choice);
            }
            self.visit(ids, false, |id, queue| choice.take_new(id, queue));
            if pop.retries == Retries::Last {
                self.choose_retries(ids, &mut choice);
            }
        } else {
            // Retries get at most half while new messages wait; a single place alternates.
            self.prefers_retries = !self.prefers_retries;
            let reserve = (choice.left() + usize::from(!self.prefers_retries)) / 2;
            self.visit(ids, false, |id, queue| choice.take_due(id, queue, reserve));
            self.visit(ids, false, |id, queue| choice.take_new(id, queue));
            self.visit(ids, false, |id, queue| choice.take_due(id, queue, 0));
        }
        let mut popped = Popped {
            is_repeated,
            ..choice.popped
        };
        if !is_ranked {
            let place = |queue| ids.iter().position(|id| *id == queue);
            let messages = &mut popped.messages;
            messages.sort_by_cached_key(|it| (place(it.queue), it.queue, it.offset));
        }
        self.deliver(&mut popped, pop, now);
        popped
    }

    fn choose_retries<S: Source>(&mut self, ids: &[i32], choice: &mut Choice<'_, S>) {
        let (now, mut due) = (choice.now.steady_ms, Vec::new());
        let max = if choice.left() == 0 { 0 } else { RANKED_MAX };
        self.visit(ids, false, |id, queue| {
            let with_state = |offset| Some((queue.get(offset)?, id, offset));
            let all = queue.due(now).take(max).filter_map(with_state);
            // Not those that this pop has just opened.
            let taken = &choice.popped.messages;
            due.extend(all.filter(|it| !taken.iter().any(|m| (m.queue, m.offset) == (id, it.2))));
        });
        if !choice.pop.retries_by_queue {
            due.sort_by_key(|(state, ..)| state.deadline);
        }
        for (_, id, offset) in due {
            if let Some(queue) = self.queues.get(&id).filter(|_| choice.left() > 0) {
                choice.take_open(id, queue, offset, false);
            }
        }
    }

    fn choose_again<S: Source>(&mut self, choice: &mut Choice<'_, S>) {
        for (id, queue) in &mut self.queues {
            if choice.pop.is_orderly {
                queue.keep_order(true);
            }
            for offset in queue.of_attempt(choice.pop.attempt_id, choice.now.steady_ms) {
                // An earlier message of its key may have expired, and is then not repeated.
                let taken = &choice.popped.messages;
                let is_taken = |at| taken.iter().any(|it| (it.queue, it.offset) == (*id, at));
                if choice.pop.is_orderly && !queue.predecessors(offset).all(is_taken) {
                    continue;
                }
                // Skipping a message could break the order.
                let Some((state, record)) =
                    queue.get(offset).zip(choice.source.record(*id, offset))
                else {
                    return;
                };
                if !choice.fits(&record) {
                    return;
                }
                choice.push(*id, offset, state.attempts, record);
            }
        }
    }

    fn choose_in_order<S: Source>(&mut self, ids: &[i32], choice: &mut Choice<'_, S>) {
        let (count, now) = (choice.left(), choice.now.steady_ms);
        let mut wanted = count;
        self.visit(ids, true, |id, queue| {
            if wanted > 0 {
                wanted = wanted.saturating_sub(choice.look_ahead(id, queue, wanted));
            }
        });
        let queues = ids.iter().filter_map(|id| self.queues.get_key_value(id));
        let chains = queues.flat_map(|(id, queue)| {
            let free = queue.order.iter().flat_map(move |order| order.free(now));
            free.map(move |chain| (*id, queue, chain))
        });
        // Most consumers work through a response one message at a time.
        let sharers = choice.pop.sharers.clamp(1, BATCH_MAX);
        let chains: Vec<_> = chains.take(count * sharers).collect();
        let mut keys = chains.len().div_ceil(sharers);
        for (id, queue, chain) in chains {
            if keys == 0 || choice.left() == 0 {
                return;
            }
            let offsets = chain.iter().take(choice.left()).enumerate();
            let taken = offsets.take_while(|(nth, it)| choice.take_open(id, queue, **it, *nth > 0));
            keys -= usize::from(taken.count() > 0);
        }
    }

    /// Records the deliveries of a pop.
    fn deliver(&mut self, popped: &mut Popped, pop: &Pop, now: Now) {
        let states = popped.messages.iter();
        let states = states.filter_map(|it| self.queues.get(&it.queue)?.get(it.offset));
        // Later than every handle of these messages, even if the clock has stepped back.
        let times = states.map(|state| state.issued_ms.saturating_add(1));
        popped.pop_time = times.fold(now.wall_ms, i64::max);
        for message in &popped.messages {
            if let Some(queue) = self.queues.get_mut(&message.queue) {
                let old = queue.get(message.offset).unwrap_or(State::WAITING);
                if !popped.is_repeated && old.attempts > 0 {
                    queue.excuse_later(message.offset, true);
                }
                let earlier = popped.is_repeated.then_some(old);
                let state = State {
                    attempts: message.attempts,
                    delivered_ms: earlier.map_or(popped.pop_time, |it| it.delivered_ms),
                    issued_ms: popped.pop_time,
                    deadline: now.steady_ms + i64::from(pop.invisible_ms),
                    invisible_ms: pop.invisible_ms,
                    attempt_id: pop.attempt_id,
                    is_renewable: pop.is_renewable,
                    is_suspended: false,
                    is_orderly: earlier.map_or(pop.is_orderly, |it| it.is_orderly),
                    // The consumer may never see a repeated pop, and so not repeat its ack.
                    is_acked: earlier.is_some_and(|it| it.is_acked),
                    excused: old.excused,
                };
                queue.set(message.offset, Some(state));
            }
        }
        for (id, offset) in &popped.exhausted {
            if let Some(queue) = self.queues.get_mut(id) {
                let postponed = queue.get(*offset).map(|state| State {
                    deadline: now.steady_ms + EXHAUSTED_AGAIN_MS,
                    attempt_id: 0,
                    ..state
                });
                queue.set_in_memory(*offset, postponed);
                queue.excuse_later(*offset, false);
            }
        }
    }

    /// Whether a pop would find a message, and whether messages were passed over to find out.
    pub fn probe(
        &mut self,
        ids: &[i32],
        pop: &Pop,
        source: &mut impl Source,
        now: Now,
    ) -> (bool, bool) {
        let mut choice = Choice::new(pop, source, now);
        let mut is_ready = self.knows_attempt(pop.attempt_id, now);
        self.visit(ids, pop.is_orderly, |id, queue| {
            if is_ready {
                return;
            }
            if pop.is_orderly {
                is_ready = choice.look_ahead(id, queue, 1) > 0;
            } else if queue.due(now.steady_ms).next().is_some() {
                is_ready = true;
            } else if !pop.is_full {
                let scan = choice.source.scan(id, queue.cursor, 1);
                let next = scan.messages.first().map_or(scan.next, |it| it.offset);
                choice.popped.has_advanced |= next > queue.cursor;
                queue.cursor = queue.cursor.max(next);
                is_ready = !scan.messages.is_empty();
            }
        });
        (is_ready, choice.popped.has_advanced)
    }
}
