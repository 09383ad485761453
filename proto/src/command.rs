//! Metadata commands: what travels in a Raft entry beside message records.
//!
//! Encoded as protobuf. Members of different versions may share a group for a while, so fields
//! are only ever added; an operation that a member does not know is an error there, never skipped:
//! skipping it would let its state drift apart from the others'.

use prost::Message as _;
use thiserror::Error;

/// Operations of one Raft entry. They are applied in order, and before the entry's records; only records that belong to a [`Step`] are
/// applied together with it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Command {
    /// The leader's clock when it proposed, in ms; apply reads no clock of its own.
    pub time_ms: i64,
    /// What to do.
    pub ops: Vec<Op>,
}

/// One change of the replicated state.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Op {
    /// Creates or replaces a topic.
    #[prost(message, tag = "1")]
    PutTopic(PutTopic),
    /// Deletes a topic.
    #[prost(message, tag = "2")]
    DeleteTopic(DeleteTopic),
    /// Creates or replaces a subscription group.
    #[prost(message, tag = "3")]
    PutGroup(PutGroup),
    /// Deletes a subscription group.
    #[prost(message, tag = "4")]
    DeleteGroup(DeleteGroup),
    /// Saves consumer offsets.
    #[prost(message, tag = "5")]
    SaveOffsets(SaveOffsets),
    /// Sets a key-value pair.
    #[prost(message, tag = "6")]
    PutKv(PutKv),
    /// Deletes a key-value pair.
    #[prost(message, tag = "7")]
    DeleteKv(DeleteKv),
    /// Trims the log.
    #[prost(message, tag = "8")]
    TrimLog(TrimLog),
    /// Lets a queue begin at another offset than 0.
    #[prost(message, tag = "9")]
    StartQueue(StartQueue),
    /// Applies messages and rows together or not at all. Allowed from feature level 2 on.
    #[prost(message, tag = "10")]
    Step(Step),
    /// Raises the minimum offsets of a topic's queues. Allowed from feature level 10 on.
    #[prost(message, tag = "11")]
    Expire(Expire),
}

/// Creates or replaces a topic.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PutTopic {
    /// [`crate::body::TopicConfig`] as JSON; it names the topic.
    #[prost(bytes = "vec", tag = "1")]
    pub config_json: Vec<u8>,
}

/// Deletes a topic with its queues and offsets.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteTopic {
    /// Topic.
    #[prost(string, tag = "1")]
    pub topic: String,
}

/// Creates or replaces a subscription group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PutGroup {
    /// [`crate::body::SubscriptionGroupConfig`] as JSON; it names the group.
    #[prost(bytes = "vec", tag = "1")]
    pub config_json: Vec<u8>,
}

/// Deletes a subscription group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteGroup {
    /// Group.
    #[prost(string, tag = "1")]
    pub group: String,
    /// Whether its consumer offsets are deleted too.
    #[prost(bool, tag = "2")]
    pub clean_offset: bool,
}

/// Saves consumer offsets.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SaveOffsets {
    /// One row per group, topic and queue.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<OffsetRow>,
}

/// A group's offset in one queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OffsetRow {
    /// Group.
    #[prost(string, tag = "1")]
    pub group: String,
    /// Topic.
    #[prost(string, tag = "2")]
    pub topic: String,
    /// Queue within the topic.
    #[prost(int32, tag = "3")]
    pub queue_id: i32,
    /// The queue offset to consume next.
    #[prost(int64, tag = "4")]
    pub offset: i64,
    /// Whether the offset may go back: after an operator's reset, or a rewind by the queue's owner.
    #[prost(bool, tag = "5")]
    pub reset: bool,
}

/// Sets a key-value pair.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PutKv {
    /// Namespace of the key.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Key.
    #[prost(string, tag = "2")]
    pub key: String,
    /// Value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
}

/// Deletes a key-value pair.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteKv {
    /// Namespace of the key.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Key.
    #[prost(string, tag = "2")]
    pub key: String,
}

/// Trims the log: records below `position` are no longer read, and segments that hold nothing else may be deleted. The leader decides this,
/// so that all members do the same.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TrimLog {
    /// Physical offset of a segment's beginning; a lower one than before changes nothing.
    #[prost(uint64, tag = "1")]
    pub position: u64,
}

/// Lets a queue that has no message begin at another offset than 0, for a log that was imported
/// without its beginning. Refused once the queue has a message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StartQueue {
    /// Topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// Queue within the topic.
    #[prost(int32, tag = "2")]
    pub queue_id: i32,
    /// Queue offset of the first message to come.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
}

/// Removes the oldest messages from a topic's queues. Their records stay until the log is trimmed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Expire {
    /// Topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The new minimum of each queue, by its ID. One outside the queue's bounds changes nothing.
    #[prost(btree_map = "int32, uint64", tag = "2")]
    pub minimums: std::collections::BTreeMap<i32, u64>,
}

