//! A read moves a consumer forward only past messages that are purged or beyond their retention.

use crate::archive::ledger::Ledger;
use crate::archive::reads::Read;
use crate::history::Check;
use crate::violation;

/// `latest_ms` is the latest group time that any leader has had.
pub fn check(ledger: &Ledger, read: &Read, next: u64, latest_ms: i64) -> Check {
    let Some(topic) = ledger.topics(read.index).find(|it| it.name == read.topic) else {
        return Ok(());
    };
    let queue = &topic.queues[read.queue];
    let is_expired = |offset: &u64| {
        let message = queue.messages.get(*offset as usize);
        message.is_some_and(|it| it.store_time + topic.retention_ms < latest_ms)
    };
    match (read.offset.max(queue.floor(read.index))..next).find(|it| !is_expired(it)) {
        None => Ok(()),
        Some(offset) => violation!("true_gaps", "{read:?} skips offset {offset}"),
    }
}
