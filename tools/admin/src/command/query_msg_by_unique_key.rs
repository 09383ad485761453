//! `queryMsgByUniqueKey`: the message that a producer gave this id. Prints it or has a consumer consume it.

use raftmq_client::{KeyQuery, MessageExt};

use super::query_msg_by_key::ROUTE_CLUSTER;
use super::{Call, Command, message_text, query_msg_by_id, tracks};

/// Most messages of one unique key that are looked at, as in RocketMQ.
const MAX: i32 = 32;

pub(crate) const COMMAND: Command = command! {
    "queryMsgByUniqueKey" as "QueryMsgByUniqueKeySubCommand" => run,
    "Query Message by Unique key.",
    "i" "msgId" Required "Message Id",
    "g" "consumerGroup" Optional "consumer group name",
    "d" "clientId" Optional "The consumer's client id",
    "t" "topic" Required "The topic of msg",
    "a" "showAll" Flag "Print all message, the limit is 32",
    use ROUTE_CLUSTER,
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let consumer = query_msg_by_id::consumer(given)?;
    let query = KeyQuery {
        topic: given.value("t").unwrap_or_default().to_owned(),
        key: given.value("i").unwrap_or_default().to_owned(),
        is_unique: true,
        max: MAX,
        begin_ms: 0,
        end_ms: i64::MAX,
        cluster: given.value("c").map(ToOwned::to_owned),
    };
    let mut messages = call.admin.messages_by_key(&query).await?;
    messages.sort_by_key(|message| message.store_timestamp);
    if !given.has("a") || consumer.is_some() {
        messages.truncate(1);
    }
    if let (Some((group, client_id)), Some(message)) = (consumer, messages.first()) {
        let result = query_msg_by_id::consume_directly(call.admin, group, client_id, message);
        let result = result.await?;
        if !call.json(|| query_msg_by_id::result_as_json(&result))? {
            writeln!(call.out, "{}", query_msg_by_id::result_text(&result))?;
        }
        return Ok(());
    }
    if call.json(|| message_text::list_as_json(&messages))? {
        return Ok(());
    }
    for (nth, message) in messages.iter().enumerate() {
        show(&mut call, message, nth).await?;
    }
    Ok(())
}

async fn show(call: &mut Call<'_>, message: &MessageExt, nth: usize) -> anyhow::Result<()> {
    let body = message_text::save_body(message, nth);
    let fields = message_text::fields(message, &body);
    write!(call.out, "{fields}\n\n")?;
    tracks::show(call, message).await
}
