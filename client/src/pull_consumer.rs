//! Reading queues at offsets that the caller chooses (RocketMQ: `DefaultMQPullConsumer`).

use std::time::Duration;

use raftmq_proto::body::MessageQueue;
use raftmq_proto::message::name;

use crate::error::{Error, Result};
use crate::instance::{Instance, InstanceOptions};
use crate::pull::{Pull, PullResult};
use crate::subscription::Subscription;

/// Longest hold of [`PullConsumer::pull_block`] at the broker, as in RocketMQ.
const HOLD: Duration = Duration::from_secs(20);
/// Time for a pull with its retries during a failover, without the hold.
const PULL_TIMEOUT: Duration = Duration::from_secs(30);

/// A reader of single queues. Cheap to clone. It takes no part in the sharing of queues among a group's
/// members: the caller decides which queue it reads.
#[derive(Clone, Debug)]
pub struct PullConsumer {
    instance: Instance,
    group: String,
}

impl PullConsumer {
    /// Starts a reader with a client instance of its own.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad nameserver list or group name.
    pub fn start(name_servers: &str, group: &str) -> Result<PullConsumer> {
        PullConsumer::within(Instance::start(&InstanceOptions::new(name_servers))?, group)
    }

    /// Starts a reader that shares this client instance with producers, other consumers or admin
    /// calls.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad group name.
    pub fn within(instance: Instance, group: &str) -> Result<PullConsumer> {
        name::check_group(group).map_err(Error::invalid)?;
        Ok(PullConsumer {
            instance,
            group: group.to_owned(),
        })
    }

    /// The client instance that the reader uses.
    #[must_use]
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    /// The queues of a topic that can be read, sorted.
    ///
    /// # Errors
    /// [`Error::NoRoute`] when the topic does not exist.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>> {
        let route = self.instance.inner.routes.get(topic, false).await?;
        Ok(route.subscribe_queues.clone())
    }

    /// Reads up to `max_messages` messages at `offset`; answers at once also when there are none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn pull(
        &self,
        queue: &MessageQueue,
        subscription: &Subscription,
        offset: i64,
        max_messages: i32,
    ) -> Result<PullResult> {
        self.pull_with(queue, subscription, offset, max_messages, None)
            .await
    }

    /// As [`pull`](PullConsumer::pull), but when there are no messages the broker holds the request up
    /// to 20 s until some arrive.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn pull_block(
        &self,
        queue: &MessageQueue,
        subscription: &Subscription,
        offset: i64,
        max_messages: i32,
    ) -> Result<PullResult> {
        self.pull_with(queue, subscription, offset, max_messages, Some(HOLD))
            .await
    }

    async fn pull_with(
        &self,
        queue: &MessageQueue,
        subscription: &Subscription,
        offset: i64,
        max_messages: i32,
        hold: Option<Duration>,
    ) -> Result<PullResult> {
        let pull = Pull {
            group: &self.group,
            queue,
            offset,
            max_messages,
            subscription,
            hold,
            broker_id: 0,
            allowed: PULL_TIMEOUT + hold.unwrap_or_default(),
        };
        self.instance.inner.pull(&pull).await
    }

    /// First offset of the queue that still exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn min_offset(&self, queue: &MessageQueue) -> Result<i64> {
        self.instance.inner.min_offset(queue).await
    }

    /// Offset after the last message of the queue.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn max_offset(&self, queue: &MessageQueue) -> Result<i64> {
        self.instance.inner.max_offset(queue).await
    }

    /// Offset of the first message stored at or after this time, in milliseconds since the epoch.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn search_offset(&self, queue: &MessageQueue, timestamp_ms: i64) -> Result<i64> {
        self.instance.inner.search_offset(queue, timestamp_ms).await
    }

    /// The group's saved offset, `None` when it has none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn consumer_offset(&self, queue: &MessageQueue) -> Result<Option<i64>> {
        self.instance.inner.query_offset(&self.group, queue).await
    }

    /// Saves the group's offset and waits until the broker has it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn save_offset(&self, queue: &MessageQueue, offset: i64) -> Result<()> {
        let inner = &self.instance.inner;
        inner.routes.require_queue(queue).await?;
        inner.save_offset(&self.group, queue, offset).await
    }

    /// Ends the reader and its client instance, also for others that share the instance.
    pub async fn shutdown(&self) {
        self.instance.shutdown().await;
    }
}
