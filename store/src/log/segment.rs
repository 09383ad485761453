//! One segment file: written by `pwrite`, read through one shared map of its whole size.
//!
//! Everything after the last entry is zeros, always: the file starts as zeros, a truncation and
//! recovery write zeros over what they cut off. `ready` says up to where the file has room on the
//! disk, written or not; beyond it the file is sparse.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, Open};
use crate::entry::{FILL, HEADER, Header, filler, time_of, u32_at};
use crate::error::{Error, Result};

use super::index::Anchors;
use super::shortened::SizeWatch;
use super::syncs::Syncs;

/// Value of `first_index` while no entry begins in the segment.
const NO_INDEX: u64 = u64::MAX;

/// Value of `time_ms` while it is not known.
const NO_TIME: i64 = i64::MIN;

/// Unit, in bytes, in which a segment remembers what was verified.
const WINDOW: u64 = 64 * 1024;

/// Most `verified_to` that a segment remembers: one for each sequential reader.
const EDGES: usize = 32;

/// Most bytes read at once to rewrite or to clear a range.
const ZEROS: usize = 1 << 20;

/// A process is killed before or after a write within a page of this many bytes, not during it.
pub(crate) const PAGE: u64 = 4096;

/// Most zeros in one write. Linux caches each write as one folio, all of which it walks for every
/// later append and flush.
pub(crate) const PIECE_MAX: u64 = 64 * 1024;

pub(crate) struct Segment {
    /// Global position of the first byte.
    pub(crate) start: u64,
    /// Bytes of the file.
    pub(crate) size: u64,
    pub(crate) path: PathBuf,
    map: Bytes,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) watch: SizeWatch,
    /// Closed once the segment is full and flushed. [`file`](Self::file) opens it again.
    file: Mutex<File>,
    /// See [`file_for_records`](Self::file_for_records).
    records_file: Mutex<Option<Arc<dyn DiskFile>>>,
    pub(super) syncs: Syncs,
    first_index: AtomicU64,
    /// See [`time_ms`](Self::time_ms).
    time_ms: AtomicI64,
    /// A position, and the latest time of the entries before it. Truncated entries still count.
    pub(super) newest: Mutex<(u64, i64)>,
    /// Offset up to which there is room or an entry was written. Locked while zeros are written
    /// ahead, so that they never overwrite an entry.
    prepared_to: Mutex<u64>,
    /// Copy of `prepared_to` that is read without its lock.
    ready: AtomicU64,
    /// One bit for each [`WINDOW`]: all entries that lie in it were read and found right.
    verified: Vec<AtomicU64>,
    /// Positions up to which the segment was verified for sequential readers, newest last. An entry
    /// begins at each of them, and everything before it in its window is verified.
    verified_to: Mutex<VecDeque<u64>>,
    pub(crate) anchors: Mutex<Anchors>,
    /// Tick of the last use of `anchors`.
    pub(crate) used: AtomicU64,
}

/// How the helper thread prepares the log ahead of the tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ahead {
    /// Zeros are written. An append there changes no metadata, which saves a third to half of the
    /// time of a flush, but everything is written twice.
    Zeros,
    /// Blocks are allocated but not written, so everything is written once. But a flush also has to
    /// write the metadata that says which blocks now hold data.
    Room,
}

enum File {
    Open(Arc<dyn DiskFile>),
    Closed,
    /// Never opened again, as a new file may have the name by now.
    Removed,
}

/// File name of the segment starting at a position: 20 decimal digits.
pub(crate) fn file_name(start: u64) -> String {
    format!("{start:020}")
}

/// Whether a file is named like a segment.
pub(crate) fn is_file_name(name: &str) -> bool {
    name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit())
}

/// What stands at a position of a segment.
pub(crate) enum At {
    /// An entry's header.
    Entry(Header),
    /// The segment ends here; the next entry, if any, is at the start of the next segment.
    End,
    /// Not an entry: what is wrong.
    Bad(String),
}