/// Messages and rows that are applied together or not at all. Every member refuses a step if one of its messages does not have the next
/// offset of its queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Step {
    /// Number of the entry's records that belong to this step. The records stand in the order of their steps, those without a step at the
    /// end.
    #[prost(uint32, tag = "1")]
    pub records: u32,
    /// Rows to put or to delete, in this order.
    #[prost(message, repeated, tag = "2")]
    pub writes: Vec<Write>,
}

/// Puts or deletes a row of a replicated [`table`](crate::table).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Write {
    /// Number of the table, 16 bits.
    #[prost(uint32, tag = "1")]
    pub table: u32,
    /// Key of the row, or the beginning of the key if `record` is set.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The row's value; none deletes the row.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub value: Option<Vec<u8>>,
    /// Number of a record within the step, from 0. Each member appends the physical offset of this record to `key` when it applies the
    /// step: the leader does not know the offset yet when it proposes the step.
    #[prost(uint32, optional, tag = "4")]
    pub record: Option<u32>,
}

impl Op {
    /// Sets a key-value pair, or deletes it if `value` is `None`.
    pub fn set_kv(namespace: &str, key: &str, value: Option<Vec<u8>>) -> Op {
        let (namespace, key) = (namespace.to_owned(), key.to_owned());
        match value {
            Some(value) => Op::PutKv(PutKv {
                namespace,
                key,
                value,
            }),
            None => Op::DeleteKv(DeleteKv { namespace, key }),
        }
    }
}

impl Write {
    /// Puts a row.
    pub fn put(table: u16, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Write {
        Write {
            table: table.into(),
            key: key.into(),
            value: Some(value.into()),
            record: None,
        }
    }

    /// Puts a row whose key is `prefix` and the physical offset of a record: of number `record` within the same step, from 0.
    pub fn put_for(
        record: u32,
        table: u16,
        prefix: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
    ) -> Write {
        Write {
            record: Some(record),
            ..Write::put(table, prefix, value)
        }
    }

    /// Deletes a row, if it is there.
    pub fn delete(table: u16, key: impl Into<Vec<u8>>) -> Write {
        Write {
            table: table.into(),
            key: key.into(),
            value: None,
            record: None,
        }
    }
}

/// Why bytes are not a command.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum CommandError {
    /// Not the encoding of a command.
    #[error("cannot decode the command: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// The operation comes from a newer version.
    #[error("operation {at} of a command has a type that this version does not support")]
    UnknownOp {
        /// Number of the operation, from 0.
        at: usize,
    },
}

/// The wire form. A `oneof` cannot be repeated in protobuf, only a message that contains one.
#[derive(Clone, PartialEq, prost::Message)]
struct WireCommand {
    #[prost(int64, tag = "1")]
    time_ms: i64,
    #[prost(message, repeated, tag = "2")]
    ops: Vec<WireOp>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireOp {
    #[prost(oneof = "Op", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    op: Option<Op>,
}

impl Command {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// The encoded command. No bytes at all are the empty command of time 0.
    pub fn encode(&self) -> Vec<u8> {
        self.clone().into_bytes()
    }

    /// As [`encode`](Self::encode), without a copy of the operations.
    pub fn into_bytes(self) -> Vec<u8> {
        let ops = self.ops.into_iter().map(|op| WireOp { op: Some(op) });
        WireCommand {
            time_ms: self.time_ms,
            ops: ops.collect(),
        }
        .encode_to_vec()
    }

    /// Lengthens an encoded command by 3 to 16,386 bytes, with a field that all versions skip.
    pub fn pad(encoded: &mut Vec<u8>, bytes: usize) {
        assert!(
            (3..(1 << 14) + 3).contains(&bytes),
            "padding of {bytes} bytes"
        );
        encoded.extend(padding_head(bytes - 3));
        encoded.resize(encoded.len() + bytes - 3, PADDING);
    }

    /// How many bytes at the end of an encoded command are padding that was written as zeros, as
    /// versions up to 0.10.0 did. The command may be corrupt.
    pub fn zero_padding(encoded: &[u8]) -> usize {
        let padding = (0..encoded.len().min(1 << 14)).find_map(|bytes| {
            let (before, padding) = encoded.split_at(encoded.len() - bytes);
            before.ends_with(&padding_head(bytes)).then_some(padding)
        });
        let is_zeros = |padding: &&[u8]| !padding.windows(2).any(|two| two == [PADDING; 2]);
        padding.filter(is_zeros).map_or(0, <[u8]>::len)
    }

    /// The time of an encoded command, if it has one. The operations are not decoded.
    pub fn time_of(bytes: &[u8]) -> Option<i64> {
        // To protobuf, an integer is a message with only the field 1.
        i64::decode(bytes).ok().filter(|time_ms| *time_ms > 0)
    }

