//! A read from the log or the archive returns the committed records at its offset, byte for byte,
//! and none that is purged or belongs to a deleted topic.

use bytes::Bytes;

use crate::archive::ledger::Ledger;
use crate::archive::reads::Read;
use crate::history::Check;
use crate::violation;

pub fn check(ledger: &Ledger, read: &Read, records: &[Bytes]) -> Check {
    let topic = ledger.topics(read.index).find(|it| it.name == read.topic);
    // Sends that were in flight leave queues of a deleted topic, which no client can read.
    let Some(queue) = topic.map(|it| &it.queues[read.queue]) else {
        return Ok(());
    };
    for (offset, record) in (read.offset..).zip(records) {
        let expected = queue.messages.get(offset as usize).map(|it| &it.record);
        let what = match offset < queue.floor(read.index) {
            true => "is purged, and was read",
            false if expected != Some(record) => "reads as another record",
            false => continue,
        };
        let (topic, queue, index) = (read.topic, read.queue, read.index);
        return violation!(
            "readable_history",
            "after entry {index}, offset {offset} of {topic}/{queue} {what}"
        );
    }
    Ok(())
}

/// Once the faults are over, every read gets ahead.
pub fn stuck(member: usize, read: &Read) -> Check {
    violation!("readable_history", "n{member} cannot read: {read:?}")
}
