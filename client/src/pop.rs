//! The requests of POP: receiving, acknowledging and changing the invisible time.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_proto::body::{BatchAck, BatchAckMessageRequestBody, to_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader, NotificationRequestHeader,
    NotificationResponseHeader, PollingInfoRequestHeader, PopMessageRequestHeader,
    PopMessageResponseHeader,
};
use raftmq_proto::message::receipt::ReceiptHandle;
use tokio::time::Instant;

use crate::call::{Plan, Target};
use crate::error::Result;
use crate::instance::Inner;
use crate::local_time::now_ms;
use crate::message::{MessageExt, decode_records};
use crate::nameservers::read_header;
use crate::subscription::Subscription;

/// Time for a request and its retries during a failover, without its long poll.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time for one attempt, without its long poll. A member waits up to 2.5 s for an election.
const ATTEMPT: Duration = Duration::from_secs(3);
/// Most offsets that one bit set of a batch ack spans.
const ACK_SPAN: u64 = 4096;
/// The queue id that stands for all queues of a broker group.
const ALL_QUEUES: i32 = -1;

/// One delivery of a message to a [`SimpleConsumer`](crate::SimpleConsumer).
#[derive(Clone, Debug)]
pub struct Received {
    /// The message. Its `reconsume_times` counts the earlier deliveries.
    pub message: MessageExt,
    /// Identifies this delivery.
    pub receipt: Receipt,
}

/// Identifies one delivery of a message. It is valid at every member of the broker group, also
/// after a failover, until the message is delivered again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    group: String,
    topic: String,
    handle: ReceiptHandle,
}

/// What a consumer group receives from one broker group.
#[derive(Debug)]
pub(crate) struct Pop {
    pub(crate) group: String,
    pub(crate) subscription: Subscription,
    pub(crate) broker_name: String,
    pub(crate) from_first: bool,
    pub(crate) orderly: bool,
}

/// The arguments of one receive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    pub(crate) max_messages: i32,
    pub(crate) invisible: Duration,
}

impl Pop {
    fn target(&self) -> Target<'_> {
        leader(&self.subscription.topic, &self.broker_name)
    }
}

pub(crate) fn leader<'a>(topic: &'a str, broker_name: &'a str) -> Target<'a> {
    Target {
        topic,
        broker_name,
        broker_id: 0,
    }
}

