//! The formats of send deduplication: the topic attribute, keys in the log, and the response.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::body::TopicConfig;
use crate::command::Write;
use crate::table;

/// The topic attribute with the window in seconds. 0 turns deduplication off.
pub const WINDOW: &str = "dedup.window";
/// The longest window in seconds.
pub const WINDOW_MAX: u32 = 86_400;
/// Extension field of a send's response: how many of its messages were duplicates. With it, a
/// response to the gRPC listener has a [`Receipt`] for each message as its body, in a JSON array.
pub const DUPLICATES_FIELD: &str = "raftmqDuplicates";

/// For how long a topic stores a message only once; `None` if it does not deduplicate.
pub fn window(topic: &TopicConfig) -> Option<Duration> {
    let seconds: u32 = topic.attributes.get(WINDOW)?.parse().ok()?;
    (seconds > 0).then(|| Duration::from_secs(seconds.into()))
}

/// The copy that stands for a message of a send.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Receipt {
    /// Its queue offset.
    pub queue_offset: i64,
    /// Its unique key.
    pub msg_id: Option<String>,
}

/// A stored message's key in [`table::DEDUP`]: fingerprint, topic, physical offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a> {
    /// A hash of the message's identity. Distinct messages may share one.
    pub fingerprint: u64,
    /// The topic that the message was sent to, also if it waits under a system topic.
    pub topic: &'a str,
    /// Where its record was first stored.
    pub position: u64,
}

impl<'a> Key<'a> {
    /// The write that adds the key of record `nth` of the same step.
    pub fn add(fingerprint: u64, topic: &str, nth: u32) -> Write {
        Write::put_for(nth, table::DEDUP, prefix(fingerprint, topic), [])
    }

    /// One write that adds many keys of a topic, each with the index of its record in the step. It
    /// needs [`table::FEATURE_LEVEL_PACKED_KEYS`].
    pub fn pack(topic: &str, keys: impl Iterator<Item = (u64, u32)>) -> Write {
        let mut value = Vec::new();
        for (fingerprint, nth) in keys {
            value.extend(fingerprint.to_be_bytes());
            value.extend(nth.to_be_bytes());
        }
        Write::put(table::DEDUP, topic, value)
    }

    /// The topic and keys of a write from [`pack`](Self::pack); `None` for any other.
    pub fn unpack(write: &Write) -> Option<(&str, impl Iterator<Item = (u64, u32)>)> {
        let is_packed = write.table == u32::from(table::DEDUP) && write.record.is_none();
        let mut rest = write.value.as_deref().filter(|_| is_packed)?;
        let keys = std::iter::from_fn(move || {
            let (fingerprint, after) = rest.split_first_chunk()?;
            let (nth, after) = after.split_first_chunk()?;
            rest = after;
            Some((u64::from_be_bytes(*fingerprint), u32::from_be_bytes(*nth)))
        });
        Some((std::str::from_utf8(&write.key).ok()?, keys))
    }

    /// The write that removes this key before it expires.
    pub fn remove(self) -> Write {
        let prefix = prefix(self.fingerprint, self.topic);
        Write::delete(table::DEDUP, table::record_key(&prefix, self.position))
    }

    /// Reads the complete key of a write.
    pub fn decode(key: &'a [u8]) -> Option<Key<'a>> {
        let (prefix, position) = key.split_last_chunk()?;
        Key::at(prefix, u64::from_be_bytes(*position))
    }

    /// Completes the key of a write from [`add`](Self::add) with its record's position.
    pub fn at(prefix: &'a [u8], position: u64) -> Option<Key<'a>> {
        let (fingerprint, topic) = prefix.split_first_chunk()?;
        Some(Key {
            fingerprint: u64::from_be_bytes(*fingerprint),
            topic: std::str::from_utf8(topic).ok()?,
            position,
        })
    }
}

fn prefix(fingerprint: u64, topic: &str) -> Vec<u8> {
    [&fingerprint.to_be_bytes(), topic.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_round_trip(fingerprint: u64, topic: String, position: u64) {
            let key = Key { fingerprint, topic: &topic, position };
            let added = table::record_key(&Key::add(fingerprint, &topic, 0).key, position);
            prop_assert_eq!(&added, &key.remove().key);
            prop_assert_eq!(Key::decode(&added), Some(key));
        }

        #[test]
        fn any_bytes_decode_or_are_rejected(bytes: Vec<u8>) {
            if let Some(key) = Key::decode(&bytes) {
                prop_assert_eq!(&key.remove().key, &bytes);
            }
        }
    }
}
