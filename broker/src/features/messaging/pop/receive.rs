//! Requests that look for messages: pops, notifications, peeks and polling info.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmq_pop::rows::RETRY_QUEUES;
use raftmq_pop::{Pop, Received};
use raftmq_proto::body::{SubscriptionGroupConfig, perm};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    NotificationRequestHeader, PeekMessageRequestHeader, PollingInfoRequestHeader,
    PollingInfoResponseHeader, PopMessageRequestHeader, PopMessageResponseHeader,
};
use raftmq_proto::message::name;
use raftmq_proto::message::receipt::ORDERLY;
use raftmq_proto::message::record::RecordRef;
use raftmq_remoting::{log_limited, weight};
use tokio::sync::oneshot;

use super::Pops;
use super::job::{Filter, Job, Poll, Polled};
use crate::base::groups::is_ordered;
use crate::base::names::is_of_type;
use crate::base::request::{Outcome, PendingRequest, Redirect, Refusal, header, is_from_front};
use crate::features::messaging::pull::HOLD_MAX_MS;
use crate::features::messaging::receive::polls::{
    self, ATTEMPT_ID, Caller, POLL_OVERHEAD, attempt_hash, count, found,
};
use crate::features::messaging::receive::receipts::invisible_time;
use crate::features::messaging::receive::replied;
use crate::features::messaging::subscriptions::rules::filter_of;
use crate::features::messaging::traces::Consumed;
use crate::queues::MessageCopy;

/// RocketMQ's text for any filter that it cannot use.
const PARSE_FAILED: &str = "parse the consumer's subscription failed";
/// By how much the memory of a compiled filter is estimated to exceed its text.
const FILTER_EXPANSION: usize = 100;

