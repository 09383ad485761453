//! The index of deduplicated sends: for each topic, where the messages of its window are.
//!
//! Invariant: apply adds a key together with its record, and a cut persists both. So the index is
//! complete whenever a member serves as the leader, also after a restart or seeding.
//!
//! Members agree on the keys within a window. They drop expired ones at different times, so the
//! index is no part of the state's digest.

mod window;

use std::collections::HashMap;
use std::sync::Arc;

use raftmq_proto::body::TopicConfig;
use raftmq_proto::dedup::{self, Key};

use super::tables::entry;
use super::{State, rows};
pub use window::DEDUP_KEY_BYTES;
use window::Window;
pub(crate) use window::is_block;

/// More records with one fingerprint can only have been crafted, and each costs a read.
const POSITIONS_MAX: usize = 16;

/// What the index holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DedupUsage {
    /// Keys that have not expired.
    pub keys: u64,
    /// Their memory.
    pub bytes: u64,
    /// The topics whose window reaches back beyond the beginning of the log, by name.
    pub trimmed: Vec<Arc<str>>,
}

#[derive(Default)]
pub(crate) struct Index {
    topics: HashMap<Arc<str>, Window>,
    bytes: u64,
    /// The log's time, in seconds since 1970.
    second: u32,
}

type Topics = HashMap<Arc<str>, Arc<TopicConfig>>;

fn second_of(time_ms: i64) -> u32 {
    u32::try_from(time_ms.max(0) / 1000).unwrap_or(u32::MAX)
}

impl Index {
    /// To be called before a command of this time is applied.
    pub(super) fn advance(&mut self, time_ms: i64, topics: &Topics) {
        let second = second_of(time_ms);
        if std::mem::replace(&mut self.second, second) != second {
            let windows = self.topics.values_mut();
            windows.for_each(|window| window.date_back(second));
            self.expire(second, topics);
        }
    }

    pub(super) fn add(&mut self, keys: &[Key<'_>]) {
        for keys in keys.chunk_by(|a, b| a.topic == b.topic) {
            let window = entry(&mut self.topics, keys[0].topic);
            let before = window.bytes();
            let keys = keys.iter().map(|key| (key.fingerprint, key.position));
            window.add(keys, self.second);
            self.bytes += window.bytes() - before;
        }
    }

    pub(super) fn remove(&mut self, key: Key<'_>) {
        if let Some(window) = self.topics.get_mut(key.topic) {
            window.remove(key.fingerprint, key.position);
        }
    }

    pub(super) fn clear(&mut self, topic: &str) {
        if let Some(window) = self.topics.get_mut(topic) {
            self.bytes -= window.bytes();
            window.clear();
        }
    }

    fn expire(&mut self, second: u32, topics: &Topics) {
        for (topic, window) in &mut self.topics {
            match topics.get(topic).and_then(|it| dedup::window(it)) {
                Some(length) => window.expire(second.saturating_sub(length.as_secs() as u32)),
                None => window.clear(),
            }
        }
        self.bytes = self.topics.values().map(Window::bytes).sum();
    }

    /// Appends the rows that have changed since the last cut.
    pub(super) fn cut(&mut self, out: &mut Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        self.topics.retain(|topic, window| {
            let blocks = window.cut();
            out.extend(blocks.map(|(block, row)| (rows::dedup(topic, block), row)));
            window.len() > 0
        });
    }

    /// Adds a row of the database; `None` if it is unreadable.
    pub(super) fn load(&mut self, topic: &str, block: u64, row: &[u8]) -> Option<()> {
        entry(&mut self.topics, topic).load(block, row)
    }

    /// To be called after the last row.
    pub(super) fn link_loaded(&mut self) {
        self.topics.values_mut().for_each(Window::link_loaded);
        self.bytes = self.topics.values().map(Window::bytes).sum();
    }
}

impl State {
    /// Where the messages of a topic's window that have this fingerprint were stored, oldest first.
    /// It may include some that have just expired.
    pub fn dedup_positions(&self, topic: &str, fingerprint: u64) -> Vec<u64> {
        let tables = self.tables();
        let window = tables.dedup.topics.get(topic).into_iter();
        let positions = window.flat_map(|window| window.positions(fingerprint));
        let mut positions: Vec<u64> = positions.take(POSITIONS_MAX).collect();
        positions.reverse();
        positions
    }

    /// The memory of the index.
    pub fn dedup_bytes(&self) -> u64 {
        self.tables().dedup.bytes
    }

    /// The memory of one topic's keys, and the number of other topics that have keys.
    pub fn dedup_bytes_of(&self, topic: &str) -> (u64, usize) {
        let tables = self.tables();
        let topics = &tables.dedup.topics;
        match topics.get(topic) {
            Some(window) => (window.bytes(), topics.len() - 1),
            None => (0, topics.len()),
        }
    }

    /// What the index holds. Takes time for each topic that deduplicates.
    pub fn dedup_usage(&self) -> DedupUsage {
        let tables = self.tables();
        let mut usage = DedupUsage {
            bytes: tables.dedup.bytes,
            ..DedupUsage::default()
        };
        for (topic, window) in &tables.dedup.topics {
            usage.keys += window.len();
            let first = window.first_position();
            if first.is_some_and(|position| position < tables.meta.log_start) {
                usage.trimmed.push(Arc::clone(topic));
            }
        }
        usage.trimmed.sort_unstable();
        usage
    }

    /// Drops the keys that have expired at this group time. Apply does so by the log's time, which
    /// stands still while sends are rejected.
    pub fn expire_dedup_keys(&self, now_ms: i64) {
        if self.dedup_bytes() > 0 {
            let tables = &mut *self.inner.tables.write();
            tables.dedup.expire(second_of(now_ms), &tables.topics);
        }
    }
}
