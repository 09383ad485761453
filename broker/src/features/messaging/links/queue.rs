//! Copies one source queue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raftmq_link::{Pull, Purpose, Reader, Reading, Target};
use raftmq_proto::body::perm;
use raftmq_proto::link::{Cursor, PULL_BYTES_MAX, PULL_MESSAGES_MAX, SourceQueue};
use raftmq_raft::{Messages, Step, sim};
use raftmq_remoting::log_limited;
use tokio::time::{Instant, sleep};

use super::IN_FLIGHT_BYTES_MAX;
use super::destination::Destination;
use super::link::{Link, Presence, Progress};
use super::own_cluster::NEEDS_NEW_NAME;
use super::report::Report;
use super::source::HOLD;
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
/// An older backlog says nothing about what a deleted topic had. It takes some time to notice a
/// deletion.
const CONTACT_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct QueueTask {
    link: Arc<Link>,
    queue: SourceQueue,
    /// `None` if the task only has to account for a deletion.
    to: Option<Destination>,
    reader: Reader,
    own_offset: Report,
    /// When the source last told the queue's maximum offset.
    contact: Option<Instant>,
    has_safeguards: bool,
    fetch_bytes: u32,
    /// RocketMQ ignores the limit in bytes, and a response above the frame limit closes the
    /// connection. So a failed fetch is repeated with fewer messages, until one makes progress.
    fetch_count: i32,
}

impl QueueTask {
    pub(super) fn new(
        link: Arc<Link>,
        queue: SourceQueue,
        to: Option<Destination>,
        cursor: Cursor,
    ) -> Self {
        QueueTask {
            link,
            queue,
            to,
            reader: Reader::new(cursor),
            own_offset: Report::default(),
            contact: None,
            has_safeguards: false,
            fetch_bytes: FETCH_BYTES_MIN,
            fetch_count: PULL_MESSAGES_MAX as i32,
        }
    }

