//! How routes name this member, and topics their type.

use raftmq_proto::body::TopicConfig;

/// What this broker and its cluster are called.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    pub(crate) cluster: String,
    pub(crate) broker: String,
}

/// The broker id of a member while it follows.
pub(crate) fn follower_id(member: u64) -> i64 {
    i64::try_from(member).unwrap_or(i64::MAX).saturating_add(1)
}

/// Whether an operator has set a topic's `message.type` to `kind`.
pub(crate) fn is_of_type(topic: &TopicConfig, kind: &str) -> bool {
    topic
        .attributes
        .get("message.type")
        .is_some_and(|it| it == kind)
}
