//! Errors of the store: one kind for each thing that a caller may do next.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Result of a store operation.
pub type Result<T> = std::result::Result<T, Error>;

/// An error of the store. Every text is one line and names the file or the value concerned.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// What was tried, as in "cannot *open*".
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// Another process holds the store.
    #[error("store {} is in use by another process (it holds the lock {})", root.display(), lock.display())]
    Locked {
        /// The store folder.
        root: PathBuf,
        /// The lock file.
        lock: PathBuf,
    },
    /// The store belongs to another group or member, or has another segment size.
    #[error("{} has {key}={stored}, but the configuration has {key}={wanted}: this store belongs \
        to another member or was created with other settings. If it is the right store, set \
        {key}={stored}. {}", path.display(), crate::identity::RESTORE)]
    Identity {
        /// The identity file.
        path: PathBuf,
        /// Which value differs.
        key: &'static str,
        /// The value in the file.
        stored: String,
        /// The value asked for.
        wanted: String,
    },
    /// An option is outside its range.
    #[error("{name} = {value} is invalid: {allowed}")]
    Option {
        /// Name of the option.
        name: &'static str,
        /// The value given.
        value: u64,
        /// What is allowed.
        allowed: String,
    },
    /// Bytes on disk are not what was written there.
    #[error("{} is corrupt at byte {offset}: {what}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Byte offset in the file.
        offset: u64,
        /// What is wrong there.
        what: String,
    },
    /// The parts of a store do not fit together, as when the state is ahead of the log, or a folder
    /// is not (yet) a store that this version can use.
    #[error("{}: {what}", path.display())]
    Inconsistent {
        /// The folder or file that does not fit.
        path: PathBuf,
        /// What does not fit.
        what: String,
    },
    /// An entry does not continue the log: wrong index, term, position or chain.
    #[error("entry does not continue the log: {what}")]
    Diverged {
        /// Which field, expected and found value.
        what: String,
    },
    /// An entry given to append (or received from a peer) is malformed.
    #[error("malformed entry: {what}")]
    Malformed {
        /// What is wrong.
        what: String,
    },
    /// An entry is larger than a segment or than [`crate::entry::ENTRY_MAX`].
    #[error("entry of {size} bytes exceeds the limit of {max} bytes")]
    EntryTooLarge {
        /// Size of header and body.
        size: u64,
        /// The limit: the smaller of the segment size and `ENTRY_MAX`.
        max: u64,
    },
    /// A log index outside the log.
    #[error("log index {index} is outside the log ({first}..{next})")]
    OutOfRange {
        /// The index asked for.
        index: u64,
        /// First index of the log.
        first: u64,
        /// The index after the last.
        next: u64,
    },
    /// A truncation below what is committed.
    #[error("cannot truncate the log after {after:?}: index {committed} is committed")]
    TruncateCommitted {
        /// Last index that was to stay.
        after: Option<u64>,
        /// Index of the last committed entry.
        committed: u64,
    },
    /// No record at this physical offset, or it is not readable (yet).
    #[error("no message at physical offset {offset}: {what}")]
    NoRecord {
        /// The physical offset asked for.
        offset: u64,
        /// Why.
        what: &'static str,
    },
    /// A read within [`crate::cached::only`] would have to wait for the disk.
    #[error("the data is not in memory")]
    NotCached,
    /// An earlier write or flush failed; the store refuses all later ones.
    #[error("store is poisoned: {0}")]
    Poisoned(Arc<str>),
    /// The state database failed.
    #[error("state database {}: {source}", path.display())]
    Database {
        /// Folder of the database.
        path: PathBuf,
        /// RocksDB's answer.
        source: rocksdb::Error,
    },
    /// The state database cannot be relied on. What it held follows from the commit log, or can
    /// be copied from another member.
    #[error("state database {} is corrupt: {what}", path.display())]
    StateDamaged {
        /// Folder of the database.
        path: PathBuf,
        /// What was found.
        what: String,
    },
    /// The log begins after the entry that the state needs next, so the state cannot be built from
    /// it.
    #[error("the state in {} needs entry {next}, but the commit log starts at {first}: the state \
        must be copied from another member", path.display())]
    NeedsSeed {
        /// Folder of the state database.
        path: PathBuf,
        /// Index after the last entry that the state has.
        next: u64,
        /// First index of the log.
        first: u64,
    },
    /// The store has to be seeded from another member before it can be opened, see [`crate::seed`].
    #[error("store {} must be seeded from another member: {why}", root.display())]
    SeedWanted {
        /// The store folder.
        root: PathBuf,
        /// Why.
        why: String,
    },
    /// The store is closed.
    #[error("store is closed")]
    Closed,
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_path_buf();
        move |source| Error::Io {
            action,
            path,
            source,
        }
    }

    /// An [`Error::Io`] for a crate that puts files into a store itself, as seeding does.
    pub fn file(action: &'static str, path: &Path, source: io::Error) -> Error {
        Error::io(action, path)(source)
    }

    /// True when the disk had no room for a write.
    pub fn is_no_space(&self) -> bool {
        match self {
            Error::Io { source, .. } => matches!(
                source.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            ),
            _ => false,
        }
    }
}
