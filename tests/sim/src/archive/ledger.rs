//! An independent reading of a log: the messages of the archived topics, and the chunk rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmq_proto::archive::{self, ChunkRow, PackId, PackRow, QueueKey, Row};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::command::{Command, Op, Write};
use raftmq_proto::message::record;
use raftmq_proto::table;
use raftmq_store::{EntryKind, StoredEntry};

use super::{QUEUES, retention_ms};
use crate::history::Check;
use crate::invariants::archived_before_trim;

pub struct Message {
    pub position: u64,
    pub store_time: i64,
    pub record: Bytes,
    /// A chunk row has covered it at some time.
    pub was_archived: bool,
}

#[derive(Default)]
pub struct Queue {
    /// By offset.
    pub messages: Vec<Message>,
    /// The index of each purge, and the minimum that it has set.
    purges: Vec<(u64, u64)>,
}

impl Queue {
    /// The offset below which messages are purged once an entry is applied.
    pub fn floor(&self, index: u64) -> u64 {
        let applied = self.purges.iter().filter(|(at, _)| *at <= index);
        applied.map(|(_, min)| *min).max().unwrap_or(0)
    }
}

/// A topic from its creation to its deletion.
pub struct Topic {
    pub name: String,
    pub retention_ms: i64,
    /// The indexes of those two entries.
    life: std::ops::Range<u64>,
    pub queues: [Queue; QUEUES],
}

#[derive(Default)]
pub struct Ledger {
    topics: Vec<Topic>,
    /// The rows with the topics' IDs, by their keys.
    ids: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The chunk rows by their keys.
    pub chunks: BTreeMap<Vec<u8>, ChunkRow>,
    /// The prefix of each pack that has had a row.
    pub prefixes: BTreeMap<PackId, String>,
    /// The bytes of all entries by their positions.
    pub entries: BTreeMap<u64, Bytes>,
    /// Chunk rows that were ever written.
    pub uploads: u64,
}

impl Ledger {
    /// The topics that exist once an entry is applied.
    pub fn topics(&self, index: u64) -> impl Iterator<Item = &Topic> {
        self.topics
            .iter()
            .filter(move |it| it.life.contains(&index))
    }

    fn find(&mut self, is_it: impl Fn(&Topic) -> bool) -> Option<&mut Topic> {
        let mut topics = self.topics.iter_mut();
        topics.find(|it| it.life.end == u64::MAX && is_it(it))
    }

    /// Reads the next entry. Other checks report one that is malformed.
    pub fn apply(&mut self, entry: &StoredEntry) -> Check {
        self.entries.insert(entry.position, entry.raw.clone());
        if entry.kind != EntryKind::Data {
            return Ok(());
        }
        let index = entry.id.index;
        for op in Command::decode(entry.command()).unwrap_or_default().ops {
            match op {
                Op::PutTopic(put) => {
                    let name = TopicConfig::from_json(&put.config_json).map(|it| it.topic_name);
                    self.create(name.unwrap_or_default(), index);
                }
                Op::DeleteTopic(delete) => {
                    self.ids.remove(&archive::topic_key(&delete.topic));
                    if let Some(topic) = self.find(|it| it.name == delete.topic) {
                        topic.life.end = index;
                    }
                }
                Op::Expire(expire) => {
                    if let Some(topic) = self.find(|it| it.name == expire.topic) {
                        for (queue, min) in expire.minimums {
                            let queue = &mut topic.queues[queue as usize];
                            let is_valid = min <= queue.messages.len() as u64;
                            queue.purges.extend(is_valid.then_some((index, min)));
                        }
                    }
                }
                Op::Step(step) => step.writes.iter().for_each(|write| self.write(write)),
                Op::TrimLog(trim) => archived_before_trim::check(self, index, trim.position)?,
                _ => {}
            }
        }
        for record in record::records(entry.records_slice()).flatten() {
            let Some(topic) = self.find(|it| it.name == record.topic()) else {
                continue;
            };
            let messages = &mut topic.queues[record.queue_id() as usize].messages;
            if record.queue_offset() == messages.len() as u64 {
                messages.push(Message {
                    position: record.physical_offset(),
                    store_time: record.store_timestamp(),
                    record: Bytes::copy_from_slice(record.as_bytes()),
                    was_archived: false,
                });
            }
        }
        Ok(())
    }

    fn create(&mut self, name: String, index: u64) {
        if let Some(retention_ms) = retention_ms(&name)
            && self.find(|it| it.name == name).is_none()
        {
            self.topics.push(Topic {
                name,
                retention_ms,
                life: index..u64::MAX,
                queues: Default::default(),
            });
        }
    }

    fn write(&mut self, write: &Write) {
        if write.table == u32::from(table::ARCHIVE) && write.key.starts_with(archive::TOPICS) {
            let id = write.value.clone().unwrap_or_default();
            self.ids.insert(write.key.clone(), id);
        }
        if write.table == u32::from(table::ARCHIVE_PACKS)
            && let (Some(id), Some(row)) = (PackId::of_key(&write.key), &write.value)
        {
            let row = PackRow::decode(&**row).expect("a pack row");
            self.prefixes.insert(id, row.prefix);
        }
        if write.table != u32::from(table::ARCHIVE_CHUNKS) {
            return;
        }
        let Some(row) = &write.value else {
            self.chunks.remove(&write.key);
            return;
        };
        let row = ChunkRow::decode(&**row).expect("a chunk row");
        let (key, _) = QueueKey::of_chunk_key(&write.key).expect("a chunk's key");
        self.chunks.insert(write.key.clone(), row);
        self.uploads += 1;
        let id = self.ids.iter().find(|it| *it.1 == key.topic.to_be_bytes());
        let id_key = id.map(|it| it.0.clone());
        if let Some(topic) = self.find(|it| Some(archive::topic_key(&it.name)) == id_key) {
            let messages = topic.queues[key.queue_id as usize].messages.iter_mut();
            let covered = messages.skip(row.first as usize).take(row.count as usize);
            covered.for_each(|it| it.was_archived = true);
        }
    }
}
