//! `consumeMessage`: the oldest messages of a topic or of one queue. No consumer's offsets change.

use std::ops::Range;

use raftmq_client::{MessageQueue, PullConsumer, PullStatus, Subscription};

use super::message_text::{self, Charset};
use super::reading::{self, JsonArray, Period, TOOLS_GROUP};
use super::{Call, Command};
use crate::options::Given;

/// Messages that are printed unless the command says how many, as in RocketMQ.
const COUNT: i64 = 128;

pub(super) const COMMAND: Command = command! {
    "consumeMessage" as "ConsumeMessageCommand" => run,
    "Consume message.",
    "t" "topic" Required "Topic name",
    "b" "brokerName" Optional "Broker name",
    "i" "queueId" Optional "Queue Id",
    "o" "offset" Optional "Queue offset",
    "g" "consumerGroup" Optional "Consumer group name",
    "s" "beginTimestamp" Optional "Begin timestamp[currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]",
    "e" "endTimestamp" Optional "End timestamp[currentTimeMillis|yyyy-MM-dd#HH:mm:ss:SSS]",
    "c" "MessageNumber" Optional "Number of message to be consumed",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let topic = given.value("t").unwrap_or_default();
    let mut left: i64 = given.number("c", COUNT)?;
    if left <= 0 {
        anyhow::bail!("Please input a positive messageNumber!");
    }
    check_order(given)?;
    let period = period(given)?;
    let group = given.value("g").unwrap_or(TOOLS_GROUP);
    let consumer = PullConsumer::within(call.admin.instance().clone(), group)?;
    let mut json = given.has("json").then(JsonArray::default);
    if given.has("i") {
        let broker_name = given.value("b").unwrap_or_default();
        let id = given.number("i", 0)?;
        let queue = reading::existing_queue(&consumer, topic, broker_name, id).await?;
        let (min, max) = period.offsets(&consumer, &queue).await?;
        let offset = given.number("o", min)?;
        if offset > max {
            let name = reading::queue_text(&queue);
            anyhow::bail!("{name} no matched msg, offset={offset}: the queue has {min} to {max}");
        }
        let min = min.max(offset);
        if max - min > left {
            // RocketMQ's text with its misspelling, as scripts may look for it.
            call.note(format!("The oldler {left} message will be provided"))?;
        }
        read(&mut call, &consumer, &queue, min..max, left, &mut json).await?;
    } else {
        let queues = consumer.queues(topic).await?;
        let of_broker = |queue: &&MessageQueue| {
            let wanted = given.value("b");
            wanted.is_none_or(|name| queue.broker_name == name)
        };
        let chosen: Vec<&MessageQueue> = queues.iter().filter(of_broker).collect();
        if chosen.is_empty() {
            let wanted = MessageQueue::new(topic, given.value("b").unwrap_or_default(), 0);
            anyhow::bail!("{}", reading::no_such_queue(&wanted, &queues));
        }
        for queue in chosen {
            if left == 0 {
                break;
            }
            let (min, max) = period.offsets(&consumer, queue).await?;
            if max - min > left {
                let id = queue.queue_id;
                call.note(format!(
                    "The older {left} message of the {id} queue will be provided"
                ))?;
            }
            left = read(&mut call, &consumer, queue, min..max, left, &mut json).await?;
        }
    }
    if let Some(json) = json {
        json.end(call.out)?;
    }
    Ok(())
}

/// Checks that a queue id comes with a broker name, and an offset with a queue id.
fn check_order(given: &Given) -> anyhow::Result<()> {
    if given.has("i") && !given.has("b") {
        anyhow::bail!("Please set the brokerName before queueId!");
    }
    if given.has("o") && !given.has("i") {
        anyhow::bail!("Please set queueId before offset!");
    }
    if given.number("o", 0_i64)? < 0 {
        anyhow::bail!("option -o is a queue offset, 0 or more");
    }
    Ok(())
}

fn period(given: &Given) -> anyhow::Result<Period> {
    let period = Period::given(given, "s", "e")?;
    let now = raftmq_client::local_time::now_ms();
    for (time, name) in [
        (period.begin_ms, "beginTimestamp"),
        (period.end_ms, "endTimestamp"),
    ] {
        if time.is_some_and(|time| time > now) {
            anyhow::bail!("Please set the {name} before now!");
        }
    }
    Ok(period)
}

/// Prints the messages at `offsets`, but no more than `left`. Returns how many are still left.
async fn read(
    call: &mut Call<'_>,
    consumer: &PullConsumer,
    queue: &MessageQueue,
    offsets: Range<i64>,
    mut left: i64,
    json: &mut Option<JsonArray>,
) -> anyhow::Result<i64> {
    let everything = Subscription::tags(queue.topic.as_str(), "*");
    let name = reading::queue_text(queue);
    let (mut offset, max) = (offsets.start, offsets.end);
    while offset < max && left > 0 {
        let end = max.min(offset.saturating_add(left));
        let pulled = reading::pull(consumer, queue, &everything, offset, end).await?;
        offset = pulled.next_offset;
        left -= i64::try_from(pulled.messages.len()).unwrap_or(i64::MAX);
        if pulled.status == PullStatus::Found {
            call.note("Consume ok")?;
        }
        for message in &pulled.messages {
            match json {
                Some(json) => json.push(call.out, &message_text::as_json(message))?,
                None => {
                    let line = reading::message_line(message, Some(Charset::Utf8));
                    write!(call.out, "{line}")?;
                }
            }
        }
        if reading::is_over(pulled.status) {
            break;
        }
    }
    if offset >= max {
        let status = reading::status_name(PullStatus::NoNewMessage);
        call.note(format!(
            "{name} print msg finished. status={status}, offset={offset}"
        ))?;
    }
    Ok(left)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options;

    fn given(words: &str) -> Given {
        let words: Vec<String> = words.split_whitespace().map(ToOwned::to_owned).collect();
        options::parse(&COMMAND.options(), &words).unwrap()
    }

    #[test]
    fn what_is_missing_is_said_in_rocketmq_s_words() {
        let refused = |words| check_order(&given(words)).unwrap_err().to_string();
        assert_eq!(
            refused("-t T -i 0"),
            "Please set the brokerName before queueId!"
        );
        assert_eq!(
            refused("-t T -b b -o 3"),
            "Please set queueId before offset!"
        );
        assert!(refused("-t T -b b -i 0 -o -3").contains("0 or more"));
        check_order(&given("-t T -b b -i 0 -o 3")).unwrap();
    }

    #[test]
    fn the_future_has_no_messages() {
        let refused = |words| period(&given(words)).unwrap_err().to_string();
        assert_eq!(
            refused("-t T -s 9999999999999"),
            "Please set the beginTimestamp before now!"
        );
        assert_eq!(
            refused("-t T -e 9999999999999"),
            "Please set the endTimestamp before now!"
        );
        assert_eq!(
            refused("-t T -s 2 -e 1"),
            "Please make sure that the beginTimestamp is less than or equal to the endTimestamp"
        );
    }
}
