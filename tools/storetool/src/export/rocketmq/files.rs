//! A sequence of bytes in files of one size, each named by the position of its first byte.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// Keeps no file open, because a store can have more queues than a process has descriptors.
pub(super) struct Files {
    dir: PathBuf,
    file_bytes: u64,
    /// The position of the buffer's first byte.
    written: u64,
    buffer: Vec<u8>,
    buffer_max: usize,
}

impl Files {
    pub(super) fn new(dir: PathBuf, file_bytes: u64, start: u64, buffer_max: usize) -> Files {
        Files {
            dir,
            file_bytes,
            written: start,
            buffer: Vec::new(),
            buffer_max,
        }
    }

    pub(super) fn position(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// The bytes that are left in the current file.
    pub(super) fn room(&self) -> u64 {
        self.file_bytes - self.position() % self.file_bytes
    }

    /// Appends bytes that fit into the current file.
    pub(super) fn append(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        assert!(bytes.len() as u64 <= self.room(), "nothing spans two files");
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= self.buffer_max || self.room() == self.file_bytes {
            self.flush()?;
        }
        Ok(())
    }

    /// Leaves the rest of the current file unwritten.
    pub(super) fn end_file(&mut self) -> anyhow::Result<()> {
        self.flush()?;
        self.written = self.written.next_multiple_of(self.file_bytes);
        Ok(())
    }

    pub(super) fn flush(&mut self) -> anyhow::Result<()> {
        if !self.buffer.is_empty() {
            self.write()?;
        }
        Ok(())
    }

    /// As [`flush`](Self::flush), but creates the current file even if it stays empty.
    pub(super) fn write(&mut self) -> anyhow::Result<()> {
        let at = self.written % self.file_bytes;
        let path = self.dir.join(format!("{:020}", self.written - at));
        write_at(&path, self.file_bytes, at, &self.buffer)?;
        self.written = self.position();
        self.buffer = Vec::new();
        Ok(())
    }
}

/// Writes into a file. A missing one is created as a sparse file of `len` bytes.
pub(super) fn write_at(path: &Path, len: u64, at: u64, bytes: &[u8]) -> anyhow::Result<()> {
    let write = || {
        if !path.exists() {
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            File::create_new(path)?.set_len(len)?;
        }
        File::options()
            .write(true)
            .open(path)?
            .write_all_at(bytes, at)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
