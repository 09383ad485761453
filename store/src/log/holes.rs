//! Damage in the log: finding its bounds, and keeping it from readers.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::error::{Error, Result};

use super::reader::{Reader, SCAN_BACK};
use super::segment::{At, Segment};
use super::walk::{Gap, Step, Walk};
use super::{CommitLog, Shared};

/// A part of the log that is damaged or missing. What stands before it and behind it is good.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hole {
    /// The file in which it begins.
    pub path: PathBuf,
    /// Where in the file.
    pub offset: u64,
    /// Position in the log.
    pub position: u64,
    /// Position of the next good entry, or the end of the log.
    pub end: u64,
    /// Index of the first entry in it.
    pub first_index: u64,
    /// Index of the first entry behind it.
    pub next_index: u64,
    /// Whether the missing entries are known to have been flushed. If not, a power cut may have
    /// taken them before any member could rely on this copy.
    pub flushed: bool,
    /// Whether the start found it to be a torn write. This member has then acknowledged neither its
    /// entries nor later ones.
    pub torn: bool,
    /// What is wrong.
    pub what: String,
}

impl Hole {
    /// Only the blank end of a segment is damaged, which this member repairs alone.
    pub(super) fn is_blank(&self) -> bool {
        self.first_index == self.next_index
    }

    pub(super) fn is_at(&self, other: &Hole) -> bool {
        (self.position, self.end) == (other.position, other.end)
    }

    /// What a reader of the entries is told.
    pub fn error(&self) -> Error {
        let (first, next) = (self.first_index, self.next_index);
        Error::Corrupt {
            path: self.path.clone(),
            offset: self.offset,
            what: format!("entries {first}..{next} are corrupt: {}", self.what),
        }
    }
}

/// Bytes that are verified at once for sequential readers.
const READ_ON: u64 = 256 * 1024;

type Listener = Arc<dyn Fn(&Hole) + Send + Sync>;

/// The holes of a log that are known and not repaired.
#[derive(Default)]
pub(super) struct Holes {
    /// Ascending by position. No two holes overlap or touch.
    pub(super) list: Mutex<Vec<Hole>>,
    listeners: Mutex<Vec<Listener>>,
    /// How many were repaired since the start.
    pub(super) repaired: AtomicU64,
    /// Counts truncations. What a search finds is discarded if the log was truncated since it
    /// began.
    pub(super) generation: AtomicU64,
    /// Invariant: no search for damage overlaps the writes of a repair. From a mix of old and new
    /// bytes it would note a hole that is gone, or that covers intact entries.
    pub(super) rewriting: RwLock<()>,
}

/// Adds a hole to a list, merged with those that it overlaps or touches. Returns false when one of
/// the list covers it already.
pub(super) fn join(list: &mut Vec<Hole>, mut hole: Hole) -> bool {
    let covers = |other: &Hole| other.position <= hole.position && hole.end <= other.end;
    if list.iter().any(covers) {
        return false;
    }
    list.retain(|other| {
        let apart = other.end < hole.position || hole.end < other.position;
        if !apart {
            if other.position < hole.position {
                hole.path.clone_from(&other.path);
                hole.offset = other.offset;
                hole.position = other.position;
                hole.first_index = other.first_index;
                hole.what.clone_from(&other.what);
            }
            if other.end > hole.end {
                hole.end = other.end;
                hole.next_index = other.next_index;
            }
            hole.flushed |= other.flushed;
            hole.torn &= other.torn;
        }
        apart
    });
    let at = list.partition_point(|other| other.position < hole.position);
    list.insert(at, hole);
    true
}

impl Holes {
    pub(super) fn new(list: Vec<Hole>) -> Self {
        Holes {
            list: Mutex::new(list),
            ..Holes::default()
        }
    }

    pub(super) fn all(&self) -> Vec<Hole> {
        self.list.lock().clone()
    }

    /// The hole around a position.
    pub(super) fn at(&self, position: u64) -> Option<Hole> {
        let list = self.list.lock();
        let holds = |hole: &&Hole| (hole.position..hole.end).contains(&position);
        list.iter().find(holds).cloned()
    }

    /// The last hole that ends behind `from` and at or before `to`.
    pub(super) fn ending_in(&self, from: u64, to: u64) -> Option<Hole> {
        let list = self.list.lock();
        let fits = |hole: &&Hole| hole.end > from && hole.end <= to;
        list.iter().rev().find(fits).cloned()
    }

