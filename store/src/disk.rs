//! What the store needs of a file system, as a trait that tests can replace.
//!
//! [`RealDisk`] is files, `pwrite` and shared maps. [`MemoryDisk`] keeps everything in memory,
//! tells synced from unsynced bytes, and can lose unsynced ones as a power cut would. The files of
//! the commit log, the vote and other small files are used through [`Disk`]; those of RocksDB are
//! not.

mod hot;
mod memory;
mod real;
mod sigbus;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

pub use memory::{Fault, MemoryDisk, Operation};
pub use real::RealDisk;

/// Room on the file system that holds a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Size of the file system in bytes.
    pub total: u64,
    /// Bytes an unprivileged process may still take.
    pub available: u64,
}

impl DiskSpace {
    /// Used share, 0.0 to 1.0, as RocketMQ's `commitLogDiskRatio`.
    pub fn used_ratio(&self) -> f64 {
        if self.total == 0 {
            return 0.0;
        }
        (self.total - self.available.min(self.total)) as f64 / self.total as f64
    }
}

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Open {
    /// It must exist.
    Existing,
    /// It is created when it does not exist.
    Create,
}

/// A file system, or something that behaves like one.
pub trait Disk: Send + Sync + 'static {
    /// Creates a folder and its parents; fine if it exists.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Names (not paths) of the entries of a folder, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Opens a file for reading and writing.
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>>;
    /// Size of the file that has this name now, to notice that something else has changed it.
    ///
    /// # Errors
    /// `Unsupported` on a disk that nothing else can reach.
    fn size_of(&self, _path: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Unlinks a file; open handles and maps of it stay usable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Renames a file over another one of the same folder, atomically.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Makes creations, removals and renames in a folder durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Size and room of the file system holding `dir`.
    fn space(&self, dir: &Path) -> io::Result<DiskSpace>;
    /// Takes an exclusive lock on a file (created if missing) until the returned guard is dropped.
    /// Fails with [`io::ErrorKind::WouldBlock`] when another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;
    /// An id that changes with every start of the machine. Empty where the system has none.
    fn boot_id(&self) -> String {
        let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        id.trim().to_owned()
    }
    /// Tells that the first `size` bytes of a map made by this disk will hardly be read soon; they
    /// stay readable.
    fn forget(&self, _map: &Bytes, _size: u64) {}
}

/// An open file. All methods may be called from several threads at once.
pub trait DiskFile: Send + Sync {
    /// Writes all buffers, one after the other, from `offset` on. After an error any part of the
    /// range may hold anything.
    fn write_at(&self, buffers: &[&[u8]], offset: u64) -> io::Result<()>;
    /// Reads exactly `buffer.len()` bytes at `offset`.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// As [`read_at`](Self::read_at), but fails with `WouldBlock` instead of waiting for the device.
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_at(buffer, offset)
    }
    /// Appends these ranges to `out`, up to the first that [`read_cached`](Self::read_cached) could
    /// not read. `size` is the full size of the file. Unreadable bytes may also arrive as zeros, so
    /// the caller needs checksums.
    fn gather_cached(&self, ranges: &[Range<u64>], _size: u64, out: &mut Vec<u8>) {
        let _complete = ranges.iter().all(|range| append_cached(self, range, out));
    }
    /// Has the page cache read a range from the device in the background.
    fn prefetch(&self, _offset: u64, _size: u64) {}
    /// Makes reads through this handle fetch only the pages that they need, and leave the file's
    /// access time alone.
    fn disable_readahead(&self) {}
    /// Returns once all bytes written before (and the size needed to read them) are durable.
    /// Never retry it after an error.
    fn sync_data(&self) -> io::Result<()>;
    /// Another handle of this file, whose flushes report each later write error even if another
    /// handle has reported it. `None` where that is not certain.
    fn reopen(&self) -> Option<Arc<dyn DiskFile>> {
        None
    }
    /// Lets the page cache forget a range that is flushed, so that it is next read from the device.
    fn drop_cache(&self, _offset: u64, _size: u64) {}
    /// Size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Grows with zeros or cuts the file.
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Takes room on the disk for a range that was never written. The range still reads as zeros.
    ///
    /// # Errors
    /// `Unsupported` where the file system cannot.
    fn allocate(&self, _offset: u64, _size: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The first range at or after `offset` that may hold other bytes than zero, as
    /// `start..end`, or `None` when only zeros follow. May report too much, never too little.
    fn data_after(&self, offset: u64) -> io::Result<Option<Range<u64>>>;
    /// Maps the first `size` bytes for reading. The map shows later writes at once. The caller must
    /// read only ranges that are not written any more.
    fn map(&self, size: u64) -> io::Result<Bytes>;
}

/// Appends all of a range to `out`, or nothing.
fn append_cached(file: &(impl DiskFile + ?Sized), range: &Range<u64>, out: &mut Vec<u8>) -> bool {
    let at = out.len();
    out.resize(at + (range.end - range.start) as usize, 0);
    let read = file.read_cached(&mut out[at..], range.start);
    read.inspect_err(|_| out.truncate(at)).is_ok()
}
