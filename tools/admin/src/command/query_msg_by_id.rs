//! `queryMsgById`: the messages with these ids, be they offset message ids or unique keys. Prints them, sends them again,
//! or has a consumer consume them.

use std::collections::BTreeSet;

use raftmq_client::local_time::now_ms;
use raftmq_client::{Admin, KeyQuery, Message, MessageExt, Producer, ProducerOptions, SendResult};
use raftmq_proto::body::{ConsumeMessageDirectlyResult, ConsumeType};
use raftmq_proto::message::id;
use serde_json::{Value, json};

use super::message_text::{self, Charset, visible};
use super::query_msg_by_key::ROUTE_CLUSTER;
use super::{Call, Command, tracks};
use crate::options::Given;

/// How far back a unique key is looked for, as in RocketMQ.
const UNIQUE_KEY_DAYS: i64 = 3;
/// Most messages of one unique key that are looked at, as in RocketMQ.
const UNIQUE_KEY_MAX: i32 = 32;

pub(crate) const COMMAND: Command = command! {
    "queryMsgById" as "QueryMsgByIdSubCommand" => run,
    "Query Message by Id.",
    "t" "topic" Required "topic name",
    "i" "msgId" Required "Message Id",
    "g" "consumerGroup" Optional "consumer group name",
    "d" "clientId" Optional "The consumer's client id",
    "s" "sendMessage" Optional "resend message",
    "u" "unitName" Optional "unit name",
    "f" "bodyFormat" Optional "print message body by the specified format",
    use ROUTE_CLUSTER,
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let topic = given.value("t").unwrap_or_default();
    let charset = given.value("f").map(Charset::named).transpose()?;
    let consumer = consumer(given)?;
    let ids = given.value("i").unwrap_or_default().split(',');
    let mut messages = Vec::new();
    for id in ids.map(str::trim).filter(|id| !id.is_empty()) {
        let message = find(call.admin, topic, id, given.value("c")).await?;
        messages.push((id, message));
    }
    if let Some((group, client_id)) = consumer {
        let mut results = Vec::new();
        for (_, message) in &messages {
            let result = consume_directly(call.admin, group, client_id, message).await?;
            call.note(result_text(&result))?;
            results.push(result);
        }
        call.json(|| json!(results))?;
        return Ok(());
    }
    if given.truth("s") {
        let options = ProducerOptions::new("ReSendMsgById");
        let producer = Producer::within(call.admin.instance().clone(), options)?;
        let mut results = Vec::new();
        for (id, message) in messages {
            if message.is_compressed {
                anyhow::bail!("the body of message {id} cannot be decompressed");
            }
            let result = producer.send(again(message)).await?;
            call.note(format!("prepare resend msg. originalMsgId={id}{result}"))?;
            results.push(result);
        }
        call.json(|| results.iter().map(sent_as_json).collect())?;
        return Ok(());
    }
    let messages: Vec<MessageExt> = messages.into_iter().map(|(_, message)| message).collect();
    if call.json(|| message_text::list_as_json(&messages))? {
        return Ok(());
    }
    for message in &messages {
        show(&mut call, message, charset).await?;
    }
    Ok(())
}

/// The message as its producer sent it: it keeps its unique key, as in RocketMQ.
fn again(stored: MessageExt) -> Message {
    Message {
        topic: stored.topic,
        flag: stored.flag,
        properties: stored.properties,
        body: stored.body,
    }
}

pub(super) fn sent_as_json(sent: &SendResult) -> Value {
    json!({
        "sendStatus": sent.status.to_string(),
        "msgId": sent.msg_id,
        "offsetMsgId": sent.offset_msg_id,
        "brokerName": sent.message_queue.broker_name,
        "queueId": sent.message_queue.queue_id,
        "queueOffset": sent.queue_offset,
    })
}

