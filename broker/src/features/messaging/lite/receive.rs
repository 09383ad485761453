//! Pops and notifications of lite consumers, and the requests that use their receipts.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use raftmq_lite::{Place, Pop, Receipt, Received};
use raftmq_proto::body::LiteRenewals;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
    NotificationRequestHeader, PopLiteMessageRequestHeader, PopMessageResponseHeader,
};
use raftmq_proto::lite::{self, NAME_FIELD, OFFSET_PROPERTY, QUEUE_PROPERTY, Settings};
use raftmq_proto::message::receipt::ORDERLY;
use raftmq_proto::message::record::RecordRef;
use raftmq_remoting::weight;
use tokio::sync::oneshot;

use super::Lites;
use super::job::{How, Job, Poll, Polled, Settle};
use super::sends::check_name;
use super::subscribe::{BODY_BYTES_MAX, NAME_BYTES, check_client, with_evicted};
use crate::base::limits::check_length;
use crate::base::principal::Sender;
use crate::base::request::{Outcome, PendingRequest, Redirect, Refusal, field, header, json_body};
use crate::features::cluster::metadata_writer::tombstones;
use crate::features::messaging::pull::HOLD_MAX_MS;
use crate::features::messaging::receive::polls::{
    self, ATTEMPT_ID, Caller, POLL_OVERHEAD, attempt_hash,
};
use crate::features::messaging::receive::receipts::{invisible_time, receipt};
use crate::features::messaging::receive::{changed, replied};
use crate::features::messaging::traces::{self, Consumed};
use crate::queues::MessageCopy;

/// What a trace knows a delivery by.
fn traced(place: Place, pop_time: i64) -> raftmq_pop::Receipt {
    raftmq_pop::Receipt {
        queue: place.queue,
        offset: place.offset,
        pop_time,
        expires: false,
    }
}

impl Lites {
    /// Checks an ordinary pop. A gRPC receive does not say whether it is that of a lite consumer,
    /// and its front may have taken it for an ordinary one. It would get everyone's lite topics.
    pub(crate) fn check_ordinary(&self, pop: &RemotingCommand) -> Result<(), Refusal> {
        let state = self.cx.state();
        let (group, topic) = (field(pop, "consumerGroup"), field(pop, "topic"));
        let is_parent = state.topic(topic).is_some_and(|it| lite::is_parent(&it));
        let Some(config) = is_parent.then(|| state.group(group)).flatten() else {
            return Ok(());
        };
        if lite::bound_topic(&config).is_none() && !tombstones::was_lite_group(state, group) {
            return Ok(());
        }
        let text = format!(
            "consumer group {group} is or was a lite group, so it cannot pop all of the parent \
             topic {topic}; use a lite consumer with {}={topic}, or another group",
            lite::BIND_TOPIC
        );
        Err(Refusal::forbidden(text))
    }

    /// Handles `POP_LITE_MESSAGE` (200070), and `NOTIFICATION` (200054) for a lite consumer.
    pub(crate) fn process(self: &Arc<Self>, pending: PendingRequest, dispatch: Arc<dyn Redirect>) {
        let this = Arc::clone(self);
        polls::start(&self.subscriptions, pending, dispatch, |request, caller| {
            Box::pin(async move { this.poll(request, caller).await })
        });
    }

    async fn poll(self: &Arc<Self>, request: &RemotingCommand, caller: Caller<'_>) -> Outcome {
        if request.code == request::NOTIFICATION {
            let header: NotificationRequestHeader = header(request)?;
            let polled = self.hold(request, None, header.poll_time, caller).await;
            return polls::notified(polled.map(|it| it.is_ready));
        }
        let header: PopLiteMessageRequestHeader = header(request)?;
        let pop = Pop {
            count: polls::count(header.max_msg_num)?,
            invisible_ms: invisible_time(header.invisible_time, 1)?,
            attempt_id: attempt_hash(header.attempt_id.as_deref()),
            is_renewable: header.renew == Some(true),
            attempts_max: 0,
        };
        let polled = self
            .hold(request, Some(pop), header.poll_time, caller)
            .await?;
        let (popped, names) = (&polled.popped, (&*header.consumer_group, &*header.topic));
        let trace = |it: &Received| {
            (
                traced(it.place, popped.pop_time),
                Consumed::Delivered(it.attempts),
            )
        };
        let deliveries = popped.messages.iter().map(trace);
        (self.traces).consumed(request, caller.address, names, deliveries);
        self.respond(&header, polled)
    }

