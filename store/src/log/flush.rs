//! The flush threads: one `fdatasync` for everything that was appended since the last one began.
//!
//! A network disk serves several writes at once, but the kernel writes a page only after its last
//! write has ended. So a flush overlaps those in flight only if they end at a page boundary.
//!
//! Invariant: a flush covers every append that was unconfirmed when it began, also those of other
//! flushes in flight. In whichever order flushes complete, each confirms a prefix of the log.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::durations::Durations;
use crate::error::{Error, Result};
use crate::poison::Poison;

use super::checkpoint::Checkpoint;
use super::segment::{PAGE, Segment};
use super::{EntryLocation, FlushCallback, FlushMode};

/// A checkpoint is saved after so many flushed bytes: recovery scans hardly more.
const CHECKPOINT_EVERY: u64 = 8 * 1024 * 1024;

pub(crate) struct Flusher {
    mode: FlushMode,
    queue: Mutex<Queue>,
    /// For the first thread, and for the others. The first is preferred, as its caches are warm.
    wake: [Condvar; 2],
    /// Locked while a flush completes and its callbacks run, and during a truncation.
    turn: Mutex<Checkpoint>,
    /// Position up to which the log is durable.
    flushed: AtomicU64,
    /// How long flushes took.
    pub(super) durations: Durations,
    poison: Poison,
}

#[derive(Default)]
struct Queue {
    /// The number of the latest request for a flush. Unlike a position, it is never used again.
    requested: u64,
    /// The latest request that a flush has begun to serve, and the end of the log at that time.
    begun: (u64, u64),
    /// The latest request that has its result.
    confirmed: u64,
    /// Callbacks, each with its request.
    waiting: VecDeque<(u64, FlushCallback)>,
    /// Segments, each with its latest request.
    dirty: Vec<(u64, Arc<Segment>)>,
    /// When the flushes in flight began, in that order.
    in_flight: Vec<Instant>,
    /// The moving average of their durations.
    average: Duration,
    /// The last entry appended.
    mark: Option<EntryLocation>,
    closing: bool,
}

impl Queue {
    fn is_due(&self) -> bool {
        let (begun, end) = self.begun;
        self.waiting
            .back()
            .is_some_and(|(request, _)| *request > begun)
            && (self.in_flight.is_empty() || end.is_multiple_of(PAGE))
    }
}

/// A flush whose result has not been reported yet.
#[must_use]
pub struct Flush {
    request: u64,
    begun: Instant,
    dirty: Vec<Arc<Segment>>,
    mark: Option<EntryLocation>,
    result: Result<()>,
}

