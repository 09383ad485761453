//! Delayed messages: delay levels, timers and consumers' retries. RocketMQ: `ScheduleMessageService`, `TimerMessageStore`.
//!
//! A delayed message is stored under a system topic, in one step with a row of the table of timers, which says when the message is due and
//! where it is in the log. When it is due, the leader stores it in its own queue and deletes the row, in one step. So a change of leader
//! neither loses the message nor delivers it twice, and waiting messages cost disk, not memory.
//!
//! ```text
//!   send, 36 ─▶ step: record under SCHEDULE_TOPIC_XXXX or rmq_sys_wheel_timer + row      (waits)
//!   due      ─▶ step: record in its own queue                                − row      (delivered)
//!   370      ─▶ step:                                                        − row      (recalled)
//! ```

pub mod due;
mod misdated;
mod recall;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_proto::command::Write;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_proto::table;
use raftmq_raft::{Messages, ProposeError, Step, sim};
use raftmq_store::State;
use tokio::sync::{Notify, RwLock, RwLockWriteGuard};
use tokio::time::timeout;

use crate::base::runtime::spawn_blocking;
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::stats::rocketmq::DueMessage;
use crate::queues;
use crate::queues::MessageCopy;
use due::due_of;

/// Most messages delivered in one step.
const STEP_MESSAGES_MAX: usize = 1024;
/// Bytes of messages after which a step is full.
const STEP_BYTES: usize = 512 * 1024;
/// Steps that are delivered in a row before recalls get their turn.
const STEPS_AT_ONCE: usize = 8;
/// Longest sleep until the next message is due: the machine's clock may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// Pause after a step that was not applied.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// See the module's description.
pub(crate) struct Timers {
    pub(crate) cx: Arc<Context>,
    /// Locked for writing by deliveries, for reading by recalls: a message is never recalled while it is being delivered.
    delivering: Arc<RwLock<()>>,
    /// Until when the delivery task sleeps, in ms since 1970.
    sleeps_until: AtomicI64,
    /// The earliest time at which a message is due that was stored since the rows were last read, in ms since 1970.
    first_new: AtomicI64,
    earlier: Notify,
}

/// Messages that are due, ready to be delivered in one step.
#[derive(Default)]
struct Delivery {
    messages: Vec<Messages>,
    /// The deletions of the messages' rows.
    writes: Vec<Write>,
    bytes: usize,
    /// When the first message after these is due.
    next_ms: Option<i64>,
}

impl Timers {
    pub(crate) fn new(cx: Arc<Context>) -> Timers {
        Timers {
            cx,
            delivering: Arc::default(),
            sleeps_until: AtomicI64::new(i64::MAX),
            first_new: AtomicI64::new(i64::MAX),
            earlier: Notify::new(),
        }
    }

    /// Excludes deliveries and recalls, and waits for the outcome of those in flight.
    pub(crate) async fn lock_rows(&self) -> RwLockWriteGuard<'_, ()> {
        self.delivering.write().await
    }

    /// Notes that a message was stored that is due at `due_ms`.
    pub(crate) fn stored(&self, due_ms: i64) {
        // `first_new` is set before `sleeps_until` is read: a delivery task that goes to sleep meanwhile sees the new time, or is woken.
        self.first_new.fetch_min(due_ms, Ordering::SeqCst);
        if due_ms < self.sleeps_until.load(Ordering::SeqCst) {
            self.earlier.notify_one();
        }
    }

    /// Delivers the messages that are due, and returns when the next one is. The messages of the next
    /// step are read while a step is on its way.
    async fn deliver(&self, leadership: &Leadership) -> Result<Option<i64>, ProposeError> {
        let _no_recall = self.delivering.write().await;
        let mut delivery = self.read(Vec::new()).await?;
        for _ in 0..STEPS_AT_ONCE {
            // No key is the beginning of another one, so the last row's key with a 0 byte appended is right behind that row.
            let Some(after) = delivery.writes.last().map(|end| [&*end.key, &[0]].concat()) else {
                return Ok(delivery.next_ms);
            };
            let (applied, next) = tokio::join!(self.apply(delivery, leadership), self.read(after));
            applied?;
            delivery = next?;
        }
        // More messages may be due already.
        Ok(Some(self.cx.now_ms()))
    }

    async fn apply(&self, delivery: Delivery, leadership: &Leadership) -> Result<(), ProposeError> {
        let topics = delivery.messages.iter();
        let topics: Vec<_> = topics.map(|m| Arc::clone(&m.topic)).collect();
        let counted = self.cx.stats.rocketmq().map(|counters| {
            let messages: Vec<_> = delivery.messages.iter().map(DueMessage::of).collect();
            (counters, messages)
        });
        let step = Step {
            messages: delivery.messages,
            writes: delivery.writes,
            ..Step::default()
        };
        leadership.apply(step).await?;
        for topic in topics {
            self.cx.stats.put(&topic, 1);
        }
        if let Some((counters, messages)) = counted {
            messages.into_iter().for_each(|it| counters.released(it));
        }
        Ok(())
    }

    /// Reads the messages that are due, from a row's key on.
    async fn read(&self, from: Vec<u8>) -> Result<Delivery, ProposeError> {
        let (state, store_host) = (self.cx.state().clone(), self.cx.addresses.leader());
        let now_ms = self.cx.now_ms();
        let read = move || Delivery::read(&state, &from, now_ms, store_host);
        match spawn_blocking(read).await {
            Ok(Ok(delivery)) => Ok(delivery),
            Ok(Err(error)) => Err(ProposeError::Poisoned(error.to_string())),
            Err(_) => Err(ProposeError::Closed),
        }
    }
}

