//! Replies to producers that have sent a request and wait for its reply (request codes 324, 325 and
//! 326). RocketMQ: `ReplyMessageProcessor`.
//!
//! ```text
//! reply ─▶ any member ─┬▶ the client that asked is connected here ─▶ 326 to it
//!                      ├▶ or else to another member ─▶ 326 to that member, which passes it on
//!                      └▶ stored, by the leader, if `storeReplyMessageEnable`
//! ```
//!
//! The reply reaches the waiting client even while there is no leader. Whether the reply could be stored does
//! not decide whether its sender is answered with success.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::code::request::{
    PUSH_REPLY_MESSAGE_TO_CLIENT, SEND_MESSAGE, SEND_MESSAGE_V2, SEND_REPLY_MESSAGE,
};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    Header, ReplyMessageRequestHeader, SendMessageRequestHeader, SendMessageResponseHeader,
};
use raftmq_proto::message::properties::{self, PropertiesBuilder};
use raftmq_remoting::log_limited;
use tokio::sync::oneshot;

use crate::base::principal::{Principal, Sender};
use crate::base::request::{Outcome, PendingRequest, Refusal, header};
use crate::dispatch::Dispatch;
use crate::features::cluster::peers::Peers;
use crate::features::messaging::quota::charge_to;
use crate::features::messaging::send::checks::{self, Placement};

/// How long the waiting client may take to acknowledge the reply. The client that sends the reply waits 3 s.
const PUSH_WITHIN: Duration = Duration::from_secs(2);
/// How long storing the reply may take.
const STORE_WITHIN: Duration = Duration::from_millis(2500);

/// Handles requests 324 and 325, on any member.
pub(crate) fn reply(dispatch: &Arc<Dispatch>, pending: PendingRequest) {
    let owned = Arc::clone(dispatch);
    dispatch.cx.runtime.spawn(async move {
        let sender = Sender {
            principal: &pending.principal,
            address: pending.client(),
        };
        let outcome = answer(&owned, &pending.request, sender).await;
        let answer = outcome.unwrap_or_else(Refusal::into_response);
        pending.answer(owned.sends.attach_trace(answer));
    });
}

async fn answer(
    dispatch: &Arc<Dispatch>,
    request: &RemotingCommand,
    sender: Sender<'_>,
) -> Outcome {
    let header = SendMessageRequestHeader::decode_for_code(request.code, &request.ext_fields)?;
    let sends = &dispatch.sends;
    let moment = sends.context(request);
    let place = checks::place(&sends.rules, &sends.lookup, &header, moment)?;
    let queue_id = match place {
        Placement::At(place) => place.queue_id,
        Placement::After(_) => header.queue_id.max(0),
    };
    let (pushed, stored) = tokio::join!(
        push(dispatch, request, sender.address, &header, moment.now_ms),
        store(dispatch, request, sender)
    );
    pushed?;
    // Without a stored message there is no id, and clients want one.
    let nowhere = || SendMessageResponseHeader {
        msg_id: "0".to_owned(),
        queue_id,
        ..SendMessageResponseHeader::default()
    };
    let header = SendMessageResponseHeader {
        transaction_id: None,
        ..stored.unwrap_or_else(nowhere)
    };
    Ok(RemotingCommand::success().with_header(&header))
}

/// Delivers the reply to the client that its properties name, through whichever member has the client's connection.
async fn push(
    dispatch: &Dispatch,
    request: &RemotingCommand,
    client: SocketAddr,
    header: &SendMessageRequestHeader,
    now_ms: i64,
) -> Result<(), Refusal> {
    let given = header.properties.as_deref().unwrap_or_default();
    let Some(client_id) = properties::get(given, properties::REPLY_TO_CLIENT) else {
        return Err(Refusal::error(format!(
            "reply message properties[{}] is null",
            properties::REPLY_TO_CLIENT
        )));
    };
    let mut with_time = PropertiesBuilder::from_encoded(given);
    with_time.set(properties::PUSH_REPLY_TIME, &now_ms.to_string());
    {
        let send = dispatch.sends.rules.send.get();
        with_time.set(properties::MSG_REGION, &send.region);
        with_time.set(properties::TRACE_ON, &send.trace_on.to_string());
    }
    let header = ReplyMessageRequestHeader {
        producer_group: header.producer_group.clone(),
        topic: header.topic.clone(),
        default_topic: header.default_topic.clone(),
        default_topic_queue_nums: header.default_topic_queue_nums,
        queue_id: header.queue_id,
        sys_flag: header.sys_flag,
        born_timestamp: header.born_timestamp,
        flag: header.flag,
        properties: Some(with_time.finish()),
        reconsume_times: header.reconsume_times,
        unit_mode: header.unit_mode.unwrap_or_default(),
        born_host: client.to_string(),
        store_host: dispatch.cx.addresses.leader().to_string(),
        store_timestamp: now_ms,
    };
    let message = RemotingCommand::request(PUSH_REPLY_MESSAGE_TO_CLIENT)
        .with_header(&header)
        .with_body(request.body.to_bytes());
    let not_here = match push_here(dispatch, client_id, &message).await {
        Ok(()) => return Ok(()),
        Err(refusal) => refusal,
    };
    if Peers(&dispatch.cx.group).relay_reply(&message).await
        || dispatch.adoption.reply(request).await
    {
        return Ok(());
    }
    tracing::info!(
        client_id,
        remark = not_here.remark,
        "cannot deliver a reply message to the requester through any member"
    );
    Err(not_here)
}

