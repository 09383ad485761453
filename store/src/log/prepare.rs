//! The helper thread, which prepares the log ahead of the tail: it takes room on the disk before
//! appends need it, in one of the two ways of [`Ahead`]. Writing zeros pays off when appends wait
//! for a flush that has little to write.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::error::{Error, Result};

use super::Shared;
use super::options::{FlushMode, LogOptions};
use super::segment::{Ahead, PAGE, PIECE_MAX, Segment};

/// Bytes appended per second from which on a flush has so much to write that zeros ahead save no
/// time.
const FAST: f64 = 24.0 * 1024.0 * 1024.0;
/// The same for the bytes of an average flush, on a disk that is too slow for that rate.
const LARGE_FLUSH: u64 = 96 * 1024;
/// How often the rate is measured while the thread is busy.
const RECONSIDER: Duration = Duration::from_millis(50);
/// Bytes prepared between two looks at the tail.
const STEP: u64 = 2 * 1024 * 1024;
/// The same for zeros. A flush of the same file waits until they are on the disk.
const ZEROS_STEP: u64 = 512 * 1024;
/// The log is prepared up to a multiple of this many bytes, so that no page is prepared in part.
const ALIGN: u64 = 64 * 1024;
/// Bytes prepared before the first append: enough to begin with, and quick.
const WINDOW_AT_START: u64 = 8 * 1024 * 1024;
/// Free space below which nothing is preallocated. The state database shares it with the writes
/// that [`crate::budget`] still admits.
const RESERVE: u64 = 64 * 1024 * 1024;
/// How long a verified or newly written entry is read without verifying it again. If its bytes are
/// damaged in the meantime, readers get them for at most twice this time. Consumers at the tail,
/// and several readers of the same entries, cost one verification at most.
const VERIFIED_FOR: Duration = Duration::from_secs(1);
/// How often the page-table entries of older parts of the log are given back to the kernel.
const FORGET_EVERY: Duration = Duration::from_secs(10);

pub(crate) struct Preparer {
    window: u64,
    /// Bytes of zeros in one write.
    piece: u64,
    flush: FlushMode,
    state: Mutex<State>,
    wake: Condvar,
    /// The segment after the active one, created early. Locked while the end of the list of
    /// segments changes.
    pub(crate) next: Mutex<Option<Arc<Segment>>>,
    no_space: AtomicBool,
    denied: AtomicBool,
    /// The thread is woken when the log has grown to this position.
    wake_at: AtomicU64,
}

#[derive(Default)]
struct State {
    closing: bool,
    wanted: bool,
}

/// How far the log had come at some time.
#[derive(Clone, Copy)]
struct Progress {
    at: Instant,
    tail: u64,
    flushes: u64,
}

impl Progress {
    fn of(shared: &Shared) -> Progress {
        Progress {
            at: Instant::now(),
            tail: shared.end(),
            flushes: shared.flusher.durations.counts().count(),
        }
    }
}

impl Preparer {
    pub(crate) fn new(options: &LogOptions) -> Self {
        Preparer {
            window: options.prepare_ahead,
            piece: if options.padded { PAGE } else { PIECE_MAX },
            flush: options.flush,
            state: Mutex::new(State {
                wanted: true,
                ..State::default()
            }),
            wake: Condvar::new(),
            next: Mutex::new(None),
            no_space: AtomicBool::new(false),
            denied: AtomicBool::new(false),
            wake_at: AtomicU64::new(0),
        }
    }

    /// Whether the disk had no room when the log was last prepared.
    pub(crate) fn no_space(&self) -> bool {
        self.no_space.load(Ordering::Relaxed)
    }

    /// Whether the file system rejected the last allocation although it reported free space, as
    /// it does when a user quota is exceeded.
    pub(crate) fn denied(&self) -> bool {
        self.denied.load(Ordering::Relaxed)
    }

    /// Bytes prepared in the segment after the active one. 0 while appends could still need room in
    /// the active one, and while the next one is being made.
    pub(crate) fn prepared_next(&self, shared: &Shared) -> u64 {
        let Some(next) = self.next.try_lock() else {
            return 0;
        };
        let is_ready = shared.active().is_some_and(|now| now.ready() >= now.size);
        next.as_ref()
            .filter(|_| is_ready)
            .map_or(0, |next| next.ready())
    }

    /// Wakes the thread if the tail came near the end of what is prepared.
    pub(crate) fn tail_moved(&self, tail: u64) {
        if self.window > 0 && tail >= self.wake_at.load(Ordering::Relaxed) {
            self.wake();
        }
    }

    /// Wakes the thread.
    pub(crate) fn wake(&self) {
        self.state.lock().wanted = true;
        self.wake.notify_one();
    }

