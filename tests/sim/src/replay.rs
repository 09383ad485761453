//! An independent reading of a log: which message stands where in which queue, and which rows there are.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmq_proto::command::{Command, Op, Step};
use raftmq_proto::message::{name, properties, record};
use raftmq_proto::table;
use raftmq_store::entry::Header;
use raftmq_store::{CommitLog, EntryKind, StoredEntry};

use crate::archive::ledger::Ledger;
use crate::archive::retention_ms;
use crate::history::{Check, EntryMark, KEYED, QUEUES, Violation, WAITING, place};
use crate::invariants::needed_records;
use crate::workload::row_value;
use crate::{pulling, violation};

/// A message as it stands in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub queue: usize,
    pub offset: u64,
    pub physical_offset: u64,
    pub store_time: i64,
}

/// The delivery of a waiting message to its queue.
pub struct Delivery {
    /// The entry that brought it.
    pub index: u64,
    /// Its row was there until then.
    pub had_row: bool,
}

/// What a member has once it has applied an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Applied {
    /// The next offset of each queue.
    pub next: [u64; QUEUES],
    /// A sum over the rows of waiting messages.
    pub rows: u64,
    /// Beginning of the log.
    pub log_start: u64,
}

#[derive(Default)]
pub struct Replay {
    /// Copies: members remove what was trimmed.
    entries: Vec<StoredEntry>,
    /// The messages in each queue, by offset: its sender, and its place.
    pub queues: [Vec<(Message, Place)>; QUEUES],
    /// Where each message stands that was sent.
    pub places: BTreeMap<Message, Vec<Place>>,
    /// The deliveries of each waiting message, by attempt.
    pub deliveries: BTreeMap<u64, Vec<Delivery>>,
    /// Rows of waiting messages. Their values are the attempts.
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
    now: Applied,
    /// What a member has after each entry.
    pub applied: Vec<Applied>,
    /// The archived topics, which are not among the queues.
    pub ledger: Ledger,
    /// The topic of the consumers that pull, which is not among them either.
    pub pulled: pulling::stored::Stored,
    /// The pending messages that were copied to the end of the log.
    pub relocated: u64,
}

/// Attempt and number within it.
pub type Message = (u64, u32);

/// The number that a waiting message has once it is delivered.
pub const DELIVERED: u32 = u32::MAX;

/// The body of a message.
pub fn body(message: Message, padding: usize) -> Vec<u8> {
    let mut body = format!("{}/{};", message.0, message.1).into_bytes();
    body.resize(body.len() + padding, b'.');
    body
}

/// The message that has a body.
pub fn message(body: &[u8]) -> Option<Message> {
    let text = std::str::from_utf8(body).ok()?;
    let (attempt, nth) = text.split(';').next()?.split_once('/')?;
    Some((attempt.parse().ok()?, nth.parse().ok()?))
}

/// A hash of a row. The sum over several rows does not depend on their order.
pub fn row_sum(key: &[u8], value: &[u8]) -> u64 {
    let hash = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3);
    key.iter().chain(value).fold(0xCBF2_9CE4_8422_2325, hash)
}

/// An entry; `None` for one that a power cut has damaged and that is not mended yet.
fn read(log: &CommitLog, index: u64) -> Result<Option<StoredEntry>, Violation> {
    match log.read(index, index + 1, None) {
        Ok(mut entries) if entries.len() == 1 => Ok(entries.pop()),
        Err(_) if !log.holes().is_empty() => Ok(None),
        read => violation!("log_matching", "entry {index} cannot be read: {read:?}"),
    }
}

/// Term and CRC of an entry; `None` as for [`read`].
pub fn mark(log: &CommitLog, index: u64) -> Result<Option<EntryMark>, Violation> {
    let Some(entry) = read(log, index)? else {
        return Ok(None);
    };
    match Header::decode(&entry.raw) {
        Ok(header) => Ok(Some(EntryMark {
            term: header.id.term,
            crc: header.crc,
        })),
        Err(error) => violation!("log_matching", "entry {index} cannot be read: {error}"),
    }
}

impl Replay {
    /// Reads the next entry of a log.
    pub fn next(&mut self, log: &CommitLog) -> Check {
        let index = self.entries.len() as u64;
        let Some(entry) = read(log, index)? else {
            return violation!("log_matching", "entry {index} is damaged");
        };
        let raw = Bytes::copy_from_slice(&entry.raw);
        self.entry(StoredEntry { raw, ..entry })
    }

    /// Forgets all entries after the first ones.
    pub fn cut(&mut self, count: usize) -> Check {
        if count == self.entries.len() {
            return Ok(());
        }
        let entries = std::mem::take(self).entries;
        let mut left = entries.into_iter().take(count);
        left.try_for_each(|entry| self.entry(entry))
    }

    fn entry(&mut self, entry: StoredEntry) -> Check {
        if entry.kind == EntryKind::Data {
            self.apply(&entry)?;
        }
        self.ledger.apply(&entry)?;
        self.entries.push(entry);
        self.applied.push(self.now);
        Ok(())
    }

