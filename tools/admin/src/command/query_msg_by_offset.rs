//! `queryMsgByOffset`: the message at an offset of a queue.

use raftmq_client::{MessageQueue, PullStatus};

use super::message_text::{self, Charset};
use super::messages::add_bounds;
use super::{Call, Command, query_msg_by_id};

pub(crate) const COMMAND: Command = command! {
    "queryMsgByOffset" as "QueryMsgByOffsetSubCommand" => run,
    "Query Message by offset.",
    "t" "topic" Required "topic name",
    "b" "brokerName" Required "Broker Name",
    "i" "queueId" Required "Queue Id",
    "o" "offset" Required "Queue Offset",
    "f" "bodyFormat" Optional "print message body by the specified format",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let charset = given.value("f").map(Charset::named).transpose()?;
    let queue = MessageQueue::new(
        given.value("t").unwrap_or_default(),
        given.value("b").unwrap_or_default(),
        given.number("i", 0)?,
    );
    let offset = given.number("o", 0)?;
    let mut pulled = call.admin.message_in_queue(&queue, offset).await?;
    anyhow::ensure!(
        pulled.status != PullStatus::NoMatchedMessage || pulled.next_offset != offset,
        "the broker is still fetching this message from its archive; repeat the command"
    );
    add_bounds(&mut pulled);
    // As in RocketMQ, nothing is printed if there is no message.
    let message = match pulled.status {
        PullStatus::Found => pulled.messages.first(),
        PullStatus::NoNewMessage | PullStatus::NoMatchedMessage | PullStatus::OffsetIllegal => None,
    };
    if call.json(|| message.map(message_text::as_json).into())? {
        return Ok(());
    }
    match message {
        Some(message) => query_msg_by_id::show(&mut call, message, charset).await,
        None => Ok(()),
    }
}
