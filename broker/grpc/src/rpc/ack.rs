//! AckMessage, ChangeInvisibleDuration and ForwardMessageToDeadLetterQueue.

use std::collections::BTreeMap;

use futures::future::join_all;
use raftmq_proto::code::request;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
    Header as _,
};
use raftmq_proto::lite::NAME_FIELD;
use raftmq_proto::message::receipt::ReceiptHandle;

use super::names;
use super::receive::check_invisible_time;
use crate::call::Call;
use crate::handle::{RENEWED, Receipt};
use crate::status::{Result, malformed, ok};
use crate::time::millis;
use crate::transport::Encoded;
use crate::v2::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry,
    ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse, Code,
    ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse, Status,
};

const ENTRIES_MAX: usize = 1024;
/// Estimated memory of an entry in flight: its future, and its request to the broker group.
const ENTRY_BYTES: usize = 2048;

pub(super) async fn ack(call: &Call, request: Encoded) -> Result<AckMessageResponse> {
    let limits = &call.front.limits;
    let (request, mut lease) = request.decode::<AckMessageRequest>(limits)?;
    let (topic, group) = (names::topic(&request.topic)?, names::group(&request.group)?);
    let mut entries = request.entries;
    let entries = match entries.len() {
        1 => {
            let receipt = Receipt::parse(group, topic, &entries[0].receipt_handle);
            vec![ack_entry(call, group, topic, (entries.remove(0), receipt)).await]
        }
        // Concurrent acks share a log entry.
        2..=ENTRIES_MAX => {
            let bytes = lease.amount() + entries.len() * ENTRY_BYTES;
            limits.resize_request(&mut lease, bytes)?;
            let receipts = newest_receipts(group, topic, &entries);
            let acks = entries.into_iter().zip(receipts);
            join_all(acks.map(|entry| ack_entry(call, group, topic, entry))).await
        }
        count => {
            return Err(Code::BadRequest.because(format!(
                "the request has {count} entries; 1 to {ENTRIES_MAX} are allowed"
            )));
        }
    };
    let code = |entry: &AckMessageResultEntry| entry.status.as_ref().map(|status| status.code);
    let mut status = match entries.iter().all(|entry| code(entry) == code(&entries[0])) {
        true => entries[0].status.clone(),
        false => Some(Code::MultipleResults.because("the entries have different results")),
    };
    // RocketMQ's text is the name of the code.
    if let Some(status) = status.as_mut().filter(|it| it.code() != Code::Ok) {
        status.message = format!("{}: {}", status.code().as_str_name(), status.message);
    }
    Ok(AckMessageResponse { status, entries })
}

/// Rejects a handle if the request has a newer one for the same message. After the newer one, the
/// broker would take it for a repeated ack, so the result would depend on the order.
fn newest_receipts(group: &str, topic: &str, entries: &[AckMessageEntry]) -> Vec<Result<Receipt>> {
    let message = |Receipt {
                       handle, lite_topic, ..
                   }: &Receipt| {
        (
            handle.offset,
            handle.queue_id,
            handle.retry,
            handle.broker_name.clone(),
            lite_topic.clone(),
        )
    };
    let mut receipts = Vec::from_iter(
        entries
            .iter()
            .map(|it| Receipt::parse(group, topic, &it.receipt_handle)),
    );
    let mut newest = BTreeMap::new();
    for it in receipts.iter().flatten() {
        let time = newest.entry(message(it)).or_insert(i64::MIN);
        *time = it.handle.pop_time.max(*time);
    }
    for receipt in &mut receipts {
        if receipt
            .as_ref()
            .is_ok_and(|it| it.handle.pop_time < newest[&message(it)])
        {
            *receipt = Err(Code::InvalidReceiptHandle
                .because("receipt handle is expired: the request has a newer one"));
        }
    }
    receipts
}

async fn ack_entry(
    call: &Call,
    group: &str,
    topic: &str,
    (entry, receipt): (AckMessageEntry, Result<Receipt>),
) -> AckMessageResultEntry {
    let outcome = match receipt {
        Ok(receipt) => {
            let request = ack_request(group, topic, &receipt, None);
            settle(call, topic, &receipt, request).await.err()
        }
        Err(status) => Some(status),
    };
    AckMessageResultEntry {
        message_id: entry.message_id,
        receipt_handle: entry.receipt_handle,
        status: Some(outcome.map_or_else(ok, Status::phrased)),
    }
}

