//! A member's store: the parts, their places, and what is checked before they are opened.
//!
//! | path | what |
//! |---|---|
//! | `lock` | held while a process uses the store |
//! | `identity` | whose store it is |
//! | `abort` | there while a process uses the store; left behind by a crash |
//! | `vote`, `committed` | Raft's small files |
//! | `generation`, `fence` | records of takeovers, in the layout of `vote`; absent without one |
//! | `reserve` | disk space that is released when the disk is full |
//! | `commitlog/` | segments and their checkpoint; may be elsewhere |
//! | `state/` | the state database |
//! | `seed*` | files of another member that are to become this store's, see [`crate::seed`] |

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use crate::committed::CommittedMark;
use crate::disk::{Disk, DiskSpace, RealDisk};
use crate::error::{Error, Result};
use crate::identity::{Format, Identity};
use crate::import::refuse_unfinished;
use crate::log::{
    CommitLog, FlushMode, LogOptions, PREPARE_AHEAD_DEFAULT, SEGMENT_BYTES_DEFAULT, StoreLock,
    check_segment_bytes, has_segments,
};
use crate::poison::Poison;
use crate::seed::Places;
use crate::small_file;
use crate::state::{State, StateOptions};
use crate::vote::VoteFile;

/// File names in the store folder.
pub(crate) const ABORT: &str = "abort";
pub(crate) const COMMITTED: &str = "committed";
/// See [`Store::vote`].
pub const VOTE: &str = "vote";
/// See [`Store::generation`].
pub const GENERATION: &str = "generation";
/// See [`Store::fence`].
pub const FENCE: &str = "fence";

/// Room that the file system must have for a start: what is prepared ahead of the log at first,
/// and as much for the state.
pub(crate) const ROOM_AT_START: u64 = 16 * 1024 * 1024;

/// Where a store is and how it is used.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// The store folder (RocketMQ: `storePathRootDir`); created if missing.
    pub root: PathBuf,
    /// Folder of the commit log (RocketMQ: `storePathCommitLog`); `commitlog` below the root if
    /// not given.
    pub commit_log_dir: Option<PathBuf>,
    /// The broker group's name.
    pub group: String,
    /// This member's id.
    pub self_id: u64,
    /// Bytes of a commit-log segment (RocketMQ: `mappedFileSizeCommitLog`).
    pub segment_bytes: u64,
    /// Smallest disk on which the log is created, see [`crate::budget::disk_bytes_min`].
    pub disk_bytes_min: u64,
    /// When entries count as stored (RocketMQ: `flushDiskType`).
    pub flush: FlushMode,
    /// Bytes that a thread fills with zeros ahead of the log's tail; 0 for no such thread.
    pub prepare_ahead: u64,
    /// See [`LogOptions::padded`].
    pub padded: bool,
    /// Whether the log has threads of its own, see [`LogOptions::background`].
    pub background: bool,
    /// When the state is written to its database, and whether it has a key index.
    pub state: StateOptions,
}

impl StoreOptions {
    /// RocketMQ's defaults, with SYNC_FLUSH.
    pub fn new(root: impl Into<PathBuf>, group: impl Into<String>, self_id: u64) -> Self {
        StoreOptions {
            root: root.into(),
            commit_log_dir: None,
            group: group.into(),
            self_id,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            disk_bytes_min: 0,
            flush: FlushMode::Sync,
            prepare_ahead: PREPARE_AHEAD_DEFAULT,
            padded: false,
            background: true,
            state: StateOptions::default(),
        }
    }

    pub(crate) fn log(&self, dir: PathBuf) -> LogOptions {
        LogOptions {
            dir,
            segment_bytes: self.segment_bytes,
            flush: self.flush,
            prepare_ahead: self.prepare_ahead,
            padded: self.padded,
            background: self.background,
        }
    }
}

/// How the last process left the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastStop {
    /// The store is new.
    Never,
    /// It was closed.
    Clean,
    /// The process died, and the machine went on: nothing written was lost.
    Process,
    /// The machine stopped or was restarted: what was not flushed may be lost. A member that ran
    /// with ASYNC_FLUSH may lack entries that it acknowledged.
    Machine {
        /// Whether it ran with ASYNC_FLUSH.
        was_async: bool,
    },
}

