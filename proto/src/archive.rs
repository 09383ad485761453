//! The replicated rows of the archive, and the JSON of its status. `raftmq_archive` has the formats
//! of the objects. Values are protobuf, so fields can be added.
//!
//! | table | key | value |
//! |---|---|---|
//! | `ARCHIVE` | `s` | [`Settings`]; without it the group has no archive |
//! | | `n` | [`Totals`] |
//! | | `b` | [`BackupRow`] |
//! | | `c` | [`Claim`] |
//! | | `t`, topic | the topic's ID, a big-endian `u64`. Applying a topic's deletion removes it |
//! | | `q`, ID, queue | [`QueueRow`] |
//! | | `f`, ID, queue | the minimum that `Expire` has set, a big-endian `u64`. Apply writes it |
//! | | `r`, ID, 0 | the seconds for which the topic is being archived, a big-endian `u64` |
//! | `ARCHIVE_CHUNKS` | ID, queue, offset after the chunk | [`ChunkRow`] |
//! | `ARCHIVE_PACKS` | [`PackId`] | [`PackRow`] |
//! | `ARCHIVE_DEAD` | time at which the pack's last chunk expired, [`PackId`] | empty |
//!
//! A topic ID is never reused, so all rows of an ID without a `t` row are void.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::body::TopicConfig;
use crate::message::name;
use crate::read::Reader;
use crate::retention;

pub use prost::Message as Row;

/// Key of the [`Settings`].
pub const SETTINGS: &[u8] = b"s";
/// Key of the [`Totals`].
pub const TOTALS: &[u8] = b"n";
/// Key of the [`BackupRow`].
pub const BACKUP: &[u8] = b"b";
/// Key of the [`Claim`].
pub const CLAIM: &[u8] = b"c";
/// Prefix of the keys of topic IDs.
pub const TOPICS: &[u8] = b"t";
/// Prefix of the keys of [`QueueRow`]s.
pub const QUEUES: &[u8] = b"q";
/// Prefix of the keys of expired minimums.
pub const FLOORS: &[u8] = b"f";
/// Prefix of the keys of the retentions with which topics are being archived.
pub const RETENTIONS: &[u8] = b"r";

/// The key of a topic's ID.
pub fn topic_key(topic: &str) -> Vec<u8> {
    [TOPICS, topic.as_bytes()].concat()
}

/// Which bucket has the archive, and which topics go there.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Settings {
    /// Begins the names of the group's objects: its log ID, with a random suffix if another history
    /// had that.
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// The object by which a member recognizes the bucket. Empty until it exists.
    #[prost(string, tag = "2")]
    pub marker: String,
    /// `fileReservedTime`.
    #[prost(uint64, tag = "3")]
    pub local_seconds: u64,
    /// `tieredStoreFileReservedTime`; 0 if it is not set.
    #[prost(uint64, tag = "4")]
    pub default_seconds: u64,
    /// The prefixes that the group has left, oldest first, until it has copied their packs.
    #[prost(string, repeated, tag = "5")]
    pub origins: Vec<String>,
    /// The log ID of the group that created the prefix; empty below feature level 14.
    #[prost(string, tag = "20")]
    pub log_id: String,
    /// A backup series with a lower index began under another prefix.
    #[prost(uint64, tag = "21")]
    pub since_index: u64,
    /// The prefixes that the group has left and no longer needs, until they are deleted.
    #[prost(string, repeated, tag = "22")]
    pub former: Vec<String>,
}

impl Settings {
    /// The log ID to which the prefix belongs. A restored group has another, until it has moved.
    pub fn owner(&self) -> &str {
        match self.log_id.is_empty() {
            true => &self.prefix,
            false => &self.log_id,
        }
    }

    /// How long a topic's messages are kept.
    pub fn retention(&self, topic: &TopicConfig) -> Duration {
        retention::of(topic).unwrap_or_else(|| {
            let has_default = self.default_seconds > 0 && !name::is_system_topic(&topic.topic_name);
            Duration::from_secs(match has_default {
                true => self.default_seconds,
                false => self.local_seconds,
            })
        })
    }

