//! Recovery: finds what is in the log when it is opened, whatever stopped the last process, by a
//! walk over the entries from the checkpoint on.
//!
//! The log ends before the first bytes that do not continue it. But if a later entry of this log
//! stands behind them, they are a hole. Before the checkpoint, only the first entry of each segment
//! is read; other damage there is found by readers and by the scrub. The
//! [flush mark](super::flush_mark) tells whether the log may have been longer.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::Disk;
use crate::error::{Error, Result};

use super::base::{self, BaseFile, LogBase};
use super::checkpoint::{self, Checkpoint};
use super::flush_mark::FlushMark;
use super::holes::{Hole, hole_of, join};
use super::index::Index;
use super::reader::Reader;
use super::segment::{self, Segment, file_name};
use super::torn;
use super::walk::{End, Gap, Step, Walk};
use super::{EntryLocation, FlushMode, LogOptions};

/// Most segment files that may be missing between others. If more are, the log is refused: a stray
/// file is more likely than damage.
const MISSING_MAX: u64 = 1024;
/// Most bytes written again at a start: more than lies between two checkpoints.
const REWRITE_MAX: u64 = 128 * 1024 * 1024;
/// Bytes that are read at once in a search for data after the log.
const SCAN_BYTES: usize = 256 * 1024;

pub(crate) struct Recovered {
    pub(crate) segments: VecDeque<Arc<Segment>>,
    pub(crate) index: Index,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) base: BaseFile,
    pub(crate) holes: Vec<Hole>,
}

pub(crate) fn recover(disk: &Arc<dyn Disk>, options: &LogOptions) -> Result<Recovered> {
    let dir = &options.dir;
    disk.create_dir_all(dir).map_err(Error::io("create", dir))?;
    let (mut checkpoint, slot) = Checkpoint::open(&**disk, dir, options.segment_bytes)?;
    if let Some(slot) = slot
        && slot.segment_bytes != options.segment_bytes
    {
        return Err(Error::Identity {
            path: dir.join(checkpoint::NAME),
            key: "mappedFileSizeCommitLog",
            stored: slot.segment_bytes.to_string(),
            wanted: options.segment_bytes.to_string(),
        });
    }
    let size = options.segment_bytes;
    let (mut base_file, base) = BaseFile::open(&**disk, dir, size)?;
    let mut starts = segment_starts(&**disk, dir, size)?;
    if starts.first().is_some_and(|first| *first < base.position) {
        // The last process may have failed to flush the `base` file. Then this base is in the page
        // cache only, and has to be saved before the segments below it are removed.
        base_file.save(&base)?;
        remove_leftovers(&**disk, dir, &mut starts, &base)?;
    }
    // A checkpoint below the base is an old one, left in one slot while the newer one in the other
    // slot is damaged.
    let known = slot.and_then(|slot| slot.mark);
    let known = known.filter(|known| known.position >= base.position);
    let flushed = known.map_or(base.position, |known| known.end);
    if base_file.was_new() && starts.first().is_some_and(|first| *first > 0) {
        return Err(Error::Corrupt {
            path: dir.join(file_name(0)),
            offset: 0,
            what: "file is missing, and no base file records its deletion; to have this member \
                seeded from another member, remove the store"
                .to_owned(),
        });
    }
    if starts.is_empty() && known.is_none() && slot.is_some() {
        return Err(Error::Corrupt {
            path: dir.join(file_name(base.position)),
            offset: 0,
            what: "file is missing, and with it the whole log; to have this member seeded from \
                another member, remove the store"
                .to_owned(),
        });
    }
    let boot_id = disk.boot_id();
    let is_exact = checkpoint.flush_mark.is_exact(&boot_id);
    // The first flush in a segment saves a checkpoint. So with `SYNC_FLUSH`, a segment after the
    // checkpoint has no acknowledged entry, and a crash may have interrupted its creation.
    let flushed_first = checkpoint.flush_mark.flushed_first();
    let is_unused = |start| flushed_first && start > 0 && start >= flushed;
    let used = starts.iter().copied().filter(|start| !is_unused(*start));
    if !is_exact && let Some(path) = short_segment(&**disk, options, used, flushed)? {
        let what = format!("{} is truncated", path.display());
        record_loss(&mut checkpoint.flush_mark, &what)?;
    }
    let (mut segments, suspects) = open_segments(disk, options, &starts, &base, flushed)?;
    let mut finding = RecoveryScan {
        segments: segments.iter().cloned().collect(),
        base,
        index: Index::new(base),
        holes: Vec::new(),
    };
    if let Some(known) = known {
        finding.begin(known, suspects)?;
    }
    let ended = finding.walk(known)?;
    let flush_mark = &mut checkpoint.flush_mark;
    let mut holes = std::mem::take(&mut finding.holes);
    for hole in &mut holes {
        let is_recent = !hole.flushed && hole.position >= flush_mark.end();
        hole.torn = is_recent && finding.is_torn(hole.position, is_unused)?;
    }
    let index = &finding.index;
    let last = index.last;
    let end = index.end();
    // Number of the segment that holds the last entry.
    let tail = last.map_or(0, |last| (last.position - base.position) / size) as usize;
    let first_walked = (known.map_or(0, |known| known.position - base.position) / size) as usize;
    if let Some(what) = ended.what {
        tracing::info!(last = ?last.map(|l| l.id), position = end, what,
            "ignoring invalid bytes after the end of the commit log");
    }
    if end < flush_mark.end() {
        let what = format!(
            "it was flushed up to {}, and ends at {end}",
            flush_mark.end()
        );
        record_loss(flush_mark, &what)?;
    } else if !is_exact && has_data_after(&segments, end)? {
        flush_mark.torn = finding.is_torn(ended.position, is_unused)?;
        if !flush_mark.torn {
            let what = format!("the bytes after position {end} are corrupt");
            record_loss(flush_mark, &what)?;
        }
    }

    // From here on, what was found is made durable, with only zeros behind it. If a failed fsync
    // ended the last process, the page cache may have bytes that reach the disk only if they are
    // written again.
    let rewrite = end
        .saturating_sub(REWRITE_MAX)
        .max(flushed)
        .max(base.position);
    for segment in segments.iter().take(tail + 1).skip(first_walked) {
        segment.rewrite(rewrite.max(segment.start), end.min(segment.end()))?;
    }
    for segment in segments.iter().take(tail + 1).skip(first_walked) {
        segment.sync()?;
    }
    let active = segments
        .get(tail)
        .expect("the walk stays in the segments")
        .clone();
    active.clean_after(end - active.start)?;
    let stale: Vec<_> = segments.drain(tail + 1..).collect();
    for segment in stale.iter().rev() {
        disk.remove(&segment.path)
            .map_err(Error::io("remove", &segment.path))?;
    }
    disk.sync_dir(dir).map_err(Error::io("flush", dir))?;
    let flushes_first = options.flush == FlushMode::Sync;
    let exact_in = flushes_first.then_some(&*boot_id);
    flush_mark.begin(torn::mark_of(&holes, end), exact_in)?;
    // A checkpoint would say that all before it was flushed. So none is saved while there is a hole
    // that may never have been: every start finds it and knows that, until it is repaired or
    // truncated.
    if holes.iter().all(|hole| hole.flushed) {
        checkpoint.save_synced(last)?;
    }
    for segment in segments.iter().rev().skip(1) {
        segment.close_file();
    }
    Ok(Recovered {
        segments,
        index: finding.index,
        checkpoint,
        base: base_file,
        holes,
    })
}

