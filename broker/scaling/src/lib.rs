//! Growing and shrinking a cluster, as pure logic: which metadata a broker group copies, when one
//! may retire, and how a topic changes its queues without reordering a key. Also what consumer
//! groups lose to retention.
//!
//! The types are also the JSON of these features' requests and stored values.

pub mod balance;
pub mod inventory;
pub mod layout;
pub mod opening;
pub mod resize;
pub mod retire;
pub mod unread;

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::TopicConfig;
use serde::{Deserialize, Serialize};

/// Field of `RAFT_RETIRE` and `RAFT_RESIZE_TOPIC`: [`BEGIN`], [`FINISH`] or [`CANCEL`].
pub const ACTION_FIELD: &str = "action";
/// Begins a retirement or a resize.
pub const BEGIN: &str = "begin";
/// Completes a retirement if nothing remains; ends a resize regardless of order.
pub const FINISH: &str = "finish";
/// Undoes a retirement, or a resize that has had no effect yet.
pub const CANCEL: &str = "cancel";

/// The body of `RAFT_SCALING_STATUS`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Query {
    /// Topics to describe, besides those that are being resized.
    pub topics: Vec<String>,
    /// Asks what a retirement would lose.
    pub scope: Option<retire::Scope>,
    /// Asks which consumer groups have lost messages to retention within this time.
    pub expired_within_ms: Option<i64>,
}

/// Its response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The broker group.
    pub broker_name: String,
    /// Its cluster.
    pub cluster: String,
    /// Its feature level.
    pub feature_level: u32,
    /// Its clock.
    pub now_ms: i64,
    /// Set from the beginning of its retirement.
    pub retirement: Option<retire::Retirement>,
    /// The first items that a retirement would lose, if the query has a scope.
    pub remaining: Vec<retire::Remainder>,
    /// The largest losses to retention, if the query asks for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<unread::Unread>,
    /// By name.
    pub topics: BTreeMap<String, Topic>,
    /// By topic of the query, the offline consumer groups that consume it without an offset here,
    /// such as those from before its deletion. The topic need not exist here.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub former_consumers: BTreeMap<String, BTreeSet<String>>,
}

/// A topic in one broker group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Topic {
    /// Its settings.
    pub config: TopicConfig,
    /// The consumer groups that keep their offsets at the broker.
    pub consumers: BTreeSet<String>,
    /// Those of them that are connected, and have no offset in it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub uncommitted: BTreeSet<String>,
    /// Further consumer groups: its lite groups, and offline ones that consumed it before it was
    /// created again. That says nothing about their other topics.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub inferred: BTreeSet<String>,
    /// Whether any of its messages is stored here.
    pub has_messages: bool,
    /// Whether its settings or its consumers ask for order.
    pub is_ordered: bool,
    /// Whether a broadcasting consumer is connected.
    pub is_broadcast: bool,
    /// Set while its new queues are not writable yet.
    pub opening: Option<opening::Opening>,
    /// The resize in progress.
    pub resize: Option<resize::Report>,
}

/// Whether a name equals a pattern, or begins with one that ends in `*`.
pub fn matches(pattern: &str, name: &str) -> bool {
    pattern
        .strip_suffix('*')
        .map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// The items of a list that commas, semicolons or whitespace separate.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| ",;，；".contains(c) || c.is_whitespace())
        .filter(|it| !it.is_empty())
}
