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

/// The first few of these names for a warning; `None` if there is none.
pub(crate) fn listed<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    const SHOWN_MAX: usize = 10;
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    match names.split_at_checked(SHOWN_MAX) {
        Some((shown, more @ [_, ..])) => {
            Some(format!("{} and {} more", shown.join(", "), more.len()))
        }
        _ => (!names.is_empty()).then(|| names.join(", ")),
    }
}