/// Every request of POP may be repeated, so none waits for a leader that was replaced.
fn plan(hold: Duration) -> Plan {
    Plan {
        follow_leader: true,
        waits_for_followers: true,
        ..Plan::new(hold + TIMEOUT, hold + ATTEMPT)
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Rounded up, so that a long poll does not end just before `end`.
fn millis_until(end: Instant) -> i64 {
    let left = end.saturating_duration_since(Instant::now());
    millis(left + Duration::from_nanos(999_999))
}

impl Inner {
    /// Receives messages, waiting up to `hold` for the first. A repeated `attempt_id` gets the
    /// batch that the broker group has already given to it, if there is one.
    pub(crate) async fn pop(
        &self,
        pop: &Pop,
        batch: Batch,
        attempt_id: &str,
        hold: Duration,
    ) -> Result<Vec<Received>> {
        let end = Instant::now() + hold;
        let request = || {
            RemotingCommand::request(request::POP_MESSAGE).with_header(&PopMessageRequestHeader {
                consumer_group: pop.group.clone(),
                topic: pop.subscription.topic.clone(),
                queue_id: ALL_QUEUES,
                max_msg_nums: batch.max_messages,
                invisible_time: millis(batch.invisible),
                poll_time: millis_until(end),
                born_time: now_ms(),
                init_mode: i32::from(!pop.from_first),
                exp_type: Some(pop.subscription.expression_type.clone()),
                exp: Some(pop.subscription.expression.clone()),
                order: pop.orderly,
                attempt_id: Some(attempt_id.to_owned()),
                renew: None,
            })
        };
        let plan = Plan {
            accepts: &[
                response::SUCCESS,
                response::PULL_NOT_FOUND,
                response::POLLING_TIMEOUT,
            ],
            ..plan(hold)
        };
        let answer = self.call_with(pop.target(), &plan, request).await?;
        if answer.reply.code != response::SUCCESS {
            return Ok(Vec::new());
        }
        let header: PopMessageResponseHeader = read_header(&answer.address, &answer.reply)?;
        let messages = decode_records(&pop.broker_name, &answer.reply.body.into_bytes())?;
        let mut starts = BTreeMap::new();
        for message in &messages {
            let start = starts.entry(message.queue_id).or_insert(i64::MAX);
            *start = message.queue_offset.min(*start);
        }
        let received = |message: MessageExt| {
            let start = starts.get(&message.queue_id).copied().unwrap_or_default();
            let receipt = Receipt {
                group: pop.group.clone(),
                topic: pop.subscription.topic.clone(),
                handle: ReceiptHandle {
                    start_offset: start.cast_unsigned(),
                    pop_time: header.pop_time,
                    invisible_time: header.invisible_time,
                    revive_qid: header.revive_qid,
                    retry: 0,
                    broker_name: pop.broker_name.clone(),
                    queue_id: message.queue_id,
                    offset: message.queue_offset.cast_unsigned(),
                },
            };
            Received { message, receipt }
        };
        Ok(messages.into_iter().map(received).collect())
    }

    /// Waits up to `hold` until a pop would find a message.
    pub(crate) async fn notification(
        &self,
        pop: &Pop,
        hold: Duration,
    ) -> Result<NotificationResponseHeader> {
        let end = Instant::now() + hold;
        let request = || {
            let header = NotificationRequestHeader {
                consumer_group: pop.group.clone(),
                topic: pop.subscription.topic.clone(),
                queue_id: ALL_QUEUES,
                poll_time: millis_until(end),
                born_time: now_ms(),
                order: pop.orderly,
                attempt_id: None,
                exp_type: Some(pop.subscription.expression_type.clone()),
                exp: Some(pop.subscription.expression.clone()),
            };
            RemotingCommand::request(request::NOTIFICATION).with_header(&header)
        };
        let answer = self.call_with(pop.target(), &plan(hold), request).await?;
        read_header(&answer.address, &answer.reply)
    }

    /// Checks that the broker group has a leader. Unlike a notification, this does not decide where
    /// a new consumer group starts.
    pub(crate) async fn probe_pop(&self, pop: &Pop) -> Result<()> {
        let header = PollingInfoRequestHeader {
            consumer_group: pop.group.clone(),
            topic: pop.subscription.topic.clone(),
            queue_id: ALL_QUEUES,
        };
        let request = RemotingCommand::request(request::POLLING_INFO).with_header(&header);
        self.call(pop.target(), &plan(Duration::ZERO), &request)
            .await?;
        Ok(())
    }

    /// Sends one batch ack for each topic and broker group. Returns the first failure, after all
    /// were tried.
    pub(crate) async fn ack(&self, receipts: &[&Receipt]) -> Result<()> {
        let mut outcome = Ok(());
        for ((topic, broker_name), acks) in batch_acks(receipts) {
            let body = BatchAckMessageRequestBody {
                acks,
                broker_name: broker_name.to_owned(),
            };
            let request =
                RemotingCommand::request(request::BATCH_ACK_MESSAGE).with_body(to_json(&body));
            let acked = async {
                self.routes.require_group(topic, broker_name).await?;
                self.call(leader(topic, broker_name), &plan(Duration::ZERO), &request)
                    .await?;
                Ok(())
            };
            outcome = outcome.and(acked.await);
        }
        outcome
    }

    pub(crate) async fn change_invisible_time(
        &self,
        receipt: &Receipt,
        invisible: Duration,
    ) -> Result<Receipt> {
        let (topic, handle) = (&receipt.topic, &receipt.handle);
        self.routes
            .require_group(topic, &handle.broker_name)
            .await?;
        let header = ChangeInvisibleTimeRequestHeader {
            consumer_group: receipt.group.clone(),
            topic: topic.clone(),
            queue_id: handle.queue_id,
            extra_info: handle.to_string(),
            offset: handle.offset.cast_signed(),
            invisible_time: millis(invisible),
            suspend: false,
        };
        let request =
            RemotingCommand::request(request::CHANGE_MESSAGE_INVISIBLETIME).with_header(&header);
        let target = leader(topic, &handle.broker_name);
        let answer = self.call(target, &plan(Duration::ZERO), &request).await?;
        let header: ChangeInvisibleTimeResponseHeader =
            read_header(&answer.address, &answer.reply)?;
        let mut changed = receipt.clone();
        changed.handle.pop_time = header.pop_time;
        changed.handle.invisible_time = header.invisible_time;
        changed.handle.revive_qid = header.revive_qid;
        Ok(changed)
    }
}

/// The batch acks for these receipts, by topic and broker group.
fn batch_acks<'a>(receipts: &[&'a Receipt]) -> BTreeMap<(&'a str, &'a str), Vec<BatchAck>> {
    let mut sets = BTreeMap::new();
    for &receipt in receipts {
        let handle = &receipt.handle;
        let source = (&receipt.topic, &handle.broker_name, &receipt.group);
        let times = (handle.pop_time, handle.invisible_time);
        let key = (source, times, handle.queue_id, handle.offset / ACK_SPAN);
        let (_, offsets) = sets.entry(key).or_insert_with(|| (receipt, Vec::new()));
        offsets.push(handle.offset);
    }
    let mut acks = BTreeMap::<_, Vec<_>>::new();
    for (receipt, offsets) in sets.into_values() {
        let handle = &receipt.handle;
        let mut ack = BatchAck {
            consumer_group: receipt.group.clone(),
            topic: receipt.topic.clone(),
            queue_id: handle.queue_id,
            pop_time: handle.pop_time,
            invisible_time: handle.invisible_time,
            revive_queue_id: handle.revive_qid,
            retry: handle.retry.to_string(),
            ..BatchAck::default()
        };
        ack.set_offsets(&offsets);
        let key = (receipt.topic.as_str(), handle.broker_name.as_str());
        acks.entry(key).or_default().push(ack);
    }
    acks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_are_batched_by_broker_group_pop_and_nearby_offsets() {
        let receipt = |broker_name: &str, pop_time, offset| Receipt {
            group: "g".to_owned(),
            topic: "T".to_owned(),
            handle: ReceiptHandle {
                broker_name: broker_name.to_owned(),
                pop_time,
                offset,
                ..ReceiptHandle::default()
            },
        };
        let receipts = [
            receipt("a", 1, 9),
            receipt("b", 1, 8),
            receipt("a", 2, 8),
            receipt("a", 1, 1 << 40),
            receipt("a", 1, 7),
        ];
        let acks = batch_acks(&receipts.each_ref());
        let of = |broker_name| -> Vec<(i64, Vec<u64>)> {
            let acks = acks[&("T", broker_name)].iter();
            acks.map(|ack| (ack.pop_time, ack.offsets().unwrap().collect()))
                .collect()
        };
        assert_eq!(of("a"), [(1, vec![7, 9]), (1, vec![1 << 40]), (2, vec![8])]);
        assert_eq!(of("b"), [(1, vec![8])]);
    }
}
