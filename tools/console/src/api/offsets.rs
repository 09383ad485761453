//! Offset resets, and their effect beforehand.

use futures::future::try_join_all;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::ConsumeStats;
use raftmq_proto::code::request;
use serde::Deserialize;
use serde_json::{Value, json};

use super::mqadmin::{self, Line};
use super::scan;
use super::topic::about;
use crate::brokers::Brokers;
use crate::http::{Failure, Result};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reset {
    name: String,
    topic: String,
    /// The group continues with the first message stored at or after this time; by default, now.
    timestamp: Option<i64>,
}

impl Reset {
    /// The preview returns the time, so that the reset skips no message that arrives after it.
    fn timestamp(&self) -> Result<i64> {
        match self.timestamp.unwrap_or_else(now_ms) {
            time @ 0.. => Ok(time),
            time => Err(Failure::invalid(format!(
                "the timestamp {time} is negative"
            ))),
        }
    }
}

pub(super) async fn preview(brokers: &Brokers, reset: Reset) -> Result<Value> {
    let timestamp = reset.timestamp()?;
    let all = scan::queues(brokers, &reset.topic, Some(timestamp), None).await?;
    let stats = about(request::GET_CONSUME_STATS, &reset.topic);
    let stats = stats.with_field("consumerGroup", &reset.name);
    let (mut rows, mut redelivered, mut skipped) = (Vec::new(), 0, 0);
    let (all, mut calls) = (all.complete()?, Vec::new());
    for (broker, _) in &all {
        calls.push(brokers.fetch::<ConsumeStats>(broker, &stats));
    }
    let stats = try_join_all(calls).await?;
    for ((broker, queues), stats) in all.into_iter().zip(stats) {
        for queue in queues {
            let mut offsets = stats.offset_table.iter();
            let found = offsets.find(|(it, _)| it.queue_id == queue.id);
            let old = found.map_or(0, |(_, it)| it.consumer_offset.max(0).cast_unsigned());
            let new = queue.unread.start;
            redelivered += old.saturating_sub(new);
            skipped += new.saturating_sub(old.max(queue.min_offset));
            rows.push(json!({
                "broker": broker.name,
                "queueId": queue.id,
                "consumerOffset": old.to_string(),
                "newOffset": new.to_string(),
            }));
        }
    }
    Ok(json!({
        "timestamp": timestamp,
        "queues": rows,
        "redelivered": redelivered,
        "skipped": skipped,
    }))
}

pub(super) async fn reset(brokers: &Brokers, reset: Reset) -> Result<Value> {
    let line = Line::new("resetOffsetByTime")
        .with("group", &reset.name)
        .with("topic", &reset.topic)
        .with("timestamp", reset.timestamp()?);
    mqadmin::run(brokers, vec![line]).await
}
