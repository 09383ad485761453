//! Pulls, and requests for a queue's offsets.

use std::time::Duration;

use bytes::Bytes;
use raftmq_proto::body::MessageQueue;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetMaxOffsetRequestHeader, GetMaxOffsetResponseHeader, GetMinOffsetRequestHeader, Header,
    IS_PROGRESS_FIELD, LARGE_PULL_FIELD, PullMessageRequestHeader, PullMessageResponseHeader,
    QueryConsumerOffsetRequestHeader, SearchOffsetRequestHeader, UpdateConsumerOffsetRequestHeader,
};
use raftmq_proto::message::pull_sys_flag;

use crate::call::{Plan, target_of};
use crate::error::Result;
use crate::instance::Inner;
use crate::message::{MessageExt, decode_records};
use crate::nameservers::read_header;
use crate::subscription::Subscription;

/// Time for a request about offsets, with its retries during a failover.
const OFFSET_TIMEOUT: Duration = Duration::from_secs(5);
const OFFSET_ATTEMPT: Duration = Duration::from_secs(2);
/// The answer must come this long after the end of the broker's hold at the latest.
const BEYOND_HOLD: Duration = Duration::from_secs(10);
/// By default, a broker responds to an ordinary pull with at most this many messages.
const STOCK_MESSAGES_MAX: i32 = 32;

/// What a pull found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStatus {
    /// There are messages that passed the broker's filter.
    Found,
    /// The queue has nothing at or after the offset yet.
    NoNewMessage,
    /// There are messages, but none passed the broker's filter.
    NoMatchedMessage,
    /// The offset is outside the queue; the next offset is inside.
    OffsetIllegal,
}

/// The answer to a pull.
#[derive(Clone, Debug)]
pub struct PullResult {
    /// What was found.
    pub status: PullStatus,
    /// Offset for the next pull.
    pub next_offset: i64,
    /// First offset of the queue.
    pub min_offset: i64,
    /// Offset after the last message of the queue.
    pub max_offset: i64,
    /// Broker id of the member that the next pull should ask; 0 is the leader.
    pub suggested_broker_id: i64,
    /// The messages that passed the filter, in the order of the queue.
    pub messages: Vec<MessageExt>,
}

/// A pull to be made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pull<'a> {
    pub(crate) group: &'a str,
    pub(crate) queue: &'a MessageQueue,
    pub(crate) offset: i64,
    pub(crate) max_messages: i32,
    pub(crate) subscription: &'a Subscription,
    /// How long the broker may hold the request while there are no messages.
    pub(crate) hold: Option<Duration>,
    /// Member to ask first.
    pub(crate) broker_id: i64,
    /// Whole time, failovers included.
    pub(crate) allowed: Duration,
}

/// The messages among `records` that pass the subscription's filter.
pub(crate) fn decode_wanted(
    queue: &MessageQueue,
    subscription: &Subscription,
    records: &Bytes,
) -> Result<Vec<MessageExt>> {
    let mut messages = decode_records(&queue.broker_name, records)?;
    messages.retain(|message| subscription.wants(message));
    Ok(messages)
}

impl Inner {
    pub(crate) async fn pull(&self, pull: &Pull<'_>) -> Result<PullResult> {
        self.routes.require_queue(pull.queue).await?;
        let (result, records) = self.pull_records(pull).await?;
        let messages = decode_wanted(pull.queue, pull.subscription, &records)?;
        Ok(PullResult { messages, ..result })
    }

