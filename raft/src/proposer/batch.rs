//! Makes the body of one entry of several submissions, and tells each of them the entry's outcome.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::{self, Command, Op, Write};
use raftmq_proto::dedup::Key;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{record, sys_flag};
use raftmq_proto::table;
use raftmq_store::budget::WriteClass;
use raftmq_store::entry::HEADER;
use smallvec::SmallVec;

use super::admission::Admitted;
use super::submission::{
    Messages, PhysicalOffsets, ProposeError, Step, Stored, Submission, Waiter,
};
use crate::types::{EntryApplied, Proposal};

/// A submission that waits to be proposed.
pub(super) struct Item {
    pub(super) content: Content,
    pub(super) waiter: Waiter,
    pub(super) admitted: Admitted,
}

/// Fingerprints, each with the index of its record.
type Keys = SmallVec<[(u64, u32); 1]>;

/// A submission, checked and ready to become part of an entry.
#[derive(Default)]
pub(super) struct Content {
    /// The only term in which the submission may be proposed; `None` if any will do.
    term: Option<u64>,
    /// An encoded [`Command`] without a time; empty without operations. Protobuf messages merge by
    /// concatenation, so a command with only the time and those of several submissions make one
    /// command.
    command: Vec<u8>,
    /// Number of operations in `command`.
    ops: usize,
    /// The only operation is a step, and the messages belong to it.
    is_step: bool,
    /// The keys of a deduplicated send, if the step writes nothing else. Adjacent ones share a step
    /// in the entry, which is cheaper to apply, so `command` is empty.
    keys: Option<Keys>,
    /// The operations change the next queue offset of a queue, as deleting a topic does: they get
    /// an entry of their own, and the counters are loaded again after it.
    pub(super) renumbers: bool,
    pub(super) messages: Option<Messages>,
    /// A step may have messages for several queues: those after the first, which is in `messages`.
    more: Vec<Messages>,
    /// Bytes that the submission takes in an entry.
    pub(super) len: usize,
    pub(super) class: WriteClass,
}

impl Content {
    /// Checks a submission for what apply could not read or would refuse.
    pub(super) fn new(submission: Submission) -> Result<Content, ProposeError> {
        let class = super::room::classify(&submission);
        let mut content = match submission {
            Submission::Messages(messages) => {
                check_records(&messages, false)?;
                Content {
                    messages: Some(messages),
                    ..Content::default()
                }
            }
            Submission::Step(step) => Content::of_step(step)?,
            Submission::OpsInTerm(term, ops) => Content {
                term: Some(term),
                ..Content::new(Submission::Ops(ops))?
            },
            Submission::Ops(ops) => {
                check_ops(&ops)?;
                Content {
                    ops: ops.len(),
                    renumbers: ops.iter().any(|op| matches!(op, Op::DeleteTopic(_))),
                    command: encode(ops),
                    ..Content::default()
                }
            }
        };
        let messages = content.messages.iter().chain(&content.more);
        content.len = content.command.len() + messages.map(|m| m.records.len()).sum::<usize>();
        if let (Some(keys), Some(topic)) = (&content.keys, content.topic()) {
            content.len +=
                FRAMING_MAX + keys.len() * (size_of::<u64>() + topic.len() + FRAMING_MAX);
        }
        content.class = class;
        Ok(content)
    }

    fn of_step(step: Step) -> Result<Content, ProposeError> {
        let Step {
            term,
            messages,
            writes,
        } = step;
        for messages in &messages {
            check_records(messages, true)?;
        }
        let records = messages.iter().map(|messages| messages.count).sum();
        for write in &writes {
            let named = write.record.is_none_or(|nth| nth < records);
            if !named || write.key.len() > ROW_KEY_MAX || u16::try_from(write.table).is_err() {
                return Err(malformed("a step has an invalid row"));
            }
        }
        let keys = match &*messages {
            [only] => keys_of(&writes, &only.topic),
            _ => None,
        };
        let command = match keys {
            Some(_) => Vec::new(),
            None => encode(vec![Op::Step(command::Step { records, writes })]),
        };
        let mut messages = messages.into_iter();
        Ok(Content {
            term,
            keys,
            command,
            ops: 1,
            is_step: true,
            messages: messages.next(),
            // Collecting nothing would keep the allocation for as long as the submission waits.
            more: if messages.len() > 0 {
                messages.collect()
            } else {
                Vec::new()
            },
            ..Content::default()
        })
    }