/// The consumer that shall consume the messages: group and client id, both or none.
pub(super) fn consumer(given: &Given) -> anyhow::Result<Option<(&str, &str)>> {
    match (given.value("g"), given.value("d")) {
        (Some(group), Some(client_id)) => Ok(Some((group, client_id))),
        (None, None) => Ok(None),
        _ => anyhow::bail!(
            "-g and -d must be used together: the consumer group, and the client ID of the \
             consumer that is to receive the message, which consumerConnection shows"
        ),
    }
}

/// Has a push consumer consume the message now.
pub(super) async fn consume_directly(
    admin: &Admin,
    group: &str,
    client_id: &str,
    message: &MessageExt,
) -> anyhow::Result<ConsumeMessageDirectlyResult> {
    let info = admin.consumer_running_info(group, client_id).await?;
    let kind = info.properties.get("PROP_CONSUME_TYPE").map(String::as_str);
    if kind != Some(ConsumeType::ConsumePassively.name()) {
        anyhow::bail!("this {client_id} client is not push consumer ,not support direct push");
    }
    // The member that stored the message may be gone; its group has the message all the same.
    let stored_at = message.store_host.to_string();
    let groups = admin.cluster_info().await?.broker_addr_table.into_values();
    let leader = groups
        .filter(|group| {
            group
                .broker_addrs
                .values()
                .any(|member| *member == stored_at)
        })
        .find_map(|group| group.broker_addrs.get(&0).cloned());
    let address = leader.unwrap_or(stored_at);
    let consumed = admin.consume_directly(&address, group, client_id, message);
    Ok(consumed.await?)
}

/// The result as Java prints it.
pub(super) fn result_text(result: &ConsumeMessageDirectlyResult) -> String {
    format!(
        "ConsumeMessageDirectlyResult [order={}, autoCommit={}, consumeResult={}, remark={}, spentTimeMills={}]",
        result.order,
        result.auto_commit,
        result.consume_result.name(),
        visible(result.remark.as_deref().unwrap_or("null")),
        result.spent_time_mills
    )
}

/// Finds a message by its id. An id of 32 digits may be an offset message id or a unique key: it is
/// an offset message id if there is a broker at the address in it.
async fn find(
    admin: &Admin,
    topic: &str,
    id: &str,
    cluster: Option<&str>,
) -> anyhow::Result<MessageExt> {
    if let Ok((address, offset)) = id::parse_offset_message_id(id) {
        let address = address.to_string();
        let groups = admin.cluster_info().await?.broker_addr_table.into_values();
        let known: BTreeSet<String> = groups
            .flat_map(|group| group.broker_addrs.into_values())
            .collect();
        if known.contains(&address) {
            return Ok(admin.message_at(&address, topic, offset).await?);
        }
    }
    let since = now_ms() - UNIQUE_KEY_DAYS * 24 * 3_600_000;
    let found = by_unique_key(admin, topic, id, since, cluster).await?;
    let first = found.into_iter().next();
    first.ok_or_else(|| anyhow::anyhow!("Message not found!"))
}

pub(super) async fn by_unique_key(
    admin: &Admin,
    topic: &str,
    key: &str,
    begin_ms: i64,
    cluster: Option<&str>,
) -> raftmq_client::Result<Vec<MessageExt>> {
    let query = KeyQuery {
        topic: topic.to_owned(),
        key: key.to_owned(),
        is_unique: true,
        max: UNIQUE_KEY_MAX,
        begin_ms,
        end_ms: i64::MAX,
        cluster: cluster.map(ToOwned::to_owned),
    };
    admin.messages_by_key(&query).await
}

/// Prints a message and who has consumed it.
pub(super) async fn show(
    call: &mut Call<'_>,
    message: &MessageExt,
    charset: Option<Charset>,
) -> anyhow::Result<()> {
    let body = message_text::save_body(message, 0);
    let text = message_text::with_id(message, &body, charset);
    write!(call.out, "{text}\n\n")?;
    tracks::show(call, message).await
}
