//! Repairing a hole with entries of another member, or truncating the log before it.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::entry::{Header, verify};
use crate::error::{Error, Result};

use super::holes::{Hole, join};
use super::segment::PAGE;
use super::walk::before;
use super::{CommitLog, EntryLocation, torn};

impl CommitLog {
    /// Writes entries into a hole: consecutive ones, beginning with the first that is missing. They
    /// have to continue the entry before the hole. If they fill the hole, the entry behind it has
    /// to continue them. Durable and readable on return. Returns what is left of the hole, if they
    /// do not fill it.
    ///
    /// # Errors
    /// [`Error::Malformed`] when `hole` is not one of [`holes`](Self::holes) or the entries do not
    /// belong into it: then nothing was written. [`Error::Io`] poisons the log.
    pub fn repair(&self, hole: &Hole, entries: &[Bytes]) -> Result<Option<Hole>> {
        let shared = self.shared();
        let _no_cut = self.inner.base.lock();
        shared.poison.check()?;
        let malformed = |what| Error::Malformed { what };
        if !self.holes().iter().any(|other| other.is_at(hole)) {
            return Err(malformed("the corrupt range no longer exists".to_owned()));
        }
        let mut last = match hole.first_index {
            first if first == self.first_index() => self.base().mark(),
            first => Some(self.mark_at(first - 1)?),
        };
        let mut headers = Vec::with_capacity(entries.len());
        for raw in entries {
            let header = verify(raw)?;
            let next = last.map_or(0, |last| last.id.index + 1);
            let place = self.place(last.map_or(0, |last| last.end), header.size.into());
            let fits = header.id.index == next
                && header.id.index < hole.next_index
                && header.prev_crc == last.map_or(0, |last| last.crc)
                && header.id.term >= last.map_or(0, |last| last.id.term)
                && header.position == place
                && header.end() <= hole.end;
            if !fits {
                let what = format!(
                    "entry {} does not match the corrupt range: {header:?}",
                    header.id
                );
                return Err(malformed(what));
            }
            last = Some(EntryLocation::of(&header));
            headers.push(header);
        }
        let next = last.map_or(0, |last| last.id.index + 1);
        let is_all = next == hole.next_index;
        let behind = self.behind(hole)?;
        if is_all && !last.is_some_and(|last| behind.fits(&last)) {
            let what = format!(
                "the data at position {} does not continue the fetched entries",
                hole.end
            );
            return Err(malformed(what));
        }
        let until = last.filter(|_| !is_all).map_or(hole.end, |last| last.end);
        let _no_search = shared.holes.rewriting.write();
        self.write_anew(hole, until, &headers, entries)
            .map_err(|error| shared.poison.poison(error))?;
        let mut list = shared.holes.list.lock();
        list.retain(|other| !other.is_at(hole));
        if is_all {
            shared.holes.repaired.fetch_add(1, Ordering::Relaxed);
            tracing::info!(path = %hole.path.display(), first = hole.first_index,
                next = hole.next_index, "repaired corruption in the commit log");
            let mark = torn::mark_of(&list, self.flushed_position());
            drop(list);
            if hole.torn {
                let marked = shared.flusher.turn().flush_mark.set(mark);
                marked.map_err(|error| shared.poison.poison(error))?;
            }
            return Ok(None);
        }
        let mut left = hole.clone();
        left.torn = false;
        left.position = until;
        left.first_index = next;
        if let Some(segment) = shared.segment(until) {
            left.path.clone_from(&segment.path);
            left.offset = until - segment.start;
        }
        join(&mut list, left.clone());
        Ok(Some(left))
    }

    /// Truncates the log before a hole, for the case that no member has the entries that are
    /// missing. All entries behind the hole are removed, too.
    ///
    /// # Errors
    /// [`Error::Malformed`] when there is no such hole; as
    /// [`truncate_after`](Self::truncate_after).
    pub fn truncate_hole(&self, hole: &Hole) -> Result<()> {
        let holes = self.holes();
        if !holes.iter().any(|other| other.is_at(hole)) {
            let what = "the corrupt range no longer exists".to_owned();
            return Err(Error::Malformed { what });
        }
        // After the truncation the checkpoint says that everything left was flushed. With such a
        // hole before it, that would be wrong.
        if holes
            .iter()
            .any(|other| other.end <= hole.position && !other.flushed)
        {
            let what = "an earlier corrupt range may never have been flushed".to_owned();
            return Err(Error::Malformed { what });
        }
        self.truncate_after(hole.first_index.checked_sub(1))
    }

    /// What the last entry of a hole has to match.
    fn behind(&self, hole: &Hole) -> Result<Behind> {
        let index = self.shared().index.read();
        if let Some(last) = index.last.filter(|last| last.end == hole.end) {
            return Ok(Behind::Last(last));
        }
        drop(index);
        let next = self.read(hole.next_index, hole.next_index + 1, None)?;
        let header = next.first().and_then(|next| Header::decode(&next.raw).ok());
        header.map(Behind::Next).ok_or_else(|| hole.error())
    }

    /// Writes entries from the beginning of a hole to the position `until`.
    fn write_anew(
        &self,
        hole: &Hole,
        until: u64,
        headers: &[Header],
        raws: &[Bytes],
    ) -> Result<()> {
        let shared = self.shared();
        let size = shared.options.segment_bytes;
        let from = hole.position;
        for start in (from / size * size..until).step_by(size as usize) {
            let Some(segment) = shared.segment(start) else {
                continue;
            };
            let mut at = from.max(start);
            let end = until.min(segment.end());
            // The last entry may end in the middle of a block, the rest of which is still missing.
            let block_end = end.saturating_add(PAGE).min(hole.end).min(segment.end());
            segment.replace_unreadable(at, block_end)?;
            for (header, raw) in headers.iter().zip(raws) {
                if !(at..end).contains(&header.position) {
                    continue;
                }
                segment.write(&[raw], header.position - start)?;
                if header.position == start {
                    segment.set_first_index(Some(header.id.index));
                }
                at = header.end();
            }
            if at < end {
                segment.write_blank(at - start)?;
            }
            segment.sync()?;
            // Anchors count from the segment's first index, which may have changed.
            segment.anchors.lock().clear();
            segment.set_time_ms(None);
            if segment.end() <= shared.flusher.flushed() {
                segment.close_file();
            }
        }
        Ok(())
    }
}

enum Behind {
    Next(Header),
    /// The hole reaches to the end of the log, but its last entry is known from the index.
    Last(EntryLocation),
}

impl Behind {
    fn fits(&self, last: &EntryLocation) -> bool {
        match self {
            Behind::Next(next) => before(next)
                .is_some_and(|before| before.crc == last.crc && before.id.index == last.id.index),
            Behind::Last(known) => known == last,
        }
    }
}
