//! The flush thread: one `fdatasync` for everything that was appended while the last one ran.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::durations::Durations;
use crate::error::{Error, Result};
use crate::poison::Poison;

use super::checkpoint::Checkpoint;
use super::segment::Segment;
use super::{EntryLocation, FlushCallback, FlushMode};

/// A checkpoint is saved after so many flushed bytes: recovery scans hardly more.
const CHECKPOINT_EVERY: u64 = 8 * 1024 * 1024;

pub(crate) struct Flusher {
    mode: FlushMode,
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Locked from the moment a flush takes the queue until the callbacks have run. So flushes run
    /// one after the other, and a truncation runs between two of them.
    turn: Mutex<Checkpoint>,
    /// Position up to which the log is durable.
    flushed: AtomicU64,
    /// How long flushes took.
    pub(super) durations: Durations,
    /// When the flush under way began.
    begun: Mutex<Option<Instant>>,
    poison: Poison,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<FlushCallback>,
    dirty: Vec<Arc<Segment>>,
    /// The last entry appended.
    mark: Option<EntryLocation>,
    /// A caller waits: the next flush begins now, not after the interval of asynchronous mode.
    urgent: bool,
    closing: bool,
}

/// The locked `Flusher::turn`. Only its holder may flush or truncate.
pub(crate) type Turn<'a> = MutexGuard<'a, Checkpoint>;

impl Flusher {
    pub(crate) fn new(
        mode: FlushMode,
        checkpoint: Checkpoint,
        mark: Option<EntryLocation>,
        poison: Poison,
    ) -> Self {
        let flusher = Flusher {
            mode,
            queue: Mutex::new(Queue {
                mark,
                ..Queue::default()
            }),
            wake: Condvar::new(),
            turn: Mutex::new(checkpoint),
            flushed: AtomicU64::new(0),
            durations: Durations::default(),
            begun: Mutex::new(None),
            poison,
        };
        flusher.set_flushed(mark);
        flusher
    }

    fn set_flushed(&self, mark: Option<EntryLocation>) {
        self.flushed
            .store(mark.map_or(0, |mark| mark.end), Ordering::Release);
    }

    pub(crate) fn flushed(&self) -> u64 {
        self.flushed.load(Ordering::Acquire)
    }

    /// How long the flush under way has taken so far.
    pub(crate) fn flushing_for(&self) -> Option<Duration> {
        self.begun.lock().map(|begun| begun.elapsed())
    }

    /// Notes that entries up to `mark` were written to `segments`, and the callback that is told when
    /// they are durable. In asynchronous mode the callback is handed back, to be called at once.
    pub(crate) fn appended(
        &self,
        mark: EntryLocation,
        segments: impl IntoIterator<Item = Arc<Segment>>,
        flushed: FlushCallback,
    ) -> Option<FlushCallback> {
        let mut queue = self.queue.lock();
        queue.mark = Some(mark);
        for segment in segments {
            if !queue.dirty.iter().any(|dirty| Arc::ptr_eq(dirty, &segment)) {
                queue.dirty.push(segment);
            }
        }
        match self.mode {
            FlushMode::Sync => {
                queue.waiting.push(flushed);
                drop(queue);
                self.wake.notify_one();
                None
            }
            FlushMode::Async { .. } => Some(flushed),
        }
    }

