//! The one place where records become a write to a topic.

use std::sync::Arc;

use bytes::BytesMut;
use raftmq_raft::Messages;

/// `count` encoded records for one queue, as the group's proposer takes them.
pub(crate) fn batch(topic: Arc<str>, queue_id: i32, records: BytesMut, count: u32) -> Messages {
    debug_assert!(count > 0 && !records.is_empty());
    Messages {
        topic,
        queue_id,
        records,
        count,
    }
}
