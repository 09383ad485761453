//! Pops and notifications, from their request to their response.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftmq_pop::BATCH_MAX;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{NotificationResponseHeader, PopMessageResponseHeader};
use raftmq_proto::message::record::{self, RecordRef};
use raftmq_proto::random::random;

use crate::base::request::{Outcome, PendingRequest, Redirect, Refusal};
use crate::features::messaging::subscriptions::Subscriptions;
use crate::queues::MessageCopy;

pub(crate) const ATTEMPT_ID: &str = "attemptId";
/// Estimated memory of a long poll besides its request.
pub(crate) const POLL_OVERHEAD: usize = 3072;

#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) address: SocketAddr,
    pub(crate) arrived: Instant,
    pub(crate) user: Option<&'a str>,
}

/// Runs a poll on a task. If another member leads by its end, it goes back to `dispatch`.
pub(crate) fn start(
    subscriptions: &Arc<Subscriptions>,
    mut pending: PendingRequest,
    dispatch: Arc<dyn Redirect>,
    poll: impl for<'a> FnOnce(&'a RemotingCommand, Caller<'a>) -> BoxFuture<'a, Outcome>
    + Send
    + 'static,
) {
    add_attempt_id(&mut pending.request);
    pending.hold(|_| None);
    let rules = Arc::clone(subscriptions);
    subscriptions.clients.cx.runtime.spawn(async move {
        let caller = Caller {
            address: pending.client(),
            arrived: pending.arrived(),
            user: pending.principal.user(),
        };
        let polled = poll(&pending.request, caller);
        let outcome = rules.while_wanted(&pending, polled).await;
        match outcome {
            Some(Err(refusal)) if refusal.ask_leader => dispatch.again(pending),
            Some(outcome) => pending.finish(outcome),
            // The client has gone.
            None => {}
        }
    });
}

/// Gives a poll an ID, under which the next leader delivers the same messages if the response of
/// this one is lost.
pub(crate) fn add_attempt_id(request: &mut RemotingCommand) {
    if request.ext_fields.get(ATTEMPT_ID).is_none_or(str::is_empty) {
        request.ext_fields.insert_display(ATTEMPT_ID, random());
    }
}

/// FNV-1a, which is stored in rows. Never 0.
pub(crate) fn attempt_hash(id: Option<&str>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    id.map_or(0, |id| id.bytes().fold(0xcbf2_9ce4_8422_2325, step).max(1))
}

pub(crate) fn count(wanted: i32) -> Result<usize, Refusal> {
    let text = || format!("maxMsgNums = {wanted} is not allowed: 1 to {BATCH_MAX}");
    match usize::try_from(wanted) {
        Ok(count @ 1..=BATCH_MAX) => Ok(count),
        Ok(0) | Err(_) => Err(Refusal::invalid(text())),
        Ok(_) => Err(Refusal::invalid(format!(
            "pop message's num is greater than {BATCH_MAX}: {}",
            text()
        ))),
    }
}

/// The response to a notification, given whether a pop would find messages.
pub(crate) fn notified(is_ready: Result<bool, Refusal>) -> Outcome {
    let polling_full = matches!(&is_ready, Err(it) if it.code == response::POLLING_FULL);
    let header = NotificationResponseHeader {
        has_msg: !polling_full && is_ready?,
        polling_full,
    };
    Ok(RemotingCommand::success().with_header(&header))
}

pub(crate) fn found(
    code: i32,
    header: &PopMessageResponseHeader,
    records: Vec<Bytes>,
) -> RemotingCommand {
    let remark = match records.is_empty() {
        true => "NO_MESSAGE_IN_QUEUE",
        false => "FOUND",
    };
    let response = RemotingCommand::response(code, Some(remark.to_owned()));
    response.with_header(header).with_body(records)
}

/// The record of a copy of `stored` that a consumer gets, with its attempts and at this offset.
pub(crate) fn delivery(
    stored: RecordRef<'_>,
    mut copy: MessageCopy<'_>,
    offset: u64,
    attempts: u32,
) -> Result<Bytes, Refusal> {
    copy.reconsume_times = copy.reconsume_times.saturating_add_unsigned(attempts - 1);
    copy.half = stored.prepared_transaction_offset().cast_unsigned();
    let mut bytes = copy.messages(stored.store_host())?.records;
    record::stamp_queue_offset(&mut bytes, offset);
    record::stamp_physical_offset(&mut bytes, stored.physical_offset());
    record::stamp_store_timestamp(&mut bytes, stored.store_timestamp());
    Ok(bytes.freeze())
}
