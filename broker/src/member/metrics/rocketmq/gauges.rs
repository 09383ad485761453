//! Gauges of the store, the metadata and the consumers' progress.

use raftmq_proto::message::name;
use raftmq_raft::Group;
use raftmq_server::Page;

use super::{OVERFLOW, STORAGE, consumption};
use crate::dispatch::Dispatch;
use crate::member::metrics::lag::{Lag, largest_lags};
use crate::queues;

/// A consumer group's progress in a topic. Ages are in ms.
#[derive(Default)]
struct Progress {
    lag: u64,
    in_flight: u64,
    ready: u64,
    lag_age: Option<i64>,
    ready_age: i64,
    is_lite: bool,
}

pub(super) fn write_watermark(page: &mut Page, group: &Group) {
    let help = "Writes that wait to be proposed.";
    let (labels, waiting) = ([("processor", "send")], group.proposer_load().submissions);
    page.gauge("rocketmq_processor_watermark", help, &labels, waiting);
}

pub(super) fn write_metadata(page: &mut Page, dispatch: &Dispatch) {
    let state = dispatch.cx.state();
    let permission = dispatch.sends.rules.send.get().permission;
    let help = "brokerPermission: 4 allows reads, 2 writes, 6 both.";
    page.gauge("rocketmq_broker_permission", help, &[], permission);
    let help = "Topics, including system topics.";
    page.gauge("rocketmq_topic_number", help, &[], state.topics().len());
    let (help, groups) = ("Consumer groups, including system groups.", state.groups());
    page.gauge("rocketmq_consumer_group_number", help, &[], groups.len());
}

pub(super) fn write_storage(page: &mut Page, group: &Group) {
    let (store, marks) = (group.store(), group.watermarks());
    if let Ok(space) = store.log.space() {
        let help = "Space that is not available on the file system of this member's commit log.";
        let used = space.total.saturating_sub(space.available);
        page.gauge("rocketmq_storage_size_bytes", help, &STORAGE, used);
    }
    metrics! { page, &STORAGE;
        gauge "rocketmq_storage_flush_behind_bytes" =
            marks.log_end.saturating_sub(marks.flushed_position),
            "Bytes that this member has appended and not flushed.";
        gauge "rocketmq_storage_dispatch_behind_bytes" =
            marks.log_end.saturating_sub(store.state.applied_position()),
            "Bytes that this member has appended and not applied.";
    }
    if let Some(earliest) = queues::earliest_store_time(&store.log) {
        let name = "rocketmq_storage_message_reserve_time_milliseconds";
        let age = group.clock().now_ms().saturating_sub(earliest).max(0);
        page.gauge(name, "Age of the oldest retained message.", &STORAGE, age);
    }
}

pub(super) fn write_lag(page: &mut Page, dispatch: &Dispatch, limit: usize) {
    let mut lags = largest_lags(dispatch);
    // RocketMQ omits the retry topics of consumers that pull.
    lags.retain(|lag| !name::is_retry_topic(&lag.name.1));
    let rest = lags.split_off(lags.len().min(limit));
    for lag in &lags {
        let mut labels = consumption(&lag.name.0, &lag.name.1);
        labels.push(("is_retry", "false"));
        Progress::of(lag, dispatch).write(page, &labels);
    }
    let rest = rest.iter().map(|lag| Progress::of(lag, dispatch));
    if let Some(rest) = rest.reduce(Progress::combine) {
        rest.write(page, &[OVERFLOW]);
    }
}

impl Progress {
    fn of(lag: &Lag, dispatch: &Dispatch) -> Progress {
        let (state, (group, topic)) = (dispatch.cx.state(), &lag.name);
        let now_ms = dispatch.cx.now_ms();
        let age = |queue_id, offset| {
            let stored = queues::store_time_at(state, topic, queue_id, offset);
            stored.map_or(0, |stored| now_ms.saturating_sub(stored))
        };
        let mut progress = Progress {
            lag: lag.messages,
            lag_age: lag.age(dispatch),
            is_lite: lag.is_lite,
            ..Progress::default()
        };
        for &(queue_id, next) in &lag.behind {
            let end = state.queue_bounds(topic, queue_id).max.max(next);
            let pulled = dispatch.offsets.pulled(group, topic, queue_id);
            let pulled = pulled.and_then(|offset| u64::try_from(offset).ok());
            let pulled = pulled.unwrap_or(next).clamp(next, end);
            progress.in_flight += pulled - next;
            progress.ready += end - pulled;
            progress.ready_age = progress.ready_age.max(age(queue_id, pulled));
        }
        // POP acknowledges single messages, so the offsets overstate what is in flight.
        progress.in_flight = lag.open.unwrap_or(progress.in_flight);
        progress
    }

    fn combine(self, other: Progress) -> Progress {
        Progress {
            lag: self.lag + other.lag,
            in_flight: self.in_flight + other.in_flight,
            ready: self.ready + other.ready,
            lag_age: self.lag_age.max(other.lag_age),
            ready_age: self.ready_age.max(other.ready_age),
            is_lite: self.is_lite && other.is_lite,
        }
    }

    fn write(&self, page: &mut Page, labels: &[(&str, &str)]) {
        let help = "Messages that are not consumed.";
        page.gauge("rocketmq_consumer_lag_messages", help, labels, self.lag);
        if let Some(age) = self.lag_age {
            metrics! { page, labels;
                gauge "rocketmq_consumer_lag_latency_milliseconds" = age,
                    "Age of the oldest message that is not consumed.";
            }
        }
        if self.is_lite {
            return;
        }
        let name = "rocketmq_consumer_inflight_messages";
        let help = "Messages that were delivered and are not acknowledged.";
        page.gauge(name, help, labels, self.in_flight);
        let help = "Messages that were not delivered yet.";
        page.gauge("rocketmq_consumer_ready_messages", help, labels, self.ready);
        let name = "rocketmq_consumer_queueing_latency_milliseconds";
        let help = "Age of the oldest message that was not delivered yet.";
        page.gauge(name, help, labels, self.ready_age);
    }
}
