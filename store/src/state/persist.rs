//! Persisting the state: all changes since the last time are taken at one applied entry (a *cut*),
//! written to the database as one atomic batch, and flushed.
//!
//! The batch contains the id of that entry, and the database has no write-ahead log: after a crash
//! it holds exactly what some cut left, and later entries are applied again from the commit log.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rocksdb::{FlushOptions, WriteBatch, WriteOptions};

use crate::disk::{Disk, DiskSpace, RealDisk};
use crate::entry::LogId;
use crate::error::{Error, Result};

use super::block;
use super::queue::{BLOCK_UNITS, QueueCut, UNIT};
use super::rows::{self, Meta};
use super::table::Changes;
use super::tables::Tables;
use super::{Inner, State};

/// Room the file system must have: more than a batch and the compaction it may cause.
const ROOM_TO_PERSIST: u64 = 32 * 1024 * 1024;

/// What has changed since the last cut, and the applied id that goes with it.
struct Cut {
    meta: Meta,
    /// Rows to put, or to delete where there is no value.
    rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    queues: Vec<(Arc<str>, i32, QueueCut)>,
    /// Number of units in `queues`.
    units: u64,
    dropped: Vec<(Arc<str>, i32, u32)>,
    trimmed: Vec<(u32, Range<u64>)>,
    /// Rows of the replicated tables.
    changes: Arc<Changes>,
    feature_level: u32,
}

/// Where in the log the state in the database is.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Persisted {
    pub(super) applied: Option<LogId>,
    pub(super) applied_end: u64,
    pub(super) log_start: u64,
}

/// What is kept from one cut to the next.
#[derive(Default)]
pub(super) struct Persister {
    /// Queues in the last cut. Their units stay in memory until the next cut is written.
    written_before: Written,
    /// Bytes of the blocks that cuts have deleted since the last [`Inner::reclaim_units`].
    trimmed_bytes: u64,
}

/// Topic and queue id of each queue, its number in the database, and its maximum offset there.
type Written = Vec<(Arc<str>, i32, u32, u64)>;

/// Most queues whose minimum offset the background thread looks up after each cut.
const SWEEP_QUEUES: usize = 5000;

/// Queues whose units are removed from memory while the tables are locked once.
const FORGET_QUEUES: usize = 500;

/// After a cut the background thread rests this many times as long as the cut took, but not longer
/// than [`PAUSE_MAX`]. A cut takes some 0.2 s if 100,000 queues have changed.
const IDLE_PER_WORK: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// Up to this many blocks of a queue are deleted one by one. More are deleted as a range, which
/// slows readers down.
const DELETE_SINGLY_MAX: u64 = 8;

impl Tables {
    fn cut(&mut self) -> Cut {
        let dirty = std::mem::take(&mut self.dirty);
        let mut out = Vec::new();
        // Settings are few and change rarely; their encoding under the lock does not matter.
        for name in dirty.topics {
            out.push((
                rows::topic(&name),
                self.topics.get(&name).map(|config| config.to_json()),
            ));
        }
        for name in dirty.groups {
            out.push((
                rows::group(&name),
                self.groups.get(&name).map(|config| config.to_json()),
            ));
        }
        for (group, topic) in dirty.offsets {
            let saved = self
                .offsets
                .get(&group)
                .and_then(|topics| topics.get(&topic));
            out.push((
                rows::offsets(&group, &topic),
                saved.map(|rows| rows::encode_offsets(rows.iter())),
            ));
        }
        for (namespace, key) in dirty.kv {
            let value = self.kv.get(&namespace).and_then(|rows| rows.get(&key));
            out.push((
                rows::kv(&namespace, &key),
                value.map(|value| value.to_vec()),
            ));
        }
        self.dedup.cut(&mut out);
        let mut units = 0;
        let mut queues = Vec::with_capacity(dirty.queues.len());
        for (topic, queue_id) in dirty.queues {
            // The queue may have been deleted. If it was created again it is listed twice, and
            // clean the second time.
            if let Some(queue) = self.queue_mut(&topic, queue_id)
                && queue.dirty
            {
                units += queue.uncut();
                let cut = queue.cut();
                queues.push((topic, queue_id, cut));
            }
        }
        Cut {
            meta: self.meta.clone(),
            rows: out,
            queues,
            units,
            dropped: dirty.dropped,
            trimmed: dirty.trimmed,
            changes: self.rows.cut(),
            feature_level: self.feature_level,
        }
    }
}

