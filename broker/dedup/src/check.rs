//! What is known about the messages of one send.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftmq_proto::command::Write;
use raftmq_proto::dedup::Key;
use raftmq_proto::message::properties::UNIQ_KEY;
use raftmq_proto::message::record::{self, RecordRef};
use smallvec::SmallVec;

use crate::claims::Claim;
use crate::identity::Identity;

/// The records of a send, on their way to a [`Verdict`].
#[derive(Debug)]
pub struct Check {
    topic: Arc<str>,
    records: BytesMut,
    items: SmallVec<[Item; 1]>,
    conflicts: u32,
}

#[derive(Debug)]
struct Item {
    bytes: Range<usize>,
    fingerprint: Option<u64>,
    state: State,
}

#[derive(Debug)]
enum State {
    /// It differs from the records at these positions.
    New(Vec<u64>),
    /// It is a duplicate of this stored record.
    Stored(Bytes),
    /// It is a duplicate of this earlier item.
    Repeats(usize),
}

/// What to store for a send.
#[derive(Debug)]
pub struct Verdict {
    /// The records that are new, in their order; empty if there is nothing to propose.
    pub records: BytesMut,
    /// Their number.
    pub count: u32,
    /// The writes that add their keys, if the records come first in the step.
    pub writes: Vec<Write>,
    /// To be released when the step has an outcome.
    pub claim: Claim,
    /// `None` if all messages are new.
    pub duplicates: Option<Duplicates>,
}

/// The messages of a send that has duplicates.
#[derive(Debug)]
pub struct Duplicates {
    /// The copy that stands for each message, duplicate or not.
    pub copies: Vec<Copy>,
    /// How many are duplicates.
    pub count: u32,
    /// How many of those have another body than their first copy.
    pub conflicts: u32,
}

/// The one stored copy of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Copy {
    /// One of [`Verdict::records`].
    New {
        /// Its index among them.
        nth: u32,
        /// Its unique key.
        unique_key: Option<String>,
    },
    /// The record of an earlier send.
    Stored(Bytes),
}

fn identity(record: &[u8]) -> Option<Identity<'_>> {
    Identity::of(RecordRef::parse(record).ok()?)
}

impl Check {
    /// `records` are well-formed, and were sent to `topic`.
    pub fn new(topic: Arc<str>, records: BytesMut) -> Check {
        Check::with(topic, records, |identity| identity.fingerprint())
    }

    pub(crate) fn with(
        topic: Arc<str>,
        records: BytesMut,
        fingerprint: impl Fn(Identity<'_>) -> u64,
    ) -> Check {
        let (mut items, mut at) = (SmallVec::new(), 0);
        for record in record::records(&records).map_while(Result::ok) {
            let bytes = at..at + record.as_bytes().len();
            at = bytes.end;
            items.push(Item {
                bytes,
                fingerprint: Identity::of(record).map(&fingerprint),
                state: State::New(Vec::new()),
            });
        }
        debug_assert_eq!(at, records.len());
        let mut check = Check {
            topic,
            records,
            items,
            conflicts: 0,
        };
        if check.items.len() > 1 {
            check.find_repeats();
        }
        check
    }

    /// Compares each item of a batch with the first one that has its fingerprint. To compare it
    /// with all of them, crafted collisions would take quadratic time.
    fn find_repeats(&mut self) {
        let mut firsts = HashMap::with_capacity(self.items.len());
        for nth in 0..self.items.len() {
            let Some(fingerprint) = self.items[nth].fingerprint else {
                continue;
            };
            let first = *firsts.entry(fingerprint).or_insert(nth);
            if first < nth
                && let Some(is_conflict) = self.matches(nth, self.record(first))
            {
                self.items[nth].state = State::Repeats(first);
                self.conflicts += u32::from(is_conflict);
            }
        }
    }

    /// The topic that the messages were sent to.
    pub fn topic(&self) -> Arc<str> {
        Arc::clone(&self.topic)
    }

    /// Takes the record that [`Next::Compare`](crate::Next::Compare) has asked for; `None` if it
    /// was trimmed. A record that was stored at or before `expired_ms` is no match.
    pub fn compare(&mut self, item: usize, position: u64, stored: Option<Bytes>, expired_ms: i64) {
        let is_current = |stored: &Bytes| {
            RecordRef::parse(stored).is_ok_and(|it| it.store_timestamp() > expired_ms)
        };
        let stored = stored.filter(is_current);
        let found = stored.and_then(|stored| Some((self.matches(item, &stored)?, stored)));
        match (&mut self.items[item].state, found) {
            (State::New(others), None) => others.push(position),
            (state @ State::New(_), Some((is_conflict, stored))) => {
                *state = State::Stored(stored);
                self.conflicts += u32::from(is_conflict);
            }
            (State::Stored(_) | State::Repeats(_), _) => {}
        }
    }

    /// If an item is the same message as a record: whether its body differs.
    fn matches(&self, item: usize, record: &[u8]) -> Option<bool> {
        let (own, other) = (identity(self.record(item))?, identity(record)?);
        own.is_same(&other).then(|| !own.has_body_of(&other))
    }

    fn record(&self, item: usize) -> &[u8] {
        &self.records[self.items[item].bytes.clone()]
    }

    /// The items with a key that are no known duplicates: index, fingerprint, and the positions
    /// that they were compared with.
    pub(crate) fn open(&self) -> impl Iterator<Item = (usize, u64, &[u64])> {
        let items = self.items.iter().enumerate();
        items.filter_map(|(nth, item)| match &item.state {
            State::New(others) => Some((nth, item.fingerprint?, &**others)),
            State::Stored(_) | State::Repeats(_) => None,
        })
    }

    pub(crate) fn verdict(self, claim: Claim) -> Verdict {
        let is_new = |item: &&Item| matches!(item.state, State::New(_));
        let new = || self.items.iter().filter(is_new);
        let key = |(item, nth): (&Item, u32)| Some(Key::add(item.fingerprint?, &self.topic, nth));
        let count = new().count();
        let mut writes = Vec::with_capacity(count);
        writes.extend(new().zip(0..).filter_map(key));
        let (records, duplicates) = if count == self.items.len() {
            (self.records, None)
        } else {
            let duplicates = Duplicates {
                copies: self.copies(),
                count: (self.items.len() - count) as u32,
                conflicts: self.conflicts,
            };
            let mut records = BytesMut::new();
            new().for_each(|item| records.extend_from_slice(&self.records[item.bytes.clone()]));
            (records, Some(duplicates))
        };
        Verdict {
            records,
            count: count as u32,
            writes,
            claim,
            duplicates,
        }
    }

    fn copies(&self) -> Vec<Copy> {
        let (mut copies, mut next) = (Vec::<Copy>::with_capacity(self.items.len()), 0);
        for (index, item) in self.items.iter().enumerate() {
            copies.push(match &item.state {
                State::Stored(record) => Copy::Stored(record.clone()),
                State::Repeats(first) => copies[*first].clone(),
                State::New(_) => {
                    let record = RecordRef::parse(self.record(index)).ok();
                    let unique_key = record.and_then(|it| Some(it.property(UNIQ_KEY)?.to_owned()));
                    next += 1;
                    Copy::New {
                        nth: next - 1,
                        unique_key,
                    }
                }
            });
        }
        copies
    }
}