    /// Makes the segment starting at `start` the active one: the prepared one, or one made now.
    pub(crate) fn roll(&self, shared: &Shared, start: u64, size: u64) -> Result<Arc<Segment>> {
        let mut next = self.next.lock();
        let segment = match next.take() {
            Some(segment) if segment.start == start && segment.loss().is_none() => segment,
            _ => Arc::new(shared.create_segment(start, size)?),
        };
        // The lock of `next` is still held: otherwise the helper thread could create this segment
        // once more, as the one after the old active segment.
        shared.segments.write().push_back(segment.clone());
        drop(next);
        self.wake();
        Ok(segment)
    }

    pub(crate) fn close(&self) {
        self.state.lock().closing = true;
        self.wake.notify_all();
    }

    /// The work of the helper thread, until [`close`](Self::close). `opened_at` is the end of the
    /// log when it was opened: appends may come before this thread first runs.
    pub(crate) fn serve(&self, shared: &Shared, opened_at: u64) {
        let mut verified = (Instant::now(), opened_at);
        let mut forgotten = Instant::now();
        let mut pace = Progress::of(shared);
        loop {
            if verified.0.elapsed() >= VERIFIED_FOR {
                shared.forget_verified(verified.1);
                // An idle member has to notice a lost tail too. The poison has any failure.
                drop(shared.require_active_file());
                verified = (Instant::now(), shared.end());
                // The disk may have room again, so the thread tries once more.
                self.state.lock().wanted |= self.no_space();
            }
            if forgotten.elapsed() >= FORGET_EVERY {
                shared.forget_old(self.window);
                drop(shared.restore_files());
                forgotten = Instant::now();
            }
            {
                let mut state = self.state.lock();
                if !state.wanted && !state.closing {
                    self.wake.wait_for(&mut state, VERIFIED_FOR);
                }
                if !state.wanted && !state.closing {
                    continue;
                }
                if state.closing {
                    return;
                }
                state.wanted = false;
            }
            if shared.poison.check().is_err() {
                continue;
            }
            let outcome = self.prepare(shared, opened_at, &mut pace);
            let denied = matches!(&outcome, Err(error @ Error::Io { source, .. })
                if error.is_no_space() && source.raw_os_error().is_some());
            self.denied.store(denied, Ordering::Relaxed);
            shared.measure_space();
            match outcome {
                Ok(()) => self.no_space.store(false, Ordering::Relaxed),
                // Nothing is lost: an append that finds no room fails by itself. The thread tries
                // again after [`VERIFIED_FOR`].
                Err(error) if error.is_no_space() => {
                    if !self.no_space.swap(true, Ordering::Relaxed) {
                        tracing::warn!(%error,
                            "not enough disk space to preallocate the commit log");
                    }
                }
                // A truncation has removed the segment that was being prepared. It also wakes the
                // thread again.
                Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                Err(error) => drop(shared.poison.poison(error)),
            }
        }
    }

    /// Chooses how to prepare the log, by how fast it has grown since the last call.
    fn ahead(&self, last: &mut Progress, now: Progress) -> Ahead {
        let last = std::mem::replace(last, now);
        let (time, bytes) = (now.at - last.at, now.tail.saturating_sub(last.tail));
        let flushes = now.flushes.saturating_sub(last.flushes).max(1);
        let fast = bytes as f64 >= FAST * time.as_secs_f64() || bytes / flushes >= LARGE_FLUSH;
        match self.flush {
            FlushMode::Sync if !fast => Ahead::Zeros,
            FlushMode::Sync | FlushMode::Async { .. } => Ahead::Room,
        }
    }

