//! Copies from the parts of a file that are read often, without a system call for each.
//!
//! When many topics catch up at once, their consumers read the same part of the log record by
//! record, and a `pread` costs ten times as much as the copy. Mapping a page costs more than one
//! `pread`, so a window is read through a map only once it has had [`HOT_READS`].
//!
//! Invariant: a window is copied from only within [`RESIDENT_FOR`] of the kernel's report that all
//! its pages are cached. A page that is evicted in that time costs one read from the device.

use std::fs::File;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use memmap2::{Advice, MmapOptions, MmapRaw};

use super::sigbus;

const WINDOW: usize = 1024 * 1024;
/// These take about as long as mapping all pages of a window.
const HOT_READS: u32 = 64;
const RESIDENT_FOR: Duration = Duration::from_millis(100);
/// Linux has no smaller pages.
const PAGE_MIN: usize = 4096;

/// A map of a file for copies only. It is dropped with the file's handle, within seconds.
pub(super) struct HotMap {
    map: MmapRaw,
    windows: Vec<Window>,
    created: Instant,
}

#[derive(Default)]
struct Window {
    reads: AtomicU32,
    /// In milliseconds after `created`.
    resident_until: AtomicU32,
}

impl HotMap {
    /// `None` if the file cannot be mapped safely.
    pub(super) fn new(file: &File, size: u64) -> Option<HotMap> {
        sigbus::install().then_some(())?;
        let size = usize::try_from(size).ok()?;
        let map = MmapOptions::new().len(size).map_raw_read_only(file).ok()?;
        map.advise(Advice::Random).ok()?;
        let windows = std::iter::repeat_with(Window::default).take(size.div_ceil(WINDOW));
        Some(HotMap {
            map,
            windows: windows.collect(),
            created: Instant::now(),
        })
    }

    /// The time that [`append`](Self::append) takes, which is read once for many ranges.
    pub(super) fn now(&self) -> u32 {
        millis(self.created.elapsed())
    }

    /// Appends a range to `out` if it is hot and cached. An unreadable page gives zeros.
    pub(super) fn append(&self, range: &Range<u64>, now: u32, out: &mut Vec<u8>) -> bool {
        let (start, end) = (range.start as usize, range.end as usize);
        let nth = start / WINDOW;
        if start >= end || end > self.window(nth).end || !self.is_hot(nth, now) {
            return false;
        }
        let size = end - start;
        out.reserve(size);
        // SAFETY: the range is inside the map, which nothing else reads and which is never
        // borrowed as a slice. `out` has room for `size` more bytes, and the copy writes them all.
        unsafe {
            let to = out.as_mut_ptr().add(out.len());
            sigbus::copy(self.map.as_ptr().add(start), to, size);
            out.set_len(out.len() + size);
        }
        true
    }

    /// Whether the page cache has these bytes now.
    pub(super) fn is_cached(&self, offset: u64, size: usize) -> bool {
        // SAFETY: `sysconf` has no preconditions.
        let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let start = offset as usize;
        let end = start.saturating_add(size);
        let mut parts = (start - start % page..end).step_by(WINDOW);
        end <= self.map.len() && parts.all(|at| self.is_resident(at..end.min(at + WINDOW)))
    }

    fn window(&self, nth: usize) -> Range<usize> {
        nth * WINDOW..self.map.len().min((nth + 1) * WINDOW)
    }

    /// Counts a read. Races between readers only shift the moment at which a window is examined.
    fn is_hot(&self, nth: usize, now: u32) -> bool {
        let window = &self.windows[nth];
        if now < window.resident_until.load(Relaxed) {
            return true;
        }
        if window.reads.load(Relaxed) < HOT_READS {
            window.reads.fetch_add(1, Relaxed);
            return false;
        }
        if !self.is_resident(self.window(nth)) {
            window.reads.store(0, Relaxed);
            return false;
        }
        let until = now.saturating_add(millis(RESIDENT_FOR));
        window.resident_until.store(until, Relaxed);
        true
    }

    fn is_resident(&self, range: Range<usize>) -> bool {
        // With larger pages, the kernel fills in only the first of these.
        let mut pages = [1_u8; WINDOW / PAGE_MIN];
        // SAFETY: the range is inside the map and begins at a page, and `pages` has a byte for
        // each page of a window.
        let failed = unsafe {
            let start = self.map.as_mut_ptr().add(range.start);
            libc::mincore(start.cast(), range.len(), pages.as_mut_ptr())
        };
        failed == 0 && pages.iter().fold(1, |all, page| all & page) == 1
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const RECORD: Range<u64> = 70_000..71_000;

    /// A file of two windows, of which only the first was written.
    fn mapped() -> (File, HotMap) {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![7; WINDOW], 0).unwrap();
        file.set_len(2 * WINDOW as u64).unwrap();
        let map = HotMap::new(&file, 2 * WINDOW as u64).unwrap();
        (file, map)
    }

    fn read(map: &HotMap, range: &Range<u64>, now: u32) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        map.append(range, now, &mut out).then_some(out)
    }

    fn heat(map: &HotMap, range: &Range<u64>) {
        assert!((0..HOT_READS).all(|_| read(map, range, 0).is_none()));
    }

    #[test]
    fn only_hot_and_cached_windows_are_copied() {
        let (_file, map) = mapped();
        heat(&map, &RECORD);
        assert_eq!(read(&map, &RECORD, 0), Some(vec![7; 1000]));
        let end = WINDOW as u64;
        let uncached = end..end + 10;
        heat(&map, &uncached);
        for range in [uncached, end - 5..end + 5, 3 * end..3 * end + 1] {
            assert_eq!(read(&map, &range, 0), None, "{range:?}");
        }
    }

    #[test]
    fn a_lost_page_gives_zeros_until_the_window_is_examined_again() {
        let (file, map) = mapped();
        heat(&map, &RECORD);
        assert!(read(&map, &RECORD, 0).is_some());
        file.set_len(0).unwrap();
        assert_eq!(read(&map, &RECORD, 1), Some(vec![0; 1000]));
        assert_eq!(read(&map, &RECORD, millis(RESIDENT_FOR)), None);
    }
}
