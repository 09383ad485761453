//! The scrub: reads everything on the disk again and again, slowly, to find damage.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use raftmq_store::{Error, ScrubCursor, Store};

/// Bytes between two pauses.
const STEP: u64 = 1024 * 1024;
/// Shortest time from the beginning of one pass over everything to the beginning of the next.
const PASS_EVERY: Duration = Duration::from_secs(600);
/// The pause after a pass lasts at least this many times as long as the pass: however long the log
/// is, the disk is free of the scrub most of the time.
const REST: u32 = 3;
/// If the log grows by more bytes per second than this, the scrub slows down in favour of the clients.
const BUSY: f64 = 256.0 * 1024.0;
/// How many times slower the scrub reads then. If it stopped, damage would stay hidden for as long as the clients are busy.
const SLOWER: f64 = 8.0;
/// It still reads this many times as fast as the log grows, if its rate allows that: otherwise it would never come to the end.
const OUTRUN: f64 = 2.0;

/// Figures of the search for damage.
#[derive(Debug, Default)]
pub struct ScrubStats {
    bytes: AtomicU64,
    passes: AtomicU64,
    found: AtomicU64,
}

impl ScrubStats {
    /// Bytes read since the start.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// How many times everything was read.
    pub fn passes(&self) -> u64 {
        self.passes.load(Ordering::Relaxed)
    }

    /// Damaged places found.
    pub fn found(&self) -> u64 {
        self.found.load(Ordering::Relaxed)
    }
}

/// The thread that reads.
pub(crate) struct Scrubber(Arc<Shared>);

struct Shared {
    rate: u64,
    stats: Arc<ScrubStats>,
    closing: AtomicBool,
    lock: Mutex<()>,
    wake: Condvar,
}

/// When a pass over everything began, and where the log ended then.
struct Pass {
    began: Instant,
    log_end: u64,
}

impl Pass {
    /// By how many bytes per second the log has grown during the pass. It counts as [`PASS_EVERY`] long at least, so that
    /// the scrub makes way for the clients in a short peak, too.
    fn growth(&self, log_end: u64, elapsed: Duration) -> f64 {
        log_end.saturating_sub(self.log_end) as f64 / elapsed.max(PASS_EVERY).as_secs_f64()
    }
}

impl Scrubber {
    /// Starts the thread; `rate` in bytes per second, 0 starts none.
    pub(crate) fn start(
        store: Store,
        rate: u64,
        stats: Arc<ScrubStats>,
    ) -> std::io::Result<Scrubber> {
        let shared = Arc::new(Shared {
            rate,
            stats,
            closing: AtomicBool::new(false),
            lock: Mutex::new(()),
            wake: Condvar::new(),
        });
        if rate > 0 {
            let work = shared.clone();
            let span = tracing::Span::current();
            std::thread::Builder::new()
                .name("scrub".to_owned())
                .spawn(move || span.in_scope(|| work.run(&store)))?;
        }
        Ok(Scrubber(shared))
    }

    /// Tells the thread to end, and does not wait for it: a bad disk may hold it for long. The store stays locked until
    /// the thread has ended.
    pub(crate) fn close(&self) {
        {
            // Set under the lock, so that a thread that is about to wait either sees it or is woken.
            let _lock = self.0.lock.lock();
            self.0.closing.store(true, Ordering::Release);
        }
        self.0.wake.notify_all();
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    /// Reads until closed, or until the state database is found damaged, which the state itself reports.
    fn run(&self, store: &Store) {
        loop {
            let pass = Pass {
                began: Instant::now(),
                log_end: store.log.end_position(),
            };
            self.log(store, &pass);
            self.state(store, &pass);
            if self.closing.load(Ordering::Acquire) || store.state.damage().is_some() {
                return;
            }
            self.stats.passes.fetch_add(1, Ordering::Relaxed);
            let took = pass.began.elapsed();
            self.pause(PASS_EVERY.saturating_sub(took).max(took * REST));
        }
    }

    fn log(&self, store: &Store, pass: &Pass) {
        let mut cursor = ScrubCursor::default();
        while !self.closing.load(Ordering::Acquire) {
            match store.log.scrub(&mut cursor, STEP) {
                Ok(step) => {
                    self.read(step.bytes, store, pass);
                    let found = step.holes.len() as u64;
                    self.stats.found.fetch_add(found, Ordering::Relaxed);
                    if step.finished {
                        return;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot scrub the commit log");
                    return;
                }
            }
        }
    }

    fn state(&self, store: &Store, pass: &Pass) {
        let mut read = |bytes: u64| {
            self.read(bytes, store, pass);
            !self.closing.load(Ordering::Acquire)
        };
        match store.state.scrub(&mut read) {
            Ok(()) => {}
            Err(Error::StateDamaged { .. }) => {
                self.stats.found.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => tracing::warn!(%error, "cannot scrub the state database"),
        }
    }

    /// Counts the bytes that were read, and waits until reading more keeps to the rate.
    fn read(&self, bytes: u64, store: &Store, pass: &Pass) {
        self.stats.bytes.fetch_add(bytes, Ordering::Relaxed);
        let time = bytes as f64 / self.rate as f64;
        let before = store.log.end_position();
        self.pause(Duration::from_secs_f64(time));
        let end = store.log.end_position();
        if end.saturating_sub(before) as f64 > BUSY * time {
            let slower = slower(self.rate as f64, pass.growth(end, pass.began.elapsed()));
            self.pause(Duration::from_secs_f64(time * (slower - 1.0)));
        }
    }

    fn pause(&self, time: Duration) {
        let until = Instant::now() + time;
        let mut lock = self.lock.lock();
        while !self.closing.load(Ordering::Acquire) {
            if self.wake.wait_until(&mut lock, until).timed_out() {
                break;
            }
        }
    }
}

/// How many times slower than `rate` the scrub reads while the log grows by `growth`, both in bytes per second.
fn slower(rate: f64, growth: f64) -> f64 {
    (rate / (OUTRUN * growth)).clamp(1.0, SLOWER)
}