    /// The last hole that begins at or before `to` and ends behind `from`.
    pub(super) fn begun(&self, from: u64, to: u64) -> Option<Hole> {
        let list = self.list.lock();
        let fits = |hole: &&Hole| hole.position <= to && hole.end > from;
        list.iter().rev().find(fits).cloned()
    }

    /// Whether an entry lies in a hole.
    pub(super) fn has(&self, index: u64) -> bool {
        let holds = |hole: &Hole| (hole.first_index..hole.next_index).contains(&index);
        self.list.lock().iter().any(holds)
    }

    /// The last hole that ends in a range and has only entries before `index` in it.
    pub(super) fn last_of(&self, range: std::ops::Range<u64>, index: u64) -> Option<Hole> {
        let list = self.list.lock();
        let fits = |hole: &&Hole| {
            range.start < hole.end && hole.end < range.end && hole.next_index <= index
        };
        list.iter().rev().find(fits).cloned()
    }

    /// Forgets holes outside of `from..to`.
    pub(super) fn clip(&self, from: u64, to: u64) {
        self.list
            .lock()
            .retain(|hole| hole.position >= from && hole.end <= to);
    }

    /// Makes searches under way discard what they find. Called before a truncation writes zeros,
    /// which a search would take for damage.
    pub(super) fn cut(&self) {
        let _list = self.list.lock();
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Adds the holes that a search has found, unless the log was truncated since `generation`, and
    /// tells the listeners of new ones. Damaged blank ends of segments are repaired at once
    /// instead.
    fn note(&self, shared: &Shared, generation: u64, found: &[Hole]) -> Result<()> {
        let mut news = found.to_vec();
        {
            let mut list = self.list.lock();
            if self.generation.load(Ordering::Acquire) != generation {
                return Ok(());
            }
            for blank in found.iter().filter(|hole| hole.is_blank()) {
                if let Some(segment) = shared.segment(blank.position) {
                    let write = segment.write_blank(blank.offset);
                    write.map_err(|error| shared.poison.poison(error))?;
                }
            }
            // A purge may have removed the segment since, and has forgotten its holes already.
            news.retain(|hole| shared.segment(hole.position).is_some());
            news.retain(|hole| !hole.is_blank() && join(&mut list, hole.clone()));
        }
        let listeners = self.listeners.lock().clone();
        for hole in &news {
            tracing::error!(path = %hole.path.display(), offset = hole.offset, first = hole.first_index,
                next = hole.next_index, what = hole.what, "commit log is corrupt");
            for listener in &listeners {
                listener(hole);
            }
        }
        Ok(())
    }
}

impl CommitLog {
    /// Damage found when the log was opened, by a reader or by [`scrub`](Self::scrub), and not
    /// repaired yet; oldest first.
    pub fn holes(&self) -> Vec<Hole> {
        self.shared().holes.all()
    }

    /// Calls `listener` for each hole there is, and for each one that is found later or grows. It
    /// runs on the thread that met the damage, must not block and must not call the log.
    pub fn on_hole(&self, listener: impl Fn(&Hole) + Send + Sync + 'static) {
        let holes = &self.shared().holes;
        let mut listeners = holes.listeners.lock();
        for hole in holes.all() {
            listener(&hole);
        }
        listeners.push(Arc::new(listener));
    }
}

impl Shared {
    /// Finds and notes all damage of a segment, after a reader met some there. The walk begins at
    /// the first entry of the segment or, if that is damaged, of an earlier segment. Returns what
    /// it found.
    pub(super) fn examine(&self, segment: &Arc<Segment>) -> Result<Vec<Hole>> {
        let _no_repair = self.holes.rewriting.read();
        let generation = self.holes.generation.load(Ordering::Acquire);
        let (end, next) = {
            let index = self.index.read();
            (index.end(), index.next())
        };
        let (segments, base) = self.segments_and_base();
        let Some(nth) = segments.iter().position(|s| s.start == segment.start) else {
            return Ok(Vec::new());
        };
        let mut walk = Walk::at_segment(segments, nth, base.mark(), end)?;
        walk.know(self.holes.all());
        let mut found: Vec<Hole> = Vec::new();
        let stop = segment.end().min(end);
        while walk.position() < stop {
            let gap = match walk.step()? {
                Step::Entry(_) => continue,
                Step::Gap(gap) => gap,
                Step::End(_) if walk.position() >= end => break,
                Step::End(at) => {
                    let first = walk.last().map_or(0, |last| last.id.index + 1);
                    at.gap(first, end, next)
                }
            };
            let ends = gap.end >= end;
            found.extend(self.hole(gap));
            if ends {
                break;
            }
        }
        segment.set_verified(stop, |from, to| {
            found
                .iter()
                .all(|hole| hole.end <= from || hole.position >= to)
        });
        self.holes.note(self, generation, &found)?;
        Ok(found)
    }

