//! One consumer group on one topic: receipts, queues and rows.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::command::Write;
use raftmq_proto::table::{POP_CURSORS, POP_OPEN};

use crate::Now;
use crate::block::{Block, SPAN, State};
use crate::queue::Queue;
use crate::rows::{self, Row};

/// The parts of a receipt handle that identify a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// The message's queue.
    pub queue: i32,
    /// Its offset.
    pub offset: u64,
    /// See [`Popped::pop_time`](crate::Popped::pop_time).
    pub pop_time: i64,
    /// Reject the handle past its deadline, even if the message was not delivered again yet.
    pub expires: bool,
}

/// Why a receipt changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandleError {
    /// This subscription has not given it out, or was reset since.
    Unknown,
    /// The message was delivered again.
    Outdated,
    /// Its invisible time is over.
    Expired,
    /// The message is acknowledged or a dead letter.
    Closed,
}

/// How far a queue is consumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The lowest open message, or else the cursor: the group's offset.
    pub offset: u64,
    /// The first offset not looked at.
    pub cursor: u64,
    /// Messages below the cursor that are not acknowledged.
    pub open: usize,
    /// Those of them that were never delivered.
    pub waiting: usize,
}

/// See the crate's description.
#[derive(Debug)]
pub struct Subscription {
    prefix: Vec<u8>,
    pub(crate) queues: BTreeMap<i32, Queue>,
    /// Blocks whose cursor was deleted, and whose rows are still there.
    void: BTreeSet<(i32, u64)>,
    pub(crate) prefers_retries: bool,
}

impl Subscription {
    /// Restores a subscription from its rows in both tables; a new one has none.
    ///
    /// # Errors
    /// The key of a malformed row. Skipping the row would lose its messages.
    pub fn restore(
        group: &str,
        topic: &str,
        cursors: impl IntoIterator<Item = Row>,
        blocks: impl IntoIterator<Item = Row>,
        now: Now,
    ) -> Result<Subscription, Vec<u8>> {
        let number = |bytes: &[u8]| bytes.last_chunk().map(|it| u64::from_be_bytes(*it));
        let (mut queues, mut void) = (BTreeMap::<i32, Queue>::new(), BTreeSet::new());
        for (key, value) in cursors {
            let Some(((.., id), cursor)) = rows::parse(&key).zip(number(&value)) else {
                return Err(key);
            };
            let queue = queues.entry(id).or_default();
            (queue.cursor, queue.written_cursor) = (cursor, Some(cursor));
        }
        for (key, value) in blocks {
            let nth = number(&key).filter(|nth| *nth < u64::MAX / SPAN);
            let Some(((.., id), nth)) = rows::parse(&key).zip(nth) else {
                return Err(key);
            };
            match (queues.get_mut(&id), Block::decode(&value, now)) {
                (Some(queue), Some(block)) => queue.restore(nth, block),
                (Some(_), None) => return Err(key),
                (None, _) => drop(void.insert((id, nth))),
            }
        }
        for queue in queues.values_mut() {
            queue.complete_retries();
            queue.keep_order(queue.has_acked());
        }
        Ok(Subscription {
            prefix: rows::prefix(group, topic),
            queues,
            void,
            prefers_retries: false,
        })
    }

    /// How far each queue is consumed.
    pub fn progress(&self) -> impl Iterator<Item = (i32, Progress)> {
        self.queues.iter().map(|(id, queue)| {
            let progress = Progress {
                offset: queue.offsets().next().unwrap_or(queue.cursor),
                cursor: queue.cursor,
                open: queue.open,
                waiting: queue.waiting,
            };
            (*id, progress)
        })
    }

    /// The queues that have a cursor, in ascending order.
    pub fn queue_ids(&self) -> impl Iterator<Item = i32> {
        self.queues.keys().copied()
    }

    /// The first offset not looked at, if the queue has been started.
    pub fn cursor(&self, queue: i32) -> Option<u64> {
        self.queues.get(&queue).map(|queue| queue.cursor)
    }

    /// Open messages of all queues.
    pub fn open(&self) -> usize {
        self.queues.values().map(|queue| queue.open).sum()
    }

    /// Starts a queue at an offset, unless it has a cursor.
    pub fn start(&mut self, queue: i32, offset: u64) {
        if !self.queues.contains_key(&queue) {
            self.queues.entry(queue).or_default().cursor = offset;
        }
    }

    /// Forgets a queue whose cursor row was deleted, by a reset or with its topic or group.
    pub fn forget(&mut self, id: i32) {
        if let Some(queue) = self.queues.remove(&id) {
            let numbers = queue.blocks.into_keys().chain(queue.changed);
            self.void.extend(numbers.map(|number| (id, number)));
        }
    }

    /// Closes all messages below an offset, and returns how many were open.
    pub fn skip_to(&mut self, queue: i32, offset: u64) -> usize {
        let Some(queue) = self.queues.get_mut(&queue) else {
            return 0;
        };
        let passed: Vec<_> = queue.offsets().take_while(|it| *it < offset).collect();
        for offset in &passed {
            queue.close(*offset);
        }
        queue.cursor = queue.cursor.max(offset);
        passed.len()
    }

    /// When the next message becomes ready by itself, on the steady clock.
    pub fn next_deadline(&self, now: Now) -> Option<i64> {
        let queues = self.queues.values();
        queues
            .filter_map(|it| it.next_deadline(now.steady_ms))
            .min()
    }

    /// Whether an open message is with no consumer.
    pub fn has_due(&self, now: Now) -> bool {
        let mut queues = self.queues.values();
        queues.any(|queue| queue.due(now.steady_ms).next().is_some())
    }