/// Reads what stands at `position` of a segment that has `room` bytes left there; `bytes` are
/// those bytes, or the first 48 of them.
pub(crate) fn at(bytes: &[u8], position: u64, room: u64) -> At {
    if room < 8 {
        return At::End;
    }
    if u32_at(bytes, 0) == Some(FILL) {
        let left = u32_at(bytes, 4).unwrap_or_default();
        if u64::from(left) == room {
            return At::End;
        }
        return At::Bad(format!(
            "the end marker declares {left} bytes of padding, but {room} are left"
        ));
    }
    match Header::decode(bytes) {
        Err(what) => At::Bad(what),
        Ok(header) if header.position != position => At::Bad(format!(
            "entry declares position {}, but is at {position}",
            header.position
        )),
        Ok(header) if u64::from(header.size) > room => At::Bad(format!(
            "entry of {} bytes exceeds the {room} bytes left in the segment",
            header.size
        )),
        Ok(header) => At::Entry(header),
    }
}

impl Segment {
    /// Creates the file with full size and durable name.
    pub(crate) fn create(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        start: u64,
        size: u64,
    ) -> Result<Segment> {
        let path = dir.join(file_name(start));
        if disk.open(&path, Open::Existing).is_ok() {
            // The file is left over from an earlier use of the name, and its bytes must not be
            // reused.
            disk.remove(&path).map_err(Error::io("remove", &path))?;
        }
        let segment = Self::open(disk, dir, start, size)?;
        segment.set_ready(0);
        segment.sync()?;
        disk.sync_dir(dir).map_err(Error::io("flush", dir))?;
        Ok(segment)
    }

