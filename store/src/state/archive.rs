//! What the state knows of the archive ([`raftmq_proto::archive`]). Every pull and trim consults
//! the table `ARCHIVE`, so all its rows are also in memory.
//!
//! Invariant: no trim passes [`State::first_to_upload`]. It follows from the replicated state
//! alone, so it also holds under a leader that has no bucket.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use raftmq_proto::archive::{self, BackupRow, ChunkRow, QueueKey, QueueRow, Row, Settings};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::table;

use super::State;
use super::tables::Tables;
use crate::entry::u64_at;
use crate::error::{Error, Result};

/// The rows of [`table::ARCHIVE`].
pub(crate) type Resident = BTreeMap<Box<[u8]>, Box<[u8]>>;

/// A queue's place in the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archived {
    /// Names it in the rows.
    pub key: QueueKey,
    /// The offsets that its chunks span, less the expired ones. Not empty.
    pub offsets: Range<u64>,
}

/// The first message of an archived queue that only the log has.
#[derive(Debug, Clone, PartialEq)]
pub struct Unarchived {
    /// Its topic.
    pub topic: Arc<TopicConfig>,
    /// Its queue.
    pub queue_id: i32,
    /// Its queue offset.
    pub offset: u64,
    /// Its physical offset.
    pub position: u64,
}

fn decode<T: Row + Default>(value: &[u8]) -> Result<T> {
    T::decode(value).map_err(|error| Error::Malformed {
        what: format!("malformed archive row: {error}"),
    })
}

impl Tables {
    fn archive_key(&self, topic: &str, queue_id: i32) -> Option<QueueKey> {
        if self.archive.is_empty() {
            return None;
        }
        let topic = u64_at(self.archive.get(&*archive::topic_key(topic))?, 0)?;
        Some(QueueKey { topic, queue_id })
    }

    fn archive_floor(&self, key: QueueKey) -> u64 {
        let floor = self.archive.get(&*key.floor_key());
        floor.and_then(|floor| u64_at(floor, 0)).unwrap_or(0)
    }

    fn archive_retention(&self, topic: &str) -> Option<u64> {
        let key = self.archive_key(topic, 0)?.retention_key();
        u64_at(self.archive.get(&*key)?, 0)
    }

    fn archives(&self, settings: &Settings, topic: &TopicConfig) -> bool {
        let continues = |seconds| settings.retention(topic).as_secs() >= seconds;
        settings.outlasts_log(topic)
            || (self.archive_retention(&topic.topic_name)).is_some_and(continues)
    }

    fn archive_queue(&self, key: QueueKey) -> Option<QueueRow> {
        QueueRow::decode(&**self.archive.get(&*key.row_key())?).ok()
    }

    pub(super) fn write_archive(&mut self, key: &[u8], value: Option<&[u8]>) {
        match value {
            Some(value) => {
                self.rows.put(table::ARCHIVE, key, value, false);
                self.archive.insert(key.into(), value.into());
            }
            None if self.archive.remove(key).is_some() => self.rows.delete(table::ARCHIVE, key),
            None => {}
        }
    }

    /// Hides archived messages below `min`. The floor has a row of its own, so that an upload that
    /// is committed later cannot bring them back.
    pub(super) fn expire_archived(&mut self, topic: &str, queue_id: i32, min: u64) {
        let max = self.queue(topic, queue_id).map_or(0, |it| it.bounds.max);
        if let Some(key) = self.archive_key(topic, queue_id)
            && min > self.archive_floor(key)
            && min <= max
        {
            self.write_archive(&key.floor_key(), Some(&min.to_be_bytes()));
        }
    }
}

impl State {
    /// Whether the group has an archive, or rows that are left of one.
    pub fn has_archive(&self) -> bool {
        !self.tables().archive.is_empty()
    }

    /// A row of [`table::ARCHIVE`].
    ///
    /// # Errors
    /// [`Error::Malformed`].
    pub fn archive_row<T: Row + Default>(&self, key: &[u8]) -> Result<Option<T>> {
        let tables = self.tables();
        tables.archive.get(key).map(|row| decode(row)).transpose()
    }

    /// The rows of [`table::ARCHIVE`] whose keys have a prefix.
    pub fn archive_rows(&self, prefix: &[u8]) -> Vec<super::Row> {
        let tables = self.tables();
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let rows = tables.archive.range::<[u8], _>(from);
        rows.take_while(|(key, _)| key.starts_with(prefix))
            .map(|(key, value)| (key.to_vec(), value.to_vec()))
            .collect()
    }

    /// The key of a queue, once its topic has an ID in the archive.
    pub fn archive_key(&self, topic: &str, queue_id: i32) -> Option<QueueKey> {
        self.tables().archive_key(topic, queue_id)
    }

