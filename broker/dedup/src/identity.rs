//! When two records are the same message.

use std::collections::BTreeMap;
use std::hash::Hasher;

use raftmq_proto::message::properties as p;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, sys_flag};
use siphasher::sip::SipHasher13;

/// Whether a message with these properties can be a duplicate.
pub fn has_key(properties: &str) -> bool {
    p::get(properties, p::UNIQ_KEY).is_some() || dedup_key(properties).is_some()
}

/// A blank key would make all messages of a producer that forgot to fill it in the same.
fn dedup_key(properties: &str) -> Option<&str> {
    p::get(properties, p::DEDUP_KEY).filter(|key| !key.trim().is_empty())
}

/// Whether a property may differ between two attempts of one send: the broker or the gRPC listener
/// sets it.
#[rustfmt::skip]
fn is_incidental(name: &str) -> bool {
    matches!(
        name,
        p::MSG_REGION | p::TRACE_ON | p::CLUSTER | p::REAL_TOPIC | p::REAL_QID | p::TIMER_OUT_MS
            | p::TRANSACTION_CHECK_TIMES | p::BORN_HOST | p::BORN_TIMESTAMP
    )
}

/// A message with `DEDUP_KEY` is identified by its topic and that key. Any other is identified by
/// all its content, as a Java message object keeps its unique key when it gets a new body.
#[derive(Debug, Clone, Copy)]
pub struct Identity<'a> {
    record: RecordRef<'a>,
    topic: &'a str,
    key: Option<&'a str>,
}

impl<'a> Identity<'a> {
    /// `None` for a message without any key, which is never a duplicate.
    pub fn of(record: RecordRef<'a>) -> Option<Identity<'a>> {
        let topic = match record.topic() {
            name::TIMER_TOPIC | name::SCHEDULE_TOPIC => record.property(p::REAL_TOPIC)?,
            topic => topic,
        };
        let key = dedup_key(record.properties());
        let has_unique_key = || p::parse(record.properties()).any(|(name, _)| name == p::UNIQ_KEY);
        let is_identified = key.is_some() || has_unique_key();
        is_identified.then_some(Identity { record, topic, key })
    }

    /// Equal for the same message. Logs contain fingerprints, so this function must not change.
    pub fn fingerprint(&self) -> u64 {
        if let Some(key) = self.key {
            return hash(&[key.as_bytes()]);
        }
        let body = self.record.body_crc().to_be_bytes();
        let content = hash(&[&body, &self.record.flag().to_be_bytes()]);
        // A sum, because the Go client writes properties in random order.
        let pairs = self.properties();
        let pairs = pairs.map(|(name, value)| hash(&[name.as_bytes(), b"\x01", value.as_bytes()]));
        pairs.fold(content, u64::wrapping_add)
    }

    pub(crate) fn is_same(&self, other: &Identity<'_>) -> bool {
        let is_same_content = || {
            let properties: BTreeMap<_, _> = self.properties().collect();
            self.has_body_of(other)
                && self.record.flag() == other.record.flag()
                && properties == other.properties().collect()
        };
        (self.topic, self.key) == (other.topic, other.key)
            && (self.key.is_some() || is_same_content())
    }

    pub(crate) fn has_body_of(&self, other: &Identity<'_>) -> bool {
        let encoding = sys_flag::COMPRESSED | sys_flag::COMPRESSION_TYPE_MASK;
        (self.record.sys_flag() ^ other.record.sys_flag()) & encoding == 0
            && self.record.body() == other.record.body()
    }

    fn properties(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        p::parse(self.record.properties()).filter(|(name, _)| !is_incidental(name))
    }
}

fn hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = SipHasher13::new();
    parts.iter().for_each(|part| hasher.write(part));
    hasher.finish()
}
