//! Receiving and acknowledging single messages (RocketMQ: `SimpleConsumer`), over POP.
//!
//! With one topic in one broker group, a receive is a long-polling pop. With more, it pops the
//! sources in turn without waiting, and parks each empty one behind a notification. So no message
//! becomes invisible unless a receive is there to return it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::body::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::instance::{Consumer, Instance, InstanceOptions};
use crate::pop::{Batch, Pop, Receipt, Received};
use crate::pop_source::{HOLD, Source};
use crate::progress::Progress;
use crate::push_consumer::{ConsumeFrom, check_consumer, keep_last_of_each_topic};
use crate::subscription::Subscription;

const BATCH_MAX: i32 = 32;
const INVISIBLE_MIN: Duration = Duration::from_millis(1);
const INVISIBLE_MAX: Duration = Duration::from_secs(12 * 3600);
/// Longer waits are cut, so that their end can be computed.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Settings of a [`SimpleConsumer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SimpleConsumerOptions {
    /// Consumer group.
    pub group: String,
    /// The topics and their filters; at least one. The last filter of a topic counts. A message
    /// that a filter skips is skipped for the whole group, so all members need the same filters.
    pub subscriptions: Vec<Subscription>,
    /// Where a new group starts: at the last offset (the default) or at the first.
    pub from: ConsumeFrom,
    /// How long a receive waits for a message. Default 15 s.
    pub wait: Duration,
    /// Whether a queue delivers no further messages until its earlier ones are acknowledged.
    /// When a message is delivered again, so are the later ones, even acknowledged ones.
    /// Default false.
    pub orderly: bool,
}

impl SimpleConsumerOptions {
    /// The defaults, for this group and subscription.
    #[must_use]
    pub fn new(group: impl Into<String>, subscription: Subscription) -> SimpleConsumerOptions {
        SimpleConsumerOptions {
            group: group.into(),
            subscriptions: vec![subscription],
            from: ConsumeFrom::LastOffset,
            wait: HOLD,
            orderly: false,
        }
    }
}

/// A member of a consumer group that receives messages and acknowledges each of them. All members
/// share all queues. Cheap to clone; the clones are one member and may receive concurrently. It
/// leaves the group when the last clone is dropped.
///
/// A received message is invisible to the group for a time. Unless it is acknowledged, it is then
/// delivered again, until the group's `retryMaxTimes` moves it to the dead-letter topic. Delivery
/// is at-least-once. This consumer needs RaftMQ's brokers: it does not read RocketMQ's POP retry
/// topics.
///
/// ```no_run
/// use std::time::Duration;
///
/// use raftmq_client::{SimpleConsumer, SimpleConsumerOptions, Subscription};
///
/// # async fn example() -> raftmq_client::Result<()> {
/// let options = SimpleConsumerOptions::new("billing", Subscription::tags("Orders", "*"));
/// let consumer = SimpleConsumer::start("127.0.0.1:9876", options).await?;
/// loop {
///     for received in consumer.receive(32, Duration::from_secs(30)).await? {
///         println!("{}", received.message);
///         consumer.ack(&received.receipt).await?;
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct SimpleConsumer {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    instance: Instance,
    options: SimpleConsumerOptions,
    /// Always empty. It identifies this consumer in the instance.
    progress: Arc<Progress>,
    /// By the index of the subscription, and the broker group.
    sources: Mutex<BTreeMap<(usize, String), Arc<Source>>>,
    /// Rotates the source that is popped first.
    turn: AtomicUsize,
    /// One task for each parked source.
    watchers: Mutex<JoinSet<()>>,
    unparked: Arc<Notify>,
}

impl SimpleConsumer {
    /// Starts a member with a client instance of its own. A new group's start offsets are fixed by
    /// its first receive.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad nameserver list, group or topic name, no subscription, or
    /// [`ConsumeFrom::Timestamp`]. Unreachable brokers are not an error. [`Error::Refused`] if
    /// they [deny access](Error::is_access_denied).
    pub async fn start(
        name_servers: &str,
        options: SimpleConsumerOptions,
    ) -> Result<SimpleConsumer> {
        let instance = Instance::start(&InstanceOptions::new(name_servers))?;
        SimpleConsumer::within(instance, options).await
    }