impl State {
    /// Writes everything applied so far to the database, durably. Returns at once when nothing has
    /// changed. The background thread does this too. What is not persisted is not lost: after a
    /// crash it is applied again from the log.
    ///
    /// # Errors
    /// [`Error::Io`] when the file system has too little room; nothing is lost by it.
    /// [`Error::Database`] poisons the store.
    pub fn persist(&self) -> Result<()> {
        self.inner.persist(&mut self.inner.persister.lock())
    }

    /// As [`persist`](Self::persist), but requires space for this batch only.
    pub(crate) fn persist_without_margin(&self) -> Result<()> {
        let inner = &self.inner;
        let mut persister = inner.persister.lock();
        inner.log.poison().check()?;
        let batch = {
            let tables = inner.tables.read();
            // Approximate sizes before compression; the last term covers topics and offsets.
            tables.unpersisted_units * 20 + tables.rows.len() as u64 * 48 + (2 << 20)
        };
        if RealDisk
            .space(&inner.path)
            .map_or(true, |space| space.available < batch)
        {
            inner.check_room()?;
        }
        inner.persist_unchecked(&mut persister)
    }

    /// The last applied entry that the database has. After a crash, the entries behind it are
    /// applied again.
    pub fn persisted(&self) -> Option<LogId> {
        self.inner.persisted.read().applied
    }

    /// Position after the entry that [`persisted`](Self::persisted) returns.
    pub fn persisted_position(&self) -> u64 {
        self.inner.persisted.read().applied_end
    }
}

impl Inner {
    pub(super) fn persist(&self, persister: &mut Persister) -> Result<()> {
        self.log.poison().check()?;
        self.check_room()?;
        self.persist_unchecked(persister)
    }

    fn persist_unchecked(&self, persister: &mut Persister) -> Result<()> {
        let cut = {
            let mut tables = self.tables.write();
            tables.dirty.any.then(|| {
                self.unpersisted.store(0, Ordering::Relaxed);
                tables.cut()
            })
        };
        let Some(cut) = cut else {
            self.forget(std::mem::take(&mut persister.written_before));
            return Ok(());
        };
        // The log is flushed first: after a power cut the state must not have entries that the log
        // has lost.
        let written = self.log.checkpoint().and_then(|()| self.write(&cut));
        if let Err(error) = written {
            self.room.notify_all();
            return Err(self.log.poison().poison(error));
        }
        *self.persisted.write() = Persisted {
            applied: cut.meta.applied,
            applied_end: cut.meta.applied_end,
            log_start: cut.meta.log_start,
        };
        self.settle(cut, persister);
        Ok(())
    }

    /// Fails when there is little disk space, before the database is written: if RocksDB met the
    /// full disk itself, the store would be poisoned.
    pub(super) fn check_room(&self) -> Result<()> {
        let ask = Error::io("query the free space of", &self.path);
        let is_full = |space: DiskSpace| space.available < ROOM_TO_PERSIST;
        let log_is_full = || self.log.stats().no_space || self.log.space().is_ok_and(is_full);
        let is_full = is_full(RealDisk.space(&self.path).map_err(ask)?);
        self.no_room
            .store(is_full && log_is_full(), Ordering::Relaxed);
        if is_full {
            let full = std::io::ErrorKind::StorageFull.into();
            return Err(Error::io("persist the state in", &self.path)(full));
        }
        Ok(())
    }

