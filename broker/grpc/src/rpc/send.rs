//! SendMessage.

use std::time::Duration;

use bytes::Bytes;
use raftmq_proto::body::from_json;
use raftmq_proto::code::{request, response};
use raftmq_proto::dedup::{DUPLICATES_FIELD, Receipt};
use raftmq_proto::frame::{ExtFields, RemotingCommand};
use raftmq_proto::header::{Header as _, SendMessageRequestHeader, SendMessageResponseHeader};
use raftmq_proto::message::batch::{BatchItem, encode_batch};
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_proto::message::properties;
use raftmq_proto::reason::Reason;
use raftmq_scaling::layout::{self, Layout};
use tokio::time::{Instant, sleep, sleep_until};

use super::names;
use crate::call::Call;
use crate::cluster::{Lookup, Route};
use crate::handle::TransactionId;
use crate::limits::Lease;
use crate::message::Inbound;
use crate::status::{self, Result, malformed, ok};
use crate::transport::{Encoded, field_lengths};
use crate::v2::{Code, MessageType, SendMessageRequest, SendMessageResponse, SendResultEntry};

const MESSAGES_MAX: usize = 1024;
/// Broker groups that a send tries while it is certain that nothing was stored.
const ATTEMPTS_MAX: usize = 3;
/// Between attempts while a topic is being resized.
const RESIZE_PAUSE: Duration = Duration::from_millis(50);
/// How long a quota's rejection takes, as for remoting clients. Otherwise a flood is a busy loop.
const THROTTLE: Duration = Duration::from_secs(1);

/// The messages of one request.
struct Batch {
    topic: String,
    /// Not empty.
    messages: Vec<Inbound>,
    body: Bytes,
    _lease: Lease,
}

pub(super) async fn send(call: &Call, request: Encoded) -> Result<SendMessageResponse> {
    if field_lengths(&request.bytes).nth(MESSAGES_MAX).is_some() {
        let text = format!("a request may have at most {MESSAGES_MAX} messages");
        return Err(Code::PayloadTooLarge.because(text));
    }
    let batch = Batch::new(call, request)?;
    let (cluster, first) = (&call.front.cluster, &batch.messages[0]);
    if first.message_type == MessageType::Transaction {
        // A producer need not list its topics in its settings.
        call.check_publishing(&batch.topic)?;
        call.client()?.publishes(&batch.topic);
    }
    // An auto-created topic would be no parent of lite topics.
    let is_lite = first.message_type == MessageType::Lite;
    let (mut lookup, fresh) = match is_lite {
        true => (Lookup::Cached, Lookup::Fresh),
        false => (
            Lookup::CachedOrCreate(&call.caller),
            Lookup::FreshOrCreate(&call.caller),
        ),
    };
    let mut attempts = 0;
    // The layout in a rejection, which is newer than that of a lagging local member.
    let mut told: Option<Layout> = None;
    loop {
        let route = cluster.route(&batch.topic, lookup).await?;
        if call.front.options.checks_message_type
            && let Err(status) = batch.check_type(&route)
        {
            // The topic may just have become a parent.
            if is_lite && matches!(lookup, Lookup::Cached) {
                lookup = fresh;
                continue;
            }
            return Err(status);
        }
        // The keys of a broker group that is down have to wait for it, but other messages do not.
        if matches!(lookup, Lookup::CachedOrCreate(_))
            && first.order_key.is_none()
            && route.shares.iter().all(|it| it.is_replaceable)
        {
            Box::pin(cluster.replace(&batch.topic, &call.caller)).await?;
            lookup = fresh;
            continue;
        }
        let key = routing_key(first, &route);
        let current = told.as_ref().or(route.layout.as_ref());
        let selected = match first.order_key.as_deref().zip(current) {
            Some((key, layout)) => route.select_in(layout, key),
            None => Some(route.select(key)?),
        };
        let Some((share, queue_id)) = selected else {
            if !pause(call).await {
                let text = "the broker group of this message group or lite topic is not registered";
                return Err(Code::InternalServerError.because(text));
            }
            lookup = Lookup::Fresh;
            continue;
        };
        let mut request = batch.request(queue_id);
        if first.order_key.is_some() {
            request
                .ext_fields
                .insert_display(layout::FIELD, current.map_or(0, |it| it.number));
        }
        let began = Instant::now();
        let outcome = cluster.invoke(&share.broker, request, &call.caller, call.deadline);
        let outcome = outcome.await;
        let (is_unstored, is_route_stale) = match &outcome {
            Ok(response) if response.code == response::SUCCESS => {
                return batch.receipts(&share.broker, response);
            }
            Ok(response) if response.code == response::FLOW_CONTROL => {
                drop(batch);
                // The other half of the calls is left to other clients.
                if !call.front.limits.calls.is_half_used() {
                    Box::pin(sleep_until(call.deadline.min(began + THROTTLE))).await;
                }
                return Err(status::of_rejection(outcome?));
            }
            Ok(response) if response.ext_fields.get(layout::FIELD).is_some() => {
                told = response
                    .ext_fields
                    .get(layout::FIELD)
                    .and_then(Layout::parse);
                if !pause(call).await {
                    return batch.receipts(&share.broker, &status::check(outcome?)?);
                }
                lookup = Lookup::Fresh;
                continue;
            }
            Ok(response) => match Reason::of(response) {
                Reason::Unavailable => (true, false),
                Reason::TopicNotFound => (true, true),
                // A queue or a permission may have been removed.
                Reason::InvalidArgument | Reason::Forbidden => (true, true),
                _ => (false, false),
            },
            Err(failure) => (failure.is_unsent, false),
        };
        if outcome.is_err() || is_unstored && !is_route_stale {
            share.mark_failed();
        }
        attempts += 1;
        let has_other_group = key.is_none() && route.shares.len() > 1;
        if is_route_stale && attempts == 1 {
            lookup = fresh;
        } else if is_route_stale || !is_unstored || !has_other_group || attempts == ATTEMPTS_MAX {
            return batch.receipts(&share.broker, &status::check(outcome?)?);
        }
    }
}

