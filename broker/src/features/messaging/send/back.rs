//! A consumer sends back a message that it could not consume (request 36). RocketMQ: `AbstractSendMessageProcessor.consumerSendMsgBack`.
//!
//! The message is delivered again through the retry topic of the consumer's group, after a longer delay each time. After too many failures
//! it goes to the group's dead-letter topic, which only consumers that ask for it get.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig, perm};
use raftmq_proto::diagnosis::ONCE_FIELD;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::ConsumerSendMsgBackRequestHeader;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, name, properties};
use raftmq_raft::Step;
use raftmq_store::pending::with_size;

use super::SendProcessor;
use super::checks::{self, Lookup};
use crate::base::request::{Outcome, Refusal, header};
use crate::features::cluster::lifecycle::adoption_stage;
use crate::features::cluster::metadata_writer::{Change, is_forbidden, put_topic};
use crate::features::messaging::timers::due::Due;
use crate::queues::MessageCopy;

/// How long storing the message may take. Stock consumers wait 5 s.
const OUTCOME_WITHIN: Duration = Duration::from_secs(3);
/// The delay level of a message's first retry. Each later retry has the next level.
const FIRST_RETRY_LEVEL: i32 = 3;

impl SendProcessor {
    /// Handles request 36, on the leader.
    pub(crate) async fn give_back(&self, request: &RemotingCommand) -> Outcome {
        let header: ConsumerSendMsgBackRequestHeader = header(request)?;
        let group = self
            .lookup
            .group(&header.group)
            .ok_or_else(|| Refusal::no_group(&header.group))?;
        self.cx.lifecycle.check_unsealed()?;
        // A retiring group keeps its retries, which then do not depend on the client's fallback.
        if !perm::is_writable(self.rules.send.get().permission)
            && self.cx.lifecycle.stage().is_none()
        {
            let text = format!(
                "the broker[{}] sending message is forbidden",
                self.rules.host
            );
            return Err(Refusal::forbidden(text));
        }
        if group.retry_queue_nums <= 0 {
            // Without retry queues, the group's failed messages are not delivered again.
            return Ok(RemotingCommand::success());
        }
        let bytes = u64::try_from(header.offset).ok();
        let bytes = bytes.and_then(|offset| self.cx.history.message_at(offset));
        let record = bytes.as_deref().map(RecordRef::parse);
        let Some(Ok(record)) = record else {
            let text = format!("look message by offset failed, {}", header.offset);
            return Err(Refusal::error(text));
        };
        check_consumed(&record, &header.group)?;
        // The copy would show the group a message of a topic that it must not read.
        if is_forbidden(self.cx.state(), &header.group, record.topic()) {
            let (group, topic) = (&header.group, record.topic());
            let text = format!("the consumer group[{group}] is forbidden for topic[{topic}]");
            return Err(Refusal::forbidden(text));
        }
        if self.offsets.has_forks() || adoption_stage(self.cx.state()).is_some() {
            check_same(&record, header.origin_msg_id.as_deref())?;
        }
        let max = checks::max_reconsume_times(
            header.max_reconsume_times,
            request.version,
            group.retry_max_times,
        );
        let is_dead = header.delay_level < 0 || record.reconsume_times() >= max;
        if !is_dead {
            checks::check_retries(&group)?;
        }
        let topic = match is_dead {
            true => self.dead_letter_topic(&header.group).await?,
            false => self.retry_topic(&group).await?,
        };
        let queue_id = checks::roll(self.unique_keys.random(), topic.write_queue_nums);
        let mut copy = MessageCopy::new(record, Arc::from(&*topic.topic_name), queue_id);
        copy.reconsume_times = record.reconsume_times().saturating_add(1);
        remember_origin(&mut copy);
        let mut step = Step::default();
        let mut due = None;
        if !is_dead {
            let level = match header.delay_level {
                0 => FIRST_RETRY_LEVEL.saturating_add(record.reconsume_times()),
                level => level,
            };
            let at = Due::at_level(level, &self.stamp.delays, self.cx.now_ms());
            let (topic, queue_id) = at.place();
            copy.wait_in(topic, queue_id);
            copy.properties
                .set(properties::DELAY, &at.level.to_string());
            due = Some(at);
        } else {
            copy.annotate(properties::DELAY, 0);
        }
        copy.annotate(properties::WAIT, false);
        let messages = copy.messages(self.cx.addresses.leader());
        let messages = messages.map_err(Refusal::illegal)?;
        let (stored_in, bytes) = (Arc::clone(&messages.topic), messages.records.len());
        let unique_key = record.property(properties::UNIQ_KEY).unwrap_or_default();
        step.writes
            .extend(due.map(|due| with_size(due.row(0, unique_key), bytes)));
        step.messages.push(messages);
        let mut within = OUTCOME_WITHIN;
        let _turn;
        if name::is_dlq_topic(record.topic())
            && name::group_of(record.topic()) == Some(&header.group)
        {
            // The lock is held until the outcome is known, so a repeated request finds the mark.
            if request.ext_fields.get(ONCE_FIELD).is_some() {
                let turn = tokio::time::timeout(OUTCOME_WITHIN, self.resending.lock()).await;
                let turn = turn.map_err(|_elapsed| Refusal::busy("another resend is in flight"))?;
                if self.is_resent(&record)? {
                    return Ok(RemotingCommand::success().with_body(ONCE_FIELD.as_bytes().to_vec()));
                }
                (within, _turn) = (Duration::MAX, turn);
            }
            step.writes.extend(self.mark_resent(&record));
        }
        let outcome = match is_dead {
            // A dead-letter message has no row, so it is proposed without a step: members of older versions do not know steps.
            true => match step.messages.pop() {
                Some(messages) => self.cx.group.propose(messages, OUTCOME_WITHIN).await,
                None => return Err(Refusal::ending()),
            },
            false => self.cx.group.propose(step, within).await,
        };
        outcome?;
        self.cx.lifecycle.check_unsealed()?;
        self.cx.stats.put(&stored_in, 1);
        let origin = record.property(properties::RETRY_TOPIC);
        let origin = origin.unwrap_or_else(|| record.topic());
        self.cx.stats.given_back(&header.group, origin, bytes);
        if let Some(counters) = self.cx.stats.rocketmq().filter(|_| is_dead) {
            counters.dead_lettered(&header.group, origin, 1);
        }
        if let Some(due) = due {
            self.timers.stored(due.at_ms);
        }
        Ok(RemotingCommand::success())
    }

