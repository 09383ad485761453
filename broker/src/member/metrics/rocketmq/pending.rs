//! Gauges of pending messages by topic. Only their records name the topic, so a scrape reads a
//! bounded number of them, and the values are lower bounds beyond that.

use std::collections::BTreeMap;

use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_proto::table;
use raftmq_raft::Group;
use raftmq_server::Page;
use raftmq_store::State;

use super::{STORAGE, labels_of, largest, stored_topic};
use crate::features::messaging::timers::due::due_of;
use crate::member::metrics::member::ROWS_COUNTED;
use crate::queues;

/// A scrape reads no further record of a table after this many bytes.
const BYTES_READ: usize = 64 << 20;
/// Each series of the snapshot counts the timers that are due after the bound before its own.
const SNAPSHOT_BOUNDS_S: [i64; 8] = [5, 60, 300, 900, 3600, 14_400, 28_800, 86_400];

/// Counts a table's first rows whose messages wait under `waits_in`, by their real topic. `visit`
/// gets the key of each.
fn count_by_topic(
    state: &State,
    table: u16,
    waits_in: &str,
    mut visit: impl FnMut(&[u8]),
) -> BTreeMap<String, u64> {
    let (mut counts, mut read) = (BTreeMap::new(), 0);
    for (key, _) in state.rows(table, &[], ROWS_COUNTED).unwrap_or_default() {
        let bytes = table::record_of(&key).and_then(|at| queues::record_at(state, at).ok());
        let record = bytes.as_deref().and_then(|it| RecordRef::parse(it).ok());
        let record = record.filter(|record| record.topic() == waits_in);
        if let Some(topic) = record.and_then(|record| record.property(properties::REAL_TOPIC)) {
            *counts.entry(topic.to_owned()).or_default() += 1;
            visit(&key);
        }
        read += bytes.as_ref().map_or(0, |bytes| bytes.len());
        if read >= BYTES_READ {
            break;
        }
    }
    counts
}

pub(super) fn write_half_messages(page: &mut Page, state: &State, limit: usize) {
    let counts = count_by_topic(state, table::TRANSACTIONS, name::TRANS_HALF_TOPIC, |_| {});
    for (key, count) in largest(counts, limit) {
        let labels = labels_of(&key, |topic| vec![("topic", topic.as_str())]);
        let help = "Open transactions, counted up to 10,000.";
        page.gauge("rocketmq_half_messages", help, &labels, count);
    }
}

pub(super) fn write_timers(page: &mut Page, group: &Group, limit: usize) {
    let (state, now_ms) = (&group.store().state, group.clock().now_ms());
    let (mut overdue, mut late_ms) = (0_u64, 0_i64);
    let mut snapshot = [0_u64; SNAPSHOT_BOUNDS_S.len()];
    let counts = count_by_topic(state, table::TIMERS, name::TIMER_TOPIC, |key| {
        let left_ms = due_of(key).unwrap_or_default().saturating_sub(now_ms);
        let nth = SNAPSHOT_BOUNDS_S.partition_point(|bound| bound * 1000 <= left_ms);
        if left_ms < 0 {
            overdue += 1;
            late_ms = late_ms.max(left_ms.saturating_neg());
        } else if let Some(count) = snapshot.get_mut(nth) {
            *count += 1;
        }
    });
    for (key, count) in largest(counts, limit) {
        let labels = labels_of(&key, |topic| stored_topic(topic));
        let help = "Pending delayed messages, counted up to 10,000.";
        page.gauge("rocketmq_timing_messages", help, &labels, count);
    }
    for (bound, count) in SNAPSHOT_BOUNDS_S.iter().zip(snapshot) {
        let bound = bound.to_string();
        let labels = [STORAGE[0], STORAGE[1], ("timer_bound_s", bound.as_str())];
        let help = "Pending delayed messages, by the time until their delivery.";
        page.gauge("rocketmq_timer_message_snapshot", help, &labels, count);
    }
    metrics! { page, &STORAGE;
        gauge "rocketmq_timer_dequeue_lag" = overdue,
            "Pending delayed messages whose delivery time has passed.";
        gauge "rocketmq_timer_dequeue_latency_milliseconds" = late_ms,
            "How overdue the earliest pending delayed message is.";
    }
}
