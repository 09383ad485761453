//! Filling a new store from outside (`storetool import` and `restore`), before any member runs
//! over it.
//!
//! A marker file stands in the folder until the import is finished. While it is there, a member
//! refuses to start over the store, and the next import begins anew. The identity file is written
//! just before the marker is removed.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::committed::CommittedMark;
use crate::disk::{Disk, RealDisk};
use crate::error::{Error, Result};
use crate::identity::{self, Identity};
use crate::inspect::refuse_locked;
use crate::log::base::BaseFile;
use crate::log::{CommitLog, LogBase, StoreLock, base, check_segment_bytes, checkpoint};
use crate::poison::Poison;
use crate::seed::{remove_dir, remove_file};
use crate::small_file;
use crate::state::State;
use crate::store::{COMMITTED, StoreOptions, VOTE, create_dir, is_below, lock, real};
use crate::vote::VoteFile;

/// File name of the marker in the store folder. Its first line is [`MARKER_TEXT`], the rest is the
/// path of the log's folder.
const MARKER: &str = "importing";
const MARKER_TEXT: &[u8] = b"A storetool import into this store was not finished.\n";
/// Names that may be in the folder of a new store already: the lock, the marker, and what
/// administrators and file systems put there.
const IGNORED: [&str; 4] = ["lock", "lost+found", "logs", MARKER];
/// Files that an unfinished import may have left, beside the log and the state.
const LEFTOVERS: [&str; 3] = [VOTE, COMMITTED, identity::NAME];

/// A store that is being filled.
pub struct NewStore {
    /// The commit log.
    pub log: CommitLog,
    /// The state. The caller applies the entries that it appends to the log.
    pub state: State,
    /// The vote.
    pub vote: VoteFile,
    /// The committed mark.
    pub committed: CommittedMark,
    disk: Arc<dyn Disk>,
    identity: Identity,
    root: PathBuf,
    /// Folders that need an identity file; the store folder is the last one.
    folders: Vec<PathBuf>,
}

/// Fails when the store folder holds an import that was not finished.
///
/// # Errors
/// [`Error::Inconsistent`].
pub(crate) fn refuse_unfinished(root: &Path) -> Result<()> {
    if !root.join(MARKER).exists() {
        return Ok(());
    }
    Err(Error::Inconsistent {
        path: root.to_path_buf(),
        what: "an import or restore into this store was not finished; run that storetool command \
               again"
            .to_owned(),
    })
}

impl NewStore {
    /// Fails if [`begin`](Self::begin) would refuse the folders because they are in use. Changes
    /// nothing on disk, so that a caller with much to do before it begins can ask first.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub fn check(options: &StoreOptions) -> Result<()> {
        check_segment_bytes(options.segment_bytes)?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let log_dir = log_dir(options);
        refuse_used_folders(&disk, &options.root, &log_dir)?;
        for folder in [&log_dir, &options.root] {
            refuse_locked(folder)?;
        }
        Ok(())
    }

    /// Creates and locks the folders of a new store. What an unfinished import left there is
    /// removed.
    ///
    /// # Errors
    /// [`Error::Inconsistent`] when the folders contain anything else; [`Error::Locked`],
    /// [`Error::Io`].
    pub fn begin(options: &StoreOptions) -> Result<NewStore> {
        Self::begin_with(options, LogBase::default(), |_, _| Ok(()))
    }

    /// [`begin`](Self::begin) for the copy of a store whose log begins at `base`. `fill` gets the
    /// empty log and the path of the state database, which is opened after it has written both.
    ///
    /// # Errors
    /// As [`begin`](Self::begin) and [`State::open`]; [`Error::Malformed`] for an invalid base; the
    /// error of `fill`.
    pub fn begin_with<E: From<Error>>(
        options: &StoreOptions,
        base: LogBase,
        fill: impl FnOnce(&CommitLog, &Path) -> std::result::Result<(), E>,
    ) -> std::result::Result<NewStore, E> {
        check_segment_bytes(options.segment_bytes)?;
        base.check(options.segment_bytes)
            .map_err(|what| Error::Malformed { what })?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let root = options.root.clone();
        let log_dir = log_dir(options);
        create_dir(&*disk, &root)?;
        let unfinished = refuse_used_folders(&disk, &root, &log_dir)?;
        create_dir(&*disk, &log_dir)?;
        let mut folders = vec![root.clone()];
        if !is_below(&log_dir, &root) {
            folders.insert(0, log_dir.clone());
        }
        let mut locks = Vec::new();
        for folder in &folders {
            locks.push(lock(&*disk, folder)?);
        }
        let text = [MARKER_TEXT, real(&log_dir).as_os_str().as_bytes()].concat();
        small_file::replace(&*disk, &root.join(MARKER), &text)?;
        if unfinished.is_some() {
            remove_leftovers(&folders, &log_dir)?;
        }
        if base != LogBase::default() {
            let (mut file, _) = BaseFile::open(&*disk, &log_dir, options.segment_bytes)?;
            file.save(&base)?;
        }
        let poison = Poison::default();
        let log_options = options.log(log_dir);
        let keep: StoreLock = Arc::new(locks);
        let log = CommitLog::open_with(disk.clone(), log_options, poison.clone(), Some(keep))?;
        let state_dir = root.join("state");
        fill(&log, &state_dir)?;
        let state = State::open(state_dir, log.clone(), options.state.clone())?;
        Ok(NewStore {
            log,
            state,
            vote: VoteFile::new(disk.clone(), root.join(VOTE), poison),
            committed: CommittedMark::open(&*disk, root.join(COMMITTED))?,
            disk,
            identity: Identity {
                group: options.group.clone(),
                self_id: options.self_id,
                segment_bytes: options.segment_bytes,
            },
            root,
            folders,
        })
    }

    /// Makes everything durable, and turns the folder into a store that a member can open.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Database`], [`Error::Poisoned`]: the import is not finished then.
    pub fn finish(self) -> Result<()> {
        self.state.close()?;
        self.log.sync()?;
        let format = self.state.feature_level();
        for folder in &self.folders {
            self.identity.write(&*self.disk, folder, format)?;
        }
        let marker = self.root.join(MARKER);
        self.disk
            .remove(&marker)
            .map_err(Error::io("remove", &marker))?;
        self.disk
            .sync_dir(&self.root)
            .map_err(Error::io("flush", &self.root))
    }
}