impl Pops {
    /// Checks that a group may read a queue.
    async fn readable(
        &self,
        group: &str,
        topic: &str,
        queue: i32,
    ) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
        self.check_level()?;
        let rules = &self.subscriptions.rules;
        if !perm::is_readable(rules.send.get().permission) {
            return Err(Refusal::forbidden(format!(
                "the broker[{}] pop message is forbidden",
                rules.host
            )));
        }
        let config = self.cx.existing_topic(topic)?;
        if !perm::is_readable(config.perm) {
            return Err(Refusal::forbidden(format!(
                "the topic[{topic}] peeking message is forbidden"
            )));
        }
        if queue >= config.read_queue_nums {
            return Err(Refusal::invalid(format!(
                "queueId[{queue}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{}]",
                config.read_queue_nums
            )));
        }
        let known = self.subscriptions.group_for(group, topic).await?;
        if !known.consume_enable {
            return Err(Refusal::forbidden(format!(
                "subscription group no permission, {group}"
            )));
        }
        if !known.consume_message_orderly && is_of_type(&config, "FIFO") {
            log_limited!(
                warn,
                group,
                topic,
                "a consumer group pops a FIFO topic without ordering; use mqadmin alterSubGroup \
                 -o true"
            );
        }
        Ok(known)
    }

    /// Handles `POP_MESSAGE` (200050) and `NOTIFICATION` (200054).
    pub(crate) fn process(self: &Arc<Self>, pending: PendingRequest, dispatch: Arc<dyn Redirect>) {
        let this = Arc::clone(self);
        polls::start(&self.subscriptions, pending, dispatch, |request, caller| {
            Box::pin(async move { this.poll(request, caller).await })
        });
    }

    async fn poll(self: &Arc<Self>, request: &RemotingCommand, caller: Caller<'_>) -> Outcome {
        if request.code == request::NOTIFICATION {
            return self.notify(request, caller).await;
        }
        let header: PopMessageRequestHeader = header(request)?;
        let (code, polled) = match self.hold(request, &header, caller).await {
            Ok(polled) if polled.is_ready => (response::SUCCESS, polled),
            Ok(polled) => (response::POLLING_TIMEOUT, polled),
            Err(full) if full.code == response::POLLING_FULL => (full.code, Polled::default()),
            Err(refusal) => return Err(refusal),
        };
        let popped = &polled.popped;
        let deliveries = popped.messages.iter().map(|it| {
            let receipt = raftmq_pop::Receipt {
                queue: it.queue,
                offset: it.offset,
                pop_time: popped.pop_time,
                expires: false,
            };
            (receipt, Consumed::Delivered(it.attempts))
        });
        self.traces.consumed(
            request,
            caller.address,
            (&header.consumer_group, &header.topic),
            deliveries,
        );
        self.respond(code, &header, polled)
    }

    async fn notify(self: &Arc<Self>, request: &RemotingCommand, caller: Caller<'_>) -> Outcome {
        let header: NotificationRequestHeader = header(request)?;
        let as_pop = PopMessageRequestHeader {
            consumer_group: header.consumer_group,
            topic: header.topic,
            queue_id: header.queue_id,
            max_msg_nums: 1,
            invisible_time: 1,
            poll_time: header.poll_time,
            exp_type: header.exp_type,
            exp: header.exp,
            order: header.order,
            attempt_id: header.attempt_id,
            ..PopMessageRequestHeader::default()
        };
        let polled = self.hold(request, &as_pop, caller).await;
        polls::notified(polled.map(|it| it.is_ready))
    }

    async fn hold(
        self: &Arc<Self>,
        request: &RemotingCommand,
        header: &PopMessageRequestHeader,
        caller: Caller<'_>,
    ) -> Result<Polled, Refusal> {
        let (group, topic) = (&header.consumer_group, &header.topic);
        let text = header.exp.as_deref().unwrap_or_default();
        let filter = filter_of(&self.subscriptions.rules, header.exp_type.as_deref(), text);
        let (tags, expression) = filter.map_err(|refusal| Refusal {
            code: response::SUBSCRIPTION_PARSE_FAILED,
            remark: match refusal.remark.starts_with(PARSE_FAILED) {
                true => refusal.remark,
                false => format!("{PARSE_FAILED}: {}", refusal.remark),
            },
            ..refusal
        })?;
        let bytes = POLL_OVERHEAD + 2 * weight(request) + FILTER_EXPANSION * text.len();
        let room = self
            .poll_bytes
            .try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
        let _room = room.map_err(|_full| {
            let max = self.poll_bytes_max;
            let text =
                format!("long polls have reached their memory limit of {max} bytes (longPollsMax)");
            raftmq_remoting::log_limited!(warn, "{text}");
            Refusal::new(response::POLLING_FULL, text)
        })?;
        let (count, invisible_ms) = (count(header.max_msg_nums)?, header.invisible_time);
        let invisible_ms = invisible_time(invisible_ms, 1)?;
        let config = self.readable(group, topic, header.queue_id).await?;
        let is_from_front = is_from_front(request);
        let topic_config = self.cx.state().topic(topic);
        let is_ordered = topic_config.is_some_and(|it| is_ordered(&config, &it));
        let by_key = is_from_front && is_ordered && !header.order;
        let is_renewable = header.renew == Some(true);
        // The push consumers of an orderly group work through a response serially, and retry in
        // memory. A failing message would block the rest, although this topic has no order.
        let is_serial = is_renewable && config.consume_message_orderly && !is_ordered;
        let count = if is_serial { 1 } else { count };
        let held = u64::try_from(header.poll_time)
            .unwrap_or(0)
            .min(HOLD_MAX_MS);
        let until = caller.arrived + Duration::from_millis(held);
        let (reply, outcome) = oneshot::channel();
        let poll = Poll {
            pop: Pop {
                count,
                invisible_ms,
                attempt_id: attempt_hash(header.attempt_id.as_deref()),
                is_orderly: by_key || header.order,
                looks_ahead: by_key,
                is_renewable,
                attempts_max: u32::try_from(config.retry_max_times).unwrap_or(0) + 1,
                ..Pop::default()
            },
            queue_id: header.queue_id.max(-1),
            filter: Filter { tags, expression },
            is_notification: request.code == request::NOTIFICATION,
            is_from_front,
            starts_at_min: header.init_mode == 0,
            until,
            arrived: caller.arrived,
            user: caller.user.map(Arc::from),
            turn: None,
            is_new: true,
            is_cancelled: false,
            reply,
        };
        self.send(group, topic, Job::Poll(Box::new(poll)))?;
        let held = until.saturating_duration_since(Instant::now());
        replied(outcome, held).await
    }

    /// Ends a poll that the member which forwarded it no longer waits for.
    pub(crate) fn cancel(&self, request: &RemotingCommand) {
        let field = |name| request.ext_fields.get(name);
        let owners = self.owners.read();
        let names = field("consumerGroup").zip(field("topic"));
        if let Some(mailbox) = names.and_then(|(group, topic)| owners.as_ref()?.get(group, topic)) {
            // Otherwise its messages return after their invisible time.
            drop(
                mailbox
                    .jobs
                    .try_send(Job::Cancel(attempt_hash(field(ATTEMPT_ID)))),
            );
        }
    }

    fn respond(&self, code: i32, request: &PopMessageRequestHeader, polled: Polled) -> Outcome {
        let Polled { popped, rest, .. } = polled;
        let topic = Arc::<str>::from(&*request.topic);
        let kind = u8::from(name::is_retry_topic(&topic));
        let (mut starts, mut offsets, mut counts) = (Vec::new(), Vec::new(), Vec::new());
        // The header has one item per queue, although a priority topic's retries stand apart.
        let mut by_queue: Vec<_> = popped.messages.iter().collect();
        by_queue.sort_by_key(|one| popped.messages.iter().position(|it| it.queue == one.queue));
        for of_queue in by_queue.chunk_by(|a, b| a.queue == b.queue) {
            let queue = of_queue[0].queue;
            // A batch ack counts its offsets from this one.
            let start = of_queue.iter().map(|it| it.offset).min().unwrap_or(0);
            let listed: Vec<_> = of_queue.iter().map(|it| it.offset.to_string()).collect();
            starts.push(format!("{kind} {queue} {start}"));
            offsets.push(format!("{kind} {queue} {}", listed.join(",")));
            if request.order {
                for it in of_queue.iter().filter(|it| it.attempts > 1) {
                    counts.push(format!(
                        "{kind} qo{queue}%{} {}",
                        it.offset,
                        it.attempts - 1
                    ));
                }
                let least = of_queue.iter().map(|it| it.attempts - 1).min();
                counts.push(format!("{kind} {queue} {}", least.unwrap_or(0)));
            }
        }
        let retried = popped.messages.iter().filter(|it| it.attempts > 1).count();
        self.counts.redelivered.fetch_add(retried as u64, Relaxed);
        let records = popped.messages.into_iter().map(|it| delivered(it, &topic));
        let records = records.collect::<Result<Vec<_>, _>>()?;
        let stats = &self.cx.stats;
        match records.is_empty() {
            true => stats.missed(),
            false => stats.popped(&Arc::from(&*request.consumer_group), &topic, &records),
        }
        let header = PopMessageResponseHeader {
            pop_time: match records.is_empty() {
                true => self.cx.now_ms(),
                false => popped.pop_time,
            },
            invisible_time: request.invisible_time,
            revive_qid: if request.order { ORDERLY } else { 0 },
            rest_num: rest.cast_signed(),
            start_offset_info: Some(starts.join(";")),
            msg_offset_info: Some(offsets.join(";")),
            order_count_info: request.order.then(|| counts.join(";")),
        };
        Ok(found(code, &header, records))
    }

    /// Handles `PEEK_MESSAGE` (200052).
    pub(crate) async fn peek(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: PeekMessageRequestHeader = header(request)?;
        let (group, topic) = (&header.consumer_group, &header.topic);
        let (count, queue_id) = (count(header.max_msg_nums)?, header.queue_id);
        self.readable(group, topic, queue_id).await?;
        let (reply, outcome) = oneshot::channel();
        let job = Job::Peek {
            queue_id,
            count,
            reply,
        };
        self.send(group, topic, job)?;
        let (records, rest) = replied(outcome, Duration::ZERO).await?;
        let header = PopMessageResponseHeader {
            rest_num: rest.cast_signed(),
            ..PopMessageResponseHeader::default()
        };
        let code = match records.is_empty() {
            true => response::PULL_NOT_FOUND,
            false => response::SUCCESS,
        };
        Ok(found(code, &header, records))
    }

    /// Handles `POLLING_INFO` (200055).
    pub(crate) async fn polling_info(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let header: PollingInfoRequestHeader = header(request)?;
        let (group, topic) = (&header.consumer_group, &header.topic);
        let config = self.readable(group, topic, header.queue_id).await?;
        // Tools find a group's brokers by the route of its retry topic.
        let missing = self
            .subscriptions
            .clients
            .missing_for(std::iter::once(&**group));
        if is_from_front(request) && !missing.is_empty() {
            drop(self.cx.metadata.apply(missing).await);
        }
        let (reply, outcome) = oneshot::channel();
        self.send(group, topic, Job::CountPolls(header.queue_id, reply))?;
        let polls = replied(outcome, Duration::ZERO).await?;
        let response = RemotingCommand::success().with_header(&PollingInfoResponseHeader {
            polling_num: i32::try_from(polls).unwrap_or(i32::MAX),
        });
        Ok(match is_from_front(request) {
            true => response.with_body(config.to_json()),
            false => response,
        })
    }
}

/// The record as the consumer gets it: with its attempts, and in the popped topic.
fn delivered(message: Received, topic: &Arc<str>) -> Result<Bytes, Refusal> {
    if message.attempts == 1 && message.queue < RETRY_QUEUES {
        return Ok(message.record);
    }
    let stored = RecordRef::parse(&message.record)?;
    let copy = MessageCopy::new(stored, Arc::clone(topic), message.queue);
    polls::delivery(stored, copy, message.offset, message.attempts)
}
