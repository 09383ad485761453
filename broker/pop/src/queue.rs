//! The cursor and the open messages of one queue, with their indexes.

use std::collections::{BTreeMap, BTreeSet};

use crate::block::{Block, SPAN, State};
use crate::order::Order;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// The first offset not looked at. Invariant: every open message is below it.
    pub(crate) cursor: u64,
    /// The cursor as its row has it.
    pub(crate) written_cursor: Option<u64>,
    pub(crate) blocks: BTreeMap<u64, Block>,
    /// Blocks that differ from their rows.
    pub(crate) changed: BTreeSet<u64>,
    /// Open messages, and those of them that were never delivered.
    pub(crate) open: usize,
    pub(crate) waiting: usize,
    /// The earliest deadline of each block, and its number.
    due: BTreeSet<(i64, u64)>,
    /// Each attempt ID with the blocks that have it.
    attempts: BTreeSet<(u64, u64)>,
    /// Exists while the queue is popped in order.
    pub(crate) order: Option<Order>,
}

fn state_in(blocks: &BTreeMap<u64, Block>, offset: u64) -> Option<State> {
    blocks.get(&(offset / SPAN))?.get(offset)
}

fn blocks_until(blocks: &BTreeMap<u64, Block>, offset: u64) -> Option<i64> {
    Some(state_in(blocks, offset)?.blocks_until())
}

impl Queue {
    /// Adds a block from its row.
    pub(crate) fn restore(&mut self, number: u64, block: Block) {
        for (count, state) in block.states() {
            self.open += count;
            self.waiting += if state.attempts == 0 { count } else { 0 };
            if state.attempt_id != 0 {
                self.attempts.insert((state.attempt_id, number));
            }
        }
        self.due.extend(block.earliest_deadline().zip(Some(number)));
        // The leader may have died between two steps, before it wrote the cursor.
        let last = block.offsets(number, |_| true).next_back();
        self.cursor = self.cursor.max(last.map_or(0, |last| last + 1));
        self.blocks.insert(number, block);
    }

    pub(crate) fn get(&self, offset: u64) -> Option<State> {
        state_in(&self.blocks, offset)
    }

    /// Opens the message at or after the cursor as waiting, and moves the cursor past it.
    pub(crate) fn admit(&mut self, offset: u64, key: u32) {
        debug_assert!(offset >= self.cursor, "a message is admitted once");
        let block = self.blocks.entry(offset / SPAN).or_default();
        block.set_key(offset, key);
        self.cursor = offset + 1;
        self.set(offset, Some(State::WAITING));
    }

    /// Changes or closes a message, and its row.
    pub(crate) fn set(&mut self, offset: u64, new: Option<State>) {
        self.changed.insert(offset / SPAN);
        self.set_in_memory(offset, new);
    }

    pub(crate) fn set_in_memory(&mut self, offset: u64, new: Option<State>) {
        debug_assert!(offset < self.cursor, "open messages are below the cursor");
        let number = offset / SPAN;
        let block = self.blocks.entry(number).or_default();
        let (key, before) = (block.key(offset), block.earliest_deadline());
        let old = block.set(offset, new);
        let after = block.earliest_deadline();
        if before != after {
            if let Some(before) = before {
                self.due.remove(&(before, number));
            }
            self.due.extend(after.zip(Some(number)));
        }
        if let Some(old) = old {
            debug_assert!(new.is_none_or(|new| new.attempts >= old.attempts));
            self.open -= 1;
            self.waiting -= usize::from(old.attempts == 0);
            let id = old.attempt_id;
            if id != 0 && block.states().all(|(_, state)| state.attempt_id != id) {
                self.attempts.remove(&(id, number));
            }
        }
        if let Some(new) = new {
            self.open += 1;
            self.waiting += usize::from(new.attempts == 0);
            if new.attempt_id != 0 {
                self.attempts.insert((new.attempt_id, number));
            }
        }
        if block.is_empty() {
            self.blocks.remove(&number);
        }
        if let Some(order) = &mut self.order {
            order.update(key, offset, |it| blocks_until(&self.blocks, it));
        }
    }

    fn key(&self, offset: u64) -> u32 {
        let block = self.blocks.get(&(offset / SPAN));
        block.map_or(0, |block| block.key(offset))
    }

    /// The open messages of the same key before one, while the queue is popped in order.
    pub(crate) fn predecessors(&self, offset: u64) -> impl Iterator<Item = u64> {
        let front = self
            .order
            .iter()
            .flat_map(move |it| it.front(self.key(offset)));
        front.take_while(move |it| *it < offset)
    }

    /// The first open message of a key, while the queue is popped in order.
    fn first_of(&self, key: u32) -> Option<u64> {
        self.order.as_ref()?.front(key).next()
    }