    /// The prefixes under which a pack may be. A backup that was taken while its group copied
    /// packs names their former prefix, which may have been deleted since. Earlier origins do not
    /// count: they may have gone on and given the name to another pack.
    pub fn prefixes<'a>(&'a self, pack: &'a PackRow) -> Vec<&'a str> {
        let chain = self.origins.iter().chain([&self.prefix]);
        let later = chain.skip_while(|it| **it != pack.prefix).skip(1);
        [&pack.prefix]
            .into_iter()
            .chain(later)
            .map(String::as_str)
            .collect()
    }

    /// Whether a topic's retention is longer than the log's, which begins its archive.
    pub fn outlasts_log(&self, topic: &TopicConfig) -> bool {
        self.retention(topic).as_secs() > self.local_seconds
    }
}

/// What tells this history from its copies, which have the same log ID. It is also an object.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Claim {
    /// The prefix that it claims.
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// Counts the claims of that prefix.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// Random.
    #[prost(uint64, tag = "3")]
    pub token: u64,
    /// The term of the leader that made it.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// The token of its predecessor, which stays in the bucket until this one is there.
    #[prost(uint64, tag = "5")]
    pub previous: u64,
}

/// Sums over the [`PackRow`]s.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Totals {
    /// Packs, including those that wait for their deletion.
    #[prost(uint64, tag = "1")]
    pub packs: u64,
    /// Their size.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Messages that `archiveDropWhenFull` has let a trim remove before they were archived.
    #[prost(uint64, tag = "3")]
    pub dropped: u64,
}

/// Exists while the group has a continuous backup.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BackupRow {
    /// No trim passes this position.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// `backupWindowHours`. A restore may need a pack for this long after its last chunk expired.
    #[prost(uint64, tag = "2")]
    pub window_seconds: u64,
    /// The term in which the backup was turned on, or began again after a takeover.
    #[prost(uint64, tag = "3")]
    pub series_term: u64,
    /// The last applied index at that time. Both name the directory of its objects.
    #[prost(uint64, tag = "4")]
    pub series_index: u64,
}

/// A queue of one incarnation of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueKey {
    /// The topic's ID.
    pub topic: u64,
    /// Queue within the topic.
    pub queue_id: i32,
}

impl QueueKey {
    fn key(self, prefix: &[u8], suffix: &[u8]) -> Vec<u8> {
        let (topic, queue_id) = (self.topic.to_be_bytes(), self.queue_id.to_be_bytes());
        [prefix, &topic, &queue_id, suffix].concat()
    }

    /// The key of its [`QueueRow`].
    pub fn row_key(self) -> Vec<u8> {
        self.key(QUEUES, &[])
    }

    /// The key of its expired minimum.
    pub fn floor_key(self) -> Vec<u8> {
        self.key(FLOORS, &[])
    }

    /// The key of the retention with which its topic is being archived.
    pub fn retention_key(mut self) -> Vec<u8> {
        self.queue_id = 0;
        self.key(RETENTIONS, &[])
    }

    /// The key of the [`ChunkRow`] that ends before the offset `end`.
    pub fn chunk_key(self, end: u64) -> Vec<u8> {
        self.key(&[], &end.to_be_bytes())
    }

    /// Reads one of its keys in the table `ARCHIVE`.
    pub fn of_key(key: &[u8]) -> Option<QueueKey> {
        Self::read(&mut Reader::new(key.get(1..)?))
    }

    /// Reads a [`chunk_key`](Self::chunk_key).
    pub fn of_chunk_key(key: &[u8]) -> Option<(QueueKey, u64)> {
        let mut key = Reader::new(key);
        Some((Self::read(&mut key)?, key.u64()?))
    }

    fn read(key: &mut Reader<'_>) -> Option<QueueKey> {
        Some(QueueKey {
            topic: key.u64()?,
            queue_id: key.i32()?,
        })
    }
}

