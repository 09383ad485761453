//! Keeps broadcasting consumers from skipping the first messages of new queues.
//!
//! Such a consumer stores its offsets under its client ID, and begins a queue for which it has none
//! at the queue's end. That is right for a new consumer, but not for one that was stopped, or slow
//! to notice, while its topic grew. So each broker group remembers when a client ID first pulled a
//! topic, and which queues it has begun.
//!
//! Invariant: a consumer reads each queue whose first message is younger than its own first pull,
//! at any broker group, from that message, even if it restarts before it has stored an offset.
//! Where this cannot be decided, a warning is logged.

mod lookups;
mod row;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_proto::command::Op;
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::Group;
use raftmq_remoting::log_limited;
use ring::digest::{SHA256, digest};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::base::request::{Outcome, Refusal, wire};
use crate::config::TopicConfigs;
use crate::features::cluster::broadcasts::{AGE_FIELD, Broadcasts};
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::metadata_writer::propose_in_term;
use crate::features::messaging::offsets::Consumer;
use crate::queues;
use lookups::Lookups;
use row::{Passed, Row, Verdict};

/// Key: see [`key`]. Value: a [`Row`].
const NAMESPACE: &str = "raftmq.broadcasters";
/// Beyond this size, the rows of the consumers that have been offline for longest are deleted.
const BYTES_MAX: usize = 16 << 20;
/// The memory of a row apart from its value.
const ROW_OVERHEAD: usize = 128;
const ENTRY_BYTES: usize = 64 << 10;
/// Bounds the rows that wait for their entry, each of at most 64 KiB.
const UNSAVED_MAX: usize = 1024;
/// Bounds the pulls that wait for other broker groups. Others are judged at their next pull.
const ASKING_MAX: usize = 1024;
const SEEN_PERIOD_MS: u64 = 3_600_000;
const SAVE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Broadcasters {
    group: Group,
    topics: TopicConfigs,
    others: Arc<Broadcasts>,
    unsaved: Mutex<HashMap<String, Row>>,
    lookups: Mutex<Lookups>,
    changed: Notify,
    asking: Arc<Semaphore>,
}

/// What becomes of a broadcasting consumer's pull.
pub(crate) enum Start {
    Served,
    MovedTo(u64),
    /// It is to be judged again after [`Broadcasters::ask`].
    Undecided(OwnedSemaphorePermit),
}

/// A hash, so that all keys have the same size.
fn key(topic: &str, group: &str, client: &str) -> String {
    let hash = digest(&SHA256, format!("{topic}@{group}@{client}").as_bytes());
    base64::engine::general_purpose::STANDARD.encode(&hash.as_ref()[..18])
}

impl Broadcasters {
    pub(crate) fn new(group: Group, topics: TopicConfigs, others: Arc<Broadcasts>) -> Broadcasters {
        Broadcasters {
            group,
            topics,
            others,
            unsaved: Mutex::default(),
            lookups: Mutex::default(),
            changed: Notify::new(),
            asking: Arc::new(Semaphore::new(ASKING_MAX)),
        }
    }

    fn row(&self, unsaved: &HashMap<String, Row>, key: &str) -> Option<Row> {
        let saved = || Row::decode(&self.group.store().state.kv(NAMESPACE, key)?);
        unsaved.get(key).cloned().or_else(saved)
    }

    /// Changes a row, which is created if it is missing. `change` also gets the time.
    fn update<T>(&self, key: &str, change: impl FnOnce(&mut Row, i64) -> T) -> Result<T, Refusal> {
        let (mut unsaved, now_ms) = (self.unsaved.lock(), self.group.clock().now_ms());
        let before = self.row(&unsaved, key);
        let mut row = before.clone().unwrap_or_else(|| Row::new(now_ms));
        if now_ms.abs_diff(row.seen_ms) > SEEN_PERIOD_MS && unsaved.len() < UNSAVED_MAX / 2 {
            row.seen_ms = now_ms;
        }
        let result = change(&mut row, now_ms);
        if before.as_ref() != Some(&row) {
            if unsaved.len() >= UNSAVED_MAX && !unsaved.contains_key(key) {
                return Err(Refusal::busy(format!(
                    "{UNSAVED_MAX} broadcasting consumers are being recorded; try again"
                )));
            }
            unsaved.insert(key.to_owned(), row);
            self.changed.notify_one();
        }
        Ok(result)
    }

