//! Copies the messages of all queues: those that are only in the archive, then those of the log.
//!
//! RocketMQ deletes its log from the front, so the queues are merged by the age of their messages.
//! That also reads the member's log sequentially.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use anyhow::{Context as _, ensure};
use raftmq_archive::{Bucket, marker, rows};
use raftmq_proto::archive::{ChunkRow, QueueKey};
use raftmq_proto::message::record::RecordRef;
use raftmq_store::{State, Unit};

use super::rocketmq::Writer;
use super::settings::Settings;
use crate::chunks;
use crate::progress::Progress;

/// Units of a queue that are in memory at a time.
const UNITS: usize = 128;
/// What a message with two keys takes in RocketMQ's consume queue and key index.
const INDEX_BYTES: u64 = 60;
const SKIP_ARCHIVE: &str = "cannot export the archive, which --skip-archive leaves out";

struct Queue<'a> {
    topic: &'a str,
    id: i32,
    /// The offsets that are still to be copied.
    offsets: Range<u64>,
    /// Lower offsets are read from the archive.
    local: u64,
    key: Option<QueueKey>,
    units: VecDeque<Unit>,
}

impl Queue<'_> {
    fn chunk(&self, state: &State) -> anyhow::Result<Option<ChunkRow>> {
        let Some(key) = self.key.filter(|_| self.offsets.start < self.local) else {
            return Ok(None);
        };
        let row = state.chunks(key, self.offsets.start, 1)?.pop();
        Ok(Some(row.with_context(|| self.place())?))
    }

    /// The position of the next local message.
    fn position(&mut self, state: &State) -> anyhow::Result<Option<u64>> {
        if self.units.is_empty() {
            self.units = state
                .units(self.topic, self.id, self.offsets.start, UNITS)?
                .into();
            ensure!(
                self.units.is_empty() == self.offsets.is_empty(),
                self.place()
            );
        }
        Ok(self.units.front().map(|unit| unit.physical_offset))
    }

    fn place(&self) -> String {
        let Queue { topic, id, .. } = self;
        format!(
            "cannot read offset {} of {topic}, queue {id}",
            self.offsets.start
        )
    }
}

pub(super) struct Queued<'a> {
    state: &'a State,
    bucket: Option<&'a Bucket>,
    queues: Vec<Queue<'a>>,
    archived_bytes: u64,
}

