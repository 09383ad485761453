//! Stores a copy of a message in another queue: when a delayed message is due, when a consumer sends a
//! message back, and when a transaction ends.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use raftmq_proto::message::properties::{self, PropertiesBuilder};
use raftmq_proto::message::record::{NewRecord, RecordError, RecordRef};
use raftmq_raft::Messages;
use raftmq_store::State;

use super::batch;

/// A copy of a stored message, for another queue. What has no field here is copied as it is.
pub(crate) struct MessageCopy<'a> {
    pub(crate) record: RecordRef<'a>,
    pub(crate) topic: Arc<str>,
    pub(crate) queue_id: i32,
    pub(crate) properties: PropertiesBuilder,
    pub(crate) sys_flag: i32,
    pub(crate) reconsume_times: i32,
    /// Physical offset of the half message, if it had one.
    pub(crate) half: u64,
}

impl<'a> MessageCopy<'a> {
    /// A copy for a queue.
    pub(crate) fn new(record: RecordRef<'a>, topic: Arc<str>, queue_id: i32) -> MessageCopy<'a> {
        MessageCopy {
            topic,
            queue_id,
            properties: PropertiesBuilder::from_encoded(record.properties()),
            sys_flag: record.sys_flag(),
            reconsume_times: record.reconsume_times(),
            half: 0,
            record,
        }
    }

    /// A copy for the queue that a message was sent to before it had to wait under a system topic; `None` if it names none.
    pub(crate) fn to_real_queue(record: RecordRef<'a>) -> Option<MessageCopy<'a>> {
        let topic = record.property(properties::REAL_TOPIC)?;
        let queue_id = record.property(properties::REAL_QID)?.parse().ok()?;
        Some(MessageCopy::new(record, Arc::from(topic), queue_id))
    }

    /// Chooses another queue if the topic has lost this one while the message was pending. No
    /// consumer would read it there.
    pub(crate) fn keep_readable(&mut self, state: &State) {
        self.queue_id = readable_queue(state, &self.topic, self.queue_id);
    }

    /// Sets an informational property if there is room for it. A message whose properties were
    /// accepted at the limit must still be deliverable.
    pub(crate) fn annotate(&mut self, name: &str, value: impl ToString) {
        let value = value.to_string();
        let old = self.properties.get(name);
        let kept = self.properties.as_str().len() - old.map_or(0, |old| name.len() + old.len() + 2);
        if kept + name.len() + value.len() + 2 <= properties::PROPERTIES_MAX {
            self.properties.set(name, &value);
        }
    }

    /// Has the copy stored under a system topic, to wait there. Its properties note the topic and the queue that it goes to later.
    pub(crate) fn wait_in(&mut self, topic: &str, queue_id: i32) {
        let real = std::mem::replace(&mut self.topic, Arc::from(topic));
        let real_queue = std::mem::replace(&mut self.queue_id, queue_id);
        self.properties.set(properties::REAL_TOPIC, &real);
        let real_queue = real_queue.to_string();
        self.properties.set(properties::REAL_QID, &real_queue);
    }

    /// The copy as a record to propose.
    pub(crate) fn messages(&self, store_host: SocketAddr) -> Result<Messages, RecordError> {
        let mut records = BytesMut::new();
        NewRecord {
            queue_id: self.queue_id,
            flag: self.record.flag(),
            sys_flag: self.sys_flag,
            born_timestamp: self.record.born_timestamp(),
            born_host: self.record.born_host(),
            store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.half.cast_signed(),
            body: self.record.body(),
            topic: &self.topic,
            properties: self.properties.as_str(),
        }
        .encode(&mut records)?;
        Ok(batch(Arc::clone(&self.topic), self.queue_id, records, 1))
    }
}

/// The queue of a pending message: its own, unless the topic has lost that meanwhile.
pub fn readable_queue(state: &State, topic: &str, id: i32) -> i32 {
    match state.topic(topic) {
        Some(it) if it.read_queue_nums > 0 && id >= it.read_queue_nums.max(it.write_queue_nums) => {
            id % it.read_queue_nums
        }
        _ => id,
    }
}
