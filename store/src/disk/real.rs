//! The operating system's files: `pwritev`, `fdatasync`, shared read-only maps.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::hot::HotMap;
use super::{Disk, DiskFile, DiskSpace, Open, append_cached};

/// Most buffers one `pwritev` takes on Linux (`IOV_MAX`).
const BUFFERS_PER_CALL: usize = 1024;

/// How `RWF_NOWAIT` is rejected: by kernels before 4.6, by those before 4.14 and by some file
/// systems, and by the seccomp filters of old container engines.
const NO_NOWAIT: [i32; 3] = [libc::ENOSYS, libc::EOPNOTSUPP, libc::EPERM];

/// The machine's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(how == Open::Create)
            .truncate(false)
            .mode(0o644)
            .open(path)?;
        let hot = OnceLock::new();
        Ok(Arc::new(RealFile { file, hot }))
    }

    fn size_of(&self, path: &Path) -> io::Result<u64> {
        // After a `stat`, recent kernels give the next write a new timestamp, which dirties the
        // inode. So this asks for the size only, or seeks where the kernel cannot do that.
        let name = std::ffi::CString::new(path.as_os_str().as_bytes())?;
        // SAFETY: statx is plain old data, for which all zeros is a value.
        let mut stat: libc::statx = unsafe { std::mem::zeroed() };
        let (at, mask) = (libc::AT_FDCWD, libc::STATX_SIZE);
        // SAFETY: `name` ends with NUL, and `stat` is valid for writes. A failure leaves it zero.
        unsafe { libc::syscall(libc::SYS_statx, at, name.as_ptr(), 0, mask, &raw mut stat) };
        if stat.stx_mask & mask != 0 {
            return Ok(stat.stx_size);
        }
        File::open(path)?.seek(SeekFrom::End(0))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let path = std::ffi::CString::new(dir.as_os_str().as_bytes())?;
        // SAFETY: statvfs is plain old data, for which all zeros is a value.
        let mut stat: libc::statvfs = unsafe { std::mem::zeroed() };
        // SAFETY: `path` is a NUL-terminated string and `stat` is valid for writes.
        if unsafe { libc::statvfs(path.as_ptr(), &mut stat) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let unit = stat.f_frsize;
        // Blocks reserved for root count as used.
        let usable = stat
            .f_blocks
            .saturating_sub(stat.f_bfree - stat.f_bavail.min(stat.f_bfree));
        Ok(DiskSpace {
            total: usable.saturating_mul(unit),
            available: stat.f_bavail.saturating_mul(unit),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        // SAFETY: flock on a descriptor that `file` keeps open.
        if unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Box::new(file))
    }

    fn forget(&self, map: &Bytes, size: u64) {
        let size = usize::try_from(size).unwrap_or(usize::MAX).min(map.len());
        if size == 0 {
            return;
        }
        // SAFETY: the range lies inside a shared file map that `map` keeps alive. On such a map
        // MADV_DONTNEED only drops page-table entries: the next read faults the same bytes in
        // again from the page cache. A failure would change nothing, so it is not looked at.
        unsafe { libc::madvise(map.as_ptr().cast_mut().cast(), size, libc::MADV_DONTNEED) };
    }
}

struct RealFile {
    file: File,
    hot: OnceLock<Option<HotMap>>,
}

impl RealFile {
    /// Takes the place of `RWF_NOWAIT`. It waits for the device only if a page is evicted between
    /// its two system calls.
    fn read_if_resident(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let map = || HotMap::new(&self.file, self.size().ok()?);
        match self.hot.get_or_init(map) {
            Some(map) if map.is_cached(offset, buffer.len()) => self.read_at(buffer, offset),
            _ => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn advise(&self, offset: u64, size: u64, advice: libc::c_int) {
        let (Ok(offset), Ok(size)) = (offset.try_into(), size.try_into()) else {
            return;
        };
        // SAFETY: advice about a descriptor that `self.file` keeps open. It is advice only: whether
        // it was taken changes nothing.
        unsafe { libc::posix_fadvise(self.file.as_raw_fd(), offset, size, advice) };
    }

    fn seek_to(&self, offset: u64, whence: libc::c_int) -> io::Result<Option<u64>> {
        let offset = libc::off_t::try_from(offset).map_err(io::Error::other)?;
        // SAFETY: lseek on a descriptor that `self.file` keeps open; nothing uses its file position.
        let found = unsafe { libc::lseek(self.file.as_raw_fd(), offset, whence) };
        if let Ok(found) = u64::try_from(found) {
            return Ok(Some(found));
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::ENXIO) => Ok(None),
            _ => Err(error),
        }
    }
}

/// Earlier kernels can report a write error to one caller only, whichever file it has open.
fn reports_errors_to_all(kernel_release: &str) -> bool {
    let mut numbers = kernel_release
        .split(['.', '-'])
        .map_while(|it| it.parse::<u32>().ok());
    numbers.next().zip(numbers.next()) >= Some((4, 17))
}

impl DiskFile for RealFile {
    fn write_at(&self, buffers: &[&[u8]], mut offset: u64) -> io::Result<()> {
        if let [one] = buffers {
            return self.file.write_all_at(one, offset);
        }
        let mut slices: Vec<io::IoSlice<'_>> = buffers
            .iter()
            .filter(|b| !b.is_empty())
            .map(|b| io::IoSlice::new(b))
            .collect();
        let mut left = &mut slices[..];
        while !left.is_empty() {
            let count = left.len().min(BUFFERS_PER_CALL) as libc::c_int;
            let at = libc::off_t::try_from(offset).map_err(io::Error::other)?;
            // SAFETY: IoSlice has the layout of iovec, `count` of them are valid for reads, and the
            // descriptor is open.
            let wrote =
                unsafe { libc::pwritev(self.file.as_raw_fd(), left.as_ptr().cast(), count, at) };
            match usize::try_from(wrote) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    offset += n as u64;
                    io::IoSlice::advance_slices(&mut left, n);
                }
                Err(_) => {
                    let error = io::Error::last_os_error();
                    if error.kind() != io::ErrorKind::Interrupted {
                        return Err(error);
                    }
                }
            }
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let at = libc::off_t::try_from(offset).map_err(io::Error::other)?;
        let vector = libc::iovec {
            iov_base: buffer.as_mut_ptr().cast(),
            iov_len: buffer.len(),
        };
        // SAFETY: the one iovec describes `buffer`, and the descriptor is open. glibc has no wrapper
        // before 2.26. A 64-bit kernel ignores the argument for the high half of the offset.
        let read = unsafe {
            let descriptor = libc::c_long::from(self.file.as_raw_fd());
            let flags = libc::c_long::from(libc::RWF_NOWAIT);
            libc::syscall(
                libc::SYS_preadv2,
                descriptor,
                &vector,
                1_usize,
                at,
                0_usize,
                flags,
            )
        };
        match usize::try_from(read).map_err(|_negative| io::Error::last_os_error()) {
            Ok(read) if read == buffer.len() => Ok(()),
            Ok(_) => Err(io::ErrorKind::WouldBlock.into()),
            Err(error)
                if error
                    .raw_os_error()
                    .is_some_and(|it| NO_NOWAIT.contains(&it)) =>
            {
                self.read_if_resident(buffer, offset)
            }
            Err(error) => Err(error),
        }
    }

    fn gather_cached(&self, ranges: &[Range<u64>], size: u64, out: &mut Vec<u8>) {
        let hot = self.hot.get_or_init(|| HotMap::new(&self.file, size));
        let hot = hot.as_ref().map(|hot| (hot, hot.now()));
        let _complete = ranges.iter().all(|range| {
            hot.is_some_and(|(hot, now)| hot.append(range, now, out))
                || append_cached(self, range, out)
        });
    }

    fn prefetch(&self, offset: u64, size: u64) {
        self.advise(offset, size, libc::POSIX_FADV_WILLNEED);
    }

    fn disable_readahead(&self) {
        self.advise(0, 0, libc::POSIX_FADV_RANDOM);
        // SAFETY: fcntl on a descriptor that `self.file` keeps open. It fails for a file of another
        // user, whose reads are then only a little slower.
        unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_SETFL, libc::O_NOATIME) };
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn reopen(&self) -> Option<Arc<dyn DiskFile>> {
        let descriptor = self.file.as_raw_fd();
        // SAFETY: statfs is plain old data, for which all zeros is a value.
        let mut stat: libc::statfs = unsafe { std::mem::zeroed() };
        // SAFETY: the descriptor is open. After a failure, the type remains zero.
        unsafe { libc::fstatfs(descriptor, &mut stat) };
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
        let is_known = matches!(stat.f_type, libc::EXT4_SUPER_MAGIC | libc::XFS_SUPER_MAGIC);
        // The file's own name may belong to another file by now.
        let path = format!("/proc/self/fd/{descriptor}");
        let reopen = || RealDisk.open(path.as_ref(), Open::Existing).ok();
        (is_known && reports_errors_to_all(&release)).then(reopen)?
    }

    fn drop_cache(&self, offset: u64, size: u64) {
        self.advise(offset, size, libc::POSIX_FADV_DONTNEED);
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }

    fn allocate(&self, offset: u64, size: u64) -> io::Result<()> {
        let offset = libc::off_t::try_from(offset).map_err(io::Error::other)?;
        let size = libc::off_t::try_from(size).map_err(io::Error::other)?;
        // SAFETY: fallocate on a descriptor that `self.file` keeps open.
        if unsafe { libc::fallocate(self.file.as_raw_fd(), 0, offset, size) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        Err(match error.raw_os_error() {
            Some(libc::EOPNOTSUPP | libc::ENOSYS) => io::ErrorKind::Unsupported.into(),
            _ => error,
        })
    }

    fn data_after(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        let size = self.size()?;
        if offset >= size {
            return Ok(None);
        }
        // A file system without holes reports the whole rest as data, which is correct, if slow.
        let Some(start) = self.seek_to(offset, libc::SEEK_DATA)? else {
            return Ok(None);
        };
        let end = self.seek_to(start, libc::SEEK_HOLE)?.unwrap_or(size);
        Ok(Some(start..end))
    }

    fn map(&self, size: u64) -> io::Result<Bytes> {
        let size = usize::try_from(size).map_err(io::Error::other)?;
        // SAFETY: the file is not shorter than the map (segments get their full size before they
        // are mapped, and `log::shortened` watches it). Only this process writes it (store lock),
        // and readers are handed only ranges whose bytes are final; see `DiskFile::map`.
        let map = unsafe { memmap2::MmapOptions::new().len(size).map(&self.file)? };
        Ok(Bytes::from_owner(map))
    }
}

#[cfg(test)]
mod tests {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};

    use super::*;

    const MIB: u64 = 1024 * 1024;

    /// Makes `preadv2` fail on this thread.
    fn deny_preadv2(error: i32) {
        let instruction = |code: u32, k, jf| libc::sock_filter {
            code: code as u16,
            jt: 0,
            jf,
            k,
        };
        let mut filter = [
            instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0),
            instruction(BPF_JMP | BPF_JEQ, libc::SYS_preadv2 as u32, 1),
            instruction(BPF_RET, libc::SECCOMP_RET_ERRNO | error as u32, 0),
            instruction(BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        ];
        let program = libc::sock_fprog {
            len: filter.len() as u16,
            filter: filter.as_mut_ptr(),
        };
        let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
        // SAFETY: the kernel copies the program, which outlives the call.
        unsafe {
            assert_eq!(
                libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64),
                0
            );
            assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, mode, &program), 0);
        }
    }

    /// Only the first 2 MiB were written, so the page cache does not have the end.
    fn partly_cached() -> RealFile {
        let file = tempfile::tempfile().unwrap();
        let bytes = Vec::from_iter((0..2 * MIB).map(|at| at as u8));
        file.write_all_at(&bytes, 0).unwrap();
        file.set_len(64 * MIB).unwrap();
        let file = RealFile {
            file,
            hot: OnceLock::new(),
        };
        file.disable_readahead();
        file
    }

    fn read(file: &RealFile, offset: u64) -> Result<[u8; 3], io::ErrorKind> {
        let mut bytes = [0; 3];
        let read = file.read_cached(&mut bytes, offset);
        read.map(|()| bytes).map_err(|error| error.kind())
    }

    #[test]
    fn flushes_do_not_overlap_on_old_or_unknown_kernels() {
        let releases = ["", "3.10.0-1160.el7", "4.9.0", "4.18.0-553.el8", "6.1-rc1"];
        assert_eq!(
            releases.map(reports_errors_to_all),
            [false, false, false, true, true]
        );
    }

    #[test]
    fn an_old_kernel_reads_only_cached_pages_too() {
        assert_eq!(read(&partly_cached(), MIB - 1), Ok([255, 0, 1]));
        for error in NO_NOWAIT {
            let without_the_call = std::thread::spawn(move || {
                deny_preadv2(error);
                let file = partly_cached();
                assert_eq!(read(&file, MIB - 1), Ok([255, 0, 1]));
                for offset in [2 * MIB - 1, 32 * MIB, 64 * MIB - 1, 65 * MIB] {
                    assert_eq!(read(&file, offset), Err(io::ErrorKind::WouldBlock));
                }
            });
            without_the_call.join().unwrap();
        }
    }
}
