//! Sending messages (RocketMQ: `DefaultMQProducer`).

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::body::MessageQueue;
use raftmq_proto::code::response;
use raftmq_proto::frame::SerializeType;
use raftmq_proto::message::name;
use tokio::time::Instant;

use crate::call::{Answer, Failure, Plan, target_of};
use crate::error::{Error, Result};
use crate::instance::{Instance, InstanceOptions};
use crate::local_time::now_ms;
use crate::message::Message;
use crate::prepare::{Prepared, Preparer};
use crate::retry::{Verdict, attempt_timeout};
use crate::route::{Route, queue_of_key};
use crate::send_result::SendResult;
use crate::turns::Turns;

/// Settings of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// Producer group.
    pub group: String,
    /// Time for a whole send, retries included. Default 3 s.
    pub send_timeout: Duration,
    /// Retries after an answer that refuses the message or an attempt without answer. Attempts that
    /// find no serving broker do not count: they are repeated until the time is over. Default 2.
    pub retries: u32,
    /// Bodies longer than this many bytes are compressed. Default 4096; `usize::MAX` for never.
    pub compress_over: usize,
    /// Largest body before compression, in bytes. Default 4 MiB, RocketMQ's limit.
    pub message_max: usize,
    /// Header encoding; brokers answer in the same one. Default JSON.
    pub serialize: SerializeType,
}

impl ProducerOptions {
    /// RocketMQ's defaults for this group.
    #[must_use]
    pub fn new(group: impl Into<String>) -> ProducerOptions {
        ProducerOptions {
            group: group.into(),
            send_timeout: Duration::from_secs(3),
            retries: 2,
            compress_over: 4096,
            message_max: 4 * 1024 * 1024,
            serialize: SerializeType::Json,
        }
    }
}

/// A producer. Cheap to clone; any number of sends may be in flight.
///
/// ```no_run
/// use raftmq_client::{Message, Producer, ProducerOptions};
///
/// # async fn example() -> raftmq_client::Result<()> {
/// let producer = Producer::start("127.0.0.1:9876", ProducerOptions::new("shop"))?;
/// let order = Message::new("Orders", "hello").with_keys("order-1");
/// println!("sent {}", producer.send(order).await?.msg_id);
/// producer.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Producer {
    instance: Instance,
    options: Arc<ProducerOptions>,
    turns: Arc<Turns>,
}

impl Producer {
    /// Starts a producer with a client instance of its own.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad nameserver list or group name.
    pub fn start(name_servers: &str, options: ProducerOptions) -> Result<Producer> {
        let instance = Instance::start(&InstanceOptions::new(name_servers))?;
        Producer::within(instance, options)
    }

    /// Starts a producer that shares this client instance with other producers, consumers or admin
    /// calls.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad group name.
    pub fn within(instance: Instance, options: ProducerOptions) -> Result<Producer> {
        name::check_group(&options.group).map_err(Error::invalid)?;
        instance.inner.add_producer(&options.group);
        Ok(Producer {
            instance,
            options: Arc::new(options),
            turns: Arc::new(Turns::new(now_ms().unsigned_abs() as usize % 1024)),
        })
    }

    /// The client instance that the producer uses.
    #[must_use]
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    /// The queues that sends of this topic can go to. For a topic that does not exist yet, those it
    /// will get.
    ///
    /// # Errors
    /// [`Error::NoRoute`] when the topic neither exists nor can be created.
    pub async fn publish_queues(&self, topic: &str) -> Result<Vec<MessageQueue>> {
        Ok(self.route(topic).await?.publish_queues.clone())
    }

    /// Sends a message to one of the topic's queues, in turn.
    ///
    /// # Errors
    /// See [`Error`]. After [`Error::Deadline`] and lost connections the message may be stored.
    pub async fn send(&self, message: Message) -> Result<SendResult> {
        self.send_within(message, self.options.send_timeout).await
    }

    /// As [`send`](Producer::send), with `allowed` instead of [`ProducerOptions::send_timeout`].
    ///
    /// # Errors
    /// As for [`send`](Producer::send).
    pub async fn send_within(&self, message: Message, allowed: Duration) -> Result<SendResult> {
        let begun = Instant::now();
        let prepared = self.preparer().message(message)?;
        self.send_anywhere(prepared, begun, allowed).await
    }

    /// Sends a message to this very queue, also when it must be tried again.
    ///
    /// # Errors
    /// As for [`send`](Producer::send).
    pub async fn send_to(&self, message: Message, queue: &MessageQueue) -> Result<SendResult> {
        let begun = Instant::now();
        if message.topic != queue.topic {
            return Err(Error::Invalid(format!(
                "the queue belongs to topic {}, but the message to topic {}",
                queue.topic, message.topic
            )));
        }
        let mut prepared = self.preparer().message(message)?;
        let allowed = self.options.send_timeout;
        self.route_within(&prepared.topic, begun, allowed).await?;
        let plan = self.plan(begun, allowed, u32::MAX);
        let answer = self.attempt(&mut prepared, queue, &plan).await?;
        SendResult::read(prepared.msg_id, queue, answer)
    }

    /// Sends a message to the queue that `key` hashes to. Messages of one key keep their order if each
    /// is sent after the one before was acknowledged.
    ///
    /// # Errors
    /// As for [`send`](Producer::send).
    pub async fn send_ordered(&self, message: Message, key: &str) -> Result<SendResult> {
        let allowed = self.options.send_timeout;
        let route = self.route_within(&message.topic, Instant::now(), allowed);
        let route = route.await?;
        let queue = queue_of_key(&route.publish_queues, key);
        let queue = queue.ok_or_else(|| Error::no_route(&message.topic))?;
        self.send_to(message, queue).await
    }