    /// Records a request that looks up an offset in a queue.
    pub(crate) fn note_lookup(&self, address: SocketAddr, request: &RemotingCommand) {
        if !self.topics.get().new_queue_wait.is_zero()
            && let Some(topic) = request.ext_fields.get("topic")
            && let Some(Ok(queue_id)) = request.ext_fields.get("queueId").map(str::parse)
        {
            self.lookups.lock().note_lookup(address, topic, queue_id);
        }
    }

    fn passed(&self, topic: &str, queue_id: i32, offset: i64) -> Option<Passed> {
        let state = &self.group.store().state;
        let first = queues::next_stored(state, topic, queue_id, 0);
        let end = offset.min(wire(state.next_offset(topic, queue_id)));
        (wire(first) < end).then(|| Passed {
            offset: first,
            stored_ms: queues::store_time_at(state, topic, queue_id, first),
        })
    }

    /// Decides a pull at the leader. One without a client ID is served, and a later one is judged.
    /// `signature` is that of the consumer's last heartbeat.
    pub(crate) fn judge(
        &self,
        consumer: Consumer<'_>,
        signature: i64,
        offset: i64,
    ) -> Result<Start, Refusal> {
        let (group, topic, queue_id) = (consumer.group, consumer.topic, consumer.queue_id);
        let (Some(client), Ok(queue)) = (consumer.id, u16::try_from(queue_id)) else {
            return Ok(Start::Served);
        };
        if self.topics.get().new_queue_wait.is_zero() {
            return Ok(Start::Served);
        }
        let key = key(topic, group, client);
        let origin = self.lookups.lock().origin(consumer, signature);
        let verdict = match self.update(&key, |row, now_ms| row.resume(queue, origin, now_ms))? {
            Some(verdict) => verdict,
            None => {
                let passed = self.passed(topic, queue_id, offset);
                self.update(&key, |row, now_ms| row.judge(queue, passed, now_ms))?
            }
        };
        // A rejected pull is not noted, so that its retry has the same origin.
        self.lookups.lock().note_pull(consumer, signature);
        Ok(match verdict {
            Verdict::Serve => Start::Served,
            Verdict::Ask => {
                let permit = Arc::clone(&self.asking).try_acquire_owned();
                permit.map_or(Start::Served, Start::Undecided)
            }
            Verdict::MoveBack(first) => {
                log_limited!(
                    info,
                    group,
                    client,
                    topic,
                    queue_id,
                    offset,
                    "moving a broadcasting consumer back to the first message of a new queue"
                );
                Start::MovedTo(first)
            }
            Verdict::Report => {
                log_limited!(
                    warn,
                    group,
                    client,
                    topic,
                    queue_id,
                    offset,
                    "if the broadcasting consumer had stored no offset for this queue, it has \
                     skipped the messages before this one; mqadmin resetOffsetByTime delivers them"
                );
                Start::Served
            }
        })
    }

    /// Finds out for how long the topic's other broker groups have known a consumer.
    pub(crate) async fn ask(&self, consumer: Consumer<'_>) -> Result<(), Refusal> {
        let (group, topic, client) = (consumer.group, consumer.topic, consumer.id.unwrap_or(""));
        let (key, asked_ms) = (key(topic, group, client), self.group.clock().now_ms());
        let ages = self.others.ages(topic, &key).await;
        let cause = ages.iter().find_map(|it| it.as_ref().err());
        if let Some(cause) = cause {
            log_limited!(
                warn,
                group,
                client,
                topic,
                cause,
                "cannot tell yet whether a broadcasting consumer has skipped the first messages of \
                 a new queue"
            );
        }
        let oldest = ages.iter().flatten().flatten().max();
        self.update(&key, |row, now_ms| {
            // A response may have waited for the others, and must not make the consumer younger.
            let age_ms = oldest.map(|age| age.saturating_add(now_ms - asked_ms));
            row.learn(age_ms, cause.is_none(), now_ms);
        })
    }

