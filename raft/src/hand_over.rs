//! Work on large entries, which the event loop hands to other threads: appending them, writing
//! them to followers, and applying them.
//!
//! The loop is one thread, so its time for each message bounds a group's throughput. But a hand-over
//! costs two wake-ups. So the load decides, and not the number of cores: entries grow with the load,
//! and a lone sender of small messages pays nothing.
//!
//! Invariant: the caller awaits the work that it has handed over, so the order stays as it is.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use tokio::sync::Notify;

use crate::blocking::spawn_blocking;
use crate::sim;

/// From this size on, hand-overs cost a small share of the work on an entry.
const LARGE_BYTES: usize = 192 * 1024;
/// A busy leader's loop is the bottleneck, so it hands over smaller entries too.
const BUSY_BYTES: usize = 64 * 1024;

/// Whether this member leads a group with many sends in flight. Clones share the value, which the
/// proposer sets. Only speed depends on it.
#[derive(Clone, Default)]
pub(crate) struct Load(Arc<AtomicBool>);

impl Load {
    pub(crate) fn is_busy(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.0.store(is_busy, Ordering::Relaxed);
    }

    /// Whether work on so many bytes is worth a hand-over.
    pub(crate) fn hands_over(&self, bytes: usize) -> bool {
        let least = match self.is_busy() {
            true => sim::threshold(BUSY_BYTES, 256),
            false => sim::threshold(LARGE_BYTES, 1024),
        };
        if bytes >= least {
            sim::count("hand-overs");
        }
        bytes >= least
    }
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls `work` on other threads, none of which it occupies while it is pending. If the result is
/// dropped, `work` ends with the poll that has been handed over.
pub(crate) async fn poll_elsewhere<T: Send + 'static>(
    mut work: BoxFuture<'static, T>,
) -> io::Result<T> {
    let woken = Arc::new(Woken(Notify::new()));
    loop {
        let waker = Waker::from(Arc::clone(&woken));
        let poll = move || (work.as_mut().poll(&mut Context::from_waker(&waker)), work);
        match spawn_blocking(poll).await.map_err(io::Error::other)? {
            (Poll::Ready(output), _) => return Ok(output),
            (Poll::Pending, unfinished) => work = unfinished,
        }
        // A wake-up during the poll is not lost, because `Notify` keeps it.
        woken.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// The pipe holds 16 bytes, so the reader wakes the write thousands of times, often in a poll.
    #[tokio::test]
    async fn a_write_continues_elsewhere_whenever_it_is_woken() {
        let (mut near, mut far) = tokio::io::duplex(16);
        let sent = Vec::from_iter((0..50_000_u32).map(|nth| nth as u8));
        let (bytes, mut received) = (sent.clone(), Vec::new());
        let write = async move {
            near.write_all(&bytes).await.unwrap();
            std::thread::current().id()
        };
        let read = far.read_to_end(&mut received);
        let (thread, _) = tokio::try_join!(poll_elsewhere(write.boxed()), read).unwrap();
        assert_ne!(thread, std::thread::current().id());
        assert!(received == sent);
    }

    #[tokio::test]
    async fn a_write_that_is_dropped_closes_its_connection() {
        let (mut near, mut far) = tokio::io::duplex(16);
        let (alive, ended) = tokio::sync::oneshot::channel::<()>();
        let write = async move { (near.write_all(&[7; 100]).await, alive) };
        assert!(poll_elsewhere(write.boxed()).now_or_never().is_none());
        // A read during the poll would make room for more.
        assert!(ended.await.is_err());
        assert_eq!(far.read_to_end(&mut Vec::new()).await.unwrap(), 16);
    }
}
