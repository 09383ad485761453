//! Translates a position of the log into an offset of a queue.

use raftmq_store::{Result, State};

use super::history::bounds;
use super::read::{off_the_event_loop, units};

/// The offset of a queue's first message at or after a position, or else the queue's end. In the
/// archive it may be too low by the messages of one segment.
pub(crate) fn offset_at(state: &State, topic: &str, queue_id: i32, position: u64) -> Result<u64> {
    let is_before = |offset| -> Result<bool> {
        if let Some(unit) = units(state, topic, queue_id, offset, 1)?.first() {
            return Ok(unit.physical_offset < position);
        }
        let Some(archived) = state.archived(topic, queue_id) else {
            return Ok(false);
        };
        let chunks = off_the_event_loop(|| state.chunks(archived.key, offset, 1))?;
        Ok(chunks.first().is_some_and(|it| it.pack.segment <= position))
    };
    let bounds = bounds(state, topic, queue_id);
    let (mut low, mut high) = (bounds.min, bounds.max);
    while low < high {
        let middle = low.midpoint(high);
        match is_before(middle)? {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(low)
}
