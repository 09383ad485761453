//! What `storetool export` has written, for `mqadmin checkExport` to find at the running RocketMQ.

use std::collections::BTreeMap;

use raftmq_proto::message::record::RecordRef;
use serde::{Deserialize, Serialize};

/// The name of the [`Manifest`] in an exported store.
pub const MANIFEST_FILE: &str = "export.json";

/// See the module's description.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// The name that RocketMQ registers with.
    pub broker_name: String,
    /// `autoCreateSubscriptionGroup`, which the seal of an adoption turns off.
    pub creates_groups: bool,
    /// The consumer groups that may consume.
    pub groups: Vec<String>,
    /// The consumer offsets, by `topic@group` and queue.
    pub offsets: BTreeMap<String, BTreeMap<i32, i64>>,
    /// By topic and ID.
    pub queues: BTreeMap<String, BTreeMap<i32, Queue>>,
}

/// An exported queue.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Queue {
    /// The offset after its last message.
    pub end: u64,
    /// Its first and its last message, if consumers may read them.
    pub samples: Vec<Sample>,
}

/// A message's offset, store time and body checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample(pub u64, pub i64, pub u32);

impl From<RecordRef<'_>> for Sample {
    fn from(it: RecordRef<'_>) -> Sample {
        Sample(it.queue_offset(), it.store_timestamp(), it.body_crc())
    }
}
