//! Small disks of their own for stores, so that one can be filled.

use std::ffi::CString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::figures::say;

/// The file by which [`fill`] takes space.
const BALLAST: &str = "ballast";

/// A file system in memory or in a disk image; unmounted when dropped.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
}

impl Disk {
    /// Mounts the file system in `image` at `path`, through a loop device. Needs root.
    pub fn attach(path: &Path, image: &Path) -> Result<Disk> {
        std::fs::create_dir_all(path).with_context(|| format!("create {}", path.display()))?;
        let status = Command::new("mount")
            .arg("-oloop")
            .args([image, path])
            .status()?;
        ensure!(status.success(), "mount {}: {status}", image.display());
        Ok(Disk {
            path: path.to_owned(),
        })
    }

    /// Mounts a file system of `bytes` bytes at `path`. Needs root.
    pub fn mount(path: &Path, bytes: u64) -> Result<Disk> {
        std::fs::create_dir_all(path).with_context(|| format!("create {}", path.display()))?;
        let target = c_path(path)?;
        let options = CString::new(format!("size={bytes}")).context("mount options")?;
        // SAFETY: a plain system call; all four strings live until it returns.
        let mounted = unsafe {
            libc::mount(
                c"tmpfs".as_ptr(),
                target.as_ptr(),
                c"tmpfs".as_ptr(),
                0,
                options.as_ptr().cast(),
            )
        };
        ensure!(
            mounted == 0,
            "mount a disk at {}: {}",
            path.display(),
            std::io::Error::last_os_error()
        );
        Ok(Disk {
            path: path.to_owned(),
        })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let Ok(target) = c_path(&self.path) else {
            return;
        };
        // SAFETY: a plain system call; the string lives until it returns.
        if unsafe { libc::umount2(target.as_ptr(), libc::MNT_DETACH) } != 0 {
            let error = std::io::Error::last_os_error();
            say(format!(
                "could not unmount {}: {error}",
                self.path.display()
            ));
        }
    }
}

fn c_path(path: &Path) -> Result<CString> {
    CString::new(path.as_os_str().as_bytes()).context("a path with a zero in it")
}

/// Moves this process, which must have one thread only, to a mount namespace of its own: its mounts are gone with it.
pub fn enter_private_mounts() -> Result<()> {
    // SAFETY: a plain system call.
    let entered = unsafe { libc::unshare(libc::CLONE_NEWNS) };
    let failed = std::io::Error::last_os_error;
    ensure!(entered == 0, "unshare: {}", failed());
    let flags = libc::MS_REC | libc::MS_PRIVATE;
    let null = std::ptr::null();
    // SAFETY: a plain system call; only the target is read, and it is a constant.
    let private = unsafe { libc::mount(null, c"/".as_ptr(), null, flags, null.cast()) };
    ensure!(private == 0, "make the mounts private: {}", failed());
    Ok(())
}

/// Takes all space in the file system of `folder` except `left` bytes.
pub fn fill(folder: &Path, left: u64) -> Result<()> {
    let path = folder.join(BALLAST);
    let mut file = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
        .with_context(|| format!("create {}", path.display()))?;
    let piece = vec![0xba; 64 * 1024];
    while available(folder)? > left {
        match file.write(&piece) {
            Ok(_) => {}
            Err(error) if error.raw_os_error() == Some(libc::ENOSPC) => break,
            Err(error) => return Err(error).context("fill a disk"),
        }
    }
    Ok(())
}

/// Changes the size of the file system in memory that is mounted at `path`. If more than `bytes` is in use, the size
/// becomes what is in use.
pub fn resize(path: &Path, bytes: u64) -> Result<()> {
    let target = c_path(path)?;
    // The kernel refuses a size below what is in use, which may grow between the two calls. So there are several
    // tries.
    let mut failed = std::io::Error::other("not tried");
    for _ in 0..20 {
        let room = numbers(path)?;
        let used = (room.f_blocks - room.f_bfree) * room.f_frsize;
        // To the kernel, a size of 0 means unlimited, and cannot be changed again.
        let size = bytes.max(used).max(room.f_frsize);
        let options = CString::new(format!("size={size}")).context("mount options")?;
        let (flags, null) = (libc::MS_REMOUNT, std::ptr::null());
        // SAFETY: a plain system call; the strings live until it returns.
        let done =
            unsafe { libc::mount(null, target.as_ptr(), null, flags, options.as_ptr().cast()) };
        if done == 0 {
            return Ok(());
        }
        failed = std::io::Error::last_os_error();
    }
    Err(failed).with_context(|| format!("resize the disk at {}", path.display()))
}

/// Empties a directory. The directory itself stays, as it may be a mount point.
pub fn wipe(directory: &Path) -> Result<()> {
    for entry in std::fs::read_dir(directory).context("list a store")? {
        let path = entry.context("list a store")?.path();
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        removed.with_context(|| format!("remove {}", path.display()))?;
    }
    Ok(())
}

/// Frees the space that [`fill`] took.
pub fn relieve(folder: &Path) -> Result<()> {
    std::fs::remove_file(folder.join(BALLAST)).context("remove the ballast")
}

fn available(folder: &Path) -> Result<u64> {
    let numbers = numbers(folder)?;
    Ok(numbers.f_bavail * numbers.f_frsize)
}

fn numbers(folder: &Path) -> Result<libc::statvfs> {
    let path = c_path(folder)?;
    // SAFETY: all-zero bytes are a valid value of this struct of numbers.
    let mut numbers: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: a plain system call; both pointers are to live values.
    let asked = unsafe { libc::statvfs(path.as_ptr(), &raw mut numbers) };
    let failed = std::io::Error::last_os_error;
    ensure!(
        asked == 0,
        "ask for the room in {}: {}",
        folder.display(),
        failed()
    );
    Ok(numbers)
}