/// The open store of a member; clones share it. It stays locked until the last clone, and the
/// last handle of its log and state, is gone.
#[derive(Clone, derive_more::Debug)]
#[debug("Store({:?})", places.root)]
pub struct Store {
    /// The commit log.
    pub log: CommitLog,
    /// The applied state.
    pub state: Arc<State>,
    /// The vote.
    pub vote: Arc<VoteFile>,
    /// The takeovers in which this member has taken part.
    pub generation: Arc<VoteFile>,
    /// A later takeover that it has learned of.
    pub fence: Arc<VoteFile>,
    /// The committed mark.
    pub committed: Arc<CommittedMark>,
    pub(crate) disk: Arc<dyn Disk>,
    places: Places,
    poison: Poison,
    last_stop: LastStop,
    lost_tail: bool,
    /// New content of the file `abort`, which [`loss_recorded`](Self::loss_recorded) writes.
    /// `None` if the file has it.
    pending_abort_mark: Arc<Mutex<Option<String>>>,
}

impl Store {
    /// Opens a store on the machine's file system, or creates it.
    ///
    /// # Errors
    /// One line each: [`Error::Locked`], [`Error::Identity`], [`Error::Io`] for a folder that
    /// cannot be used or has no room, and what [`CommitLog::open`] and [`State::open`] say.
    pub fn open(options: StoreOptions) -> Result<Store> {
        Self::open_on(Arc::new(RealDisk), options)
    }

    /// [`open`](Self::open) with everything but the state database on the given disk.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_on(disk: Arc<dyn Disk>, options: StoreOptions) -> Result<Store> {
        let LockedFolders {
            places,
            locks,
            is_new,
            format,
        } = lock_places(&disk, &options)?;
        places.finish_exchange(&disk)?;
        let Places { root, log: log_dir } = &places;
        if let Some(why) = places.wanted(&disk)? {
            return Err(Error::SeedWanted {
                root: root.clone(),
                why,
            });
        }
        for folder in [root, log_dir] {
            check_room(&*disk, folder)?;
        }
        let poison = Poison::default();
        let (last_stop, mut pending_abort_mark) = mark_open(&disk, root, is_new, options.flush)?;
        let log_options = options.log(log_dir.clone());
        let keep: StoreLock = Arc::new(locks);
        let begun = Instant::now();
        let log = CommitLog::open_with(disk.clone(), log_options, poison.clone(), Some(keep))?;
        if last_stop == LastStop::Process
            && let Some(mark) = pending_abort_mark.take()
        {
            small_file::replace(&*disk, &root.join(ABORT), mark.as_bytes())?;
        }
        let log_ms = begun.elapsed().as_millis();
        let state = State::open_with(root.join("state"), log.clone(), options.state, Some(format))?;
        let state_ms = begun.elapsed().as_millis() - log_ms;
        let file = |name| Arc::new(VoteFile::new(disk.clone(), root.join(name), poison.clone()));
        let [vote, generation, fence] = [VOTE, GENERATION, FENCE].map(file);
        let committed = CommittedMark::open(&*disk, root.join(COMMITTED))?;
        tracing::info!(root = %root.display(), last = ?log.last(), applied = ?state.applied(),
            ?last_stop, log_ms, state_ms, "store is open");
        Ok(Store {
            lost_tail: log.may_have_lost_entries(),
            log,
            state: Arc::new(state),
            vote,
            generation,
            fence,
            committed: Arc::new(committed),
            disk,
            places,
            poison,
            last_stop,
            pending_abort_mark: Arc::new(Mutex::new(pending_abort_mark)),
        })
    }

    /// The store folder.
    pub fn root(&self) -> &Path {
        &self.places.root
    }

    /// Size and room of the file system that holds the store folder, and with it the state database.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn space(&self) -> Result<DiskSpace> {
        self.disk
            .space(self.root())
            .map_err(Error::io("query the free space of", self.root()))
    }

    /// How the last process left the store. After [`LastStop::Machine`] with ASYNC_FLUSH, every
    /// later start says the same, however the store is left meanwhile, until
    /// [`loss_recorded`](Self::loss_recorded) is called.
    pub fn last_stop(&self) -> LastStop {
        self.last_stop
    }

    /// Whether entries at the end of the log were corrupt or missing at the start, and may have
    /// been acknowledged. Every later start says the same, until
    /// [`loss_recorded`](Self::loss_recorded) is called.
    pub fn lost_tail(&self) -> bool {
        self.lost_tail
    }

    /// To be called when it is noted durably elsewhere that this member may lack entries that it
    /// acknowledged, see [`last_stop`](Self::last_stop) and [`lost_tail`](Self::lost_tail); or when
    /// that does not matter.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn loss_recorded(&self) -> Result<()> {
        let mut pending_abort_mark = self.pending_abort_mark.lock();
        if let Some(mark) = &*pending_abort_mark {
            small_file::replace(&*self.disk, &self.root().join(ABORT), mark.as_bytes())?;
        }
        *pending_abort_mark = None;
        self.log.clear_loss()
    }

    /// Why the store refuses writes, once it does: the first failed write or flush.
    pub fn poisoned(&self) -> Option<Arc<str>> {
        self.poison.reason()
    }

    /// Calls `listener` with the reason, once, when a write or flush has failed. It runs on the
    /// thread that met the failure and must not block.
    pub fn on_poison(&self, listener: impl FnOnce(&str) + Send + 'static) {
        self.poison.on_poison(listener);
    }

    /// Persists the state, flushes the log, and notes that the store was left in order. Nothing
    /// may be appended or applied afterwards; reading goes on.
    ///
    /// # Errors
    /// [`Error::Poisoned`], [`Error::Io`], [`Error::Database`]; the next start recovers then.
    pub fn close(&self) -> Result<()> {
        self.state.close()?;
        self.log.sync()?;
        if self.pending_abort_mark.lock().is_some() {
            return Ok(());
        }
        let root = &self.places.root;
        let path = root.join(ABORT);
        match self.disk.remove(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::io("remove", &path)(error));
            }
            _ => {}
        }
        self.disk.sync_dir(root).map_err(Error::io("flush", root))
    }

    /// Notes durably that this store has to be seeded from another member. From the next start on
    /// it does not open until that is done, see [`crate::seed`].
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn want_seed(&self, why: &str) -> Result<()> {
        self.places.want(&*self.disk, why)
    }
}

