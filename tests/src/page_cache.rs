//! What a server reads, and a cold page cache without a restart.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use memmap2::{MmapOptions, MmapRaw};

/// Bytes that a process has read since its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reads {
    /// With system calls on files, so not through a map.
    pub requested: u64,
    /// From a storage device, in any way.
    pub from_device: u64,
}

impl Reads {
    /// The counters of a process.
    pub fn of(process: u32) -> Result<Reads> {
        let path = format!("/proc/{process}/io");
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        let counter = |name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            anyhow::Ok(value.context("a counter is missing")?.trim().parse()?)
        };
        Ok(Reads {
            requested: counter("rchar:")?,
            from_device: counter("read_bytes:")?,
        })
    }

    /// What was read after `before`.
    pub fn since(self, before: Reads) -> Reads {
        Reads {
            requested: self.requested.saturating_sub(before.requested),
            from_device: self.from_device.saturating_sub(before.from_device),
        }
    }
}

/// Files, and how many bytes at the start of each.
pub type Files = BTreeMap<PathBuf, u64>;

/// A part of a file in a process's memory.
struct Mapping {
    addresses: Range<usize>,
    offset: u64,
    path: PathBuf,
}

fn mappings(process: u32) -> Result<Vec<Mapping>> {
    let maps = std::fs::read_to_string(format!("/proc/{process}/maps")).context("read maps")?;
    let parse = |line: &str| {
        let words: Vec<_> = line.split(['-', ' ']).take(2).collect();
        let address = |nth: usize| usize::from_str_radix(words.get(nth)?, 16).ok();
        Some(Mapping {
            addresses: address(0)?..address(1)?,
            offset: u64::from_str_radix(line.split(' ').nth(2)?, 16).ok()?,
            path: line[line.find('/')?..].into(),
        })
    };
    Ok(maps.lines().filter_map(parse).collect())
}

/// The commit log below a position, as far as a process of RaftMQ or RocketMQ has mapped it.
pub fn commit_log(process: u32, end: u64) -> Result<Files> {
    let part = |Mapping { path, .. }| {
        let directory = path.parent()?;
        let is_log = directory.ends_with("commitlog") || directory.ends_with("data");
        let start: u64 = path.file_name()?.to_str()?.parse().ok()?;
        (is_log && start < end).then(|| (path, end - start))
    };
    Ok(mappings(process)?.into_iter().filter_map(part).collect())
}

/// What the files below a directory contain now, if their path has this text.
pub fn files_below(directory: &Path, text: &str) -> Result<Files> {
    let mut files = Files::new();
    for entry in std::fs::read_dir(directory).context("list a store")? {
        let path = entry?.path();
        match path.metadata() {
            Ok(found) if found.is_dir() => files.append(&mut files_below(&path, text)?),
            Ok(found) if found.len() > 0 && path.to_string_lossy().contains(text) => {
                files.insert(path, found.len());
            }
            _ => {}
        }
    }
    Ok(files)
}

/// Removes flushed pages from the page cache. Those that the processes have touched through a map
/// stay unless this process has `CAP_SYS_NICE`.
pub fn evict(processes: &[u32], files: &Files) -> Result<()> {
    for process in processes {
        unmap(*process, files)?;
    }
    for (path, bytes) in files {
        // A file may have been deleted meanwhile.
        if let Ok(file) = File::open(path) {
            let bytes = i64::try_from(*bytes).unwrap_or(0);
            // SAFETY: advice about a descriptor that `file` keeps open.
            unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, bytes, libc::POSIX_FADV_DONTNEED) };
        }
    }
    Ok(())
}

/// Reads these files into the page cache. If this process may lock that much memory, they stay there
/// until the result is dropped: some virtual machines reclaim pages although memory is free.
pub fn load(files: &Files) -> Result<Vec<MmapRaw>> {
    let mut locked = Vec::new();
    for (path, bytes) in files {
        // A file may have been deleted meanwhile.
        if let Ok(file) = File::open(path) {
            let mut part = std::io::Read::take(&file, *bytes);
            let read = std::io::copy(&mut part, &mut std::io::sink());
            let length = usize::try_from(read.context("read a file of the store")?)?;
            let map = MmapOptions::new().len(length).map_raw_read_only(&file)?;
            locked.extend(map.lock().is_ok().then_some(map));
        }
    }
    Ok(locked)
}

fn unmap(process: u32, files: &Files) -> Result<()> {
    // SAFETY: a system call without pointers.
    let handle = i32::try_from(unsafe { libc::syscall(libc::SYS_pidfd_open, process, 0) })?;
    ensure!(handle >= 0, "{}", std::io::Error::last_os_error());
    // SAFETY: the descriptor is new, and nothing else owns it.
    let handle = unsafe { OwnedFd::from_raw_fd(handle) };
    for mapping in mappings(process)? {
        let Some(bytes) = files.get(&mapping.path) else {
            continue;
        };
        let bytes = usize::try_from(bytes.saturating_sub(mapping.offset))?;
        let range = libc::iovec {
            iov_base: std::ptr::without_provenance_mut(mapping.addresses.start),
            iov_len: mapping.addresses.len().min(bytes),
        };
        let (call, advice) = (libc::SYS_process_madvise, libc::MADV_PAGEOUT);
        // SAFETY: the kernel reads one iovec, whose addresses are those of the other process.
        unsafe { libc::syscall(call, handle.as_raw_fd(), &raw const range, 1, advice, 0) };
    }
    Ok(())
}
