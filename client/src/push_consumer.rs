//! Consuming a group's share of its topics (RocketMQ: `DefaultMQPushConsumer`).
//!
//! ```text
//!  rebalance ──▶ one reader per assigned queue: pull ─▶ listener ─▶ progress
//!      ▲                                                             │
//!  code 40, a new route, 20 s                  saved every few seconds, when a queue goes, and at the end
//! ```
//!
//! The listener gets the messages of a queue in order, one batch at a time; different queues are
//! consumed in parallel. A batch that the listener could not consume is handed to it again after a
//! pause, and the later messages of the queue wait until it is consumed.

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_proto::body::{
    ConsumeFromWhere, ConsumeType, ConsumerData, ConsumerListBody, MessageModel, MessageQueue,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::GetConsumerListByGroupRequestHeader;
use raftmq_proto::message::name;
use raftmq_remoting::{hedge, log_limited};
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::allocate::averagely;
use crate::call::Plan;
use crate::error::{Error, Result};
use crate::instance::{Consumer, Instance, InstanceOptions};
use crate::message::MessageExt;
use crate::nameservers::read_body;
use crate::pop::leader;
use crate::progress::Progress;
use crate::reader::{Reader, Warned, read_queue, until_stopped};
use crate::subscription::Subscription;

const REBALANCE_EVERY: Duration = Duration::from_secs(20);
/// Pause after a rebalance that could not be completed.
const REBALANCE_AGAIN: Duration = Duration::from_secs(1);
/// Pause between a notification and the rebalance. Brokers notify once for each member that comes
/// or goes; notifications within the pause lead to one rebalance.
const REBALANCE_SETTLE: Duration = Duration::from_millis(20);
const CONSUMER_LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest hold of a pull, whatever the options say. With `Duration::MAX` the end of the wait for an
/// answer could not be computed.
const HOLD_MAX: Duration = Duration::from_secs(3600);
/// Longest wait of a shutdown for batches that listeners are still working on.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// Where a group without a saved offset begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeFrom {
    /// At the end: messages from now on.
    LastOffset,
    /// At the beginning.
    FirstOffset,
    /// At the first message stored at or after this time, milliseconds since the epoch.
    Timestamp(i64),
}

/// A listener's result for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeStatus {
    /// The messages are consumed. They are delivered again only if their offset cannot be saved, for example because this process ends.
    Success,
    /// The messages are not consumed: the listener gets the batch again after [`PushConsumerOptions::retry_after`].
    ReconsumeLater,
}

/// Settings of a [`PushConsumer`].
#[derive(Clone, Debug)]
pub struct PushConsumerOptions {
    /// Consumer group.
    pub group: String,
    /// The topics to consume, with a filter for each. At least one. If a topic is there more than
    /// once, the last filter counts, as in RocketMQ.
    pub subscriptions: Vec<Subscription>,
    /// Whether each message goes to one member (clustering, the default) or to every one. A
    /// broadcasting member keeps its offsets in memory only: started anew, it begins at
    /// [`from`](PushConsumerOptions::from).
    pub model: MessageModel,
    /// Where a new group begins. Default the last offset, as in RocketMQ.
    pub from: ConsumeFrom,
    /// Most messages of one pull. Default 256. RocketMQ returns 32 at most, unless its
    /// `maxTransferCountOnMessageInMemory` is raised.
    pub pull_batch: i32,
    /// Most messages handed to the listener at once. Default 1.
    pub consume_batch: usize,
    /// How often progress is saved. Default 5 s.
    pub save_every: Duration,
    /// How long a broker holds a pull while there are no messages. Default 15 s.
    pub hold: Duration,
    /// Pause before a batch is handed over again. Default 1 s.
    pub retry_after: Duration,
}

impl PushConsumerOptions {
    /// RocketMQ's defaults for this group, with larger pulls.
    #[must_use]
    pub fn new(group: impl Into<String>) -> PushConsumerOptions {
        PushConsumerOptions {
            group: group.into(),
            subscriptions: Vec::new(),
            model: MessageModel::Clustering,
            from: ConsumeFrom::LastOffset,
            pull_batch: 256,
            consume_batch: 1,
            save_every: Duration::from_secs(5),
            hold: Duration::from_secs(15),
            retry_after: Duration::from_secs(1),
        }
    }
}

