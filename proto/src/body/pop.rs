//! Bodies of POP: batch acks, assignments, request modes and lag.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{MessageModel, MessageQueue, constants, json_bodies};

constants! {
    /// How a push consumer that lets the broker assign its queues gets messages.
    MessageRequestMode {
        /// Each queue belongs to one consumer.
        Pull = "PULL" @ 0,
        /// Consumers share the queues, and acknowledge each message.
        Pop = "POP" @ 1,
    }
}

/// Messages to acknowledge (200151), or whose invisible time is renewed (41004).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BatchAckMessageRequestBody {
    /// One for each pop and queue.
    pub acks: Vec<BatchAck>,
    /// The broker group.
    pub broker_name: String,
}

/// Messages that one pop took from one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchAck {
    /// Base64 of a little-endian bit set. Bit `i` stands for `start_offset + i`.
    #[serde(rename = "b", alias = "bitSet")]
    pub bit_set: String,
    /// The consumer group.
    #[serde(rename = "c", alias = "consumerGroup")]
    pub consumer_group: String,
    /// From the receipt handle.
    #[serde(rename = "it", alias = "invisibleTime")]
    pub invisible_time: i64,
    /// From the receipt handle.
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_time: i64,
    /// The queue.
    #[serde(rename = "q", alias = "queueId")]
    pub queue_id: i32,
    /// `0`, or RocketMQ's kind of retry topic.
    #[serde(rename = "r", alias = "retry")]
    pub retry: String,
    /// From the receipt handle.
    #[serde(rename = "rq", alias = "reviveQueueId")]
    pub revive_queue_id: i32,
    /// The offset of bit 0.
    #[serde(rename = "so", alias = "startOffset")]
    pub start_offset: i64,
    /// The topic.
    #[serde(rename = "t", alias = "topic")]
    pub topic: String,
}

impl BatchAck {
    /// The offsets in ascending order; `None` if the bit set or the start offset is invalid.
    pub fn offsets(&self) -> Option<impl Iterator<Item = u64> + use<>> {
        let start = u64::try_from(self.start_offset).ok()?;
        let bytes = STANDARD.decode(&self.bit_set).ok()?;
        let set = (0u64..).zip(bytes).filter(|(_, byte)| *byte != 0);
        Some(set.flat_map(move |(nth, byte)| {
            let bits = (0..8).filter(move |bit| byte >> bit & 1 == 1);
            bits.map(move |bit| start + 8 * nth + bit)
        }))
    }

    /// Sets start offset and bit set. The bit set takes a byte for every 8 offsets between the
    /// lowest and the highest, so distant offsets belong in separate batches.
    pub fn set_offsets(&mut self, offsets: &[u64]) {
        let start = offsets.iter().copied().min().unwrap_or(0);
        let mut bytes = Vec::new();
        for distance in offsets.iter().map(|offset| offset - start) {
            let nth = usize::try_from(distance / 8).unwrap_or(0);
            bytes.resize(bytes.len().max(nth + 1), 0u8);
            if let Some(byte) = bytes.get_mut(nth) {
                *byte |= 1 << (distance % 8);
            }
        }
        (self.start_offset, self.bit_set) = (start.cast_signed(), STANDARD.encode(bytes));
    }
}

/// Asks for a consumer's queues (400).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryAssignmentRequestBody {
    /// The consumer.
    pub client_id: String,
    /// Its group.
    pub consumer_group: String,
    /// Whether the group shares the messages.
    pub message_model: MessageModel,
    /// `AVG` or `AVG_BY_CIRCLE`.
    pub strategy_name: String,
    /// The topic.
    pub topic: String,
}

/// A consumer's queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryAssignmentResponseBody {
    /// `None` tells the consumer to keep what it has.
    pub message_queue_assignments: Option<Vec<MessageQueueAssignment>>,
}

/// One queue of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageQueueAssignment {
    /// Queue -1 stands for all queues of a broker group.
    pub message_queue: MessageQueue,
    /// How to read it.
    pub mode: MessageRequestMode,
}

/// The request mode of a consumer group on a topic (401).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SetMessageRequestModeRequestBody {
    /// The consumer group.
    pub consumer_group: String,
    /// The mode.
    pub mode: MessageRequestMode,
    /// A consumer also pops the queues of this many others; 0 or less: of all.
    pub pop_share_queue_num: i32,
    /// The topic.
    pub topic: String,
}

/// All request modes (402).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageRequestModeSerializeWrapper {
    /// By topic and consumer group.
    pub message_request_mode_map:
        BTreeMap<String, BTreeMap<String, SetMessageRequestModeRequestBody>>,
}

/// The lag of a consumer group in the topics that it pops (41005).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PopStats {
    /// By topic.
    pub topics: BTreeMap<String, PopLag>,
}

/// The lag in one topic of one broker group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PopLag {
    /// Store time of the oldest ready or open message in ms; 0 if there is none.
    pub oldest_timestamp: i64,
    /// Messages that were delivered and not acknowledged.
    pub open: u64,
    /// Messages that were never delivered, including those that a filter will skip.
    pub ready: u64,
}

json_bodies!(
    BatchAckMessageRequestBody,
    QueryAssignmentRequestBody,
    QueryAssignmentResponseBody,
    SetMessageRequestModeRequestBody,
    MessageRequestModeSerializeWrapper,
    PopStats,
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bit_set_is_little_endian_from_the_start_offset() {
        let json = br#"{"acks":[{"b":"BQI=","so":100,"consumerGroup":"g"}]}"#;
        let read = BatchAckMessageRequestBody::from_json(json).unwrap().acks;
        let offsets: Vec<_> = read[0].offsets().unwrap().collect();
        assert_eq!(offsets, [100, 102, 109]);
        let mut written = BatchAck {
            consumer_group: "g".to_owned(),
            ..BatchAck::default()
        };
        written.set_offsets(&[109, 100, 102]);
        assert_eq!([written], *read);
    }
}
