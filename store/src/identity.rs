//! The identity file: group and member that a store belongs to, its segment size, and its format.
//! It is checked at every start, so that a member is not pointed at another one's store by mistake,
//! and a version of RaftMQ that is too old does not open the store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_proto::table;

use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::small_file;

/// File name in the store folder.
pub(crate) const NAME: &str = "identity";
/// Newest format that this version opens. A store's format is the feature level of its state.
pub const FORMAT_NEWEST: u32 = table::FEATURE_LEVEL_NEWEST;
/// The remedy for a corrupt file. It is not rewritten automatically, as nothing else tells whose
/// store this is.
pub(crate) const RESTORE: &str = "If the identity file is corrupt or lost, copy it from another \
    member of the group and set its dLegerSelfId to this member's";
/// Format of a new store.
const FORMAT_OLDEST: u32 = 1;

/// What the identity file holds, as `key=value` lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The broker group's name (`dLegerGroup`).
    pub group: String,
    /// This member's id; `dLegerSelfId` without its `n`.
    pub self_id: u64,
    /// Bytes of a commit-log segment (`mappedFileSizeCommitLog`).
    pub segment_bytes: u64,
}

impl Identity {
    fn lines(&self) -> [(&'static str, String); 3] {
        [
            ("dLegerGroup", self.group.clone()),
            ("dLegerSelfId", format!("n{}", self.self_id)),
            ("mappedFileSizeCommitLog", self.segment_bytes.to_string()),
        ]
    }

    /// Writes the identity file of a store with this format into `dir`.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path, format: u32) -> Result<()> {
        let mut text = format!("# Written by RaftMQ. Do not edit.\nformat={format}\n");
        for (key, value) in self.lines() {
            text.push_str(&format!("{key}={value}\n"));
        }
        small_file::replace(disk, &dir.join(NAME), text.as_bytes())
    }

    /// Compares with the identity file in `dir`, or creates it. Returns the store's format; `None`
    /// when the file was created.
    ///
    /// # Errors
    /// [`Error::Identity`] names the first value that differs, [`Error::Inconsistent`] a format that is too new.
    pub(crate) fn check_or_create(&self, disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<u32>> {
        let path = dir.join(NAME);
        let Some(bytes) = small_file::read(disk, &path, 64 * 1024)? else {
            self.write(&**disk, dir, FORMAT_OLDEST)?;
            return Ok(None);
        };
        let text = String::from_utf8_lossy(&bytes);
        let stored = |key: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
                .map(str::trim)
        };
        let missing = |key: &str| Error::Corrupt {
            path: path.clone(),
            offset: 0,
            what: format!("it has no line {key}=. {RESTORE}"),
        };
        let format = stored("format").ok_or_else(|| missing("format"))?;
        let known = format.parse().ok();
        let known = known.filter(|format| (FORMAT_OLDEST..=FORMAT_NEWEST).contains(format));
        let Some(known) = known else {
            let what = format!(
                "it says format={format}, and this version of RaftMQ opens formats {FORMAT_OLDEST} to {FORMAT_NEWEST}: start the \
                 newer version that wrote the store. {RESTORE}"
            );
            return Err(Error::Inconsistent { path, what });
        };
        for (key, wanted) in self.lines() {
            let value = stored(key).ok_or_else(|| missing(key))?;
            if value != wanted {
                return Err(Error::Identity {
                    stored: value.to_owned(),
                    path,
                    key,
                    wanted,
                });
            }
        }
        Ok(Some(known))
    }
}

/// The format that a store's identity files name.
///
/// It is raised before the state database gets the first row of a new feature level. A version of
/// RaftMQ that does not know the level then refuses the store and leaves it as it is. Without this,
/// it would take the database for damaged and put it aside.
pub(crate) struct Format {
    disk: Arc<dyn Disk>,
    identity: Identity,
    folders: Vec<PathBuf>,
    named: Mutex<u32>,
}

