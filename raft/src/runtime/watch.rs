//! A watch channel for few receivers.
//!
//! openraft sends on a watch channel, or waits for one, dozens of times for each entry. tokio's is
//! made for many threads: a send takes eight locks, and each wait joins and leaves a list. Here a
//! receiver's waker stays registered until the next change, so waiting again takes no lock. The
//! price is one needless poll of a task that has stopped waiting.
//!
//! Invariant: `state` changes only while `wakers` is locked, and each change wakes all of them. So
//! a waker that was registered in the current state is still registered.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::task::{Context, Poll, Waker};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use smallvec::SmallVec;

/// Added to the state when the last sender is dropped.
const CLOSED: u64 = 1;
/// Added to the state for each new value.
const CHANGED: u64 = 2;

/// At most one for each receiver. Receivers that share a task each have their own.
type Wakers = SmallVec<[Waker; 2]>;

pub(crate) struct Channel;

struct Shared<T> {
    value: RwLock<T>,
    state: AtomicU64,
    wakers: Mutex<Wakers>,
    senders: AtomicUsize,
    receivers: AtomicUsize,
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// The version of the last value that was seen.
    seen: u64,
    /// The last waker that was registered, and the state at that time.
    registered: Option<(Waker, u64)>,
}

impl Watch for Channel {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Shared {
            value: RwLock::new(value),
            state: AtomicU64::new(0),
            wakers: Mutex::default(),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
        });
        let receiver = Receiver::new(&shared, 0);
        (Sender(shared), receiver)
    }
}

impl<T> Shared<T> {
    fn version(&self) -> u64 {
        self.state.load(Acquire) & !CLOSED
    }

    /// Returns the wakers, which the caller has to wake.
    fn advance(&self, by: u64) -> Wakers {
        let mut wakers = self.wakers.lock();
        self.state.store(self.state.load(Acquire) + by, Release);
        std::mem::take(&mut wakers)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<Channel, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Acquire) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|old| {
            std::mem::swap(old, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        let is_modified = modify(&mut value);
        if is_modified {
            // The value is still locked, so that no reader pairs it with the old version.
            let wakers = self.0.advance(CHANGED);
            drop(value);
            wakers.into_iter().for_each(Waker::wake);
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, AcqRel);
        Sender(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, AcqRel) == 1 {
            self.0.advance(CLOSED).into_iter().for_each(Waker::wake);
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, AcqRel);
        Receiver {
            shared: Arc::clone(shared),
            seen,
            registered: None,
        }
    }

    fn poll_changed(&mut self, context: &Context<'_>) -> Poll<Result<(), RecvError>> {
        loop {
            let state = self.shared.state.load(Acquire);
            if state & !CLOSED != self.seen {
                self.seen = state & !CLOSED;
                return Poll::Ready(Ok(()));
            }
            if state & CLOSED != 0 {
                return Poll::Ready(Err(RecvError(())));
            }
            let (waker, known) = (context.waker(), self.registered.as_ref());
            let is_registered = known.is_some_and(|(it, at)| *at == state && it.will_wake(waker));
            if is_registered || self.register(Some(waker)) == state {
                return Poll::Pending;
            }
        }
    }

    /// Replaces or removes this receiver's waker, and returns the state in which that happened.
    fn register(&mut self, waker: Option<&Waker>) -> u64 {
        let old = self.registered.take();
        let mut wakers = self.shared.wakers.lock();
        let state = self.shared.state.load(Acquire);
        if let Some((old, _)) = old.as_ref().filter(|(_, at)| *at == state)
            && let Some(nth) = wakers.iter().position(|it| it.will_wake(old))
        {
            wakers.remove(nth);
        }
        wakers.extend(waker.cloned());
        self.registered = waker.map(|waker| (waker.clone(), state));
        state
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<Channel, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        // A task that finds one change after another has to yield to the loop's other tasks.
        tokio::task::coop::cooperative(poll_fn(|context| self.poll_changed(context)))
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version();
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Receiver::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        if self.registered.is_some() {
            self.register(None);
        }
        self.shared.receivers.fetch_sub(1, AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn passes_the_watch_tests_of_openraft() {
        type Suite = openraft::testing::runtime::Suite<crate::runtime::Runtime>;
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_changed_reports_final_value_before_close().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }

    #[tokio::test]
    async fn a_receiver_leaves_at_most_one_waker() {
        let (sender, mut receiver) = Channel::channel(0);
        for _ in 0..10 {
            let waits = tokio::spawn(async move {
                assert!(futures::poll!(std::pin::pin!(receiver.changed())).is_pending());
                let mut other = receiver.clone();
                assert!(futures::poll!(std::pin::pin!(other.changed())).is_pending());
                receiver
            });
            receiver = waits.await.unwrap();
            assert_eq!(sender.0.wakers.lock().len(), 1);
        }
        drop(receiver);
        assert!(sender.0.wakers.lock().is_empty());
    }

    #[test]
    fn no_wake_up_is_lost_between_threads() {
        let ((ping, pings), (pong, pongs)) = (Channel::channel(1), Channel::channel(0));
        let (finish, finished) = std::sync::mpsc::channel();
        for (sender, mut receiver, lead) in [(ping, pongs, 1), (pong, pings, 0)] {
            let finish = finish.clone();
            let exchange = async move {
                for number in 1..=5000 {
                    receiver.wait_until_ge(&number).await.unwrap();
                    sender.send_if_greater(number + lead);
                }
                finish.send(()).unwrap();
            };
            let runtime = tokio::runtime::Builder::new_current_thread().build();
            std::thread::spawn(move || runtime.unwrap().block_on(exchange));
        }
        for _ in 0..2 {
            finished.recv_timeout(Duration::from_secs(120)).unwrap();
        }
    }
}