/// The locked `Flusher::turn`. Only its holder may complete a flush or truncate.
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
            wake: Default::default(),
            turn: Mutex::new(checkpoint),
            flushed: AtomicU64::new(0),
            durations: Durations::default(),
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

    /// How long the oldest flush in flight has taken so far.
    pub(crate) fn flushing_for(&self) -> Option<Duration> {
        self.queue.lock().in_flight.first().map(Instant::elapsed)
    }

    pub(crate) fn average(&self) -> Duration {
        self.queue.lock().average
    }

    /// If no thread is idle, the next one to complete its flush finds the request.
    fn wake_if_due(&self, queue: MutexGuard<'_, Queue>) {
        let (is_due, overlaps) = (queue.is_due(), !queue.in_flight.is_empty());
        drop(queue);
        if is_due && !self.wake[0].notify_one() && overlaps {
            self.wake[1].notify_one();
        }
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
        queue.requested += 1;
        let request = queue.requested;
        for segment in segments {
            queue
                .dirty
                .retain(|(_, dirty)| !Arc::ptr_eq(dirty, &segment));
            queue.dirty.push((request, segment));
        }
        match self.mode {
            FlushMode::Sync => {
                queue.waiting.push_back((request, flushed));
                self.wake_if_due(queue);
                None
            }
            FlushMode::Async { .. } => Some(flushed),
        }
    }

    /// Returns once everything appended before is durable.
    pub(crate) fn flush(&self) -> Result<()> {
        let (done, result) = std::sync::mpsc::sync_channel(1);
        let mut queue = self.queue.lock();
        if queue.closing {
            drop(queue);
            return self.run(&mut self.turn.lock());
        }
        queue.requested += 1;
        let request = queue.requested;
        // Sending fails only if the waiting thread is gone; then nobody needs the result.
        let callback = Box::new(move |flushed| drop(done.send(flushed)));
        queue.waiting.push_back((request, callback));
        self.wake_if_due(queue);
        match result.recv() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(self.poison.check().err().unwrap_or(Error::Closed)),
        }
    }

    /// Keeps flushes from completing.
    pub(crate) fn turn(&self) -> Turn<'_> {
        self.turn.lock()
    }

    /// Flushes everything on the calling thread. Other flushes in flight then confirm nothing.
    pub(crate) fn run(&self, checkpoint: &mut Turn<'_>) -> Result<()> {
        let result = self.complete(self.begin(self.queue.lock()), checkpoint);
        self.wake_if_due(self.queue.lock());
        result
    }

    /// The first half of a thread's flush, if one is due.
    pub(crate) fn begin_if_due(&self) -> Option<Flush> {
        let queue = self.queue.lock();
        queue.is_due().then(|| self.begin(queue))
    }

    /// Waits for the disk, without any lock.
    fn begin(&self, mut queue: MutexGuard<'_, Queue>) -> Flush {
        let (request, mark, begun) = (queue.requested, queue.mark, Instant::now());
        let dirty = Vec::from_iter(queue.dirty.iter().map(|(_, segment)| segment.clone()));
        let entries = self.flushed()..mark.map_or(0, |mark| mark.end);
        queue.begun = (request, entries.end);
        queue.in_flight.push(begun);
        drop(queue);
        let sync = |segment: &Arc<Segment>| segment.sync_entries(entries.clone());
        let result = self
            .poison
            .check()
            .and_then(|()| dirty.iter().try_for_each(sync));
        Flush {
            request,
            begun,
            dirty,
            mark,
            result,
        }
    }

    /// Reports the result to all that wait for this flush or an earlier one.
    pub(crate) fn complete(&self, flush: Flush, checkpoint: &mut Turn<'_>) -> Result<()> {
        let Flush {
            request,
            begun,
            dirty,
            mark,
            result,
        } = flush;
        let (duration, is_overtaken) = (begun.elapsed(), request <= self.queue.lock().confirmed);
        let result = match (result, mark) {
            (Ok(()), Some(mark)) if !is_overtaken && !dirty.is_empty() => self
                .poison
                .check()
                .and_then(|()| self.confirm(&dirty, mark, checkpoint)),
            // A truncation may have removed its entries or their segment since.
            (Err(error), _) if is_overtaken && !is_of_device(&error) => Ok(()),
            (result, _) => result,
        };
        let result = result.map_err(|error| self.poison.poison(error));
        for segment in dirty
            .iter()
            .filter(|segment| segment.end() < self.flushed())
        {
            segment.close_file();
        }

        let mut queue = self.queue.lock();
        if !dirty.is_empty() {
            self.durations.add(duration);
            // One stall must not make the disk count as slow.
            let sample = duration.min(queue.average * 2 + Duration::from_millis(1));
            queue.average = (queue.average * 15 + sample) / 16;
        }
        let nth = queue.in_flight.partition_point(|other| *other < begun);
        queue.in_flight.remove(nth);
        queue.confirmed = queue.confirmed.max(request);
        queue.dirty.retain(|(latest, _)| *latest > request);
        let count = queue.waiting.partition_point(|(its, _)| *its <= request);
        let waiting = Vec::from_iter(queue.waiting.drain(..count));
        drop(queue);
        let result = result.and_then(|()| self.poison.check());
        for (_, flushed) in waiting {
            flushed(match &result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::other(error.to_string())),
            });
        }
        result
    }

    fn confirm(
        &self,
        dirty: &[Arc<Segment>],
        mark: EntryLocation,
        checkpoint: &mut Checkpoint,
    ) -> Result<()> {
        assert!(
            mark.end >= self.flushed(),
            "a flush confirms less than the one before"
        );
        // Invariant: nothing counts as flushed, and so is acknowledged, before the mark covers it.
        checkpoint.flush_mark.set(mark.end)?;
        self.set_flushed(Some(mark));
        // Invariant: nor is an entry acknowledged before a durable checkpoint lies in its segment.
        let is_new = |start| start > 0 && start >= checkpoint.saved_end();
        let rolled = (dirty.iter()).any(|it| it.end() <= mark.position || is_new(it.start));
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

    /// The work of the `nth` flush thread, until [`close`](Self::close).
    pub(crate) fn serve(&self, nth: usize) {
        let wake = &self.wake[nth.min(1)];
        loop {
            let mut queue = self.queue.lock();
            while !queue.is_due() {
                match self.mode {
                    _ if queue.closing => return,
                    FlushMode::Sync => wake.wait(&mut queue),
                    FlushMode::Async { interval } => {
                        let waited =
                            wake.wait_for(&mut queue, interval.max(Duration::from_millis(1)));
                        if waited.timed_out() && !queue.dirty.is_empty() {
                            break;
                        }
                    }
                }
            }
            let flush = self.begin(queue);
            // An error is in the poison already, and all waiting callbacks got it.
            drop(self.complete(flush, &mut self.turn.lock()));
        }
    }

    /// Ends the flush threads once no flush is due. From then on [`flush`](Self::flush) runs on
    /// the thread of its caller.
    pub(crate) fn close(&self) {
        self.queue.lock().closing = true;
        for wake in &self.wake {
            wake.notify_all();
        }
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

fn is_of_device(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if source.raw_os_error().is_some())
}

#[cfg(test)]
mod tests;
