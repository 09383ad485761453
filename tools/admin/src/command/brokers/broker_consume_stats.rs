//! `brokerConsumeStats`: how far all consumer groups of a broker are.

use std::time::Duration;

use raftmq_client::local_time::LocalTime;
use raftmq_proto::body::ConsumeStatsList;
use raftmq_proto::units::Unit;
use serde_json::{Value, json};

use super::{Call, Command};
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
pub(super) struct Row<'a> {
    topic: &'a str,
    group: &'a str,
    broker: &'a str,
    queue_id: i32,
    broker_offset: i64,
    consumer_offset: i64,
    last_ms: i64,
}

impl Row<'_> {
    fn diff(&self) -> i64 {
        self.broker_offset.saturating_sub(self.consumer_offset)
    }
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
    rows.retain(|row| row.diff() >= level);
    if call.json(|| as_json(&rows, stats.total_diff))? {
        return Ok(());
    }
    writeln!(
        call.out,
        "{:<64}  {:<32}  {:<32}  {:<4}  {:<20}  {:<20}  {:<20}  #LastTime",
        "#Topic", "#Group", "#Broker Name", "#QID", "#Broker Offset", "#Consumer Offset", "#Diff"
    )?;
    // RocketMQ leaves out queues of which nothing was consumed.
    for row in rows.iter().filter(|row| row.last_ms > 0) {
        writeln!(
            call.out,
            "{:<64}  {:<32}  {:<32}  {:<4}  {:<20}  {:<20}  {:<20}  {}",
            front(row.topic, 64),
            row.group,
            front(row.broker, 32),
            row.queue_id,
            row.broker_offset,
            row.consumer_offset,
            row.diff(),
            LocalTime::from_epoch_ms(row.last_ms).to_seconds_text()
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
                topic: &queue.topic,
                group,
                broker: &queue.broker_name,
                queue_id: queue.queue_id,
                broker_offset: offsets.broker_offset,
                consumer_offset: offsets.consumer_offset,
                last_ms: offsets.last_timestamp,
            });
        }
    }
    rows.sort_by_key(|row| (row.group, row.topic, row.broker, row.queue_id));
    rows
}

fn as_json(rows: &[Row<'_>], total: i64) -> Value {
    let queues: Vec<Value> = rows
        .iter()
        .map(|row| {
            json!({
                "topic": row.topic,
                "consumerGroup": row.group,
                "brokerName": row.broker,
                "queueId": row.queue_id,
                "brokerOffset": row.broker_offset,
                "consumerOffset": row.consumer_offset,
                "diff": row.diff(),
                "lastTimestamp": row.last_ms,
            })
        })
        .collect();
    json!({"queues": queues, "diffTotal": total})
}