/// A store's folders, locked.
pub(crate) struct LockedFolders {
    pub(crate) places: Places,
    pub(crate) locks: Vec<Box<dyn Send + Sync>>,
    /// The store is new: a folder had no identity file.
    pub(crate) is_new: bool,
    pub(crate) format: Format,
}

/// Creates and locks a store's folders, and makes sure that they are this member's.
pub(crate) fn lock_places(disk: &Arc<dyn Disk>, options: &StoreOptions) -> Result<LockedFolders> {
    check_segment_bytes(options.segment_bytes)?;
    let root = &options.root;
    create_dir(&**disk, root)?;
    let log_dir = options
        .commit_log_dir
        .clone()
        .unwrap_or_else(|| root.join("commitlog"));
    create_dir(&**disk, &log_dir)?;
    let mut folders = vec![root.clone()];
    if !is_below(&log_dir, root) {
        folders.push(log_dir.clone());
    }
    let mut locks = Vec::new();
    for folder in &folders {
        locks.push(lock(&**disk, folder)?);
    }
    let identity = Identity {
        group: options.group.clone(),
        self_id: options.self_id,
        segment_bytes: options.segment_bytes,
    };
    refuse_unfinished(root)?;
    check_foreign(disk, root, &log_dir)?;
    check_disk_size(disk, &log_dir, options)?;
    for dir in [root, &log_dir] {
        if disk
            .space(dir)
            .is_ok_and(|space| space.available < ROOM_AT_START)
        {
            crate::reserve_file::release(&**disk, dir);
        }
    }
    let (format, is_new) = Format::open(disk, identity, folders)?;
    let places = Places {
        root: root.clone(),
        log: log_dir,
    };
    Ok(LockedFolders {
        places,
        locks,
        is_new,
        format,
    })
}

/// Creates a folder, and flushes the folders above it, so that files in it are found after a power
/// cut.
pub(crate) fn create_dir(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let is_new = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let new: Vec<&Path> = dir.ancestors().take_while(is_new).collect();
    disk.create_dir_all(dir).map_err(Error::io("create", dir))?;
    for dir in new {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or_else(|| Path::new("."));
        disk.sync_dir(parent).map_err(Error::io("flush", parent))?;
    }
    Ok(())
}

/// Whether the folder `inner` is `outer`, or is somewhere in it. Both have to exist.
pub(crate) fn is_below(inner: &Path, outer: &Path) -> bool {
    real(inner).starts_with(real(outer))
}

/// The absolute path without symbolic links, if the file exists.
pub(crate) fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_path_buf())
}

pub(crate) fn lock(disk: &dyn Disk, folder: &Path) -> Result<Box<dyn Send + Sync>> {
    let path = folder.join("lock");
    disk.lock(&path).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => Error::Locked {
            root: folder.to_path_buf(),
            lock: path.clone(),
        },
        _ => Error::io("lock", &path)(error),
    })
}