    fn write(&self, cut: &Cut) -> Result<()> {
        if let Some(format) = &self.format {
            format.raise(cut.feature_level)?;
        }
        let mut batch = WriteBatch::default();
        for (topic, queue_id, storage_id) in &cut.dropped {
            batch.delete(rows::queue(topic, *queue_id));
            batch.delete_range(
                rows::block(*storage_id, 0),
                rows::block(storage_id.saturating_add(1), 0),
            );
        }
        for (key, value) in &cut.rows {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        for (key, change) in &*cut.changes {
            match &change.value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        for (topic, queue_id, queue) in &cut.queues {
            for chunk in &queue.chunks {
                batch.merge(
                    rows::block(queue.storage_id, chunk.first / BLOCK_UNITS),
                    block::encode(chunk.first, &chunk.units),
                );
            }
            batch.put(
                rows::queue(topic, *queue_id),
                rows::encode_queue(queue.storage_id, queue.bounds, queue.unused),
            );
        }
        // The trimmed blocks are deleted last, as the batch may contain units of them.
        for (storage_id, blocks) in &cut.trimmed {
            let Range { start, end } = *blocks;
            if end - start <= DELETE_SINGLY_MAX {
                for block in start..end {
                    batch.delete(rows::block(*storage_id, block));
                }
            } else {
                batch.delete_range(
                    rows::block(*storage_id, start),
                    rows::block(*storage_id, end),
                );
            }
        }
        batch.put(rows::META, cut.meta.encode());
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db
            .write_opt(batch, &options)
            .map_err(|e| self.database(e))?;
        let mut flush = FlushOptions::default();
        flush.set_wait(true);
        self.db.flush_opt(&flush).map_err(|e| self.database(e))
    }

    /// Called when a cut is written. Removes its rows of replicated tables from memory, and the
    /// units of the cut before it.
    fn settle(&self, cut: Cut, persister: &mut Persister) {
        let blocks = cut.trimmed.iter().map(|(_, it)| it.end - it.start);
        persister.trimmed_bytes += blocks.sum::<u64>() * BLOCK_UNITS * UNIT as u64;
        let written = cut.queues.into_iter();
        let written = written.map(|(topic, id, cut)| (topic, id, cut.storage_id, cut.bounds.max));
        let before = std::mem::replace(&mut persister.written_before, written.collect());
        {
            let mut tables = self.tables.write();
            tables.unpersisted_units -= cut.units;
            tables.rows.forget_written();
        }
        self.room.notify_all();
        self.forget(before);
    }

    /// Removes units from memory that the database has.
    fn forget(&self, written: Written) {
        // A few queues at a time, as apply waits while the tables are locked.
        for some in written.chunks(FORGET_QUEUES) {
            let mut tables = self.tables.write();
            for (topic, queue_id, storage_id, max) in some {
                if let Some(queue) = tables.queue_mut(topic, *queue_id)
                    && queue.storage_id == *storage_id
                {
                    queue.forget(*max);
                }
            }
        }
    }

    /// Frees the space of trimmed blocks.
    pub(super) fn reclaim_units(&self) {
        let trimmed = self.persister.lock().trimmed_bytes;
        if trimmed > 0
            && let Some(family) = self.db.cf_handle(rocksdb::DEFAULT_COLUMN_FAMILY_NAME)
            && self.reclaim(family, |_| trimmed)
        {
            self.persister.lock().trimmed_bytes -= trimmed;
        }
    }

    /// The background thread's work, until the state is closed.
    pub(super) fn persist_in_background(&self) {
        let mut due = Instant::now() + self.options.persist_interval;
        let mut told = false;
        loop {
            {
                let mut closing = self.closing.lock();
                while !*closing
                    && Instant::now() < due
                    && self.unpersisted.load(Ordering::Relaxed) < self.options.persist_bytes
                {
                    self.wake.wait_until(&mut closing, due);
                }
                if *closing {
                    return;
                }
            }
            let began = Instant::now();
            let done = self
                .persist(&mut self.persister.lock())
                .and_then(|()| self.sweep(SWEEP_QUEUES));
            let pause = (began.elapsed() * IDLE_PER_WORK).min(PAUSE_MAX);
            due = Instant::now() + pause.max(self.options.persist_interval);
            match done {
                Ok(_) => {
                    told = false;
                    self.reclaim_units();
                }
                // Tried again after the next pause. Memory stays bounded: `apply` waits, or the log
                // has no room for more entries either.
                Err(error) if error.is_no_space() => {
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(%error, "not enough disk space to persist the state");
                    }
                    self.unpersisted.store(0, Ordering::Relaxed);
                }
                // A poisoned store and a damaged database tell their listeners, which end the member.
                Err(error) if self.log.poison().check().is_err() || self.damage.get().is_some() => {
                    tracing::debug!(%error, "stopped persisting the state after a store failure");
                    return;
                }
                // Such as a read that failed because the process has too many files open.
                Err(error) => {
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(%error, "cannot persist the state; will retry");
                    }
                    self.unpersisted.store(0, Ordering::Relaxed);
                }
            }
        }
    }
}
