//! The queues over which a resized topic's keys are hashed. Each broker group of the topic stores
//! them as attributes, so they change in the same entry as its queues.

use std::collections::BTreeMap;

use raftmq_proto::body::TopicConfig;
use serde::{Deserialize, Serialize};

/// The attribute with the [`Layout`], such as `7;broker-a:4;broker-b:0`. Only a resize sets it.
pub const ATTRIBUTE: &str = "queue.layout";
/// The attribute with its number alone, which each send reads.
pub const NUMBER_ATTRIBUTE: &str = "queue.layout.number";
/// In a keyed send, the number of the layout that chose the queue. In a rejection that a later
/// attempt can avoid, the broker's [`ATTRIBUTE`], or nothing.
pub const FIELD: &str = "raftmqLayout";

/// See the module's description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Rises with each resize. 0 stands for a topic that was never resized.
    pub number: u64,
    /// Writable queues by broker group, including the groups that have none any more.
    pub queues: BTreeMap<String, u16>,
}

impl Layout {
    /// The layout of a topic that was resized.
    pub fn of(topic: &TopicConfig) -> Option<Layout> {
        Layout::parse(topic.attributes.get(ATTRIBUTE)?)
    }

    /// Reads the value of [`ATTRIBUTE`].
    pub fn parse(text: &str) -> Option<Layout> {
        let (number, shares) = text.split_once(';')?;
        let share = |text: &str| {
            let (broker, count) = text.rsplit_once(':')?;
            Some((broker.to_owned(), count.parse().ok()?))
        };
        Some(Layout {
            number: number.parse().ok()?,
            queues: shares.split(';').map(share).collect::<Option<_>>()?,
        })
    }

    /// Such as `broker-a:4;broker-b:0`.
    pub fn shares(&self) -> String {
        Vec::from_iter(
            self.queues
                .iter()
                .map(|(broker, count)| format!("{broker}:{count}")),
        )
        .join(";")
    }

    /// The writable queues of a broker group.
    pub fn share(&self, broker: &str) -> i32 {
        self.queues.get(broker).copied().unwrap_or(0).into()
    }

    /// Changes a broker group's topic. No queue stops being readable: timers and open transactions
    /// still go to the one that they were sent to.
    pub fn install(&self, broker: &str, topic: &mut TopicConfig) {
        let share = self.share(broker);
        topic.read_queue_nums = topic.read_queue_nums.max(topic.write_queue_nums).max(share);
        topic.write_queue_nums = share;
        topic.attributes.extend([
            (
                ATTRIBUTE.to_owned(),
                format!("{};{}", self.number, self.shares()),
            ),
            (NUMBER_ATTRIBUTE.to_owned(), self.number.to_string()),
        ]);
    }

    /// The broker group and queue that `choose` picks, given how many queues there are.
    pub fn queue(&self, choose: impl FnOnce(usize) -> usize) -> Option<(&str, i32)> {
        let total: usize = self.queues.values().map(|it| usize::from(*it)).sum();
        let mut nth = choose(Some(total).filter(|it| *it > 0)?);
        for (broker, count) in &self.queues {
            match nth.checked_sub(usize::from(*count)) {
                Some(rest) => nth = rest,
                None => return Some((broker, i32::try_from(nth).ok()?)),
            }
        }
        None
    }
}

/// The number of a topic's layout.
pub fn number(topic: &TopicConfig) -> u64 {
    topic
        .attributes
        .get(NUMBER_ATTRIBUTE)
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

/// Whether only a resize may change this attribute.
pub fn is_attribute(key: &str) -> bool {
    key == ATTRIBUTE || key == NUMBER_ATTRIBUTE
}
