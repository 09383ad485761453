//! The formats of topic links: requests, responses, and the rows of [`table::LINKS`] and
//! [`table::LINK_CURSORS`].

use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::command::Write;
use crate::table;

/// Extension field of a link's pull: its `maxMsgNums` and `maxMsgBytes` replace the defaults of the
/// source, up to [`PULL_MESSAGES_MAX`] and [`PULL_BYTES_MAX`]. Limits that the operator of the
/// source has set still apply.
pub const PULL_FIELD: &str = "raftmqLinkPull";
/// See [`PULL_FIELD`].
pub const PULL_MESSAGES_MAX: usize = 10_000;
/// See [`PULL_FIELD`].
pub const PULL_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Extension field with the link's name, in all requests about one link.
pub const NAME_FIELD: &str = "linkName";
/// Extension field of `RAFT_UPDATE_LINK` with the password for the source. It is not in the body,
/// which the audit log shows.
pub const SECRET_FIELD: &str = "secretKey";

/// A link's settings in one broker group, without its password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkConfig {
    /// Its name.
    pub name: String,
    /// The nameservers of the source cluster.
    pub source: Vec<String>,
    /// Rules of the form `TOPIC`, `TOPIC=NEW`, `PREFIX*` or `PREFIX*=NEW*`.
    pub topics: Vec<String>,
    /// Tags as in a subscription; empty for all messages.
    pub tags: String,
    /// An SQL92 expression; empty for all messages.
    pub sql: String,
    /// The store time from which a queue is copied when the link first sees it; 0 for its start.
    pub start_ms: i64,
    /// The user at the source; empty for none.
    pub access_key: String,
    /// Whether connections to the source use TLS.
    pub tls: bool,
    /// Whether it is paused.
    pub paused: bool,
    /// The broker groups that share the source's queues, sorted. It never changes, because a queue
    /// that moved to another group would be copied again.
    pub groups: Vec<String>,
    /// When it was created.
    pub created_ms: i64,
    /// Tells it from the links of other clusters that have its name. The same in all its broker
    /// groups, and never changed once it is set; empty in a link of 0.9.0.
    pub id: String,
    /// Whether it copies messages that are themselves copies. Without a choice they are left out,
    /// and count as skipped unless the destination topic is a link's source too.
    pub copies: Option<bool>,
}

/// Body of `RAFT_UPDATE_LINK` (41014). Fields are those of [`LinkConfig`]; absent ones stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs, reason = "see LinkConfig")]
pub struct LinkChange {
    pub source: Option<Vec<String>>,
    pub topics: Option<Vec<String>>,
    pub tags: Option<String>,
    pub sql: Option<String>,
    pub start_ms: Option<i64>,
    pub access_key: Option<String>,
    pub tls: Option<bool>,
    pub paused: Option<bool>,
    pub groups: Option<Vec<String>>,
    pub id: Option<String>,
    pub copies: Option<bool>,
}

/// Body of `RAFT_RESET_LINK` (41016). The response has a list of the [`SourceQueue`]s that moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkReset {
    /// The store time at which to continue; `None` skips the message that cannot be stored.
    pub time_ms: Option<i64>,
    /// All queues of this source topic, instead of all that have stopped.
    pub topic: Option<String>,
    /// The same for a broker group of the source.
    pub broker_name: Option<String>,
}

/// A queue in the source cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceQueue {
    /// Its topic there.
    pub topic: String,
    /// Its broker group there.
    pub broker_name: String,
    /// Its number.
    pub queue_id: i32,
}

/// How far a source queue was copied. It changes in the step that stores the copies.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Cursor {
    /// The source offset of the next message.
    #[prost(uint64, tag = "1")]
    pub next: u64,
    /// The hash of the record before `next`, if it was seen.
    #[prost(fixed64, optional, tag = "2")]
    #[serde(skip)]
    pub anchor: Option<u64>,
    /// The destination queue, once a message was stored.
    #[prost(int32, optional, tag = "3")]
    pub target_queue_id: Option<i32>,
    /// `next` is void, and has to be looked up for this store time.
    #[prost(int64, optional, tag = "4")]
    pub seek_ms: Option<i64>,
    /// Messages that were stored.
    #[prost(uint64, tag = "5")]
    pub copied: u64,
    /// Messages that the source had deleted, that the operator has skipped, or that were omitted
    /// without a reason to expect them by another link.
    #[prost(uint64, tag = "6")]
    pub skipped: u64,
    /// The first offset of the last skipped range.
    #[prost(uint64, tag = "7")]
    pub skipped_from: u64,
    /// The offset after that range.
    #[prost(uint64, tag = "8")]
    pub skipped_to: u64,
    /// The source no longer has what was copied.
    #[prost(bool, tag = "9")]
    pub diverged: bool,
    /// Everything that the source had at this time, by the destination's clock, was copied.
    #[prost(int64, tag = "10")]
    pub complete_ms: i64,
    /// Messages that were left out because they are copies themselves.
    #[prost(uint64, tag = "11")]
    pub omitted: u64,
    /// `next` was valid when `seek_ms` was set, so the offsets that the lookup passes are skipped.
    #[prost(bool, tag = "12")]
    #[serde(skip)]
    pub seek_skips: bool,
    /// The source has deleted the topic, and what the link knew to be left is counted as skipped.
    #[prost(bool, tag = "13")]
    pub deleted: bool,
    /// The link was out of contact at such a deletion, so it may have missed uncounted messages.
    #[prost(bool, tag = "14")]
    pub unchecked: bool,
}

