//! Selects stored messages for a list, an export or a resend. Pure.

use std::borrow::Cow;

use raftmq_proto::message::compression::decompress_body;
use raftmq_proto::message::properties;
use raftmq_proto::message::record::RecordRef;

/// A body that is larger after decompression is left as it is stored.
pub const PLAIN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A blank part matches all.
#[derive(Clone, Copy, Default)]
pub struct Filter<'a> {
    /// Tags, separated by `||` as in a subscription.
    pub tag: &'a str,
    /// A part of the body, in the same case.
    pub body: &'a str,
    /// One of the keys, or the message ID.
    pub key: &'a str,
    /// The topic from which a dead letter came.
    pub origin: &'a str,
    /// The earliest and the latest store time.
    pub stored: Option<(i64, i64)>,
}

impl Filter<'_> {
    /// Whether it has no tag, body or key.
    pub fn is_blank(self) -> bool {
        [self.tag, self.body, self.key]
            .iter()
            .all(|it| it.trim().is_empty())
    }

    /// Whether all parts match.
    pub fn matches(self, record: &RecordRef<'_>) -> bool {
        let [tags, body, key, origin] = [self.tag, self.body, self.key, self.origin].map(str::trim);
        let is_tag = |tag: &str| record.property(properties::TAGS) == Some(tag.trim());
        (matches!(tags, "" | "*") || tags.split("||").any(is_tag))
            && (key.is_empty() || record.keys().any(|it| it == key))
            && (origin.is_empty() || record.property(properties::RETRY_TOPIC) == Some(origin))
            && self
                .stored
                .is_none_or(|it| (it.0..=it.1).contains(&record.store_timestamp()))
            && (body.is_empty()
                || plain_body(record).is_some_and(|it| String::from_utf8_lossy(&it).contains(body)))
    }
}

/// The decompressed body, unless it is too large or corrupt.
pub fn plain_body<'r>(record: &RecordRef<'r>) -> Option<Cow<'r, [u8]>> {
    decompress_body(record.sys_flag(), record.body(), PLAIN_BYTES_MAX).ok()
}
