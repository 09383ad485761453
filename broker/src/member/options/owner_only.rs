//! Keeps other users out of stores and backups, which hold messages and passwords.
//!
//! Only directories are changed: without access to one, nobody reaches the files below it.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use raftmq_store::StoreOptions;

const OTHERS: u32 = 0o077;
const STICKY: u32 = 0o1000;

/// The subdirectories of a store's root, apart from the commit log.
const PARTS: [&str; 4] = ["state", "state.damaged", "seed", "seeds"];

/// Removes the permissions of group and others from an existing directory, unless it belongs to
/// another user, as a Kubernetes volume does, or has subdirectories that `is_own` does not know:
/// a store's root may be `/data`, which other programs use too.
///
/// # Errors
/// A warning that says why the directory stays open to others.
pub fn restrict(dir: &Path, is_own: impl Fn(&Path) -> bool) -> Result<(), String> {
    let attempt = || {
        let metadata = match dir.metadata() {
            Ok(metadata) if metadata.is_dir() && metadata.mode() & OTHERS != 0 => metadata,
            _ => return Ok(()),
        };
        if metadata.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other("it belongs to another user"));
        }
        let mut entries = dir.read_dir()?.flatten().map(|entry| entry.path());
        let is_foreign = |it: &Path| it.is_dir() && !it.ends_with("lost+found") && !is_own(it);
        if metadata.mode() & STICKY != 0 || entries.any(|entry| is_foreign(&entry)) {
            return Err(io::Error::other("other programs seem to use it"));
        }
        fs::set_permissions(dir, Permissions::from_mode(metadata.mode() & !OTHERS))
    };
    attempt().map_err(|why| format!("{} stays accessible to other users: {why}", dir.display()))
}

/// Restricts the directories of a store that exist. Where the root has to stay open, restricts
/// the directories in it. Returns warnings.
pub fn restrict_store(store: &StoreOptions) -> Vec<String> {
    let log = store.commit_log_dir.as_deref();
    let is_own = |dir: &Path| {
        log.is_some_and(|log| log.starts_with(dir)) || PARTS.iter().any(|it| dir.ends_with(it))
    };
    let mut results = vec![restrict(&store.root, is_own)];
    if results[0].is_err() {
        results.extend(PARTS.map(|part| restrict(&store.root.join(part), |_| true)));
    }
    results.extend(log.map(|log| restrict(log, is_own)));
    results.into_iter().filter_map(Result::err).collect()
}

/// Creates the directories of a store durably and restricts them, before seeding fills them.
/// Opening the store reports any failure.
pub(crate) fn prepare_store(store: &StoreOptions) {
    for dir in store.commit_log_dir.iter().chain([&store.root]) {
        let missing = dir.ancestors().take_while(|it| !it.is_dir()).count();
        if fs::create_dir_all(dir).is_ok() {
            for parent in dir.ancestors().skip(1).take(missing) {
                drop(File::open(Path::new(".").join(parent)).and_then(|it| it.sync_all()));
            }
        }
    }
    restrict_store(store);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_root_stays_open_and_its_parts_do_not() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        let store = StoreOptions {
            commit_log_dir: Some(root.join("commitlog")),
            ..StoreOptions::new(&root, "g", 0)
        };
        let mode = |name| root.join(name).metadata().unwrap().mode() & 0o777;
        prepare_store(&store);
        assert_eq!(["", "commitlog"].map(mode), [0o700; 2]);

        let names = ["", "commitlog", "state", "postgres"];
        for name in names {
            fs::create_dir_all(root.join(name)).unwrap();
            fs::set_permissions(root.join(name), Permissions::from_mode(0o755)).unwrap();
        }
        assert!(restrict_store(&store)[0].contains("other programs"));
        assert_eq!(names.map(mode), [0o755, 0o700, 0o700, 0o755]);
        fs::remove_dir(root.join("postgres")).unwrap();
        assert_eq!((restrict_store(&store).len(), mode("")), (0, 0o700));
    }
}