/// The future that a [`MessageListener`] returns for a batch.
pub type Consuming = Pin<Box<dyn Future<Output = ConsumeStatus> + Send>>;

/// Consumes the messages of a push consumer. Closures that return a future implement this.
pub trait MessageListener: Send + Sync + 'static {
    /// Consumes messages of one queue, in the queue's order. Called again for the same messages after
    /// [`ConsumeStatus::ReconsumeLater`] or a panic, and by another member after a failure of this one.
    fn consume(&self, messages: Vec<MessageExt>) -> Consuming;
}

impl<F, R> MessageListener for F
where
    F: Fn(Vec<MessageExt>) -> R + Send + Sync + 'static,
    R: Future<Output = ConsumeStatus> + Send + 'static,
{
    fn consume(&self, messages: Vec<MessageExt>) -> Consuming {
        Box::pin(self(messages))
    }
}

/// A running member of a consumer group. Dropping it stops the work without waiting for anything; see
/// [`shutdown`](PushConsumer::shutdown).
///
/// ```no_run
/// use raftmq_client::{ConsumeStatus, MessageExt, PushConsumer, PushConsumerOptions, Subscription};
///
/// # async fn example() -> raftmq_client::Result<()> {
/// let mut options = PushConsumerOptions::new("billing");
/// options.subscriptions.push(Subscription::tags("Orders", "*"));
/// let listener = |messages: Vec<MessageExt>| async move {
///     messages.iter().for_each(|message| println!("{message}"));
///     ConsumeStatus::Success
/// };
/// let consumer = PushConsumer::start("127.0.0.1:9876", options, listener).await?;
/// tokio::signal::ctrl_c().await.ok();
/// consumer.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub struct PushConsumer {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

impl std::fmt::Debug for PushConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PushConsumer")
            .field("group", &self.shared.options.group)
            .finish_non_exhaustive()
    }
}

pub(crate) struct Shared {
    pub(crate) instance: Instance,
    pub(crate) options: PushConsumerOptions,
    pub(crate) listener: Arc<dyn MessageListener>,
    pub(crate) progress: Arc<Progress>,
    /// A stopped reader stays until its task has ended, so that a queue never has two.
    readers: Mutex<HashMap<MessageQueue, Reader>>,
    stopped: watch::Receiver<bool>,
    /// Where a broadcasting member goes on in queues that it had before. No broker knows these offsets.
    pub(crate) broadcast_offsets: Mutex<HashMap<MessageQueue, i64>>,
    pub(crate) warned: Warned,
    /// Whether the brokers were told that this member has left its group.
    has_left: AtomicBool,
}

impl PushConsumer {
    /// Starts a member with a client instance of its own.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad nameserver list, group or topic name, or no subscription. Brokers
    /// that cannot be reached are not an error: the member looks for them until it is shut down.
    /// [`Error::Refused`] if they [deny access](Error::is_access_denied). A running member that
    /// loses access logs a warning and keeps trying.
    pub async fn start(
        name_servers: &str,
        options: PushConsumerOptions,
        listener: impl MessageListener,
    ) -> Result<PushConsumer> {
        let instance = Instance::start(&InstanceOptions::new(name_servers))?;
        PushConsumer::within(instance, options, listener).await
    }

