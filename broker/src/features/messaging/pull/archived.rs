//! Pulls from below the start of the log.

use std::sync::Arc;

use bytes::Bytes;
use raftmq_archive::pack::Chunk;
use raftmq_remoting::log_limited;
use raftmq_store::Records;
use raftmq_store::state::Unit;

use super::read::{self, Queue, ReadLimits, Reading, Status};
use super::{AppliedQueue, Pull, PullProcessor, Role};
use crate::base::request::Refusal;
use crate::queues::Place;

/// One chunk of a queue. A pull ends with it.
struct ChunkQueue<'a> {
    bounds: (u64, u64),
    chunk: &'a Chunk,
}

impl Queue for ChunkQueue<'_> {
    fn bounds(&self) -> (u64, u64) {
        self.bounds
    }

    fn units(&self, from: u64, max: usize) -> Result<Vec<Unit>, String> {
        Ok(self.chunk.units(from, max).to_vec())
    }

    fn record(&self, unit: &Unit, _next: &[Unit]) -> Result<Option<Bytes>, String> {
        Ok(self.chunk.record(unit.physical_offset))
    }

    fn records(&self, units: &[Unit]) -> Result<Option<Records>, String> {
        let has_copies = true;
        Ok((self.chunk.records_of(units)).map(|each| Records { each, has_copies }))
    }
}

impl PullProcessor {
    /// Reads a pull's messages from where they are; `None` if that is not in memory.
    pub(super) fn read_at(
        &self,
        pull: &Pull,
        place: Option<Place>,
        limits: ReadLimits<'_>,
    ) -> Result<Reading, String> {
        let (topic, queue_id) = (&*pull.topic, pull.header.queue_id);
        let queue = AppliedQueue {
            state: self.cx.state(),
            topic,
            queue_id,
        };
        let offset = u64::try_from(limits.offset).unwrap_or(0);
        let reading = match place {
            None => Reading::empty(Status::Archived, offset, queue.bounds()),
            Some(Place::Log) => read::read(&queue, limits)?,
            Some(Place::Gap(next)) => {
                Reading::empty(Status::NoMatchedMessage, next, queue.bounds())
            }
            Some(Place::Chunk(chunk)) => {
                let (bounds, chunk) = (queue.bounds(), &*chunk);
                let reading = read::read(&ChunkQueue { bounds, chunk }, limits)?;
                return Ok(Reading {
                    is_mapped: false,
                    ..reading
                });
            }
        };
        let may_skip = matches!(
            reading.status,
            Status::NoMatchedMessage | Status::OffsetTooSmall
        );
        if may_skip
            && (pull.role == Role::Follower || !self.cx.group.serves())
            && self.cx.history.only_leader_knows(topic, queue_id, offset)
        {
            return Err(format!(
                "only the leader knows whether offset {offset} is archived"
            ));
        }
        Ok(reading)
    }

    /// Responds once the pull's chunk has arrived, or else with the same offset.
    pub(super) fn await_archive(self: &Arc<Self>, pull: Pull) {
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            let (topic, queue_id) = (Arc::clone(&pull.topic), pull.header.queue_id);
            let offset = u64::try_from(pull.header.queue_offset).unwrap_or(0);
            let place = match processor
                .cx
                .history
                .fetch(&topic, queue_id, offset, true)
                .await
            {
                Ok(place) => place,
                Err(error) => {
                    log_limited!(
                        error,
                        %topic,
                        queue_id,
                        offset,
                        %error,
                        "cannot read from the archive"
                    );
                    return pull.pending.refuse(Refusal::error(error));
                }
            };
            let Some(pull) = processor.check_again(pull) else {
                return;
            };
            match processor.read_at(&pull, place, processor.limits(&pull)) {
                Ok(reading) if reading.status == Status::Archived => processor.reply(pull, reading),
                outcome => processor.answer(pull, outcome),
            }
        });
    }
}