    fn hole(&self, gap: Gap) -> Option<Hole> {
        let segment = self.segment(gap.position)?;
        let flushed = gap.end <= self.flusher.flushed();
        Some(hole_of(&segment, gap, flushed))
    }

    /// The error for an entry that cannot be read. Finds and notes all damage of its segment first.
    pub(super) fn damaged(&self, segment: &Arc<Segment>, position: u64, what: String) -> Error {
        if self.holes.at(position).is_none()
            && let Err(error) = self.examine(segment)
        {
            return error;
        }
        match self.holes.at(position) {
            Some(hole) => hole.error(),
            None => segment.corrupt(position.clamp(segment.start, segment.end()), what),
        }
    }

    /// What stands at a position, read through the map after a check that this is safe.
    pub(super) fn look(&self, segment: &Arc<Segment>, position: u64) -> Result<At> {
        self.readable(segment, position)?;
        Ok(segment.at(position))
    }

    /// Fails unless the entry around a position can be read through the map. There, a block that
    /// the device cannot read is a signal (SIGBUS) that ends the process; for `pread` it is an
    /// error. So the entry is read with `pread` first, unless this process wrote it a moment ago.
    pub(super) fn readable(&self, segment: &Arc<Segment>, position: u64) -> Result<()> {
        self.require_file(segment)?;
        if position >= self.trusted_from() {
            return Ok(());
        }
        self.check(segment, position)
    }

    /// Verifies the entry around a position, together with those near it, and fails if it is
    /// damaged. Cheap after the first time, as segments remember what was verified.
    pub(super) fn check(&self, segment: &Arc<Segment>, position: u64) -> Result<()> {
        if segment.is_verified(position) {
            return Ok(());
        }
        if let Some(hole) = self.holes.at(position) {
            return Err(hole.error());
        }
        let window = segment.window(position);
        let log_end = self.end().min(segment.end());
        let end = log_end.min(window.end);
        let mut until = end;
        let mut reader = Reader::new(segment.clone())?;
        reader.set_chunk_bytes(2 * SCAN_BACK as usize);
        // Verifying begins at the end of a hole in the window, or where it stopped for a sequential
        // reader, or at the nearest entry before the window. That one may be bytes in a message
        // that only look like an entry: then nothing fits behind it, and the segment is examined
        // below.
        let hole = self.holes.ending_in(window.start, position);
        let from = match &hole {
            Some(hole) => Some(hole.end),
            None => match segment.take_verified_to(position) {
                Some(edge) => {
                    // A sequential reader will also need the entries that follow: verify them now.
                    reader.set_chunk_bytes((READ_ON + SCAN_BACK) as usize);
                    until = log_end.min(edge + READ_ON).max(end);
                    Some(edge)
                }
                None => reader.entry_before(window.start),
            },
        };
        let at = match from {
            Some(from) => reader.good_until(from, until),
            None => segment.start,
        };
        if at >= end {
            if hole.is_none() {
                segment.set_verified_to(position, at);
            }
            return Ok(());
        }
        // The entry at the position is good, and the first wrong one is in a known hole.
        if at > position && self.holes.at(at).is_some() {
            return Ok(());
        }
        let holds = |hole: &Hole| (hole.position..hole.end).contains(&position);
        match self.examine(segment)?.into_iter().find(holds) {
            Some(hole) => Err(hole.error()),
            None => Ok(()),
        }
    }
}

/// Makes a hole of a gap that begins in `segment`.
pub(super) fn hole_of(segment: &Segment, gap: Gap, flushed: bool) -> Hole {
    Hole {
        path: segment.path.clone(),
        offset: gap.position - segment.start,
        position: gap.position,
        end: gap.end,
        first_index: gap.first_index,
        next_index: gap.next_index,
        flushed,
        torn: false,
        what: gap.what,
    }
}

#[cfg(test)]
mod tests;