    /// Starts a member that shares this client instance with producers, other consumers or admin
    /// calls.
    ///
    /// # Errors
    /// As for [`start`](SimpleConsumer::start), and if the group already runs in this instance.
    pub async fn within(
        instance: Instance,
        mut options: SimpleConsumerOptions,
    ) -> Result<SimpleConsumer> {
        keep_last_of_each_topic(&mut options.subscriptions);
        let progress = Arc::new(Progress::default());
        instance.inner.add_consumer(Consumer {
            data: consumer_data(&options)?,
            rebalance: Arc::default(),
            progress: Arc::clone(&progress),
        })?;
        let shared = Arc::new(Shared {
            instance,
            options,
            progress,
            sources: Mutex::default(),
            turn: AtomicUsize::new(0),
            watchers: Mutex::default(),
            unparked: Arc::default(),
        });
        let inner = &shared.instance.inner;
        for subscription in &shared.options.subscriptions {
            if let Err(error) = inner.routes.get(&subscription.topic, false).await {
                tracing::debug!(topic = subscription.topic, %error, "no route yet");
            }
        }
        inner.heartbeat().await?;
        Ok(SimpleConsumer { shared })
    }

    /// The client instance that the consumer uses.
    #[must_use]
    pub fn instance(&self) -> &Instance {
        &self.shared.instance
    }

    /// Receives up to `max_messages` (1 to 32) messages of one topic and broker group, and makes
    /// them invisible for `invisible` (1 ms to 12 h). Returns as soon as any broker group has a
    /// message, and with none after [`wait`](SimpleConsumerOptions::wait). A failover can add up to
    /// 10 s.
    ///
    /// If a receive fails or is cancelled after the broker has handed out its messages, a later
    /// receive gets them, without waiting for their invisible time or counting a delivery.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an argument out of range, and [`Error::NoRoute`] if none of the
    /// topics exists at the end of the wait; see [`Error`]. After a broker group has failed, later
    /// receives skip it until it responds again.
    pub async fn receive(&self, max_messages: i32, invisible: Duration) -> Result<Vec<Received>> {
        if !(1..=BATCH_MAX).contains(&max_messages) {
            return Err(Error::Invalid(format!(
                "max_messages is {max_messages}; it must be 1 to {BATCH_MAX}"
            )));
        }
        check_invisible(invisible, INVISIBLE_MIN)?;
        let batch = Batch {
            max_messages,
            invisible,
        };
        self.shared.receive(batch).await
    }

    /// Acknowledges a message. After success it is never delivered to the group again, short of an
    /// offset reset. Repeating an acknowledgement succeeds.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NO_MESSAGE` (208) if the message has been delivered again; see
    /// [`Error`].
    pub async fn ack(&self, receipt: &Receipt) -> Result<()> {
        self.shared.instance.inner.ack(&[receipt]).await
    }

    /// Acknowledges messages, with one request for each topic and broker group.
    ///
    /// # Errors
    /// As for [`ack`](SimpleConsumer::ack). One outdated receipt or failed broker group does not
    /// keep the other messages from being acknowledged.
    pub async fn ack_batch(&self, receipts: impl IntoIterator<Item = &Receipt>) -> Result<()> {
        let receipts: Vec<&Receipt> = receipts.into_iter().collect();
        self.shared.instance.inner.ack(&receipts).await
    }

    /// Makes a message visible again after `invisible` (0 to 12 h), counted from now. Returns the
    /// receipt to use from now on.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a time out of range; otherwise as for [`ack`](SimpleConsumer::ack).
    pub async fn change_invisible_time(
        &self,
        receipt: &Receipt,
        invisible: Duration,
    ) -> Result<Receipt> {
        check_invisible(invisible, Duration::ZERO)?;
        let inner = &self.shared.instance.inner;
        inner.change_invisible_time(receipt, invisible).await
    }

    /// Shuts down the client instance, also for others that share it. Unacknowledged messages are
    /// delivered again after their invisible time.
    pub async fn shutdown(&self) {
        self.shared.instance.shutdown().await;
        self.shared.unparked.notify_waiters();
    }
}

fn check_invisible(time: Duration, min: Duration) -> Result<()> {
    if (min..=INVISIBLE_MAX).contains(&time) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the invisible time is {time:?}; it must be {} ms to 12 h",
        min.as_millis()
    )))
}

