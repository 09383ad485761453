//! Which records after a fork are messages that the new log lacks. Pure.
//!
//! The broker's own copies are not: the new side delivers a timer and redelivers a failed message
//! by itself. A transaction commit is, because its producer may never be asked again. The outcome
//! of a pending message is in later entries, so the suffix is read twice. A copy whose source may
//! have been trimmed after the fork stands in for it, as nothing else is left of that message.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_proto::table;

/// What becomes of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// A producer's message, possibly delayed, or its committed transaction.
    Resend,
    /// The half message of a transaction that has not ended. Only its producer knows the outcome.
    Open,
    /// Not sent, for this reason.
    Skip(Skipped),
}

/// Why a record is not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Skipped {
    /// Recalled, rolled back, or replaced by its commit.
    Ended,
    /// A delivery or relocation of a pending message, which is in the new log or is sent itself.
    Copy,
    /// A retry or dead letter. The group's offset is from before the fork too.
    Failed,
    /// So is the cursor of the link that has copied it.
    Linked,
}

impl Skipped {
    /// Its name in JSON, and its description.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Skipped::Ended => ("ended", "recalled, or half messages of ended transactions"),
            Skipped::Copy => ("copies", "the broker's copies of pending messages"),
            Skipped::Failed => (
                "failed",
                "retries and dead letters; the originals are redelivered",
            ),
            Skipped::Linked => ("linked", "copies by topic links, which copy them again"),
        }
    }
}

/// Topic, unique key and body CRC, which a copy shares with its original.
type Identity = (String, String, u32);

/// The pending messages that were sent after the fork.
#[derive(Default)]
pub(super) struct Outcomes {
    /// Those that still wait: the position of the original, and of its latest relocation.
    waiting: HashMap<Identity, (u64, u64)>,
    by_position: HashMap<u64, Identity>,
    /// The originals among them that are half messages.
    halves: HashSet<u64>,
    /// Originals that were recalled, rolled back, or replaced by their commit.
    void: HashSet<u64>,
    /// Copies that replace their original: commits, and those whose source is trimmed.
    heirs: HashSet<u64>,
    /// The trimmed positions that may be after the fork.
    trimmed: Range<u64>,
    /// Recalls of delayed messages from before the fork, which the new side still delivers.
    pub(super) lost_recalls: u64,
}

/// The topic to which the producer has sent it.
pub(super) fn real_topic<'a>(record: RecordRef<'a>) -> &'a str {
    let real = record.property(properties::REAL_TOPIC);
    real.filter(|_| is_pending(record))
        .unwrap_or_else(|| record.topic())
}

/// Whether only the broker writes to a topic.
pub(super) fn is_internal(topic: &str) -> bool {
    name::is_retry_topic(topic) || name::is_dlq_topic(topic) || name::is_sending_forbidden(topic)
}

fn is_pending(record: RecordRef<'_>) -> bool {
    name::PENDING_TOPICS.contains(&record.topic())
}

fn is_half(record: RecordRef<'_>) -> bool {
    record.topic() == name::TRANS_HALF_TOPIC
}

fn is_commit(record: RecordRef<'_>) -> bool {
    !is_half(record) && record.topic() != name::TRANS_CHECK_MAX_TIME_TOPIC
}

fn identity(record: RecordRef<'_>) -> Identity {
    let key = record.property(properties::UNIQ_KEY).unwrap_or_default();
    (
        real_topic(record).to_owned(),
        key.to_owned(),
        record.body_crc(),
    )
}

/// The position of the pending message whose row a write deletes.
fn ended(write: &Write) -> Option<u64> {
    let has_record = write.table >= table::RECORDS_FROM.into() || is_given_up(write);
    table::record_of(&write.key).filter(|_| has_record && write.value.is_none())
}

fn is_given_up(write: &Write) -> bool {
    write.table == u32::from(table::GIVEN_UP)
}

fn is_timer(write: &Write) -> bool {
    write.table == u32::from(table::TIMERS)
}

fn steps(ops: &[Op]) -> impl Iterator<Item = &Step> {
    ops.iter().filter_map(|op| match op {
        Op::Step(step) => Some(step),
        _ => None,
    })
}

/// For each of an entry's records, whether it is a copy of a pending message. Steps own the first.
pub(super) fn are_copies(ops: &[Op]) -> impl Iterator<Item = bool> {
    copies_of(ops, |_, _| true)
}

