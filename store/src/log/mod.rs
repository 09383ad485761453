//! The commit log: RocketMQ's CommitLog and the Raft log in one.
//!
//! ```text
//!  append ──▶ pwrite into the active segment ──▶ readable ──▶ flush thread: fdatasync ──▶ callback
//!                 ▲
//!  helper thread: takes room on the disk ahead of the tail, creates the next segment early
//! ```
//!
//! Watermarks: `base ≤ flushed ≤ end`, `committed ≤ end`. One task appends and truncates; any
//! thread reads, or removes segments at the beginning. Entries never straddle segments: one that
//! does not fit goes to the next segment, so positions depend on nothing but the entries
//! themselves and are equal on all members.
//!
//! RocketMQ: `CommitLog`, `MappedFileQueue`, `FlushRealTimeService`, `GroupCommitService`,
//! `AllocateMappedFileService`.

mod append;
pub(crate) mod base;
pub(crate) mod checked;
pub(crate) mod checkpoint;
mod flush;
mod flush_mark;
mod full;
mod holes;
mod index;
mod options;
mod prepare;
mod purge;
mod raw;
mod read;
mod reader;
mod recover;
mod refill;
mod repair;
mod scrub;
pub(crate) mod segment;
mod shortened;
mod syncs;
#[cfg(test)]
mod tests;
mod torn;
mod walk;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use crate::budget::Budget;
use crate::disk::{Disk, DiskSpace, MemoryDisk};
use crate::durations::DurationCounts;
use crate::entry::{ENTRY_MAX, Header, LogId};
use crate::error::{Error, Result};
use crate::poison::Poison;

pub use base::LogBase;
pub use flush::Flush;
pub use holes::Hole;
pub(crate) use options::check_segment_bytes;
pub use options::{
    FlushMode, LogOptions, PREPARE_AHEAD_DEFAULT, SEGMENT_BYTES_DEFAULT, SEGMENT_BYTES_MAX,
    SEGMENT_BYTES_MIN,
};
pub use purge::SegmentInfo;
pub use refill::Refill;
pub use scrub::{ScrubCursor, ScrubStep};

use base::BaseFile;
use flush::Flusher;
use holes::Holes;
use index::Index;
use prepare::Preparer;
use segment::Segment;

