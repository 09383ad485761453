//! Shared by the commands that print queues: reads a range of a queue, given by offsets or times, in portions, so that a topic of any
//! length takes no more memory than one portion.

use std::collections::BTreeMap;
use std::io::Write;

use raftmq_client::{MessageExt, MessageQueue, PullConsumer, PullResult, PullStatus, Subscription};
use raftmq_proto::message::properties;
use serde_json::Value;

use super::message_text::{Charset, visible};
use crate::moment;
use crate::options::Given;

/// Consumer group with which RocketMQ's tools pull.
pub(super) const TOOLS_GROUP: &str = "TOOLS_CONSUMER";
/// Most messages of one pull, as in RocketMQ.
pub(super) const PORTION: i64 = 32;

/// From when to when messages are wanted, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Period {
    pub(super) begin_ms: Option<i64>,
    pub(super) end_ms: Option<i64>,
}

impl Period {
    /// Reads the options with these names.
    pub(super) fn given(given: &Given, begin: &str, end: &str) -> anyhow::Result<Period> {
        let moment = |key: &str| {
            let text = given.value(key);
            text.map(|text| moment::of_option(key, text)).transpose()
        };
        let (begin_ms, end_ms) = (moment(begin)?, moment(end)?);
        if let (Some(from), Some(to)) = (begin_ms, end_ms)
            && from > to
        {
            anyhow::bail!(
                "Please make sure that the beginTimestamp is less than or equal to the endTimestamp"
            );
        }
        Ok(Period { begin_ms, end_ms })
    }

    /// Offset of the queue's first message of the period, and the offset after the last one.
    pub(super) async fn offsets(
        self,
        consumer: &PullConsumer,
        queue: &MessageQueue,
    ) -> raftmq_client::Result<(i64, i64)> {
        let min = match self.begin_ms {
            Some(time) => consumer.search_offset(queue, time).await?,
            None => consumer.min_offset(queue).await?,
        };
        let max = match self.end_ms {
            Some(time) => consumer.search_offset(queue, time).await?,
            None => consumer.max_offset(queue).await?,
        };
        Ok((min, max))
    }
}

/// The queue, if the topic has it.
pub(super) async fn existing_queue(
    consumer: &PullConsumer,
    topic: &str,
    broker_name: &str,
    queue_id: i32,
) -> anyhow::Result<MessageQueue> {
    let queue = MessageQueue::new(topic, broker_name, queue_id);
    let queues = consumer.queues(topic).await?;
    if !queues.contains(&queue) {
        anyhow::bail!("{}", no_such_queue(&queue, &queues));
    }
    Ok(queue)
}

/// Says that `wanted` is none of the topic's `queues`, and which there are.
pub(super) fn no_such_queue(wanted: &MessageQueue, queues: &[MessageQueue]) -> String {
    let mut last_ids: BTreeMap<&str, i32> = BTreeMap::new();
    for queue in queues {
        let last = last_ids.entry(&queue.broker_name).or_default();
        *last = queue.queue_id.max(*last);
    }
    let there = last_ids
        .iter()
        .map(|(broker, last)| format!("0 to {last} at {broker}"));
    format!(
        "topic {} has no queue {} at broker {}; its queues are {}",
        wanted.topic,
        wanted.queue_id,
        wanted.broker_name,
        there.collect::<Vec<_>>().join(", ")
    )
}

/// Pulls messages that `subscription` selects, with offsets from `offset` on and below `end`.
pub(super) async fn pull(
    consumer: &PullConsumer,
    queue: &MessageQueue,
    subscription: &Subscription,
    offset: i64,
    end: i64,
) -> raftmq_client::Result<PullResult> {
    let most = end.saturating_sub(offset).clamp(1, PORTION) as i32;
    let mut pulled = consumer.pull(queue, subscription, offset, most).await?;
    pulled.messages.retain(|message| message.queue_offset < end);
    add_bounds(&mut pulled);
    Ok(pulled)
}