/// The offsets that a queue's chunks span. There may be gaps between chunks.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QueueRow {
    /// The first offset of the first chunk; `to` if there is none.
    #[prost(uint64, tag = "1")]
    pub from: u64,
    /// Nothing below this offset is archived any more.
    #[prost(uint64, tag = "2")]
    pub to: u64,
}

/// Names a pack. A name is never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message, Serialize, Deserialize)]
pub struct PackId {
    /// The position after the segment that had the pack's messages.
    #[prost(uint64, tag = "1")]
    pub segment: u64,
    /// The term of the leader that uploaded it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Counts that leader's uploads.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

impl PackId {
    /// The key of its [`PackRow`].
    pub fn key(self) -> Vec<u8> {
        let parts = [self.segment, self.term, self.number];
        parts.map(u64::to_be_bytes).concat()
    }

    /// Reads a [`key`](Self::key).
    pub fn of_key(key: &[u8]) -> Option<PackId> {
        let mut key = Reader::new(key);
        Some(PackId {
            segment: key.u64()?,
            term: key.u64()?,
            number: key.u64()?,
        })
    }

    /// The name of its object.
    pub fn object(self, prefix: &str) -> String {
        let (segment, term, number) = (self.segment, self.term, self.number);
        format!("{prefix}/pack/{segment:020}-{term}-{number}")
    }

    /// Reads the last part of an [`object`](Self::object)'s name.
    pub fn of_object(object: &str) -> Option<PackId> {
        let mut parts = object.rsplit('/').next()?.split('-');
        let mut next = || parts.next()?.parse().ok();
        let (segment, term, number) = (next()?, next()?, next()?);
        parts.next().is_none().then_some(PackId {
            segment,
            term,
            number,
        })
    }
}

/// Consecutive records of one queue.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChunkRow {
    /// The queue offset of the first record.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The number of records.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The store time of the first record.
    #[prost(int64, tag = "3")]
    pub first_ms: i64,
    /// The latest store time.
    #[prost(int64, tag = "4")]
    pub last_ms: i64,
    /// The pack that has it.
    #[prost(message, required, tag = "5")]
    pub pack: PackId,
    /// Where it begins in the pack.
    #[prost(uint32, tag = "6")]
    pub at: u32,
    /// Its size in the pack.
    #[prost(uint32, tag = "7")]
    pub stored: u32,
    /// The size of its records.
    #[prost(uint32, tag = "8")]
    pub bytes: u32,
}

impl ChunkRow {
    /// The queue offset after the last record.
    pub fn end(&self) -> u64 {
        self.first.saturating_add(self.count.into())
    }
}

/// An object with chunks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PackRow {
    /// As in [`Settings`]. It is another group's until a restored group has copied the pack.
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// The size of the object.
    #[prost(uint32, tag = "2")]
    pub bytes: u32,
    /// The number of [`ChunkRow`]s that name it.
    #[prost(uint32, tag = "3")]
    pub live: u32,
    /// Where each partition of the index begins, and then the footer.
    #[prost(uint32, repeated, tag = "4")]
    pub sections: Vec<u32>,
    /// The IDs of its topics.
    #[prost(uint64, repeated, tag = "5")]
    pub topics: Vec<u64>,
    /// The earliest store time.
    #[prost(int64, tag = "6")]
    pub first_ms: i64,
    /// The latest store time.
    #[prost(int64, tag = "7")]
    pub last_ms: i64,
}