    /// Reads a command.
    ///
    /// # Errors
    /// When the bytes are damaged or hold an operation of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Command, CommandError> {
        let wire = WireCommand::decode(bytes)?;
        let ops = wire.ops.into_iter().enumerate();
        let ops = ops.map(|(at, wire)| wire.op.ok_or(CommandError::UnknownOp { at }));
        Ok(Command {
            time_ms: wire.time_ms,
            ops: ops.collect::<Result<_, _>>()?,
        })
    }
}

/// Not zero, because recovery takes a sector of zeros for a torn write.
const PADDING: u8 = b'.';

/// Field 15, whose length always takes two bytes.
fn padding_head(bytes: usize) -> [u8; 3] {
    [15 << 3 | 2, bytes as u8 | 0x80, (bytes >> 7) as u8]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn padding_has_the_exact_size_and_no_meaning() {
        let command = Command {
            time_ms: 7,
            ops: Vec::new(),
        };
        for bytes in 3..=4098 {
            let mut encoded = command.encode();
            Command::pad(&mut encoded, bytes);
            assert_eq!(encoded.len(), command.encode().len() + bytes);
            assert_eq!(Command::decode(&encoded).unwrap(), command);
        }
    }

    fn op() -> impl Strategy<Value = Op> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..20);
        let row = (
            ".{0,8}",
            ".{0,8}",
            any::<i32>(),
            any::<i64>(),
            any::<bool>(),
        )
            .prop_map(|(group, topic, queue_id, offset, reset)| OffsetRow {
                group,
                topic,
                queue_id,
                offset,
                reset,
            });
        prop_oneof![
            bytes().prop_map(|config_json| Op::PutTopic(PutTopic { config_json })),
            ".{0,8}".prop_map(|topic| Op::DeleteTopic(DeleteTopic { topic })),
            bytes().prop_map(|config_json| Op::PutGroup(PutGroup { config_json })),
            (".{0,8}", any::<bool>()).prop_map(|(group, clean_offset)| Op::DeleteGroup(
                DeleteGroup {
                    group,
                    clean_offset
                }
            )),
            prop::collection::vec(row, 0..5).prop_map(|rows| Op::SaveOffsets(SaveOffsets { rows })),
            (".{0,8}", ".{0,8}", bytes()).prop_map(|(namespace, key, value)| Op::PutKv(PutKv {
                namespace,
                key,
                value
            })),
            (".{0,8}", ".{0,8}")
                .prop_map(|(namespace, key)| Op::DeleteKv(DeleteKv { namespace, key })),
            any::<u64>().prop_map(|position| Op::TrimLog(TrimLog { position })),
            (".{0,8}", any::<i32>(), any::<u64>()).prop_map(|(topic, queue_id, offset)| {
                Op::StartQueue(StartQueue {
                    topic,
                    queue_id,
                    offset,
                })
            }),
            (any::<u32>(), prop::collection::vec(write(), 0..4))
                .prop_map(|(records, writes)| Op::Step(Step { records, writes })),
        ]
    }

    fn write() -> impl Strategy<Value = Write> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..20);
        let value = prop::option::of(bytes());
        (any::<u32>(), bytes(), value, prop::option::of(any::<u32>())).prop_map(
            |(table, key, value, record)| Write {
                table,
                key,
                value,
                record,
            },
        )
    }

    #[test]
    fn unknown_operation_is_an_error() {
        let known = Command {
            time_ms: 5,
            ops: vec![Op::DeleteTopic(DeleteTopic { topic: "T".into() })],
        };
        let mut bytes = known.encode();
        // A second operation with field 15, which no version has yet: {2: {15: ""}}.
        bytes.extend([0x12, 0x02, 0x7a, 0x00]);
        assert_eq!(
            Command::decode(&bytes),
            Err(CommandError::UnknownOp { at: 1 })
        );
        assert_eq!(Command::decode(&[]), Ok(Command::default()));
    }

    proptest! {
        #[test]
        fn commands_round_trip(time_ms in any::<i64>(), ops in prop::collection::vec(op(), 0..8)) {
            let command = Command { time_ms, ops };
            prop_assert_eq!(Command::decode(&command.encode()), Ok(command));
        }

        #[test]
        fn any_bytes_decode_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            drop(Command::decode(&bytes));
        }

        #[test]
        fn mutated_commands_decode_without_panic(ops in prop::collection::vec(op(), 1..4), at in any::<usize>(), byte in any::<u8>()) {
            let mut bytes = Command { time_ms: 1, ops }.encode();
            let at = at % bytes.len();
            bytes[at] = byte;
            drop(Command::decode(&bytes));
        }
    }
}