    /// Sends several messages of one topic as one request. They are stored next to each other in one
    /// queue, all or none.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty batch, mixed topics, a retry topic or a delay; else as for
    /// [`send`](Producer::send).
    pub async fn send_batch(&self, messages: Vec<Message>) -> Result<SendResult> {
        let begun = Instant::now();
        let prepared = self.preparer().batch(&messages)?;
        self.send_anywhere(prepared, begun, self.options.send_timeout)
            .await
    }

    /// Sends a message without waiting for an answer: it may be lost unnoticed.
    ///
    /// # Errors
    /// When the topic has no route or no connection could be made.
    pub async fn send_oneway(&self, message: Message) -> Result<()> {
        let mut prepared = self.preparer().message(message)?;
        let timeout = self.options.send_timeout;
        let route = self.route_within(&prepared.topic, Instant::now(), timeout);
        let route = route.await?;
        let queue = self.turns.next(&route.publish_queues, None);
        let queue = queue.ok_or_else(|| Error::no_route(&prepared.topic))?;
        prepared.set_queue(queue.queue_id);
        let mut request = prepared.request(&self.options);
        request.mark_oneway();
        self.instance
            .inner
            .oneway(target_of(queue, 0), &request, timeout)
            .await
    }

    /// Ends the producer and its client instance, also for others that share the instance.
    pub async fn shutdown(&self) {
        self.instance.shutdown().await;
    }

    async fn route(&self, topic: &str) -> Result<Arc<Route>> {
        self.instance.inner.routes.get(topic, true).await
    }

    /// The topic's route for a send that began at `begun` and may take `allowed` in all. Nameservers
    /// that do not answer would else take 3 s whatever the sender allows.
    async fn route_within(
        &self,
        topic: &str,
        begun: Instant,
        allowed: Duration,
    ) -> Result<Arc<Route>> {
        let known = self.instance.inner.routes.topic(topic)?.known();
        if let Some(route) = known.route(true) {
            return Ok(Arc::clone(route));
        }
        let left = allowed.saturating_sub(begun.elapsed());
        // Boxed, as this rare path would multiply the size of every send's future.
        match Box::pin(tokio::time::timeout(left, self.route(topic))).await {
            Ok(route) => route,
            Err(_elapsed) => Err(Error::Deadline {
                allowed,
                last: None,
            }),
        }
    }

    fn plan(&self, begun: Instant, allowed: Duration, rounds_max: u32) -> Plan {
        Plan {
            begun,
            failures_max: self.options.retries.saturating_add(1),
            rounds_max,
            accepts: &[
                response::SUCCESS,
                response::FLUSH_DISK_TIMEOUT,
                response::SLAVE_NOT_AVAILABLE,
                response::FLUSH_SLAVE_TIMEOUT,
            ],
            ..Plan::new(allowed, attempt_timeout(allowed, allowed))
        }
    }

    /// Sends to the next queue. If the topic is in several broker groups, each member of a group is
    /// tried once and then another group; if it is in one, its members are tried until the time is
    /// over.
    async fn send_anywhere(
        &self,
        mut prepared: Prepared,
        begun: Instant,
        allowed: Duration,
    ) -> Result<SendResult> {
        let (mut avoid, mut last) = (None::<String>, None);
        let (mut attempts, mut counted) = (0, 0);
        loop {
            let route = self.route_within(&prepared.topic, begun, allowed).await?;
            let Some(queue) = self.turns.next(&route.publish_queues, avoid.as_deref()) else {
                return Err(Error::no_route(&prepared.topic));
            };
            let rounds_max = if route.groups.len() > 1 { 1 } else { u32::MAX };
            let mut plan = self.plan(begun, allowed, rounds_max);
            plan.failures_max = plan.failures_max.saturating_sub(counted).max(1);
            let remaining = plan.remaining();
            let failure = match self.attempt(&mut prepared, queue, &plan).await {
                Ok(mut answer) => {
                    answer.attempts += attempts;
                    return SendResult::read(prepared.msg_id, queue, answer);
                }
                Err(failure) => failure,
            };
            let timed_out = matches!(failure.error, Error::Deadline { .. });
            if timed_out && last.is_some() && plan.cut_short(remaining) {
                return Err(Error::Deadline { allowed, last });
            }
            attempts += failure.attempts;
            counted += failure.counted;
            let over = plan.remaining().is_zero() || counted > self.options.retries;
            if failure.verdict == Verdict::GiveUp || over || route.groups.len() < 2 {
                return Err(failure.error);
            }
            avoid = Some(queue.broker_name.clone());
            last = Some(Box::new(failure.error));
        }
    }

    async fn attempt(
        &self,
        prepared: &mut Prepared,
        queue: &MessageQueue,
        plan: &Plan,
    ) -> std::result::Result<Answer, Failure> {
        prepared.set_queue(queue.queue_id);
        let request = || prepared.request(&self.options);
        self.instance
            .inner
            .call_with(target_of(queue, 0), plan, request)
            .await
    }

    fn preparer(&self) -> Preparer<'_> {
        Preparer {
            options: &self.options,
            unique_keys: &self.instance.inner.unique_keys,
            default_topic_queues: self.instance.inner.routes.default_queues(),
        }
    }
}