/// Waits before another attempt. False if its response might come too late.
async fn pause(call: &Call) -> bool {
    Box::pin(sleep(RESIZE_PAUSE)).await;
    Instant::now() + 5 * RESIZE_PAUSE < call.deadline
}

/// What ties a message to one queue. A broker group recognizes only its own duplicates, so each
/// attempt has to reach the same one.
fn routing_key<'a>(message: &'a Inbound, route: &Route) -> Option<&'a str> {
    let identity = || {
        let key = properties::get(&message.properties, properties::DEDUP_KEY);
        key.filter(|it| !it.trim().is_empty())
            .unwrap_or(&message.id)
    };
    let is_spread = route.shares.len() > 1 || !route.has_all_groups();
    let key = message.order_key.as_deref();
    key.or_else(|| (route.deduplicates && is_spread).then(identity))
}

impl Batch {
    fn new(call: &Call, request: Encoded) -> Result<Self> {
        let (limits, encoded) = (&call.front.limits, request.bytes.len());
        let (SendMessageRequest { messages }, mut lease) = request.decode(limits)?;
        let first = messages.first();
        let first = first.ok_or_else(|| Code::MessageCorrupted.because("no message to send"))?;
        let topic = names::topic(&first.topic)?.to_owned();
        if messages.iter().any(|message| message.topic != first.topic) {
            return Err(Code::MessageCorrupted.because("the messages have different topics"));
        }
        let (max, mut bytes) = (call.front.cluster.body_max(), 0);
        let mut valid = Vec::with_capacity(messages.len());
        for message in messages {
            let message = Inbound::new(message, &topic, call.caller.session.peer(), max)?;
            bytes += message.body.len();
            if bytes > max {
                let text = format!("the total size of the bodies exceeds maxMessageSize = {max}");
                return Err(Code::MessageBodyTooLarge.because(text));
            }
            valid.push(message);
        }
        // The request to the broker group copies the properties, and a batch also the bodies.
        let held = valid.iter().map(|it| it.bytes() + it.properties.len());
        let copied = if valid.len() > 1 { bytes } else { 0 };
        limits.resize_request(&mut lease, encoded + held.sum::<usize>() + copied)?;
        let body = match &*valid {
            [single] => single.body.clone(),
            several => batch_body(several)?,
        };
        Ok(Self {
            topic,
            messages: valid,
            body,
            _lease: lease,
        })
    }

