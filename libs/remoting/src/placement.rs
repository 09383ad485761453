//! Where the tasks of a connection run: on the runtime that accepted it, or on an [`EventLoop`].
//!
//! A request that another thread completes wakes that thread, and its response wakes the
//! connection's. Each wake-up costs more than a small request does. So a connection that carries
//! only such requests is lent to the thread that completes them.
//!
//! Invariant: the loop gets only short work of accepted clients. A connection leaves before it
//! handles any other frame, before it writes a rejection, and before it reads more than
//! [`REQUEST_MAX`] for a frame or writes more than [`BYTES_MAX`] at once.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::transport::Registration;

/// Largest request on an event loop. A larger one costs more for its bytes than for its wake-ups,
/// and is better parsed on another core.
pub(crate) const REQUEST_MAX: usize = 16 * 1024;
/// Most bytes of one turn, and of a batch of responses, on an event loop.
pub(crate) const BYTES_MAX: usize = 64 * 1024;
/// The units of work after which tokio makes a task yield.
const TURN_UNITS: usize = 128;
/// A move costs several system calls, so only a steady client is worth it: one that has sent this
/// many suitable requests in a row, over at least this time.
const STEADY_REQUESTS: u32 = 16;
const STEADY_FOR: Duration = Duration::from_millis(50);

/// A runtime that completes requests, and runs a few of the connections that send them.
///
/// A connection's turn is at most 16 requests or about 64 KiB, so the number of connections
/// bounds how long the loop's own tasks wait for clients.
#[derive(Debug)]
pub struct EventLoop {
    runtime: Handle,
    slots: Arc<Semaphore>,
}

impl EventLoop {
    /// The loop takes at most `connections_max` connections. If `runtime` shuts down, they are
    /// closed.
    pub fn new(runtime: Handle, connections_max: usize) -> Self {
        Self {
            runtime,
            slots: Arc::new(Semaphore::new(connections_max)),
        }
    }
}

/// The tasks of a connection.
#[derive(Clone, Copy)]
pub(crate) enum Task {
    Reader,
    Writer,
}

/// The place of one connection.
pub(crate) struct Placement {
    home: Handle,
    socket: Registration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lent: Option<(Handle, OwnedSemaphorePermit)>,
    /// Counts the moves.
    moves: u64,
    /// For each task, the last move that it has followed.
    followed: [u64; 2],
    wakers: [Option<Waker>; 2],
    /// When the current run of suitable requests began, and its length.
    steady: Option<(Instant, u32)>,
    /// The writer is in the middle of a batch that does not suit a loop.
    is_pinned: bool,
}

type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Placement {
    /// The current runtime is the connection's home.
    pub(crate) fn new(socket: Registration) -> Arc<Self> {
        Arc::new(Self {
            home: Handle::current(),
            socket,
            state: Mutex::default(),
        })
    }

    /// Runs `work` wherever the connection is. `None` if it ended with the loop's runtime.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        task: Task,
        mut work: Work<T>,
    ) -> Option<T> {
        loop {
            let event_loop = {
                let mut state = self.state.lock();
                state.followed[task as usize] = state.moves;
                state.lent.as_ref().map(|(runtime, _)| runtime.clone())
            };
            let stay = Arc::clone(self).until_move(task, work);
            let outcome = match event_loop {
                Some(runtime) => runtime.spawn(stay.in_current_span()).await.ok()?,
                None => stay.await,
            };
            match outcome {
                Ok(output) => return Some(output),
                Err(unfinished) => work = unfinished,
            }
        }
    }

    async fn until_move<T>(self: Arc<Self>, task: Task, mut work: Work<T>) -> Result<T, Work<T>> {
        let output = poll_fn(|context| {
            {
                let mut state = self.state.lock();
                if state.moves != state.followed[task as usize] {
                    return Poll::Ready(None);
                }
                let waker =
                    state.wakers[task as usize].get_or_insert_with(|| Waker::noop().clone());
                waker.clone_from(context.waker());
            }
            // Tasks and timers that the work starts belong to the home runtime.
            let _home = self.home.enter();
            work.as_mut().poll(context).map(Some)
        });
        output.await.ok_or(work)
    }

    /// Called by the reader before it handles a frame. `event_loop` is the one that completes it,
    /// if there is one.
    pub(crate) async fn before_frame(&self, event_loop: Option<&EventLoop>, frame_len: usize) {
        match event_loop {
            Some(event_loop) if frame_len <= REQUEST_MAX => {
                self.join_if_steady(event_loop);
                // A batch can hold hundreds of messages, so bytes count against the turn too.
                for _ in 0..frame_len / (BYTES_MAX / TURN_UNITS) {
                    tokio::task::coop::consume_budget().await;
                }
            }
            _ => self.go_home(Task::Reader).await,
        }
    }

    fn join_if_steady(&self, event_loop: &EventLoop) {
        let mut state = self.state.lock();
        if state.lent.is_some() || state.is_pinned {
            return;
        }
        let (since, count) = state.steady.get_or_insert_with(|| (Instant::now(), 0));
        *count += 1;
        if *count < STEADY_REQUESTS {
            return;
        }
        *count = 0;
        if since.elapsed() >= STEADY_FOR
            && let Ok(slot) = Arc::clone(&event_loop.slots).try_acquire_owned()
        {
            state.lent = Some((event_loop.runtime.clone(), slot));
            self.moved(&mut state, &event_loop.runtime);
        }
    }

    /// Returns once `task`, which calls this, runs on the home runtime.
    pub(crate) async fn go_home(&self, task: Task) {
        self.leave();
        poll_fn(|_| {
            let state = self.state.lock();
            match state.followed[task as usize] == state.moves {
                true => Poll::Ready(()),
                // The move has woken the task.
                false => Poll::Pending,
            }
        })
        .await;
    }

    /// As [`go_home`](Self::go_home) for the writer, until the guard is dropped.
    pub(crate) async fn pin_home(&self) -> Pinned<'_> {
        self.state.lock().is_pinned = true;
        let pinned = Pinned(self);
        self.go_home(Task::Writer).await;
        pinned
    }

    /// Ends the stay on a loop, if there is one.
    pub(crate) fn leave(&self) {
        let mut state = self.state.lock();
        state.steady = None;
        if state.lent.take().is_some() {
            self.moved(&mut state, &self.home);
        }
    }

    fn moved(&self, state: &mut State, to: &Handle) {
        // After a failure the old runtime goes on watching the socket, which is only slower.
        if let Err(error) = self.socket.move_to(to) {
            tracing::debug!(%error, "cannot move a socket to another runtime");
        }
        state.moves += 1;
        state.wakers.iter().flatten().for_each(Waker::wake_by_ref);
    }
}

pub(crate) struct Pinned<'a>(&'a Placement);

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        self.0.state.lock().is_pinned = false;
    }
}