    /// The result without its messages, and their records.
    pub(crate) async fn pull_records(&self, pull: &Pull<'_>) -> Result<(PullResult, Bytes)> {
        // With the filter in the request a broker can serve before it has seen a heartbeat, as a new
        // leader must.
        let mut sys_flag = pull_sys_flag::SUBSCRIPTION;
        if pull.hold.is_some() {
            sys_flag |= pull_sys_flag::SUSPEND;
        }
        let hold = pull.hold.unwrap_or_default();
        let header = PullMessageRequestHeader {
            consumer_group: pull.group.to_owned(),
            topic: pull.queue.topic.clone(),
            queue_id: pull.queue.queue_id,
            queue_offset: pull.offset,
            max_msg_nums: pull.max_messages,
            sys_flag,
            commit_offset: 0,
            suspend_timeout_millis: i64::try_from(hold.as_millis()).unwrap_or(i64::MAX),
            subscription: Some(pull.subscription.expression.clone()),
            sub_version: pull.subscription.version,
            expression_type: Some(pull.subscription.expression_type.clone()),
            ..PullMessageRequestHeader::default()
        };
        let mut request = RemotingCommand::request(request::PULL_MESSAGE).with_header(&header);
        if pull.max_messages > STOCK_MESSAGES_MAX {
            request = request.with_field(LARGE_PULL_FIELD, "true");
        }
        let plan = Plan {
            follow_leader: pull.broker_id == 0,
            accepts: &[
                response::SUCCESS,
                response::PULL_NOT_FOUND,
                response::PULL_RETRY_IMMEDIATELY,
                response::PULL_OFFSET_MOVED,
            ],
            ..Plan::new(pull.allowed, hold + BEYOND_HOLD)
        };
        let target = target_of(pull.queue, pull.broker_id);
        let answer = self.call(target, &plan, &request).await?;
        let header: PullMessageResponseHeader = read_header(&answer.address, &answer.reply)?;
        let status = match answer.reply.code {
            response::SUCCESS => PullStatus::Found,
            response::PULL_NOT_FOUND => PullStatus::NoNewMessage,
            response::PULL_RETRY_IMMEDIATELY => PullStatus::NoMatchedMessage,
            _ => PullStatus::OffsetIllegal,
        };
        let records = match status {
            PullStatus::Found => answer.reply.body.into_bytes(),
            _ => Bytes::new(),
        };
        let result = PullResult {
            status,
            next_offset: header.next_begin_offset,
            min_offset: header.min_offset,
            max_offset: header.max_offset,
            suggested_broker_id: header.suggest_which_broker_id,
            messages: Vec::new(),
        };
        Ok((result, records))
    }

    async fn offset_call(
        &self,
        queue: &MessageQueue,
        code: i32,
        header: &impl Header,
    ) -> Result<i64> {
        // The route may not be known yet: a tool may ask for offsets before anything else.
        self.routes.require_queue(queue).await?;
        let request = RemotingCommand::request(code).with_header(header);
        let plan = Plan::new(OFFSET_TIMEOUT, OFFSET_ATTEMPT);
        let answer = self.call(target_of(queue, 0), &plan, &request).await?;
        // All answers with an offset have this header.
        let header: GetMaxOffsetResponseHeader = read_header(&answer.address, &answer.reply)?;
        Ok(header.offset)
    }

    /// The offset saved for the group, if there is one.
    pub(crate) async fn query_offset(
        &self,
        group: &str,
        queue: &MessageQueue,
    ) -> Result<Option<i64>> {
        let header = QueryConsumerOffsetRequestHeader {
            consumer_group: group.to_owned(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            ..QueryConsumerOffsetRequestHeader::default()
        };
        let code = request::QUERY_CONSUMER_OFFSET;
        match self.offset_call(queue, code, &header).await {
            Ok(offset) => Ok(Some(offset)),
            Err(error) if error.code() == Some(response::QUERY_NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Saves the group's offset and waits until the broker has it.
    pub(crate) async fn save_offset(
        &self,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
    ) -> Result<()> {
        let header = UpdateConsumerOffsetRequestHeader {
            consumer_group: group.to_owned(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            commit_offset: offset,
        };
        let request = RemotingCommand::request(request::UPDATE_CONSUMER_OFFSET)
            .with_header(&header)
            .with_field(IS_PROGRESS_FIELD, "true");
        let plan = Plan::new(OFFSET_TIMEOUT, OFFSET_ATTEMPT);
        self.call(target_of(queue, 0), &plan, &request).await?;
        Ok(())
    }

    pub(crate) async fn max_offset(&self, queue: &MessageQueue) -> Result<i64> {
        let header = GetMaxOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            ..GetMaxOffsetRequestHeader::default()
        };
        self.offset_call(queue, request::GET_MAX_OFFSET, &header)
            .await
    }

    pub(crate) async fn min_offset(&self, queue: &MessageQueue) -> Result<i64> {
        let header = GetMinOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
        };
        self.offset_call(queue, request::GET_MIN_OFFSET, &header)
            .await
    }

    /// Offset of the first message stored at or after `timestamp_ms`.
    pub(crate) async fn search_offset(
        &self,
        queue: &MessageQueue,
        timestamp_ms: i64,
    ) -> Result<i64> {
        let header = SearchOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            timestamp: timestamp_ms,
            ..SearchOffsetRequestHeader::default()
        };
        self.offset_call(queue, request::SEARCH_OFFSET_BY_TIMESTAMP, &header)
            .await
    }
}
