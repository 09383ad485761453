//! What a server reads, and a cold start of its commit log without a restart.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use anyhow::{Context, Result, ensure};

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

/// Removes the commit log that a process has mapped from the page cache. Pages that it has touched
/// through the map stay unless this process has `CAP_SYS_NICE`.
pub fn evict(process: u32) -> Result<()> {
    let maps = std::fs::read_to_string(format!("/proc/{process}/maps")).context("read maps")?;
    // SAFETY: a system call without pointers.
    let handle = i32::try_from(unsafe { libc::syscall(libc::SYS_pidfd_open, process, 0) })?;
    ensure!(handle >= 0, "{}", std::io::Error::last_os_error());
    // SAFETY: the descriptor is new, and nothing else owns it.
    let handle = unsafe { OwnedFd::from_raw_fd(handle) };
    let mut paths = BTreeSet::new();
    for line in maps.lines().filter(|line| line.contains("/commitlog/")) {
        let mut addresses = line.split(['-', ' ']);
        let mut address = || anyhow::Ok(usize::from_str_radix(addresses.next().unwrap_or(""), 16)?);
        let (start, end) = (address()?, address()?);
        let range = libc::iovec {
            iov_base: std::ptr::without_provenance_mut(start),
            iov_len: end - start,
        };
        let (call, advice) = (libc::SYS_process_madvise, libc::MADV_PAGEOUT);
        // SAFETY: the kernel reads one iovec, whose addresses are those of the other process.
        unsafe { libc::syscall(call, handle.as_raw_fd(), &raw const range, 1, advice, 0) };
        paths.extend(line.find('/').map(|at| &line[at..]));
    }
    // A segment may have been deleted meanwhile.
    for file in paths.into_iter().filter_map(|path| File::open(path).ok()) {
        file.sync_data().context("flush a segment")?;
        // SAFETY: advice about a descriptor that `file` keeps open.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    }
    Ok(())
}
