//! The next offset of each queue, computed from the log's entries as a member does that applies them.

use std::collections::{HashMap, HashSet};

use raftmq_proto::body::{self, TopicConfig};
use raftmq_proto::command::Op;

/// The next offset of each queue that the log has shown so far.
#[derive(Default)]
pub(crate) struct Queues {
    next: HashMap<String, HashMap<i32, u64>>,
    topics: HashSet<String>,
    /// Whether something of the log was not seen: its beginning, or a damaged part.
    partial: bool,
    /// Topics that were deleted behind the part that was not seen: all is known of their queues.
    known: HashSet<String>,
}

impl Queues {
    /// To be called where a part of the log is missing. Each queue then goes on with the offset of its next message that is seen.
    pub(crate) fn skip(&mut self) {
        self.next.clear();
        self.topics.clear();
        self.known.clear();
        self.partial = true;
    }

    /// Whether a queue of the topic begins at 0 if nothing was seen of it.
    fn is_known(&self, topic: &str) -> bool {
        !self.partial || self.known.contains(topic)
    }

    pub(crate) fn op(&mut self, op: &Op) {
        match op {
            Op::PutTopic(put) => {
                if let Ok(config) = body::from_json::<TopicConfig>(&put.config_json)
                    && self.topics.insert(config.topic_name.clone())
                    && self.is_known(&config.topic_name)
                {
                    self.next.remove(&config.topic_name);
                }
            }
            Op::DeleteTopic(delete) => {
                self.topics.remove(&delete.topic);
                self.next.remove(&delete.topic);
                if self.partial {
                    self.known.insert(delete.topic.clone());
                }
            }
            Op::StartQueue(start) => {
                let queues = self.next.entry(start.topic.clone()).or_default();
                queues.entry(start.queue_id).or_insert(start.offset);
            }
            Op::PutGroup(_) | Op::Expire(_)
            | Op::DeleteGroup(_)
            | Op::SaveOffsets(_)
            | Op::PutKv(_)
            | Op::DeleteKv(_)
            | Op::TrimLog(_)
            // What a step changes depends on its messages, see `step`.
            | Op::Step(_) => {}
        }
    }

    /// Counts the messages of a step, given as topic, queue and offset, and returns true. If one of them is not the next of its queue, the
    /// step is refused: none of them is counted.
    pub(crate) fn step(&mut self, messages: &[(&str, i32, u64)]) -> bool {
        let mut next = HashMap::new();
        let is_applied = messages.iter().all(|&(topic, queue_id, offset)| {
            let known = || self.next(topic, queue_id).unwrap_or(offset);
            let next = next.entry((topic, queue_id)).or_insert_with(known);
            let is_next = *next == offset;
            *next = offset.saturating_add(1);
            is_next
        });
        // `record` refuses none here: each offset was just found to be the next one.
        is_applied
            && messages
                .iter()
                .all(|(topic, queue_id, offset)| self.record(topic, *queue_id, *offset))
    }

    /// Counts a message, and returns true. If it is not the next of its queue, it is refused, and not counted.
    pub(crate) fn record(&mut self, topic: &str, queue_id: i32, offset: u64) -> bool {
        if self
            .next(topic, queue_id)
            .is_some_and(|next| next != offset)
        {
            return false;
        }
        let next = offset.saturating_add(1);
        if let Some(queues) = self.next.get_mut(topic) {
            queues.insert(queue_id, next);
        } else {
            let queues = HashMap::from([(queue_id, next)]);
            self.next.insert(topic.to_owned(), queues);
        }
        true
    }

    /// The next offset of a queue; `None` if the part of the log that tells it was not seen.
    pub(crate) fn next(&self, topic: &str, queue_id: i32) -> Option<u64> {
        let queues = self.next.get(topic);
        let next = queues.and_then(|queues| queues.get(&queue_id)).copied();
        next.or_else(|| self.is_known(topic).then_some(0))
    }

    /// Number of queues seen.
    pub(crate) fn count(&self) -> usize {
        self.next.values().map(HashMap::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_proto::command::{DeleteTopic, StartQueue};

    #[test]
    fn offsets_are_dense_until_a_topic_goes() {
        let mut queues = Queues::default();
        let delete = Op::DeleteTopic(DeleteTopic { topic: "T".into() });
        assert!(queues.record("T", 0, 0));
        assert!(queues.record("T", 0, 1));
        assert!(!queues.record("T", 0, 3));
        assert!(queues.record("T", 0, 2));
        assert!(!queues.record("T", 1, 5));
        queues.op(&delete);
        // This one was under way when the topic was deleted.
        assert!(!queues.record("T", 0, 3));
        assert!(queues.record("T", 0, 0));
        queues.op(&Op::StartQueue(StartQueue {
            topic: "T".into(),
            queue_id: 7,
            offset: 9,
        }));
        assert!(queues.record("T", 7, 9));
        queues.skip();
        assert_eq!(queues.next("T", 0), None);
        assert!(queues.record("T", 0, 100));
        assert_eq!(queues.next("T", 0), Some(101));
        queues.op(&delete);
        assert!(!queues.record("T", 0, 101));
        assert!(queues.record("T", 0, 0));
    }

    #[test]
    fn steps_are_taken_as_a_whole() {
        let mut queues = Queues::default();
        assert!(queues.step(&[("T", 0, 0), ("U", 0, 0), ("T", 0, 1)]));
        assert!(!queues.step(&[("T", 0, 2), ("U", 0, 2)]));
        assert!(!queues.step(&[("T", 0, 2), ("T", 0, 2)]));
        assert_eq!(
            (queues.next("T", 0), queues.next("U", 0)),
            (Some(2), Some(1))
        );
        queues.skip();
        assert!(queues.step(&[("T", 0, 7), ("T", 0, 8)]));
        assert!(queues.record("T", 0, 9));
    }
}
