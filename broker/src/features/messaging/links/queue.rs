//! Copies one source queue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raftmq_link::{Pull, Reader, Reading, Target};
use raftmq_proto::body::perm;
use raftmq_proto::link::{Cursor, PULL_BYTES_MAX, SourceQueue};
use raftmq_raft::{Messages, Step};
use raftmq_remoting::log_limited;
use tokio::time::{Instant, sleep};

use super::IN_FLIGHT_BYTES_MAX;
use super::link::{Destination, Link, Progress};
use crate::queues;

/// Bytes of copies in one step. Larger ones would delay the sends that share their entry.
const STEP_BYTES: usize = 256 * 1024;
/// What a step counts for apart from its copies, which bounds the number in flight.
const STEP_OVERHEAD: usize = 2 * 1024;
/// A fetch asks for this at first, and for more while the queue has a backlog.
const FETCH_BYTES_MIN: u32 = 32 * 1024;
/// The pause after a failure doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// More responses in a row without progress are not normal, and are slowed down.
const FRUITLESS_MAX: u32 = 3;

pub(super) struct QueueTask {
    link: Arc<Link>,
    queue: SourceQueue,
    to: Destination,
    reader: Reader,
    fetch_bytes: u32,
}

impl QueueTask {
    pub(super) fn new(
        link: Arc<Link>,
        queue: SourceQueue,
        to: Destination,
        cursor: Cursor,
    ) -> Self {
        QueueTask {
            link,
            queue,
            to,
            reader: Reader::new(cursor),
            fetch_bytes: FETCH_BYTES_MIN,
        }
    }

    /// Runs until the queue is gone. It never ends with a step in flight.
    pub(super) async fn run(mut self) {
        let (mut pause, mut fruitless) = (PAUSE_MIN, 0);
        loop {
            let is_idle = matches!(self.reader.plan(), Pull::Poll(_)) && self.reader.backlog() == 0;
            let is_gone = self.report(|progress| {
                progress.idle_since = (is_idle && fruitless <= FRUITLESS_MAX).then(Instant::now);
                progress.has_task = !progress.is_gone;
                progress.is_gone
            });
            if is_gone != Some(false) {
                return;
            }
            let (before, began) = (self.reader.cursor().next, Instant::now());
            let error = self.turn().await.err();
            let is_useful = self.reader.cursor().next != before || began.elapsed() >= PAUSE_MAX;
            fruitless = if is_useful { 0 } else { fruitless + 1 };
            if let Some(cause) = &error {
                let (link, queue) = (&self.link.config.name, &self.queue);
                log_limited!(warn, link, %queue, cause, "a link cannot copy a queue");
                self.reader.failed();
                self.link.failed.notify_one();
            }
            let waits = error.is_some() || fruitless > FRUITLESS_MAX;
            self.report(|progress| {
                progress.is_rejected &= error.is_some();
                (progress.error, progress.idle_since) = (error, None);
            });
            if waits {
                sleep(pause).await;
            }
            pause = if waits {
                PAUSE_MAX.min(pause * 2)
            } else {
                PAUSE_MIN
            };
        }
    }

    fn report<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> Option<T> {
        let mut queues = self.link.queues.lock();
        let progress = queues.get_mut(&self.queue)?;
        progress.cursor.clone_from(self.reader.cursor());
        progress.backlog = self.reader.backlog();
        Some(change(progress))
    }

    /// One request to the source, and the steps for its response.
    async fn turn(&mut self) -> Result<(), String> {
        let (link, cursor) = (Arc::clone(&self.link), self.reader.cursor());
        if let Some(time_ms) = cursor.seek_ms {
            let offset = link.source.seek(&self.queue, time_ms).await?;
            self.store(self.reader.sought(offset), None).await?;
            self.reader.failed();
            return Ok(());
        }
        let pull = self.reader.plan();
        let bytes = if matches!(pull, Pull::Fetch(_)) {
            self.fetch_bytes
        } else {
            0
        };
        let _memory = link.memory.acquire_many(bytes).await;
        let copied_to = Some(cursor.next).filter(|_| !cursor.diverged);
        let pulled = link
            .source
            .pull(&self.queue, pull, (copied_to, self.fetch_bytes));
        let (pulled, cluster) = pulled.await?;
        let mut excess = 0;
        if bytes > 0 {
            self.adapt(pulled.records.len(), pulled.max.saturating_sub(pulled.next));
            excess = (pulled.records.len().min(PULL_BYTES_MAX) as u32).saturating_sub(bytes);
        }
        // A source always sends one message, and RocketMQ 4 ignores the limit. Without memory for
        // the excess, the response is dropped, and the next fetch reserves enough.
        let Ok(_excess) = link.memory.try_acquire_many(excess) else {
            return Ok(());
        };
        match self
            .reader
            .read(pulled, link.links.group.clock().now_ms())?
        {
            Reading::Nothing => Ok(()),
            Reading::Moved(cursor) => self.store(cursor, None).await,
            Reading::Records(records) => self.copy(records, &cluster).await,
        }
    }

