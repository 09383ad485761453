//! Seeding, the part on disk: the folders into which another member's files are copied, and the
//! exchange that puts them in the place of the store's own files.
//!
//! A store that has to be seeded is marked by a file, and does not open while that exists:
//!
//! | path | what |
//! |---|---|
//! | `seed-wanted` | why; written before anything is copied |
//! | `seed/state/` | the copy of the state database |
//! | `<commit log>/seed/` | the copy of the log, unless the own log is extended |
//! | `seed-phase` | exists when the copies are complete; how far the exchange has come |
//!
//! The disk need not hold anything twice. An own log that agrees with the source's is extended in
//! place, any other is removed before the copy begins, and so is the old state if space is short.
//! Invariant: `seed-wanted` is durable before any of that, and the caller has recorded that this
//! member does not vote. The exchange renames files. If the process stops in the middle of it, the
//! next start completes it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, RealDisk};
use crate::error::{Error, Result};
use crate::log::{self, CommitLog, LogBase, Refill};
use crate::reserve_file;
use crate::small_file;
use crate::store::{self, LockedFolders, StoreOptions};

const WANTED: &str = "seed-wanted";
const PHASE: &str = "seed-phase";
const FOLDER: &str = "seed";
const NUMBER: &str = "number";
/// Most bytes that one of the small files above may have.
const SMALL: u64 = 64 * 1024;

/// How far the exchange has come, as the phase file says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The old log is removed.
    DropLog,
    /// The copied segments are moved to their place.
    MoveLog,
    /// The copied state takes the place of the old one.
    MoveState,
}

impl Phase {
    /// In their order.
    const ALL: [Phase; 3] = [Phase::DropLog, Phase::MoveLog, Phase::MoveState];

    fn word(self) -> &'static str {
        match self {
            Phase::DropLog => "drop-log",
            Phase::MoveLog => "move-log",
            Phase::MoveState => "move-state",
        }
    }
}

/// Folders of a store: the store folder, and that of the commit log.
#[derive(Debug, Clone)]
pub(crate) struct Places {
    pub(crate) root: PathBuf,
    pub(crate) log: PathBuf,
}

impl Places {
    fn state(&self) -> PathBuf {
        self.root.join("state")
    }

    fn fetched_state(&self) -> PathBuf {
        self.root.join(FOLDER).join("state")
    }

    fn fetched_log(&self) -> PathBuf {
        self.log.join(FOLDER)
    }

    /// Notes durably that the store has to be seeded.
    pub(crate) fn want(&self, disk: &dyn Disk, why: &str) -> Result<()> {
        small_file::replace(disk, &self.root.join(WANTED), why.as_bytes())
    }

    /// Why the store has to be seeded; `None` if it has not.
    pub(crate) fn wanted(&self, disk: &Arc<dyn Disk>) -> Result<Option<String>> {
        let bytes = small_file::read(disk, &self.root.join(WANTED), SMALL)?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Completes an exchange that has begun, if there is one: also after the process stopped in the
    /// middle of it.
    pub(crate) fn finish_exchange(&self, disk: &Arc<dyn Disk>) -> Result<()> {
        let path = self.root.join(PHASE);
        let Some(bytes) = small_file::read(disk, &path, SMALL)? else {
            return Ok(());
        };
        let found = String::from_utf8_lossy(&bytes).into_owned();
        let known = Phase::ALL.iter().position(|phase| phase.word() == found);
        let first = known.ok_or_else(|| Error::Corrupt {
            path: path.clone(),
            offset: 0,
            what: format!(
                "{found:?} is not a valid seeding phase; to have this member seeded again, remove \
                 the store"
            ),
        })?;
        for (nth, phase) in Phase::ALL.into_iter().enumerate().skip(first) {
            if nth > first {
                small_file::replace(&**disk, &path, phase.word().as_bytes())?;
            }
            self.step(phase)?;
        }
        remove_file(&self.root.join(WANTED))?;
        sync_dir(&self.root)?;
        remove_file(&path)?;
        sync_dir(&self.root)?;
        self.discard()
    }

    /// Carries out a phase. It may be repeated.
    fn step(&self, phase: Phase) -> Result<()> {
        match phase {
            Phase::DropLog => drop_log(&self.log),
            Phase::MoveLog => {
                let from = self.fetched_log();
                for name in names(&from)? {
                    let (old, new) = (from.join(&name), self.log.join(&name));
                    fs::rename(&old, &new).map_err(Error::io("move", &old))?;
                }
                sync_dir(&self.log)
            }
            Phase::MoveState => {
                let (from, to) = (self.fetched_state(), self.state());
                if !from.is_dir() {
                    return Ok(());
                }
                remove_dir(&to)?;
                fs::rename(&from, &to).map_err(Error::io("move", &from))?;
                sync_dir(&self.root)
            }
        }
    }

    /// Removes the copies.
    fn discard(&self) -> Result<()> {
        remove_dir(&self.root.join(FOLDER))?;
        remove_dir(&self.fetched_log())
    }
}

/// A store that is being seeded from another member. It is locked for as long as this value exists.
pub struct SeedFolder {
    places: Places,
    segment_bytes: u64,
    disk: Arc<dyn Disk>,
    _locks: Vec<Box<dyn Send + Sync>>,
}

impl SeedFolder {
    /// Locks the store and prepares the folders.
    ///
    /// # Errors
    /// As [`crate::Store::open`], for a store that is in use or another member's.
    pub fn open(options: &StoreOptions) -> Result<SeedFolder> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let LockedFolders { places, locks, .. } = store::lock_places(&disk, options)?;
        places.finish_exchange(&disk)?;
        Ok(SeedFolder {
            places,
            segment_bytes: options.segment_bytes,
            disk,
            _locks: locks,
        })
    }

