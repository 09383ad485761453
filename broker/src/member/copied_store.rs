//! Notices that a store is a file copy.
//!
//! A copy may be older than what its member has acknowledged and voted for, and its content cannot
//! show that. So each start writes the file `birth`, which holds its own creation time. A copy of
//! that file was created later than it says. A disk snapshot keeps the time, and is not noticed.
//!
//! Invariant: a voter's copy loses its vote before its `birth` file is renewed. It then recovers as
//! after any loss, and a group that consists of copies begins a new history.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use raftmq_raft::offline::{self, Ballot};
use raftmq_raft::{GroupOptions, StartError};
use raftmq_store::Store;

const BIRTH: &str = "birth";

/// Discards the vote of a copied store. To be called before the member joins its group.
pub(super) fn check(store: &Store, options: &GroupOptions) -> Result<(), StartError> {
    let path = store.root().join(BIRTH);
    // A standby or a learner has no vote that could count, and a takeover begins a new history.
    if is_copy(&path) && is_voter(store, options.self_id) {
        tracing::warn!(group = %options.group, member = options.self_id,
            "this store is a file copy, and may lack entries that its member has acknowledged: \
             the member does not vote until it has caught up");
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

fn is_copy(path: &Path) -> bool {
    let recorded = fs::read_to_string(path).map(|it| it.trim().parse().ok());
    recorded.is_ok_and(|recorded| recorded.is_none() || recorded != created(path).ok())
}

/// Always makes a new file, so that a copy is also noticed after it has overwritten this one.
fn renew(path: &Path) -> io::Result<()> {
    let next = path.with_extension("next");
    let write = || {
        let mut file = File::create(&next)?;
        writeln!(file, "{}", created(&next)?)?;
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
}