    fn current(&mut self, receipt: Receipt, now: Now) -> Result<(&mut Queue, State), HandleError> {
        let queue = self.queues.get_mut(&receipt.queue);
        let queue = queue.filter(|queue| receipt.offset < queue.cursor);
        let queue = queue.ok_or(HandleError::Unknown)?;
        let state = queue.get(receipt.offset).filter(|it| !it.is_acked);
        let state = state.ok_or(HandleError::Closed)?;
        if state.attempts == 0 || receipt.pop_time > state.issued_ms {
            Err(HandleError::Unknown)
        } else if receipt.pop_time < state.delivered_ms {
            Err(HandleError::Outdated)
        } else if receipt.expires && state.deadline <= now.steady_ms {
            Err(HandleError::Expired)
        } else {
            Ok((queue, state))
        }
    }

    /// Checks a receipt without using it.
    ///
    /// # Errors
    /// See [`HandleError`].
    pub fn check(&mut self, receipt: Receipt, now: Now) -> Result<(), HandleError> {
        self.current(receipt, now).map(drop)
    }

    /// Closes a message; after an orderly pop, once the earlier ones of its key are closed.
    /// Acknowledging a closed one succeeds.
    ///
    /// # Errors
    /// See [`HandleError`].
    pub fn ack(&mut self, receipt: Receipt, now: Now) -> Result<(), HandleError> {
        match self.current(receipt, now) {
            Ok((queue, state)) => queue.ack(receipt.offset, state),
            Err(HandleError::Closed) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Makes a message visible after `invisible_ms`, and returns the time of its new handle. The
    /// old handle stays valid, as the response may be lost. With `suspend`, the next delivery does
    /// not count as an attempt. Freeing a message at once that way takes its newest handle: a
    /// repeated pop may have delivered what the first could not.
    ///
    /// # Errors
    /// See [`HandleError`].
    pub fn change(
        &mut self,
        receipt: Receipt,
        invisible_ms: u32,
        suspend: bool,
        now: Now,
    ) -> Result<i64, HandleError> {
        let (queue, state) = self.current(receipt, now)?;
        if suspend && invisible_ms == 0 && receipt.pop_time != state.issued_ms {
            return Err(HandleError::Outdated);
        }
        let state = State {
            issued_ms: state.issued_ms.max(now.wall_ms),
            deadline: now.steady_ms + i64::from(invisible_ms),
            invisible_ms,
            attempt_id: 0,
            is_renewable: false,
            is_suspended: suspend,
            ..state
        };
        queue.set(receipt.offset, Some(state));
        Ok(state.issued_ms)
    }

    /// Restarts the invisible time of a renewable message. Nothing is written: a restored
    /// subscription restarts it for all of them.
    pub fn renew(&mut self, receipt: Receipt, now: Now) {
        if let Ok((queue, mut state)) = self.current(receipt, now)
            && state.is_renewable
        {
            state.deadline = now.steady_ms + i64::from(state.invisible_ms);
            queue.set_in_memory(receipt.offset, Some(state));
        }
    }

    /// Whether a message is open.
    pub fn is_open(&self, queue: i32, offset: u64) -> bool {
        let queue = self.queues.get(&queue);
        queue.is_some_and(|queue| queue.get(offset).is_some())
    }

    /// The rows as they are without these messages, for the step that stores their dead letters.
    /// Nothing changes before [`closed`](Self::closed), so that step may fail.
    pub fn writes_without(&self, messages: &[(i32, u64)], now: Now) -> Vec<Write> {
        let mut blocks = BTreeMap::<_, Block>::new();
        for &(id, offset) in messages {
            let number = offset / SPAN;
            if let Some(block) = self.block(id, number) {
                let copy = blocks.entry((id, number)).or_insert_with(|| block.clone());
                copy.set(offset, None);
            }
        }
        let write = |((id, number), block)| self.write(id, number, Some(&block), now);
        blocks.into_iter().map(write).collect()
    }

    /// Closes messages once the rows of [`writes_without`](Self::writes_without) are applied.
    pub fn closed(&mut self, messages: &[(i32, u64)]) {
        for (id, offset) in messages {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.close(*offset);
            }
        }
    }

    fn block(&self, queue: i32, number: u64) -> Option<&Block> {
        self.queues.get(&queue)?.blocks.get(&number)
    }

    fn write(&self, queue: i32, number: u64, block: Option<&Block>, now: Now) -> Write {
        let key = rows::block_key(&self.prefix, queue, number);
        match block.filter(|block| !block.is_empty()) {
            Some(block) => Write::put(POP_OPEN, key, block.encode(now)),
            None => Write::delete(POP_OPEN, key),
        }
    }

    /// The rows that have changed. A cursor that has only passed filtered messages is written with
    /// the next change, or if `is_eager`.
    ///
    /// They may be split over steps, as any prefix of them restores to a valid state: blocks come
    /// in ascending order, and cursors last.
    pub fn take_writes(&mut self, is_eager: bool, now: Now) -> Vec<Write> {
        let mut changed = std::mem::take(&mut self.void);
        let mut is_needed = is_eager;
        for (id, queue) in &mut self.queues {
            let numbers = std::mem::take(&mut queue.changed);
            changed.extend(numbers.into_iter().map(|number| (*id, number)));
            is_needed |= queue.written_cursor.is_none();
        }
        let write = |(id, number)| self.write(id, number, self.block(id, number), now);
        let mut writes: Vec<_> = changed.into_iter().map(write).collect();
        if is_needed || !writes.is_empty() {
            for (id, queue) in &mut self.queues {
                if queue.written_cursor.replace(queue.cursor) != Some(queue.cursor) {
                    let key = rows::cursor_key(&self.prefix, *id);
                    writes.push(Write::put(POP_CURSORS, key, queue.cursor.to_be_bytes()));
                }
            }
        }
        writes
    }
}