    /// Responds to another broker group's [`Broadcasts::ages`].
    pub(crate) fn age(&self, key: &str) -> Outcome {
        if !self.group.serves() {
            return Err(Refusal::busy(
                "only the leader knows all broadcasting consumers",
            ));
        }
        let (row, now_ms) = (
            self.row(&self.unsaved.lock(), key),
            self.group.clock().now_ms(),
        );
        let age = row.map(|it| now_ms.saturating_sub(it.first_ms()).to_string());
        Ok(RemotingCommand::success().with_field(AGE_FIELD, age.unwrap_or_default()))
    }

    /// Replicates one entry of changed rows, and returns its size.
    async fn save(&self, term: u64) -> usize {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (key, row) in &*self.unsaved.lock() {
            let value = row.encode();
            bytes += ROW_OVERHEAD + value.len();
            batch.push((key.clone(), value));
            if bytes >= ENTRY_BYTES {
                break;
            }
        }
        let put =
            |(key, value): &(String, Vec<u8>)| Op::set_kv(NAMESPACE, key, Some(value.clone()));
        let ops = batch.iter().map(put).collect();
        if propose_in_term(&self.group, term, ops).await.is_err() {
            return 0;
        }
        let mut unsaved = self.unsaved.lock();
        for (key, value) in batch {
            if unsaved.get(&key).is_some_and(|it| it.encode() == value) {
                unsaved.remove(&key);
            }
        }
        bytes
    }

    async fn evict(&self, term: u64) {
        let excess = excess(self.group.store().state.kv_of(NAMESPACE), BYTES_MAX);
        for keys in excess.chunks(ENTRY_BYTES / ROW_OVERHEAD) {
            let ops = keys
                .iter()
                .map(|key| Op::set_kv(NAMESPACE, key, None))
                .collect();
            if propose_in_term(&self.group, term, ops).await.is_err() {
                return;
            }
            log_limited!(
                warn,
                count = keys.len(),
                "forgot the broadcasting consumers that were offline for longest; if they return, \
                 they begin new queues as a new consumer does"
            );
        }
    }
}

/// The keys of the rows that do not fit into `room` bytes, after those that were seen last.
fn excess(mut rows: Vec<(Arc<str>, Arc<[u8]>)>, room: usize) -> Vec<Arc<str>> {
    rows.sort_by_cached_key(|(_, value)| Row::decode(value).map(|it| it.seen_ms));
    let mut bytes = 0;
    let rest = rows.into_iter().rev().skip_while(|(_, value)| {
        bytes += ROW_OVERHEAD + value.len();
        bytes <= room
    });
    rest.map(|(key, _)| key).collect()
}

impl LeaderService for Broadcasters {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (term, mut written) = (leadership.term(), BYTES_MAX);
            let _leading = Leading(&self);
            loop {
                if self.unsaved.lock().is_empty() {
                    self.changed.notified().await;
                }
                written += self.save(term).await;
                if written >= BYTES_MAX / 16 {
                    self.evict(term).await;
                    written = 0;
                }
                tokio::time::sleep(SAVE_PAUSE).await;
            }
        })
    }
}

/// Drops what is in memory at the end of a leadership, as it would hide a later leader's changes.
struct Leading<'a>(&'a Broadcasters);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.unsaved.lock().clear();
        *self.0.lookups.lock() = Lookups::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_consumers_that_were_offline_for_longest_are_forgotten() {
        let rows = [2, 3, 1].map(|at| (at.to_string().into(), Row::new(at).encode().into()));
        assert_eq!(excess(rows.to_vec(), 3 * ROW_OVERHEAD), [Arc::from("1")]);
        assert!(excess(rows.to_vec(), BYTES_MAX).is_empty());
    }
}
