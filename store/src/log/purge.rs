//! The beginning of the log: removing whole segments there, and what retention has to know.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::entry::{ENTRY_MAX, HEADER, LogId, StoredEntry, verify};
use crate::error::{Error, Result};

use super::base::LogBase;
use super::reader::Reader;
use super::segment::{At, Segment};
use super::{CommitLog, Shared};

/// Most entries that are read to find a segment's time. Few are needed: hardly any entry but a new
/// leader's first one has no time.
const TIMED_ENTRIES: usize = 1024;

/// What retention has to know about a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Position of its first byte.
    pub position: u64,
    /// Bytes of the log in it: all of the file, except for the last segment.
    pub bytes: u64,
    /// When its first message or command was stored, in milliseconds since 1970; `None` without
    /// any.
    pub time_ms: Option<i64>,
}

impl CommitLog {
    /// Removes the segments of which all entries have an index of at most `upto`, oldest first;
    /// never the one being written. Returns the bytes given back, 0 when there is no such segment.
    ///
    /// A segment is removed only if the entry behind it is committed, or has an index of at most
    /// `upto`: if that entry were truncated, a smaller one in its place might belong into the
    /// removed segment.
    ///
    /// Durable on return. Slices of the removed segments stay readable, and keep their room on the
    /// disk until they are dropped; the log itself keeps neither a handle nor a map. If the last
    /// entry of the newest segment to be removed is damaged, that segment stays, and only those
    /// before it are removed.
    ///
    /// # Errors
    /// [`Error::Poisoned`]; [`Error::Io`], which poisons the log, except for a full disk: then
    /// nothing was removed.
    pub fn purge(&self, upto: u64) -> Result<u64> {
        let shared = self.shared();
        let mut file = self.inner.base.lock();
        shared.poison.check()?;
        let Some(base) = self.base_after(upto)? else {
            return Ok(0);
        };
        // The checkpoint must not name an entry that is about to be removed.
        if shared.flusher.turn().synced_end() <= base.position {
            shared.flusher.finish()?;
        }
        let poison = |error| shared.poison.poison(error);
        file.save(&base).map_err(|error| {
            if error.is_no_space() {
                return error;
            }
            poison(error)
        })?;
        shared.index.write().rebase(base);
        let mut removed: Vec<Arc<Segment>> = Vec::new();
        {
            let mut segments = shared.segments.write();
            while segments
                .front()
                .is_some_and(|first| first.start < base.position)
            {
                removed.extend(segments.pop_front());
            }
        }
        shared.holes.clip(base.position, u64::MAX);
        let mut bytes = 0;
        for segment in removed {
            segment.remove().map_err(poison)?;
            bytes += segment.size;
        }
        let dir = &shared.options.dir;
        shared
            .disk
            .sync_dir(dir)
            .map_err(Error::io("flush", dir))
            .map_err(poison)?;
        shared.measure_space();
        tracing::info!(
            position = base.position,
            first = base.next_index,
            bytes,
            "deleted the commit log prefix"
        );
        Ok(bytes)
    }

    /// Where the log would begin after a purge.
    fn base_after(&self, upto: u64) -> Result<Option<LogBase>> {
        let next = upto.saturating_add(1).min(self.next_index());
        let segments: Vec<_> = self.shared().segments.read().iter().cloned().collect();
        let committed = self.shared().committed_next.load(Ordering::Acquire);
        let stays = next.min(committed.max(upto.saturating_add(1)).saturating_sub(1));
        let begins = |s: &Segment| s.first_index().is_some_and(|first| first <= stays);
        for pair in segments.windows(2).rev() {
            let [before, first] = pair else { continue };
            if !begins(first) {
                continue;
            }
            match last_entry(before, first)? {
                Some((last, chained)) => {
                    return Ok(Some(LogBase {
                        position: first.start,
                        next_index: last.index + 1,
                        prev: Some(last),
                        prev_crc: chained,
                        genesis: self.genesis().unwrap_or_default(),
                    }));
                }
                None => {
                    tracing::warn!(path = %before.path.display(),
                        "cannot delete a segment because its end is corrupt");
                }
            }
        }
        Ok(None)
    }

