//! A RocksDB handle that any thread may open or drop while the process exits.
//!
//! `exit` destroys RocksDB's global mutexes, and opening or closing a database after that aborts
//! the process. Threads that nobody joins, such as the scrubber's, can hold the last reference.

use std::mem::ManuallyDrop;
use std::sync::{Once, PoisonError, RwLock};

use rocksdb::DB;

use crate::error::{Error, Result};

/// Whether the process exits. Invariant: a database is opened or closed only under a read lock
/// that shows `false`.
static EXITING: RwLock<bool> = RwLock::new(false);

extern "C" fn note_exit() {
    *EXITING.write().unwrap_or_else(PoisonError::into_inner) = true;
}

/// An open database.
#[derive(derive_more::Deref)]
#[deref(forward)]
pub(crate) struct Database(ManuallyDrop<DB>);

impl Database {
    /// Calls `open`, unless the process exits.
    pub(super) fn open(open: impl FnOnce() -> Result<DB>) -> Result<Database> {
        static REGISTER: Once = Once::new();
        let exiting = EXITING.read().unwrap_or_else(PoisonError::into_inner);
        if *exiting {
            return Err(Error::Closed);
        }
        let opened = open();
        // Exit handlers run in reverse order, and the first open registers some of RocksDB's.
        REGISTER.call_once(|| {
            // SAFETY: the handler does not unwind, and uses only a static without a destructor.
            unsafe { libc::atexit(note_exit) };
        });
        Ok(Database(ManuallyDrop::new(opened?)))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        let exiting = EXITING.read().unwrap_or_else(PoisonError::into_inner);
        // A database that is left open recovers as after a crash.
        if !*exiting {
            // SAFETY: this is the last use of the field.
            unsafe { ManuallyDrop::drop(&mut self.0) };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use parking_lot::Mutex;

    use super::*;

    static LATE: Mutex<Option<Database>> = Mutex::new(None);

    extern "C" fn drop_late() {
        LATE.lock().take();
    }

    /// Runs itself as a child, which drops a database after RocksDB's exit handlers.
    #[test]
    fn dropping_during_exit_closes_nothing() {
        const DIRECTORY: &str = "RAFTMQ_TEST_LATE_DATABASE";
        if let Some(path) = std::env::var_os(DIRECTORY) {
            // SAFETY: the handler does not unwind.
            unsafe { libc::atexit(drop_late) };
            let db = Database::open(|| Ok(DB::open_default(&path).unwrap())).unwrap();
            *LATE.lock() = Some(db);
            // RocksDB's timer thread works right after the open, and must not race with the exit.
            #[allow(clippy::disallowed_methods, reason = "that work cannot be observed")]
            std::thread::sleep(std::time::Duration::from_millis(200));
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let child = Command::new(std::env::current_exe().unwrap())
            .arg("dropping_during_exit_closes_nothing")
            .env(DIRECTORY, directory.path())
            .output()
            .unwrap();
        assert!(child.status.success(), "{child:?}");
        let log = std::fs::read_to_string(directory.path().join("LOG")).unwrap();
        assert!(!log.contains("Shutdown"), "the database was closed");
    }
}