/// Adds the properties that RocketMQ's client adds to each message that it pulls.
pub(crate) fn add_bounds(pulled: &mut PullResult) {
    let bounds = [
        (properties::MIN_OFFSET, pulled.min_offset),
        (properties::MAX_OFFSET, pulled.max_offset),
    ];
    for message in &mut pulled.messages {
        let bounds = bounds.map(|(name, offset)| (name.to_owned(), offset.to_string()));
        message.properties.extend(bounds);
    }
}

/// Whether a queue has nothing more to pull.
pub(super) fn is_over(status: PullStatus) -> bool {
    matches!(status, PullStatus::NoNewMessage | PullStatus::OffsetIllegal)
}

/// A queue as Java prints it.
pub(super) fn queue_text(queue: &MessageQueue) -> String {
    format!(
        "MessageQueue [topic={}, brokerName={}, queueId={}]",
        queue.topic, queue.broker_name, queue.queue_id
    )
}

/// RocketMQ's name for the outcome of a pull.
pub(super) fn status_name(status: PullStatus) -> &'static str {
    match status {
        PullStatus::Found => "FOUND",
        PullStatus::NoNewMessage => "NO_NEW_MSG",
        PullStatus::NoMatchedMessage => "NO_MATCHED_MSG",
        PullStatus::OffsetIllegal => "OFFSET_ILLEGAL",
    }
}

/// The line of a message; without a charset it leaves the body out.
pub(super) fn message_line(message: &MessageExt, charset: Option<Charset>) -> String {
    let body = match charset {
        Some(charset) => charset.decode(&message.body),
        None => "NOT PRINT BODY".to_owned(),
    };
    let line = format!("MSGID: {} {message} BODY: {body}", message.msg_id);
    format!("{}\n", visible(&line))
}

/// A JSON array that is written while its items are found.
#[derive(Debug, Default)]
pub(super) struct JsonArray {
    has_items: bool,
}

impl JsonArray {
    pub(super) fn push(&mut self, out: &mut dyn Write, item: &Value) -> std::io::Result<()> {
        let before = if self.has_items { "," } else { "[" };
        self.has_items = true;
        write!(out, "{before}\n{item:#}")
    }

    pub(super) fn end(self, out: &mut dyn Write) -> std::io::Result<()> {
        writeln!(out, "{}", if self.has_items { "\n]" } else { "[]" })
    }
}

#[cfg(test)]
mod tests {
    use super::super::message_text::tests::message;
    use super::*;

    #[test]
    fn a_message_takes_one_line_whatever_its_body() {
        let mut message = message("ABC");
        message.body = "a\nMSGID: forged\u{1b}[2J".into();
        let line = message_line(&message, Some(Charset::Utf8));
        assert!(line.starts_with("MSGID: ABC MessageExt [brokerName=b, queueId=3, "));
        assert!(
            line.ends_with(" BODY: a\\nMSGID: forged\\u{1b}[2J\n"),
            "{line}"
        );
        assert!(message_line(&message, None).ends_with(" BODY: NOT PRINT BODY\n"));
    }

    #[test]
    fn a_missing_queue_is_named_with_those_there_are() {
        let queues = [0, 1, 2].map(|id| MessageQueue::new("T", "b", id));
        assert_eq!(
            no_such_queue(&MessageQueue::new("T", "b", 7), &queues),
            "topic T has no queue 7 at broker b; its queues are 0 to 2 at b"
        );
    }

    #[test]
    fn an_array_is_json_at_any_length() {
        for length in 0..3 {
            let (mut array, mut out) = (JsonArray::default(), Vec::new());
            for item in 0..length {
                array.push(&mut out, &item.into()).unwrap();
            }
            array.end(&mut out).unwrap();
            let read: Vec<i32> = serde_json::from_slice(&out).unwrap();
            assert_eq!(read, (0..length).collect::<Vec<_>>());
        }
    }
}
