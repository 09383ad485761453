//! Stored messages as JSON. Pure.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftmq_admin::command::message_filter::plain_body;
use raftmq_proto::message::record::{self, RecordRef};
use raftmq_proto::message::{id, properties};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::http::{Failure, Result};

/// Bytes of the body, the tag and the keys that a list shows.
const PREVIEW_BYTES: usize = 256;

/// A row of a list. Its size does not depend on the message's.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    pub(super) broker: String,
    #[serde(serialize_with = "as_text")]
    pub(super) position: u64,
    topic: String,
    queue_id: i32,
    #[serde(serialize_with = "as_text")]
    queue_offset: u64,
    msg_id: String,
    tag: Option<String>,
    keys: Option<String>,
    /// Of a retry or a dead letter.
    origin_topic: Option<String>,
    reconsume_times: i32,
    pub(super) store_timestamp: i64,
    pub(super) born_host: String,
    size: usize,
    /// The start of the body; `None` if it is not text.
    preview: Option<String>,
    /// Of a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resent: Option<bool>,
}

/// JavaScript's numbers have only 53 bits.
fn as_text<S: Serializer>(number: &u64, to: S) -> std::result::Result<S::Ok, S::Error> {
    to.collect_str(number)
}

impl Summary {
    pub(super) fn of(broker: &str, record: &RecordRef<'_>) -> Summary {
        let short = |name| preview(record.property(name)?.as_bytes());
        let body = plain_body(record);
        Summary {
            broker: broker.to_owned(),
            position: record.physical_offset(),
            topic: record.topic().to_owned(),
            queue_id: record.queue_id(),
            queue_offset: record.queue_offset(),
            msg_id: short(properties::UNIQ_KEY).unwrap_or_else(|| offset_id(record)),
            tag: short(properties::TAGS),
            keys: short(properties::KEYS),
            origin_topic: short(properties::RETRY_TOPIC),
            reconsume_times: record.reconsume_times(),
            store_timestamp: record.store_timestamp(),
            born_host: record.born_host().to_string(),
            size: body.as_deref().unwrap_or_else(|| record.body()).len(),
            preview: body.and_then(|body| preview(&body)),
            resent: None,
        }
    }
}

/// The summary, with the complete properties and body.
pub(super) fn detail(broker: &str, record: &RecordRef<'_>) -> Value {
    let mut value = json!(Summary::of(broker, record));
    let body = plain_body(record);
    let all: BTreeMap<_, _> = properties::parse(record.properties()).collect();
    value["tag"] = json!(all.get(properties::TAGS));
    value["keys"] = json!(all.get(properties::KEYS));
    value["properties"] = json!(all);
    value["offsetMsgId"] = json!(offset_id(record));
    value["bornTimestamp"] = json!(record.born_timestamp());
    value["compressed"] = json!(body.is_none());
    value["bodyBase64"] = json!(STANDARD.encode(body.as_deref().unwrap_or_else(|| record.body())));
    value
}

pub(super) fn records(body: &[u8]) -> Result<Vec<RecordRef<'_>>> {
    let all = record::records(body).map(|it| it.map_err(Failure::upstream));
    all.collect()
}

fn offset_id(record: &RecordRef<'_>) -> String {
    id::offset_message_id(record.store_host(), record.physical_offset())
}

fn preview(bytes: &[u8]) -> Option<String> {
    let start = bytes.get(..PREVIEW_BYTES).unwrap_or(bytes);
    let text = match std::str::from_utf8(start) {
        Ok(text) => text,
        // The cut has split a character.
        Err(error) if error.error_len().is_none() && start.len() < bytes.len() => {
            std::str::from_utf8(&start[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    let is_binary = text.chars().any(|c| c.is_control() && !c.is_whitespace());
    (!is_binary).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftmq_admin::command::message_filter::PLAIN_BYTES_MAX;
    use raftmq_proto::message::compression::compress_zlib;
    use raftmq_proto::message::record::NewRecord;
    use raftmq_proto::message::sys_flag;

    use super::*;

    #[test]
    fn previews_are_text_or_nothing() {
        assert_eq!(preview("漢".repeat(100).as_bytes()), Some("漢".repeat(85)));
        assert_eq!(preview(b"a\nb"), Some("a\nb".to_owned()));
        assert_eq!((preview(b"\0\x01"), preview(b"a\xe6")), (None, None));
    }

    #[test]
    fn decompression_is_limited() {
        for (size, stays_compressed) in [(PLAIN_BYTES_MAX, false), (PLAIN_BYTES_MAX + 1, true)] {
            let body = compress_zlib(&vec![b'a'; size], 1);
            let mut record = NewRecord::new("127.0.0.1:1".parse().unwrap(), "T", &body);
            record.sys_flag = sys_flag::COMPRESSED;
            let mut bytes = BytesMut::new();
            record.encode(&mut bytes).unwrap();
            let shown = detail("b", &records(&bytes).unwrap()[0]);
            assert_eq!(shown["compressed"], stays_compressed);
            assert_eq!(
                shown["size"],
                [size, body.len()][usize::from(stays_compressed)]
            );
        }
    }
}