    /// The last entry of the newest segment that ends at or below `position`: what to
    /// [`purge`](Self::purge) up to when the log is trimmed to there. `None` when no segment does.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::Corrupt`] when the end of that segment is damaged.
    pub fn last_before(&self, position: u64) -> Result<Option<LogId>> {
        let segments: Vec<_> = self.shared().segments.read().iter().cloned().collect();
        let below = |pair: &&[Arc<Segment>]| {
            let [before, first] = pair else { return false };
            before.end() <= position && first.first_index().is_some()
        };
        let Some([before, first]) = segments.windows(2).rev().find(below) else {
            return Ok(None);
        };
        match last_entry(before, first)? {
            Some((last, _)) => Ok(Some(last)),
            None => {
                let what = "the last entry of the segment is corrupt".to_owned();
                Err(before.corrupt(before.start, what))
            }
        }
    }

    /// The index of the first entry in the segments that start at or after `position`.
    pub fn first_index_from(&self, position: u64) -> Option<u64> {
        let segments = self.shared().segments.read();
        let mut later = segments.iter().filter(|it| it.start >= position);
        later.find_map(|it| it.first_index())
    }

    /// The segments, oldest first. Cheap: what was read once is remembered.
    ///
    /// # Errors
    /// None at present.
    pub fn segments(&self) -> Result<Vec<SegmentInfo>> {
        let shared = self.shared();
        let segments: Vec<_> = shared.segments.read().iter().cloned().collect();
        let end = shared.end();
        let infos = segments.iter().map(|segment| SegmentInfo {
            position: segment.start,
            bytes: end.clamp(segment.start, segment.end()) - segment.start,
            time_ms: shared.time_of(segment, end),
        });
        Ok(infos.collect())
    }

    /// The latest time of the entries in the segment that holds a position; `i64::MIN` if none has
    /// a time. After a clock has stepped back, that is not the time of the last entry.
    ///
    /// Entries that this process has not appended are read once, up to the first corrupt one, and
    /// their bytes are subtracted from `budget`. Returns `None` if the budget ends first, or if
    /// there is no such segment. The next call continues.
    pub fn newest_time(&self, position: u64, budget: &mut u64) -> Option<i64> {
        let shared = self.shared();
        let segment = shared.segment(position)?;
        let end = shared.end().min(segment.end());
        loop {
            let (next, newest_ms) = *segment.newest.lock();
            let found = (next < end).then(|| shared.look(&segment, next));
            let Some(Ok(At::Entry(header))) = found else {
                return Some(newest_ms);
            };
            *budget = budget.checked_sub(header.size.into())?;
            let raw = segment.slice(next - segment.start, header.size.into())?;
            segment.note_time(&header, raw.get(HEADER..)?);
        }
    }

    /// Where the segment begins that holds a position; the beginning of the log if none does.
    pub fn segment_start(&self, position: u64) -> u64 {
        let segment = self.shared().segment(position);
        segment.map_or_else(|| self.min_position(), |segment| segment.start)
    }
}

impl Shared {
    /// When the first entry of a segment that has a time was stored. The segment remembers the time
    /// once it is full and the entry is flushed.
    fn time_of(&self, segment: &Arc<Segment>, end: u64) -> Option<i64> {
        if let Some(time) = segment.time_ms() {
            return Some(time);
        }
        let mut position = segment.start;
        for _ in 0..TIMED_ENTRIES {
            if position >= end {
                break;
            }
            let Ok(At::Entry(header)) = self.look(segment, position) else {
                break;
            };
            let raw = segment.slice(position - segment.start, header.size.into())?;
            verify(&raw).ok()?;
            if let Some(time) = StoredEntry::with_header(&header, raw).time_ms() {
                if header.end() <= self.flusher.flushed() && segment.end() <= end {
                    segment.set_time_ms(Some(time));
                }
                return Some(time);
            }
            position = header.end();
        }
        None
    }
}

/// Id and CRC of the last entry of a full segment, given the segment after it. Searches backwards
/// from the end for the entry that the first one of `next` continues. `None` when either entry is
/// damaged.
fn last_entry(segment: &Arc<Segment>, next: &Arc<Segment>) -> Result<Option<(LogId, u32)>> {
    let Ok(following) = Reader::new(next.clone())?.entry(next.start) else {
        return Ok(None);
    };
    let mut reader = Reader::new(segment.clone())?;
    let mut end = segment.end();
    // A client may have put bytes that look like an entry into a message: the search goes on until
    // index and CRC fit.
    while let Some(at) = end.checked_sub(1).and_then(|end| reader.entry_before(end)) {
        if let Ok(header) = reader.entry(at)
            && header.id.index.checked_add(1) == Some(following.id.index)
            && header.crc == following.prev_crc
        {
            return Ok(Some((header.id, header.crc)));
        }
        if at + 2 * ENTRY_MAX < segment.end() || at == segment.start {
            break;
        }
        end = at;
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