/// The body of the response to `RAFT_ARCHIVE_STATUS`: what one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ArchiveStatus {
    /// This member's `archiveUrl`; empty if it has none.
    pub url: String,
    /// See [`Settings::prefix`]; empty if the group has no archive.
    pub prefix: String,
    /// Whether the bucket keeps deleted objects as versions, as of this member's last upload.
    pub is_versioned: bool,
    /// Why this member cannot use the bucket, if its last check failed.
    pub bucket_error: Option<String>,
    /// Why the leader's last upload, deletion or listing failed. Only the leader reports it.
    pub upload_error: Option<String>,
    /// Objects that a read or the leader has found missing or corrupt, each with the reason.
    pub bad_objects: Vec<String>,
    /// See [`Totals`].
    pub packs: u64,
    /// See [`Totals`].
    pub bytes: u64,
    /// See [`Totals`].
    pub dropped_messages: u64,
    /// Packs that the group has not copied from a former prefix yet.
    pub inherited_packs: u64,
    /// The prefixes that the group has left, and that are still in the bucket.
    pub former_prefixes: Vec<String>,
    /// Bytes of sealed segments that wait for the archive, and cannot be trimmed.
    pub backlog_bytes: u64,
    /// For how long the oldest of them has been sealed.
    pub backlog_ms: u64,
    /// Bytes in this member's cache, including fetches in flight.
    pub cache_bytes: u64,
    /// Topics that are archived, or still have archived messages.
    pub topics: Vec<ArchivedTopic>,
    /// The continuous backup, if the group has one.
    pub backup: Option<BackupStatus>,
}

/// One topic of an [`ArchiveStatus`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ArchivedTopic {
    /// Its name.
    pub topic: String,
    /// How long its messages are kept.
    pub retention_seconds: u64,
    /// Queues that have had a message.
    pub queues: u64,
    /// The offsets that the archive spans, over all queues.
    pub messages: u64,
    /// The store time of the oldest archived message; 0 without one.
    pub oldest_timestamp: i64,
    /// Whether its new messages are no longer archived.
    pub has_ended: bool,
}

/// The continuous backup in an [`ArchiveStatus`]. Only the leader reports more than the window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    /// See [`BackupRow`].
    pub window_seconds: u64,
    /// The earliest time to which the group can be restored; 0 before the first checkpoint.
    pub earliest_timestamp: i64,
    /// Everything that was committed before this time is in the bucket; 0 if that is unknown.
    pub latest_timestamp: i64,
    /// Committed bytes that are not in the bucket.
    pub backlog_bytes: u64,
    /// Why the last upload failed.
    pub error: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_object_names_round_trip() {
        let queue = QueueKey {
            topic: 7,
            queue_id: 3,
        };
        assert_eq!(QueueKey::of_key(&queue.floor_key()), Some(queue));
        let chunk = queue.chunk_key(9);
        assert_eq!(QueueKey::of_chunk_key(&chunk), Some((queue, 9)));
        let pack = PackId {
            segment: 1024,
            term: 2,
            number: 5,
        };
        assert_eq!(pack.object("ab"), "ab/pack/00000000000000001024-2-5");
        assert_eq!(PackId::of_object(&pack.object("ab")), Some(pack));
        assert_eq!(PackId::of_key(&pack.key()), Some(pack));
        for foreign in ["ab/pack/1-2", "ab/pack/1-2-3-4", "ab/pack/1-2-3.bak"] {
            assert_eq!(PackId::of_object(foreign), None);
        }
    }

    #[test]
    fn a_topics_own_retention_or_the_default_may_outlast_the_log() {
        let topic = |name: &str, time: Option<&str>| {
            let mut topic = TopicConfig::new(name, 1, 6);
            if let Some(time) = time {
                let attributes = &mut topic.attributes;
                attributes.insert(retention::RESERVE_TIME.into(), time.into());
                attributes.insert(retention::ENFORCED.into(), "true".into());
            }
            topic
        };
        let mut settings = Settings {
            local_seconds: 3600,
            ..Settings::default()
        };
        assert!(settings.outlasts_log(&topic("a", Some("61m"))));
        assert!(!settings.outlasts_log(&topic("a", Some("1"))));
        assert!(!settings.outlasts_log(&topic("a", None)));
        settings.default_seconds = 7200;
        assert!(settings.outlasts_log(&topic("a", None)));
        assert!(settings.outlasts_log(&topic("a", Some("-1"))));
        assert!(!settings.outlasts_log(&topic(name::SCHEDULE_TOPIC, None)));
    }
}
