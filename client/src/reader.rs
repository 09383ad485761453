//! Reads one assigned queue of a push consumer: pulls, hands the messages to the listener, and
//! notes the progress.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use raftmq_proto::body::{MessageModel, MessageQueue};
use raftmq_proto::code::response;
use raftmq_proto::message::{name, properties};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::error::{Error, Result};
use crate::message::MessageExt;
use crate::pull::{Pull, PullStatus, decode_wanted};
use crate::push_consumer::{ConsumeFrom, ConsumeStatus, Shared};
use crate::retry::is_lasting;
use crate::subscription::Subscription;

/// Pauses after failed pulls, doubling from the first to the second; RocketMQ always waits 3 s.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Time for a pull's retries during a failover, beyond the hold.
const PULL_BEYOND_HOLD: Duration = Duration::from_secs(15);
/// Pause before the same refusal is logged as a warning again.
const WARN_EVERY: Duration = Duration::from_secs(300);

/// When refusals were last logged as warnings: by topic, broker name and response code. The readers
/// of a consumer share it, as a broker refuses all queues of a topic alike.
#[derive(Debug, Default)]
pub(crate) struct Warned {
    last: Mutex<HashMap<(String, String, i32), Instant>>,
}

impl Warned {
    /// Whether a refusal is to be logged now. If so, it counts as logged.
    pub(crate) fn is_due(&self, queue: &MessageQueue, code: i32, now: Instant) -> bool {
        let refusal = (queue.topic.clone(), queue.broker_name.clone(), code);
        let mut last = self.last.lock();
        let before = last.get(&refusal);
        if before.is_some_and(|before| now.duration_since(*before) < WARN_EVERY) {
            return false;
        }
        last.insert(refusal, now);
        true
    }
}

/// Handle of the task that reads one queue.
pub(crate) struct Reader {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Reader {
    pub(crate) fn spawn<F>(make: impl FnOnce(watch::Receiver<bool>) -> F) -> Reader
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (stop, stopped) = watch::channel(false);
        Reader {
            stop,
            task: tokio::spawn(make(stopped)),
        }
    }

    /// Has the task end once the listener is done with its current batch.
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Whether the task has ended, and with it all work on the queue.
    pub(crate) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Waits for the end of the task.
    pub(crate) async fn ended(self) {
        // An error would be a panic of the task, which the runtime has reported.
        drop(self.task.await);
    }
}

/// Resolves when told to stop, or when the sender is gone.
pub(crate) async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // `wait_for` fails when the sender is gone, which means to stop as well.
    drop(stopped.wait_for(|stop| *stop).await);
}

/// Reads `queue` until stopped.
pub(crate) async fn read_queue(
    shared: Arc<Shared>,
    subscription: Subscription,
    queue: MessageQueue,
    mut stopped: watch::Receiver<bool>,
) {
    let mut reading = Reading {
        shared,
        subscription,
        queue,
        broker_id: 0,
        pause: PAUSE_MIN,
    };
    let begun = tokio::select! {
        offset = reading.begin() => Some(offset),
        () = until_stopped(&mut stopped) => None,
    };
    if let Some(mut offset) = begun {
        loop {
            let pulled = tokio::select! {
                pulled = reading.pull(offset) => pulled,
                () = until_stopped(&mut stopped) => break,
            };
            let Some((pulled, next)) = pulled else {
                continue;
            };
            if !reading.hand_over(pulled, &mut stopped).await {
                break;
            }
            offset = next;
            reading.shared.progress.consumed(&reading.queue, offset);
        }
    }
    let Reading { shared, queue, .. } = reading;
    if let Some(offset) = shared.progress.end(&queue) {
        if shared.options.model == MessageModel::Clustering {
            shared.save_queue(&queue, offset).await;
        } else {
            shared.broadcast_offsets.lock().insert(queue, offset);
        }
    }
}

/// The listener owns the messages that it gets. To repeat a batch, the records are decoded again,
/// which costs less than a copy of every batch.
struct Pulled {
    messages: Vec<MessageExt>,
    records: Bytes,
}

struct Reading {
    shared: Arc<Shared>,
    subscription: Subscription,
    queue: MessageQueue,
    /// The member that the last answer suggested.
    broker_id: i64,
    pause: Duration,
}

impl Reading {
    /// The offset to begin at. Requests for it are repeated until one succeeds.
    async fn begin(&mut self) -> i64 {
        loop {
            match self.first_offset().await {
                Ok((offset, saved)) => {
                    self.pause = PAUSE_MIN;
                    self.shared.progress.begin(&self.queue, offset, saved);
                    let options = &self.shared.options;
                    if saved.is_none()
                        && options.from == ConsumeFrom::LastOffset
                        && options.model == MessageModel::Clustering
                    {
                        // Saved before the first message comes: whoever reads the queue next, perhaps
                        // because this process ends, would else begin at a later end and skip what
                        // came in between.
                        self.shared.save_queue(&self.queue, offset).await;
                    }
                    return offset;
                }
                Err(error) => self.failed(&error).await,
            }
        }
    }

    async fn first_offset(&self) -> Result<(i64, Option<i64>)> {
        let (inner, options) = (&self.shared.instance.inner, &self.shared.options);
        if options.model == MessageModel::Clustering
            && let Some(saved) = inner.query_offset(&options.group, &self.queue).await?
        {
            return Ok((saved, Some(saved)));
        }
        // Only a broadcasting member has any of these.
        let earlier = self
            .shared
            .broadcast_offsets
            .lock()
            .get(&self.queue)
            .copied();
        if let Some(offset) = earlier {
            return Ok((offset, None));
        }
        let offset = match options.from {
            // The retry topic has messages that the group failed to consume. None may be skipped,
            // even if a new group skips older messages.
            _ if name::is_retry_topic(&self.queue.topic) => 0,
            // If older messages were deleted, the answer to the first pull leads to the first one
            // left.
            ConsumeFrom::FirstOffset => 0,
            ConsumeFrom::LastOffset => inner.max_offset(&self.queue).await?,
            ConsumeFrom::Timestamp(time) => inner.search_offset(&self.queue, time).await?,
        };
        Ok((offset, None))
    }