    /// A busy queue needs large fetches to cover the round trip, and many quiet ones need small
    /// fetches to share the memory.
    fn adapt(&mut self, received: usize, left: u64) {
        let factor = if left > 0 { 8 } else { 3 };
        let wanted = (received * factor).max(self.fetch_bytes as usize / 2);
        self.fetch_bytes = wanted.clamp(FETCH_BYTES_MIN as usize, PULL_BYTES_MAX) as u32;
    }

    async fn copy(&mut self, mut records: Bytes, source_cluster: &str) -> Result<(), String> {
        let link = Arc::clone(&self.link);
        let (links, topic) = (&link.links, Arc::clone(&self.to.topic));
        while !records.is_empty() {
            let config = links.group.store().state.topic(&topic);
            let queues = config
                .as_ref()
                .map_or(self.to.queues, |it| it.write_queue_nums);
            let (mut rest, settings) = (records.clone(), links.send.get());
            let batch = {
                let target = Target {
                    topic: &topic,
                    queues: queues.max(1),
                    source_cluster,
                    store_host: links.addresses.leader(),
                    body_max: settings.body_max,
                    filter: &|properties| link.filter.matches(properties),
                };
                self.reader
                    .batch(&mut rest, (self.queue.queue_id, &target), STEP_BYTES)
            };
            self.report(|progress| progress.is_rejected = batch.is_err());
            let batch = batch?;
            let queue_id = batch.cursor.target_queue_id.filter(|_| batch.count > 0);
            match (queue_id, config) {
                (None, _) => {}
                (_, None) => {
                    link.create_topic(&self.queue, &self.to).await?;
                    continue;
                }
                (_, Some(it)) if queues > 0 && perm::is_writable(it.perm & settings.permission) => {
                }
                _ => return Err(format!("topic {topic} or its broker group is not writable")),
            }
            let copies = |id| queues::batch(Arc::clone(&topic), id, batch.records, batch.count);
            self.store(batch.cursor, queue_id.map(copies)).await?;
            links.stats.put(&topic, batch.count);
            records = rest;
        }
        Ok(())
    }

    async fn store(&mut self, cursor: Cursor, copies: Option<Messages>) -> Result<(), String> {
        let link = Arc::clone(&self.link);
        let (name, queue) = (&link.config.name, &self.queue);
        let bytes = STEP_OVERHEAD + copies.as_ref().map_or(0, |it| it.records.len());
        let _in_flight = link
            .in_flight
            .acquire_many(bytes.min(IN_FLIGHT_BYTES_MAX) as u32)
            .await;
        let step = Step {
            messages: copies.into_iter().collect(),
            writes: vec![cursor.write(name, queue)],
            ..Step::default()
        };
        let _gate = link.gate.read().await;
        if link.is_stopped.load(Ordering::Relaxed) {
            return Err("the link was changed".to_owned());
        }
        link.leadership
            .apply(step)
            .await
            .map_err(|it| it.to_string())?;
        let old = self.reader.cursor();
        if cursor.skipped > old.skipped {
            let (from, to) = (cursor.skipped_from, cursor.skipped_to);
            tracing::warn!(
                link = name,
                %queue,
                from,
                to,
                "the source deleted messages before a link copied them"
            );
        }
        if cursor.diverged && !old.diverged {
            tracing::error!(
                link = name,
                %queue,
                offset = cursor.next,
                "a link's source was rewound; the queue is stopped until mqadmin resetLink is run"
            );
        }
        self.reader.stored(cursor);
        // Under the gate, because a reset begins from this cursor.
        self.report(|_| ());
        Ok(())
    }
}