impl Format {
    /// Checks the identity files in the folders of a store, or creates them. True when one was created.
    ///
    /// # Errors
    /// As [`Identity::check_or_create`].
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        identity: Identity,
        folders: Vec<PathBuf>,
    ) -> Result<(Format, bool)> {
        let (mut named, mut is_new) = (FORMAT_NEWEST, false);
        for folder in &folders {
            let format = identity.check_or_create(disk, folder)?;
            is_new |= format.is_none();
            named = named.min(format.unwrap_or(FORMAT_OLDEST));
        }
        let format = Format {
            disk: disk.clone(),
            identity,
            folders,
            named: Mutex::new(named),
        };
        Ok((format, is_new))
    }

    /// Writes this format into the identity files, durably, unless they have it or a newer one.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn raise(&self, format: u32) -> Result<()> {
        let mut named = self.named.lock();
        if *named < format {
            for folder in &self.folders {
                self.identity.write(&*self.disk, folder, format)?;
            }
            *named = format;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    /// Each difference is an error with the file and both values.
    #[test]
    fn differences_are_named() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let dir = Path::new("/store");
        let mine = Identity {
            group: "a=b".to_owned(),
            self_id: 0,
            segment_bytes: 4096,
        };
        assert_eq!(mine.check_or_create(&disk, dir).unwrap(), None);
        assert_eq!(mine.check_or_create(&disk, dir).unwrap(), Some(1));
        let others = [
            (
                Identity {
                    group: "c".to_owned(),
                    ..mine.clone()
                },
                "dLegerGroup=a=b",
                "dLegerGroup=c",
            ),
            (
                Identity {
                    self_id: 1,
                    ..mine.clone()
                },
                "dLegerSelfId=n0",
                "dLegerSelfId=n1",
            ),
            (
                Identity {
                    segment_bytes: 8192,
                    ..mine
                },
                "=4096",
                "=8192",
            ),
        ];
        for (other, stored, wanted) in others {
            let error = other.check_or_create(&disk, dir).unwrap_err().to_string();
            for part in ["/store/identity", stored, wanted] {
                assert!(error.contains(part), "{error}");
            }
            assert_eq!(error.lines().count(), 1);
        }
    }

    #[test]
    fn a_corrupt_file_is_harmless_or_names_the_remedy() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let (dir, path) = (Path::new("/store"), Path::new("/store/identity"));
        let identity = Identity {
            group: "g".to_owned(),
            self_id: 0,
            segment_bytes: 4096,
        };
        identity.write(&*disk, dir, FORMAT_NEWEST).unwrap();
        let intact = small_file::read(&disk, path, 4096).unwrap().unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 2;
            for bytes in [&flipped, &intact[..at]] {
                small_file::replace(&*disk, path, bytes).unwrap();
                if let Err(error) = identity.check_or_create(&disk, dir) {
                    assert!(error.to_string().contains(RESTORE), "{error}");
                }
            }
        }
    }

    /// The format only rises, in all folders, and one of a later version is refused with the cause.
    #[test]
    fn the_format_follows_the_feature_level() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let identity = Identity {
            group: "g".to_owned(),
            self_id: 0,
            segment_bytes: 4096,
        };
        let folders = ["/store", "/log"].map(PathBuf::from);
        let open = || Format::open(&disk, identity.clone(), folders.to_vec());
        let named = || {
            let format = |dir| identity.check_or_create(&disk, dir).unwrap();
            folders.each_ref().map(|dir| format(dir).unwrap())
        };
        let (format, is_new) = open().unwrap();
        assert!(is_new);
        format.raise(1).unwrap();
        assert_eq!(named(), [1, 1]);
        format.raise(2).unwrap();
        format.raise(1).unwrap();
        assert_eq!(named(), [2, 2]);

        // As after a crash between the two writes: one folder still has the old format.
        identity.write(&*disk, &folders[1], 1).unwrap();
        let (format, is_new) = open().unwrap();
        assert!(!is_new);
        format.raise(2).unwrap();
        assert_eq!(named(), [2, 2]);

        identity
            .write(&*disk, &folders[0], FORMAT_NEWEST + 1)
            .unwrap();
        let error = open().err().unwrap().to_string();
        assert!(error.contains("/store/identity") && error.contains("formats 1 to"));
    }
}
