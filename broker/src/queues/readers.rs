//! Where pulls are read other than on their connection's task: on threads that may wait for the
//! disk, or on tasks of their own.
//!
//! Cold reads and flushes share a device, where a flush waits behind the reads that are queued. So
//! while the log grows, pulls take turns. One pull's records still keep the device busy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::base::runtime::{Runtime, spawn_blocking};

const THREADS: usize = 16;
/// A connection stops reading requests only when responses are queued, so few may be outstanding.
const TASKS: usize = 8;
/// Pulls take turns for this long after the log was last seen to grow.
const WRITING_FOR: Duration = Duration::from_secs(1);
/// A turn ends after this time, so that a stalled read does not stop the others.
const TURN_MAX: Duration = Duration::from_millis(50);

/// Runs work that was [`NotReady`](super::NotReady), in the order of its arrival.
pub(crate) struct Readers {
    runtime: Runtime,
    threads: Arc<Semaphore>,
    tasks: Arc<Semaphore>,
    turn: Arc<Semaphore>,
    /// The end of the log, and when it was first seen there.
    log_end: Mutex<(u64, Instant)>,
}

impl Readers {
    pub(crate) fn new(runtime: Runtime) -> Readers {
        Readers {
            runtime,
            threads: Arc::new(Semaphore::new(THREADS)),
            tasks: Arc::new(Semaphore::new(TASKS)),
            turn: Arc::new(Semaphore::new(1)),
            log_end: Mutex::new((0, Instant::now())),
        }
    }

    /// Allows one read on a task of its own, unless enough are running.
    pub(crate) fn try_task(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.tasks).try_acquire_owned().ok()
    }

    /// `log_end` is the current end of this member's log.
    pub(crate) fn spawn(&self, log_end: u64, work: impl FnOnce() + Send + 'static) {
        let threads = Arc::clone(&self.threads);
        let is_writing = self.is_writing(log_end, Instant::now());
        let turn = is_writing.then(|| Arc::clone(&self.turn).acquire_owned());
        self.runtime.spawn(async move {
            let _thread = threads.acquire().await;
            let turn = OptionFuture::from(turn).await;
            let mut work = spawn_blocking(work);
            if timeout(TURN_MAX, &mut work).await.is_err() {
                drop(turn);
                drop(work.await);
            }
        });
    }

    fn is_writing(&self, log_end: u64, now: Instant) -> bool {
        let mut seen = self.log_end.lock();
        if seen.0 != log_end {
            *seen = (log_end, now);
        }
        now.saturating_duration_since(seen.1) < WRITING_FOR
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn turns_end_when_the_log_stops_growing() {
        let (readers, now) = (Readers::new(Runtime::current()), Instant::now());
        assert!(readers.is_writing(7, now));
        assert!(!readers.is_writing(7, now + WRITING_FOR));
        assert!(readers.is_writing(8, now + WRITING_FOR));
    }

    #[tokio::test]
    async fn a_stalled_read_delays_the_next_by_one_turn() {
        let (readers, began) = (Readers::new(Runtime::current()), Instant::now());
        let ((_release, stall), (done, finished)) = (oneshot::channel::<()>(), oneshot::channel());
        readers.spawn(1, move || drop(stall.blocking_recv()));
        readers.spawn(2, move || done.send(Instant::now()).unwrap());
        let finished = timeout(Duration::from_secs(30), finished).await;
        assert!(finished.unwrap().unwrap() >= began + TURN_MAX);
    }
}