    /// Whether a topic's messages must be in the bucket before the log may lose them.
    ///
    /// Invariant: only a shorter retention of the topic ends that. A longer `fileReservedTime` does
    /// not, because forced cleaning trims the log whatever that is.
    pub fn archives(&self, settings: &Settings, topic: &TopicConfig) -> bool {
        self.tables().archives(settings, topic)
    }

    /// The retention with which the leader last found a topic archived, in seconds.
    pub fn archive_retention(&self, topic: &str) -> Option<u64> {
        self.tables().archive_retention(topic)
    }

    /// The name of the topic that has an ID in the archive, unless it is deleted.
    pub fn archived_topic(&self, id: u64) -> Option<String> {
        let (tables, id) = (self.tables(), id.to_be_bytes());
        let from = (Bound::Included(archive::TOPICS), Bound::Unbounded);
        let rows = tables.archive.range::<[u8], _>(from);
        let mut rows = rows.map_while(|(key, row)| Some((key.strip_prefix(archive::TOPICS)?, row)));
        let (name, _) = rows.find(|(_, row)| ***row == id)?;
        Some(String::from_utf8_lossy(name).into_owned())
    }

    /// The offset below which a purge or the topic's retention has removed a queue's messages.
    pub fn archive_floor(&self, key: QueueKey) -> u64 {
        self.tables().archive_floor(key)
    }

    /// What the archive has of a queue. Call it after reading the queue's local minimum: a trim
    /// follows the rows that permit it, so no message then seems to be in neither place.
    pub fn archived(&self, topic: &str, queue_id: i32) -> Option<Archived> {
        let tables = self.tables();
        let key = tables.archive_key(topic, queue_id)?;
        let row = tables.archive_queue(key)?;
        let offsets = row.from.max(tables.archive_floor(key))..row.to;
        (!offsets.is_empty()).then_some(Archived { key, offsets })
    }

    /// At most `max` chunks of a queue, from the one that has `offset` or follows it.
    ///
    /// # Errors
    /// As [`rows`](Self::rows), and [`Error::Malformed`].
    pub fn chunks(&self, key: QueueKey, offset: u64, max: usize) -> Result<Vec<ChunkRow>> {
        let row_key = |end| super::rows::row(table::ARCHIVE_CHUNKS, &key.chunk_key(end));
        let (from, end) = (row_key(offset.saturating_add(1)), row_key(u64::MAX));
        let rows = self.inner.rows_between(from, &end, max, None)?;
        rows.iter().map(|(_, value)| decode(value)).collect()
    }

    /// Where each archived queue continues, if it has messages that only the log has.
    ///
    /// # Errors
    /// As [`units`](Self::units).
    pub fn unarchived(&self) -> Result<Vec<Unarchived>> {
        let Some(settings) = self.archive_row::<Settings>(archive::SETTINGS)? else {
            return Ok(Vec::new());
        };
        let mut all = Vec::new();
        for topic in (self.topics().iter()).filter(|it| self.archives(&settings, it)) {
            for queue_id in 0..=self.last_queue_id(&topic.topic_name).unwrap_or(-1) {
                all.extend(self.first_unarchived(topic, queue_id)?);
            }
        }
        Ok(all)
    }

    fn first_unarchived(
        &self,
        topic: &Arc<TopicConfig>,
        queue_id: i32,
    ) -> Result<Option<Unarchived>> {
        let name = &topic.topic_name;
        // Repeats if an expiry raises the minimum between the two reads.
        loop {
            let bounds = self.inner.bounds(name, queue_id)?.unwrap_or_default();
            let row = {
                let tables = self.tables();
                let key = tables.archive_key(name, queue_id);
                key.and_then(|key| tables.archive_queue(key))
            };
            let offset = row.map_or(0, |row| row.to).max(bounds.min);
            if offset >= bounds.max {
                return Ok(None);
            }
            if let Some(unit) = self.units(name, queue_id, offset, 1)?.first() {
                return Ok(Some(Unarchived {
                    topic: Arc::clone(topic),
                    queue_id,
                    offset,
                    position: unit.physical_offset,
                }));
            }
        }
    }

    /// The first position that the archive or the continuous backup has not uploaded.
    ///
    /// # Errors
    /// As [`units`](Self::units).
    pub fn first_to_upload(&self) -> Result<Option<u64>> {
        let backup = self.archive_row::<BackupRow>(archive::BACKUP)?;
        let first = self.unarchived()?.into_iter().map(|it| it.position);
        Ok(first.chain(backup.map(|it| it.position)).min())
    }

    /// The number of queues of archived topics.
    pub fn archived_queues(&self) -> u64 {
        let Ok(Some(settings)) = self.archive_row::<Settings>(archive::SETTINGS) else {
            return 0;
        };
        let tables = self.tables();
        let topics = (tables.topics.iter()).filter(|it| tables.archives(&settings, it.1));
        let queues = topics.filter_map(|(name, _)| tables.queues.get(name));
        queues.map(|queues| queues.iter().count() as u64).sum()
    }
}
