//! Slow and failing flushes, hung disks and wrong clocks in unmodified programs: a small library in
//! C (`fault.c`) is preloaded and replaces some functions of libc.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// How flushes of a commit log go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// As the disk does it.
    Well,
    /// Not before this time is over.
    Slow(Duration),
    /// With an I/O error.
    Failing,
}

/// The environment variable that names the directory to which a [`Hang`] applies.
pub const STORE_VARIABLE: &str = "RAFTMQ_TEST_STORE";

/// Which calls on the files of a store block.
///
/// No file system is really frozen. So a blocked process can be killed, and a test that dies leaves
/// nothing to thaw.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hang {
    /// None.
    Nothing = 0,
    /// Flushes. Writes still reach the page cache.
    Flushes = 1,
    /// Flushes and all changes, as after `fsfreeze`. Reads continue.
    Writes = 2,
}

/// The compiled library, and the files that tell it which faults each member has.
#[derive(Debug)]
pub struct Library {
    folder: PathBuf,
    library: PathBuf,
}

impl Library {
    /// Compiles the library into `folder`, where the files will be, too.
    pub fn compile(folder: &Path) -> Result<Library> {
        let (source, library) = (folder.join("fault.c"), folder.join("fault.so"));
        std::fs::write(&source, include_str!("fault.c")).context("write a C file")?;
        let status = Command::new("cc")
            .args(["-O1", "-shared", "-fPIC", "-o"])
            .arg(&library)
            .arg(&source)
            .arg("-ldl")
            .status()
            .context("run cc")?;
        ensure!(status.success(), "cc: {status}");
        Ok(Library {
            folder: folder.to_owned(),
            library,
        })
    }

    /// Has the library loaded into what `command` will start, as the member of that number. Faults that were set for this
    /// member before stay in force.
    pub fn load(&self, command: &mut Command, member: usize) -> Result<()> {
        let (clock, hang) = (self.clock_place(member), self.hang_place(member));
        let reads = self.reads_place(member);
        for place in [&clock, &hang, &reads] {
            if !place.is_file() {
                write_word(place, 0)?;
            }
        }
        command
            .env("LD_PRELOAD", &self.library)
            .env("RAFTMQ_TEST_FLUSH", self.flush_place(member))
            .env("RAFTMQ_TEST_HANG", hang)
            .env("RAFTMQ_TEST_READS", reads)
            .env("RAFTMQ_TEST_CLOCK", clock);
        Ok(())
    }

    /// Sets how the flushes of a member's commit log go from now on.
    pub fn set_flush(&self, member: usize, flush: Flush) -> Result<()> {
        let text = match flush {
            Flush::Well => "0".to_owned(),
            Flush::Slow(time) => time.as_millis().to_string(),
            Flush::Failing => "-1".to_owned(),
        };
        // Renamed into place, as a member may read the file at any time.
        let place = self.flush_place(member);
        let new = place.with_extension("new");
        std::fs::write(&new, text)
            .and_then(|()| std::fs::rename(&new, &place))
            .with_context(|| format!("write {}", place.display()))
    }

    /// Sets a member's wall clock `ahead_ms` milliseconds ahead of this machine's from now on. `CLOCK_MONOTONIC` stays right.
    pub fn set_clock(&self, member: usize, ahead_ms: i64) -> Result<()> {
        write_word(&self.clock_place(member), ahead_ms * 1_000_000)
    }

    /// Sets which calls on a member's store block from now on, and releases the others.
    pub fn set_hang(&self, member: usize, hang: Hang) -> Result<()> {
        write_word(&self.hang_place(member), hang as i64)
    }

    /// Makes a member's commit log uncached and blocks its reads, or releases them.
    pub fn hold_reads(&self, member: usize, is_held: bool) -> Result<()> {
        write_word(&self.reads_place(member), is_held.into())
    }

    fn reads_place(&self, member: usize) -> PathBuf {
        self.folder.join(format!("reads-n{member}"))
    }

    fn hang_place(&self, member: usize) -> PathBuf {
        self.folder.join(format!("hang-n{member}"))
    }

    fn flush_place(&self, member: usize) -> PathBuf {
        self.folder.join(format!("flush-n{member}"))
    }

    fn clock_place(&self, member: usize) -> PathBuf {
        self.folder.join(format!("clock-n{member}"))
    }
}

/// Writes in place: running members have the file mapped, and an aligned word changes in one step.
fn write_word(place: &Path, word: i64) -> Result<()> {
    std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(place)
        .and_then(|file| file.write_all_at(&word.to_ne_bytes(), 0))
        .with_context(|| format!("write {}", place.display()))
}