/// The same for certain pending messages, given the deletion of their row and their position.
fn copies_of(ops: &[Op], is_source: impl Fn(&Write, u64) -> bool) -> impl Iterator<Item = bool> {
    let of_step = move |step: &Step| {
        let mut writes = step.writes.iter();
        let is_copy = writes.any(|write| ended(write).is_some_and(|at| is_source(write, at)));
        std::iter::repeat_n(is_copy, step.records as usize)
    };
    steps(ops).flat_map(of_step).chain(std::iter::repeat(false))
}

impl Outcomes {
    pub(super) fn new(trimmed: Range<u64>) -> Outcomes {
        Outcomes {
            trimmed,
            ..Outcomes::default()
        }
    }

    /// The first pass, entry by entry.
    pub(super) fn read(&mut self, ops: &[Op], records: &[RecordRef<'_>]) {
        let trimmed = self.trimmed.clone();
        let orphans = copies_of(ops, |_, source| trimmed.contains(&source));
        let of_halves = copies_of(ops, |write, _| !is_timer(write));
        let records = records.iter().copied().zip(are_copies(ops));
        for ((record, is_copy), (is_orphan, is_of_half)) in records.zip(orphans.zip(of_halves)) {
            let inherits = is_orphan || (is_of_half && is_commit(record));
            let at = record.physical_offset();
            let original = match is_copy {
                true => self.take(&identity(record)),
                false => Some((at, is_half(record))),
            };
            let heir = || {
                self.heirs.insert(at);
                (at, is_half(record))
            };
            let Some((mut original, was_half)) = original.or_else(|| inherits.then(heir)) else {
                continue;
            };
            if was_half && !is_half(record) {
                self.void.insert(original);
                self.heirs.insert(at);
                original = at;
            }
            if is_pending(record) {
                self.wait(record, original);
            }
        }
        let is_cancel = |step: &&Step| {
            let gives_up = |write: &Write| is_given_up(write) && write.value.is_some();
            step.records == 0 && !step.writes.iter().any(gives_up)
        };
        let writes = steps(ops).filter(is_cancel).flat_map(|step| &step.writes);
        for (write, position) in writes.filter_map(|write| Some((write, ended(write)?))) {
            let identity = self.by_position.get(&position).cloned();
            let original = identity.and_then(|identity| self.take(&identity));
            self.lost_recalls += u64::from(original.is_none() && is_timer(write));
            self.void.extend(original.map(|(original, _)| original));
        }
    }

    fn wait(&mut self, record: RecordRef<'_>, original: u64) {
        let at = record.physical_offset();
        self.by_position.insert(at, identity(record));
        self.waiting.insert(identity(record), (original, at));
        if is_half(record) {
            self.halves.insert(original);
        }
    }

    /// The original's position, and whether it is a half message.
    fn take(&mut self, identity: &Identity) -> Option<(u64, bool)> {
        let (original, at) = self.waiting.remove(identity)?;
        self.by_position.remove(&at);
        Some((original, self.halves.remove(&original)))
    }

    /// The second pass.
    pub(super) fn fate(&self, record: RecordRef<'_>, is_copy: bool) -> Fate {
        let at = record.physical_offset();
        let is_heir = self.heirs.contains(&at);
        if self.void.contains(&at) {
            Fate::Skip(Skipped::Ended)
        } else if is_copy && !is_heir {
            Fate::Skip(Skipped::Copy)
        } else if record.property(properties::LINK_SOURCE).is_some() {
            Fate::Skip(Skipped::Linked)
        } else if is_half(record) || record.topic() == name::TRANS_CHECK_MAX_TIME_TOPIC {
            Fate::Open
        } else if is_internal(real_topic(record)) {
            Fate::Skip(Skipped::Failed)
        } else {
            Fate::Resend
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftmq_proto::message::record::{self, NewRecord};

    use super::*;

    const COPY: Fate = Fate::Skip(Skipped::Copy);
    const ENDED: Fate = Fate::Skip(Skipped::Ended);

    /// An entry with one record at a position, or none; and the rows that it deletes.
    type Entry<'a> = (Option<(u64, &'a str, &'a str)>, &'a [(u16, u64)]);

    fn fates(entries: &[Entry<'_>]) -> Vec<Fate> {
        let encode = |(at, topic, key): (u64, &str, &str)| {
            let pairs = [(properties::UNIQ_KEY, key), (properties::REAL_TOPIC, "t")];
            let (text, mut bytes) = (properties::encode(pairs), BytesMut::new());
            let record = NewRecord {
                properties: &text,
                ..NewRecord::new(([127, 0, 0, 1], 1).into(), topic, b"x")
            };
            record.encode(&mut bytes).unwrap();
            record::stamp_physical_offset(&mut bytes, at);
            bytes
        };
        let entry = |(record, deletes): &Entry<'_>| {
            let delete = |(table, at): &(u16, u64)| Write::delete(*table, at.to_be_bytes());
            let step = Step {
                records: record.is_some().into(),
                writes: deletes.iter().map(delete).collect(),
            };
            ([Op::Step(step)], record.map(encode))
        };
        let (entries, mut outcomes) = (
            Vec::from_iter(entries.iter().map(entry)),
            Outcomes::new(10..100),
        );
        for (ops, bytes) in &entries {
            let record = bytes.as_ref().map(|it| RecordRef::parse(it).unwrap());
            outcomes.read(ops, record.as_slice());
        }
        let fate = |(ops, bytes): &([Op; 1], Option<BytesMut>)| {
            let record = RecordRef::parse(bytes.as_ref()?).unwrap();
            Some(outcomes.fate(record, are_copies(ops).next()?))
        };
        entries.iter().filter_map(fate).collect()
    }

    #[test]
    fn a_timer_is_sent_once_unless_it_is_older_or_recalled() {
        let timers = fates(&[
            (Some((100, "t", "older")), &[(table::TIMERS, 5)]),
            (Some((200, name::TIMER_TOPIC, "due")), &[]),
            (Some((300, "t", "due")), &[(table::TIMERS, 200)]),
            (Some((400, name::TIMER_TOPIC, "recalled")), &[]),
            (
                Some((500, name::TIMER_TOPIC, "recalled")),
                &[(table::TIMERS, 400)],
            ),
            (None, &[(table::TIMERS, 500)]),
            (Some((600, "%DLQ%g", "dead")), &[]),
        ]);
        let failed = Fate::Skip(Skipped::Failed);
        assert_eq!(timers, [COPY, Fate::Resend, COPY, ENDED, COPY, failed]);
    }

    #[test]
    fn a_copy_replaces_a_trimmed_original() {
        let (timer, half) = (name::TIMER_TOPIC, name::TRANS_HALF_TOPIC);
        let copies = fates(&[
            (Some((100, "t", "due")), &[(table::TIMERS, 10)]),
            (Some((200, timer, "relocated")), &[(table::TIMERS, 20)]),
            (Some((300, "t", "relocated")), &[(table::TIMERS, 200)]),
            (Some((400, timer, "recalled")), &[(table::TIMERS, 30)]),
            (None, &[(table::TIMERS, 400)]),
            (Some((500, half, "open")), &[(table::TRANSACTIONS, 40)]),
        ]);
        let resend = Fate::Resend;
        assert_eq!(copies, [resend, resend, COPY, ENDED, Fate::Open]);
    }

    #[test]
    fn only_a_committed_transaction_is_sent() {
        let (half, rows) = (name::TRANS_HALF_TOPIC, table::TRANSACTIONS);
        let transactions = fates(&[
            (Some((100, "t", "older")), &[(rows, 5)]),
            (Some((200, half, "committed")), &[]),
            (Some((300, "t", "committed")), &[(rows, 200)]),
            (Some((400, half, "rolled back")), &[]),
            (None, &[(rows, 400)]),
            (Some((500, half, "open")), &[]),
        ]);
        let resend = Fate::Resend;
        assert_eq!(transactions, [resend, ENDED, resend, ENDED, Fate::Open]);
    }

    #[test]
    fn a_transaction_from_before_the_fork_is_sent_only_by_its_commit() {
        let (half, given_up) = (name::TRANS_HALF_TOPIC, name::TRANS_CHECK_MAX_TIME_TOPIC);
        let (rows, timer) = (table::TRANSACTIONS, name::TIMER_TOPIC);
        let transactions = fates(&[
            (Some((100, half, "relocated")), &[(rows, 1)]),
            (Some((200, given_up, "late")), &[(rows, 2)]),
            (Some((300, "t", "late")), &[(table::GIVEN_UP, 2)]),
            (Some((400, timer, "delayed")), &[(rows, 3)]),
            (Some((500, "t", "delayed")), &[(table::TIMERS, 400)]),
        ]);
        assert_eq!(transactions, [COPY, COPY, Fate::Resend, Fate::Resend, COPY]);
    }
}
