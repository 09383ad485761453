//! The applied state, and the rows that the next step changes in it.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmq_pop::rows::Row;
use raftmq_pop::{Now, Scan};
use raftmq_proto::command::Write;

use crate::rows::Key;
use crate::{Place, Result};

/// A step takes no further work after this many bytes. It is well below the smallest segment.
const BYTES_MAX: usize = 256 * 1024;
/// What a write takes in an entry besides its key and value.
const WRITE_OVERHEAD: usize = 12;
/// A step takes no further work after this many reads, so that it stays short without writes too.
const READS_MAX: usize = 16 * 1024;

/// The applied state, with the queues of one parent topic.
pub trait Store {
    /// The value of a row.
    ///
    /// # Errors
    /// [`Error::Store`](crate::Error::Store).
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>>;
    /// Up to `max` rows of a table from a key on.
    ///
    /// # Errors
    /// The same.
    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>>;
    /// The position below which all records are in their queues.
    fn applied(&self) -> u64;
    /// The offset after the last message of each queue, from queue 0 on.
    fn ends(&self) -> Vec<u64>;
    /// Whether a message is below the minimum of its queue.
    fn is_removed(&self, place: Place) -> bool;
    /// Up to `max` messages from a place on. It stops before one that cannot be read now.
    fn scan(&self, from: Place, max: usize) -> Scan;
    /// One message.
    fn read(&self, place: Place) -> Read;
    /// A random number, for IDs.
    fn random(&self) -> u64;
}

/// A result of [`Store::read`].
#[derive(Debug)]
pub enum Read {
    /// The stored record.
    Found(Bytes),
    /// Retention has removed it.
    Removed,
    /// It waits for the archive or a repair.
    Later,
}

/// The writes of one step. Reads see them.
pub struct Txn<'a> {
    pub(crate) store: &'a dyn Store,
    pub(crate) now: Now,
    writes: BTreeMap<Key, Option<Vec<u8>>>,
    bytes: usize,
    reads: usize,
}

/// Some rows with a prefix, without that prefix in their keys.
pub(crate) struct Page {
    pub(crate) rows: Vec<Row>,
    /// Where the next page begins; `None` after the last one.
    pub(crate) next: Option<Vec<u8>>,
}

impl<'a> Txn<'a> {
    /// Begins a step. The previous one must be applied.
    pub fn new(store: &'a dyn Store, now: Now) -> Txn<'a> {
        Txn {
            store,
            now,
            writes: BTreeMap::new(),
            bytes: 0,
            reads: 0,
        }
    }

    /// For reading rows that hold no deadlines.
    pub(crate) fn reading(store: &'a dyn Store) -> Txn<'a> {
        let (wall_ms, steady_ms) = (0, 0);
        Txn::new(store, Now { wall_ms, steady_ms })
    }

    /// Whether further work has to wait for the next step.
    pub fn is_full(&self) -> bool {
        self.is_filled(8)
    }

    /// Whether so many eighths of the step are used. Each kind of work leaves room for later ones.
    pub fn is_filled(&self, eighths: usize) -> bool {
        self.bytes >= BYTES_MAX / 8 * eighths || self.reads >= READS_MAX / 8 * eighths
    }

    /// The step's writes.
    pub fn into_writes(self) -> Vec<Write> {
        let write = |(key, value): (Key, _)| match value {
            Some(value) => Write::put(key.table, key.bytes, value),
            None => Write::delete(key.table, key.bytes),
        };
        self.writes.into_iter().map(write).collect()
    }

    /// Counts work that writes nothing.
    pub(crate) fn charge(&mut self, reads: usize) {
        self.reads += reads;
    }

    /// Reads and decodes a row.
    pub(crate) fn get<T>(
        &mut self,
        key: &Key,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<Option<T>> {
        self.reads += 1;
        let decoded = match self.writes.get(key) {
            Some(value) => value.as_deref().map(decode),
            None => (self.store.row(key.table, &key.bytes)?.as_deref()).map(decode),
        };
        decoded.map(|it| it.ok_or_else(|| key.error())).transpose()
    }

    /// Puts a row, or deletes it with `None`.
    pub(crate) fn set(&mut self, key: Key, value: Option<Vec<u8>>) {
        let fixed = key.bytes.len() + WRITE_OVERHEAD;
        let size = |value: &Option<Vec<u8>>| fixed + value.as_ref().map_or(0, Vec::len);
        self.bytes += size(&value);
        if let Some(old) = self.writes.insert(key, value) {
            self.bytes -= size(&old);
        }
    }

    /// About `max` rows whose keys are `prefix`, then `from` or more.
    pub(crate) fn page(&mut self, prefix: &Key, from: &[u8], max: usize) -> Result<Page> {
        let first = prefix.with(from);
        let mut stored = self.store.rows(prefix.table, &first.bytes, max)?;
        self.reads += stored.len();
        stored.retain(|(key, _)| key.starts_with(&prefix.bytes));
        let last = stored.get(max - 1).map(|(key, _)| key.clone());
        let mut rows = BTreeMap::from_iter(stored);
        let written = self.writes.range(first..).take_while(|(key, _)| {
            let is_near = last.as_ref().is_none_or(|last| key.bytes <= *last);
            key.table == prefix.table && key.bytes.starts_with(&prefix.bytes) && is_near
        });
        for (key, value) in written {
            match value {
                Some(value) => rows.insert(key.bytes.clone(), value.clone()),
                None => rows.remove(&key.bytes),
            };
        }
        let rest = |mut key: Vec<u8>| key.split_off(prefix.bytes.len());
        Ok(Page {
            rows: Vec::from_iter(rows.into_iter().map(|(key, value)| (rest(key), value))),
            next: last.map(|last| [rest(last), vec![0]].concat()),
        })
    }

    /// Visits all rows with a prefix, a page at a time. `visit` returns `None` for a malformed one.
    pub(crate) fn each(
        &mut self,
        prefix: &Key,
        mut visit: impl FnMut(&[u8], &[u8]) -> Option<()>,
    ) -> Result<()> {
        // Most prefixes have few rows.
        let (mut next, mut max) = (Some(Vec::new()), 16);
        while let Some(from) = next {
            let page = self.page(prefix, &from, max)?;
            for (key, value) in &page.rows {
                visit(key, value).ok_or_else(|| prefix.with(key).error())?;
            }
            (next, max) = (page.next, 512);
        }
        Ok(())
    }
}