pub(super) async fn forward_to_dead_letters(
    call: &Call,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<ForwardMessageToDeadLetterQueueResponse> {
    let (topic, group) = (names::topic(&request.topic)?, names::group(&request.group)?);
    let receipt = Receipt::parse(group, topic, &request.receipt_handle)?;
    let command = ack_request(group, topic, &receipt, Some(true));
    match settle(call, topic, &receipt, command).await {
        // SDKs repeat this call until it succeeds, which blocks their FIFO queue. The message of
        // an outdated handle is delivered again, or becomes a dead letter by its attempts.
        Err(status) if status.code() != Code::InvalidReceiptHandle => Err(status),
        _ => Ok(ForwardMessageToDeadLetterQueueResponse { status: Some(ok()) }),
    }
}

pub(super) async fn change_invisible_duration(
    call: &Call,
    request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse> {
    // Java's simple consumer stores the returned handle before it checks the status.
    let (status, receipt_handle) = match change(call, &request).await {
        Ok(handle) => (ok(), handle),
        Err(status) => (status.phrased(), request.receipt_handle),
    };
    Ok(ChangeInvisibleDurationResponse {
        status: Some(status),
        receipt_handle,
    })
}

async fn change(call: &Call, request: &ChangeInvisibleDurationRequest) -> Result<String> {
    let (topic, group) = (names::topic(&request.topic)?, names::group(&request.group)?);
    let invisible_ms = check_invisible_time(request.invisible_duration, 0)?;
    let receipt = Receipt::parse(group, topic, &request.receipt_handle)?;
    let suspend = request.suspend();
    let command = change_request(group, topic, &receipt, invisible_ms, suspend);
    // Go's push consumer repeats this call until it succeeds, and keeps the message in its cache.
    // So does its lite consumer, which is a push consumer without renewal.
    let is_push = receipt.handle.revive_qid == RENEWED || receipt.lite_topic.is_some();
    let never_gives_up = call.language == LanguageCode::GO && is_push;
    let response = match settle(call, topic, &receipt, command).await {
        Err(status) if never_gives_up && status.code() == Code::InvalidReceiptHandle => {
            return Ok(receipt.sealed());
        }
        outcome => outcome?,
    };
    let changed = ChangeInvisibleTimeResponseHeader::decode(&response.ext_fields);
    let changed = changed.map_err(malformed)?;
    let handle = ReceiptHandle {
        pop_time: changed.pop_time,
        invisible_time: changed.invisible_time,
        ..receipt.handle
    };
    Ok(Receipt::new(group, topic, handle, receipt.lite_topic).sealed())
}

/// Sends a request that ends the automatic renewal of a message.
async fn settle(
    call: &Call,
    topic: &str,
    receipt: &Receipt,
    request: RemotingCommand,
) -> Result<RemotingCommand> {
    let (broker, invalid) = (&receipt.handle.broker_name, Code::InvalidReceiptHandle);
    let outcome = call.relay(topic, broker, request, invalid).await;
    // Also after a failure: a client that gives up must get the message again.
    if receipt.handle.invisible_time == millis(call.front.options.renewed_invisible)
        && let Some(client) = call.front.clients.get(call)
    {
        client.renewals.lock().remove(receipt);
    }
    outcome
}

fn ack_request(
    group: &str,
    topic: &str,
    receipt: &Receipt,
    dead_letter: Option<bool>,
) -> RemotingCommand {
    let header = AckMessageRequestHeader {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id: receipt.handle.queue_id,
        extra_info: receipt.text.clone(),
        offset: receipt.handle.offset.cast_signed(),
        dead_letter,
    };
    with_lite_topic(
        RemotingCommand::request(request::ACK_MESSAGE).with_header(&header),
        receipt,
    )
}

pub(crate) fn change_request(
    group: &str,
    topic: &str,
    receipt: &Receipt,
    invisible_time: i64,
    suspend: bool,
) -> RemotingCommand {
    let header = ChangeInvisibleTimeRequestHeader {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id: receipt.handle.queue_id,
        extra_info: receipt.text.clone(),
        offset: receipt.handle.offset.cast_signed(),
        invisible_time,
        suspend,
    };
    let request = RemotingCommand::request(request::CHANGE_MESSAGE_INVISIBLETIME);
    with_lite_topic(request.with_header(&header), receipt)
}

/// The name comes from the handle: SDKs also send one for an ordinary pop of a parent, or none.
fn with_lite_topic(request: RemotingCommand, receipt: &Receipt) -> RemotingCommand {
    match &receipt.lite_topic {
        Some(name) => request.with_field(NAME_FIELD, name),
        None => request,
    }
}
