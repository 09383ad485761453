//! `queryMsgByUniqueKey`: the message that a producer gave this id. Prints it or has a consumer consume it.

use serde_json::json;

use super::query_msg_by_key::ROUTE_CLUSTER;
use super::{Call, Command, message_text, query_msg_by_id, tracks};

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
    let (topic, id) = (given.required("t"), given.required("i"));
    let mut messages =
        query_msg_by_id::by_unique_key(call.admin, topic, id, 0, given.value("c")).await?;
    messages.sort_by_key(|message| message.store_timestamp);
    if !given.has("a") || consumer.is_some() {
        messages.truncate(1);
    }
    if let (Some((group, client_id)), Some(message)) = (consumer, messages.first()) {
        let result = query_msg_by_id::consume_directly(call.admin, group, client_id, message);
        let result = result.await?;
        return call.print_lines(|| json!(result), [query_msg_by_id::result_text(&result)]);
    }
    if call.json(|| message_text::list_as_json(&messages))? {
        return Ok(());
    }
    for (nth, message) in messages.iter().enumerate() {
        let body = message_text::save_body(message, nth);
        write!(call.out, "{}\n\n", message_text::fields(message, &body))?;
        tracks::show(&mut call, message).await?;
    }
    Ok(())
}
