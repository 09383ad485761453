//! Follows the queues of a parent, and merges their messages in the order of the log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use bytes::Buf;
use raftmq_proto::lite::{NAME_PROPERTY, check_name};
use raftmq_proto::message::record::RecordRef;

use crate::rows::{self, Id};
use crate::{Place, Result, Txn};

/// Messages that one step indexes. Each costs a unit and may cost a head.
const MESSAGES_MAX: usize = 1024;
/// Messages of a queue that are read at a time, and the bytes after which a step reads no more.
const READ_AT_ONCE: usize = 32;
const READ_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A message that is not indexed yet.
#[derive(Debug)]
pub(crate) struct Arrival {
    /// `None` if it has no valid lite topic. It predates the parent, or a link has copied it.
    pub(crate) name: Option<String>,
    pub(crate) place: Place,
    pub(crate) stored_ms: i64,
    position: u64,
}

#[derive(Debug, Default)]
struct Queue {
    /// The first offset that is not indexed.
    indexed: u64,
    /// The messages after it that were read, and the first offset that was not.
    read: VecDeque<Arrival>,
    unread: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    queues: BTreeMap<i32, Queue>,
    /// Invariant: every message below this position is indexed.
    pub(crate) position: u64,
    /// The last call has reached the end of the log, or a message that cannot be read now.
    pub(crate) is_complete: bool,
    pub(crate) is_stalled: bool,
    /// Messages that were removed before they were read. The parent resets it.
    pub(crate) missing: u64,
}

impl Index {
    pub(crate) fn restore(txn: &mut Txn<'_>, id: Id) -> Result<Index> {
        let mut index = Index::default();
        txn.each(&id.queues(), |mut key, value| {
            let queue = index.queues.entry(key.try_get_i32().ok()?).or_default();
            queue.indexed = rows::number(value)?;
            queue.unread = queue.indexed;
            Some(())
        })?;
        Ok(index)
    }

    /// Passes the next messages to `add`, until the step has its share of them.
    pub(crate) fn advance(
        &mut self,
        txn: &mut Txn<'_>,
        id: Id,
        mut add: impl FnMut(&mut Txn<'_>, Arrival) -> Result<()>,
    ) -> Result<()> {
        // Before the ends: a later record must not be indexed before an earlier one of a queue
        // that seemed empty.
        let (limit, ends) = (txn.store.applied(), txn.store.ends());
        let (mut firsts, mut bytes) = (BinaryHeap::new(), 0);
        (self.is_complete, self.is_stalled) = (false, false);
        let mut empty = Vec::from_iter((0..).zip(ends.iter().copied()).filter(|it| it.1 > 0));
        for count in 0..MESSAGES_MAX {
            for (queue_id, end) in empty.drain(..) {
                let queue = self.queues.entry(queue_id).or_default();
                self.is_stalled |= !queue.fill(txn, queue_id, end, &mut bytes, &mut self.missing);
                // Otherwise a restore would count a gap at the end of the queue again.
                if queue.read.is_empty() && queue.indexed < queue.unread {
                    queue.write(txn, id, queue_id, queue.unread);
                }
                let first = queue.read.front().filter(|it| it.position < limit);
                firsts.extend(first.map(|it| Reverse((it.position, queue_id, end))));
            }
            if self.is_stalled {
                break;
            }
            let Some(Reverse((position, queue_id, end))) = firsts.pop() else {
                (self.position, self.is_complete) = (limit, true);
                break;
            };
            self.position = position;
            if count > 0 && (txn.is_filled(5) || bytes >= READ_BYTES_MAX) {
                break;
            }
            let queue = self.queues.entry(queue_id).or_default();
            if let Some(arrival) = queue.read.pop_front() {
                queue.write(txn, id, queue_id, arrival.place.offset + 1);
                add(txn, arrival)?;
            }
            empty.push((queue_id, end));
        }
        Ok(())
    }
}

impl Queue {
    fn write(&mut self, txn: &mut Txn<'_>, id: Id, queue: i32, indexed: u64) {
        self.indexed = indexed;
        let value = indexed.to_be_bytes().to_vec();
        txn.set(id.queues().with(&queue.to_be_bytes()), Some(value));
    }

    /// Reads ahead if nothing is read. False if the next message cannot be read now.
    fn fill(
        &mut self,
        txn: &Txn<'_>,
        queue: i32,
        end: u64,
        bytes: &mut usize,
        missing: &mut u64,
    ) -> bool {
        while self.read.is_empty() && self.unread < end {
            let offset = self.unread;
            let scan = txn.store.scan(Place { queue, offset }, READ_AT_ONCE);
            if scan.next <= offset {
                return false;
            }
            for message in scan.messages {
                *bytes += message.record.len();
                let offset = message.offset;
                *missing += offset.saturating_sub(self.unread);
                self.unread = offset + 1;
                let Ok(record) = RecordRef::parse(&message.record) else {
                    self.unread = offset;
                    return !self.read.is_empty();
                };
                let name = record.property(NAME_PROPERTY);
                self.read.push_back(Arrival {
                    name: name.filter(|it| check_name(it).is_ok()).map(str::to_owned),
                    place: Place { queue, offset },
                    stored_ms: record.store_timestamp(),
                    position: record.physical_offset(),
                });
            }
            *missing += scan.next.saturating_sub(self.unread);
            self.unread = scan.next;
        }
        true
    }
}