    /// Starts a member that shares this client instance with producers, other consumers or admin calls.
    ///
    /// # Errors
    /// As for [`start`](PushConsumer::start), and when the group already runs in this instance.
    pub async fn within(
        instance: Instance,
        mut options: PushConsumerOptions,
        listener: impl MessageListener,
    ) -> Result<PushConsumer> {
        check_consumer(&options.group, &options.subscriptions)?;
        options.hold = options.hold.min(HOLD_MAX);
        options.pull_batch = options.pull_batch.max(1);
        options.consume_batch = options.consume_batch.max(1);
        if options.model == MessageModel::Clustering {
            // All members of a group must have the same subscriptions, and RocketMQ's clients add the group's retry topic to theirs.
            let retry_topic = name::retry_topic(&options.group);
            options
                .subscriptions
                .push(Subscription::tags(retry_topic, "*"));
        }
        keep_last_of_each_topic(&mut options.subscriptions);
        let rebalance = Arc::new(Notify::new());
        let progress = Arc::new(Progress::default());
        instance.inner.add_consumer(Consumer {
            data: consumer_data(&options),
            rebalance: Arc::clone(&rebalance),
            progress: Arc::clone(&progress),
        })?;
        let (stop, stopped) = watch::channel(false);
        let shared = Arc::new(Shared {
            instance,
            options,
            listener: Arc::new(listener),
            progress,
            readers: Mutex::new(HashMap::new()),
            stopped: stopped.clone(),
            broadcast_offsets: Mutex::new(HashMap::new()),
            warned: Warned::default(),
            has_left: AtomicBool::new(false),
        });
        // If this start is cancelled while it waits, dropping the consumer has the group forgotten.
        let mut consumer = PushConsumer {
            shared: Arc::clone(&shared),
            stop,
            tasks: Vec::new(),
        };
        for subscription in &shared.options.subscriptions {
            let routes = &shared.instance.inner.routes;
            if let Err(error) = routes.get(&subscription.topic, false).await {
                tracing::debug!(topic = subscription.topic, %error, "no route yet");
            }
        }
        // Brokers must know this member before it asks them for the members of its group.
        shared.instance.inner.heartbeat().await?;
        consumer.tasks = vec![
            tokio::spawn(keep_balance(
                Arc::clone(&shared),
                rebalance,
                stopped.clone(),
            )),
            tokio::spawn(keep_saving(shared, stopped)),
        ];
        Ok(consumer)
    }

    /// The client instance that the consumer uses.
    #[must_use]
    pub fn instance(&self) -> &Instance {
        &self.shared.instance
    }

    /// The queues this member reads now, sorted.
    #[must_use]
    pub fn assigned(&self) -> Vec<MessageQueue> {
        let readers = self.shared.readers.lock();
        let reading = readers.iter().filter(|(_, reader)| !reader.is_stopped());
        let mut queues: Vec<MessageQueue> = reading.map(|(queue, _)| queue.clone()).collect();
        queues.sort();
        queues
    }

    /// Stops, waits up to 10 s for batches that the listener is working on, saves progress and leaves
    /// the group. The client instance goes on.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        for task in self.tasks.drain(..) {
            // An error would be a panic of the task, which the runtime has reported.
            drop(task.await);
        }
        let readers = std::mem::take(&mut *self.shared.readers.lock());
        for reader in readers.values() {
            reader.stop();
        }
        let ended = async {
            for reader in readers.into_values() {
                reader.ended().await;
            }
        };
        if tokio::time::timeout(CLOSE_WAIT, ended).await.is_err() {
            tracing::warn!(
                group = self.shared.options.group,
                "a listener is still processing a batch, which will be redelivered"
            );
        }
        self.shared.save_progress().await;
        self.shared
            .instance
            .inner
            .remove_consumer(&self.shared.options.group, &self.shared.progress)
            .await;
        self.shared.has_left.store(true, Ordering::Relaxed);
    }
}

impl Drop for PushConsumer {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        for reader in self.shared.readers.lock().values() {
            reader.stop();
        }
        self.shared
            .instance
            .inner
            .forget_consumer(&self.shared.options.group, &self.shared.progress);
    }
}

impl Drop for Shared {
    /// Runs when the last reader of a dropped consumer has ended. Only now may other members take its
    /// queues over: earlier they would get the batches that its listener still worked on.
    fn drop(&mut self) {
        if !*self.has_left.get_mut() {
            self.instance.inner.leave_soon(&self.options.group);
        }
    }
}

pub(crate) fn keep_last_of_each_topic(subscriptions: &mut Vec<Subscription>) {
    let mut topics = HashSet::new();
    subscriptions.reverse();
    subscriptions.retain(|subscription| topics.insert(subscription.topic.clone()));
    subscriptions.reverse();
}