/// Checks the options, and describes the consumer for heartbeats.
fn consumer_data(options: &SimpleConsumerOptions) -> Result<ConsumerData> {
    let subscriptions = &options.subscriptions;
    check_consumer(&options.group, subscriptions)?;
    let consume_from_where = match options.from {
        ConsumeFrom::LastOffset => ConsumeFromWhere::ConsumeFromLastOffset,
        ConsumeFrom::FirstOffset => ConsumeFromWhere::ConsumeFromFirstOffset,
        ConsumeFrom::Timestamp(time) => {
            return Err(Error::Invalid(format!(
                "a simple consumer starts at the first or the last offset, not at the time \
                 {time}; reset the group's offsets instead"
            )));
        }
    };
    Ok(ConsumerData {
        group_name: options.group.clone(),
        consume_type: ConsumeType::ConsumePop,
        message_model: MessageModel::Clustering,
        consume_from_where,
        subscription_data_set: subscriptions.iter().map(Subscription::data).collect(),
        unit_mode: false,
    })
}

impl Shared {
    async fn receive(&self, batch: Batch) -> Result<Vec<Received>> {
        let inner = &self.instance.inner;
        let end = Instant::now() + self.options.wait.min(WAIT_MAX);
        let mut route_changes = inner.routes.changes();
        loop {
            let unparked = self.unparked.notified();
            if inner.is_closed() {
                return Err(Error::Closed);
            }
            let sources = self.sources()?;
            // A broker group that has left the route may return at any moment.
            let is_only = self.sources.lock().len() == 1 && self.options.subscriptions.len() == 1;
            let long_polls = is_only && !sources.is_empty();
            for source in &sources {
                let hold = if long_polls {
                    end.saturating_duration_since(Instant::now()).min(HOLD)
                } else if source.is_parked() {
                    continue;
                } else {
                    Duration::ZERO
                };
                let outcome = source.pop(inner, batch, hold).await;
                let found = outcome.as_ref().is_ok_and(|messages| !messages.is_empty());
                if !found && !long_polls {
                    self.park(source);
                }
                if found || outcome.is_err() {
                    return outcome;
                }
            }
            if Instant::now() >= end {
                return self.failure(&sources).map_or(Ok(Vec::new()), Err);
            }
            if !long_polls {
                tokio::select! {
                    () = unparked => {}
                    Ok(()) = route_changes.changed() => {}
                    () = tokio::time::sleep_until(end) => {}
                }
            }
        }
    }

    /// The readable broker groups of all topics, in the order in which they are to be popped.
    fn sources(&self) -> Result<Vec<Arc<Source>>> {
        let mut sources = Vec::new();
        for (index, subscription) in self.options.subscriptions.iter().enumerate() {
            let topic = self.instance.inner.routes.topic(&subscription.topic)?;
            let known = topic.known();
            let routes = known.route(false).into_iter();
            let queues = routes.flat_map(|route| &route.subscribe_queues);
            for queue in queues.filter(|queue| queue.queue_id == 0) {
                let mut all = self.sources.lock();
                let source = all.entry((index, queue.broker_name.clone()));
                sources.push(Arc::clone(source.or_insert_with(|| {
                    Arc::new(Source::new(Pop {
                        group: self.options.group.clone(),
                        subscription: subscription.clone(),
                        broker_name: queue.broker_name.clone(),
                        from_first: self.options.from == ConsumeFrom::FirstOffset,
                        orderly: self.options.orderly,
                    }))
                })));
            }
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let first = turn.checked_rem(sources.len()).unwrap_or(0);
        sources.rotate_left(first);
        Ok(sources)
    }

    fn park(&self, source: &Arc<Source>) {
        if !source.park() {
            return;
        }
        let (source, unparked) = (Arc::clone(source), Arc::clone(&self.unparked));
        let instance = self.instance.clone();
        let mut watchers = self.watchers.lock();
        while watchers.try_join_next().is_some() {}
        watchers.spawn(async move {
            source.watch(&instance.inner).await;
            unparked.notify_waiters();
        });
    }

    /// The error of a receive for which no source works.
    fn failure(&self, sources: &[Arc<Source>]) -> Option<Error> {
        if sources.is_empty() {
            let topic = self.options.subscriptions.first()?.topic.clone();
            return Some(Error::NoRoute { topic });
        }
        let failures: Option<Vec<Error>> = sources.iter().map(|one| one.failure()).collect();
        failures?.pop()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let (inner, group) = (&self.instance.inner, &self.options.group);
        inner.forget_consumer(group, &self.progress);
        inner.leave_soon(group);
    }
}