    /// Returns once everything appended before is durable.
    pub(crate) fn flush(&self) -> Result<()> {
        let (done, result) = std::sync::mpsc::sync_channel(1);
        {
            let mut queue = self.queue.lock();
            if queue.closing {
                drop(queue);
                return self.run(&mut self.turn.lock());
            }
            // Sending fails only if the waiting thread is gone; then nobody needs the result.
            queue
                .waiting
                .push(Box::new(move |flushed| drop(done.send(flushed))));
            queue.urgent = true;
        }
        self.wake.notify_one();
        match result.recv() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(self.poison.check().err().unwrap_or(Error::Closed)),
        }
    }

    /// Waits for the flush under way and keeps the next one from starting.
    pub(crate) fn turn(&self) -> Turn<'_> {
        self.turn.lock()
    }

    /// Flushes what is waiting, on the calling thread.
    pub(crate) fn run(&self, checkpoint: &mut Turn<'_>) -> Result<()> {
        let (waiting, dirty, mark) = {
            let mut queue = self.queue.lock();
            queue.urgent = false;
            (
                std::mem::take(&mut queue.waiting),
                std::mem::take(&mut queue.dirty),
                queue.mark,
            )
        };
        let result = self.poison.check().and_then(|()| {
            self.sync(&dirty, mark, checkpoint)
                .map_err(|e| self.poison.poison(e))
        });
        for flushed in waiting {
            flushed(match &result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::other(error.to_string())),
            });
        }
        result
    }

    fn sync(
        &self,
        dirty: &[Arc<Segment>],
        mark: Option<EntryLocation>,
        checkpoint: &mut Checkpoint,
    ) -> Result<()> {
        let begun = Instant::now();
        *self.begun.lock() = Some(begun);
        let entries = self.flushed()..mark.map_or(0, |mark| mark.end);
        let synced = dirty
            .iter()
            .try_for_each(|segment| segment.sync_entries(entries.clone()));
        *self.begun.lock() = None;
        synced?;
        if !dirty.is_empty() {
            self.durations.add(begun.elapsed());
        }
        let Some(mark) = mark.filter(|_| !dirty.is_empty()) else {
            return Ok(());
        };
        // Invariant: nothing counts as flushed, and so is acknowledged, before the mark covers it.
        checkpoint.flush_mark.set(mark.end)?;
        self.set_flushed(Some(mark));
        let mut rolled = false;
        for segment in dirty
            .iter()
            .filter(|segment| segment.end() <= mark.position)
        {
            segment.close_file();
            rolled = true;
        }
        if rolled {
            checkpoint.save_synced(Some(mark))?;
        } else if mark.end >= checkpoint.saved_end() + CHECKPOINT_EVERY {
            checkpoint.save(Some(mark))?;
        }
        Ok(())
    }

    /// Forgets the entries after `mark`, which is the last one now. Everything up to it is durable.
    /// The caller holds `turn`.
    pub(crate) fn truncated(&self, mark: Option<EntryLocation>) {
        let mut queue = self.queue.lock();
        queue.mark = mark;
        queue.dirty.clear();
        drop(queue);
        self.set_flushed(mark);
    }

    /// The work of the flush thread, until [`close`](Self::close).
    pub(crate) fn serve(&self) {
        let interval = match self.mode {
            FlushMode::Sync => None,
            FlushMode::Async { interval } => Some(interval.max(Duration::from_millis(1))),
        };
        loop {
            {
                let mut queue = self.queue.lock();
                while queue.waiting.is_empty() && !queue.closing && !queue.urgent {
                    match interval {
                        None => self.wake.wait(&mut queue),
                        Some(interval) => {
                            let late = self.wake.wait_for(&mut queue, interval).timed_out();
                            if late && !queue.dirty.is_empty() {
                                break;
                            }
                        }
                    }
                }
                if queue.closing && queue.waiting.is_empty() {
                    return;
                }
            }
            // An error is in the poison already, and all waiting callbacks got it.
            drop(self.run(&mut self.turn.lock()));
        }
    }

    /// Ends the flush thread once no callback waits. From then on [`flush`](Self::flush) runs on
    /// the thread of its caller.
    pub(crate) fn close(&self) {
        self.queue.lock().closing = true;
        self.wake.notify_all();
    }

    /// Flushes everything and notes it in the checkpoint, without waiting for that to be durable.
    pub(crate) fn checkpoint(&self) -> Result<()> {
        let mut turn = self.turn.lock();
        let mark = self.queue.lock().mark;
        if mark.is_none_or(|mark| mark.end <= turn.saved_end()) {
            return Ok(());
        }
        self.run(&mut turn)?;
        if mark.is_some_and(|mark| mark.end > turn.saved_end()) {
            turn.save(mark).map_err(|e| self.poison.poison(e))?;
        }
        Ok(())
    }

    /// Flushes everything and notes it in the checkpoint, durably.
    pub(crate) fn finish(&self) -> Result<()> {
        let mut turn = self.turn.lock();
        // Read first: an entry that is appended during the flush is not covered by it.
        let mark = self.queue.lock().mark;
        self.run(&mut turn)?;
        turn.save_synced(mark).map_err(|e| self.poison.poison(e))
    }
}