pub(crate) fn check_consumer(group: &str, subscriptions: &[Subscription]) -> Result<()> {
    name::check_group(group).map_err(Error::invalid)?;
    if subscriptions.is_empty() {
        let text = format!("consumer group {group} has no subscriptions");
        return Err(Error::Invalid(text));
    }
    let mut topics = subscriptions.iter().map(|it| it.topic.as_str());
    topics.try_for_each(|topic| name::check_topic(topic).map_err(Error::invalid))
}

fn consumer_data(options: &PushConsumerOptions) -> ConsumerData {
    ConsumerData {
        group_name: options.group.clone(),
        consume_type: ConsumeType::ConsumePassively,
        message_model: options.model,
        consume_from_where: match options.from {
            ConsumeFrom::LastOffset => ConsumeFromWhere::ConsumeFromLastOffset,
            ConsumeFrom::FirstOffset => ConsumeFromWhere::ConsumeFromFirstOffset,
            ConsumeFrom::Timestamp(_) => ConsumeFromWhere::ConsumeFromTimestamp,
        },
        subscription_data_set: options
            .subscriptions
            .iter()
            .map(Subscription::data)
            .collect(),
        unit_mode: false,
    }
}

async fn keep_balance(
    shared: Arc<Shared>,
    rebalance: Arc<Notify>,
    mut stopped: watch::Receiver<bool>,
) {
    let mut changes = shared.instance.inner.routes.changes();
    loop {
        changes.mark_unchanged();
        let complete = tokio::select! {
            complete = shared.rebalance() => complete,
            () = until_stopped(&mut stopped) => return,
        };
        let pause = if complete {
            REBALANCE_EVERY
        } else {
            REBALANCE_AGAIN
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = rebalance.notified() => tokio::time::sleep(REBALANCE_SETTLE).await,
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = until_stopped(&mut stopped) => return,
        }
    }
}

async fn keep_saving(shared: Arc<Shared>, mut stopped: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(shared.options.save_every) => {}
            () = until_stopped(&mut stopped) => return,
        }
        shared.save_progress().await;
    }
}

impl Shared {
    /// Starts and stops readers, so that this member reads the queues that are assigned to it.
    /// Returns false if that was not possible for every queue yet.
    async fn rebalance(self: &Arc<Self>) -> bool {
        let mut complete = true;
        for subscription in &self.options.subscriptions {
            let topic = &subscription.topic;
            match self.share_of(topic).await {
                Ok(share) => complete &= self.apply_share(subscription, share),
                Err(error) => {
                    // The member goes on with its queues of this topic. Another member may read
                    // them too, but that is better than if nobody does.
                    tracing::debug!(topic, %error, "rebalance postponed");
                    complete = false;
                }
            }
        }
        complete
    }

    async fn share_of(&self, topic: &str) -> Result<Vec<MessageQueue>> {
        let inner = &self.instance.inner;
        let route = inner.routes.get(topic, false).await?;
        if self.options.model == MessageModel::Broadcasting {
            return Ok(route.subscribe_queues.clone());
        }
        // Members register at every broker group, so any of them can tell.
        let attempts = route.groups.iter().map(|group| async move {
            let answer = self.member_ids(topic, &group.broker_name).await;
            match &answer {
                Ok(_) => {}
                // No heartbeat helps until an operator has created the group.
                Err(error) if error.code() == Some(response::SUBSCRIPTION_GROUP_NOT_EXIST) => {
                    self.warn_of_missing_group(&group.broker_name, error);
                }
                Err(error) if error.is_access_denied() => {
                    let group = &self.options.group;
                    log_limited!(warn, group, topic, %error, "rebalance rejected");
                }
                Err(_) => inner.heartbeat_soon(),
            }
            answer
        });
        let found = hedge::first_ok(attempts.collect()).await;
        let last_error = |mut all: Vec<Error>| all.pop().unwrap_or_else(|| Error::no_route(topic));
        let mut ids = found.map_err(last_error)?;
        ids.sort();
        if !ids.iter().any(|id| *id == inner.client_id) {
            inner.heartbeat_soon();
            return Err(Error::Invalid(
                "the broker has not registered this consumer yet".to_owned(),
            ));
        }
        let mut queues = route.subscribe_queues.clone();
        queues.sort();
        Ok(averagely(&inner.client_id, &ids, &queues))
    }