    async fn hold(
        self: &Arc<Self>,
        request: &RemotingCommand,
        pop: Option<Pop>,
        poll_ms: i64,
        Caller { arrived, user, .. }: Caller<'_>,
    ) -> Result<Polled, Refusal> {
        let [group, topic, client] =
            ["consumerGroup", "topic", "clientId"].map(|it| field(request, it));
        check_client(client)?;
        self.parent(topic)?;
        let config = self.bound(group, topic)?;
        if !config.consume_enable {
            let text = format!("subscription group no permission, {group}");
            return Err(Refusal::forbidden(text));
        }
        let attempts_max = u32::try_from(config.retry_max_times).unwrap_or(0) + 1;
        let held = Duration::from_millis(u64::try_from(poll_ms).unwrap_or(0).min(HOLD_MAX_MS));
        let (reply, outcome) = oneshot::channel();
        let poll = Poll {
            consumer: (Arc::from(group), Arc::from(client)),
            is_wildcard: Settings::of(&config).is_wildcard,
            pop: pop.map(|pop| Pop {
                attempts_max,
                ..pop
            }),
            until: arrived + held,
            arrived,
            user: user.map(Arc::from),
            turn: None,
            reply,
            _memory: self.reserve(POLL_OVERHEAD + 2 * weight(request), response::POLLING_FULL)?,
        };
        self.send(topic, Job::Poll(Box::new(poll)))?;
        replied(outcome, held.saturating_sub(arrived.elapsed())).await
    }

    /// Ends a poll that the member which forwarded it no longer waits for.
    pub(crate) fn cancel(self: &Arc<Self>, request: &RemotingCommand) {
        let consumer = [field(request, "consumerGroup"), field(request, "clientId")].map(Arc::from);
        let job = Job::Cancel(
            consumer.into(),
            attempt_hash(request.ext_fields.get(ATTEMPT_ID)),
        );
        let topic = field(request, "topic");
        // Otherwise its messages return after their invisible time.
        drop(self.parent(topic).and_then(|_| self.send(topic, job)));
    }

    fn respond(&self, request: &PopLiteMessageRequestHeader, polled: Polled) -> Outcome {
        let (popped, topic) = (polled.popped, Arc::<str>::from(&*request.topic));
        let retries = popped.messages.iter().map(|it| it.attempts - 1);
        let retries = Vec::from_iter(retries.map(|it| it.to_string()));
        let retried = popped.messages.iter().filter(|it| it.attempts > 1).count();
        self.shared.redelivered.fetch_add(retried as u64, Relaxed);
        let records = popped.messages.iter().map(|it| delivered(it, &topic));
        let records = records.collect::<Result<Vec<_>, _>>()?;
        let (code, pop_time) = if records.is_empty() {
            self.cx.stats.missed();
            let now_ms = self.cx.now_ms();
            (response::POLLING_TIMEOUT, now_ms)
        } else {
            let group = Arc::from(&*request.consumer_group);
            self.cx.stats.popped(&group, &topic, &records);
            (response::SUCCESS, popped.pop_time)
        };
        let header = PopMessageResponseHeader {
            pop_time,
            invisible_time: request.invisible_time,
            revive_qid: ORDERLY,
            order_count_info: Some(retries.join(";")),
            ..PopMessageResponseHeader::default()
        };
        Ok(with_evicted(
            polls::found(code, &header, records),
            polled.evicted,
        ))
    }