fn record_loss(flush_mark: &mut FlushMark, what: &str) -> Result<()> {
    tracing::warn!("the commit log may have lost acknowledged entries: {what}");
    flush_mark.record_loss()
}

/// A segment file that is short and reaches beyond the checkpoint, where that leaves no hole.
fn short_segment(
    disk: &dyn Disk,
    options: &LogOptions,
    starts: impl Iterator<Item = u64>,
    checkpoint: u64,
) -> Result<Option<PathBuf>> {
    let size = options.segment_bytes;
    for start in starts.filter(|start| start + size > checkpoint) {
        let path = options.dir.join(file_name(start));
        let file = disk.open(&path, crate::disk::Open::Existing);
        let found = file.and_then(|file| file.size());
        if found.map_err(Error::io("read", &path))? < size {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Whether anything but zeros follows a position.
fn has_data_after(segments: &VecDeque<Arc<Segment>>, position: u64) -> Result<bool> {
    let mut buffer = vec![0; SCAN_BYTES];
    for segment in segments.iter().filter(|segment| segment.end() > position) {
        let (file, io) = (segment.file()?, || Error::io("read", &segment.path));
        let mut at = position.saturating_sub(segment.start);
        while let Some(data) = file.data_after(at).map_err(io())? {
            at = at.max(data.start);
            let chunk = &mut buffer[..(data.end - at).min(SCAN_BYTES as u64) as usize];
            file.read_at(chunk, at).map_err(io())?;
            if chunk.iter().any(|byte| *byte != 0) {
                return Ok(true);
            }
            at += chunk.len() as u64;
        }
    }
    Ok(false)
}

/// Removes segments below the base, which are left when a purge was interrupted.
fn remove_leftovers(
    disk: &dyn Disk,
    dir: &Path,
    starts: &mut Vec<u64>,
    base: &LogBase,
) -> Result<()> {
    let kept = starts.partition_point(|start| *start < base.position);
    for start in starts.drain(..kept) {
        let path = dir.join(file_name(start));
        disk.remove(&path).map_err(Error::io("remove", &path))?;
    }
    disk.sync_dir(dir).map_err(Error::io("flush", dir))
}

/// Start positions of the segment files in a folder, ascending.
pub(crate) fn segment_starts(disk: &dyn Disk, dir: &Path, size: u64) -> Result<Vec<u64>> {
    let mut starts = Vec::new();
    for name in disk.list(dir).map_err(Error::io("list", dir))? {
        let digits = segment::is_file_name(&name);
        match name.parse::<u64>() {
            Ok(start) if digits && start % size == 0 => starts.push(start),
            Ok(_) if digits => {
                return Err(Error::Corrupt {
                    path: dir.join(&name),
                    offset: 0,
                    what: format!("file name is not a multiple of the segment size {size}"),
                });
            }
            _ if name == checkpoint::NAME || name == base::NAME => {}
            _ => tracing::debug!(name, "ignoring a file that is not a commit log segment"),
        }
    }
    starts.sort_unstable();
    Ok(starts)
}

/// Opens the segments from the base to the last file, and creates those that are missing between.
/// Also returns the numbers of those whose file was missing or short. The last file may be short if
/// nothing in it was flushed.
fn open_segments(
    disk: &Arc<dyn Disk>,
    options: &LogOptions,
    starts: &[u64],
    base: &LogBase,
    flushed: u64,
) -> Result<(VecDeque<Arc<Segment>>, Vec<usize>)> {
    let (dir, size) = (&options.dir, options.segment_bytes);
    let last = starts.last().map_or(base.position, |last| last + size);
    let end = last.max(flushed.next_multiple_of(size));
    let missing = (end - base.position) / size - starts.len() as u64;
    if missing > MISSING_MAX {
        return Err(Error::Corrupt {
            path: dir.clone(),
            offset: 0,
            what: format!(
                "{missing} of the files {} to {} are missing; to have this member seeded from \
                 another member, remove the store",
                file_name(base.position),
                file_name(end - size)
            ),
        });
    }
    let mut segments = VecDeque::new();
    let mut lacking = Vec::new();
    for start in (base.position..end).step_by(size as usize) {
        let path = dir.join(file_name(start));
        let found = match starts.binary_search(&start) {
            Ok(_) => {
                let file = disk
                    .open(&path, crate::disk::Open::Existing)
                    .map_err(Error::io("open", &path))?;
                file.size().map_err(Error::io("read", &path))?
            }
            Err(_) => 0,
        };
        let segment = Segment::open(disk, dir, start, size)?;
        if found < size && (start < flushed || start + size < end) {
            tracing::error!(path = %path.display(), found, size,
                "a commit log segment is missing or truncated");
            segment.sync()?;
            lacking.push(segments.len());
        }
        segments.push_back(Arc::new(segment));
    }
    if segments.is_empty() {
        let first = Segment::create(disk, dir, base.position, size)?;
        segments.push_back(Arc::new(first));
    }
    Ok((segments, lacking))
}

/// What the walks of a recovery find.
struct RecoveryScan {
    segments: Vec<Arc<Segment>>,
    base: LogBase,
    index: Index,
    holes: Vec<Hole>,
}

impl RecoveryScan {
    /// Checks the segments up to the checkpointed entry `known` by their first entry only. A
    /// segment is walked if that entry is wrong, or if it is one of `suspects`, whose file was
    /// missing or short.
    fn begin(&mut self, known: EntryLocation, mut suspects: Vec<usize>) -> Result<()> {
        let size = self.segments.first().map_or(1, |first| first.size);
        let active = ((known.position - self.base.position) / size) as usize;
        let mut next = self.base.next_index;
        suspects.retain(|nth| *nth <= active);
        for (nth, segment) in self.segments.iter().enumerate().take(active + 1) {
            let mut reader = Reader::new(segment.clone())?;
            reader.set_chunk_bytes(0);
            match reader.entry(segment.start) {
                Ok(header)
                    if header.id.index >= next
                        && header.id.index <= known.id.index
                        && (nth > 0 || header.id.index == next) =>
                {
                    next = header.id.index + 1;
                    segment.set_first_index(Some(header.id.index));
                }
                _ => suspects.push(nth),
            }
        }
        suspects.sort_unstable();
        let mut walked = self.base.position;
        for nth in suspects {
            let Some(segment) = self.segments.get(nth).cloned() else {
                continue;
            };
            let stop = segment.end().min(known.position);
            if stop <= walked.max(segment.start) {
                continue;
            }
            let segments = self.segments.clone();
            let mut walk = Walk::at_segment(
                segments,
                nth.saturating_sub(1),
                self.base.mark(),
                known.position,
            )?;
            while walk.position() < stop {
                let gap = match walk.step()? {
                    Step::Entry(header) => {
                        self.begins(header.position, header.id.index);
                        continue;
                    }
                    Step::Gap(gap) => gap,
                    Step::End(_) if walk.position() >= known.position => break,
                    Step::End(at) => {
                        let first = walk.last().map_or(0, |last| last.id.index + 1);
                        if first == known.id.index {
                            // No entry is missing before the checkpointed one: at most a blank end
                            // is damaged.
                            break;
                        }
                        at.gap(first, known.position, known.id.index)
                    }
                };
                let ends = gap.end >= known.position;
                self.gap(gap, true)?;
                if ends {
                    break;
                }
            }
            walked = walk.position();
        }
        Ok(())
    }

    /// Walks from the checkpointed entry, or from the base, to the end.
    fn walk(&mut self, known: Option<EntryLocation>) -> Result<End> {
        let (from, before) = match known {
            Some(known) => (known.end, Some(known)),
            None => (self.base.position, self.base.mark()),
        };
        if let Some(known) = known {
            self.known(known)?;
        }
        let mut walk = Walk::new(self.segments.clone(), from, before, u64::MAX)?;
        loop {
            match walk.step()? {
                Step::Entry(header) => {
                    self.begins(header.position, header.id.index);
                    if let Some(segment) = self.segment(header.position)
                        && let Some(first) = segment.first_index()
                    {
                        let offset = header.position - segment.start;
                        segment.anchors.lock().push(header.id.index - first, offset);
                    }
                    self.index.push(EntryLocation::of(&header));
                }
                Step::Gap(gap) => self.gap(gap, false)?,
                Step::End(end) => return Ok(end),
            }
        }
    }

    /// Whether an interrupted write explains why the log does not continue at `position`.
    fn is_torn(&self, position: u64, is_unused: impl Fn(u64) -> bool) -> Result<bool> {
        match self.segment(position) {
            None => Ok(false),
            Some(segment) if torn::is_closed_at(segment, position)? => Ok(is_unused(segment.end())),
            Some(segment) => torn::is_torn(segment, position),
        }
    }

    /// Adds the checkpointed entry to the index. If it is damaged it is a hole, not the end of the
    /// log, as it was flushed.
    fn known(&mut self, known: EntryLocation) -> Result<()> {
        let Some(segment) = self.segment(known.position).cloned() else {
            return Ok(());
        };
        let what = match Reader::new(segment.clone())?.entry(known.position) {
            Ok(header) if header.id == known.id && header.crc == known.crc => None,
            Ok(header) => Some(format!(
                "found entry {} where entry {} was flushed",
                header.id, known.id
            )),
            Err(what) => Some(format!(
                "entry {} was flushed, but cannot be read: {what}",
                known.id
            )),
        };
        if let Some(what) = what {
            let gap = Gap {
                position: known.position,
                end: known.end,
                first_index: known.id.index,
                next_index: known.id.index + 1,
                what,
            };
            self.gap(gap, true)?;
        } else if let Some(first) = segment.first_index() {
            let offset = known.position - segment.start;
            segment.anchors.lock().push(known.id.index - first, offset);
        }
        self.index.push(known);
        Ok(())
    }

    fn segment(&self, position: u64) -> Option<&Arc<Segment>> {
        let size = self.segments.first()?.size;
        let nth = position.checked_sub(self.base.position)? / size;
        self.segments.get(usize::try_from(nth).ok()?)
    }

    fn begins(&self, position: u64, index: u64) {
        if let Some(segment) = self.segment(position)
            && position == segment.start
        {
            segment.set_first_index(Some(index));
        }
    }

    fn gap(&mut self, gap: Gap, flushed: bool) -> Result<()> {
        let Some(segment) = self.segment(gap.position).cloned() else {
            return Ok(());
        };
        for inside in &self.segments {
            if inside.start == gap.position {
                inside.set_first_index(Some(gap.first_index));
            } else if (gap.position..gap.end).contains(&inside.start) {
                inside.set_first_index(Some(gap.next_index));
            }
        }
        let hole = hole_of(&segment, gap, flushed);
        if hole.is_blank() {
            return segment.write_blank(hole.offset);
        }
        tracing::error!(path = %hole.path.display(), offset = hole.offset, first = hole.first_index,
            next = hole.next_index, what = hole.what, "commit log is corrupt");
        join(&mut self.holes, hole);
        Ok(())
    }
}
