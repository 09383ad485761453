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
            order.update(key, offset, |it| Some(state_in(&self.blocks, it)?.deadline));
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
                    order.update(block.key(offset), offset, |it| Some(self.get(it)?.deadline));
                }
            }
            order
        });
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