    /// The rules of apply: operations come first, a step takes its records along, and a record that is not the next one of its
    /// queue is refused.
    fn apply(&mut self, entry: &StoredEntry) -> Check {
        let index = entry.id.index;
        let records = records(entry)?;
        let mut records = &*records;
        let ops = match Command::decode(entry.command()) {
            _ if entry.command_len == 0 => Vec::new(),
            Ok(command) => command.ops,
            Err(error) => return violation!("whole_steps", "entry {index}: {error}"),
        };
        for op in ops {
            self.pulled.apply(&op);
            match op {
                Op::Step(step) => {
                    let Some((own, others)) = records.split_at_checked(step.records as usize)
                    else {
                        return violation!("whole_steps", "entry {index} lacks records");
                    };
                    records = others;
                    self.step(index, &step, own);
                }
                Op::TrimLog(trim) if trim.position <= entry.position => {
                    needed_records::trimmed(index, trim.position, &self.rows)?;
                    self.now.log_start = self.now.log_start.max(trim.position);
                }
                _ => {}
            }
        }
        let all = record::records(entry.records_slice()).flatten();
        for record in all.filter(|it| it.topic() == pulling::topic()) {
            self.pulled
                .push(&record, raftmq_raft::era_of(entry.id.term));
        }
        for record in records {
            if let Some(known) = record.filter(|_| self.are_next(std::slice::from_ref(record))) {
                self.push(index, &known, false);
            }
        }
        Ok(())
    }

    fn step(&mut self, index: u64, step: &Step, records: &[Record]) {
        if !self.are_next(records) {
            return;
        }
        // A step that moves rows to its own records relocates them.
        let is_copy = step.writes.iter().any(|it| it.value.is_none())
            && step.writes.iter().any(|it| it.record.is_some());
        self.relocated += records.len() as u64 * u64::from(is_copy);
        for record in records.iter().flatten() {
            self.push(index, record, is_copy);
        }
        let writes = step.writes.iter();
        for write in writes.filter(|write| write.table == u32::from(table::TIMERS)) {
            let key = match write.record {
                Some(nth) => table::record_key(
                    &write.key,
                    records[nth as usize]
                        .expect("a waiting message")
                        .1
                        .physical_offset,
                ),
                None => write.key.clone(),
            };
            let sum = &mut self.now.rows;
            if let Some(value) = &write.value {
                *sum = sum.wrapping_add(row_sum(&key, value));
                let before = self.rows.insert(key, value.clone());
                assert!(before.is_none(), "a record is new, and so is its row");
            } else if let Some(value) = self.rows.remove(&key) {
                *sum = sum.wrapping_sub(row_sum(&key, &value));
            }
        }
    }

    fn are_next(&self, records: &[Record]) -> bool {
        let mut next = self.now.next;
        records.iter().flatten().all(|(_, place)| {
            let next = &mut next[place.queue];
            *next += 1;
            *next - 1 == place.offset
        })
    }

    fn push(&mut self, index: u64, record: &(Message, Place), is_copy: bool) {
        let ((attempt, nth), place) = *record;
        self.now.next[place.queue] += 1;
        self.queues[place.queue].push(*record);
        if nth == DELIVERED {
            let row = row_value(attempt);
            let had_row = self.rows.values().any(|value| value.starts_with(&row));
            let delivery = Delivery { index, had_row };
            self.deliveries.entry(attempt).or_default().push(delivery);
        } else if place.queue < KEYED && !is_copy {
            self.places.entry((attempt, nth)).or_default().push(place);
        }
    }
}

/// `None` for a record of a topic that is not among the queues.
type Record = Option<(Message, Place)>;

/// The records of an entry with their places.
fn records(entry: &StoredEntry) -> Result<Vec<Record>, Violation> {
    let mut found = Vec::new();
    for record in record::records(entry.records_slice()) {
        let record = match record {
            Ok(record) => record,
            Err(error) => return violation!("dense_offsets", "entry {}: {error}", entry.id),
        };
        if retention_ms(record.topic()).is_some()
            || [pulling::TOPIC, name::TRANS_HALF_TOPIC].contains(&record.topic())
        {
            found.push(None);
            continue;
        }
        let stands_in = (record.topic(), record.queue_id());
        let queue = (0..QUEUES).find(|queue| place(*queue) == stands_in);
        let Some((mut message, queue)) = message(record.body()).zip(queue) else {
            return violation!("no_acknowledged_loss", "entry {} holds a phantom", entry.id);
        };
        if queue != WAITING && record.property(properties::REAL_TOPIC).is_some() {
            message.1 = DELIVERED;
        }
        let place = Place {
            queue,
            offset: record.queue_offset(),
            physical_offset: record.physical_offset(),
            store_time: record.store_timestamp(),
        };
        found.push(Some((message, place)));
    }
    Ok(found)
}