fn log_dir(options: &StoreOptions) -> PathBuf {
    let given = options.commit_log_dir.clone();
    given.unwrap_or_else(|| options.root.join("commitlog"))
}

/// Refuses folders that hold anything but an unfinished import. Returns the folder in which that
/// import has its log, if there is one.
fn refuse_used_folders(
    disk: &Arc<dyn Disk>,
    root: &Path,
    log_dir: &Path,
) -> Result<Option<PathBuf>> {
    let unfinished = log_of_unfinished(disk, root)?;
    if unfinished.is_none() {
        refuse_used(root, log_dir)?;
    }
    // The unfinished import may have had its log in another folder than this one.
    if unfinished.as_ref() != Some(&real(log_dir)) {
        refuse_used(log_dir, log_dir)?;
    }
    Ok(unfinished)
}

/// Folder in which an unfinished import into this store has its log; `None` if there is no such
/// import.
fn log_of_unfinished(disk: &Arc<dyn Disk>, root: &Path) -> Result<Option<PathBuf>> {
    let Some(text) = small_file::read(disk, &root.join(MARKER), 64 * 1024)? else {
        return Ok(None);
    };
    let log_dir = text.strip_prefix(MARKER_TEXT).unwrap_or_default();
    Ok(Some(if log_dir.is_empty() {
        // An earlier version wrote no path.
        real(&root.join("commitlog"))
    } else {
        PathBuf::from(OsStr::from_bytes(log_dir))
    }))
}

/// Refuses a folder that holds anything already, except for an empty folder of the log.
fn refuse_used(folder: &Path, log_dir: &Path) -> Result<()> {
    let list = |dir: &Path| match RealDisk.list(dir) {
        Ok(names) => Ok(names),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(Error::io("list", dir)(error)),
    };
    for name in list(folder)? {
        if IGNORED.contains(&name.as_str()) {
            continue;
        }
        let path = folder.join(&name);
        let inside = if path == *log_dir {
            list(&path)?
        } else {
            vec![name]
        };
        if let Some(name) = inside.iter().find(|name| !IGNORED.contains(&name.as_str())) {
            return Err(Error::Inconsistent {
                path: folder.to_path_buf(),
                what: format!(
                    "it contains {name}; storetool needs an empty directory for a new store"
                ),
            });
        }
    }
    Ok(())
}

