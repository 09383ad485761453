//! Sizes of the state that the broker checks against its limits.

use super::State;

impl State {
    /// The number of consumer offsets, and the bytes of their group and topic names. Scans all
    /// pairs of group and topic.
    pub fn offset_usage(&self) -> (usize, usize) {
        let (mut count, mut bytes) = (0, 0);
        for (group, topics) in &self.tables().offsets {
            for (topic, offsets) in topics {
                count += offsets.len();
                bytes += offsets.len() * (group.len() + topic.len());
            }
        }
        (count, bytes)
    }

    /// Whether any consume queue exists. The first message of a queue creates it.
    pub fn has_queues(&self) -> bool {
        !self.tables().queues.is_empty()
    }

    /// The highest id among a topic's consume queues. These remain when the topic is configured
    /// with fewer queues.
    pub fn last_queue_id(&self, topic: &str) -> Option<i32> {
        let tables = self.tables();
        tables.queues.get(topic)?.iter().map(|(id, _)| id).max()
    }
}