    /// The topic, if the submission is a send to it.
    pub(super) fn topic(&self) -> Option<&Arc<str>> {
        let is_send = !self.is_step || self.keys.is_some();
        let messages = self.messages.as_ref().filter(|_| is_send);
        messages.map(|messages| &messages.topic)
    }

    /// Whether it may be proposed in a term.
    pub(super) fn holds_in(&self, term: u64) -> bool {
        self.term.is_none_or(|only| only == term)
    }
}

impl Item {
    pub(super) fn refuse(self, error: ProposeError) {
        self.waiter.complete(Err(error));
    }
}

/// `None` unless all writes add keys of this topic.
fn keys_of(writes: &[Write], topic: &str) -> Option<Keys> {
    let key = |write: &Write| {
        let adds = write.table == u32::from(table::DEDUP) && write.value.as_ref()?.is_empty();
        let key = Key::at(&write.key, 0).filter(|key| adds && key.topic == topic)?;
        Some((key.fingerprint, write.record?))
    };
    writes.iter().map(key).collect()
}

fn encode(ops: Vec<Op>) -> Vec<u8> {
    Command { time_ms: 0, ops }.into_bytes()
}

fn malformed(what: impl Into<String>) -> ProposeError {
    ProposeError::Malformed { what: what.into() }
}

/// Longest key of a row. It leaves room for the record's offset, which apply adds to some keys.
const ROW_KEY_MAX: usize = 4096;
/// Most bytes that protobuf adds to the key of a deduplicated send, or around a step's writes.
const FRAMING_MAX: usize = 20;

/// Checks that the bytes are what the submission says. Apply could not skip an unreadable record:
/// it would stop every member of the group.
fn check_records(messages: &Messages, is_step: bool) -> Result<(), ProposeError> {
    let Messages {
        topic,
        queue_id,
        records,
        count,
    } = messages;
    let mut found = 0u32;
    for record in record::records(records) {
        match record {
            Err(error) => return Err(malformed(error.to_string())),
            Ok(record) if record.topic() != &**topic || record.queue_id() != *queue_id => {
                return Err(malformed(format!(
                    "a record of queue {}/{} in a submission for {topic}/{queue_id}",
                    record.topic(),
                    record.queue_id()
                )));
            }
            Ok(record) if is_step && !queued(&record) => {
                return Err(malformed("a step has a record that belongs to no queue"));
            }
            Ok(_) => found += 1,
        }
    }
    if found == 0 || found != *count {
        return Err(malformed(format!(
            "{found} records in a submission of {count}"
        )));
    }
    Ok(())
}

/// Checks operations for what apply could not read.
fn check_ops(ops: &[Op]) -> Result<(), ProposeError> {
    for op in ops {
        let readable = match op {
            Op::PutTopic(put) => TopicConfig::from_json(&put.config_json).map(drop),
            Op::PutGroup(put) => SubscriptionGroupConfig::from_json(&put.config_json).map(drop),
            Op::DeleteTopic(_)
            | Op::DeleteGroup(_)
            | Op::SaveOffsets(_)
            | Op::PutKv(_)
            | Op::DeleteKv(_)
            | Op::TrimLog(_)
            | Op::Expire(_)
            | Op::StartQueue(_) => Ok(()),
            Op::Step(step) if step.records == 0 => Ok(()),
            // A step has to be submitted together with its records, as `Submission::Step`.
            Op::Step(_) => {
                return Err(malformed(
                    "a step with records was submitted as a plain operation",
                ));
            }
        };
        readable.map_err(|error| malformed(error.to_string()))?;
    }
    Ok(())
}