/// Called once when the entries of an append are durable (at once with [`FlushMode::Async`]), or
/// with the reason why they may not be. Runs on the flush thread, or inside a call of the log that
/// appends, flushes, truncates or purges; it must not block and must not call the log.
pub type FlushCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Figures of a log, for metrics and `brokerStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogStats {
    /// Number of segment files.
    pub segments: usize,
    /// Bytes of a segment.
    pub segment_bytes: u64,
    /// Position of the first entry (RocketMQ: `commitLogMinOffset`).
    pub min_position: u64,
    /// Position after the last entry (RocketMQ: `commitLogMaxOffset`).
    pub end_position: u64,
    /// Position up to which everything is durable.
    pub flushed_position: u64,
    /// Bytes ahead of the tail that can be appended without asking the file system for room.
    pub prepared_bytes: u64,
    /// The file system had no room when the helper thread last tried to prepare the log ahead of
    /// the tail: appends will fail soon.
    pub no_space: bool,
    /// Damaged places that are known and not repaired.
    pub holes: usize,
    /// Damaged places repaired since the start.
    pub repaired: u64,
}

/// Where an entry is in the log, and its CRC, which the next entry has to carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct EntryLocation {
    pub(crate) id: LogId,
    pub(crate) position: u64,
    pub(crate) end: u64,
    pub(crate) crc: u32,
}

impl EntryLocation {
    pub(crate) fn of(header: &Header) -> EntryLocation {
        EntryLocation {
            id: header.id,
            position: header.position,
            end: header.end(),
            crc: header.crc,
        }
    }
}

/// What readers, the flush thread and the helper share.
pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) options: LogOptions,
    pub(crate) poison: Poison,
    /// Sorted by position; each segment begins where the one before it ends. Entries are appended
    /// to the last one.
    pub(crate) segments: RwLock<VecDeque<Arc<Segment>>>,
    pub(crate) index: RwLock<Index>,
    /// Position after the last readable entry.
    end: AtomicU64,
    /// Index after the last entry known to be committed. No truncation removes an entry below it.
    committed_next: AtomicU64,
    /// Entries from this position on are not verified when they are read: this process wrote
    /// them, a moment ago.
    trusted_from: AtomicU64,
    /// Lower bound of that position: a file has lost bytes up to here.
    distrusted_to: AtomicU64,
    /// Locked while such files are restored; after `writer`, and before the flusher's turn.
    restoring: Mutex<()>,
    holes: Holes,
    /// Counts uses of anchors, to tell which segment's anchors were used longest ago.
    tick: AtomicU64,
    flusher: Flusher,
    preparer: Preparer,
    /// Why the disk is too full for messages, as given to [`CommitLog::set_full`].
    full: RwLock<Option<Arc<str>>>,
    budget: Mutex<Budget>,
}

/// Handle of a commit log; clones share the log. Dropping the last handle flushes the log and ends
/// its threads.
#[derive(Clone)]
pub struct CommitLog {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    /// The `base` file, which says where the log begins. Locked while segments are removed at
    /// either end of the log or a hole is repaired, and always before `writer`.
    base: Mutex<BaseFile>,
    /// The last entry, which the next append continues; in an empty log, the removed entry before
    /// the base. Locked during an append or a truncation.
    writer: Mutex<Option<EntryLocation>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The lock of the store, given back after the threads have ended.
    _keep: Option<StoreLock>,
}

/// Something that lives as long as a log.
pub(crate) type StoreLock = Arc<dyn std::any::Any + Send + Sync>;

impl CommitLog {
    /// Opens a log, finding its end after any stop, or creates an empty one.
    ///
    /// On return everything in the log is durable, and only zeros follow it. Damage with good
    /// entries behind it does not keep a log from being opened: see [`holes`](Self::holes).
    ///
    /// # Errors
    /// [`Error::Corrupt`] when nothing says where the log begins or ends; [`Error::Option`]
    /// and [`Error::Identity`] for a wrong segment size; [`Error::Io`].
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<CommitLog> {
        Self::open_with(disk, options, Poison::default(), None)
    }

    /// An empty log in memory, for tests.
    pub fn memory() -> CommitLog {
        let options = LogOptions {
            segment_bytes: 1 << 20,
            prepare_ahead: 0,
            ..LogOptions::new("/commitlog")
        };
        Self::open(Arc::new(MemoryDisk::new()), options).expect("an empty disk has no errors")
    }

    /// [`open`](Self::open) for a log that is part of a store and shares its poison. `keep` is
    /// dropped with the last handle.
    pub(crate) fn open_with(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        poison: Poison,
        keep: Option<StoreLock>,
    ) -> Result<CommitLog> {
        check_segment_bytes(options.segment_bytes)?;
        refill::refuse_unfinished(&disk, &options.dir)?;
        Self::open_any(disk, options, poison, keep)
    }

    /// [`open_with`](Self::open_with), also for a log that is still being filled from a peer.
    fn open_any(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        poison: Poison,
        keep: Option<StoreLock>,
    ) -> Result<CommitLog> {
        let recovered = recover::recover(&disk, &options)?;
        let last = recovered.index.last;
        let tail = recovered.index.tail();
        let end = recovered.index.end();
        let preparer = Preparer::new(&options);
        let flusher = Flusher::new(options.flush, recovered.checkpoint, last, poison.clone());
        let shared = Arc::new(Shared {
            budget: Mutex::new(Budget::new(options.segment_bytes)),
            disk,
            options,
            poison,
            segments: RwLock::new(recovered.segments),
            index: RwLock::new(recovered.index),
            end: AtomicU64::new(end),
            committed_next: AtomicU64::new(0),
            trusted_from: AtomicU64::new(end),
            distrusted_to: AtomicU64::new(0),
            restoring: Mutex::new(()),
            holes: Holes::new(recovered.holes),
            tick: AtomicU64::new(0),
            flusher,
            preparer,
            full: RwLock::new(None),
        });
        shared.measure_space();
        let mut threads = Vec::new();
        let spawn = |name: &str, work: Box<dyn FnOnce() + Send>| {
            let span = tracing::Span::current();
            std::thread::Builder::new()
                .name(name.to_owned())
                .spawn(move || span.in_scope(work))
        };
        let background = shared.options.background;
        if background {
            let is_sync = shared.options.flush == FlushMode::Sync;
            for nth in 0..if is_sync { syncs::SYNCS_MAX } else { 1 } {
                let s = shared.clone();
                let thread = spawn("flush", Box::new(move || s.flusher.serve(nth)));
                threads.push(thread.map_err(Error::io("start a thread for", &shared.options.dir))?);
            }
        } else {
            // There is no flush thread. Once the flusher is closed, each caller of `flush` flushes
            // on its own thread.
            shared.flusher.close();
        }
        if background && shared.options.prepare_ahead > 0 {
            let (s, opened_at) = (shared.clone(), shared.end());
            let thread = spawn("prepare", Box::new(move || s.preparer.serve(&s, opened_at)));
            threads.push(thread.map_err(Error::io("start a thread for", &shared.options.dir))?);
        }
        let inner = Inner {
            shared,
            base: Mutex::new(recovered.base),
            writer: Mutex::new(tail),
            threads: Mutex::new(threads),
            _keep: keep,
        };
        Ok(CommitLog {
            inner: Arc::new(inner),
        })
    }

    fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    /// Term and index of the last entry.
    pub fn last(&self) -> Option<LogId> {
        self.shared().index.read().last.map(|last| last.id)
    }

    /// Index of the first entry; in an empty log, the one it will get.
    pub fn first_index(&self) -> u64 {
        self.base().next_index
    }

    /// Index after the last entry.
    pub fn next_index(&self) -> u64 {
        self.shared().index.read().next()
    }

    /// Where the log begins.
    pub fn base(&self) -> LogBase {
        self.shared().index.read().base
    }

    /// CRC of the very first entry: logs that differ in it belong to different groups. `None` while
    /// there is no entry, or when it is damaged or was when it was removed.
    pub fn genesis(&self) -> Option<u32> {
        let base = self.base();
        if base.prev.is_some() {
            return Some(base.genesis).filter(|crc| *crc != 0);
        }
        self.last()?;
        let first = self.read(0, 1, None).ok()?;
        Header::decode(&first.first()?.raw)
            .ok()
            .map(|header| header.crc)
    }

    /// The last entry that was removed at the beginning of the log.
    pub fn purged(&self) -> Option<LogId> {
        self.base().prev
    }

    /// Position of the first entry.
    pub fn min_position(&self) -> u64 {
        self.base().position
    }

    /// Position after the last entry.
    pub fn end_position(&self) -> u64 {
        self.shared().end()
    }

    /// Position up to which everything is durable.
    pub fn flushed_position(&self) -> u64 {
        let flushed = self.shared().flusher.flushed();
        flushed.max(self.min_position()).min(self.end_position())
    }

    /// How long the flush under way has taken so far; `None` when none is.
    pub fn flushing_for(&self) -> Option<Duration> {
        self.shared().flusher.flushing_for()
    }

    /// How long an append typically waits for its own flush; zero with [`FlushMode::Async`].
    pub fn flush_time(&self) -> Duration {
        match self.options().flush {
            FlushMode::Sync => self.shared().flusher.average(),
            FlushMode::Async { .. } => Duration::ZERO,
        }
    }

    /// Whether a flush can begin during another one that ends at a multiple of 4 KiB.
    pub fn can_overlap_flushes(&self) -> bool {
        self.shared()
            .active()
            .is_some_and(|active| active.syncs.can_overlap())
    }

    /// For a log without threads: flushes if a thread would now, but does not report the result.
    pub fn begin_flush(&self) -> Option<Flush> {
        self.shared().flusher.begin_if_due()
    }

    /// Reports the result of [`begin_flush`](Self::begin_flush) to the callbacks and the poison.
    pub fn complete_flush(&self, flush: Flush) {
        let flusher = &self.shared().flusher;
        drop(flusher.complete(flush, &mut flusher.turn()));
    }

    /// How long flushes took.
    pub fn flush_durations(&self) -> DurationCounts {
        self.shared().flusher.durations.counts()
    }

    /// Returns once everything appended before the call is durable, in either flush mode.
    ///
    /// # Errors
    /// [`Error::Poisoned`], [`Error::Closed`].
    pub fn flush(&self) -> Result<()> {
        self.shared().poison.check()?;
        if self.flushed_position() >= self.end_position() {
            return Ok(());
        }
        self.shared().flusher.flush()
    }

    /// As [`flush`](Self::flush), and later corruption of these entries is a hole that can be
    /// repaired, not the end of the log.
    pub(crate) fn checkpoint(&self) -> Result<()> {
        self.flush()?;
        let shared = self.shared();
        match shared.holes.all().iter().all(|hole| hole.flushed) {
            true => shared.flusher.checkpoint(),
            false => Ok(()),
        }
    }

    /// Whether flushed entries at the end of the log may have been lost. Every later start says
    /// the same, until [`clear_loss`](Self::clear_loss).
    pub(crate) fn may_have_lost_entries(&self) -> bool {
        self.shared().flusher.turn().flush_mark.lost()
    }

    /// To be called with proof that the log was longer. Returns whether recovery has seen damage
    /// that explains it, and then records the loss even if the damage looked like a torn write.
    pub(crate) fn confirm_loss(&self) -> Result<bool> {
        self.shared().flusher.turn().flush_mark.confirm_loss()
    }

    /// To be called once the loss is recorded elsewhere.
    pub(crate) fn clear_loss(&self) -> Result<()> {
        self.shared().flusher.turn().flush_mark.clear_loss()
    }

    /// Notes that entries up to `index` are committed: they cannot be truncated any more. A lower
    /// index than before changes nothing.
    pub fn set_committed(&self, index: u64) {
        self.shared()
            .committed_next
            .fetch_max(index + 1, Ordering::AcqRel);
    }

    /// The log's poison: the first write or flush that fails sets it, with the reason, and from
    /// then on the log refuses writes.
    pub fn poison(&self) -> &Poison {
        &self.shared().poison
    }

    /// Size and room of the file system that holds the segments.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn space(&self) -> Result<DiskSpace> {
        let dir = &self.shared().options.dir;
        self.shared()
            .disk
            .space(dir)
            .map_err(Error::io("query the free space of", dir))
    }

    /// Current figures.
    pub fn stats(&self) -> LogStats {
        let shared = self.shared();
        let segments = shared.segments.read();
        let end = shared.end();
        let active = segments.back();
        LogStats {
            segments: segments.len(),
            segment_bytes: shared.options.segment_bytes,
            min_position: self.min_position(),
            end_position: end,
            flushed_position: self.flushed_position(),
            prepared_bytes: active.map_or(0, |active| {
                (active.start + active.ready()).saturating_sub(end)
            }),
            no_space: shared.preparer.no_space(),
            holes: shared.holes.list.lock().len(),
            repaired: shared.holes.repaired.load(Ordering::Relaxed),
        }
    }

    /// The options the log was opened with.
    pub fn options(&self) -> &LogOptions {
        &self.shared().options
    }

    /// Most bytes (header included) an entry may have.
    pub fn entry_bytes_max(&self) -> u64 {
        self.shared().options.segment_bytes.min(ENTRY_MAX)
    }

    /// Flushes everything and notes the end in the checkpoint, durably. The log stays usable.
    ///
    /// # Errors
    /// [`Error::Poisoned`] or the failure of this flush.
    pub fn sync(&self) -> Result<()> {
        self.shared().finish()
    }
}

impl std::fmt::Debug for CommitLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommitLog")
            .field("dir", &self.shared().options.dir)
            .field("last", &self.last())
            .field("end", &self.end_position())
            .finish_non_exhaustive()
    }
}

/// Whether a file of that name belongs to a commit log.
pub(crate) fn is_log_file(name: &str) -> bool {
    segment::is_file_name(name) || name == checkpoint::NAME || name == base::NAME
}

/// Whether a folder has files that are named like segments.
pub(crate) fn has_segments(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    Ok(!recover::segment_starts(disk, dir, 1)?.is_empty())
}

impl Shared {
    /// Flushes everything and saves the end of the log in the checkpoint. While there is a hole
    /// that may never have been flushed, the checkpoint is not saved: the next start would take the
    /// hole for damage to flushed entries.
    pub(crate) fn finish(&self) -> Result<()> {
        if self.holes.all().iter().all(|hole| hole.flushed) {
            return self.flusher.finish();
        }
        self.flusher.run(&mut self.flusher.turn())
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    pub(crate) fn trusted_from(&self) -> u64 {
        let least = self.distrusted_to.load(Ordering::Acquire);
        self.trusted_from.load(Ordering::Relaxed).max(least)
    }

    /// The segment that is written.
    pub(crate) fn active(&self) -> Option<Arc<Segment>> {
        self.segments.read().back().cloned()
    }

    /// The segment holding a position.
    pub(crate) fn segment(&self, position: u64) -> Option<Arc<Segment>> {
        let segments = self.segments.read();
        let first = segments.front()?.start;
        let nth = position.checked_sub(first)? / self.options.segment_bytes;
        segments.get(usize::try_from(nth).ok()?).cloned()
    }

    /// The segments, and the base, at which the first of them begins. A purge changes one after the
    /// other, the base first: so it is read last here, and segments below it are left out.
    pub(crate) fn segments_and_base(&self) -> (Vec<Arc<Segment>>, LogBase) {
        let mut segments: Vec<_> = self.segments.read().iter().cloned().collect();
        let base = self.index.read().base;
        segments.retain(|segment| segment.start >= base.position);
        (segments, base)
    }

    /// Makes readers verify entries again, except for those from `trusted_from` on, which this
    /// process has just written.
    pub(crate) fn forget_verified(&self, trusted_from: u64) {
        self.trusted_from.store(trusted_from, Ordering::Relaxed);
        for segment in self.segments.read().iter() {
            segment.forget_all_verified();
        }
    }

    /// Drops the page-table entries of the log's maps, except for those of its last `keep` bytes.
    pub(crate) fn forget_old(&self, keep: u64) {
        let old = self.end().saturating_sub(keep);
        let segments: Vec<_> = self.segments.read().iter().cloned().collect();
        for segment in segments.iter().take_while(|segment| segment.start < old) {
            segment.forget(old - segment.start);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let threads = std::mem::take(&mut *self.threads.lock());
        let me = std::thread::current().id();
        // The last handle may be dropped by a callback on a flush thread. That thread holds the
        // lock `Flusher::turn`, so a flush here would deadlock, as would a wait for another flush
        // thread. They end by themselves after `close`.
        let is_in_callback = threads.iter().any(|thread| thread.thread().id() == me);
        if !is_in_callback {
            // If the flush fails, the poison already has the error.
            drop(self.shared.finish());
        }
        self.shared.flusher.close();
        self.shared.preparer.close();
        for thread in threads {
            if !is_in_callback || thread.thread().name() != Some("flush") {
                drop(thread.join());
            }
        }
    }
}
