//! Walking over entries by `pread`, checking everything, and going on behind damage.
//!
//! After bytes that do not continue the chain, the walk looks for the next entry that stands where
//! it says it stands, is whole, and can come later in this log. What lies between is a gap. If
//! there is no such entry, the log ends: zeros follow, the rest of a torn write, or an entry left
//! over from an earlier use of the file, which is whole but does not continue the chain.

use std::sync::Arc;

use crate::entry::{ENTRY_MAX, HEADER, Header, LogId};
use crate::error::{Error, Result};

use super::EntryLocation;
use super::holes::Hole;
use super::reader::Reader;
use super::segment::{At, Segment};

/// What a walk comes to.
pub(super) enum Step {
    /// The next entry.
    Entry(Header),
    /// Damage; the walk goes on behind it.
    Gap(Gap),
    /// The end of the log.
    End(End),
}

/// Why a walk ends.
#[derive(Debug)]
pub(super) struct End {
    /// What stands there if it is neither zeros nor the end of the last segment.
    pub(super) what: Option<String>,
    /// Where the next entry was looked for.
    pub(super) position: u64,
}

impl End {
    /// Makes a gap of the end, if the log is known to reach to position `end` and index
    /// `next_index`.
    pub(super) fn gap(self, first_index: u64, end: u64, next_index: u64) -> Gap {
        Gap {
            position: self.position,
            end,
            first_index,
            next_index,
            what: self.what.unwrap_or_else(only_zeros),
        }
    }
}

fn only_zeros() -> String {
    "found only zeros".to_owned()
}

/// Bytes that should hold entries, or the blank end of a segment, and do not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    /// Where the first missing entry was looked for.
    pub(super) position: u64,
    /// Position of the next good entry.
    pub(super) end: u64,
    /// Index of the first missing entry.
    pub(super) first_index: u64,
    /// Index of the next good entry; equal to `first_index` when only the blank end of a segment is
    /// damaged.
    pub(super) next_index: u64,
    pub(super) what: String,
}

pub(super) struct Walk {
    /// Each segment begins where the one before it ends.
    segments: Vec<Arc<Segment>>,
    /// Number of the segment the reader is in.
    nth: usize,
    reader: Reader,
    position: u64,
    /// The entry before the position, in the log or removed from it.
    last: Option<EntryLocation>,
    /// Nothing at or behind this position is looked at.
    until: u64,
    /// If set, segments are read from the device, this many bytes at once, not from the page cache.
    cold: Option<usize>,
    /// Holes that are known. A gap that begins where one of them does also ends there, if the entry
    /// behind it is still good.
    holes: Vec<Hole>,
    /// What the last search has found behind the entry that it returned.
    parts: Parts,
}

/// Parts of the log between damage, or entries in messages that look like them.
#[derive(Default)]
struct Parts {
    /// First and last entry of each, in the order of their positions.
    list: Vec<(Header, Header)>,
    /// Position of one that can only be real.
    sure: Option<u64>,
}

impl Walk {
    /// Begins at `position`, behind the entry `last`.
    pub(super) fn new(
        segments: Vec<Arc<Segment>>,
        position: u64,
        last: Option<EntryLocation>,
        until: u64,
    ) -> Result<Walk> {
        let first = segments.first().map_or(0, |first| first.start);
        let size = segments.first().map_or(1, |first| first.size);
        let nth = usize::try_from(position.saturating_sub(first) / size).unwrap_or(usize::MAX);
        let nth = nth.min(segments.len().saturating_sub(1));
        let segment = segments.get(nth).cloned();
        let reader = Reader::new(segment.expect("a log has at least one segment"))?;
        Ok(Walk {
            segments,
            nth,
            reader,
            position,
            last,
            until,
            cold: None,
            holes: Vec::new(),
            parts: Parts::default(),
        })
    }

    /// Begins at the start of the nth segment. If its first entry is damaged, begins at the nearest
    /// segment before it whose first entry is whole or, without one, at the start of the log,
    /// behind the removed entry `base`.
    pub(super) fn at_segment(
        segments: Vec<Arc<Segment>>,
        nth: usize,
        base: Option<EntryLocation>,
        until: u64,
    ) -> Result<Walk> {
        for nth in (1..=nth).rev() {
            let Some(segment) = segments.get(nth) else {
                continue;
            };
            let start = segment.start;
            if let Ok(header) = Reader::new(segment.clone())?.entry(start) {
                return Self::new(segments, start, before(&header), until);
            }
        }
        let start = segments.first().map_or(0, |first| first.start);
        Self::new(segments, start, base, until)
    }

