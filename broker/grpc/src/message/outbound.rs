//! Converts a stored record to a message for a client.

use std::collections::BTreeMap;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use raftmq_proto::lite::NAME_PROPERTY;
use raftmq_proto::message::id::offset_message_id;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{properties as p, sys_flag};
use raftmq_remoting::log_limited;

use super::{BORN_HOST, TRACE_CONTEXT, body, is_system_property};
use crate::limits::MIB;
use crate::time::timestamp;
use crate::v2::{
    DeadLetterQueue, Digest, DigestType, Encoding, Message, MessageType, Resource, SystemProperties,
};

/// Above every `maxMessageSize`.
const INFLATED_MAX: usize = 15 * MIB;

/// `record` lies in `bytes`, so an uncompressed body is not copied.
pub(crate) fn outbound(record: &RecordRef<'_>, bytes: &Bytes, topic: Resource) -> Message {
    let (body, encoding) = plain_body(record, bytes);
    let mut system = SystemProperties {
        body_digest: Some(Digest {
            r#type: DigestType::Md5.into(),
            checksum: format!("{:032X}", u128::from_be_bytes(Md5::digest(&body).into())),
        }),
        body_encoding: encoding.into(),
        born_timestamp: Some(timestamp(record.born_timestamp())),
        store_timestamp: Some(timestamp(record.store_timestamp())),
        store_host: record.store_host().to_string(),
        queue_id: record.queue_id(),
        queue_offset: Some(record.queue_offset().cast_signed()),
        delivery_attempt: Some(record.reconsume_times().saturating_add(1)),
        ..SystemProperties::default()
    };
    let mut user_properties = BTreeMap::new();
    let (mut is_transaction, mut is_delayed, mut due) = (false, false, None);
    let (mut origin_topic, mut origin_id) = (None, None);
    for (name, value) in p::parse(record.properties()) {
        match name {
            p::TAGS => system.tag = Some(value.to_owned()),
            p::KEYS => system.keys = value.split_whitespace().map(str::to_owned).collect(),
            p::UNIQ_KEY => value.clone_into(&mut system.message_id),
            p::SHARDING_KEY => system.message_group = Some(value.to_owned()),
            p::PRIORITY => system.priority = value.parse().ok(),
            p::TRAN_MSG => is_transaction = value == "true",
            p::DELAY => is_delayed |= value.parse().is_ok_and(|level: i32| level > 0),
            p::TIMER_DELIVER_MS => due = value.parse().ok(),
            p::TIMER_OUT_MS => due = due.or_else(|| value.parse().ok()),
            p::DLQ_ORIGIN_TOPIC => origin_topic = Some(value),
            p::DLQ_ORIGIN_MESSAGE_ID => origin_id = Some(value),
            NAME_PROPERTY => system.lite_topic = Some(value.to_owned()),
            BORN_HOST => value.clone_into(&mut system.born_host),
            TRACE_CONTEXT => system.trace_context = Some(value.to_owned()),
            _ => {}
        }
        if !is_system_property(name) {
            user_properties.insert(name.to_owned(), value.to_owned());
        }
    }
    if system.message_id.is_empty() {
        system.message_id = offset_message_id(record.store_host(), record.physical_offset());
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host().ip().to_string();
    }
    system.delivery_timestamp = due.map(timestamp);
    system.dead_letter_queue = origin_topic
        .zip(origin_id)
        .map(|(topic, id)| DeadLetterQueue {
            topic: topic.to_owned(),
            message_id: id.to_owned(),
        });
    system.set_message_type(if is_transaction {
        MessageType::Transaction
    } else if is_delayed || due.is_some() {
        MessageType::Delay
    } else if system.message_group.is_some() {
        MessageType::Fifo
    } else if system.priority.is_some() {
        MessageType::Priority
    } else if system.lite_topic.is_some() {
        MessageType::Lite
    } else {
        MessageType::Normal
    });
    Message {
        topic: Some(topic),
        user_properties,
        system_properties: Some(system),
        body,
    }
}

/// A body that cannot be decompressed is delivered as stored, so that its consumer can fail it
/// and it ends as a dead letter.
fn plain_body(record: &RecordRef<'_>, bytes: &Bytes) -> (Bytes, Encoding) {
    let stored = bytes.slice_ref(record.body());
    if !sys_flag::is_compressed(record.sys_flag()) {
        return (stored, Encoding::Identity);
    }
    match body::inflate(record.sys_flag(), &stored, INFLATED_MAX) {
        Ok(plain) => (plain.into(), Encoding::Identity),
        Err(error) => {
            let (topic, position) = (record.topic(), record.physical_offset());
            log_limited!(
                warn,
                topic,
                position,
                %error,
                "cannot decompress a message body; delivering it compressed"
            );
            (stored, Encoding::Gzip)
        }
    }
}