fn flags_of(record: &[u8]) -> i32 {
    let flag = record
        .get(record::SYS_FLAG_AT..)
        .and_then(|rest| rest.first_chunk::<4>());
    flag.map_or(0, |flag| i32::from_be_bytes(*flag))
}

/// Records flagged as prepared or rolled back are stored but stand in no consume queue.
fn is_queued(record: &[u8]) -> bool {
    sys_flag::is_queued(flags_of(record))
}

fn has_store_time(record: &[u8]) -> bool {
    let at = record::store_timestamp_at(flags_of(record));
    record.get(at..at + 8).is_some_and(|time| time != [0; 8])
}

fn queued(record: &RecordRef<'_>) -> bool {
    sys_flag::is_queued(record.sys_flag())
}

/// The next queue offset of every queue in which this leader has assigned offsets.
#[derive(Default)]
pub(super) struct Counters {
    topics: HashMap<Arc<str>, HashMap<i32, u64>>,
    queues: usize,
}

impl Counters {
    /// Number of queues counted.
    pub(super) fn queues(&self) -> usize {
        self.queues
    }

    /// Takes `count` offsets of a queue and returns the first. `load` returns the next offset of a
    /// queue that has no counter yet.
    fn take(
        &mut self,
        topic: &Arc<str>,
        queue_id: i32,
        count: u64,
        load: impl FnOnce() -> u64,
    ) -> u64 {
        if !self.topics.contains_key(topic) {
            self.topics.insert(topic.clone(), HashMap::new());
        }
        let queues = self.topics.get_mut(topic).expect("inserted above");
        let next = queues.entry(queue_id).or_insert_with(|| {
            self.queues += 1;
            load()
        });
        let first = *next;
        *next += count;
        first
    }
}

/// A submission whose entry is under way.
pub(super) struct UnderWay {
    waiter: Waiter,
    queue_offset: u64,
    /// Offsets of the records from the beginning of the entry; none for operations.
    records: PhysicalOffsets,
    /// Indexes of its operations among those of the entry.
    ops: Range<usize>,
    is_step: bool,
    pub(super) is_send: bool,
}

/// Makes the body of one entry: the operations as one command, then the records, stamped with
/// their queue offsets and the time.
///
/// `next_offset` answers for queues that `counters` does not know yet. `padding` is given the size
/// of the entry.
pub(super) fn assemble(
    padding: impl FnOnce(usize) -> Option<usize>,
    mut items: Vec<Item>,
    time_ms: i64,
    feature_level: u32,
    counters: &mut Counters,
    next_offset: impl Fn(&str, i32) -> u64,
) -> (Proposal, Vec<UnderWay>) {
    if items.len() > 1 && items.iter().any(|item| item.content.is_step) {
        // Apply takes the entry's first records for those of its steps, so the steps go first.
        items.sort_by_key(|item| !item.content.is_step);
    }
    let mut command = encode_command(&items, time_ms, feature_level);
    let messages = items
        .iter()
        .flat_map(|it| it.content.messages.iter().chain(&it.content.more));
    let records: usize = messages.map(|messages| messages.records.len()).sum();
    if let Some(bytes @ 1..) = padding(HEADER + command.len() + records) {
        Command::pad(&mut command, bytes);
    }
    let len = command.len() + records;
    let alone = command.is_empty() && items.len() == 1;
    let mut body = if alone {
        BytesMut::new()
    } else {
        BytesMut::with_capacity(len)
    };
    body.put_slice(&command);

    let mut under_way = Vec::with_capacity(items.len());
    let (mut ops, mut is_after_keys) = (0, false);
    for item in items {
        let Item {
            content,
            mut waiter,
            admitted,
        } = item;
        let (has_keys, is_send) = (content.keys.is_some(), content.topic().is_some());
        // It shares the step of the submission before it.
        ops -= usize::from(std::mem::replace(&mut is_after_keys, has_keys) && has_keys);
        let all = || content.messages.iter().chain(&content.more);
        let count: u32 = all().map(|messages| messages.count).sum();
        let mut records = PhysicalOffsets::with_capacity(count as usize);
        let mut queue_offset = None;
        for mut messages in content.messages.into_iter().chain(content.more) {
            let at = (HEADER + body.len()) as u64;
            let first = stamp(
                &mut messages,
                (time_ms, content.is_step),
                at,
                counters,
                &next_offset,
                &mut records,
            );
            queue_offset.get_or_insert(first);
            if alone {
                body = messages.records;
            } else {
                body.put_slice(&messages.records);
            }
        }
        drop(admitted);
        waiter.proposed();
        under_way.push(UnderWay {
            waiter,
            queue_offset: queue_offset.unwrap_or(0),
            records,
            ops: ops..ops + content.ops,
            is_step: content.is_step,
            is_send,
        });
        ops += content.ops;
    }
    let command_len = u32::try_from(command.len()).expect("bounded by the size of an entry");
    (Proposal { command_len, body }, under_way)
}

