//! The applied state in memory, and a leader that drives a [`Parent`] on it.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use raftmq_lite::{Limits, Now, Parent, Place, Read, Result, Store, Txn, void_rows};
use raftmq_pop::rows::Row;
use raftmq_pop::{Message, Scan};
use raftmq_proto::command::Write;
use raftmq_proto::lite::{NAME_PROPERTY, Settings};
use raftmq_proto::message::properties;
use raftmq_proto::message::record::{self, NewRecord};
use raftmq_proto::table::{LITE_HEADS, LITE_IDS};

pub(crate) const TOPIC: &str = "Parent";
pub(crate) const QUEUES: usize = 3;
/// Twice the size at which a step takes no further work.
const STEP_BYTES_MAX: usize = 512 * 1024;

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) rows: BTreeMap<(u16, Vec<u8>), Vec<u8>>,
    /// Position and record of each message.
    queues: [Vec<(u64, Bytes)>; QUEUES],
    mins: [u64; QUEUES],
    /// The end of the log.
    pub(crate) end: u64,
    /// The queues may have later messages already.
    pub(crate) applied: u64,
    pub(crate) unreadable: BTreeSet<u64>,
    ids: Cell<u64>,
}

impl Memory {
    /// Returns the message's position and place.
    pub(crate) fn send(&mut self, queue: usize, name: Option<&str>, now_ms: i64) -> (u64, Place) {
        let (position, mut bytes) = (self.end, BytesMut::new());
        let record = NewRecord {
            properties: &properties::encode(name.map(|it| (NAME_PROPERTY, it))),
            ..NewRecord::new(([10, 0, 0, 1], 10911).into(), TOPIC, b"body")
        };
        record.encode(&mut bytes).expect("a small record");
        record::stamp_physical_offset(&mut bytes, position);
        record::stamp_store_timestamp(&mut bytes, now_ms);
        let offset = self.queues[queue].len() as u64;
        self.queues[queue].push((position, bytes.freeze()));
        (self.end, self.applied) = (position + 1, position + 1);
        let queue = queue as i32;
        (position, Place { queue, offset })
    }

    pub(crate) fn record(&self, place: Place) -> &(u64, Bytes) {
        &self.queues[place.queue as usize][place.offset as usize]
    }

    /// Removes the messages of a queue below a position.
    pub(crate) fn trim(&mut self, queue: usize, position: u64) {
        let count = self.queues[queue].partition_point(|it| it.0 < position);
        self.mins[queue] = self.mins[queue].max(count as u64);
    }

    pub(crate) fn apply(&mut self, writes: Vec<Write>) {
        let size = |it: &Write| 12 + it.key.len() + it.value.as_ref().map_or(0, Vec::len);
        let bytes: usize = writes.iter().map(size).sum();
        assert!(bytes <= STEP_BYTES_MAX, "a step of {bytes} bytes");
        for write in writes {
            let key = (write.table as u16, write.key);
            match write.value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }

    pub(crate) fn delete_group(&mut self, group: &str) {
        let key = format!("{TOPIC}\0{group}").into_bytes();
        self.rows.remove(&(LITE_IDS, key));
    }

    pub(crate) fn delete_topic(&mut self) {
        self.rows.retain(|(table, _), _| *table != LITE_IDS);
        (self.queues, self.mins) = Default::default();
    }

    /// Deletes all void rows.
    pub(crate) fn clean(&mut self) {
        let mut from = Default::default();
        loop {
            let writes = void_rows(self, &mut from).expect("readable rows");
            if writes.is_empty() {
                return;
            }
            self.apply(writes);
        }
    }

    /// The rows besides those of IDs and of the index's progress.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let keys = self.rows.keys();
        keys.filter(|(table, key)| *table != LITE_IDS && (*table, key[8]) != (LITE_HEADS, b'q'))
            .map(|(table, key)| format!("{table} {}", key[8..].escape_ascii()))
            .collect()
    }
}