/// One element of the response to `RAFT_LINK_STATUS` (41015).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkStatus {
    /// The destination broker group.
    pub broker_name: String,
    /// The settings.
    pub config: LinkConfig,
    /// The longest lag of a queue. It also grows while the source's queues are unknown.
    pub lag_seconds: u64,
    /// The sum over the queues.
    pub lag_messages: u64,
    /// The sum over the queues.
    pub copied: u64,
    /// The sum over the queues.
    pub skipped: u64,
    /// The sum over the queues.
    pub omitted: u64,
    /// The number of queues that have diverged.
    pub diverged_queues: u64,
    /// Why the link or one of its queues makes no progress.
    pub error: Option<String>,
    /// What the link could not check or keep, although it makes progress.
    pub warnings: Vec<String>,
    /// This group's queues; empty unless the request names the link.
    pub queues: Vec<QueueStatus>,
}

/// See [`LinkStatus::queues`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueStatus {
    /// Which queue.
    pub source: SourceQueue,
    /// How far it was copied.
    pub cursor: Cursor,
    /// For how long a message may have been waiting in the source.
    pub lag_seconds: u64,
    /// Messages that were waiting at the last contact.
    pub lag_messages: u64,
    /// Why it makes no progress.
    pub error: Option<String>,
}

/// The beginning of the keys of a link's cursors.
pub fn cursors_prefix(link: &str) -> Vec<u8> {
    [link.as_bytes(), &[0]].concat()
}

impl SourceQueue {
    /// The key of its cursor. The broker's name is last, as it may have any character.
    pub fn key(&self, link: &str) -> Vec<u8> {
        let id = self.queue_id.to_be_bytes();
        let (topic, broker) = (self.topic.as_bytes(), self.broker_name.as_bytes());
        [&cursors_prefix(link), topic, &[0], &id, broker].concat()
    }

    /// Reads a key, without its [`cursors_prefix`].
    pub fn of_key(key: &[u8]) -> Option<SourceQueue> {
        let (topic, rest) = key.split_at(key.iter().position(|byte| *byte == 0)?);
        let (id, broker) = rest.get(1..)?.split_first_chunk()?;
        Some(SourceQueue {
            topic: String::from_utf8(topic.to_vec()).ok()?,
            broker_name: String::from_utf8(broker.to_vec()).ok()?,
            queue_id: i32::from_be_bytes(*id),
        })
    }
}

impl std::fmt::Display for SourceQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}/{}", self.topic, self.broker_name, self.queue_id)
    }
}

impl Cursor {
    /// The write that stores it.
    pub fn write(&self, link: &str, queue: &SourceQueue) -> Write {
        Write::put(table::LINK_CURSORS, queue.key(link), self.encode_to_vec())
    }

    /// Reads the value of a row.
    pub fn of_row(value: &[u8]) -> Option<Cursor> {
        Cursor::decode(value).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_round_trip(topic in "[a-z%]{1,9}", broker_name: String, queue_id: i32) {
            let queue = SourceQueue { topic, broker_name, queue_id };
            let key = queue.key("east");
            let rest = key.strip_prefix(&*cursors_prefix("east")).unwrap();
            prop_assert_eq!(SourceQueue::of_key(rest), Some(queue));
        }

        #[test]
        fn any_row_is_read_or_rejected(bytes: Vec<u8>) {
            if let Some(queue) = SourceQueue::of_key(&bytes) {
                prop_assert!(queue.key("").ends_with(&bytes));
            }
            if let Some(cursor) = Cursor::of_row(&bytes) {
                prop_assert_eq!(Cursor::of_row(&cursor.encode_to_vec()), Some(cursor));
            }
        }
    }
}
