//! Reads the messages after the fork that a trim has left only in the archive.
//!
//! The fence names the fork by its entry, and a pack has only positions. But both logs have the
//! same bytes up to the fork, so the last archived record that the new primary has too precedes it.
//! That bound may be early, which repeats messages, and is never late.

use std::ops::Range;

use anyhow::Context;
use raftmq_archive::pack::Chunk;
use raftmq_archive::{Bucket, Error, marker};
use raftmq_proto::archive::{ChunkRow, QueueKey, Settings};
use raftmq_proto::message::record::RecordRef;
use raftmq_store::{State, Store};

use super::merge;
use super::primary::Primary;

/// A queue with archived messages.
struct Queue {
    topic: String,
    key: QueueKey,
    offsets: Range<u64>,
}

/// The archive as the fenced member knows it.
pub(super) struct Archive<'a> {
    store: &'a Store,
    bucket: &'a Bucket,
    settings: Settings,
    queues: Vec<Queue>,
    pub(super) primary: &'a Primary,
    /// The new log has every record below this position.
    pub(super) fork: u64,
}

/// A queue's chunks from the one that has `offset` or follows it.
pub(super) fn chunks(
    state: &State,
    key: QueueKey,
    offset: u64,
) -> impl Iterator<Item = raftmq_store::Result<ChunkRow>> {
    let mut next = Some(offset);
    std::iter::from_fn(move || {
        let chunk = state.chunks(key, next.take()?, 1).map(|mut it| it.pop());
        let chunk = chunk.transpose()?;
        next = chunk.as_ref().ok().map(ChunkRow::end);
        Some(chunk)
    })
}

impl<'a> Archive<'a> {
    /// Checks the bucket, and searches for the fork.
    pub(super) fn open(
        store: &'a Store,
        bucket: &'a Bucket,
        settings: Settings,
        primary: &'a Primary,
    ) -> anyhow::Result<Archive<'a>> {
        primary.wait(marker::check(bucket, &settings))?;
        let queue = |(topic, id): (String, i32)| {
            let archived = store.state.archived(&topic, id)?;
            Some(Queue {
                topic,
                key: archived.key,
                offsets: archived.offsets,
            })
        };
        let mut archive = Archive {
            store,
            bucket,
            settings,
            queues: crate::all_queues(&store.state).filter_map(queue).collect(),
            primary,
            fork: 0,
        };
        for queues in archive.queues.chunk_by(|a, b| a.topic == b.topic) {
            let failed = || {
                format!(
                    "cannot compare topic {} with the new primary",
                    queues[0].topic
                )
            };
            let theirs = primary.offsets(&queues[0].topic).with_context(failed)?;
            for queue in queues {
                if let Some(theirs) = theirs.get(&queue.key.queue_id) {
                    archive.fork = archive.shared_end(queue, theirs).with_context(failed)?;
                }
            }
        }
        Ok(archive)
    }

    /// The end of a queue's last record that both sides have, if that is after the known fork.
    fn shared_end(&self, queue: &Queue, theirs: &Range<u64>) -> anyhow::Result<u64> {
        let mut low = queue.offsets.start.max(theirs.start);
        let (mut high, mut fork) = (queue.offsets.end.min(theirs.end), self.fork);
        'search: while low < high {
            let middle = low.midpoint(high);
            for row in chunks(&self.store.state, queue.key, middle) {
                let row = row?;
                if row.first >= high {
                    break;
                }
                if row.pack.segment <= fork {
                    low = row.end();
                    continue 'search;
                }
                let Ok(chunk) = self.fetch(queue, &row)? else {
                    continue;
                };
                let ours = chunk.records().find(|it| it.queue_offset() >= middle);
                let ours = ours.context("a chunk ends before its row")?;
                if ours.physical_offset() >= fork && !self.primary.has(ours)? {
                    break;
                }
                fork = fork.max(ours.physical_offset() + u64::from(ours.total_size()));
                low = ours.queue_offset() + 1;
                continue 'search;
            }
            high = middle;
        }
        Ok(fork)
    }

    fn fetch(&self, queue: &Queue, row: &ChunkRow) -> anyhow::Result<Result<Chunk, Error>> {
        let (state, queue) = (&self.store.state, (&*queue.topic, queue.key.queue_id));
        let chunk = crate::chunks::fetch(state, self.bucket, &self.settings, queue, row);
        self.primary.wait(chunk)
    }

    /// Visits the chunks of each trimmed segment that ends after the fork and `from`, in log order.
    fn segments(
        &self,
        from: u64,
        mut visit: impl FnMut(&[(&Queue, ChunkRow)]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (from, end) = (from.max(self.fork), self.store.log.min_position());
        let mut cursors = Vec::new();
        for queue in &self.queues {
            let mut rest = chunks(&self.store.state, queue.key, queue.offsets.start);
            cursors.push((queue, rest.next().transpose()?, rest));
        }
        loop {
            let heads = cursors.iter().filter_map(|it| Some(it.1?.pack.segment));
            let Some(segment) = heads.min().filter(|segment| *segment <= end) else {
                return Ok(());
            };
            let mut chunks = Vec::new();
            for (queue, head, rest) in &mut cursors {
                while let Some(row) = head.filter(|it| it.pack.segment == segment) {
                    chunks.push((*queue, row));
                    *head = rest.next().transpose()?;
                }
            }
            if segment > from {
                visit(&chunks)?;
            }
        }
    }

    /// Downloads what [`read`](Self::read) needs, and reports and returns the unreadable chunks.
    pub(super) fn verify(&self, from: u64) -> anyhow::Result<Vec<ChunkRow>> {
        let mut damaged = Vec::new();
        self.segments(from, |chunks| {
            for (queue, row) in chunks {
                if let Err(error) = self.fetch(queue, row)? {
                    let (topic, id, last) = (&queue.topic, queue.key.queue_id, row.end() - 1);
                    crate::warn([format!(
                        "offsets {} to {last} of {topic}, queue {id}, cannot be read: {error}",
                        row.first
                    )]);
                    damaged.push(*row);
                }
            }
            Ok(())
        })?;
        Ok(damaged)
    }

    /// Visits the records from the fork and `from` on in log order, except those of `damaged`,
    /// which is the result of [`verify`](Self::verify).
    pub(super) fn read(
        &self,
        from: u64,
        damaged: &[ChunkRow],
        mut visit: impl FnMut(RecordRef<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut damaged = damaged.iter().peekable();
        self.segments(from, |chunks| {
            let is_intact = |it: &&(&Queue, ChunkRow)| damaged.next_if_eq(&&it.1).is_none();
            let intact: Vec<_> = chunks.iter().filter(is_intact).collect();
            let fetch = |(queue, row): &&(&Queue, ChunkRow), at: u64| {
                let chunk = self.fetch(queue, row).and_then(|it| Ok(it?));
                chunk.with_context(|| format!("continue with --from {at}"))
            };
            let Some((_, row)) = intact.first() else {
                return Ok(());
            };
            let size = self.store.log.options().segment_bytes;
            let start = row.pack.segment.saturating_sub(size);
            let start = start.max(from).max(self.fork);
            merge::in_log_order(&intact, start, merge::WINDOW, fetch, &mut visit)
        })
    }
}