impl<'a> Queued<'a> {
    /// Without a `bucket`, the archived messages are added to `omitted` instead.
    pub(super) fn plan(
        state: &'a State,
        settings: &'a Settings,
        bucket: Option<&'a Bucket>,
        omitted: &mut Vec<String>,
    ) -> anyhow::Result<Queued<'a>> {
        let (mut queues, mut archived_bytes) = (Vec::new(), 0);
        for topic in settings.topics.keys() {
            for id in 0..=state.last_queue_id(topic).unwrap_or(-1) {
                let bounds = state.queue_bounds(topic, id);
                let mut queue = Queue {
                    topic,
                    id,
                    offsets: bounds.min..bounds.max,
                    local: bounds.min,
                    key: None,
                    units: VecDeque::new(),
                };
                match state
                    .archived(topic, id)
                    .filter(|it| it.offsets.start < bounds.min)
                {
                    Some(archived) if bucket.is_some() => {
                        (queue.key, queue.offsets.start) =
                            (Some(archived.key), archived.offsets.start);
                        archived_bytes +=
                            measure(state, archived.key, &queue).context(SKIP_ARCHIVE)?;
                    }
                    Some(archived) => omitted.push(format!(
                        "the archived offsets {} to {} of {topic}, queue {id}",
                        archived.offsets.start,
                        archived.offsets.end.min(bounds.min) - 1
                    )),
                    None => {}
                }
                queues.push(queue);
            }
        }
        let bucket = bucket.filter(|_| archived_bytes > 0);
        Ok(Queued {
            state,
            bucket,
            queues,
            archived_bytes,
        })
    }

    /// About how much disk space the export needs.
    pub(super) fn bytes(&self) -> u64 {
        let log = self
            .state
            .applied_position()
            .saturating_sub(self.state.log_start());
        log + self.archived_bytes + self.count() * INDEX_BYTES
    }

    fn count(&self) -> u64 {
        self.queues
            .iter()
            .map(|it| it.offsets.end - it.offsets.start)
            .sum()
    }

    /// Returns the number of messages.
    pub(super) fn copy(mut self, writer: &mut Writer) -> anyhow::Result<u64> {
        let (state, count) = (self.state, self.count());
        let mut progress = Progress::new("exporting", self.bytes());
        for queue in &self.queues {
            writer.start_queue(queue.topic, queue.id, &queue.offsets)?;
        }
        if let Some(bucket) = self.bucket {
            self.copy_archived(bucket, writer, &mut progress)
                .context(SKIP_ARCHIVE)?;
        }
        let copy = |queue: &mut Queue<'_>| {
            let unit = queue.units.pop_front().with_context(|| queue.place())?;
            let bytes = state.copy_of_unit(&unit).with_context(|| queue.place())?;
            writer.append(RecordRef::parse(&bytes)?, None)?;
            progress.show(writer.bytes());
            queue.offsets.start += 1;
            Ok(())
        };
        merge(&mut self.queues, |queue| queue.position(state), copy)?;
        progress.end();
        Ok(count)
    }

    fn copy_archived(
        &mut self,
        bucket: &Bucket,
        writer: &mut Writer,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        ensure!(bucket.is_configured(), "the config file has no archiveUrl");
        let state = self.state;
        let settings = rows::settings(state)?.context("it has no settings")?;
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.block_on(marker::check(bucket, &settings))?;
        let copy = |queue: &mut Queue<'_>| {
            let row = queue.chunk(state)?.with_context(|| queue.place())?;
            let chunk = chunks::fetch(state, bucket, &settings, (queue.topic, queue.id), &row);
            let chunk = runtime.block_on(chunk)?.with_context(|| queue.place())?;
            let wanted = queue.offsets.start..row.end().min(queue.local);
            for record in chunk
                .records()
                .filter(|it| wanted.contains(&it.queue_offset()))
            {
                writer.append(record, None)?;
            }
            progress.show(writer.bytes());
            queue.offsets.start = wanted.end;
            Ok(())
        };
        let segment = |queue: &mut Queue<'_>| Ok(queue.chunk(state)?.map(|it| it.pack.segment));
        merge(&mut self.queues, segment, copy)
    }
}

/// The bytes of a queue's archived messages. Fails at a gap, which RocketMQ's queues cannot have.
fn measure(state: &State, key: QueueKey, queue: &Queue<'_>) -> anyhow::Result<u64> {
    let (mut next, mut bytes) = (queue.offsets.start, 0);
    while next < queue.local {
        let row = state
            .chunks(key, next, 1)?
            .pop()
            .filter(|it| it.first <= next);
        let row = row.with_context(|| {
            format!(
                "{}, queue {}, has a gap at offset {next}",
                queue.topic, queue.id
            )
        })?;
        (next, bytes) = (row.end(), bytes + u64::from(row.bytes));
    }
    Ok(bytes)
}

/// Advances the queue with the lowest position, until none has a position.
fn merge(
    queues: &mut [Queue<'_>],
    position: impl Fn(&mut Queue<'_>) -> anyhow::Result<Option<u64>>,
    mut advance: impl FnMut(&mut Queue<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut heap = BinaryHeap::new();
    for (nth, queue) in queues.iter_mut().enumerate() {
        heap.extend(position(queue)?.map(|at| Reverse((at, nth))));
    }
    while let Some(Reverse((_, nth))) = heap.pop() {
        advance(&mut queues[nth])?;
        heap.extend(position(&mut queues[nth])?.map(|at| Reverse((at, nth))));
    }
    Ok(())
}
