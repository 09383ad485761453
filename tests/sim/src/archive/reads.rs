//! Reads a queue from the log or the archive, as the broker's pulls do.

use std::sync::Arc;

use bytes::Bytes;
use raftmq_archive::{Found, Reader, Result};

/// Records that one read returns.
const COUNT: usize = 32;

/// A read, and the last entry that its member had applied when it began.
#[derive(Debug)]
pub struct Read {
    pub index: u64,
    pub topic: &'static str,
    pub queue: usize,
    pub offset: u64,
    pub outcome: Result<Outcome>,
}

#[derive(Debug)]
pub enum Outcome {
    Local(Vec<Bytes>),
    Archived(Vec<Bytes>),
    /// The consumer is moved forward to this offset.
    Gap(u64),
}

pub async fn read(reader: &Arc<Reader>, topic: &'static str, queue: usize, offset: u64) -> Read {
    let applied = reader.storage().state.applied();
    Read {
        index: applied.map_or(0, |it| it.index),
        topic,
        queue,
        offset,
        outcome: find(reader, topic, queue as i32, offset).await,
    }
}

async fn find(reader: &Arc<Reader>, topic: &str, queue_id: i32, offset: u64) -> Result<Outcome> {
    let state = &reader.storage().state;
    let min = state.queue_bounds(topic, queue_id).min;
    if offset >= min {
        let units = state.units(topic, queue_id, offset, COUNT)?;
        let copy = |unit| Ok(Bytes::copy_from_slice(&state.record(unit)?));
        let records = units.iter().map(copy).collect::<Result<_>>();
        return records.map(Outcome::Local);
    }
    let Some(archived) = state.archived(topic, queue_id) else {
        return Ok(Outcome::Gap(min));
    };
    if offset < archived.offsets.start {
        return Ok(Outcome::Gap(archived.offsets.start.min(min)));
    }
    let found = match reader.cached(archived.key, offset, COUNT) {
        Some(chunk) => Found::Chunk(chunk),
        None => reader.request(archived.key, offset, true).wait().await?,
    };
    Ok(match found {
        Found::Gap(next) => Outcome::Gap(next.min(min)),
        Found::Chunk(chunk) => {
            let units = chunk.units(offset, COUNT).iter();
            let records = units.map(|it| chunk.record(it.physical_offset).unwrap_or_default());
            Outcome::Archived(records.collect())
        }
    })
}
