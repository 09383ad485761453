//! Looking through the whole log for damage, a piece at a time.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::error::Result;

use super::walk::{Step, Walk};
use super::{CommitLog, EntryLocation, Hole};

/// Where a scrub has come to. The default begins at the beginning of the log.
#[derive(Debug, Clone, Default)]
pub struct ScrubCursor {
    position: u64,
    last: Option<EntryLocation>,
    generation: u64,
    /// What was read from the disk and not looked through yet, so that it is not read twice.
    read: Option<(u64, Bytes)>,
}

impl ScrubCursor {
    /// Position up to which the log was looked through in this round.
    pub fn position(&self) -> u64 {
        self.position
    }
}

/// What one call of [`CommitLog::scrub`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrubStep {
    /// Bytes of the log that were looked through.
    pub bytes: u64,
    /// Damage met that was not known before.
    pub holes: Vec<Hole>,
    /// The end of what is flushed was reached, or what comes next was removed from the log; the next
    /// call begins anew.
    pub finished: bool,
}

impl CommitLog {
    /// Reads about `bytes_max` bytes of the log from the disk, not from the page cache, and checks
    /// every entry and the chain. The caller paces the calls; pieces of 1 MiB and more cost least.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) when nothing can be read at all.
    pub fn scrub(&self, cursor: &mut ScrubCursor, bytes_max: u64) -> Result<ScrubStep> {
        let shared = self.shared();
        let known = self.holes();
        if cursor.position == 0 {
            shared.restore_files()?;
        }
        let mut step = match self.scrub_on(cursor, bytes_max) {
            Err(_) if shared.restore_files()? => self.scrub_on(cursor, bytes_max)?,
            step => step?,
        };
        step.holes.retain(|hole| !known.contains(hole));
        Ok(step)
    }

    /// As [`scrub`](Self::scrub), but fails at a file that is short or missing, and returns all
    /// holes.
    fn scrub_on(&self, cursor: &mut ScrubCursor, bytes_max: u64) -> Result<ScrubStep> {
        let shared = self.shared();
        let generation = shared.holes.generation.load(Ordering::Acquire);
        let until = self.flushed_position();
        let (segments, base) = shared.segments_and_base();
        if (1..base.position).contains(&cursor.position) {
            // Retention was faster. Beginning anew in the same pass, the scrub would never end it.
            *cursor = ScrubCursor::default();
            return Ok(ScrubStep {
                bytes: 0,
                holes: Vec::new(),
                finished: true,
            });
        }
        let chunk = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let is_in = (base.position..=until).contains(&cursor.position);
        let mut walk = if is_in && cursor.position > base.position {
            if generation == cursor.generation {
                Walk::new(segments, cursor.position, cursor.last, until)?
            } else {
                // The log was truncated since the last call, and entries before the cursor may have
                // been replaced: go back to the start of the segment.
                let size = shared.options.segment_bytes;
                let nth = ((cursor.position - base.position) / size) as usize;
                Walk::at_segment(segments, nth, base.mark(), until)?
            }
        } else {
            Walk::new(segments, base.position, base.mark(), until)?
        };
        walk.cold(chunk);
        if let Some(read) = cursor.read.take()
            && is_in
            && generation == cursor.generation
        {
            walk.reader().reuse(read);
        }
        walk.know(self.holes());
        let began = walk.position();
        let mut finished = false;
        let mut examined = None;
        while walk.position() - began < bytes_max {
            let (at, is_end) = match walk.step()? {
                Step::Entry(_) => continue,
                Step::Gap(gap) => (gap.position, false),
                Step::End(_) => (walk.position(), true),
            };
            // `examine` notes all damage of a segment, so it is called once for each. There is no
            // segment if the log was truncated there meanwhile.
            if at < until
                && let Some(segment) = shared.segment(at)
                && examined.replace(segment.start) != Some(segment.start)
            {
                shared.examine(&segment)?;
            }
            if is_end {
                finished = true;
                break;
            }
        }
        let bytes = walk.position() - began;
        *cursor = ScrubCursor::default();
        if !finished {
            cursor.position = walk.position();
            cursor.last = walk.last();
            cursor.generation = generation;
            // Bytes from `until` on were not flushed and may change before the next call: they are
            // not kept.
            cursor.read = Some(walk.reader().last_read(until));
        }
        Ok(ScrubStep {
            bytes,
            holes: self.holes(),
            finished,
        })
    }
}
