//! The key index: finds messages by their unique key and by the words of their KEYS.
//!
//! ```text
//!  applied records ──▶ pending keys, in memory ──full──▶ block: sorted, a row per part of the hashes
//! ```
//!
//! A thread of its own reads applied records from the log, so that applying does not wait for the
//! index. Queries wait for that thread, and search both the pending keys and the blocks. Keys that
//! are pending when the process stops are read from the log again. Each block covers a stretch of
//! the log, one after the other. So a query for a range of time reads few blocks, and those below
//! the beginning of the log are dropped as a whole. The index has only hashes of the keys: a query
//! reads each record that it finds, and compares the key itself.
//!
//! RocketMQ: `IndexService`, `IndexFile`.

mod block;
mod build;
mod query;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::Path;

use parking_lot::{Condvar, Mutex};
use rocksdb::{ColumnFamily, DB, IteratorMode, WriteOptions};

use crate::error::Result;
use crate::log::CommitLog;

use super::open::{damaged, failure};

pub(super) use block::{BlockMeta, Key, is_key_row};
pub use query::QueryResult;

/// Column family of the blocks.
pub(super) const FAMILY: &str = "keys";

/// A block is written as soon as this many keys are pending. It may have some more.
const KEYS_MAX: usize = if cfg!(test) { 100 } else { 256 * 1024 };
/// A block is also written as soon as the pending keys cover this many bytes of the log. After a
/// stop about that much is read again, at most.
const SPAN_MAX: u64 = if cfg!(test) {
    60_000
} else {
    512 * 1024 * 1024
};

/// What queries share with the thread that fills the index.
pub(super) struct KeyIndex {
    state: Mutex<Progress>,
    /// Wakes the thread that fills the index.
    wanted: Condvar,
    /// Wakes queries that wait for that thread.
    read: Condvar,
}

/// What is in the index, and how far in the log that is.
#[derive(Default)]
struct Progress {
    /// Blocks in the database, in the order of the log.
    blocks: VecDeque<BlockMeta>,
    /// Number of the next block.
    next_block: u64,
    /// Keys that are in no block yet, in the order of the log.
    pending: Vec<Key>,
    /// Position in the log from which on keys are pending.
    begin: u64,
    /// Position in the log up to which keys are in the index: in blocks or pending.
    end: u64,
    /// Log index of the entry that is read next.
    next_index: u64,
    /// Store time in ms and physical offset of the last record that has a key.
    last: (i64, u64),
}

impl KeyIndex {
    /// Reads the descriptions of the blocks in the database.
    pub(super) fn open(db: &DB, path: &Path, log: &CommitLog) -> Result<KeyIndex> {
        let family = family(db, path)?;
        let failure = |error| failure(path, error);
        let mut progress = Progress::default();
        let first = db.iterator_cf(family, IteratorMode::Start).next();
        if let Some((key, _)) = first.transpose().map_err(failure)? {
            let unreadable = || damaged(path, "the first key block is not readable".to_owned());
            progress.next_block = block::number(&key).ok_or_else(unreadable)?;
        }
        while let Some(row) = db
            .get_cf(family, block::meta_key(progress.next_block))
            .map_err(failure)?
        {
            let unreadable = || {
                let number = progress.next_block;
                damaged(path, format!("key block {number} is not readable"))
            };
            let meta = BlockMeta::decode(progress.next_block, &row).ok_or_else(unreadable)?;
            // The block has keys of entries that this log lacks, as after a power cut. They are
            // indexed when the entries come again.
            if meta.end > log.end_position() {
                let (from, to) = (
                    block::part_key(meta.number, 0),
                    block::part_key(u64::MAX, 0),
                );
                let mut options = WriteOptions::default();
                options.disable_wal(true);
                db.delete_range_cf_opt(family, from, to, &options)
                    .map_err(failure)?;
                break;
            }
            progress.begin = meta.end;
            progress.end = meta.end;
            progress.next_index = meta.next_index;
            progress.last = meta.last;
            progress.blocks.push_back(meta);
            progress.next_block += 1;
        }
        Ok(KeyIndex {
            state: Mutex::new(progress),
            wanted: Condvar::new(),
            read: Condvar::new(),
        })
    }
}

impl KeyIndex {
    /// Wakes the thread that fills the index, so that it sees that the state is being closed.
    pub(super) fn wake(&self) {
        self.wanted.notify_all();
    }
}

fn family<'a>(db: &'a DB, path: &Path) -> Result<&'a ColumnFamily> {
    db.cf_handle(FAMILY)
        .ok_or_else(|| damaged(path, format!("column family {FAMILY} is missing")))
}

/// FNV-1a over `topic#key`, mixed so that any of its bits make a good shorter hash. Databases
/// contain these hashes, so the function must not change.
fn hash(topic: &str, key: &str) -> u64 {
    let mut hash: u64 = 0xCBF2_9CE4_8422_2325;
    for byte in topic.bytes().chain([b'#']).chain(key.bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
    }
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xC4CE_B9FE_1A85_EC53);
    hash ^ (hash >> 33)
}
