//! Reads of the group's applied state, for processors.

use std::sync::Arc;

use bytes::Bytes;
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::message::record::RecordRef;
use raftmq_raft::Group;

use crate::features::locks::Locks;
use crate::features::send::checks::Lookup;

/// Topics, groups and records as this member has applied them.
#[derive(Clone)]
pub(crate) struct GroupLookup {
    group: Group,
    locks: Arc<Locks>,
}

impl GroupLookup {
    pub(crate) fn new(group: Group, locks: Arc<Locks>) -> GroupLookup {
        GroupLookup { group, locks }
    }

    /// The message at a physical offset, if the unit of its queue points there. Otherwise a client could write bytes into a
    /// message's body that look like a record at that place.
    pub(crate) fn message_at(&self, physical_offset: u64) -> Option<Bytes> {
        let state = &self.group.store().state;
        let bytes = state.record_at(physical_offset).ok()?;
        let record = RecordRef::parse(&bytes).ok()?;
        let (topic, queue_id) = (record.topic(), record.queue_id());
        let units = state.units(topic, queue_id, record.queue_offset(), 1);
        let is_there = units.ok()?.first()?.physical_offset == physical_offset;
        is_there.then_some(bytes)
    }
}

impl Lookup for GroupLookup {
    fn topic(&self, name: &str) -> Option<Arc<TopicConfig>> {
        self.group.store().state.topic(name)
    }

    fn group(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        self.group.store().state.group(name)
    }

    fn holds_locks(&self, group: &str) -> bool {
        self.locks.is_any_live(group)
    }
}