/// Delivers the reply to a client that is connected to this member.
async fn push_here(
    dispatch: &Dispatch,
    client_id: &str,
    message: &RemotingCommand,
) -> Result<(), Refusal> {
    let connections = dispatch.clients.registry().ids.connections(client_id);
    if connections.is_empty() {
        return Err(Refusal::error(format!(
            "push reply message fail, channel of <{client_id}> not found."
        )));
    }
    for connection in connections {
        match connection.request(message.clone(), PUSH_WITHIN).await {
            Ok(answer) if answer.code == response::SUCCESS => return Ok(()),
            Ok(answer) => {
                tracing::info!(
                    client_id,
                    remark = answer.remark,
                    "the requester rejected a reply message"
                );
            }
            Err(error) => {
                tracing::debug!(client_id, %error, "cannot push a reply message to the requester")
            }
        }
    }
    Err(Refusal::error(format!(
        "push reply message to {client_id}fail."
    )))
}

/// Handles request 326 from another member: a reply for a client that may be connected here.
pub(crate) async fn pass_on(dispatch: &Dispatch, request: &RemotingCommand) -> Outcome {
    let header: ReplyMessageRequestHeader = header(request)?;
    let given = header.properties.as_deref().unwrap_or_default();
    let client_id = properties::get(given, properties::REPLY_TO_CLIENT).unwrap_or_default();
    let mut message = RemotingCommand::request(PUSH_REPLY_MESSAGE_TO_CLIENT);
    header.encode(&mut message.ext_fields);
    message.body = request.body.clone();
    push_here(dispatch, client_id, &message).await?;
    Ok(RemotingCommand::success())
}

/// Has the leader store the reply like any message that is sent to its topic. `None` if the reply
/// is not stored. The reply has passed its check, and its sender needs no permission for a send.
/// It counts toward its sender's quota.
async fn store(
    dispatch: &Arc<Dispatch>,
    request: &RemotingCommand,
    sender: Sender<'_>,
) -> Option<SendMessageResponseHeader> {
    let settings = &dispatch.admin.settings;
    let setting = settings.at_start.get("storeReplyMessageEnable");
    if setting.is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
        return None;
    }
    let (mut message, client) = (request.clone(), sender.address);
    charge_to(&mut message, sender.principal.user());
    message.code = match message.code {
        SEND_REPLY_MESSAGE => SEND_MESSAGE,
        _ => SEND_MESSAGE_V2,
    };
    let group = &dispatch.cx.group;
    let answer = if group.serves() {
        let (tell, told) = oneshot::channel();
        let done = Box::new(move |answer| drop(tell.send(answer)));
        let pending = PendingRequest::from_peer(message, client, Principal::Member, done);
        dispatch.handle(pending);
        let told = tokio::time::timeout(STORE_WITHIN, told).await;
        told.ok().and_then(Result::ok)
    } else {
        group.forward(message, client, STORE_WITHIN).await.ok()
    };
    let stored = answer
        .as_ref()
        .filter(|answer| answer.code == response::SUCCESS);
    if stored.is_none() {
        let remark = answer.as_ref().and_then(|answer| answer.remark.as_deref());
        log_limited!(info, remark, "cannot store a reply message");
    }
    stored.and_then(|answer| SendMessageResponseHeader::decode(&answer.ext_fields).ok())
}
