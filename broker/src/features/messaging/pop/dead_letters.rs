//! Moves open messages to their group's dead-letter topic.
//!
//! Invariant: a dead letter and the row without its message are one step, so the message is in
//! exactly one place. The step is apart from pops and acks, as a full disk rejects only this one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use raftmq_pop::Subscription;
use raftmq_proto::body::{TopicConfig, perm};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, name, properties};
use raftmq_raft::{Messages, ProposeError, Step};
use raftmq_remoting::log_limited;

use super::job::Reply;
use super::owner::{Owner, failure};
use crate::base::request::Refusal;
use crate::features::cluster::metadata_writer::Change;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::queues::MessageCopy;

/// A step takes no further message after this many, or this many bytes.
const STEP_MESSAGES_MAX: usize = 64;
const STEP_BYTES_MAX: usize = 128 * 1024;

/// Queue and offset.
pub(super) type Place = (i32, u64);

impl Owner {
    /// True if a message was closed. An error means that the rows are unknown.
    pub(super) async fn store_dead_letters(
        &mut self,
        core: &mut Subscription,
        dead: Vec<(Place, Option<Reply<()>>)>,
    ) -> Result<bool, Refusal> {
        let mut waiting = BTreeMap::<_, Vec<_>>::new();
        for (place, reply) in dead {
            waiting.entry(place).or_default().extend(reply);
        }
        let (topic, mut has_closed) = (Arc::<str>::from(name::dlq_topic(&self.group)), false);
        let created = ensure_dead_letter_topic(&self.pops.subscriptions, &topic).await;
        while !waiting.is_empty() {
            let (mut step, mut places, mut replies) = (Step::default(), Vec::new(), Vec::new());
            let mut bytes = 0;
            while let Some(next) = waiting.first_entry()
                && places.len() < STEP_MESSAGES_MAX
            {
                let (queue, offset) = *next.key();
                if !core.is_open(queue, offset) {
                    // Acknowledged in the step before.
                    self.settle(next.remove(), &Ok(()));
                    continue;
                }
                match created
                    .clone()
                    .and_then(|()| self.copy(queue, offset, &topic))
                {
                    Ok(copy) if bytes > 0 && bytes + copy.records.len() > STEP_BYTES_MAX => break,
                    Ok(copy) => {
                        bytes += copy.records.len();
                        step.messages.push(copy);
                        places.push((queue, offset));
                        replies.extend(next.remove());
                    }
                    Err(refusal) => self.settle(next.remove(), &Err(refusal)),
                }
            }
            if places.is_empty() {
                continue;
            }
            step.writes = core.writes_without(&places, self.now());
            match self.leadership.apply(step).await {
                Ok(_) => {
                    core.closed(&places);
                    let count = u32::try_from(places.len()).unwrap_or(0);
                    self.pops.stats.put(&topic, count);
                    if let Some(counters) = self.pops.stats.rocketmq() {
                        counters.dead_lettered(&self.group, &self.topic, count);
                    }
                    self.pops
                        .counts
                        .dead_letters
                        .fetch_add(count.into(), Relaxed);
                    self.settle(replies, &Ok(()));
                    has_closed = true;
                }
                Err(error @ (ProposeError::Unknown | ProposeError::Closed)) => {
                    return Err(failure(&error));
                }
                Err(error) => self.settle(replies, &Err(failure(&error))),
            }
        }
        Ok(has_closed)
    }

    fn settle(&self, replies: Vec<Reply<()>>, outcome: &Result<(), Refusal>) {
        if let Err(Refusal { remark, .. }) = outcome {
            let group = &*self.group;
            log_limited!(
                warn,
                group,
                remark,
                "cannot store a dead letter; the message stays unacknowledged"
            );
        }
        for reply in replies {
            drop(reply.send(outcome.clone()));
        }
    }

    fn copy(&self, queue: i32, offset: u64, topic: &Arc<str>) -> Result<Messages, Refusal> {
        let bytes = self.stored().copy(queue, offset);
        dead_letter(bytes, &self.topic, topic, self.pops.addresses.leader())
    }
}

pub(crate) async fn ensure_dead_letter_topic(
    subscriptions: &Subscriptions,
    topic: &str,
) -> Result<(), Refusal> {
    if subscriptions.group.store().state.topic(topic).is_some() {
        return Ok(());
    }
    let missing = TopicConfig::new(topic, 1, perm::READ | perm::WRITE);
    let changes = vec![Change::MissingTopic(missing)];
    subscriptions.metadata.apply(changes).await
}

/// The copy in a dead-letter `topic` of a message that was popped from `origin`.
pub(crate) fn dead_letter(
    bytes: Option<Bytes>,
    origin: &str,
    topic: &Arc<str>,
    store_host: SocketAddr,
) -> Result<Messages, Refusal> {
    let record = bytes.as_deref().and_then(|it| RecordRef::parse(it).ok());
    let record = record.ok_or_else(|| Refusal::error("the message cannot be read"))?;
    let mut copy = MessageCopy::new(record, Arc::clone(topic), 0);
    let stored_as = id::offset_message_id(record.store_host(), record.physical_offset());
    let unique_key = record.property(properties::UNIQ_KEY).unwrap_or(&stored_as);
    copy.annotate(properties::DLQ_ORIGIN_MESSAGE_ID, unique_key);
    copy.annotate(properties::DLQ_ORIGIN_TOPIC, origin);
    copy.annotate(properties::RETRY_TOPIC, origin);
    if record.property(properties::ORIGIN_MESSAGE_ID).is_none() {
        copy.annotate(properties::ORIGIN_MESSAGE_ID, &stored_as);
    }
    copy.annotate(properties::DELAY, 0);
    copy.annotate(properties::WAIT, false);
    copy.reconsume_times = record.reconsume_times().saturating_add(1);
    let messages = copy.messages(store_host);
    messages.map_err(|error| Refusal::illegal(error.to_string()))
}
