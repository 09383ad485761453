//! RocketMQ's key index, which it does not rebuild at a normal start. Each file is a hash table:
//!
//! | part | fields, with their bytes |
//! |---|---|
//! | header | first and last store time and position (8 each), used slots (4), next entry (4) |
//! | each slot | its newest entry (4); 0 is none, so that entry is unused |
//! | each entry | hash (4), position (8), seconds since the first time (4), previous entry (4) |

use std::path::PathBuf;

use bytes::BufMut as _;
use raftmq_proto::message::tags_code;

use super::files::write_at;
use super::{BUFFER_BYTES, Sizes};

const HEADER_BYTES: u64 = 40;
const ENTRY_BYTES: u64 = 20;

pub(super) struct KeyIndex {
    dir: PathBuf,
    sizes: Sizes,
    /// The file's name. RocketMQ sorts by name, and names its own files by their date.
    number: u64,
    slots: Vec<u32>,
    next: u32,
    /// The last entries before `next`, which are not written yet.
    entries: Vec<u8>,
    /// The store time and position of the file's first message, and the highest ones.
    first: (i64, u64),
    last: (i64, u64),
}

impl KeyIndex {
    pub(super) fn new(dir: PathBuf, sizes: Sizes) -> KeyIndex {
        KeyIndex {
            dir,
            sizes,
            number: 0,
            slots: vec![0; sizes.index_slots as usize],
            next: 1,
            entries: Vec::new(),
            first: (0, 0),
            last: (0, 0),
        }
    }

    pub(super) fn add(
        &mut self,
        topic: &str,
        key: &str,
        stored_ms: i64,
        position: u64,
    ) -> anyhow::Result<()> {
        if self.next == 1 {
            self.first = (stored_ms, position);
        }
        self.last = (self.last.0.max(stored_ms), position);
        // The absolute value of Java's hash, or 0 for the one that has none.
        let hash = (tags_code(&format!("{topic}#{key}")).unsigned_abs() % (1 << 31)) as u32;
        let slot = &mut self.slots[(hash % self.sizes.index_slots) as usize];
        let seconds = stored_ms.saturating_sub(self.first.0).max(0) / 1000;
        self.entries.put_u32(hash);
        self.entries.put_u64(position);
        self.entries.put_i32(seconds.try_into().unwrap_or(i32::MAX));
        self.entries.put_u32(std::mem::replace(slot, self.next));
        self.next += 1;
        if self.next == self.sizes.index_entries {
            self.end_file()?;
        } else if self.entries.len() >= BUFFER_BYTES {
            self.write_entries()?;
        }
        Ok(())
    }

    pub(super) fn end_file(&mut self) -> anyhow::Result<()> {
        if self.next == 1 {
            return Ok(());
        }
        self.write_entries()?;
        let mut front = Vec::new();
        front.put_i64(self.first.0);
        front.put_i64(self.last.0);
        front.put_u64(self.first.1);
        front.put_u64(self.last.1);
        front.put_u32(
            self.slots
                .iter()
                .filter(|slot| **slot != 0)
                .count()
                .try_into()?,
        );
        // The file is marked as full: after a crash, RocketMQ deletes the one that it has added to.
        front.put_u32(self.sizes.index_entries);
        self.slots.iter().for_each(|slot| front.put_u32(*slot));
        self.write(0, &front)?;
        self.slots.fill(0);
        (self.number, self.next) = (self.number + 1, 1);
        Ok(())
    }

    fn write_entries(&mut self) -> anyhow::Result<()> {
        let entries = std::mem::take(&mut self.entries);
        self.write(self.entry_at(self.next) - entries.len() as u64, &entries)
    }

    fn entry_at(&self, nth: u32) -> u64 {
        HEADER_BYTES + size_of_val(&*self.slots) as u64 + u64::from(nth) * ENTRY_BYTES
    }

    fn write(&self, at: u64, bytes: &[u8]) -> anyhow::Result<()> {
        let path = self.dir.join(format!("{:017}", self.number));
        write_at(&path, self.entry_at(self.sizes.index_entries), at, bytes)
    }
}
