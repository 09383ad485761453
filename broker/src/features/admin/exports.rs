//! Exports of progress: consumer offsets (request 43), offsets of the delay levels (45), and how many timer messages wait (61).
//! RocketMQ's slaves copy these from their master.

use std::collections::BTreeMap;

use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, DataVersion, DelayOffsetSerializeWrapper, TimerMetric,
    TimerMetricsSerializeWrapper,
};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_proto::table;
use raftmq_store::State;
use raftmq_store::state::Boundary;

use super::{Admin, wire};
use crate::base::request::{Outcome, PendingRequest, Refusal, json_response};
use crate::base::runtime::spawn_blocking;
use crate::base::time::{millis, now_ms};
use crate::config::later::DelayConfig;
use crate::features::messaging::timers::due::due_of;
use crate::queues;

/// Maximum number of rows that are counted: for each one a record is read.
const TIMERS_MAX: usize = 200_000;

impl Admin {
    /// Answers `GET_ALL_CONSUMER_OFFSET` (43).
    pub(crate) fn all_consumer_offsets(&self, _: &PendingRequest) -> Outcome {
        let state = self.cx.state();
        let mut body = ConsumerOffsetSerializeWrapper {
            data_version: version(state),
            ..ConsumerOffsetSerializeWrapper::default()
        };
        for group in state.groups() {
            let group = &group.group_name;
            for (topic, queue_id, applied) in state.offsets_of_group(group) {
                let queues = body.offset_table.entry(format!("{topic}@{group}"));
                let known = self.offsets.known(group, &topic, queue_id);
                queues
                    .or_default()
                    .insert(queue_id, known.unwrap_or(applied));
            }
        }
        json_response(&body)
    }

    /// Answers `GET_TIMER_METRICS` (61).
    pub(crate) async fn timer_metrics(&self) -> Outcome {
        let state = self.cx.state().clone();
        let body = spawn_blocking(move || timers_by_topic(&state)).await??;
        json_response(&body)
    }

    /// Answers `GET_ALL_DELAY_OFFSET` (45).
    pub(crate) async fn all_delay_offsets(&self) -> Outcome {
        let (state, delays) = (self.cx.state().clone(), self.cx.config.delays.clone());
        let now_ms = self.cx.now_ms();
        let body = spawn_blocking(move || delay_offsets(&state, &delays, now_ms)).await??;
        json_response(&body)
    }
}

/// A data version that changes whenever an entry is applied.
fn version(state: &State) -> DataVersion {
    let applied = state.applied().map_or(0, |applied| applied.index);
    DataVersion {
        counter: wire(applied),
        timestamp: now_ms(),
        ..DataVersion::default()
    }
}

/// For each delay level the queue offset of the first message that may still wait to be delivered.
pub(super) fn delay_offsets(
    state: &State,
    delays: &DelayConfig,
    group_time_ms: i64,
) -> raftmq_store::Result<DelayOffsetSerializeWrapper> {
    // Messages are delivered in the order of their due times: whatever was due before the first waiting message has been
    // delivered.
    let first = state.rows(table::TIMERS, &[], 1)?;
    let first_due = first.first().and_then(|(key, _)| due_of(key));
    let done_until = first_due.unwrap_or(i64::MAX).min(group_time_ms);
    let mut body = DelayOffsetSerializeWrapper {
        data_version: version(state),
        ..DelayOffsetSerializeWrapper::default()
    };
    for (queue_id, delay) in (0..).zip(&delays.levels) {
        let sent = done_until.saturating_sub(millis(*delay));
        let offset =
            queues::offset_by_time(state, name::SCHEDULE_TOPIC, queue_id, sent, Boundary::Lower)?;
        body.offset_table.insert(queue_id + 1, wire(offset));
    }
    Ok(body)
}

/// Counts the waiting messages that have a delivery time instead of a delay level, by the topic that they go to.
fn timers_by_topic(state: &State) -> Result<TimerMetricsSerializeWrapper, Refusal> {
    let mut counts = BTreeMap::<String, TimerMetric>::new();
    let now = now_ms();
    for (seen, row) in state.scan(table::TIMERS, &[]).enumerate() {
        if seen == TIMERS_MAX {
            return Err(Refusal::busy(format!(
                "more than {TIMERS_MAX} delayed messages are pending, too many to count by topic"
            )));
        }
        let (key, _) = row?;
        // The record may be gone: the message may have been delivered since its row was read.
        let record = table::record_of(&key).and_then(|at| queues::record_at(state, at).ok());
        let record = record.as_deref().map(RecordRef::parse);
        if let Some(Ok(record)) = record
            && record.topic() == name::TIMER_TOPIC
            && let Some(topic) = record.property(properties::REAL_TOPIC)
        {
            let metric = counts.entry(topic.to_owned()).or_default();
            metric.count += 1;
            metric.time_stamp = now;
        }
    }
    Ok(TimerMetricsSerializeWrapper {
        data_version: version(state),
        timing_count: counts,
    })
}
