//! Notices that a store is a file copy, or a snapshot on another volume.
//!
//! A copy may be older than what its member has acknowledged and voted for, and its content cannot
//! show that. So each start writes the file `birth`, which holds its own creation time. A copy of
//! that file was created later than it says. A disk snapshot keeps the time, so the file also names
//! its volume. A volume that is rolled back in place is not noticed here. Linux reports no creation
//! times before version 4.11, and the file then holds the number and generation of its inode.
//!
//! Invariant: a voter's copy loses its vote before its `birth` file is renewed. It then recovers as
//! after any loss, and a group that consists of copies begins a new history.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use raftmq_raft::offline::{self, Ballot};
use raftmq_raft::{GroupOptions, StartError};
use raftmq_store::Store;
use rustix::fs::{major, minor};

const BIRTH: &str = "birth";
/// The attributes in sysfs that identify a volume wherever it is attached: those of NVMe, SCSI,
/// virtio, device mapper and loop devices. A file system's UUID would not do, as a snapshot has it.
const VOLUME_IDS: [&str; 5] = [
    "wwid",
    "device/wwid",
    "serial",
    "dm/uuid",
    "loop/backing_file",
];

/// Discards the vote of a copied store. To be called before the member joins its group.
pub(super) fn check(store: &Store, options: &GroupOptions) -> Result<(), StartError> {
    let path = store.root().join(BIRTH);
    // A standby or a learner has no vote that could count, and a takeover begins a new history.
    if is_copy(&path) && is_voter(store, options.self_id) {
        tracing::warn!(group = %options.group, member = options.self_id,
            "this store is a file copy or is on another volume, and may lack entries that its \
             member has acknowledged: the member does not vote until it has caught up");
        let lost = Ballot {
            vote: None,
            recovering: true,
        };
        store.vote.save(&lost.encode()).map_err(StartError::Open)?;
    }
    if let Err(error) = renew(&path) {
        tracing::warn!(%error, path = %path.display(),
            "cannot record a creation time; a file copy of this store will not be noticed");
    }
    Ok(())
}

/// Also true if the membership is unknown.
fn is_voter(store: &Store, id: u64) -> bool {
    let members = (store.state.membership()).and_then(|(_, body)| offline::members(&body).ok());
    members.is_none_or(|all| all.iter().any(|it| it.id == id && it.voter))
}

/// The creation time of a file, in nanoseconds.
fn created(path: &Path) -> io::Result<u128> {
    let since_epoch = fs::metadata(path)?.created()?.duration_since(UNIX_EPOCH);
    Ok(since_epoch.map_err(io::Error::other)?.as_nanos())
}

/// A file's inode number, which a later file may get too, and its generation, which then differs.
fn inode(path: &Path) -> io::Result<u128> {
    let file = File::open(path)?;
    let mut generation = 0_u64;
    // SAFETY: the descriptor is open, and the kernel writes at most a `long`.
    if unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETVERSION, &mut generation) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(u128::from(file.metadata()?.ino()) << 64 | u128::from(generation))
}

/// The ID of the volume that holds a file, and the attribute that it is from.
fn volume_of(path: &Path) -> Option<(&'static str, String)> {
    let device = fs::metadata(path).ok()?.dev();
    let directory = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    volume_id(Path::new(&directory))
}

/// `device` is a block device's directory in sysfs.
fn volume_id(device: &Path) -> Option<(&'static str, String)> {
    let is_partition = device.join("partition").exists();
    let disk = device.join(if is_partition { ".." } else { "." });
    VOLUME_IDS.into_iter().find_map(|attribute| {
        let id = fs::read(disk.join(attribute)).ok()?;
        let id = id.trim_ascii().escape_ascii().to_string();
        (!id.is_empty()).then_some((attribute, id))
    })
}

fn is_copy(path: &Path) -> bool {
    let Ok(content) = fs::read_to_string(path) else {
        return false;
    };
    let mut lines = content.lines();
    let mark = lines.next().and_then(|it| it.trim().parse().ok());
    // Either one counts, so that a kernel upgrade does not turn a store into a copy.
    let is_same_file = mark.is_some() && [created(path).ok(), inode(path).ok()].contains(&mark);
    // Another driver, or a container without sysfs, says nothing about the volume.
    let volumes = (lines.next().and_then(|it| it.split_once('='))).zip(volume_of(path));
    let is_moved = volumes.is_some_and(|(was, is)| was.0 == is.0 && was.1 != is.1);
    !is_same_file || is_moved
}

/// Always makes a new file, so that a copy is also noticed after it has overwritten this one.
fn renew(path: &Path) -> io::Result<()> {
    let next = path.with_extension("next");
    let write = || {
        let mut file = File::create(&next)?;
        writeln!(file, "{}", created(&next).or_else(|_| inode(&next))?)?;
        if let Some((attribute, id)) = volume_of(&next) {
            writeln!(file, "{attribute}={id}")?;
        }
        file.sync_all()?;
        fs::rename(&next, path)?;
        // Some file systems report the time of the last change, and every start would find a copy.
        match is_copy(path) {
            true => Err(io::Error::other("the file system does not keep it")),
            false => Ok(()),
        }
    };
    write().inspect_err(|_| {
        drop(fs::remove_file(&next));
        drop(fs::remove_file(path));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_noticed_and_a_move_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let [path, moved, copy] = [BIRTH, "moved", "copy"].map(|it| dir.path().join(it));
        assert!(!is_copy(&path), "a store of an earlier version");
        renew(&path).unwrap();
        fs::rename(&path, &moved).unwrap();
        assert!(!is_copy(&moved));
        // File times advance in ticks of the kernel's clock.
        while created(&copy).ok() <= created(&moved).ok() {
            drop(fs::remove_file(&copy));
            fs::copy(&moved, &copy).unwrap();
        }
        assert!(is_copy(&copy));
        renew(&path).unwrap();
        fs::write(&path, fs::read(&copy).unwrap()).unwrap();
        assert!(is_copy(&path), "overwritten in place");
        renew(&path).unwrap();
        assert!(!is_copy(&path));
    }

    #[test]
    fn a_partition_has_the_id_of_its_disk() {
        let disk = tempfile::tempdir().unwrap();
        let (serial, partition) = (disk.path().join("serial"), disk.path().join("vdb1"));
        fs::create_dir(&partition).unwrap();
        fs::write(partition.join("partition"), "1\n").unwrap();
        fs::write(&serial, "\n").unwrap();
        assert_eq!(volume_id(&partition), None);
        fs::write(&serial, "vol-7  \n").unwrap();
        for device in [disk.path(), &partition] {
            assert_eq!(volume_id(device), Some(("serial", "vol-7".to_owned())));
        }
    }
}
