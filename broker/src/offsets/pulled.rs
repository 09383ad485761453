//! The offsets at which groups last pulled from this leader.

use std::collections::HashMap;
use std::sync::Arc;

use super::pending_offsets::OffsetKey;
use crate::limits::{self, Usage};

/// Topic → queue → offset.
type OffsetsByQueue = HashMap<Arc<str>, HashMap<i32, i64>>;

#[derive(Default)]
pub(super) struct Pulled {
    groups: HashMap<Arc<str>, OffsetsByQueue>,
    used: Usage,
}

impl Pulled {
    pub(super) fn get(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.groups.get(group)?.get(topic)?.get(&queue_id).copied()
    }

    /// Records a position. A full table logs a warning instead of failing the pull.
    pub(super) fn set(&mut self, group: &Arc<str>, topic: &Arc<str>, queue_id: i32, offset: i64) {
        let topics = self.groups.get_mut(group);
        if let Some(known) = topics.and_then(|topics| topics.get_mut(topic)?.get_mut(&queue_id)) {
            *known = offset;
        } else if let Ok(used) = limits::PULL_POSITIONS.grow(self.used, usage(group, topic, 1)) {
            self.used = used;
            let topics = self.groups.entry(Arc::clone(group)).or_default();
            let queues = topics.entry(Arc::clone(topic)).or_default();
            queues.insert(queue_id, offset);
        }
    }

    pub(super) fn of_topic(&self, topic: &str) -> impl Iterator<Item = OffsetKey> {
        self.groups.iter().flat_map(move |(group, topics)| {
            let queues = topics.get(topic).into_iter().flat_map(HashMap::keys);
            queues.map(move |queue_id| OffsetKey::new(group, topic, *queue_id))
        })
    }

    pub(super) fn remove_topic(&mut self, topic: &str) {
        self.groups.retain(|group, topics| {
            if let Some(queues) = topics.remove(topic) {
                self.used -= usage(group, topic, queues.len());
            }
            !topics.is_empty()
        });
    }

    pub(super) fn remove_group(&mut self, group: &str) {
        for (topic, queues) in self.groups.remove(group).unwrap_or_default() {
            self.used -= usage(group, &topic, queues.len());
        }
    }
}

fn usage(group: &str, topic: &str, queues: usize) -> Usage {
    Usage::new(queues, queues * (group.len() + topic.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_topics_and_groups_free_their_positions() {
        let mut pulled = Pulled::default();
        for (group, topic, queue_id) in [("g", "T", 0), ("g", "T", 0), ("g", "U", 1), ("h", "T", 0)]
        {
            pulled.set(&group.into(), &topic.into(), queue_id, 5);
        }
        assert_eq!(pulled.of_topic("T").count(), 2);
        pulled.remove_topic("T");
        assert_eq!(pulled.used, Usage::one(2));
        pulled.remove_group("g");
        assert_eq!((pulled.used, pulled.groups.len()), (Usage::default(), 0));
    }
}
