//! The offset that each connection has last looked up in a queue, by time or as the queue's end.
//!
//! A pull at such an offset proves that the consumer has chosen it here and now. So neither a fork
//! nor the deletion of an earlier topic of that name moves the consumer back.

use std::collections::HashMap;
use std::net::SocketAddr;

use raftmq_proto::frame::RemotingCommand;

use super::Offsets;
use super::pending_offsets::OffsetKey;
use crate::base::request::Outcome;

/// About 16 MiB with the longest names. Beyond this, all lookups are forgotten.
const LOOKUPS_MAX: usize = 65_536;

/// By connection, topic and queue. A lookup names no consumer group.
pub(super) type Lookups = HashMap<(SocketAddr, String, i32), i64>;

impl Offsets {
    /// Passes on the response to a lookup, and remembers it if its consumer could be moved back.
    pub(crate) fn note_lookup(
        &self,
        address: SocketAddr,
        request: &RemotingCommand,
        outcome: Outcome,
    ) -> Outcome {
        let found = || {
            let topic = request.ext_fields.get("topic")?;
            self.cx.state().topic(topic)?;
            let queue_id = request.ext_fields.get("queueId")?.parse().ok()?;
            let offset = outcome.as_ref().ok()?.ext_fields.get("offset")?;
            Some(((address, topic.to_owned(), queue_id), offset.parse().ok()?))
        };
        if (self.has_forks() || !self.resets.is_empty())
            && let Some((key, offset)) = found()
        {
            let mut lookups = self.lookups.lock();
            if lookups.len() >= LOOKUPS_MAX {
                lookups.clear();
            }
            lookups.insert(key, offset);
        }
        outcome
    }

    pub(super) fn has_looked_up(&self, address: SocketAddr, key: &OffsetKey, offset: i64) -> bool {
        let key = (address, key.topic.to_string(), key.queue_id);
        self.lookups.lock().get(&key) == Some(&offset)
    }
}