    fn warn_of_missing_group(&self, broker: &str, error: &Error) {
        let any_topic = MessageQueue::new("", broker, 0);
        let code = response::SUBSCRIPTION_GROUP_NOT_EXIST;
        if self.warned.is_due(&any_topic, code, Instant::now()) {
            tracing::warn!(
                group = self.options.group,
                broker,
                %error,
                "the consumer group does not exist; waiting for it to be created"
            );
        }
    }

    /// The client ids of the consumer group's members, as this broker group knows them.
    async fn member_ids(&self, topic: &str, broker_name: &str) -> Result<Vec<String>> {
        let header = GetConsumerListByGroupRequestHeader {
            consumer_group: self.options.group.clone(),
        };
        let request =
            RemotingCommand::request(request::GET_CONSUMER_LIST_BY_GROUP).with_header(&header);
        let target = leader(topic, broker_name);
        let plan = Plan {
            // Code 1 means that the broker knows no member: a heartbeat helps, asking again does not.
            failures_max: 1,
            ..Plan::new(CONSUMER_LIST_TIMEOUT, CONSUMER_LIST_TIMEOUT / 2)
        };
        let inner = &self.instance.inner;
        let answer = inner.call(target, &plan, &request).await?;
        let list: ConsumerListBody = read_body(&answer.address, answer.reply)?;
        Ok(list.consumer_id_list)
    }

    /// Returns false if a queue's earlier reader has not ended yet, so that the queue cannot be taken.
    fn apply_share(
        self: &Arc<Self>,
        subscription: &Subscription,
        share: Vec<MessageQueue>,
    ) -> bool {
        let mut complete = true;
        let mut readers = self.readers.lock();
        if *self.stopped.borrow() {
            // The consumer was dropped while this rebalance was under way, and the readers that it had
            // were told to stop. Nobody would tell a new one.
            return true;
        }
        readers.retain(|queue, reader| {
            let keep = queue.topic != subscription.topic || share.binary_search(queue).is_ok();
            if !keep && !reader.is_stopped() {
                tracing::debug!(?queue, "queue released");
                // The reader saves its progress once its listener is done; this does not wait for it.
                reader.stop();
            }
            !reader.has_ended()
        });
        for queue in share {
            if let Some(reader) = readers.get(&queue) {
                complete &= !reader.is_stopped();
                continue;
            }
            tracing::debug!(?queue, "queue assigned");
            let reader = Reader::spawn(|stop| {
                read_queue(Arc::clone(self), subscription.clone(), queue.clone(), stop)
            });
            readers.insert(queue, reader);
        }
        complete
    }

    /// Saves the progress in all queues at the same time: those of a broker group that does not answer
    /// must not hold up the others, or a shutdown.
    async fn save_progress(self: &Arc<Self>) {
        if self.options.model == MessageModel::Broadcasting {
            return;
        }
        let mut saves = JoinSet::new();
        for (queue, offset) in self.progress.unsaved() {
            let shared = Arc::clone(self);
            saves.spawn(async move { shared.save_queue(&queue, offset).await });
        }
        while saves.join_next().await.is_some() {}
    }

    pub(crate) async fn save_queue(&self, queue: &MessageQueue, offset: i64) {
        let inner = &self.instance.inner;
        match inner.save_offset(&self.options.group, queue, offset).await {
            Ok(()) => self.progress.saved(queue, offset),
            Err(error) => tracing::debug!(?queue, offset, %error, "offset commit failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_rebalance_under_way_gives_a_dropped_consumer_no_queues() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let nobody = closed.local_addr().unwrap().to_string();
        drop(closed);
        let subscription = Subscription::tags("T", "*");
        let options = PushConsumerOptions {
            subscriptions: vec![subscription.clone()],
            ..PushConsumerOptions::new("g")
        };
        let listener = |_: Vec<MessageExt>| std::future::ready(ConsumeStatus::Success);
        let consumer = PushConsumer::start(&nobody, options, listener).await;
        let consumer = consumer.unwrap();
        let rebalancing = Arc::clone(&consumer.shared);
        drop(consumer);
        rebalancing.apply_share(&subscription, vec![MessageQueue::new("T", "B", 0)]);
        assert!(rebalancing.readers.lock().is_empty());
    }
}
