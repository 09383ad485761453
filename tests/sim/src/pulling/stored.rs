//! The messages of the consumers' topic, read from the committed entries.

use std::collections::BTreeMap;

use raftmq_proto::body::{TopicConfig, from_json};
use raftmq_proto::command::Op;
use raftmq_proto::message::record::RecordRef;

use super::topic;
use crate::os::{self, Nanos};
use crate::replay::message;

pub struct Message {
    pub number: u64,
    /// Of the term in which it was appended.
    pub era: u64,
    position: u64,
    /// When a trim, a purge or the topic's deletion removed it.
    pub removed_at: Option<Nanos>,
    /// Whether its topic was deleted.
    pub is_deleted: bool,
}

/// The messages of each queue, by offset.
pub type Queues = BTreeMap<i32, Vec<Message>>;

#[derive(Default)]
pub struct Stored {
    pub current: Queues,
    /// What the topic had at each of its deletions.
    pub deleted: Vec<Queues>,
    exists: bool,
}

fn is_topic(config_json: &[u8]) -> bool {
    from_json::<TopicConfig>(config_json).is_ok_and(|it| it.topic_name == topic())
}

impl Stored {
    pub fn apply(&mut self, op: &Op) {
        match op {
            Op::TrimLog(trim) => self.remove(|_, _, it| it.position < trim.position),
            Op::Expire(expire) if expire.topic == topic() => {
                self.remove(|queue, offset, _| Some(&offset) < expire.minimums.get(&queue));
            }
            Op::DeleteTopic(delete) if delete.topic == topic() => {
                self.remove(|_, _, _| true);
                self.current
                    .values_mut()
                    .flatten()
                    .for_each(|it| it.is_deleted = true);
                self.deleted.push(std::mem::take(&mut self.current));
                self.exists = false;
            }
            // Sends that were in flight at the deletion are deleted with the old topic.
            Op::PutTopic(put) if !self.exists && is_topic(&put.config_json) => {
                self.current.clear();
                self.exists = true;
            }
            _ => {}
        }
    }

    fn remove(&mut self, is_removed: impl Fn(i32, u64, &Message) -> bool) {
        for (queue, messages) in &mut self.current {
            for (offset, message) in (0..).zip(messages) {
                if is_removed(*queue, offset, message) {
                    message.removed_at.get_or_insert(os::now());
                }
            }
        }
    }

    /// As members do, this rejects a record that is not the next one of its queue.
    pub fn push(&mut self, record: &RecordRef<'_>, era: u64) {
        // A send that was in flight at the deletion is deleted too. A held pull may still get it.
        let is_deleted = !self.exists && !self.deleted.is_empty();
        let queue = self.current.entry(record.queue_id()).or_default();
        if record.queue_offset() == queue.len() as u64 {
            queue.push(Message {
                number: message(record.body()).expect("a known message").0,
                era,
                position: record.physical_offset(),
                removed_at: is_deleted.then(os::now),
                is_deleted,
            });
        }
    }
}
