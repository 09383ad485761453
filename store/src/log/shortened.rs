//! Segment files that something else truncates or deletes while the log is open.
//!
//! Reading a map beyond the end of its file is a signal (SIGBUS), and a write there hides the loss
//! behind zeros. So readers, appends and flushes look at the file's size first. A file that has
//! lost bytes gets its size back, and its missing entries become a [`Hole`](super::Hole).
//!
//! Invariants: no flush succeeds for entries that are not in their file, and the checkpoint names
//! the end of the log before the short file, the only other evidence of the loss, is extended.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;

use crate::error::{Error, Result};

use super::reader::Reader;
use super::segment::Segment;
use super::{CommitLog, Shared};

/// How long a file is taken to keep its size, in microseconds. This bounds the system calls of
/// readers and appends, and is the time in which a truncation can still cause a signal.
const UNCHANGED_FOR: u64 = 1000;

/// What is known about the size of a segment's file.
pub(super) struct SizeWatch {
    opened: Instant,
    /// Microseconds after `opened` from which the size is looked at again.
    next_look: AtomicU64,
    /// The file was short at some time, so flushes read back what they confirm.
    was_short: AtomicBool,
    /// The file was deleted, and another [`Segment`] has taken the place of this one.
    is_replaced: AtomicBool,
}

impl SizeWatch {
    pub(super) fn new() -> SizeWatch {
        SizeWatch {
            opened: Instant::now(),
            next_look: AtomicU64::new(0),
            was_short: AtomicBool::new(false),
            is_replaced: AtomicBool::new(false),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn was_whole_at(&self, time: u64) {
        let next = time.saturating_add(UNCHANGED_FOR);
        self.next_look.store(next, Ordering::Relaxed);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    Truncated,
    Deleted,
}

impl Segment {
    /// What has happened to the file. Other errors are left to the next read or write.
    pub(super) fn loss(&self) -> Option<Loss> {
        let loss = match self.disk.size_of(&self.path) {
            Ok(size) if size < self.size => Loss::Truncated,
            Err(error) if error.kind() == ErrorKind::NotFound => Loss::Deleted,
            _ => return None,
        };
        // Asked second: the log marks a segment before it deletes the file or reuses its name.
        (!self.is_removed()).then_some(loss)
    }

    /// Flushes the file, and fails unless it has the entries between two positions of the log.
    pub(super) fn sync_entries(self: &Arc<Self>, entries: Range<u64>) -> Result<()> {
        self.sync()?;
        let (from, to) = (entries.start.max(self.start), entries.end.min(self.end()));
        let (now, loss) = (self.watch.now(), self.loss());
        let is_suspect = loss.is_some() || self.watch.was_short.load(Ordering::Acquire);
        if !is_suspect {
            // This spares the event loop its own check before the next append.
            self.watch.was_whole_at(now);
        }
        if from >= to || !is_suspect {
            return Ok(());
        }
        if loss != Some(Loss::Deleted) && Reader::new(self.clone())?.good_until(from, to) >= to {
            return Ok(());
        }
        let what = "the file was truncated or deleted while entries were written to it; the next \
                    start fetches them from another member";
        Err(self.corrupt(from, what.to_owned()))
    }
}

impl CommitLog {
    /// Whether a segment has been truncated or deleted since the log was opened.
    pub fn was_shortened(&self) -> bool {
        self.shared().distrusted_to.load(Ordering::Acquire) > 0
    }

    /// A private copy of the slice at a position. The slice itself turns into zeros if its file is
    /// truncated, even after it was verified.
    pub(crate) fn copied(&self, position: u64, read: impl Fn() -> Result<Bytes>) -> Result<Bytes> {
        loop {
            let copy = read().map(|bytes| Bytes::copy_from_slice(&bytes));
            // Readers look at the size only now and then, and before they read.
            let segment = self.shared().segment(position);
            if segment.is_some_and(|segment| segment.loss().is_some()) {
                self.shared().restore_files()?;
            }
            // A file is marked before it is extended with zeros.
            if !self.was_shortened() || read().ok().as_ref() == copy.as_ref().ok() {
                return copy;
            }
        }
    }
}

impl Shared {
    /// Makes sure that a segment's file has its full size, before it is mapped or written.
    pub(super) fn require_file(&self, segment: &Segment) -> Result<()> {
        let watch = &segment.watch;
        let now = watch.now();
        if now < watch.next_look.load(Ordering::Relaxed) {
            return Ok(());
        }
        if segment.loss().is_some() {
            self.restore_files()?;
        }
        if watch.is_replaced.load(Ordering::Acquire) {
            return Err(segment.corrupt(segment.start, "the file was deleted".to_owned()));
        }
        watch.was_whole_at(now);
        Ok(())
    }

    /// [`require_file`](Self::require_file) for the segment that is written.
    pub(super) fn require_active_file(&self) -> Result<()> {
        let required = self.active().map(|active| self.require_file(&active));
        match required {
            // It has been replaced.
            None | Some(Err(Error::Corrupt { .. })) => self.poison.check(),
            Some(required) => required,
        }
    }

    /// Gives all files their full size, and notes the holes. Returns whether any had lost bytes.
    /// The caller must not hold the flusher's turn.
    pub(super) fn restore_files(&self) -> Result<bool> {
        let _one_at_a_time = self.restoring.lock();
        let segments: Vec<_> = self.segments.read().iter().cloned().collect();
        let with_loss = |segment: Arc<Segment>| Some((segment.loss()?, segment));
        let lost: Vec<_> = segments.into_iter().filter_map(with_loss).collect();
        let mut restored = Vec::new();
        for (loss, segment) in &lost {
            tracing::error!(path = %segment.path.display(), ?loss,
                "a commit log segment was truncated or deleted while in use");
            segment.watch.was_short.store(true, Ordering::Release);
            let end = self.end().min(segment.end());
            self.distrusted_to.fetch_max(end, Ordering::AcqRel);
            segment.forget_all_verified();
            if segment.end() >= self.flusher.flushed() {
                self.finish()?;
            }
            let file = self.restore_file(segment, *loss);
            restored.extend(file.map_err(|error| self.poison.poison(error))?);
        }
        // Only now, as the search for the end of a hole reads later segments too.
        for segment in &restored {
            self.examine(segment)?;
        }
        Ok(!lost.is_empty())
    }

    /// Returns the segment with a file of full size; `None` if the log has removed it meanwhile.
    fn restore_file(&self, old: &Arc<Segment>, loss: Loss) -> Result<Option<Arc<Segment>>> {
        // Locked so that no purge or truncation takes the segment out in between.
        let mut segments = self.segments.write();
        let Some(place) = segments.iter_mut().find(|it| Arc::ptr_eq(it, old)) else {
            return Ok(None);
        };
        if loss == Loss::Truncated {
            let extended = old.file_to_read()?.set_size(old.size);
            extended.map_err(Error::io("extend", &old.path))?;
            return Ok(Some(old.clone()));
        }
        // The old map would never show what a repair writes to the new file.
        old.watch.is_replaced.store(true, Ordering::Release);
        old.set_removed();
        let dir = &self.options.dir;
        let new = Arc::new(Segment::open(&self.disk, dir, old.start, old.size)?);
        new.set_first_index(old.first_index());
        new.set_time_ms(old.time_ms());
        new.set_ready(old.ready());
        *place = new.clone();
        drop(segments);
        self.disk.sync_dir(dir).map_err(Error::io("flush", dir))?;
        Ok(Some(new))
    }
}

#[cfg(test)]
mod tests;