/// Refuses the store of RocketMQ. It has folders of the same names, and a DLedger member has its
/// log in another folder than its conf says. A new group beside these files would look like one
/// that has lost all messages.
fn check_foreign(disk: &Arc<dyn Disk>, root: &Path, log_dir: &Path) -> Result<()> {
    let identity = root.join(crate::identity::NAME);
    if small_file::read(disk, &identity, 64 * 1024)?.is_some() {
        return Ok(());
    }
    let names = disk.list(root).map_err(Error::io("list", root))?;
    let is_java = |name: &&String| {
        let named = *name == "consumequeue" || name.starts_with("dledger-");
        let path = root.join(name);
        // Tutorials have users create RocketMQ's directories before the first start.
        let is_empty = || disk.list(&path).is_ok_and(|names| names.is_empty());
        // The conf may put RaftMQ's own log into such a folder.
        named && !log_dir.starts_with(&path) && !is_empty()
    };
    let (path, has) = match names.iter().find(is_java) {
        Some(name) => (root, name.as_str()),
        None if has_segments(&**disk, log_dir)? => (log_dir, "commit-log files"),
        None => return Ok(()),
    };
    Err(Error::Inconsistent {
        path: path.to_path_buf(),
        what: format!(
            "it has {has}, but {} is missing: this is not a RaftMQ store. If it is a RocketMQ \
             store, `storetool import` copies it into a new directory. {}",
            identity.display(),
            crate::identity::RESTORE
        ),
    })
}

/// Rejects a disk that is too small, before the identity file fixes the segment size. An existing
/// store still opens: it cannot change its segment size, and its messages must stay readable.
fn check_disk_size(disk: &Arc<dyn Disk>, log_dir: &Path, options: &StoreOptions) -> Result<()> {
    let needed = options.disk_bytes_min;
    let Some(space) = disk
        .space(log_dir)
        .ok()
        .filter(|space| space.total < needed)
    else {
        return Ok(());
    };
    if has_segments(&**disk, log_dir)? {
        tracing::warn!(dir = %log_dir.display(), bytes = space.total, needed,
            "the disk is too small for mappedFileSizeCommitLog; enlarge it");
        return Ok(());
    }
    Err(Error::Option {
        name: "mappedFileSizeCommitLog",
        value: options.segment_bytes,
        allowed: format!(
            "it needs a disk of at least {needed} bytes, and the disk of {} has {}; use a larger \
             disk or smaller segments",
            log_dir.display(),
            space.total
        ),
    })
}

fn check_room(disk: &dyn Disk, folder: &Path) -> Result<()> {
    let space = disk
        .space(folder)
        .map_err(Error::io("query the free space of", folder))?;
    if space.available < ROOM_AT_START {
        let text = format!(
            "no space left: {} bytes are available, startup needs {ROOM_AT_START}",
            space.available
        );
        let source = io::Error::new(io::ErrorKind::StorageFull, text);
        return Err(Error::io("use", folder)(source));
    }
    Ok(())
}

/// Reads from the file `abort` how the store was left, and writes the file for this process, or
/// returns its new content to be written later:
/// - after a stop of the process, once the log is open, which flushes it. If the machine stops
///   before, entries may be lost that were appended with ASYNC_FLUSH;
/// - after a stop of the machine with ASYNC_FLUSH, once the loss is noted elsewhere, so that later
///   starts see it, too.
fn mark_open(
    disk: &Arc<dyn Disk>,
    root: &Path,
    is_new: bool,
    flush: FlushMode,
) -> Result<(LastStop, Option<String>)> {
    let path = root.join(ABORT);
    let boot = disk.boot_id();
    let left = small_file::read(disk, &path, 64 * 1024)?;
    let last_stop = match left.as_deref().map(String::from_utf8_lossy) {
        None if is_new => LastStop::Never,
        None => LastStop::Clean,
        Some(text) if text.lines().next() == Some(&boot) && !boot.is_empty() => LastStop::Process,
        Some(text) => LastStop::Machine {
            // A corrupt file may have said either.
            was_async: text.lines().nth(1) != Some("sync"),
        },
    };
    let mode = match flush {
        FlushMode::Sync => "sync",
        FlushMode::Async { .. } => "async",
    };
    let mark = format!("{boot}\n{mode}\n");
    if let LastStop::Process | LastStop::Machine { was_async: true } = last_stop {
        return Ok((last_stop, Some(mark)));
    }
    small_file::replace(&**disk, &path, mark.as_bytes())?;
    Ok((last_stop, None))
}

#[cfg(test)]
mod tests;
