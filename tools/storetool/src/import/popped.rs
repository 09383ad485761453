//! Messages that were popped from the source and not acknowledged.
//!
//! RocketMQ moves a group's offset when a message is popped, and keeps a checkpoint in its revive
//! log. The import moves the offset back to the lowest unacknowledged message instead.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use raftmq_proto::body::from_json;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use serde::Deserialize;

use super::tables::Tables;

/// Its offset is the last checkpoint whose messages RocketMQ has copied to a retry topic.
const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// Rejects a source that may keep unacknowledged pops in its RocksDB, which is not read.
pub(super) fn check_exported(root: &Path) -> anyhow::Result<()> {
    let database = root.join("kvStore");
    anyhow::ensure!(
        !database.exists(),
        "{} may hold popped messages without an ack, which the import would skip: stop the \
         consumers, run RocketMQ's mqadmin exportPopRecord, shut the broker down, and move that \
         directory away",
        database.display()
    );
    Ok(())
}

/// A checkpoint, an ack or a batch of acks.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    #[serde(rename = "t", alias = "topic")]
    topic: String,
    #[serde(rename = "c", alias = "consumerGroup")]
    group: String,
    #[serde(rename = "q", alias = "queueId")]
    queue_id: i32,
    #[serde(rename = "so", alias = "startOffset")]
    start: i64,
    #[serde(rename = "pt", alias = "popTime")]
    pop_time: i64,
    #[serde(rename = "n")]
    count: u8,
    /// Of each message from `start`; absent if they are consecutive.
    #[serde(rename = "d")]
    distances: Vec<i64>,
    /// Bit `i`: message `i` is acknowledged.
    #[serde(rename = "bm")]
    acked_bits: i64,
    #[serde(rename = "ao", alias = "ackOffset")]
    acked: i64,
    #[serde(rename = "aol", alias = "ackOffsetList")]
    acked_list: Vec<i64>,
}

impl Entry {
    fn unacknowledged(&self) -> BTreeSet<i64> {
        let open = (0..self.count.min(32)).filter(|nth| self.acked_bits >> nth & 1 == 0);
        let distance = |nth: u8| {
            self.distances
                .get(usize::from(nth))
                .map_or_else(|| nth.into(), |it| *it)
        };
        open.map(|nth| self.start.saturating_add(distance(nth)))
            .collect()
    }
}

/// The open offsets by topic, group, queue, start offset and pop time.
#[derive(Default)]
pub(super) struct Popped(HashMap<(String, String, i32, i64, i64), BTreeSet<i64>>);

impl Popped {
    /// First pass. An entry is stored as a timer, and again in the revive log when it is due.
    pub(super) fn look(&mut self, record: &RecordRef<'_>, tables: &Tables) {
        let is_timer = record.topic() == name::TIMER_TOPIC;
        let topic = match is_timer {
            true => record.property(properties::REAL_TOPIC).unwrap_or_default(),
            false => record.topic(),
        };
        if !topic.starts_with("rmq_sys_REVIVE_LOG_") {
            return;
        }
        let Ok(entry) = from_json::<Entry>(record.body()) else {
            return;
        };
        let (group, queue_id) = (entry.group.clone(), entry.queue_id);
        let key = (
            entry.topic.clone(),
            group,
            queue_id,
            entry.start,
            entry.pop_time,
        );
        let is_revived = || {
            let offsets = tables
                .offsets
                .get(&(topic.to_owned(), REVIVE_GROUP.to_owned()));
            let done = offsets.and_then(|it| it.get(&record.queue_id()).copied());
            done.is_some_and(|done| done > 0 && record.queue_offset() <= done.cast_unsigned())
        };
        let mut open = self.0.remove(&key).unwrap_or_default();
        match record.property(properties::TAGS) {
            Some("ck") if is_timer => open = entry.unacknowledged(),
            Some("ck") if is_revived() => open.clear(),
            Some("ack") => drop(open.remove(&entry.acked)),
            Some("bAck") => open.retain(|offset| !entry.acked_list.contains(offset)),
            _ => {}
        }
        if !open.is_empty() {
            self.0.insert(key, open);
        }
    }

    /// After the first pass: moves the offsets back, and says so in the notes.
    pub(super) fn rewind(&self, tables: &mut Tables) {
        for ((topic, group, queue_id, ..), open) in &self.0 {
            let offsets = tables.offsets.entry((topic.clone(), group.clone()));
            let offset = offsets.or_default().entry(*queue_id).or_insert(i64::MAX);
            *offset = open.iter().copied().fold(*offset, i64::min);
        }
        let count: usize = self.0.values().map(BTreeSet::len).sum();
        if count > 0 {
            tables.notes.push(format!(
                "{count} popped messages are not acknowledged: their consumer groups resume at the \
                 first of them, so later messages are redelivered"
            ));
        }
    }
}