    /// Opens a file and maps it, after growing it to its full size.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path, start: u64, size: u64) -> Result<Segment> {
        let path = dir.join(file_name(start));
        let file = disk
            .open(&path, Open::Create)
            .map_err(Error::io("open", &path))?;
        let found = file.size().map_err(Error::io("read", &path))?;
        if found > size {
            return Err(Error::Corrupt {
                path,
                offset: size,
                what: format!(
                    "file has {found} bytes, a segment has {size}; truncate it to that size"
                ),
            });
        }
        if found < size {
            file.set_size(size).map_err(Error::io("extend", &path))?;
        }
        let map = file.map(size).map_err(Error::io("map", &path))?;
        Ok(Segment {
            start,
            size,
            path,
            map,
            disk: disk.clone(),
            watch: SizeWatch::new(),
            file: Mutex::new(File::Open(file)),
            records_file: Mutex::new(None),
            syncs: Syncs::default(),
            first_index: AtomicU64::new(NO_INDEX),
            time_ms: AtomicI64::new(NO_TIME),
            newest: Mutex::new((start, NO_TIME)),
            // A file of unknown content counts as prepared to its end; `create` and recovery set
            // the real offset.
            prepared_to: Mutex::new(size),
            ready: AtomicU64::new(size),
            verified: (0..size.div_ceil(WINDOW * 64))
                .map(|_| AtomicU64::new(0))
                .collect(),
            verified_to: Mutex::default(),
            anchors: Mutex::new(Anchors::default()),
            used: AtomicU64::new(0),
        })
    }

    /// Global position after the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.size
    }

    /// Index of the entry at offset 0.
    pub(crate) fn first_index(&self) -> Option<u64> {
        match self.first_index.load(Ordering::Acquire) {
            NO_INDEX => None,
            index => Some(index),
        }
    }

    pub(crate) fn set_first_index(&self, index: Option<u64>) {
        self.first_index
            .store(index.unwrap_or(NO_INDEX), Ordering::Release);
    }

    /// Store time of the first entry that has one, in milliseconds since 1970. `None` until
    /// `Shared::time_of` has looked it up.
    pub(crate) fn time_ms(&self) -> Option<i64> {
        Some(self.time_ms.load(Ordering::Relaxed)).filter(|time| *time != NO_TIME)
    }

    pub(crate) fn set_time_ms(&self, time: Option<i64>) {
        self.time_ms
            .store(time.unwrap_or(NO_TIME), Ordering::Relaxed);
    }

    /// Includes an entry in [`newest`](Self::newest), if all entries before it are.
    pub(super) fn note_time(&self, header: &Header, body: &[u8]) {
        let mut newest = self.newest.lock();
        if header.position <= newest.0 {
            let parts = body.split_at_checked(header.command_len as usize);
            let time = parts.and_then(|(command, records)| time_of(header.kind, command, records));
            *newest = (header.end(), newest.1.max(time.unwrap_or(NO_TIME)));
        }
    }

    pub(crate) fn file(&self) -> Result<Arc<dyn DiskFile>> {
        let mut file = self.file.lock();
        let opened = self.opened(&file)?;
        *file = File::Open(opened.clone());
        Ok(opened)
    }

    /// The file for a reader. If it is closed, it is open only until the reader drops it.
    pub(crate) fn file_to_read(&self) -> Result<Arc<dyn DiskFile>> {
        self.opened(&self.file.lock())
    }

    /// The file for reads of single records, without readahead. It stays open until
    /// [`forget_all_verified`](Self::forget_all_verified), so only segments in use take a descriptor.
    pub(crate) fn file_for_records(&self) -> Result<Arc<dyn DiskFile>> {
        if let Some(file) = &*self.records_file.lock() {
            return Ok(file.clone());
        }
        let state = self.file.lock();
        let file = match &*state {
            File::Open(_) => self.opened(&File::Closed),
            other => self.opened(other),
        }?;
        file.disable_readahead();
        *self.records_file.lock() = Some(file.clone());
        Ok(file)
    }

    fn opened(&self, file: &File) -> Result<Arc<dyn DiskFile>> {
        match file {
            File::Open(file) => Ok(file.clone()),
            File::Closed => self.disk.open(&self.path, Open::Existing),
            File::Removed => Err(ErrorKind::NotFound.into()),
        }
        .map_err(Error::io("open", &self.path))
    }

    /// Closes the descriptor of a segment that is full and flushed.
    pub(crate) fn close_file(&self) {
        let mut file = self.file.lock();
        if let File::Open(_) = &*file {
            *file = File::Closed;
        }
        self.syncs.close();
    }

    /// Removes the file. A reader that still holds the segment can go on reading the map, but can
    /// open neither the file nor a new one of the same name.
    pub(crate) fn remove(&self) -> Result<()> {
        self.set_removed();
        match self.disk.remove(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(Error::io("remove", &self.path)),
        }
    }

    pub(super) fn set_removed(&self) {
        *self.file.lock() = File::Removed;
        self.syncs.close();
        *self.records_file.lock() = None;
    }

    pub(super) fn is_removed(&self) -> bool {
        matches!(*self.file.lock(), File::Removed)
    }

    /// The only way entries reach the file. Waits while zeros are written ahead at the same place.
    pub(crate) fn write(&self, buffers: &[&[u8]], offset: u64) -> Result<()> {
        let end = offset + buffers.iter().map(|b| b.len() as u64).sum::<u64>();
        if end > self.ready.load(Ordering::Acquire) {
            let mut prepared_to = self.prepared_to.lock();
            if end > *prepared_to {
                *prepared_to = end;
                self.ready.store(end, Ordering::Release);
            }
        }
        self.file()?
            .write_at(buffers, offset)
            .map_err(Error::io("write", &self.path))
    }

    /// Flushes the file. Once a flush has failed, all later ones fail.
    pub(crate) fn sync(&self) -> Result<()> {
        self.syncs
            .sync(self.file()?)
            .map_err(Error::io("flush", &self.path))
    }

    pub(crate) fn ready(&self) -> u64 {
        self.ready.load(Ordering::Acquire)
    }

    pub(crate) fn set_ready(&self, offset: u64) {
        let mut prepared_to = self.prepared_to.lock();
        *prepared_to = offset;
        self.ready.store(offset, Ordering::Release);
    }

    /// Takes room on the disk for at most `step` bytes behind the frontier, but not beyond the
    /// offset `goal`. Returns false when the frontier had already reached it. Zeros are written in
    /// pieces of at most `piece` bytes.
    pub(crate) fn prepare(&self, goal: u64, step: u64, ahead: Ahead, piece: u64) -> Result<bool> {
        let mut prepared_to = self.prepared_to.lock();
        let end = goal.min(prepared_to.saturating_add(step)).min(self.size);
        if *prepared_to >= end {
            return Ok(false);
        }
        let file = self.file()?;
        let taken = match ahead {
            Ahead::Room => file.allocate(*prepared_to, end - *prepared_to),
            Ahead::Zeros => Err(ErrorKind::Unsupported.into()),
        };
        match taken {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                zero(&*file, *prepared_to, end, piece).map_err(Error::io("write", &self.path))?;
            }
            taken => taken.map_err(Error::io("allocate space for", &self.path))?,
        }
        *prepared_to = end;
        self.ready.store(end, Ordering::Release);
        Ok(true)
    }

    /// Writes zeros over `from..to`, which no reader may look at any more. Begins at the end: if the
    /// process is killed, no entry is left behind zeros, which would make them a hole.
    pub(crate) fn zero(&self, from: u64, to: u64) -> Result<()> {
        let file = self.file()?;
        let mut end = to;
        while end > from {
            let at = ((end - 1) / PAGE * PAGE).max(from);
            zero(&*file, at, end, PAGE).map_err(Error::io("write", &self.path))?;
            end = at;
        }
        Ok(())
    }

    /// Reads the bytes between two global positions and writes them again, so that the next flush
    /// brings them to the disk. Blocks that the device cannot read stay as they are: they are in a
    /// hole.
    pub(crate) fn rewrite(&self, from: u64, to: u64) -> Result<()> {
        self.read_pieces(from - self.start, to - self.start, |offset, piece| {
            piece.map_or(Ok(()), |bytes| self.write(&[bytes], offset))
        })
    }

    /// Writes zeros over those blocks between two global positions that the device cannot read. A
    /// device can read a block again once it is written as a whole. Until then an entry that covers
    /// only a part of the block cannot be written, as the kernel has to read the rest.
    pub(crate) fn replace_unreadable(&self, from: u64, to: u64) -> Result<()> {
        let first = (from - self.start).next_multiple_of(PAGE);
        let end = (to - self.start) / PAGE * PAGE;
        self.read_pieces(first, end, |offset, piece| match piece {
            Some(_) => Ok(()),
            None => self.zero(offset, offset + PAGE),
        })
    }

    /// Reads what is between two offsets, and hands it on piece by piece: `None` is a block, or the
    /// part of one, that the device cannot read.
    fn read_pieces(
        &self,
        from: u64,
        to: u64,
        mut take: impl FnMut(u64, Option<&[u8]>) -> Result<()>,
    ) -> Result<()> {
        let file = self.file()?;
        let mut buffer = Vec::new();
        let mut at = from;
        // Up to this offset, blocks are read one by one to find those that cannot be read.
        let mut singly_to = from;
        while at < to {
            let most = if at < singly_to {
                PAGE - at % PAGE
            } else {
                ZEROS as u64
            };
            let size = (to - at).min(most);
            buffer.resize(size as usize, 0);
            match file.read_at(&mut buffer, at) {
                Ok(()) => take(at, Some(&buffer))?,
                Err(error) if error.raw_os_error() != Some(libc::EIO) => {
                    return Err(Error::io("read", &self.path)(error));
                }
                Err(_) if at >= singly_to => {
                    singly_to = at + size;
                    continue;
                }
                Err(_) => take(at, None)?,
            }
            at += size;
        }
        Ok(())
    }

    /// Makes sure that only zeros follow `offset`, durably. Returns true when there was something
    /// else. Call it right after a flush of the segment.
    ///
    /// Zeros whose flush failed are in the page cache only, in pages that count as clean: after a
    /// power cut the bytes that they replaced would be back. So the bytes are read from the disk
    /// here, not from the page cache.
    pub(crate) fn clean_after(&self, offset: u64) -> Result<bool> {
        let file = self.file()?;
        // The page cache keeps pages that are mapped, and pages that the range covers only in part.
        self.forget(self.size);
        let from = offset / WINDOW * WINDOW;
        file.drop_cache(from, self.size.saturating_sub(from));
        let io = || Error::io("read", &self.path);
        let mut dirty = false;
        let mut at = offset;
        let mut ready = offset;
        let mut buffer = Vec::new();
        while let Some(range) = file.data_after(at).map_err(io())? {
            let mut from = range.start.max(at);
            if from <= ready {
                ready = range.end;
            }
            while from < range.end {
                let size = (range.end - from).min(ZEROS as u64) as usize;
                buffer.resize(size, 0);
                file.read_at(&mut buffer, from).map_err(io())?;
                if buffer.iter().any(|byte| *byte != 0) {
                    dirty = true;
                    self.zero(from, from + size as u64)?;
                }
                from += size as u64;
            }
            at = range.end;
        }
        self.set_ready(ready);
        if dirty {
            self.sync()?;
        }
        Ok(dirty)
    }

    /// Writes the blank end, from an offset on, durably.
    pub(crate) fn write_blank(&self, offset: u64) -> Result<()> {
        let left = self.size.saturating_sub(offset);
        self.zero(offset, self.size)?;
        if left >= 8 {
            let blank = filler(u32::try_from(left).unwrap_or_default());
            self.write(&[&blank], offset)?;
        }
        self.sync()
    }

    /// The window around a global position, in global positions.
    pub(crate) fn window(&self, position: u64) -> std::ops::Range<u64> {
        let offset = position.saturating_sub(self.start) / WINDOW * WINDOW;
        self.start + offset..self.start + (offset + WINDOW).min(self.size)
    }

    fn window_bit(&self, position: u64) -> Option<(&AtomicU64, u64)> {
        let nth = position.checked_sub(self.start)? / WINDOW;
        let word = self.verified.get(usize::try_from(nth / 64).ok()?)?;
        Some((word, 1 << (nth % 64)))
    }

    /// Whether the window around a global position was verified, not long ago.
    pub(crate) fn is_verified(&self, position: u64) -> bool {
        self.window_bit(position)
            .is_some_and(|(word, bit)| word.load(Ordering::Acquire) & bit != 0)
    }

    pub(crate) fn set_verified_window(&self, position: u64) {
        if let Some((word, bit)) = self.window_bit(position) {
            word.fetch_or(bit, Ordering::AcqRel);
        }
    }

    /// Notes that all entries from the start of the window around `position` to `edge` are
    /// verified. The next entry begins at `edge`.
    pub(crate) fn set_verified_to(&self, position: u64, edge: u64) {
        self.set_verified_window(position);
        let next = self.window(position).end;
        for start in (next..edge).step_by(WINDOW as usize) {
            if start + WINDOW <= edge {
                self.set_verified_window(start);
            }
        }
        if edge >= self.end() {
            return;
        }
        let mut verified_to = self.verified_to.lock();
        if verified_to.len() == EDGES {
            verified_to.pop_front();
        }
        verified_to.push_back(edge);
    }

    /// Removes and returns the newest of the `verified_to` in the window around `position`: where to go
    /// on verifying.
    pub(crate) fn take_verified_to(&self, position: u64) -> Option<u64> {
        let window = self.window(position);
        let mut verified_to = self.verified_to.lock();
        let nth = verified_to.iter().rposition(|edge| window.contains(edge))?;
        verified_to.remove(nth)
    }

    /// Notes that those windows before the global position `stop` are verified for which `is_good`
    /// is true.
    pub(crate) fn set_verified(&self, stop: u64, is_good: impl Fn(u64, u64) -> bool) {
        for start in (self.start..stop).step_by(WINDOW as usize) {
            if is_good(start, start + WINDOW) {
                self.set_verified_window(start);
            }
        }
    }

    pub(crate) fn forget_all_verified(&self) {
        *self.records_file.lock() = None;
        self.verified_to.lock().clear();
        for word in &self.verified {
            // Most words are zero already. Without a write they stay valid in the caches of all
            // cores.
            if word.load(Ordering::Relaxed) != 0 {
                word.store(0, Ordering::Release);
            }
        }
    }

    /// The bytes from `offset` to the end of the segment.
    pub(crate) fn bytes_from(&self, offset: u64) -> &[u8] {
        self.map.get(offset as usize..).unwrap_or_default()
    }

    /// A slice that keeps the map alive; `None` when it is not inside the segment.
    pub(crate) fn slice(&self, offset: u64, size: u64) -> Option<Bytes> {
        let end = offset.checked_add(size)?;
        (end <= self.size).then(|| self.map.slice(offset as usize..end as usize))
    }

    /// What stands at a global position of this segment, seen through the map.
    pub(crate) fn at(&self, position: u64) -> At {
        let offset = position - self.start;
        let bytes = self.bytes_from(offset);
        at(
            bytes.get(..HEADER).unwrap_or(bytes),
            position,
            self.size - offset,
        )
    }

    /// Lets the kernel take back the page-table entries of everything before an offset, which is
    /// not likely to be read soon.
    pub(crate) fn forget(&self, to_offset: u64) {
        self.disk.forget(&self.map, to_offset.min(self.size));
    }

    pub(crate) fn corrupt(&self, position: u64, what: String) -> Error {
        Error::Corrupt {
            path: self.path.clone(),
            offset: position - self.start,
            what,
        }
    }
}

fn zero(file: &dyn DiskFile, from: u64, to: u64, piece: u64) -> std::io::Result<()> {
    static ZERO: [u8; PIECE_MAX as usize] = [0; PIECE_MAX as usize];
    let mut at = from;
    while at < to {
        let size = (to - at).min(piece).min(PIECE_MAX);
        file.write_at(&[ZERO.get(..size as usize).unwrap_or_default()], at)?;
        at += size;
    }
    Ok(())
}