    /// Why the store has to be seeded; `None` once that is done.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn wanted(&self) -> Result<Option<String>> {
        self.places.wanted(&self.disk)
    }

    /// Folder into which the files of the state database are copied.
    pub fn state_dir(&self) -> PathBuf {
        self.places.fetched_state()
    }

    /// Bytes of a segment.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// Number of the state copy that an earlier attempt began to fetch: the source gives each of
    /// its copies one.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn begun(&self) -> Result<Option<u64>> {
        let path = self.places.root.join(FOLDER).join(NUMBER);
        let bytes = small_file::read(&self.disk, &path, SMALL)?;
        Ok(bytes.and_then(|bytes| String::from_utf8_lossy(&bytes).parse().ok()))
    }

    /// Begins to fetch the state copy with this number. Files of an earlier one are removed.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn begin(&self, number: u64) -> Result<()> {
        let dir = self.state_dir();
        remove_dir(&dir)?;
        fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        let path = self.places.root.join(FOLDER).join(NUMBER);
        small_file::replace(&*self.disk, &path, number.to_string().as_bytes())
    }

    /// Removes the part of a log that was copied so far.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn discard_log(&self) -> Result<()> {
        remove_dir(&self.places.fetched_log())
    }

    /// Opens the copy of the log, which begins at `base`, to continue filling it.
    ///
    /// # Errors
    /// As [`Refill::open`].
    pub fn refill(&self, base: LogBase) -> Result<Refill> {
        let dir = self.places.fetched_log();
        Refill::open(self.disk.clone(), &dir, self.segment_bytes, base)
    }

    /// Opens the store's own log, if it has one. A partial copy next to it is removed: only earlier
    /// versions kept both, and it may have filled the disk.
    ///
    /// # Errors
    /// As [`CommitLog::open`].
    pub fn own_log(&self) -> Result<Option<CommitLog>> {
        if !log::has_segments(&*self.disk, &self.places.log)? {
            return Ok(None);
        }
        self.discard_log()?;
        let options = Refill::options(&self.places.log, self.segment_bytes);
        CommitLog::open(self.disk.clone(), options).map(Some)
    }

    /// Deletes the segments of the own log before the entry `first`, which the source has trimmed.
    /// The own log must have the entry `committed`, which is not before `first`.
    ///
    /// # Errors
    /// As [`CommitLog::purge`].
    pub fn trim_own_log(&self, log: &CommitLog, first: u64, committed: u64) -> Result<()> {
        // A purge saves the checkpoint, which would declare such a hole flushed.
        if first > log.first_index() && log.holes().iter().all(|hole| hole.flushed) {
            self.keep_closed()?;
            log.set_committed(committed);
            log.purge(first - 1)?;
        }
        Ok(())
    }

    /// Truncates the own log after the entry `last`, to continue it with the source's entries.
    ///
    /// # Errors
    /// As [`CommitLog::truncate_after`].
    pub fn extend_own_log(&self, log: CommitLog, last: u64) -> Result<Refill> {
        self.keep_closed()?;
        log.truncate_after(Some(last))?;
        Ok(Refill::in_place(log))
    }

    /// Removes the store's own log, to have its space for the copy.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn drop_own_log(&self) -> Result<()> {
        self.keep_closed()?;
        drop_log(&self.places.log)
    }

    /// Frees space until so many more bytes of log and state fit, and the member can start with
    /// them. Returns what is lacking if they do not fit.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn make_room(&self, log_bytes: u64, state_bytes: u64) -> Result<Option<String>> {
        let Places { root, log } = &self.places;
        let needs = match reserve_file::device(root) == reserve_file::device(log) {
            true => vec![(root, log_bytes.saturating_add(state_bytes))],
            false => vec![(root, state_bytes), (log, log_bytes)],
        };
        for (dir, bytes) in needs {
            let needed = bytes.saturating_add(store::ROOM_AT_START);
            let available = || available(dir);
            if dir == root && available()? < needed {
                remove_dir(&aside(&self.places.state()))?;
                if available()? < needed && self.places.state().exists() {
                    self.keep_closed()?;
                    remove_dir(&self.places.state())?;
                }
                sync_dir(root)?;
            }
            if available()? < needed {
                reserve_file::release(&*self.disk, dir);
            }
            if available()? < needed {
                return Ok(Some(format!(
                    "the disk of {} needs {needed} free bytes for the copy; free space there, \
                     enlarge the disk, or shorten the group's log",
                    dir.display()
                )));
            }
        }
        Ok(None)
    }

    /// Keeps the store from opening until the exchange. A lost state alone sets no marker.
    fn keep_closed(&self) -> Result<()> {
        match self.wanted()? {
            Some(_) => Ok(()),
            None => self.places.want(&*self.disk, "seeding was interrupted"),
        }
    }

    /// Puts the copies in the place of the store's own files: the state, and the log unless
    /// `keep_log` is set.
    ///
    /// # Errors
    /// [`Error::Io`]. Called again, or at the next start, it goes on where it stopped.
    pub fn exchange(&self, keep_log: bool) -> Result<()> {
        let state = self.state_dir();
        for name in names(&state)? {
            let path = state.join(name);
            let file = fs::File::open(&path).map_err(Error::io("open", &path))?;
            file.sync_all().map_err(Error::io("flush", &path))?;
        }
        sync_dir(&state)?;
        sync_dir(&self.places.root.join(FOLDER))?;
        sync_dir(&self.places.root)?;
        let first = if keep_log {
            Phase::MoveState
        } else {
            Phase::DropLog
        };
        let phase = self.places.root.join(PHASE);
        small_file::replace(&*self.disk, &phase, first.word().as_bytes())?;
        self.places.finish_exchange(&self.disk)
    }
}