    /// Pulls at `offset`. Returns the messages and the offset after them, or `None` after a
    /// failure.
    async fn pull(&mut self, offset: i64) -> Option<(Pulled, i64)> {
        let options = &self.shared.options;
        let pull = Pull {
            group: &options.group,
            queue: &self.queue,
            offset,
            max_messages: options.pull_batch,
            subscription: &self.subscription,
            hold: Some(options.hold),
            broker_id: self.broker_id,
            allowed: options.hold + PULL_BEYOND_HOLD,
        };
        let pulled = self.shared.instance.inner.pull_records(&pull).await;
        match pulled.and_then(|(result, records)| Ok((self.decode(&records)?, result, records))) {
            Ok((messages, result, records)) => {
                self.pause = PAUSE_MIN;
                self.broker_id = result.suggested_broker_id;
                if result.status == PullStatus::OffsetIllegal {
                    tracing::warn!(
                        queue = ?self.queue,
                        offset,
                        next = result.next_offset,
                        "offset out of range; continuing at the next valid offset"
                    );
                }
                Some((Pulled { messages, records }, result.next_offset))
            }
            Err(error) => {
                self.failed(&error).await;
                None
            }
        }
    }

    /// Hands messages to the listener in batches, and each batch again until it is consumed.
    /// Returns false if stopped before all were consumed.
    async fn hand_over(&self, pulled: Pulled, stopped: &mut watch::Receiver<bool>) -> bool {
        let options = &self.shared.options;
        let mut rest = pulled.messages.into_iter();
        let count = rest.len();
        loop {
            let consumed = count - rest.len();
            let batch: Vec<_> = rest.by_ref().take(options.consume_batch).collect();
            let Some(next) = batch.last().map(|last| last.queue_offset + 1) else {
                return true;
            };
            if *stopped.borrow() {
                return false;
            }
            if self.consume(batch).await == ConsumeStatus::Success {
                self.shared.progress.consumed(&self.queue, next);
                continue;
            }
            tokio::select! {
                () = tokio::time::sleep(options.retry_after) => {}
                () = until_stopped(stopped) => return false,
            }
            let again = self.decode(&pulled.records);
            let mut again = again.expect("these records were decoded before");
            rest = again.split_off(consumed).into_iter();
        }
    }

    fn decode(&self, records: &Bytes) -> Result<Vec<MessageExt>> {
        let mut messages = decode_wanted(&self.queue, &self.subscription, records)?;
        if self.queue.topic.strip_prefix(name::RETRY_TOPIC_PREFIX)
            == Some(&self.shared.options.group)
        {
            // Listeners that subscribe to several topics tell messages apart by their topic.
            for message in &mut messages {
                if let Some(topic) = message.properties.get(properties::RETRY_TOPIC) {
                    message.topic.clone_from(topic);
                }
            }
        }
        Ok(messages)
    }

    /// Calls the listener. It gets a task of its own, as a panic must not end the reader: nobody would
    /// read the queue then. A batch at which it panics comes again.
    async fn consume(&self, batch: Vec<MessageExt>) -> ConsumeStatus {
        let listener = Arc::clone(&self.shared.listener);
        let consuming = tokio::spawn(async move { listener.consume(batch).await });
        consuming.await.unwrap_or_else(|error| {
            tracing::error!(queue = ?self.queue, %error,
                "listener failed; its batch will be redelivered");
            ConsumeStatus::ReconsumeLater
        })
    }

    async fn failed(&mut self, error: &Error) {
        tracing::debug!(queue = ?self.queue, %error, "queue temporarily unreadable");
        let code = error.code().filter(|code| is_lasting(*code));
        if code.is_some_and(|code| self.shared.warned.is_due(&self.queue, code, Instant::now())) {
            tracing::warn!(
                group = self.shared.options.group,
                topic = self.queue.topic,
                broker = self.queue.broker_name,
                %error,
                "the broker rejects this consumer's requests, so it delivers no messages"
            );
        }
        self.broker_id = 0;
        if error.is_access_denied() {
            self.pause = PAUSE_MAX;
        }
        if matches!(
            error.code(),
            Some(
                response::SUBSCRIPTION_NOT_EXIST
                    | response::SUBSCRIPTION_NOT_LATEST
                    | response::SUBSCRIPTION_GROUP_NOT_EXIST
            )
        ) {
            self.shared.instance.inner.heartbeat_soon();
        }
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_logged_once_and_again_after_a_while() {
        let (warned, begin) = (Warned::default(), Instant::now());
        let is_due = |topic: &str, queue_id, code, after| {
            warned.is_due(
                &MessageQueue::new(topic, "B", queue_id),
                code,
                begin + after,
            )
        };
        assert!(is_due("T", 0, 23, Duration::ZERO));
        assert!(!is_due("T", 1, 23, Duration::from_secs(1)));
        assert!(is_due("T", 0, 16, Duration::from_secs(1)));
        assert!(is_due("U", 0, 23, Duration::from_secs(1)));
        assert!(is_due("T", 1, 23, WARN_EVERY));
        assert!(!is_due("T", 0, 23, WARN_EVERY * 2 - Duration::from_secs(1)));
    }
}
