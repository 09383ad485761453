//! `checkMsgSendRT`: how long sends to a topic take, one after the other.

use std::fmt::Display;
use std::time::Instant;

use raftmq_client::local_time::now_ms;
use raftmq_client::{Message, MessageQueue, Producer, ProducerOptions};
use raftmq_proto::units::Unit;
use serde_json::json;

use super::{Call, Command};

/// Most messages of one run; `benchmark` is for more.
const AMOUNT_MAX: usize = 100_000;

pub(super) const COMMAND: Command = command! {
    "checkMsgSendRT" as "CheckMsgSendRTCommand" => run,
    "Check message send response time.",
    "t" "topic" Required "topic name",
    "a" "amount" Optional "message amount | default 100",
    "s" "size" Optional "message size | default 128 Byte",
};

/// One send.
struct Attempt {
    queue: MessageQueue,
    took_ms: u128,
    failure: Option<raftmq_client::Error>,
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let topic = given.value("t").unwrap_or_default();
    let options = ProducerOptions::new(now_ms().to_string());
    let amount = given.count("a", 100, AMOUNT_MAX)?;
    let size = given.count_of("s", Unit::Bytes, 128, options.message_max)?;
    let producer = Producer::within(admin.instance().clone(), options)?;
    let queues = producer.publish_queues(topic).await?;
    if queues.is_empty() {
        anyhow::bail!("topic {topic} has no writable queue");
    }
    let message = Message::new(topic, vec![b'a'; size]);
    call.note(row("#Broker Name", "#QID", "#Send Result", "#RT"))?;
    let mut sends = Vec::with_capacity(amount);
    for queue in queues.iter().cycle().take(amount) {
        let begun = Instant::now();
        let outcome = producer.send_to(message.clone(), queue).await;
        let send = Attempt {
            queue: queue.clone(),
            took_ms: begun.elapsed().as_millis(),
            failure: outcome.err(),
        };
        let is_sent = send.failure.is_none();
        call.note(row(
            &queue.broker_name,
            queue.queue_id,
            is_sent,
            send.took_ms,
        ))?;
        sends.push(send);
    }
    let average = average(&sends);
    let as_json = || {
        let rows = sends.iter().map(|send| {
            json!({
                "brokerName": send.queue.broker_name,
                "queueId": send.queue.queue_id,
                "success": send.failure.is_none(),
                "rt": u64::try_from(send.took_ms).unwrap_or(u64::MAX),
            })
        });
        json!({"sends": Vec::from_iter(rows), "avgRt": average})
    };
    call.print(as_json, &format!("Avg RT: {average:.2}\n"))?;
    let failures: Vec<_> = sends.into_iter().filter_map(|send| send.failure).collect();
    match failures.last() {
        Some(last) => anyhow::bail!(
            "{} of {amount} sends failed, the last: {last}",
            failures.len()
        ),
        None => Ok(()),
    }
}

/// The first send, which connects, does not count unless it is the only one.
fn average(sends: &[Attempt]) -> f64 {
    let counted = match sends {
        [_, rest @ ..] if !rest.is_empty() => rest,
        all => all,
    };
    let total: u128 = counted.iter().map(|send| send.took_ms).sum();
    total as f64 / counted.len().max(1) as f64
}

/// A line of RocketMQ's tables of sends.
pub(super) fn row(
    broker: &str,
    queue: impl Display,
    result: impl Display,
    last: impl Display,
) -> String {
    format!("{broker:<32}  {queue:<4}  {result:<20}    {last}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connecting_is_no_part_of_the_average() {
        let sends = |times: &[u128]| -> Vec<Attempt> {
            let send = |took_ms: &u128| Attempt {
                queue: MessageQueue::default(),
                took_ms: *took_ms,
                failure: None,
            };
            times.iter().map(send).collect()
        };
        assert_eq!(average(&sends(&[100, 2, 3])), 2.5);
        assert_eq!(average(&sends(&[100])), 100.0);
    }
}
