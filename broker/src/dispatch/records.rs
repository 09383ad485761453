//! Finds the stored message that a request refers to. The topic that counts for its permission is
//! the message's, whichever one the request names.

use bytes::Bytes;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::EndTransactionRequestHeader;
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_proto::reason::Reason;

use super::Dispatch;
use crate::base::request::{Refusal, field, header};
use crate::queues;

pub(crate) type FindRecord = fn(&Dispatch, &RemotingCommand) -> Result<Bytes, Refusal>;

/// Fetches the message that a request refers to, if it is archived. The sender is authenticated by
/// now, and its permission depends on that message.
pub(super) async fn load(dispatch: &Dispatch, request: &RemotingCommand) -> Result<(), Refusal> {
    let position = match request.code {
        request::CONSUMER_SEND_MSG_BACK | request::VIEW_MESSAGE_BY_ID => {
            field(request, "offset").parse().ok()
        }
        request::CONSUME_MESSAGE_DIRECTLY => parse_offset_message_id(field(request, "msgId"))
            .ok()
            .map(|it| it.1),
        _ => None,
    };
    match position {
        Some(position) => Box::pin(dispatch.cx.history.load(position)).await,
        None => Ok(()),
    }
}

/// Only a position that a queue points to counts: bytes within a body can look like a record.
fn at(dispatch: &Dispatch, position: Option<u64>, given: &str) -> Result<Bytes, Refusal> {
    let record = position.and_then(|position| dispatch.cx.history.message_at(position));
    record.ok_or_else(|| Refusal::error(format!("can not find message by the offset, {given:.80}")))
}

pub(super) fn by_offset(dispatch: &Dispatch, request: &RemotingCommand) -> Result<Bytes, Refusal> {
    let given = field(request, "offset");
    at(dispatch, given.parse().ok(), given)
}

pub(super) fn by_id(dispatch: &Dispatch, request: &RemotingCommand) -> Result<Bytes, Refusal> {
    let given = field(request, "msgId");
    let position = parse_offset_message_id(given).ok();
    at(dispatch, position.map(|(_, position)| position), given)
}

/// A half message may have been relocated since its producer was told its position.
pub(super) fn half(dispatch: &Dispatch, request: &RemotingCommand) -> Result<Bytes, Refusal> {
    let header: EndTransactionRequestHeader = header(request)?;
    let position = u64::try_from(header.commit_log_offset).ok();
    let state = dispatch.cx.state();
    let row = position.and_then(|half| match state.open_transaction(half) {
        Ok(None) => state.given_up_transaction(half).ok()?,
        open => open.ok()?,
    });
    let record = match row.and_then(|row| queues::pending_record(state, &row).ok()) {
        Some(record) => Ok(record),
        None => at(dispatch, position, &header.commit_log_offset.to_string()),
    };
    record.map_err(|refusal| refusal.because(Reason::TransactionId))
}
