//! Filling a log folder with the bytes of a peer's log. It can be interrupted and resumed any
//! number of times.
//!
//! At any time the folder holds a valid log that ends too early, and a resumed refill finds its end
//! by recovery. The file `refill` says that the log is not complete, and keeps it from being
//! opened. It holds a base in the format of the `base` file. Its sequence number is [`EMPTYING`]
//! while the folder is emptied and [`FILLING`] while it is filled.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::disk::Disk;
use crate::entry::{LogId, NewEntry, verify};
use crate::error::{Error, Result};
use crate::poison::Poison;
use crate::small_file;

use super::base::{self, BaseFile, LogBase};
use super::{CommitLog, FlushMode, LogOptions, check_segment_bytes};

/// File name in the commit-log folder.
const NAME: &str = "refill";
const EMPTYING: u64 = 1;
const FILLING: u64 = 2;
/// Time between flushes: a crash costs at most the work of this time.
const FLUSH_EVERY: Duration = Duration::from_millis(500);

/// See the module's description. Used before the log is opened; the caller holds the store's lock.
#[derive(derive_more::Debug)]
#[debug("Refill({log:?})")]
pub struct Refill {
    log: CommitLog,
    /// Path of the file `refill`; `None` if a store's own log is extended.
    marker: Option<PathBuf>,
}

impl Refill {
    /// Begins to fill a log folder, or goes on where a refill stopped. If the source has been
    /// trimmed since, the copy is trimmed too. A copy that cannot begin at `base` is removed.
    ///
    /// # Errors
    /// [`Error::Malformed`] for a base that cannot be; [`Error::Option`], [`Error::Io`]; what
    /// [`CommitLog::open`] says.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        base: LogBase,
    ) -> Result<Refill> {
        check_segment_bytes(segment_bytes)?;
        base.check(segment_bytes)
            .map_err(|what| Error::Malformed { what })?;
        disk.create_dir_all(dir).map_err(Error::io("create", dir))?;
        let path = dir.join(NAME);
        let say = |phase| small_file::replace(&*disk, &path, &base::encode(phase, &base));
        let open = || -> Result<CommitLog> {
            let options = Self::options(dir, segment_bytes);
            let log = CommitLog::open_any(disk.clone(), options, Poison::default(), None)?;
            // After a power cut's hole, the rest is copied again.
            if let Some(hole) = log.holes().first() {
                log.truncate_hole(hole)?;
            }
            Ok(log)
        };
        let kept = match begun(&disk, dir)? {
            Some((FILLING, begun)) if begun == base => Some(open()?),
            Some((FILLING, begun)) if begun.next_index < base.next_index => {
                open().ok().filter(|log| log.purge(base.next_index).is_ok())
            }
            _ => None,
        };
        // A base has the chained CRC of all entries before it, so an equal one proves that the copy
        // is of the same log.
        let kept = kept.filter(|log| log.base() == base);
        if kept.is_none() {
            say(EMPTYING)?;
            empty(&*disk, dir)?;
            BaseFile::open(&*disk, dir, segment_bytes)?.0.save(&base)?;
        }
        if begun(&disk, dir)? != Some((FILLING, base)) {
            say(FILLING)?;
        }
        let log = kept.map_or_else(open, Ok)?;
        let marker = Some(path);
        Ok(Refill { log, marker })
    }

    /// Continues an open log. The caller keeps it from being used until it is complete.
    pub(crate) fn in_place(log: CommitLog) -> Refill {
        Refill { log, marker: None }
    }

    /// How a log is opened to be filled.
    pub(crate) fn options(dir: &Path, segment_bytes: u64) -> LogOptions {
        LogOptions {
            segment_bytes,
            flush: FlushMode::Async {
                interval: FLUSH_EVERY,
            },
            prepare_ahead: 0,
            ..LogOptions::new(dir)
        }
    }

    /// Position up to which the log has its space on the disk.
    pub fn allocated(&self) -> u64 {
        self.position() + self.log.stats().prepared_bytes
    }

    /// Position after the last entry: where to go on reading from the peer.
    pub fn position(&self) -> u64 {
        self.log.end_position()
    }

    /// The last entry, which may be the one before the base.
    pub fn last(&self) -> Option<LogId> {
        self.log.last().or_else(|| self.log.purged())
    }

    /// Appends whole entries as a peer's [`CommitLog::raw`] gives them. Each one's CRC and place
    /// and what it continues are checked; one that is wrong refuses them all.
    ///
    /// # Errors
    /// [`Error::Malformed`]; [`Error::Io`], after which the refill must be opened anew.
    pub fn push(&mut self, raw: &[u8]) -> Result<()> {
        let mut rest = Bytes::copy_from_slice(raw);
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let size = crate::entry::u32_at(&rest, 4).unwrap_or(u32::MAX) as usize;
            if size == 0 || size > rest.len() {
                let what = format!("the last {} bytes are not a complete entry", rest.len());
                return Err(Error::Malformed { what });
            }
            let raw = rest.split_to(size);
            verify(&raw)?;
            entries.push(NewEntry::Stored { raw });
        }
        match self.log.append(entries, Box::new(drop)) {
            Err(Error::Diverged { what }) => Err(Error::Malformed { what }),
            appended => appended,
        }
    }

    /// Flushes everything and removes the file `refill`: the log can be opened from then on.
    ///
    /// # Errors
    /// [`Error::Io`]; the refill can be opened again.
    pub fn finish(self) -> Result<()> {
        let Refill { log, marker } = self;
        log.sync()?;
        let disk = log.shared().disk.clone();
        drop(log);
        let Some(path) = marker else {
            return Ok(());
        };
        disk.remove(&path).map_err(Error::io("remove", &path))?;
        let dir = path.parent().unwrap_or_else(|| Path::new("."));
        disk.sync_dir(dir).map_err(Error::io("flush", dir))
    }
}

/// Phase and base in the file `refill`; `None` if there is none. A damaged file gives a phase of 0,
/// with which the refill starts anew.
fn begun(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<(u64, LogBase)>> {
    let bytes = small_file::read(disk, &dir.join(NAME), 4096)?;
    Ok(bytes.map(|bytes| {
        let whole = bytes.as_slice().try_into().ok();
        whole.and_then(base::decode).unwrap_or_default()
    }))
}

/// Keeps a log that is still being filled from being opened.
pub(super) fn refuse_unfinished(disk: &Arc<dyn Disk>, dir: &Path) -> Result<()> {
    if begun(disk, dir)?.is_none() {
        return Ok(());
    }
    let what = "it is being seeded from another member and is not complete";
    Err(Error::Inconsistent {
        path: dir.to_path_buf(),
        what: what.to_owned(),
    })
}

/// Removes every file of a log.
fn empty(disk: &dyn Disk, dir: &Path) -> Result<()> {
    for name in disk.list(dir).map_err(Error::io("list", dir))? {
        if super::is_log_file(&name) {
            let path = dir.join(name);
            disk.remove(&path).map_err(Error::io("remove", &path))?;
        }
    }
    disk.sync_dir(dir).map_err(Error::io("flush", dir))
}

#[cfg(test)]
mod tests;
