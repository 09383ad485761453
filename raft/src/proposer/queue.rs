//! The queue of submissions that wait to be proposed.
//!
//! As long as they all fit into one entry, they are proposed in the order in which they came. When
//! more are waiting, topics take turns, so that a topic with more messages than the group can store
//! does not delay the others. Submissions of one topic stay in order; operations, and steps
//! other than deduplicated sends, take turns as if they were one more topic.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use tokio::sync::mpsc;

use super::batch::Item;

/// The proposer's end of the queue.
pub(super) struct Queue {
    arrived: mpsc::UnboundedReceiver<Item>,
    /// Submissions by topic, `None` for operations and steps. Those in `arrived` came later.
    sorted: HashMap<Option<Arc<str>>, VecDeque<Item>>,
    /// The keys of `sorted`, the next one first.
    turns: VecDeque<Option<Arc<str>>>,
    /// Whether a topic's last submission was taken from `sorted`.
    has_drained_topic: bool,
}

impl Queue {
    pub(super) fn new(arrived: mpsc::UnboundedReceiver<Item>) -> Self {
        Queue {
            arrived,
            sorted: HashMap::new(),
            turns: VecDeque::new(),
            has_drained_topic: false,
        }
    }

    /// To be called when more submissions wait than fit into one entry: from now on topics take
    /// turns, until the queue is empty.
    pub(super) fn sort(&mut self) {
        while let Ok(item) = self.arrived.try_recv() {
            let topic = item.content.topic().cloned();
            self.sorted
                .entry(topic)
                .or_insert_with_key(|topic| {
                    self.turns.push_back(topic.clone());
                    VecDeque::new()
                })
                .push_back(item);
        }
    }

    /// Takes the next submission, if there is one.
    pub(super) fn take(&mut self) -> Option<Item> {
        if self.turns.is_empty() {
            return self.arrived.try_recv().ok();
        }
        self.sort();
        let topic = self.turns.pop_front()?;
        let waiting = self.sorted.get_mut(&topic)?;
        let item = waiting.pop_front();
        if waiting.is_empty() {
            self.has_drained_topic |= topic.is_some();
            self.sorted.remove(&topic);
        } else {
            self.turns.push_back(topic);
        }
        item
    }

    /// Whether, since the last call, a topic was drained while another has about `bytes` or more
    /// waiting.
    pub(super) fn has_served_quiet_topic(&mut self, bytes: usize) -> bool {
        let floods = |waiting: &VecDeque<Item>| {
            let first = waiting.front();
            first.is_some_and(|item| item.content.len * waiting.len() >= bytes)
        };
        std::mem::take(&mut self.has_drained_topic) && self.sorted.values().any(floods)
    }

    /// Waits for the next submission; `None` when all handles are gone.
    pub(super) async fn next(&mut self) -> Option<Item> {
        match self.take() {
            Some(item) => Some(item),
            None => self.arrived.recv().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftmq_proto::message::record::NewRecord;

    use super::*;
    use crate::proposer::admission::Admission;
    use crate::proposer::batch::Content;
    use crate::proposer::submission::{Messages, Submission, Waiter};

    /// A message for queue `nth` of a topic; an operation if the topic is empty.
    fn item(topic: &str, nth: i32) -> Item {
        let mut records = BytesMut::new();
        let record = NewRecord {
            queue_id: nth,
            ..NewRecord::new("127.0.0.1:2".parse().unwrap(), topic, b"")
        };
        record.encode(&mut records).unwrap();
        let messages = Messages {
            topic: topic.into(),
            queue_id: nth,
            records,
            count: 1,
        };
        let submission = match topic {
            "" => Submission::Ops(Vec::new()),
            _ => Submission::Messages(messages),
        };
        Item {
            content: Content::new(submission).unwrap(),
            waiter: Waiter::new(Box::new(drop)),
            admitted: Admission::new(9, 9).admit(0).unwrap(),
        }
    }

    fn told(item: Option<Item>) -> String {
        let item = item.unwrap();
        item.content.messages.map_or_else(
            || "op".to_owned(),
            |messages| format!("{}{}", messages.topic, messages.queue_id),
        )
    }

    /// When many submissions wait, a busy topic does not delay the others, and each topic stays in
    /// order. When few wait, they go in the order in which they came.
    #[test]
    fn topics_take_turns_when_much_waits() {
        let (tell, arrived) = mpsc::unbounded_channel();
        let mut queue = Queue::new(arrived);
        let send = |topic, nth| assert!(tell.send(item(topic, nth)).is_ok());
        for nth in 0..5 {
            send("hot", nth);
        }
        send("calm", 0);
        assert_eq!(told(queue.take()), "hot0");
        queue.sort();
        send("calm", 1);
        send("", 0);
        let order: Vec<_> = (0..7).map(|_| told(queue.take())).collect();
        let turns = ["hot1", "calm0", "op", "hot2", "calm1", "hot3", "hot4"];
        assert_eq!(order, turns);
        assert!(queue.take().is_none() && queue.sorted.is_empty());
        for topic in ["hot", "hot", "calm"] {
            send(topic, 9);
        }
        let order: Vec<_> = (0..3).map(|_| told(queue.take())).collect();
        assert_eq!(order, ["hot9", "hot9", "calm9"]);
    }
}
