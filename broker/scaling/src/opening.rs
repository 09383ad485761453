//! New queues of a topic with broadcasting consumers are readable before they are writable.
//!
//! Such a consumer keeps its own offsets, and begins a queue at its end once it finds the queue in a
//! route. It would never get what a producer with a newer route has sent there until then.

use raftmq_proto::body::TopicConfig;
use serde::{Deserialize, Serialize};

use crate::layout;

/// A topic whose `writeQueueNums` is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// Its `readQueueNums`.
    pub readable: i32,
    /// Its `writeQueueNums` until then.
    pub held: i32,
    /// Its `writeQueueNums` afterwards.
    pub wanted: i32,
}

impl Opening {
    /// Lowers a topic's write queues to those that consumers know, if it has further readable ones.
    pub fn begin(config: &mut TopicConfig, known: i32) -> Option<Opening> {
        let (readable, wanted) = (config.read_queue_nums, config.write_queue_nums);
        (readable.min(wanted) > known && layout::number(config) == 0).then(|| {
            config.write_queue_nums = known;
            Opening {
                readable,
                held: known,
                wanted,
            }
        })
    }

    /// The topic with all of its write queues; `None` if its queues were changed meanwhile.
    pub fn end(self, config: &TopicConfig) -> Option<TopicConfig> {
        let shape = (
            config.read_queue_nums,
            config.write_queue_nums,
            layout::number(config),
        );
        (shape == (self.readable, self.held, 0)).then(|| TopicConfig {
            write_queue_nums: self.wanted,
            ..config.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_queues_wait_and_a_later_change_wins() {
        let topic = |queues| TopicConfig::new("T", queues, 6);
        assert_eq!(Opening::begin(&mut topic(4), 4), None);
        let mut held = topic(8);
        let opening = Opening::begin(&mut held, 4).unwrap();
        assert_eq!((held.read_queue_nums, held.write_queue_nums), (8, 4));
        assert_eq!(opening.end(&held), Some(topic(8)));
        assert_eq!(opening.end(&topic(4)), None);
    }
}
