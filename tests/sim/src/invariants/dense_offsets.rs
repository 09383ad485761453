//! Queue offsets have no gap and no repetition, and the consume queues point at the right records.

use raftmq_proto::message::record::RecordRef;
use raftmq_store::State;

use crate::history::{Check, place};
use crate::replay::Replay;
use crate::violation;

/// `steady_time`: most clocks were always correct, so group time had no reason to step back.
pub fn check(member: usize, replay: &Replay, state: &State, steady_time: bool) -> Check {
    for (queue, messages) in replay.queues.iter().enumerate() {
        let (topic, queue_id) = place(queue);
        let bounds = state.queue_bounds(topic, queue_id);
        // What was trimmed is no longer in the queue.
        let log_start = state.log_start();
        let first = messages.partition_point(|(_, place)| place.physical_offset < log_start);
        if (bounds.min, bounds.max) != (first as u64, messages.len() as u64) {
            return violation!(
                "dense_offsets",
                "n{member}: queue {queue} is {bounds:?}, the log has {} messages for it, and {first} are trimmed",
                messages.len()
            );
        }
        let messages = &messages[first..];
        let units = match state.units(topic, queue_id, first as u64, messages.len()) {
            Ok(units) if units.len() == messages.len() => units,
            Ok(units) => {
                return violation!(
                    "dense_offsets",
                    "n{member}: queue {queue} shows {} of {} messages",
                    units.len(),
                    messages.len()
                );
            }
            Err(error) => {
                return violation!("dense_offsets", "n{member}: queue {queue}: {error}");
            }
        };
        let mut time = 0;
        for (unit, (message, place)) in units.iter().zip(messages) {
            let bytes = state.record(unit);
            let offset = bytes.as_ref().ok().and_then(|bytes| {
                RecordRef::parse(bytes)
                    .ok()
                    .map(|record| record.queue_offset())
            });
            if unit.physical_offset != place.physical_offset || offset != Some(place.offset) {
                return violation!(
                    "dense_offsets",
                    "n{member}: queue {queue} has {unit:?} for {message:?} at {place:?}"
                );
            }
            if steady_time && place.store_time < time {
                return violation!(
                    "dense_offsets",
                    "n{member}: queue {queue}: store time goes back to {} at {place:?}",
                    place.store_time
                );
            }
            time = place.store_time;
        }
    }
    Ok(())
}