    fn prepare(&self, shared: &Shared, opened_at: u64, pace: &mut Progress) -> Result<()> {
        let mut ahead = self.ahead(pace, Progress::of(shared));
        loop {
            // Zeros may never catch up with a log that has become fast.
            if pace.at.elapsed() >= RECONSIDER {
                ahead = self.ahead(pace, Progress::of(shared));
            }
            let step = match ahead {
                Ahead::Zeros => ZEROS_STEP,
                Ahead::Room => STEP,
            };
            // The log is prepared for at least this many bytes at once: smaller steps would only
            // add flushes.
            let slack = step.min(self.window / 8);
            if self.state.lock().closing {
                return Ok(());
            }
            let Some(active) = shared.active() else {
                return Ok(());
            };
            let tail = shared.end().max(active.start);
            let is_idle = tail == opened_at;
            let window = if is_idle {
                self.window.min(WINDOW_AT_START)
            } else {
                self.window
            };
            let goal = (tail + window).next_multiple_of(ALIGN);
            let mut prepared_to = active.start + active.ready();
            if goal >= prepared_to + slack.max(1) && prepared_to < active.end() {
                shared.check_room()?;
                // Preparing would extend a truncated file, and so hide the loss.
                if active.loss().is_some() {
                    shared.restore_files()?;
                    continue;
                }
                active.prepare(
                    goal.min(active.end()) - active.start,
                    step,
                    ahead,
                    self.piece,
                )?;
                if ahead == Ahead::Zeros {
                    active.sync()?;
                }
                continue;
            }
            if active.end() <= tail + 2 * window
                && !is_idle
                && let Some(next) = self.create_next(shared, &active)?
            {
                if prepared_to >= active.end() {
                    prepared_to = next.start + next.ready();
                }
                let goal = goal
                    .max(next.start + WINDOW_AT_START.min(window))
                    .min(next.end());
                if goal >= next.start + next.ready() + slack.max(1) {
                    shared.check_room()?;
                    next.prepare(goal - next.start, step, ahead, self.piece)?;
                    if ahead == Ahead::Zeros {
                        next.sync()?;
                    }
                    continue;
                }
            }
            // Once all of the next segment is prepared, there is nothing to do until it becomes the
            // active one.
            let refill_at = if prepared_to >= active.end() + active.size {
                u64::MAX
            } else {
                (prepared_to + slack).saturating_sub(self.window)
            };
            self.wake_at.store(refill_at, Ordering::Relaxed);
            return Ok(());
        }
    }

    fn create_next(&self, shared: &Shared, active: &Arc<Segment>) -> Result<Option<Arc<Segment>>> {
        let mut next = self.next.lock();
        // The log may have rolled or been truncated meanwhile.
        if !shared.active().is_some_and(|now| Arc::ptr_eq(&now, active)) {
            return Ok(None);
        }
        if next.is_none() {
            let segment = shared.create_segment(active.end(), active.size)?;
            *next = Some(Arc::new(segment));
        }
        Ok(next.clone())
    }
}

impl Shared {
    fn create_segment(&self, start: u64, size: u64) -> Result<Segment> {
        Segment::create(&self.disk, &self.options.dir, start, size)
    }

    fn check_room(&self) -> Result<()> {
        let dir = &self.options.dir;
        let ask = Error::io("query the free space of", dir);
        if self.disk.space(dir).map_err(ask)?.available >= RESERVE {
            return Ok(());
        }
        Err(Error::io("preallocate space in", dir)(
            ErrorKind::StorageFull.into(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::disk::{Disk, RealDisk};

    const MIB: u64 = 1024 * 1024;

    /// Zeros are written only where a flush is waited for and has little to write.
    #[test]
    fn zeros_are_written_where_they_pay() {
        let ahead = |flush, flushes, bytes| {
            let options = LogOptions {
                flush,
                ..LogOptions::new("/log")
            };
            let preparer = Preparer::new(&options);
            let mut last = Progress {
                at: Instant::now(),
                tail: MIB,
                flushes: 0,
            };
            let (at, tail) = (last.at + Duration::from_secs(10), MIB + bytes);
            let ahead = preparer.ahead(&mut last, Progress { at, tail, flushes });
            assert_eq!(last.tail, tail);
            ahead
        };
        let interval = Duration::from_millis(500);
        assert_eq!(ahead(FlushMode::Sync, 100, 2 * MIB), Ahead::Zeros);
        assert_eq!(ahead(FlushMode::Sync, 10, 2 * MIB), Ahead::Room);
        assert_eq!(ahead(FlushMode::Sync, 50_000, 300 * MIB), Ahead::Room);
        assert_eq!(ahead(FlushMode::Async { interval }, 10, 0), Ahead::Room);
    }

    /// Room that is taken without writing is allocated on the disk, and reads as zeros.
    #[test]
    fn room_is_taken_without_writing() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let segment = Segment::create(&disk, dir.path(), 0, 4 * MIB).unwrap();
        assert!(
            segment
                .prepare(3 * MIB, 2 * MIB, Ahead::Room, PAGE)
                .unwrap()
        );
        assert!(
            segment
                .prepare(3 * MIB, 2 * MIB, Ahead::Room, PAGE)
                .unwrap()
        );
        assert!(
            !segment
                .prepare(3 * MIB, 2 * MIB, Ahead::Room, PAGE)
                .unwrap()
        );
        assert_eq!(segment.ready(), 3 * MIB);
        let blocks = std::fs::metadata(&segment.path).unwrap().blocks();
        assert!(blocks * 512 >= 3 * MIB, "{blocks} blocks");
        let file = disk
            .open(&segment.path, crate::disk::Open::Existing)
            .unwrap();
        let mut bytes = vec![1; MIB as usize];
        file.read_at(&mut bytes, MIB).unwrap();
        assert!(bytes.iter().all(|byte| *byte == 0));
    }
}