/// Stamps messages that will stand `at` bytes from the beginning of the entry, and returns the queue offset of the first.
fn stamp(
    messages: &mut Messages,
    (time_ms, is_step): (i64, bool),
    mut at: u64,
    counters: &mut Counters,
    next_offset: impl Fn(&str, i32) -> u64,
    places: &mut PhysicalOffsets,
) -> u64 {
    let Messages {
        topic,
        queue_id,
        records,
        ..
    } = messages;
    let queued = record::records_mut(records)
        .filter(|r| is_queued(r))
        .count();
    let first = match queued as u64 {
        0 => 0,
        queued => counters.take(topic, *queue_id, queued, || next_offset(topic, *queue_id)),
    };
    let mut next = first;
    for bytes in record::records_mut(records) {
        if is_queued(bytes) {
            record::stamp_queue_offset(bytes, next);
            next += 1;
        } else {
            record::stamp_queue_offset(bytes, 0);
        }
        if !(is_step && has_store_time(bytes)) {
            record::stamp_store_timestamp(bytes, time_ms);
        }
        places.push(at);
        at += bytes.len() as u64;
    }
    first
}

fn encode_command(items: &[Item], time_ms: i64, feature_level: u32) -> Vec<u8> {
    if items.iter().all(|item| item.content.ops == 0) {
        return Vec::new();
    }
    let mut command = Command {
        time_ms,
        ops: Vec::new(),
    }
    .encode();
    let have_keys = |a: &Item, b: &Item| a.content.keys.is_some() && b.content.keys.is_some();
    for items in items.chunk_by(have_keys) {
        match items[0].content.keys {
            Some(_) => command.extend(encode(vec![Op::Step(shared_step(items, feature_level))])),
            None => command.extend_from_slice(&items[0].content.command),
        }
    }
    command
}

/// One step with the keys of all these sends. If apply rejects it, all are retried.
fn shared_step(items: &[Item], feature_level: u32) -> command::Step {
    let (mut records, mut writes, mut keys) = (0, Vec::new(), Vec::with_capacity(items.len()));
    for items in items.chunk_by(|a, b| a.content.topic() == b.content.topic()) {
        for Item { content, .. } in items {
            let own = content.keys.iter().flatten();
            keys.extend(own.map(|(fingerprint, nth)| (*fingerprint, records + nth)));
            records += content.messages.as_ref().map_or(0, |it| it.count);
        }
        let topic = items[0].content.topic().map_or("", |topic| topic);
        if feature_level >= table::FEATURE_LEVEL_PACKED_KEYS && !keys.is_empty() {
            writes.push(Key::pack(topic, keys.drain(..)));
        }
        let add = |(fingerprint, nth)| Key::add(fingerprint, topic, nth);
        writes.extend(keys.drain(..).map(add));
    }
    command::Step { records, writes }
}

impl UnderWay {
    /// The entry is applied.
    pub(super) fn applied(mut self, entry: &EntryApplied) {
        self.records.add(entry.position);
        let outcome = self.outcome(entry);
        self.waiter.complete(outcome.map(|()| Stored {
            queue_offset: self.queue_offset,
            physical_offsets: self.records,
        }));
    }

