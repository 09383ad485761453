//! `sendMessage`: sends one message.

use std::time::Instant;

use anyhow::Context as _;
use raftmq_client::local_time::now_ms;
use raftmq_client::{Message, MessageQueue, Producer, ProducerOptions, SendResult};
use raftmq_proto::message::name;

use super::check_msg_send_rt::row;
use super::trace::{self, Sent};
use super::{Call, Command, reading};
use crate::command::query_msg_by_id::sent_as_json;
use crate::options::Given;

pub(super) const COMMAND: Command = command! {
    "sendMessage" as "SendMessageCommand" => run,
    "Send a message.",
    "t" "topic" Required "Topic name",
    "p" "body" Required "UTF-8 string format of the message body",
    "k" "key" Optional "Message keys",
    "c" "tags" Optional "Message tags",
    "b" "broker" Optional "Send message to target broker",
    "i" "qid" Optional "Send message to target queue",
    "m" "msgTraceEnable" Optional "Message Trace Enable, Default: false",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    if given.has("i") && !given.has("b") {
        anyhow::bail!("Broker name must be set if the queue is chosen!");
    }
    let message = message(given);
    let group = now_ms().to_string();
    let options = ProducerOptions::new(group.as_str());
    let producer = Producer::within(call.admin.instance().clone(), options)?;
    let target = target(&producer, given).await?;

    let (born_ms, begun) = (now_ms(), Instant::now());
    let sent = match &target {
        Some(queue) => producer.send_to(message.clone(), queue).await?,
        None => producer.send(message.clone()).await?,
    };
    let took = begun.elapsed();
    call.print(|| sent_as_json(&sent), &table(&sent))?;
    if given.truth("m") {
        let trace = trace::of_send(&Sent {
            message: &message,
            result: &sent,
            group: &group,
            born_ms,
            took,
        });
        let stored = producer.send(trace).await;
        stored.context("the message was sent, but its trace was not stored")?;
    }
    Ok(())
}

fn message(given: &Given) -> Message {
    let topic = given.value("t").unwrap_or_default();
    let body = given.value("p").unwrap_or_default();
    let mut message = Message::new(topic, body.to_owned());
    if let Some(keys) = given.value("k") {
        message = message.with_keys(keys);
    }
    if let Some(tag) = given.value("c") {
        message = message.with_tag(tag);
    }
    message
}

/// The queue to send to, if the command names a broker: the one given, or any of the broker.
async fn target(producer: &Producer, given: &Given) -> anyhow::Result<Option<MessageQueue>> {
    let Some(broker_name) = given.value("b") else {
        return Ok(None);
    };
    let topic = given.value("t").unwrap_or_default();
    name::check_topic(topic)?;
    let queues = producer.publish_queues(topic).await?;
    let wanted = MessageQueue::new(topic, broker_name, given.number("i", 0)?);
    let of_broker: Vec<&MessageQueue> = queues
        .iter()
        .filter(|queue| queue.broker_name == broker_name)
        .collect();
    let chosen = if given.has("i") {
        of_broker.into_iter().find(|queue| **queue == wanted)
    } else {
        let turn = now_ms().unsigned_abs() as usize;
        of_broker.get(turn % of_broker.len().max(1)).copied()
    };
    match chosen {
        Some(queue) => Ok(Some(queue.clone())),
        None => anyhow::bail!("{}", reading::no_such_queue(&wanted, &queues)),
    }
}

fn table(sent: &SendResult) -> String {
    let queue = &sent.message_queue;
    let (id, status) = (queue.queue_id, sent.status.to_string());
    let head = row("#Broker Name", "#QID", "#Send Result", "#MsgId");
    format!(
        "{head}\n{}\n",
        row(&queue.broker_name, id, status, &sent.msg_id)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_client::SendStatus;

    #[test]
    fn columns_are_rocketmq_s() {
        let sent = SendResult {
            status: SendStatus::SendOk,
            msg_id: "ABC".to_owned(),
            offset_msg_id: "DEF".to_owned(),
            message_queue: MessageQueue::new("T", "RaftNode00", 3),
            queue_offset: 7,
            recall_handle: None,
            attempts: 1,
        };
        assert_eq!(
            table(&sent),
            "#Broker Name                      #QID  #Send Result            #MsgId\n\
             RaftNode00                        3     SEND_OK                 ABC\n"
        );
    }
}
