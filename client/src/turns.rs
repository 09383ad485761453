//! Round-robin selection of a send's queue.
//!
//! Each topic has its own counter. With a shared one, a producer that alternates between two topics
//! would use only every second queue of each.

use std::collections::HashMap;

use parking_lot::Mutex;
use raftmq_proto::body::MessageQueue;

#[derive(Debug)]
pub(crate) struct Turns {
    first: usize,
    /// Bounded, because only topics with a route get here.
    topics: Mutex<HashMap<String, usize>>,
}

impl Turns {
    pub(crate) fn new(first: usize) -> Turns {
        let topics = Mutex::default();
        Turns { first, topics }
    }

    /// The next of one topic's queues; not one of the broker group `avoid` if there is another.
    pub(crate) fn next<'a>(
        &self,
        queues: &'a [MessageQueue],
        avoid: Option<&str>,
    ) -> Option<&'a MessageQueue> {
        let (topic, mut topics) = (&queues.first()?.topic, self.topics.lock());
        let turn = match topics.get_mut(topic) {
            Some(turn) => turn,
            None => topics.entry(topic.clone()).or_insert(self.first),
        };
        let mut order = (1..=queues.len()).map(|step| (*turn + step) % queues.len());
        let other = order.find(|nth| avoid != Some(&queues[*nth].broker_name));
        *turn = other.unwrap_or((*turn + 1) % queues.len());
        queues.get(*turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(topic: &str) -> [MessageQueue; 4] {
        [(0, "a"), (1, "a"), (2, "b"), (3, "b")].map(|(queue_id, broker)| MessageQueue {
            topic: topic.to_owned(),
            broker_name: broker.to_owned(),
            queue_id,
        })
    }

    #[test]
    fn alternating_topics_each_use_all_queues() {
        let turns = Turns::new(7);
        let next = |topic| turns.next(&queues(topic), None).unwrap().queue_id;
        let ids = ["T", "U", "T", "U", "T", "U", "T", "U"].map(next);
        assert_eq!(ids, [0, 0, 1, 1, 2, 2, 3, 3]);
    }

    #[test]
    fn a_failed_group_is_avoided_unless_it_is_the_only_one() {
        let (turns, all) = (Turns::new(3), queues("T"));
        let next = |count| turns.next(&all[..count], Some("a")).map(|it| it.queue_id);
        assert_eq!([4, 4, 4, 2, 2].map(next), [2, 3, 2, 1, 0].map(Some));
        assert_eq!(next(0), None);
    }
}