impl Delivery {
    fn is_full(&self) -> bool {
        self.writes.len() >= STEP_MESSAGES_MAX || self.bytes >= sim::step_bytes(STEP_BYTES)
    }

    /// Reads the messages that are due, as many as go into one step.
    fn read(
        state: &State,
        from: &[u8],
        now_ms: i64,
        store_host: SocketAddr,
    ) -> raftmq_store::Result<Delivery> {
        let mut delivery = Delivery::default();
        for row in state.scan(table::TIMERS, from) {
            let (key, _) = row?;
            let due_ms = due_of(&key).unwrap_or_default();
            if due_ms > now_ms || delivery.is_full() {
                delivery.next_ms = Some(due_ms);
                return Ok(delivery);
            }
            match message(state, &key, now_ms, store_host) {
                Ok(Some(message)) => {
                    delivery.bytes += message.records.len();
                    delivery.messages.push(message);
                }
                // The row of a message that can never be delivered would otherwise stay forever.
                Ok(None) => {}
                // The row stays until the log is repaired. Later messages do not wait for that.
                Err(error @ raftmq_store::Error::Corrupt { .. }) => {
                    tracing::debug!(
                        %error,
                        "a delayed message is corrupt; waiting for its repair"
                    );
                    continue;
                }
                Err(error) => return Err(error),
            }
            delivery.writes.push(Write::delete(table::TIMERS, key));
        }
        Ok(delivery)
    }
}

/// The message of a row, as it is stored in its own queue; `None` if it can never be delivered. Damage
/// in the log is an error, as the log may be repaired.
fn message(
    state: &State,
    key: &[u8],
    now_ms: i64,
    store_host: SocketAddr,
) -> raftmq_store::Result<Option<Messages>> {
    let place = table::record_of(key).unwrap_or_default();
    let bytes = match queues::copy_of_record(state, place) {
        Ok(bytes) => bytes,
        Err(error @ raftmq_store::Error::NoRecord { .. }) => {
            tracing::error!(
                %error,
                "dropping a delayed message that is missing from the commit log"
            );
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let message = to_queue(
        state,
        &bytes,
        due_of(key).unwrap_or_default(),
        now_ms,
        store_host,
    );
    if message.is_none() {
        tracing::error!(place, "dropping a delayed message that has no target queue");
    }
    Ok(message)
}

/// The delivered message keeps its delay, as in RocketMQ. A retry replaces the level, and
/// `TIMER_OUT_MS` tells that a timer has fired, so neither delays the message again.
fn to_queue(
    state: &State,
    record: &[u8],
    due_ms: i64,
    now_ms: i64,
    store_host: SocketAddr,
) -> Option<Messages> {
    let record = RecordRef::parse(record).ok()?;
    let mut copy = MessageCopy::to_real_queue(record)?;
    copy.keep_readable(state);
    if record.topic() == name::TIMER_TOPIC {
        copy.annotate(properties::TIMER_OUT_MS, due_ms);
        copy.annotate(properties::TIMER_ENQUEUE_MS, record.store_timestamp());
        copy.annotate(properties::TIMER_DEQUEUE_MS, now_ms);
    } else {
        // The level has overridden these.
        for name in due::TIMES {
            copy.properties.remove(name);
        }
    }
    copy.messages(store_host).ok()
}

impl LeaderService for Timers {
    fn run(self: Arc<Self>, leadership: Leadership) -> BoxFuture<'static, ()> {
        let (timers, term) = (Arc::clone(&self), leadership.clone());
        let misdated = async move { timers.deliver_misdated(&term).await };
        let due = async move {
            loop {
                self.first_new.store(i64::MAX, Ordering::SeqCst);
                let sleep = match self.deliver(&leadership).await {
                    Ok(next_ms) => {
                        let next_ms = next_ms.unwrap_or(i64::MAX);
                        self.sleeps_until.store(next_ms, Ordering::SeqCst);
                        let next_ms = next_ms.min(self.first_new.load(Ordering::SeqCst));
                        let left = next_ms
                            .saturating_sub(self.cx.now_ms())
                            .max(0)
                            .unsigned_abs();
                        Duration::from_millis(left).min(SLEEP_MAX)
                    }
                    // A topic was deleted meanwhile, so the queue offsets of the step were wrong: the next one gets new ones.
                    Err(ProposeError::Renumber) => continue,
                    Err(error) => {
                        tracing::debug!(%error, "cannot deliver delayed messages; retrying");
                        tokio::time::sleep(RETRY_PAUSE).await;
                        continue;
                    }
                };
                if !sleep.is_zero() {
                    // The rows are read again after a timeout as well as after a wake-up.
                    let _woken = timeout(sleep, self.earlier.notified()).await;
                }
            }
        };
        Box::pin(async { tokio::join!(misdated, due).0 })
    }
}
