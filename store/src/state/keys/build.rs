//! The thread that reads applied records and writes blocks.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raftmq_proto::message::record::{RECORD_MIN, RecordRef};
use raftmq_proto::message::sys_flag;
use rocksdb::{FlushOptions, WriteBatch, WriteOptions};

use crate::entry::{EntryKind, StoredEntry, u32_at};
use crate::error::{Error, Result};

use super::super::Inner;
use super::block::{self, BlockMeta};
use super::{KEYS_MAX, Key, SPAN_MAX, family, hash};

/// Bytes of the log read at once.
const READ_BYTES: u64 = 1024 * 1024;
/// Time after which the thread looks for newly applied entries, if no query wakes it.
const INTERVAL: Duration = Duration::from_millis(200);
/// Longest time that a query waits until what was applied before it is in the index.
const QUERY_WAIT: Duration = Duration::from_millis(500);

impl Inner {
    /// The thread's work, until the state is closed.
    pub(in super::super) fn index_in_background(&self) {
        let mut told = false;
        loop {
            {
                let mut closing = self.closing.lock();
                if !*closing {
                    self.keys.wanted.wait_for(&mut closing, INTERVAL);
                }
                if *closing {
                    return;
                }
            }
            match self.index_applied() {
                Ok(()) => told = false,
                // Tried again: a hole in the log may be repaired, and a full disk may get room.
                Err(error) => {
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(%error, "cannot update the key index; will retry");
                    }
                }
            }
        }
    }

    /// Brings the index up to what is applied now.
    pub(super) fn index_applied(&self) -> Result<()> {
        self.drop_blocks()?;
        let (next, log_start) = {
            let tables = self.tables.read();
            let next = tables.meta.applied.map_or(0, |applied| applied.index + 1);
            (next, tables.meta.log_start)
        };
        loop {
            // There may be enough keys for a block since the last round, or since a write that
            // failed.
            self.write_block()?;
            let from = self.keys.state.lock().next_index;
            let from = from.max(self.log.first_index());
            if from >= next || *self.closing.lock() {
                return Ok(());
            }
            let entries = match self.log.read(from, next, Some(READ_BYTES)) {
                // The entry was removed from the log meanwhile.
                Err(Error::OutOfRange { .. }) if from < self.log.first_index() => continue,
                entries => entries?,
            };
            let mut found = Vec::with_capacity(1024);
            for entry in &entries {
                keys_of_entry(entry, log_start, &mut found);
            }
            let mut progress = self.keys.state.lock();
            if let Some(last) = found.last() {
                progress.last = (last.time_ms, last.position);
            }
            if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
                if first.id.index > progress.next_index {
                    // The log begins later by now. The entries in between are gone, and so are the
                    // records of the pending keys.
                    progress.pending.clear();
                    progress.begin = first.position;
                }
                progress.end = last.end();
                progress.next_index = last.id.index + 1;
            }
            progress.pending.append(&mut found);
            self.keys.read.notify_all();
        }
    }

    /// Writes the pending keys as a block, once there are enough.
    fn write_block(&self) -> Result<()> {
        let (mut keys, mut meta) = {
            let progress = self.keys.state.lock();
            let span = progress.end - progress.begin;
            if progress.pending.len() < KEYS_MAX && span < SPAN_MAX {
                return Ok(());
            }
            let meta = BlockMeta {
                number: progress.next_block,
                begin: progress.begin,
                end: progress.end,
                next_index: progress.next_index,
                begin_ms: 0,
                end_ms: 0,
                last: progress.last,
                keys: 0,
                part_bits: 0,
            };
            (progress.pending.clone(), meta)
        };
        self.log.poison().check()?;
        self.check_room()?;
        // The log is flushed first: after a power cut a block must not have keys of entries that
        // the log has lost.
        self.log.flush()?;
        let rows = block::build(&mut meta, &mut keys);
        drop(keys);
        let family = family(&self.db, &self.path)?;
        let mut batch = WriteBatch::default();
        for (key, row) in rows {
            batch.put_cf(family, key, row);
        }
        batch.put_cf(family, block::meta_key(meta.number), meta.encode());
        let written = self.write_keys(batch, true);
        written.map_err(|error| self.log.poison().poison(error))?;
        let mut progress = self.keys.state.lock();
        progress.blocks.push_back(meta);
        progress.next_block += 1;
        progress.pending = Vec::new();
        progress.begin = meta.end;
        Ok(())
    }

    fn write_keys(&self, batch: WriteBatch, flush: bool) -> Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db
            .write_opt(batch, &options)
            .map_err(|e| self.database(e))?;
        if !flush {
            return Ok(());
        }
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let family = family(&self.db, &self.path)?;
        let flushed = self.db.flush_cf_opt(family, &options);
        flushed.map_err(|e| self.database(e))
    }

    /// Drops blocks below the start of the log. The last block's description always stays: after
    /// a restart it says where in the log the thread has to continue.
    fn drop_blocks(&self) -> Result<()> {
        let log_start = self.log_start.load(Ordering::Acquire);
        let (first, kept, is_emptied, live) = {
            let mut progress = self.keys.state.lock();
            let below = progress.pending.partition_point(|k| k.position < log_start);
            progress.pending.drain(..below);
            let Some(first) = progress.blocks.front().map(|block| block.number) else {
                return Ok(());
            };
            let below = progress.blocks.partition_point(|b| b.end <= log_start);
            let below = below.min(progress.blocks.len() - 1);
            progress.blocks.drain(..below);
            let kept = &mut progress.blocks[0];
            let is_emptied = kept.end <= log_start && std::mem::take(&mut kept.keys) > 0;
            if below == 0 && !is_emptied {
                return Ok(());
            }
            let keys: u64 = progress.blocks.iter().map(|it| u64::from(it.keys)).sum();
            let live = keys * block::SIZE as u64;
            (first, progress.blocks[0], is_emptied, live)
        };
        let family = family(&self.db, &self.path)?;
        let from = block::part_key(first, 0);
        // First the database's files that contain nothing else, then the rows in other files. The
        // first range includes its last key, the second one does not.
        if first < kept.number {
            let last = block::meta_key(kept.number - 1);
            let deleted = self.db.delete_file_in_range_cf(family, from, last);
            deleted.map_err(|e| self.database(e))?;
        }
        let mut batch = WriteBatch::default();
        if is_emptied {
            batch.delete_range_cf(family, from, block::meta_key(kept.number));
            batch.put_cf(family, block::meta_key(kept.number), kept.encode());
        } else {
            batch.delete_range_cf(family, from, block::part_key(kept.number, 0));
        }
        let written = self.write_keys(batch, false);
        written.map_err(|error| self.log.poison().poison(error))?;
        self.reclaim(family, |size| size.saturating_sub(live));
        Ok(())
    }

    /// Waits until everything applied so far is in the index, but not longer than [`QUERY_WAIT`].
    pub(super) fn wait_for_index(&self) -> Result<()> {
        if !self.options.background {
            return self.index_applied();
        }
        let end = self.applied_end.load(Ordering::Acquire);
        let until = Instant::now() + QUERY_WAIT;
        if *self.closing.lock() {
            return Ok(());
        }
        self.keys.wanted.notify_all();
        let mut progress = self.keys.state.lock();
        while progress.end < end && !self.keys.read.wait_until(&mut progress, until).timed_out() {}
        Ok(())
    }
}

/// Adds the keys of an entry's records to `out`, except for records below the position `from`.
fn keys_of_entry(entry: &StoredEntry, from: u64, out: &mut Vec<Key>) {
    if entry.kind != EntryKind::Data || entry.end() <= from {
        return;
    }
    let mut rest = entry.records_slice();
    let mut position = entry.records_position();
    // Records are read as apply reads them. A malformed one is in no queue, so it is not indexed.
    while let Some(total) = u32_at(rest, 0).map(|total| total as usize) {
        let Some((bytes, after)) = rest.split_at_checked(total).filter(|_| total >= RECORD_MIN)
        else {
            return;
        };
        rest = after;
        if position >= from
            && let Ok(record) = RecordRef::parse(bytes)
            && sys_flag::is_queued(record.sys_flag())
        {
            out.extend(record.keys().map(|key| Key {
                hash: hash(record.topic(), key),
                position,
                time_ms: record.store_timestamp(),
            }));
        }
        position += total as u64;
    }
}