    /// From now on reads from the device, not from the page cache, and `chunk` bytes at once.
    pub(super) fn cold(&mut self, chunk: usize) {
        self.cold = Some(chunk);
        self.reader.cold(chunk);
    }

    /// The reader of the segment that the walk has come to.
    pub(super) fn reader(&mut self) -> &mut Reader {
        &mut self.reader
    }

    pub(super) fn know(&mut self, holes: Vec<Hole>) {
        self.holes = holes;
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn last(&self) -> Option<EntryLocation> {
        self.last
    }

    /// The next entry, gap, or the end.
    ///
    /// # Errors
    /// [`Error::Io`]. Bytes the device cannot read are damage when the log goes on behind them,
    /// and an error where it would end there.
    pub(super) fn step(&mut self) -> Result<Step> {
        if self.position >= self.until {
            let position = self.position;
            return Ok(Step::End(End {
                what: None,
                position,
            }));
        }
        let start = self.position;
        let home = self.nth;
        match self.next_entry()? {
            Ok(header) => {
                self.reader.unreadable = None;
                let mark = EntryLocation::of(&header);
                self.last = Some(mark);
                self.position = mark.end;
                Ok(Step::Entry(header))
            }
            Err(what) => {
                let unreadable = self.reader.unreadable.take();
                let (found, failed) = self.resync()?;
                let Some(found) = found else {
                    if let Some(error) = unreadable.or(failed) {
                        return Err(error);
                    }
                    let position = self.position;
                    self.enter(home)?;
                    self.position = start;
                    return Ok(Step::End(End { what, position }));
                };
                let gap = Gap {
                    position: self.position,
                    end: found.position,
                    first_index: self.next_index(),
                    next_index: found.id.index,
                    what: what.unwrap_or_else(only_zeros),
                };
                let size = self.reader.segment.size;
                let first = self.segments.first().map_or(0, |first| first.start);
                self.enter(((found.position - first) / size) as usize)?;
                self.position = found.position;
                self.last = before(&found);
                Ok(Step::Gap(gap))
            }
        }
    }

    fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.id.index + 1)
    }

    fn enter(&mut self, nth: usize) -> Result<()> {
        if nth != self.nth
            && let Some(segment) = self.segments.get(nth)
        {
            self.reader = self.reader_of(segment)?;
            self.nth = nth;
        }
        Ok(())
    }

    fn reader_of(&self, segment: &Arc<Segment>) -> Result<Reader> {
        let mut reader = Reader::new(segment.clone())?;
        if let Some(chunk) = self.cold {
            reader.cold(chunk);
        }
        Ok(reader)
    }

    /// The entry that continues the chain, at the position or at the start of the next segment, to
    /// which the walk then moves. `Err` says what stands there instead, or nothing when it is
    /// zeros.
    fn next_entry(&mut self) -> Result<std::result::Result<Header, Option<String>>> {
        let room = self.reader.segment.end().saturating_sub(self.position);
        if room < 8 || matches!(self.reader.at(self.position)?, At::End) {
            let Some(next) = self.segments.get(self.nth + 1) else {
                return Ok(Err(None));
            };
            // An end that is too short for the filler is only zeros.
            let filler = if room < 8 { 0 } else { 8 };
            if !self.reader.is_zero(self.position + filler)? {
                let what = "the padding at the end of the segment is not zero";
                return Ok(Err(Some(what.to_owned())));
            }
            self.position = next.start;
            self.enter(self.nth + 1)?;
            if self.position >= self.until {
                return Ok(Err(None));
            }
        }
        if self.reader.is_blank(self.position)? {
            return Ok(Err(None));
        }
        Ok(self.reader.entry(self.position).map_err(Some).and_then(|header| {
            let prev_crc = self.last.map_or(0, |last| last.crc);
            let term = self.last.map_or(0, |last| last.id.term);
            if header.id.index == self.next_index()
                && header.prev_crc == prev_crc
                && header.id.term >= term
            {
                return Ok(header);
            }
            Err(Some(format!(
                "entry {} with previous CRC {:#010x} does not follow {:?} with CRC {prev_crc:#010x}",
                header.id,
                header.prev_crc,
                self.last.map(|last| last.id)
            )))
        }))
    }

    /// Finds where the log goes on behind damage: the next entry that can be a later one of this
    /// log. Also returns the error if something on the way could not be read.
    ///
    /// A client may have put bytes that look like entries into a message, such as a backup of a log.
    /// What tells real entries from them, in this order:
    /// - The entry right behind the damaged one carries that one's CRC, which also covers all that is
    ///   in its messages.
    /// - Real entries go on into the next segment, to the known end of the log, or further than an
    ///   entry can reach. Entries in a message end with it.
    /// - Mostly one entry is damaged, so the next one has the index after it.
    fn resync(&mut self) -> Result<(Option<Header>, Option<Error>)> {
        if let Some(known) = self.known_end()? {
            return Ok((Some(known), None));
        }
        // What the last search has found further behind is used first: a power cut may leave many
        // holes, and each search may read much of the log.
        let mut parts = std::mem::take(&mut self.parts);
        parts.list.retain(|(first, _)| self.can_follow(first));
        let mut failed = None;
        if parts.list.is_empty() {
            let next;
            (next, failed) = self.search(&mut parts)?;
            if next.is_some() {
                return Ok((next, None));
            }
        }
        let Some(chosen) = self.choose(&parts) else {
            return Ok((None, failed));
        };
        let behind = parts.list.split_off(chosen + 1);
        let next = parts.list.pop().map(|(first, _)| first);
        self.parts = Parts {
            list: behind,
            sure: parts.sure,
        };
        Ok((next, failed))
    }

    /// Searches the rest of the log. Returns the next entry if it carries the CRC of the damaged one;
    /// otherwise fills `parts`. Also returns the error if something could not be read.
    fn search(&self, parts: &mut Parts) -> Result<(Option<Header>, Option<Error>)> {
        let mut failed = None;
        // CRC of a whole entry that is left over from an earlier use of the file. An entry that
        // continues it is left over, too.
        let mut stale = None;
        // CRC that the damaged header names.
        let mut named = None;
        let mut from = self.position;
        for (nth, segment) in self.segments.iter().enumerate().skip(self.nth) {
            if segment.start >= self.until {
                break;
            }
            let mut reader = self.reader_of(segment)?;
            if nth == self.nth {
                named = reader.named_crc(from)?;
                if let Ok(damaged) = reader.header(from)
                    && damaged.id.index == self.next_index()
                    && damaged.prev_crc == self.last.map_or(0, |last| last.crc)
                    && let Ok(crc) = reader.crc(&damaged)
                    && crc != damaged.crc
                    && let Ok(next) = self.successor(&mut reader, nth, &damaged)?
                    && [crc, damaged.crc].contains(&next.prev_crc)
                    && next.position < self.until
                {
                    return Ok((Some(next), None));
                }
            }
            from = from.max(segment.start);
            while let Some(at) = reader.find_magic(from, segment.end().min(self.until))? {
                from = at + 1;
                let Ok(header) = reader.entry(at) else {
                    continue;
                };
                if !self.can_follow(&header) || stale == Some(header.prev_crc) {
                    stale = Some(header.crc);
                    continue;
                }
                let missing = header.id.index - self.next_index();
                if missing == 0 || missing == 1 && named == Some(header.prev_crc) {
                    return Ok((Some(header), None));
                }
                let (last, goes_on) = self.follow(&mut reader, nth, &header)?;
                parts.list.push((header, last));
                if goes_on {
                    parts.sure = Some(header.position);
                    return Ok((None, failed));
                }
                from = last.end();
            }
            failed = failed.or(reader.unreadable);
        }
        Ok((None, failed))
    }

    /// Number of the part that comes next.
    fn choose(&self, parts: &Parts) -> Option<usize> {
        let next = self.next_index() + 1;
        let mut firsts = parts.list.iter().map(|(first, _)| first);
        let sure = firsts.position(|first| Some(first.position) == parts.sure);
        let likely = || {
            let is_next = |(first, _): &(Header, Header)| first.id.index == next;
            parts.list.iter().rposition(is_next)
        };
        let last = || parts.list.len().checked_sub(1);
        let mut chosen = sure.or_else(likely).or_else(last)?;
        // There may be more damage behind the first: an earlier part is real, too, if the chosen one
        // can come later in the same log.
        for nth in (0..chosen).rev() {
            if can_come_later(&parts.list[nth].1, &parts.list[chosen].0) {
                chosen = nth;
            }
        }
        Some(chosen)
    }

    /// Follows the entries that continue `first`. Returns the last one, and whether they go on where
    /// entries in a message of the damaged entry could not.
    fn follow(&self, reader: &mut Reader, nth: usize, first: &Header) -> Result<(Header, bool)> {
        let mut last = *first;
        loop {
            let end = last.end();
            if end == self.until || end > self.position.saturating_add(ENTRY_MAX) {
                return Ok((last, true));
            }
            match self.successor(reader, nth, &last)? {
                Ok(next) if next.prev_crc != last.crc => return Ok((last, false)),
                Ok(next) if next.position >= reader.segment.end() => return Ok((last, true)),
                Ok(next) => last = next,
                Err(()) => return Ok((last, false)),
            }
        }
    }

    /// The entry behind a known hole that begins at the position, if it is still good.
    fn known_end(&self) -> Result<Option<Header>> {
        let here = (self.position, self.next_index());
        let known = |hole: &&Hole| (hole.position, hole.first_index) == here;
        let Some(hole) = self.holes.iter().find(known) else {
            return Ok(None);
        };
        let holds = |s: &&Arc<Segment>| (s.start..s.end()).contains(&hole.end);
        let Some(segment) = self.segments.iter().find(holds) else {
            return Ok(None);
        };
        let header = self.reader_of(segment)?.entry(hole.end);
        let fits = |h: &Header| h.id.index == hole.next_index && h.position < self.until;
        Ok(header.ok().filter(fits))
    }

    /// The entry right behind another one, if it is whole and has the next index.
    fn successor(
        &self,
        reader: &mut Reader,
        nth: usize,
        header: &Header,
    ) -> Result<std::result::Result<Header, ()>> {
        let fits =
            |next: &Header| next.id.index == header.id.index + 1 && next.id.term >= header.id.term;
        let end = header.end();
        let room = reader.segment.end().saturating_sub(end);
        if room < 8 || matches!(reader.at(end)?, At::End) {
            let Some(segment) = self.segments.get(nth + 1) else {
                return Ok(Err(()));
            };
            let next = self.reader_of(segment)?.entry(segment.start);
            return Ok(next.ok().filter(fits).ok_or(()));
        }
        Ok(reader.entry(end).ok().filter(fits).ok_or(()))
    }

    /// Whether a whole entry behind the position can be a later one of this log.
    fn can_follow(&self, header: &Header) -> bool {
        let term = self.last.map_or(0, |last| last.id.term);
        let Some(missing) = header.id.index.checked_sub(self.next_index()) else {
            return false;
        };
        if header.id.term < term || header.position < self.position {
            return false;
        }
        if missing == 0 {
            // No entry is missing: either only a blank end is damaged, or this entry is left over
            // from an earlier use of the file.
            let Some(last) = self.last else { return false };
            let is_first = header.position == self.reader.segment.end();
            return is_first && last.crc == header.prev_crc;
        }
        (header.position - self.position) / HEADER as u64 >= missing
    }
}

/// Whether `later` can be an entry of the same log as `earlier`, with damage between them.
fn can_come_later(earlier: &Header, later: &Header) -> bool {
    let missing = later.id.index.checked_sub(earlier.id.index + 1);
    let room = later.position.saturating_sub(earlier.end()) / HEADER as u64;
    later.id.term >= earlier.id.term
        && match missing {
            None => false,
            Some(0) => later.prev_crc == earlier.crc,
            Some(missing) => missing <= room,
        }
}

/// The entry before another one, as far as the other's header tells. Its CRC and index are right;
/// its term may have been lower, and both positions are where it ended at the latest.
pub(super) fn before(header: &Header) -> Option<EntryLocation> {
    let index = header.id.index.checked_sub(1)?;
    Some(EntryLocation {
        id: LogId::new(header.id.term, index),
        position: header.position,
        end: header.position,
        crc: header.prev_crc,
    })
}
