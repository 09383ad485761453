//! Stores the dead letters of a consumer group.
//!
//! Invariant: a dead letter and the row without its message are one step, so the message is in
//! exactly one place. The step is apart from pops and acks, as a full disk rejects only this one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, name, properties};
use raftmq_raft::{Leadership, Messages, ProposeError, Step};
use raftmq_remoting::log_limited;

use super::failure;
use crate::base::request::Refusal;
use crate::features::cluster::metadata_writer::Change;
use crate::features::cluster::stats::Stats;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::queues::MessageCopy;

/// A step takes no further message after this many, or this many bytes.
const STEP_MESSAGES_MAX: usize = 64;
const STEP_BYTES_MAX: usize = 128 * 1024;

pub(crate) struct DeadLetters<'a> {
    pub(crate) group: &'a str,
    /// The topic from which the messages were popped.
    origin: &'a str,
    topic: Arc<str>,
    created: Result<(), Refusal>,
    store_host: SocketAddr,
}

impl<'a> DeadLetters<'a> {
    /// Creates the dead-letter topic if necessary. If that fails, so does each copy.
    pub(crate) async fn open(
        subscriptions: &Subscriptions,
        group: &'a str,
        origin: &'a str,
        store_host: SocketAddr,
    ) -> Self {
        let topic = Arc::<str>::from(name::dlq_topic(group));
        let mut created = Ok(());
        if subscriptions.cx.state().topic(&topic).is_none() {
            let missing = TopicConfig::new(&*topic, 1, perm::READ | perm::WRITE);
            let changes = vec![Change::MissingTopic(missing)];
            created = subscriptions.cx.metadata.apply(changes).await;
        }
        DeadLetters {
            group,
            origin,
            topic,
            created,
            store_host,
        }
    }

    /// The dead letter for a stored record.
    pub(crate) fn copy(&self, bytes: Option<Bytes>) -> Result<Messages, Refusal> {
        self.created.clone()?;
        let record = bytes.as_deref().and_then(|it| RecordRef::parse(it).ok());
        let record = record.ok_or_else(|| Refusal::error("the message cannot be read"))?;
        let mut copy = MessageCopy::new(record, Arc::clone(&self.topic), 0);
        let stored_as = id::offset_message_id(record.store_host(), record.physical_offset());
        let unique_key = record.property(properties::UNIQ_KEY).unwrap_or(&stored_as);
        copy.annotate(properties::DLQ_ORIGIN_MESSAGE_ID, unique_key);
        copy.annotate(properties::DLQ_ORIGIN_TOPIC, self.origin);
        copy.annotate(properties::RETRY_TOPIC, self.origin);
        if record.property(properties::ORIGIN_MESSAGE_ID).is_none() {
            copy.annotate(properties::ORIGIN_MESSAGE_ID, &stored_as);
        }
        copy.annotate(properties::DELAY, 0);
        copy.annotate(properties::WAIT, false);
        copy.reconsume_times = record.reconsume_times().saturating_add(1);
        let messages = copy.messages(self.store_host);
        messages.map_err(Refusal::illegal)
    }

    /// Applies a step, and counts its messages. After the outer error, the rows are unknown.
    pub(crate) async fn store(
        &self,
        leadership: &Leadership,
        step: Step,
        stats: &Stats,
        total: &AtomicU64,
    ) -> Result<Result<(), Refusal>, Refusal> {
        let count = u32::try_from(step.messages.len()).unwrap_or(0);
        match leadership.apply(step).await {
            Ok(_) => {
                stats.put(&self.topic, count);
                if let Some(counters) = stats.rocketmq() {
                    counters.dead_lettered(self.group, self.origin, count);
                }
                total.fetch_add(count.into(), Relaxed);
                Ok(Ok(()))
            }
            Err(error @ (ProposeError::Unknown | ProposeError::Closed)) => Err(failure(&error)),
            Err(error) => Ok(Err(failure(&error))),
        }
    }
}

/// Whether a step has room for another dead letter. The first one always fits.
pub(crate) fn fits(step: &Step, copy: &Messages) -> bool {
    let bytes: usize = step.messages.iter().map(|it| it.records.len()).sum();
    let has_room = bytes == 0 || bytes + copy.records.len() <= STEP_BYTES_MAX;
    has_room && step.messages.len() < STEP_MESSAGES_MAX
}

pub(crate) fn log_failure(group: &str, outcome: &Result<(), Refusal>) {
    if let Err(Refusal { remark, .. }) = outcome {
        log_limited!(
            warn,
            group,
            remark,
            "cannot store a dead letter; the message stays unacknowledged"
        );
    }
}