fn remove_leftovers(folders: &[PathBuf], log_dir: &Path) -> Result<()> {
    for folder in folders {
        remove_dir(&folder.join("state"))?;
        for name in LEFTOVERS {
            remove_file(&folder.join(name))?;
        }
    }
    for segment in crate::inspect::segments(log_dir)? {
        remove_file(&segment.path)?;
    }
    remove_file(&log_dir.join(base::NAME))?;
    remove_file(&log_dir.join(checkpoint::NAME))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::entry::{EntryKind, LogId, NewEntry};
    use crate::store::Store;

    fn options(root: &Path, log_dir: Option<PathBuf>) -> StoreOptions {
        let mut options = StoreOptions::new(root, "g", 0);
        options.segment_bytes = 4096;
        options.commit_log_dir = log_dir;
        options
    }

    fn fill(store: &NewStore, count: u64) {
        let entries = (0..count).map(|index| NewEntry::Fresh {
            id: LogId::new(1, index),
            kind: EntryKind::Blank,
            command_len: 0,
            body: BytesMut::from(&[1u8; 1000][..]),
        });
        store.log.append(entries, Box::new(drop)).unwrap();
        let entries = store.log.read(0, count, None).unwrap();
        store.state.apply(&entries).unwrap();
    }

    /// A finished import opens as a store; an unfinished one is refused until it is imported again.
    #[test]
    fn finished_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        for log_dir in [None, Some(dir.path().join("elsewhere"))] {
            let root = dir.path().join(format!("store{}", log_dir.is_some()));
            let options = options(&root, log_dir);
            let new = NewStore::begin(&options).unwrap();
            fill(&new, 20);
            new.state.persist().unwrap();
            drop(new);
            let error = Store::open(options.clone()).unwrap_err().to_string();
            assert!(error.contains("not finished"), "{error}");

            let new = NewStore::begin(&options).unwrap();
            assert_eq!(new.log.last(), None);
            fill(&new, 7);
            new.finish().unwrap();
            let store = Store::open(options.clone()).unwrap();
            assert_eq!(store.log.last(), Some(LogId::new(1, 6)));
            assert_eq!(store.state.applied(), Some(LogId::new(1, 6)));
            drop(store);
            let error = NewStore::begin(&options).err().unwrap().to_string();
            assert!(error.contains("needs an empty directory"), "{error}");
        }
    }

    /// An unfinished import is begun anew only where it had its log: the log of another store stays.
    #[test]
    fn the_log_of_another_store_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (root, other) = (dir.path().join("store"), dir.path().join("other"));
        let segment = other.join(format!("{:020}", 0));
        std::fs::create_dir(&other).unwrap();
        std::fs::write(&segment, b"x").unwrap();
        for first in [None, Some(dir.path().join("first"))] {
            drop(NewStore::begin(&options(&root, first.clone())).unwrap());
            let to_other = options(&root, Some(other.clone()));
            let error = NewStore::begin(&to_other).err().unwrap().to_string();
            assert!(error.contains("needs an empty directory"), "{error}");
            assert!(segment.exists());
            drop(NewStore::begin(&options(&root, first)).unwrap());
        }
        // The marker of an earlier version has no path.
        std::fs::write(root.join(MARKER), MARKER_TEXT).unwrap();
        assert!(NewStore::begin(&options(&root, Some(other))).is_err());
        assert!(segment.exists());
        drop(NewStore::begin(&options(&root, None)).unwrap());
    }

    /// The check refuses what an import would refuse, and leaves the disk as it is.
    #[test]
    fn a_check_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(&dir.path().join("store"), Some(dir.path().join("log")));
        NewStore::check(&options).unwrap();
        assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none());

        let under_way = NewStore::begin(&options).unwrap();
        let refused = NewStore::check(&options).unwrap_err().to_string();
        let by_import = NewStore::begin(&options).err().unwrap().to_string();
        assert_eq!(refused, by_import);
        drop(under_way);
        NewStore::check(&options).unwrap();

        NewStore::begin(&options).unwrap().finish().unwrap();
        let refused = NewStore::check(&options).unwrap_err().to_string();
        let by_import = NewStore::begin(&options).err().unwrap().to_string();
        assert_eq!(refused, by_import);
    }

    /// Files of other programs are never touched.
    #[test]
    fn used_folders_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("commitlog")).unwrap();
        drop(NewStore::begin(&options(dir.path(), None)).unwrap());
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("anything"), b"x").unwrap();
        let error = NewStore::begin(&options(dir.path(), None)).err().unwrap();
        assert!(error.to_string().contains("anything"), "{error}");
        assert!(!dir.path().join("commitlog").exists());
    }
}