    fn check_type(&self, route: &Route) -> Result<()> {
        let Some(expected) = route.message_type else {
            // Any other type works without the attribute.
            return match self.messages[0].message_type {
                MessageType::Lite => Err(Code::MessagePropertyConflictWithType.because(format!(
                    "the message has a lite topic, but topic {} lacks message.type=LITE",
                    self.topic
                ))),
                _ => Ok(()),
            };
        };
        match self.messages.iter().find(|it| it.message_type != expected) {
            Some(other) => Err(Code::MessagePropertyConflictWithType.because(format!(
                "topic {} has message.type={}, but the message is {}",
                self.topic,
                expected.as_str_name(),
                other.message_type.as_str_name()
            ))),
            None => Ok(()),
        }
    }

    fn request(&self, queue_id: i32) -> RemotingCommand {
        let (first, is_batch) = (&self.messages[0], self.messages.len() > 1);
        // No default topic: a send must not create the topic in one broker group only.
        let header = SendMessageRequestHeader {
            producer_group: self.topic.clone(),
            topic: self.topic.clone(),
            queue_id,
            born_timestamp: first.born_ms,
            properties: (!is_batch).then(|| first.properties.clone()),
            ..SendMessageRequestHeader::default()
        };
        let mut request = RemotingCommand::request(match is_batch {
            true => request::SEND_BATCH_MESSAGE,
            false => request::SEND_MESSAGE_V2,
        });
        let text = 2 * self.topic.len() + first.properties.len() + 64;
        request.ext_fields = ExtFields::with_capacity(12, text);
        header.encode_v2(&mut request.ext_fields);
        request.with_body(self.body.clone())
    }

    fn receipts(self, broker: &str, response: &RemotingCommand) -> Result<SendMessageResponse> {
        let stored = SendMessageResponseHeader::decode(&response.ext_fields).map_err(malformed)?;
        let mut transaction_id = String::new();
        if self.messages[0].message_type == MessageType::Transaction {
            let (_, position) = parse_offset_message_id(&stored.msg_id).map_err(malformed)?;
            let id = TransactionId {
                broker,
                queue_offset: stored.queue_offset,
                position: position.cast_signed(),
            };
            transaction_id = id.sealed(&self.topic);
        }
        let copies: Vec<Receipt> = match response.ext_fields.get(DUPLICATES_FIELD) {
            Some(_) => from_json(&response.body.to_bytes()).map_err(malformed)?,
            None => Vec::new(),
        };
        let mut copies = copies.into_iter();
        let entries = (stored.queue_offset..).zip(self.messages);
        let entries = entries.map(|(offset, message)| {
            let (offset, id) =
                (copies.next()).map_or((offset, None), |it| (it.queue_offset, it.msg_id));
            SendResultEntry {
                status: Some(ok()),
                message_id: id.unwrap_or(message.id),
                transaction_id: transaction_id.clone(),
                offset,
                recall_handle: stored.recall_handle.clone().unwrap_or_default(),
            }
        });
        Ok(SendMessageResponse {
            status: Some(ok()),
            entries: entries.collect(),
        })
    }
}

fn batch_body(messages: &[Inbound]) -> Result<Bytes> {
    let differ = |pair: &[Inbound]| pair[0].order_key != pair[1].order_key;
    if messages.windows(2).any(differ) {
        let (code, key) = match messages
            .iter()
            .any(|it| it.message_type == MessageType::Lite)
        {
            true => (Code::IllegalLiteTopic, "lite topic"),
            false => (Code::IllegalMessageGroup, "message group"),
        };
        let text = format!("the messages of one request go to one queue, so they need one {key}");
        return Err(code.because(text));
    }
    let items = messages.iter().map(|message| BatchItem {
        flag: 0,
        body: &message.body,
        properties: message.properties.as_str().into(),
    });
    let body = encode_batch(&items.collect::<Vec<_>>());
    let body = body.map_err(|error| Code::BadRequest.because(error.to_string()))?;
    Ok(body.into())
}
