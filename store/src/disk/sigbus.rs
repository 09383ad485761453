//! A copy from a mapped file that survives a bad block or a truncation.
//!
//! Both raise `SIGBUS`. During [`copy`], the handler maps zeros over the page, and the copy
//! continues. Invariant: any other `SIGBUS` still terminates the process.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering, compiler_fence};

thread_local! {
    /// Address and size of what this thread is copying. It is constant and has no destructor, so a
    /// signal handler may read it.
    static SOURCE: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

static PAGE: AtomicUsize = AtomicUsize::new(0);

/// Installs the handler once. False if that failed.
pub(super) fn install() -> bool {
    static INSTALLED: OnceLock<bool> = OnceLock::new();
    *INSTALLED.get_or_init(|| {
        // SAFETY: all zeros is a valid `sigaction`, and the handler is async-signal-safe.
        unsafe {
            let Ok(page) = usize::try_from(libc::sysconf(libc::_SC_PAGESIZE)) else {
                return false;
            };
            PAGE.store(page, Ordering::SeqCst);
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handle as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(libc::SIGBUS, &action, std::ptr::null_mut()) == 0
        }
    })
}

/// As [`std::ptr::copy_nonoverlapping`], but an unreadable page of the source becomes zeros.
///
/// # Safety
/// [`install`] has succeeded, and the source is a map whose pages may be replaced permanently.
pub(super) unsafe fn copy(from: *const u8, to: *mut u8, size: usize) {
    SOURCE.set((from.addr(), size));
    compiler_fence(Ordering::SeqCst);
    // SAFETY: the caller guarantees both ranges.
    unsafe { std::ptr::copy_nonoverlapping(from, to, size) };
    compiler_fence(Ordering::SeqCst);
    SOURCE.set((0, 0));
}

extern "C" fn handle(_signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    let (page, (start, size)) = (PAGE.load(Ordering::SeqCst), SOURCE.get());
    // SAFETY: the kernel passes a valid `info`. The replaced page belongs to the source of `copy`.
    // All calls are plain system calls.
    unsafe {
        let is_fault = (*info).si_code > 0 && size > 0;
        let at = (*info).si_addr().map_addr(|at| at / page * page);
        if is_fault && (start / page * page..start + size).contains(&at.addr()) {
            let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
            if libc::mmap(at, page, libc::PROT_READ, flags, -1, 0) == at {
                return;
            }
        }
        libc::signal(libc::SIGBUS, libc::SIG_DFL);
        libc::raise(libc::SIGBUS);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use super::*;

    /// Runs itself as a child, which reads beyond the end of a file.
    #[test]
    fn a_fault_outside_a_copy_terminates_the_process() {
        const CHILD: &str = "RAFTMQ_TEST_SIGBUS";
        if std::env::var_os(CHILD).is_some() {
            assert!(install());
            let file = tempfile::tempfile().unwrap();
            let map = memmap2::MmapOptions::new().len(1).map_raw_read_only(&file);
            let map = map.unwrap();
            // SAFETY: the address is mapped, and the signal is what this test is about.
            unsafe { map.as_ptr().read_volatile() };
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let child = Command::new(std::env::current_exe().unwrap())
            .arg("a_fault_outside_a_copy_terminates_the_process")
            .env(CHILD, "1")
            .current_dir(directory.path())
            .output()
            .unwrap();
        assert_eq!(child.status.signal(), Some(libc::SIGBUS), "{child:?}");
    }
}