    /// Closes an acknowledged message. In order, that waits for the earlier ones of its key.
    pub(crate) fn ack(&mut self, offset: u64, mut state: State) {
        if state.is_orderly {
            self.keep_order(true);
            state.is_acked = self.first_of(self.key(offset)) != Some(offset);
        }
        match state.is_acked {
            true => self.set(offset, Some(state)),
            false => self.close(offset),
        }
    }

    /// Closes a message, and those whose acks have waited for it.
    ///
    /// Invariant: while the queue is popped in order, no key begins with an acknowledged message.
    pub(crate) fn close(&mut self, offset: u64) {
        let key = self.key(offset);
        self.set(offset, None);
        while let Some(next) = self.first_of(key)
            && self.get(next).is_some_and(|it| it.is_acked)
        {
            self.set(next, None);
        }
    }

    /// If this is the first message of its key, it has failed, and the deliveries of the later ones
    /// were not their own attempts. If it is retried, they are too, and their acks and handles are
    /// void: their consumer could otherwise keep them while another one has the key.
    pub(crate) fn excuse_later(&mut self, first: u64, is_retried: bool) {
        let key = self.key(first);
        let Some(order) = self.order.as_ref() else {
            return;
        };
        let mut front = order.front(key);
        let is_first = front.next() == Some(first);
        for offset in front.filter(|_| is_first).collect::<Vec<_>>() {
            let Some(old) = self.get(offset) else {
                continue;
            };
            let mut new = State {
                excused: old.attempts,
                ..old
            };
            if is_retried && old.attempts > 0 {
                new = new.voided(i64::MIN);
            }
            if new != old {
                self.set(offset, Some(new));
            }
        }
    }

    /// Voids the deliveries that are older than that of the first message of their key. They are
    /// left over if a leader dies after it has written only the first blocks of a retry.
    pub(crate) fn complete_retries(&mut self) {
        let blocks = self.blocks.iter();
        let orderly = blocks.flat_map(|(number, block)| block.offsets(*number, |it| it.is_orderly));
        let mut firsts = BTreeMap::new();
        for offset in orderly.collect::<Vec<_>>() {
            let Some(mut state) = self.get(offset) else {
                continue;
            };
            let first_ms = *firsts.entry(self.key(offset)).or_insert(state.delivered_ms);
            if state.delivered_ms < first_ms {
                state.excused = state.attempts;
                self.set(offset, Some(state.voided(first_ms)));
            }
        }
    }

    /// Builds or drops the index by key.
    pub(crate) fn keep_order(&mut self, is_orderly: bool) {
        if is_orderly == self.order.is_some() {
            return;
        }
        self.order = is_orderly.then(|| {
            let mut order = Order::default();
            for (number, block) in &self.blocks {
                for offset in block.offsets(*number, |_| true) {
                    order.update(block.key(offset), offset, |it| {
                        blocks_until(&self.blocks, it)
                    });
                }
            }
            order
        });
        // Their predecessors were closed without the index, or the leader died between two steps.
        let blocks = self.blocks.iter().filter(|_| is_orderly);
        let acked = blocks.flat_map(|(number, block)| block.offsets(*number, |it| it.is_acked));
        for offset in acked.collect::<Vec<_>>() {
            if self.first_of(self.key(offset)) == Some(offset) {
                self.close(offset);
            }
        }
    }

    /// Whether an ack waits for an earlier message.
    pub(crate) fn has_acked(&self) -> bool {
        let mut states = self.blocks.values().flat_map(Block::states);
        states.any(|(_, state)| state.is_acked)
    }

    /// The open messages in ascending order.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = u64> {
        let blocks = self.blocks.iter();
        blocks.flat_map(|(number, block)| block.offsets(*number, |_| true))
    }

    /// The messages whose deadline has passed, roughly the longest overdue first.
    pub(crate) fn due(&self, now: i64) -> impl Iterator<Item = u64> {
        let numbers = self.due.iter().take_while(move |(at, _)| *at <= now);
        self.select(numbers, move |state| state.deadline <= now)
    }

    /// The messages that are still with the consumer that popped them under this ID.
    pub(crate) fn of_attempt(&self, id: u64, now: i64) -> impl Iterator<Item = u64> {
        let numbers = self.attempts.range((id, 0)..=(id, u64::MAX));
        self.select(numbers, move |it| it.attempt_id == id && it.deadline > now)
    }

    fn select<'a, T: 'a>(
        &'a self,
        index: impl Iterator<Item = &'a (T, u64)>,
        wanted: impl Fn(&State) -> bool + Copy,
    ) -> impl Iterator<Item = u64> {
        let blocks = index.filter_map(|(_, number)| self.blocks.get_key_value(number));
        blocks.flat_map(move |(number, block)| block.offsets(*number, wanted))
    }

    /// When the next message becomes ready by itself.
    pub(crate) fn next_deadline(&self, now: i64) -> Option<i64> {
        match &self.order {
            Some(order) => order.next_free(now),
            None => self.due.range((now + 1, 0)..).next().map(|(at, _)| *at),
        }
    }
}
