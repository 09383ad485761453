//! The keys of POP's rows, and which stored queue each queue ID stands for.

use raftmq_proto::message::name;

/// Key and value.
pub type Row = (Vec<u8>, Vec<u8>);

/// IDs from here on stand for queues of retry topics: this number times the topic's place in
/// [`retry_topics`] (from 1), plus the queue's own ID.
pub const RETRY_QUEUES: i32 = 1 << 20;

/// Where retries wait that were not made by POP: those of consumers that pull, and the two forms
/// that a store imported from RocketMQ may have.
pub fn retry_topics(group: &str, topic: &str) -> [String; 3] {
    let shared = name::retry_topic(group);
    let (v1, v2) = (format!("{shared}_{topic}"), format!("{shared}+{topic}"));
    [shared, v1, v2]
}

/// The topic and queue that store the messages of a subscription's queue.
pub fn source(group: &str, topic: &str, queue: i32) -> (String, i32) {
    let nth = usize::try_from(queue / RETRY_QUEUES - 1).ok();
    match nth.and_then(|nth| retry_topics(group, topic).into_iter().nth(nth)) {
        Some(retries) => (retries, queue % RETRY_QUEUES),
        None => (topic.to_owned(), queue),
    }
}

/// The beginning of the keys of a subscription. Neither name can contain a zero byte.
pub fn prefix(group: &str, topic: &str) -> Vec<u8> {
    [group.as_bytes(), topic.as_bytes(), &[]].join(&0)
}

/// Group, topic and queue of a cursor's or a block's key.
pub fn parse(key: &[u8]) -> Option<(&str, &str, i32)> {
    let mut parts = key.splitn(3, |byte| *byte == 0);
    let mut name = || std::str::from_utf8(parts.next()?).ok();
    let (group, topic) = (name()?, name()?);
    Some((
        group,
        topic,
        i32::from_be_bytes(*parts.next()?.first_chunk()?),
    ))
}

/// The key of a queue's cursor.
pub fn cursor_key(prefix: &[u8], queue: i32) -> Vec<u8> {
    [prefix, &queue.to_be_bytes()].concat()
}

/// The key of the row that has a message while it is open.
pub fn open_key(prefix: &[u8], queue: i32, offset: u64) -> Vec<u8> {
    block_key(prefix, queue, offset / crate::block::SPAN)
}

pub(crate) fn block_key(prefix: &[u8], queue: i32, number: u64) -> Vec<u8> {
    [prefix, &queue.to_be_bytes(), &number.to_be_bytes()].concat()
}
