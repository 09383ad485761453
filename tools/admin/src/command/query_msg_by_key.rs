//! `queryMsgByKey`: the messages that have a key.

use raftmq_client::{KeyQuery, MessageExt};

use super::message_text::{self, visible};
use super::{Call, Command};
use crate::options::Opt;

/// The cluster, or the topic, whose route leads to the brokers.
pub(crate) const ROUTE_CLUSTER: Opt = option! {
    "c" "cluster" Optional "Cluster name or lmq parent topic, lmq is used to find the route."
};

/// The earliest store time of the messages looked for.
pub(crate) const BEGIN: Opt = option! {
    "b" "beginTimestamp" Optional "Begin timestamp(ms). default:0, eg:1676730526212"
};

/// The latest store time of the messages looked for.
pub(crate) const END: Opt = option! {
    "e" "endTimestamp" Optional "End timestamp(ms). default:Long.MAX_VALUE, eg:1676730526212"
};

pub(crate) const COMMAND: Command = command! {
    "queryMsgByKey" as "QueryMsgByKeySubCommand" => run,
    "Query Message by Key.",
    "t" "topic" Required "Topic name",
    "k" "msgKey" Required "Message Key",
    use BEGIN,
    use END,
    "m" "maxNum" Optional "The maximum number of messages returned by the query, default:64",
    use ROUTE_CLUSTER,
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let query = KeyQuery {
        topic: given.value("t").unwrap_or_default().to_owned(),
        key: given.value("k").unwrap_or_default().to_owned(),
        is_unique: false,
        max: given.number("m", 64)?,
        begin_ms: given.time("b", 0)?,
        end_ms: given.time("e", i64::MAX)?,
        cluster: given.value("c").map(ToOwned::to_owned),
    };
    let messages = call.admin.messages_by_key(&query).await?;
    call.print(|| message_text::list_as_json(&messages), &table(&messages))
}

fn table(messages: &[MessageExt]) -> String {
    let mut text = format!("{:<50} {:>4} {:>40}\n", "#Message ID", "#QID", "#Offset");
    for message in messages {
        text.push_str(&format!(
            "{:<50} {:>4} {:>40}\n",
            visible(&message.msg_id),
            message.queue_id,
            message.queue_offset
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_rocketmq_s() {
        let text = table(&[message_text::tests::message("ABC")]);
        let expected = format!(
            "#Message ID{:39} #QID {:>40}\nABC{:47}    3 {:>40}\n",
            "", "#Offset", "", 7
        );
        assert_eq!(text, expected);
        // Producers choose the id.
        let forged = table(&[message_text::tests::message("A\nB\u{1b}[2J")]);
        assert!(forged.contains("\nA\\nB\\u{1b}[2J "), "{forged}");
    }
}