impl Store for Memory {
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.rows.get(&(table, key.to_vec())).cloned())
    }

    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>> {
        let rows = (self.rows).range((table, from.to_vec())..(table + 1, Vec::new()));
        let row = |((_, key), value): (&(u16, Vec<u8>), &Vec<u8>)| (key.clone(), value.clone());
        Ok(rows.take(max).map(row).collect())
    }

    fn applied(&self) -> u64 {
        self.applied
    }

    fn ends(&self) -> Vec<u64> {
        self.queues.iter().map(|it| it.len() as u64).collect()
    }

    fn is_removed(&self, place: Place) -> bool {
        place.offset < self.mins[place.queue as usize]
    }

    fn scan(&self, from: Place, max: usize) -> Scan {
        let first = from.offset.max(self.mins[from.queue as usize]);
        let stored = (first..).zip(&self.queues[from.queue as usize][first as usize..]);
        let readable = stored.take_while(|(_, it)| !self.unreadable.contains(&it.0));
        let messages = Vec::from_iter(readable.take(max).map(|(offset, it)| Message {
            offset,
            key: 0,
            record: it.1.clone(),
        }));
        let next = first + messages.len() as u64;
        Scan { messages, next }
    }

    fn read(&self, place: Place) -> Read {
        match self.record(place) {
            _ if self.is_removed(place) => Read::Removed,
            (position, _) if self.unreadable.contains(position) => Read::Later,
            (_, record) => Read::Found(record.clone()),
        }
    }

    fn random(&self) -> u64 {
        self.ids.set(self.ids.get() + 1);
        self.ids.get().wrapping_mul(0x9E37_79B9_7F4A_7C15)
    }
}

pub(crate) struct Leader {
    pub(crate) store: Memory,
    pub(crate) now: Now,
    pub(crate) settings: BTreeMap<&'static str, Settings>,
    pub(crate) limits: Limits,
    parent: Option<Parent>,
}

impl Leader {
    pub(crate) fn new(loaded: usize) -> Leader {
        Leader {
            store: Memory::default(),
            now: Now {
                wall_ms: 1_700_000_000_000,
                steady_ms: 0,
            },
            settings: BTreeMap::new(),
            limits: Limits {
                loaded,
                subscription_room: u64::MAX,
            },
            parent: None,
        }
    }

    pub(crate) fn pass(&mut self, ms: i64) {
        self.now.wall_ms += ms;
        self.now.steady_ms += ms;
    }

    /// Another leader continues from the rows.
    pub(crate) fn fail(&mut self) {
        self.parent = None;
    }

    /// Decides a step, and returns its writes.
    pub(crate) fn decide<T>(
        &mut self,
        work: impl FnOnce(&mut Parent, &mut Txn<'_>, &Memory) -> Result<T>,
    ) -> (T, Vec<Write>) {
        let mut txn = Txn::new(&self.store, self.now);
        let settings = |group: &str| self.settings[group];
        let decided = || {
            let is_current = self.parent.as_mut().map(|it| it.drop_deleted(&mut txn));
            let parent = match (is_current.transpose()?, self.parent.take()) {
                (Some(true), Some(parent)) => parent,
                _ => Parent::restore(&mut txn, TOPIC, self.limits, settings)?,
            };
            let parent = self.parent.insert(parent);
            for group in parent.group_names() {
                parent.open(&mut txn, &group, settings(&group))?;
            }
            work(parent, &mut txn, &self.store)
        };
        (decided().expect("valid rows"), txn.into_writes())
    }

    /// Decides a step and applies it.
    pub(crate) fn step<T>(
        &mut self,
        work: impl FnOnce(&mut Parent, &mut Txn<'_>) -> Result<T>,
    ) -> T {
        let (outcome, writes) = self.decide(|parent, txn, _| work(parent, txn));
        self.store.apply(writes);
        outcome
    }
}