/// Renames a damaged folder to `<name>.damaged`, for an operator to look at. An earlier folder of
/// that name is removed. So is this one if space is short: its replacement needs as much, and
/// retention would delete messages to make up for it.
///
/// # Errors
/// [`Error::Io`].
pub fn set_aside(dir: &Path) -> Result<()> {
    let aside = aside(dir);
    remove_dir(&aside)?;
    fs::rename(dir, &aside).map_err(Error::io("move", dir))?;
    let files = names(&aside)?.into_iter();
    let sizes = files.filter_map(|name| Some(aside.join(name).metadata().ok()?.len()));
    if sizes.sum::<u64>() > available(&aside)? / 16 {
        remove_dir(&aside)?;
    }
    Ok(())
}

fn aside(dir: &Path) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(".damaged");
    dir.with_file_name(name)
}

fn available(dir: &Path) -> Result<u64> {
    let space = RealDisk.space(dir);
    Ok(space
        .map_err(Error::io("query the free space of", dir))?
        .available)
}

/// Removes the files of a commit log, the newest first: so the rest is a valid log if this is
/// interrupted.
fn drop_log(dir: &Path) -> Result<()> {
    let mut found = names(dir)?;
    found.sort_unstable();
    for name in found.iter().rev().filter(|name| log::is_log_file(name)) {
        remove_file(&dir.join(name))?;
    }
    sync_dir(dir)
}

/// Names in a folder; none if it is missing.
fn names(dir: &Path) -> Result<Vec<String>> {
    match RealDisk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(Error::io("list", dir)),
    }
}

pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::io("remove", path)),
    }
}

pub(crate) fn remove_dir(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::io("remove", path)),
    }
}

fn sync_dir(dir: &Path) -> Result<()> {
    match RealDisk.sync_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced.map_err(Error::io("flush", dir)),
    }
}