    /// Uses the receipt in a request. Returns the time of a new handle, and the `revive_qid`.
    async fn settle(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
        (handle, offset): (&str, i64),
        how: How,
    ) -> Result<(i64, i32), Refusal> {
        let [group, topic, name] =
            ["consumerGroup", "topic", NAME_FIELD].map(|it| field(request, it));
        check_name(name)?;
        let is_traced = traces::is_on(&*self.parent(topic)?, request);
        self.bound(group, topic)?;
        let (receipt, revive_qid) = receipt(request, handle, 0, offset)?;
        let (reply, outcome) = oneshot::channel();
        let job = Settle {
            group: Arc::from(group),
            receipt: Receipt {
                name: name.to_owned(),
                offset: receipt.offset,
                pop_time: receipt.pop_time,
                expires: receipt.expires,
            },
            how,
            is_traced,
            reply,
        };
        self.send(topic, Job::Settle(Box::new(job)))?;
        let settled = changed(outcome).await?;
        let consumed = match how {
            How::Ack => Some(Consumed::Acked),
            How::DeadLetter => Some(Consumed::Failed),
            // Only a push consumer's change means a failure.
            How::Change(_, false) if revive_qid == raftmq_grpc::RENEWED => Some(Consumed::Failed),
            How::Change(..) => None,
        };
        let event = (settled.place.map(|it| traced(it, receipt.pop_time))).zip(consumed);
        self.traces
            .consumed(request, by.address, (group, topic), event);
        Ok((settled.pop_time, revive_qid))
    }

    /// Handles `ACK_MESSAGE` (200051) for a lite topic.
    pub(crate) async fn ack(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Outcome {
        let header: AckMessageRequestHeader = header(request)?;
        let how = match header.dead_letter {
            Some(true) => How::DeadLetter,
            _ => How::Ack,
        };
        self.settle(request, by, (&header.extra_info, header.offset), how)
            .await?;
        Ok(RemotingCommand::success())
    }

    /// Handles `CHANGE_MESSAGE_INVISIBLETIME` (200053) for a lite topic.
    pub(crate) async fn change(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Result<ChangeInvisibleTimeResponseHeader, Refusal> {
        let header: ChangeInvisibleTimeRequestHeader = header(request)?;
        let how = How::Change(invisible_time(header.invisible_time, 0)?, header.suspend);
        let handle = (&*header.extra_info, header.offset);
        let (pop_time, revive_qid) = self.settle(request, by, handle, how).await?;
        Ok(ChangeInvisibleTimeResponseHeader {
            pop_time,
            invisible_time: header.invisible_time,
            revive_qid,
        })
    }

    /// Handles `RAFT_LITE_RENEW` (41035). A handle that is not current any more needs no renewal.
    pub(crate) fn renew(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        const RECEIPTS_MAX: usize = 1024;
        let (group, topic) = (field(request, "consumerGroup"), field(request, "topic"));
        self.parent(topic)?;
        self.bound(group, topic)?;
        check_length("the body", request.body.len(), BODY_BYTES_MAX)?;
        let all = json_body::<LiteRenewals>(request, "receipts")?.receipts;
        if all.len() > RECEIPTS_MAX {
            let text = format!(
                "{} receipts are not allowed: at most {RECEIPTS_MAX}",
                all.len()
            );
            return Err(Refusal::invalid(text));
        }
        all.iter().try_for_each(|(name, ..)| check_name(name))?;
        let memory = self.reserve(NAME_BYTES * all.len(), response::SYSTEM_BUSY)?;
        let receipts = all.into_iter().map(|(name, offset, pop_time)| Receipt {
            name,
            offset,
            pop_time,
            expires: true,
        });
        self.send(
            topic,
            Job::Renew(Arc::from(group), receipts.collect(), memory),
        )?;
        Ok(RemotingCommand::success())
    }
}

/// The record as the consumer gets it: with its attempts, and its offset in the lite topic.
fn delivered(message: &Received, topic: &Arc<str>) -> Result<Bytes, Refusal> {
    let stored = RecordRef::parse(&message.record)?;
    let mut copy = MessageCopy::new(stored, Arc::clone(topic), message.place.queue);
    copy.annotate(QUEUE_PROPERTY, lite::queue_name(topic, &message.name));
    copy.annotate(OFFSET_PROPERTY, message.offset);
    polls::delivery(stored, copy, message.offset, message.attempts)
}