    /// Whether the message that is sent back is in this log, and not in an adopted broker's.
    pub(crate) fn has_sent_back(record: &RecordRef<'_>, request: &RemotingCommand) -> bool {
        check_same(record, request.ext_fields.get("originMsgId")).is_ok()
    }

    /// The group's retry topic. It is created if it does not exist, and gets more queues if the group's settings ask for them.
    async fn retry_topic(
        &self,
        group: &SubscriptionGroupConfig,
    ) -> Result<Arc<TopicConfig>, Refusal> {
        let name = name::retry_topic(&group.group_name);
        let queues = group.retry_queue_nums;
        let change = match self.lookup.topic(&name) {
            None => Change::MissingTopic(TopicConfig::new(&name, queues, READ_WRITE)),
            Some(topic) if topic.write_queue_nums < queues => {
                let topic = TopicConfig {
                    read_queue_nums: queues.max(topic.read_queue_nums),
                    write_queue_nums: queues,
                    ..TopicConfig::clone(&topic)
                };
                Change::Do(put_topic(&topic))
            }
            Some(topic) => return Ok(topic),
        };
        self.made(&name, change).await
    }

    async fn dead_letter_topic(&self, group: &str) -> Result<Arc<TopicConfig>, Refusal> {
        let name = name::dlq_topic(group);
        if let Some(topic) = self.lookup.topic(&name) {
            return Ok(topic);
        }
        let missing = Change::MissingTopic(TopicConfig::new(&name, 1, READ_WRITE));
        self.made(&name, missing).await
    }

    async fn made(&self, name: &str, change: Change) -> Result<Arc<TopicConfig>, Refusal> {
        self.cx.metadata.apply(vec![change]).await?;
        let made = self.lookup.topic(name);
        made.ok_or_else(|| {
            Refusal::error(format!(
                "topic[{name}] was deleted right after it was auto-created"
            ))
        })
    }
}

const READ_WRITE: i32 = perm::READ | perm::WRITE;

/// Refuses a message that cannot have been delivered to the group. Storing it in the group's retry topic
/// would show the group a message that it may not see (yet).
fn check_consumed(record: &RecordRef<'_>, group: &str) -> Result<(), Refusal> {
    let topic = record.topic();
    let of_group = topic.strip_prefix(name::RETRY_TOPIC_PREFIX);
    if name::PENDING_TOPICS.contains(&topic) || of_group.is_some_and(|of| of != group) {
        return Err(Refusal::error(format!(
            "group {group} cannot send back a message of topic {topic}: it was not delivered to \
             this group"
        )));
    }
    Ok(())
}

/// After a fork, the position of a lost message may hold another one. The consumer then resends its
/// own copy, as after any rejection.
fn check_same(record: &RecordRef<'_>, named: Option<&str>) -> Result<(), Refusal> {
    let key = record.property(properties::UNIQ_KEY);
    let (Some(named), Some(key)) = (named.filter(|it| !it.is_empty()), key) else {
        return Ok(());
    };
    let by_offset = id::offset_message_id(record.store_host(), record.physical_offset());
    let origin = record.property(properties::ORIGIN_MESSAGE_ID);
    if named == key || named == by_offset || Some(named) == origin {
        return Ok(());
    }
    Err(Refusal::error(format!(
        "the message at offset {} is {key}; the one sent back was lost in a takeover or a restore",
        record.physical_offset()
    )))
}

/// Sets the properties that tell the topic and the id that a message had before its first retry.
fn remember_origin(copy: &mut MessageCopy<'_>) {
    let record = &copy.record;
    if copy.properties.get(properties::RETRY_TOPIC).is_none() {
        copy.properties.set(properties::RETRY_TOPIC, record.topic());
    }
    if copy.properties.get(properties::ORIGIN_MESSAGE_ID).is_none() {
        let origin = id::offset_message_id(record.store_host(), record.physical_offset());
        copy.properties.set(properties::ORIGIN_MESSAGE_ID, &origin);
    }
    copy.properties.remove(properties::DELAY);
}
