//! The destination's copy of a source record.

use std::borrow::Cow;
use std::net::SocketAddr;

use bytes::BytesMut;
use raftmq_proto::message::properties::{self as p, PropertiesBuilder};
use raftmq_proto::message::record::{NewRecord, RecordRef, stamp_store_timestamp};
use raftmq_proto::message::{id, sys_flag};

/// RocketMQ's checksum of a whole record, which would be wrong in the copy.
pub(crate) const RECORD_CRC: &str = "__CRC32#";

/// What becomes of a wanted message that is itself a link's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marked {
    /// It is copied again.
    Copied,
    /// It is left out, as it came from the destination or reaches it by another link.
    Omitted,
    /// It is left out, and the destination probably lacks it.
    Skipped,
}

/// Decides how a copy differs from its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose<'a> {
    /// For a link. It is marked with this name of the source cluster.
    Link(&'a str),
    /// For an adoption, before the cut. It keeps its store time.
    Shadow,
    /// For an adoption, after the cut. It follows newer messages, so it gets a new store time.
    Drain,
}

/// Where copies go, and which messages are wanted.
pub struct Target<'a> {
    /// The destination topic.
    pub topic: &'a str,
    /// Its number of write queues, at least 1.
    pub queues: i32,
    /// What the copies are for.
    pub purpose: Purpose<'a>,
    /// The destination's leader.
    pub store_host: SocketAddr,
    /// The destination's `maxMessageSize`.
    pub body_max: usize,
    /// The link's filter, for a message's properties.
    pub filter: &'a dyn Fn(&str) -> bool,
}

impl Target<'_> {
    /// Appends the copy. The record is stored in its queue directly, so its properties do not delay
    /// it or begin a transaction again.
    pub(crate) fn copy(
        &self,
        record: RecordRef<'_>,
        queue_id: i32,
        out: &mut BytesMut,
    ) -> Result<(), String> {
        let (size, limit) = (record.body().len(), self.body_max);
        if size > limit {
            return Err(format!(
                "its body has {size} bytes, the limit is maxMessageSize = {limit}"
            ));
        }
        record.verify_body_crc().map_err(|it| it.to_string())?;
        let mut properties = PropertiesBuilder::from_encoded(record.properties());
        properties.remove(p::POP_CK);
        properties.remove(RECORD_CRC);
        if record.property(p::UNIQ_KEY).is_none() {
            // Consumers of the source see this as the message's ID.
            let id = id::offset_message_id(record.store_host(), record.physical_offset());
            properties.set(p::UNIQ_KEY, &id);
        }
        let mut flags = record.sys_flag();
        if let Purpose::Link(source_cluster) = self.purpose {
            flags = sys_flag::with_transaction_type(flags, sys_flag::TRANSACTION_NOT_TYPE);
            properties.set(p::LINK_SOURCE, source_cluster);
            if properties.get(p::LINK_SOURCE).is_none() {
                properties.set(p::LINK_SOURCE, "unnamed");
            }
        }
        let copy = NewRecord {
            queue_id,
            flag: record.flag(),
            sys_flag: flags,
            born_timestamp: record.born_timestamp(),
            born_host: record.born_host(),
            store_host: self.store_host,
            reconsume_times: record.reconsume_times(),
            prepared_transaction_offset: 0,
            body: record.body(),
            topic: self.topic,
            properties: properties.as_str(),
        };
        let start = out.len();
        copy.encode(out).map_err(|it| it.to_string())?;
        if self.purpose == Purpose::Shadow {
            stamp_store_timestamp(&mut out[start..], record.store_timestamp());
        }
        Ok(())
    }
}

/// The properties of a sent message without a link's mark. An application that forwards a copy
/// makes a new message, which links have to copy.
pub fn without_mark(properties: &str) -> Cow<'_, str> {
    if p::get(properties, p::LINK_SOURCE).is_none() {
        return properties.into();
    }
    p::encode(p::parse(properties).filter(|(name, _)| *name != p::LINK_SOURCE)).into()
}
