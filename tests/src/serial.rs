//! Locks between processes. Benchmarks run one at a time, or they would distort each other.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

use anyhow::{Context, Result};

/// Held by the one process that may continue.
#[derive(Debug)]
pub struct Turn {
    _file: File,
}

/// Waits until no other benchmark runs.
pub fn turn() -> Result<Turn> {
    lock(&std::env::temp_dir().join("raftmq-tests.lock"))
}

/// Waits for an exclusive lock on a file, which is created if needed.
pub fn lock(path: &Path) -> Result<Turn> {
    // Another user may own the file.
    let file = File::open(path).or_else(|_| File::create(path));
    let file = file.with_context(|| format!("open {}", path.display()))?;
    // SAFETY: a plain system call on a descriptor that `file` keeps open.
    let taken = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX) };
    if taken != 0 {
        return Err(std::io::Error::last_os_error()).context("lock the turn file");
    }
    Ok(Turn { _file: file })
}
