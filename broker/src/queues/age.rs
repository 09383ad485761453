//! Finds the messages of a queue that may be removed for their age.
//!
//! Store times are not ordered: a clock may have stepped back, and adopted messages have the times
//! of another broker. So a search by time gives only an upper bound.
//!
//! Invariant: no message below a returned offset is young, in the log or in the archive.

use raftmq_proto::archive::ChunkRow;
use raftmq_proto::message::record::RecordRef;
use raftmq_raft::is_future;
use raftmq_store::{Boundary, Result, State, Store};

use super::read;

const READ_AT_ONCE: usize = 1024;

/// Which store times are young.
#[derive(Clone, Copy)]
pub(crate) struct Cutoff {
    pub(crate) time_ms: i64,
    /// Group time.
    pub(crate) now_ms: i64,
}

impl Cutoff {
    /// A message from a clock that was ahead is removed with the next old one.
    fn is_young(self, stored_ms: i64) -> bool {
        stored_ms >= self.time_ms && !is_future(stored_ms, self.now_ms)
    }
}

/// The first archived chunk that begins below `end` and has a young message. Reads the disk.
pub(super) fn young_chunk(
    state: &State,
    (topic, queue_id): (&str, i32),
    end: u64,
    cutoff: Cutoff,
) -> Result<Option<ChunkRow>> {
    let Some(archived) = state.archived(topic, queue_id) else {
        return Ok(None);
    };
    let mut from = archived.offsets.start;
    while from < end {
        let mut chunks = state.chunks(archived.key, from, 64)?.into_iter();
        from = chunks.as_slice().last().map_or(end, ChunkRow::end);
        if let Some(young) = chunks.find(|it| cutoff.is_young(it.last_ms)) {
            return Ok(Some(young).filter(|it| it.first < end));
        }
    }
    Ok(None)
}

/// The offset of a queue's first young message, if the log has older ones. Reads the disk.
pub(crate) fn first_young(
    store: &Store,
    (topic, queue_id): (&str, i32),
    cutoff: Cutoff,
) -> Result<Option<u64>> {
    let state = &store.state;
    let min = state.queue_bounds(topic, queue_id).min;
    let first_ms = read::store_time_at(state, topic, queue_id, min);
    if first_ms.is_some_and(|it| cutoff.is_young(it)) {
        return Ok(None);
    }
    let end = read::offset_by_time(state, topic, queue_id, cutoff.time_ms, Boundary::Lower)?;
    if end <= min || young_chunk(state, (topic, queue_id), min, cutoff)?.is_some() {
        return Ok(None);
    }
    let (mut offset, mut segment, mut is_old) = (min, None, false);
    while offset < end {
        let count = usize::try_from(end - offset).map_or(READ_AT_ONCE, |it| it.min(READ_AT_ONCE));
        let units = read::units(state, topic, queue_id, offset, count)?;
        // The rest was trimmed meanwhile, and may be young and archived.
        if units.is_empty() {
            break;
        }
        for (nth, unit) in units.iter().enumerate() {
            // The records of a segment that is known to be old need not be read.
            let start = store.log.segment_start(unit.physical_offset);
            if segment.replace(start) != Some(start) {
                let newest_ms = store.log.newest_time(unit.physical_offset, &mut 0);
                is_old = newest_ms.is_some_and(|it| it < cutoff.time_ms);
            }
            if !is_old {
                let record = read::record(state, unit, units[nth + 1..].iter())?;
                let record = record.as_deref().and_then(|it| RecordRef::parse(it).ok());
                if record.is_none_or(|it| cutoff.is_young(it.store_timestamp())) {
                    return Ok(Some(offset).filter(|it| *it > min));
                }
            }
            offset += 1;
        }
    }
    Ok(Some(offset).filter(|it| *it > min))
}
