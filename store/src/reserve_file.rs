//! The file `reserve`: disk space that a member holds in case something else fills the disk.
//!
//! Freeing space takes space: a member has to start, and to append a trim. A running member
//! releases only part of the file, because whatever filled the disk may take that too. The rest is
//! released by a start or a purge that needs it.

use std::io;
use std::path::Path;

use crate::budget::{FLOOR, WriteClass};
use crate::disk::{Disk, DiskSpace, Open};
use crate::error::{Error, Result};
use crate::store::{ROOM_AT_START, Store};

const NAME: &str = "reserve";
/// Full size of the file.
pub(crate) const BYTES: u64 = 32 * 1024 * 1024;
/// What a running member keeps for its next start.
const KEPT_FOR_START: u64 = ROOM_AT_START + 2 * 1024 * 1024;

impl Store {
    /// Makes the state durable so that trimmed segments can be deleted. On a full disk an older
    /// durable state will do, as long as it covers a segment. Otherwise the state is written with
    /// the last free bytes: only this deletion can provide more.
    ///
    /// # Errors
    /// As [`State::persist`](crate::State::persist).
    pub fn persist_for_purge(&self) -> Result<()> {
        match self.state.persist() {
            Err(error) if error.is_no_space() => {}
            outcome => return outcome,
        }
        if self.log.segment_start(self.state.persisted_position()) > self.log.min_position() {
            // Relocated copies must be durable before the originals go, also with ASYNC_FLUSH.
            return self.log.flush();
        }
        match self.state.persist_without_margin() {
            Err(error) if error.is_no_space() => release(&*self.disk, self.root()),
            outcome => return outcome,
        }
        self.state.persist_without_margin()
    }

    /// Shrinks the reserve file on a full disk, and restores it once that rejects no sends.
    /// `warning` is `diskSpaceWarningLevelRatio`.
    ///
    /// # Errors
    /// [`Error::Io`], also if the file system cannot preallocate. The store stays usable.
    pub fn maintain_reserve(&self, warning: f64) -> Result<()> {
        let keep_free = 2 * FLOOR + self.log.budget().reserve(WriteClass::Send);
        let maintain = |dir: &Path, space| {
            let path = dir.join(NAME);
            resize(&*self.disk, &path, space, keep_free, warning)
                .map_err(Error::io("resize", &path))
        };
        let log_dir = &self.log.options().dir;
        if device(log_dir) != device(self.root()) {
            maintain(log_dir, self.log.space()?)?;
        }
        maintain(self.root(), self.space()?)
    }
}

pub(crate) fn device(dir: &Path) -> Option<u64> {
    Some(std::os::unix::fs::MetadataExt::dev(&dir.metadata().ok()?))
}

fn resize(
    disk: &dyn Disk,
    path: &Path,
    space: DiskSpace,
    keep_free: u64,
    warning: f64,
) -> io::Result<()> {
    let file = disk.open(path, Open::Create)?;
    let size = file.size()?;
    if space.available < FLOOR / 2 && size > KEPT_FOR_START {
        tracing::warn!(path = %path.display(), "disk full: releasing reserved space");
        return file.set_size(KEPT_FOR_START);
    }
    let spare = space.available.saturating_sub(keep_free);
    let growth = BYTES.saturating_sub(size).min(spare);
    let after = DiskSpace {
        available: space.available - growth,
        ..space
    };
    if growth > 0 && after.used_ratio() < warning {
        file.allocate(size, growth)?;
    }
    Ok(())
}

/// Releases all of the reserve in a directory, if it has one.
pub(crate) fn release(disk: &dyn Disk, dir: &Path) {
    // Some file systems report the blocks as free only once the removal is durable.
    if disk.remove(&dir.join(NAME)).is_ok() && disk.sync_dir(dir).is_ok() {
        tracing::warn!(dir = %dir.display(), "disk full: releasing reserved space");
    }
}
