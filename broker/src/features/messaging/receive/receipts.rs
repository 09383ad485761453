//! Receipt handles and invisible times in requests.

use raftmq_pop::{HandleError, Receipt};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::ChangeInvisibleTimeResponseHeader;
use raftmq_proto::message::receipt::ReceiptHandle;
use raftmq_proto::reason::Reason;

use crate::base::request::{Outcome, Refusal, is_from_front};

/// Longest invisible time, in ms.
const INVISIBLE_MAX: i64 = 12 * 3600 * 1000;

/// Checks an invisible time in ms against `min` and [`INVISIBLE_MAX`].
pub(crate) fn invisible_time(ms: i64, min: i64) -> Result<u32, Refusal> {
    let allowed = min..=INVISIBLE_MAX;
    let checked = u32::try_from(ms).ok().filter(|_| allowed.contains(&ms));
    checked.ok_or_else(|| {
        let text = format!("invisibleTime = {ms} is not allowed: {min} to {INVISIBLE_MAX} ms");
        Refusal::invalid(text).because(Reason::InvisibleTime)
    })
}

/// What is wrong with a receipt handle, as the end of a sentence.
pub(crate) fn handle_fault(error: HandleError) -> &'static str {
    match error {
        HandleError::Unknown => "was not issued to this group, or its offsets were reset",
        HandleError::Outdated => "is outdated: the message was delivered again",
        HandleError::Expired => "has expired: the message's invisible time is over",
        HandleError::Closed => "belongs to a message that is already acknowledged or dead-lettered",
    }
}

pub(crate) fn malformed(what: &str) -> Refusal {
    let text = format!("the receipt handle is malformed: {what}");
    Refusal::new(response::NO_MESSAGE, text)
}

/// The receipt of a request, and the `revive_qid` of its handle.
pub(crate) fn receipt(
    request: &RemotingCommand,
    handle: &str,
    queue: i32,
    offset: i64,
) -> Result<(Receipt, i32), Refusal> {
    let handle = ReceiptHandle::parse(handle);
    let handle = handle.ok_or_else(|| malformed("extraInfo needs eight fields"))?;
    let receipt = Receipt {
        queue,
        offset: u64::try_from(offset).map_err(|_negative| malformed("its offset is negative"))?,
        pop_time: handle.pop_time,
        expires: is_from_front(request),
    };
    Ok((receipt, handle.revive_qid))
}

/// The response to a change of the invisible time.
pub(crate) fn change_response(
    outcome: Result<ChangeInvisibleTimeResponseHeader, Refusal>,
) -> Outcome {
    let (response, header) = match outcome {
        Ok(header) => (RemotingCommand::success(), header),
        Err(refusal) if refusal.ask_leader => return Err(refusal),
        // Java clients decode the header of a rejection too.
        Err(refusal) => (refusal.into_response(), Default::default()),
    };
    Ok(response.with_header(&header))
}
