//! `printMsgByQueue`: the messages of one queue, or how many it has of each tag.

use std::collections::BTreeMap;

use raftmq_client::{MessageQueue, PullConsumer, Subscription};
use serde_json::json;

use super::message_text::{self, Charset, visible};
use super::print_msg::{BEGIN, CHARSET, END, EXPRESSION};
use super::reading::{self, JsonArray, Period, TOOLS_GROUP};
use super::{Call, Command};

/// Most different tags that are counted. Limited, as each message may have a tag of its own.
const TAGS_MAX: usize = 100_000;

pub(super) const COMMAND: Command = command! {
    "printMsgByQueue" as "PrintMessageByQueueCommand" => run,
    "Print Message Detail by queueId.",
    "t" "topic" Required "topic name",
    "a" "brokerName" Required "broker name",
    "i" "queueId" Required "queue id",
    use CHARSET,
    use EXPRESSION,
    use BEGIN,
    use END,
    "p" "printMsg" Optional "print msg. eg: true | false(default)",
    "d" "printBody" Optional "print body. eg: true | false(default)",
    "f" "calculate" Optional "calculate by tag. eg: true | false(default)",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let topic = given.value("t").unwrap_or_default();
    let charset = Charset::named(given.value("c").unwrap_or("UTF-8"))?;
    let charset = given.truth("d").then_some(charset);
    let (prints, counts) = (given.truth("p"), given.truth("f"));
    let period = Period::given(given, "b", "e")?;
    let subscription = Subscription::tags(topic, given.value("s").unwrap_or("*"));
    let consumer = PullConsumer::within(admin.instance().clone(), TOOLS_GROUP)?;
    let broker_name = given.value("a").unwrap_or_default();
    let queue = reading::existing_queue(&consumer, topic, broker_name, given.number("i", 0)?);
    let queue: MessageQueue = queue.await?;
    // JSON is one document: the messages, or the counts if they are asked for.
    let mut json = (given.has("json") && !counts).then(JsonArray::default);

    let mut tags: BTreeMap<String, u64> = BTreeMap::new();
    let (mut offset, max) = period.offsets(&consumer, &queue).await?;
    while offset < max {
        let pulled = reading::pull(&consumer, &queue, &subscription, offset, max).await?;
        offset = pulled.next_offset;
        for message in &pulled.messages {
            if let (true, Some(tag)) = (counts, message.tag().filter(|tag| !tag.trim().is_empty()))
            {
                *tags.entry(tag.to_owned()).or_default() += 1;
            }
            match &mut json {
                Some(json) => json.push(call.out, &message_text::as_json(message))?,
                None if prints && !given.has("json") => {
                    write!(call.out, "{}", reading::message_line(message, charset))?;
                }
                None => {}
            }
        }
        if tags.len() > TAGS_MAX {
            anyhow::bail!(
                "the messages have more than {TAGS_MAX} different tags: narrow the time range \
                 with -b and -e"
            );
        }
        if reading::is_over(pulled.status) {
            break;
        }
    }
    if let Some(json) = json {
        json.end(call.out)?;
    }
    if !counts {
        return Ok(());
    }
    let tags = most_first(tags);
    let row = |(tag, count): &(String, u64)| json!({"tag": tag, "count": count});
    let line = |(tag, count): &(String, u64)| format!("Tag: {:<30} Count: {count}", visible(tag));
    call.print_lines(|| tags.iter().map(row).collect(), tags.iter().map(line))
}

/// The most frequent tag first, equal ones by name.
fn most_first(tags: BTreeMap<String, u64>) -> Vec<(String, u64)> {
    let mut rows: Vec<_> = tags.into_iter().collect();
    rows.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_tags_go_first() {
        let tags = [("a", 1), ("b", 3), ("c", 1)].map(|(tag, count)| (tag.to_owned(), count));
        let order = most_first(tags.into());
        let names: Vec<&str> = order.iter().map(|(tag, _)| tag.as_str()).collect();
        assert_eq!(names, ["b", "a", "c"]);
    }
}
