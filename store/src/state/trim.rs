//! Trimming: the log begins later at once, and the queues' minimum offsets are adjusted afterwards.
//!
//! Applying a trim only sets `log_start`. A queue's minimum offset is looked up when it is asked
//! for, and a sweep in the background does that for all queues. Blocks below the minimum are
//! deleted from the database with the next cut. A minimum is the offset of the first unit at or
//! above the log's beginning, so it is the same on every member, whenever it was looked up.
//!
//! RocketMQ: `ConsumeQueue.correctMinOffset`, `CleanConsumeQueueService`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::error::Result;

use super::queue::{BLOCK_UNITS, Found, QueueBounds};
use super::tables::Tables;
use super::{Inner, State, block};

/// Progress of a sweep.
#[derive(Default)]
pub(super) struct Sweep {
    /// The beginning of the log when the sweep began.
    log_start: u64,
    /// Topics whose queues the sweep has not looked at yet.
    topics: Vec<Arc<str>>,
}

/// A queue whose minimum has to be looked up.
struct Stale {
    topic: Arc<str>,
    storage_id: u32,
    bounds: QueueBounds,
    trimmed: u64,
    log_start: u64,
    found: Found,
}

impl State {
    /// Position at which the log begins for readers: what is below has been trimmed.
    pub fn log_start(&self) -> u64 {
        self.tables().meta.log_start
    }

    /// Applies a trim that another member has applied, as far as this one has applied the log.
    /// This is for a follower without the space to append the entries up to the trim.
    ///
    /// Rows may name trimmed records until it has caught up. That is safe: the committed entries
    /// before the trim relocate or delete those rows, and it cannot lead without applying them.
    pub fn adopt_trim(&self, position: u64) {
        let inner = &self.inner;
        let last_applied = self.applied_position().saturating_sub(1);
        let position = inner.log.segment_start(position.min(last_applied));
        let mut tables = inner.tables.write();
        if position > tables.meta.log_start {
            tables.trim_to(position);
            tables.dirty.any = true;
            inner.log_start.store(position, Ordering::Release);
        }
    }

    /// After a trim, looks up the minimum offsets of at most `queues` queues; true when none is
    /// left. The background thread does this too.
    ///
    /// # Errors
    /// As [`units`](Self::units).
    pub fn sweep(&self, queues: usize) -> Result<bool> {
        self.inner.sweep(queues)
    }
}

/// A queue's bounds as far as memory knows them.
enum Known {
    Missing,
    Bounds(QueueBounds),
    Stale(Stale),
}

impl Tables {
    fn known_bounds(&self, topic: &str, queue_id: i32) -> Known {
        let queues = self.queues.get(topic);
        let queue = queues.and_then(|queues| Some((queues, queues.get(queue_id)?)));
        match queue {
            None => Known::Missing,
            Some((_, queue)) if queue.trimmed >= self.meta.log_start => Known::Bounds(queue.bounds),
            Some((queues, queue)) => Known::Stale(Stale {
                topic: queues.topic.clone(),
                storage_id: queue.storage_id,
                bounds: queue.bounds,
                trimmed: queue.trimmed,
                log_start: self.meta.log_start,
                found: queue.find_in_memory(self.meta.log_start),
            }),
        }
    }
}

impl Inner {
    /// A queue's bounds for the log's beginning as it is now; `None` when there is no such queue.
    pub(super) fn bounds(&self, topic: &str, queue_id: i32) -> Result<Option<QueueBounds>> {
        loop {
            let stale = match self.tables.read().known_bounds(topic, queue_id) {
                Known::Missing => return Ok(None),
                Known::Bounds(bounds) => return Ok(Some(bounds)),
                Known::Stale(stale) => stale,
            };
            let min = match stale.found {
                Found::At(min) => min,
                Found::Below(end) => match self.find_stored(&stale, end)? {
                    Some(min) => min,
                    None if self.has_changed(&stale, queue_id) => continue,
                    None => {
                        let what =
                            format!("index entries of {topic}, queue {queue_id} are missing");
                        return Err(self.damaged(what));
                    }
                },
            };
            let Stale {
                topic,
                storage_id,
                log_start,
                ..
            } = stale;
            let mut tables = self.tables.write();
            tables.set_min(&topic, queue_id, storage_id, min, log_start);
        }
    }

    fn has_changed(&self, stale: &Stale, queue_id: i32) -> bool {
        let tables = self.tables.read();
        let queue = tables.queue(&stale.topic, queue_id);
        queue.is_none_or(|queue| {
            queue.storage_id != stale.storage_id
                || queue.trimmed != stale.trimmed
                || queue.bounds.min != stale.bounds.min
        })
    }

    /// Looks in the database for the first unit at or above the log's beginning, between the
    /// queue's last known minimum and `end`. Returns its queue offset, `end` if there is none, and
    /// `None` when a block is missing.
    fn find_stored(&self, stale: &Stale, end: u64) -> Result<Option<u64>> {
        let QueueBounds { min, .. } = stale.bounds;
        if min >= end {
            return Ok(Some(min));
        }
        let (mut low, mut high) = (min / BLOCK_UNITS, (end - 1) / BLOCK_UNITS + 1);
        let mut found = end;
        while low < high {
            // The first block is read before the search halves the range: most often the unit is
            // there.
            let middle = match low == min / BLOCK_UNITS {
                true => low,
                false => low + (high - low) / 2,
            };
            let Some(row) = self.block(stale.storage_id, middle)? else {
                return Ok(None);
            };
            let Some((first, mut units)) = block::units(middle, &row) else {
                return Ok(None);
            };
            match units.position(|unit| unit.physical_offset >= stale.log_start) {
                Some(nth) => {
                    found = first + nth as u64;
                    high = middle;
                }
                None => low = middle + 1,
            }
        }
        Ok(Some(found.clamp(min, end)))
    }

    pub(super) fn sweep(&self, queues: usize) -> Result<bool> {
        let mut sweep = self.sweep.lock();
        let mut left = queues;
        loop {
            let Some(topic) = sweep.topics.last().cloned() else {
                if self.begin_sweep(&mut sweep) {
                    continue;
                }
                return Ok(true);
            };
            let stale: Vec<i32> = {
                let tables = self.tables.read();
                let queues = tables.queues.get(&topic).into_iter();
                let queues = queues.flat_map(|queues| queues.iter());
                let stale = queues.filter(|(_, queue)| queue.trimmed < sweep.log_start);
                stale.map(|(queue_id, _)| queue_id).take(left).collect()
            };
            for queue_id in &stale {
                self.bounds(&topic, *queue_id)?;
            }
            left -= stale.len();
            if left == 0 {
                return Ok(false);
            }
            sweep.topics.pop();
        }
    }

    /// Ends a sweep that has no topics left, and begins the next one if the log was trimmed since;
    /// false if it was not.
    fn begin_sweep(&self, sweep: &mut Sweep) -> bool {
        let mut tables = self.tables.write();
        if tables.meta.swept < sweep.log_start {
            tables.meta.swept = sweep.log_start;
            tables.dirty.any = true;
        }
        if tables.meta.swept == tables.meta.log_start {
            return false;
        }
        sweep.log_start = tables.meta.log_start;
        sweep.topics = tables.queues.keys().cloned().collect();
        true
    }
}