    fn outcome(&self, entry: &EntryApplied) -> Result<(), ProposeError> {
        let mut refused_ops = entry.refused_ops.iter();
        if let Some(op) = refused_ops.find(|op| self.ops.contains(op)) {
            return Err(match self.is_step {
                true => ProposeError::Renumber,
                false => ProposeError::Refused {
                    nth: op - self.ops.start + 1,
                    count: self.ops.len(),
                },
            });
        }
        if entry.refused.is_empty() {
            return Ok(());
        }
        let is_refused = |at: &&u64| entry.refused.contains(at);
        match self.records.iter().filter(is_refused).count() {
            0 => Ok(()),
            n if n == self.records.len() => Err(ProposeError::Renumber),
            // Only some records of the batch were refused: if it were submitted again, the others would be stored twice.
            _ => Err(ProposeError::Unknown),
        }
    }

    /// The entry is not applied, or its outcome is unknown.
    pub(super) fn failed(self, error: ProposeError) {
        self.waiter.complete(Err(error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEVEL: u32 = table::FEATURE_LEVEL_PACKED_KEYS;
    use crate::proposer::admission::Admission;
    use parking_lot::Mutex;
    use raftmq_proto::command::PutKv;
    use raftmq_proto::message::record::NewRecord;

    type Outcome = Arc<Mutex<Option<Result<Stored, ProposeError>>>>;

    fn record(queue_id: i32, sys_flag: i32, body: &[u8], out: &mut BytesMut) {
        NewRecord {
            queue_id,
            sys_flag,
            ..NewRecord::new("[::1]:2".parse().unwrap(), "t", body)
        }
        .encode(out)
        .unwrap();
    }

    fn waiter() -> (Waiter, Outcome) {
        let outcome = Outcome::default();
        let told = outcome.clone();
        let done = move |result| assert!(told.lock().replace(result).is_none(), "called twice");
        (Waiter::new(Box::new(done)), outcome)
    }

    fn item(submission: impl Into<Submission>) -> (Item, Outcome) {
        let (waiter, outcome) = waiter();
        let item = Item {
            content: Content::new(submission.into()).unwrap(),
            waiter,
            admitted: Admission::new(9, 9).admit(0).unwrap(),
        };
        (item, outcome)
    }

    fn of_queue(queue_id: i32, flags: &[i32]) -> Messages {
        let mut records = BytesMut::new();
        for flag in flags {
            record(queue_id, *flag, b"body", &mut records);
        }
        Messages {
            topic: "t".into(),
            queue_id,
            records,
            count: flags.len() as u32,
        }
    }

    fn messages(queue_id: i32, flags: &[i32]) -> (Item, Outcome) {
        item(of_queue(queue_id, flags))
    }

    fn put(key: &str) -> Op {
        Op::PutKv(PutKv {
            namespace: "n".into(),
            key: key.into(),
            value: vec![1],
        })
    }

    fn ops(key: &str) -> (Item, Outcome) {
        item(vec![put(key)])
    }

    fn stamped(proposal: &Proposal) -> Vec<(i32, u64, i64)> {
        let records = &proposal.body[proposal.command_len as usize..];
        let records = record::records(records).map(Result::unwrap);
        records
            .map(|r| (r.queue_id(), r.queue_offset(), r.store_timestamp()))
            .collect()
    }

    /// Queue offsets continue from the applied state; half messages take none. The operations of
    /// several submissions become one command in front. Outcomes tell where the records are.
    #[test]
    fn an_entry_of_everything() {
        let half = sys_flag::TRANSACTION_PREPARED_TYPE;
        let (a, a_outcome) = messages(0, &[0, 0]);
        let (b, b_outcome) = ops("one");
        let (c, c_outcome) = messages(1, &[0, half, 0]);
        let (d, d_outcome) = ops("two");
        let (e, e_outcome) = messages(0, &[0]);
        let mut counters = Counters::default();
        let load = |_: &str, queue: i32| 10 * (queue as u64 + 1);
        let (proposal, under_way) = assemble(
            |_| None,
            vec![a, b, c, d, e],
            77,
            LEVEL,
            &mut counters,
            load,
        );

        let command = Command::decode(&proposal.body[..proposal.command_len as usize]).unwrap();
        assert_eq!((command.time_ms, command.ops.len()), (77, 2));
        assert_eq!(
            stamped(&proposal),
            [
                (0, 10, 77),
                (0, 11, 77),
                (1, 20, 77),
                (1, 0, 77),
                (1, 21, 77),
                (0, 12, 77)
            ]
        );
        assert_eq!(counters.queues(), 2);

        let mut positions = Vec::new();
        let mut at = 1000 + HEADER as u64 + u64::from(proposal.command_len);
        let mut rest = &proposal.body[proposal.command_len as usize..];
        while !rest.is_empty() {
            let len = RecordRef::parse(rest).unwrap().total_size();
            positions.push(at);
            at += u64::from(len);
            rest = &rest[len as usize..];
        }
        // The last submission and part of the third are refused.
        let refused = vec![positions[2], positions[5]];
        let applied = EntryApplied {
            position: 1000,
            refused,
            refused_ops: vec![1],
        };
        for submission in under_way {
            submission.applied(&applied);
        }
        let stored = a_outcome.lock().take().unwrap().unwrap();
        assert_eq!(
            (stored.queue_offset, &*stored.physical_offsets),
            (10, &positions[..2])
        );
        assert!(b_outcome.lock().take().unwrap().is_ok());
        assert_eq!(c_outcome.lock().take(), Some(Err(ProposeError::Unknown)));
        let refused = ProposeError::Refused { nth: 1, count: 1 };
        assert_eq!(d_outcome.lock().take(), Some(Err(refused)));
        assert_eq!(e_outcome.lock().take(), Some(Err(ProposeError::Renumber)));
    }

    /// The records of steps come first, whatever was submitted before them. A refused step gets new queue offsets.
    #[test]
    fn steps_lead_the_entry() {
        let (a, a_outcome) = messages(0, &[0]);
        let (b, b_outcome) = ops("one");
        let (c, c_outcome) = item(Step {
            term: Some(3),
            messages: vec![of_queue(1, &[0, 0]), of_queue(0, &[0])],
            writes: vec![Write::put_for(2, 200, *b"k", *b"v")],
        });
        assert!(c.content.holds_in(3) && !c.content.holds_in(4) && a.content.holds_in(4));
        let mut counters = Counters::default();
        let (proposal, under_way) =
            assemble(|_| None, vec![a, b, c], 7, LEVEL, &mut counters, |_, _| 5);
        assert_eq!(
            stamped(&proposal),
            [(1, 5, 7), (1, 6, 7), (0, 5, 7), (0, 6, 7)]
        );
        let command = Command::decode(&proposal.body[..proposal.command_len as usize]).unwrap();
        assert!(matches!(&*command.ops, [Op::Step(step), Op::PutKv(_)] if step.records == 3));
        let applied = EntryApplied {
            refused_ops: vec![0],
            ..EntryApplied::default()
        };
        for submission in under_way {
            submission.applied(&applied);
        }
        assert_eq!(c_outcome.lock().take(), Some(Err(ProposeError::Renumber)));
        assert!(a_outcome.lock().take().unwrap().is_ok());
        assert!(b_outcome.lock().take().unwrap().is_ok());

        let half = Step {
            messages: vec![of_queue(0, &[sys_flag::TRANSACTION_PREPARED_TYPE])],
            ..Step::default()
        };
        assert!(Content::new(half.into()).is_err());
        let step = command::Step {
            records: 1,
            ..command::Step::default()
        };
        assert!(Content::new(vec![Op::Step(step)].into()).is_err());
    }

    #[test]
    fn adjacent_deduplicated_sends_share_a_step() {
        require_shared_step(LEVEL - 1, &[Key::add(1, "t", 1), Key::add(2, "t", 3)]);
        require_shared_step(LEVEL, &[Key::pack("t", [(1, 1), (2, 3)].into_iter())]);
    }

    fn require_shared_step(level: u32, writes: &[Write]) {
        let keyed = |fingerprint, flags: &[i32]| {
            item(Step {
                term: Some(3),
                messages: vec![of_queue(0, flags)],
                writes: vec![Key::add(fingerprint, "t", flags.len() as u32 - 1)],
            })
        };
        let other = item(Step {
            writes: vec![Write::put(9, *b"k", *b"v")],
            ..Step::default()
        });
        let all = [
            keyed(1, &[0, 0]),
            ops("one"),
            keyed(2, &[0, 0]),
            other,
            keyed(3, &[0]),
        ];
        let (items, outcomes): (Vec<Item>, Vec<Outcome>) = all.into_iter().unzip();
        let admitted: usize = items.iter().map(|item| item.content.len).sum();
        let (proposal, under_way) = assemble(
            |_| None,
            items,
            0,
            level,
            &mut Counters::default(),
            |_, _| 0,
        );
        assert!(proposal.body.len() <= admitted);

        let command = Command::decode(&proposal.body[..proposal.command_len as usize]).unwrap();
        let [Op::Step(shared), Op::Step(_), Op::Step(last), Op::PutKv(_)] = &*command.ops else {
            panic!("{command:?}");
        };
        assert_eq!(shared.writes, writes);
        assert_eq!((shared.records, last.records), (4, 1));
        let applied = EntryApplied {
            refused_ops: vec![0],
            ..EntryApplied::default()
        };
        under_way.into_iter().for_each(|it| it.applied(&applied));
        let is_stored = outcomes.iter().map(|it| it.lock().take().unwrap().is_ok());
        assert!(is_stored.eq([false, true, false, true, true]));
    }

    /// The records of a single submission become the entry's body without a copy, and the next
    /// entry continues their queue offsets.
    #[test]
    fn a_submission_alone_is_not_copied() {
        let (item, outcome) = messages(3, &[0]);
        let bytes = item.content.messages.as_ref().unwrap().records.as_ptr();
        let mut counters = Counters::default();
        let (proposal, under_way) =
            assemble(|_| None, vec![item], 5, LEVEL, &mut counters, |_, _| 0);
        assert_eq!((proposal.command_len, proposal.body.as_ptr()), (0, bytes));
        let (second, _second_outcome) = messages(3, &[0]);
        let (proposal, _second) = assemble(
            |_| None,
            vec![second],
            6,
            LEVEL,
            &mut counters,
            |_, _| panic!("known"),
        );
        assert_eq!(stamped(&proposal), [(3, 1, 6)]);
        // The core went away: whatever was proposed may have been stored.
        drop(under_way);
        assert_eq!(outcome.lock().take(), Some(Err(ProposeError::Unknown)));
    }

    /// What apply could not read never gets into the log.
    #[test]
    fn unreadable_submissions_are_refused() {
        let check = |bytes: &[u8], topic: &str, queue_id: i32, count: u32| {
            check_records(
                &Messages {
                    topic: topic.into(),
                    queue_id,
                    records: bytes.into(),
                    count,
                },
                false,
            )
        };
        let records = of_queue(2, &[0]).records;
        assert_eq!(check(&records, "t", 2, 1), Ok(()));
        let refused = |bytes: &[u8], topic: &str, queue: i32, count: u32| {
            check(bytes, topic, queue, count).unwrap_err().to_string()
        };
        assert!(refused(&records, "t", 2, 2).contains("1 records in a submission of 2"));
        assert!(refused(&records, "t", 1, 1).contains("t/2 in a submission for t/1"));
        assert!(refused(&records, "u", 2, 1).contains("submission for u/2"));
        assert!(refused(&[], "t", 2, 0).contains("0 records"));
        for cut in 1..records.len() {
            assert!(check(&records[..cut], "t", 2, 1).is_err());
        }
        let bad = Op::PutTopic(raftmq_proto::command::PutTopic {
            config_json: b"{".to_vec(),
        });
        assert!(matches!(
            check_ops(&[bad]),
            Err(ProposeError::Malformed { .. })
        ));
    }
}
