//! `brokerConsumeStats`: how far all consumer groups of a broker are.

use std::time::Duration;

use raftmq_client::local_time::LocalTime;
use raftmq_proto::body::{ConsumeStatsList, MessageQueue, OffsetWrapper};
use raftmq_proto::units::Unit;
use serde_json::{Value, json};

use super::{Call, Command};
use crate::command::consumer_progress::diff;
use crate::text::front;

pub(super) const COMMAND: Command = command! {
    "brokerConsumeStats" as "BrokerConsumeStatsSubCommad" => run,
    "Fetch broker consume stats data.",
    "b" "brokerAddr" Required "Broker address",
    "t" "timeoutMillis" Optional "request timeout Millis",
    "l" "level" Optional "threshold of print diff",
    "o" "order" Optional "order topic",
};

/// A consumer group's offset in a queue, and the queue's end.
struct Row<'a> {
    group: &'a str,
    queue: &'a MessageQueue,
    offsets: &'a OffsetWrapper,
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let timeout = Duration::from_millis(given.amount("t", Unit::Millis, 50_000_u64)?);
    let level = given.number("l", 0_i64)?;
    let only_ordered = given.boolean("o", false)?;
    let stats = call
        .admin
        .all_consume_stats(given.required("b"), only_ordered, timeout)
        .await?;
    let mut rows = rows(&stats);
    rows.retain(|row| diff(row.offsets) >= level);
    if call.json(|| as_json(&rows, stats.total_diff))? {
        return Ok(());
    }
    writeln!(
        call.out,
        "{:<64}  {:<32}  {:<32}  {:<4}  {:<20}  {:<20}  {:<20}  #LastTime",
        "#Topic", "#Group", "#Broker Name", "#QID", "#Broker Offset", "#Consumer Offset", "#Diff"
    )?;
    // RocketMQ leaves out queues of which nothing was consumed.
    for row in rows.iter().filter(|row| row.offsets.last_timestamp > 0) {
        writeln!(
            call.out,
            "{:<64}  {:<32}  {:<32}  {:<4}  {:<20}  {:<20}  {:<20}  {}",
            front(&row.queue.topic, 64),
            row.group,
            front(&row.queue.broker_name, 32),
            row.queue.queue_id,
            row.offsets.broker_offset,
            row.offsets.consumer_offset,
            diff(row.offsets),
            LocalTime::from_epoch_ms(row.offsets.last_timestamp).to_seconds_text()
        )?;
    }
    writeln!(call.out, "\nDiff Total: {}", stats.total_diff)?;
    Ok(())
}

fn rows(stats: &ConsumeStatsList) -> Vec<Row<'_>> {
    let groups = stats.consume_stats_list.iter().flatten();
    let mut rows = Vec::new();
    for (group, topics) in groups {
        for (queue, offsets) in topics.iter().flat_map(|topic| &topic.offset_table) {
            rows.push(Row {
                group,
                queue,
                offsets,
            });
        }
    }
    rows.sort_by_key(|&Row { group, queue, .. }| {
        (group, &queue.topic, &queue.broker_name, queue.queue_id)
    });
    rows
}

fn as_json(rows: &[Row<'_>], total: i64) -> Value {
    let queues: Vec<Value> = rows
        .iter()
        .map(|row| {
            json!({
                "topic": row.queue.topic,
                "consumerGroup": row.group,
                "brokerName": row.queue.broker_name,
                "queueId": row.queue.queue_id,
                "brokerOffset": row.offsets.broker_offset,
                "consumerOffset": row.offsets.consumer_offset,
                "diff": diff(row.offsets),
                "lastTimestamp": row.offsets.last_timestamp,
            })
        })
        .collect();
    json!({"queues": queues, "diffTotal": total})
}