    /// Runs until the queue is gone. It never ends with a step in flight.
    pub(super) async fn run(mut self) {
        let (mut pause, mut fruitless) = (PAUSE_MIN, 0);
        loop {
            let is_idle = matches!(self.reader.plan(), Pull::Poll(_)) && self.reader.backlog() == 0;
            let presence = self.report(|progress| {
                progress.idle_since = (is_idle && fruitless <= FRUITLESS_MAX).then(Instant::now);
                progress.has_task =
                    progress.needs_task() && (self.to.is_some() || progress.is_gone());
                progress.has_task.then_some(progress.presence)
            });
            let Some(presence) = presence.flatten() else {
                return;
            };
            let (before, began) = (self.reader.cursor().next, Instant::now());
            let error = self.turn(presence).await.err();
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
    async fn turn(&mut self, presence: Presence) -> Result<(), String> {
        let (link, cursor) = (Arc::clone(&self.link), self.reader.cursor());
        if presence == Presence::Deleted {
            let was_in_contact = self.contact.is_some_and(|at| at.elapsed() < CONTACT_WITHIN);
            let cursor = self.reader.deleted(was_in_contact);
            self.store(cursor.clone(), None).await?;
            self.reader = Reader::new(cursor);
            return Ok(());
        }
        if cursor.deleted {
            let returned = Cursor {
                deleted: false,
                ..cursor.clone()
            };
            self.store(returned, None).await?;
            self.reader.failed();
            return Ok(());
        }
        if let Some(time_ms) = cursor.seek_ms {
            let offset = link.source.seek(&self.queue, time_ms).await?;
            self.store(self.reader.sought(offset), None).await?;
            self.reader.failed();
            return Ok(());
        }
        if presence == Presence::Hidden {
            return self.watch().await;
        }
        let pull = self.reader.plan();
        let bytes = if matches!(pull, Pull::Fetch(_)) {
            self.fetch_bytes
        } else {
            0
        };
        let _memory = link.memory.acquire_many(bytes).await;
        let copied_to = Some(cursor.next).filter(|_| !cursor.diverged);
        let pulled = link.source.pull(
            &self.queue,
            (pull, self.fetch_count),
            (copied_to, self.fetch_bytes),
        );
        let pulled = self
            .own_offset
            .during((&link, &self.queue), copied_to, pulled);
        let (pulled, cluster) = pulled.await.inspect_err(|_| {
            if bytes > 0 {
                self.fetch_count = (self.fetch_count / 8).max(1);
            }
        })?;
        self.contact = Some(Instant::now());
        let mut excess = 0;
        if bytes > 0 {
            self.adapt(pulled.records.len(), pulled.max.saturating_sub(pulled.next));
            excess = (pulled.records.len().min(PULL_BYTES_MAX) as u32).saturating_sub(bytes);
        }
        // A source always sends one message, and RocketMQ ignores the limit. Without memory for
        // the excess, the response is dropped, and the next fetch reserves enough.
        let Ok(_excess) = link.memory.try_acquire_many(excess) else {
            return Ok(());
        };
        match self.reader.read(pulled, link.links.cx.now_ms())? {
            Reading::Nothing => Ok(()),
            Reading::Moved(cursor) => self.store(cursor, None).await,
            Reading::Records(records) => {
                if records.len() < PULL_BYTES_MAX / 2 {
                    self.fetch_count = (self.fetch_count * 2).min(PULL_MESSAGES_MAX as i32);
                }
                self.copy(records, &cluster).await
            }
        }
    }

    /// Checks that a queue which cannot be pulled has nothing left to copy.
    async fn watch(&mut self) -> Result<(), String> {
        let max = self.link.source.max_offset(&self.queue).await?;
        self.contact = Some(Instant::now());
        self.reader.observed(max, self.link.links.cx.now_ms());
        self.reader.failed();
        let left = self.reader.backlog();
        self.report(|progress| {
            progress.is_rejected = left > 0;
            progress.error.take_if(|_| left == 0);
        });
        if left > 0 {
            return Err(format!(
                "{left} message(s) are in a queue beyond the source topic's readQueueNums; raise \
                 it there with alterTopic -r, or skip them with resetLink -s last"
            ));
        }
        sleep(HOLD).await;
        Ok(())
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
        let to = self.to.clone().ok_or("the source has deleted the topic")?;
        let (links, topic) = (&link.links, Arc::clone(&to.topic));
        if *topic == self.queue.topic && link.is_own_cluster.load(Ordering::Relaxed) {
            return Err(NEEDS_NEW_NAME.to_owned());
        }
        if !std::mem::replace(&mut self.has_safeguards, true) {
            link.note_safeguards(&self.queue).await;
        }
        self.reader.marked = link.marked(&to);
        while !records.is_empty() {
            let config = links.cx.state().topic(&topic);
            let queues = config.as_ref().map_or(to.queues, |it| it.write_queue_nums);
            let (mut rest, settings) = (records.clone(), links.cx.config.send.get());
            let batch = {
                let target = Target {
                    topic: &topic,
                    queues: queues.max(1),
                    purpose: Purpose::Link(source_cluster),
                    store_host: links.cx.addresses.leader(),
                    body_max: settings.body_max,
                    filter: &|properties| link.filter.matches(properties),
                };
                let bytes_max = sim::step_bytes(STEP_BYTES);
                self.reader
                    .batch(&mut rest, (self.queue.queue_id, &target), bytes_max)
            };
            self.report(|progress| progress.is_rejected = batch.is_err());
            let batch = batch?;
            let queue_id = batch.cursor.target_queue_id.filter(|_| batch.count > 0);
            let _reservation = match (queue_id, config) {
                (None, _) => None,
                (_, None) => {
                    link.create_topic(&self.queue, &to).await?;
                    continue;
                }
                (_, Some(it)) if queues > 0 && perm::is_writable(it.perm & settings.permission) => {
                    let admitted = links.lites.admit_copies(&it, &batch.records).await;
                    admitted.map_err(|refusal| refusal.remark)?
                }
                _ => return Err(format!("topic {topic} or its broker group is not writable")),
            };
            let copies = |id| queues::batch(Arc::clone(&topic), id, batch.records, batch.count);
            self.store(batch.cursor, queue_id.map(copies)).await?;
            links.cx.stats.put(&topic, batch.count);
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
        if cursor.skipped > old.skipped && cursor.skipped_to != old.skipped_to && !old.seek_skips {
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
