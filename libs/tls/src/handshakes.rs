//! Bounds the time and the number of handshakes.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The handshakes in progress on a port.
///
/// At the limit, a new one evicts the oldest one of the host that has the most. Rejecting or
/// queueing the new one would let peers that never finish lock out all others.
#[derive(Debug)]
pub struct Handshakes {
    limit: usize,
    within: Duration,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    /// By host and ticket. Dropping a sender evicts its handshake.
    hosts: BTreeMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    count: usize,
    tickets: u64,
}

impl Pending {
    fn remove(&mut self, host: IpAddr, ticket: u64) {
        if let Some(tickets) = self.hosts.get_mut(&host) {
            self.count -= usize::from(tickets.remove(&ticket).is_some());
            if tickets.is_empty() {
                self.hosts.remove(&host);
            }
        }
    }

    fn evict(&mut self) {
        let oldest = self.hosts.iter().filter_map(|(host, tickets)| {
            let ticket = *tickets.keys().next()?;
            Some((std::cmp::Reverse(tickets.len()), ticket, *host))
        });
        if let Some((_, ticket, host)) = oldest.min() {
            self.remove(host, ticket);
        }
    }
}

struct Entry<'a>(&'a Mutex<Pending>, IpAddr, u64);

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(self.1, self.2);
    }
}

impl Handshakes {
    /// At most `limit` at a time, each for at most `within`.
    pub fn new(limit: usize, within: Duration) -> Self {
        Self {
            limit,
            within,
            pending: Mutex::default(),
        }
    }

    /// Runs the handshake of a connection from `host`.
    ///
    /// # Errors
    /// Those of `handshake`, or `TimedOut` if it takes too long or is evicted.
    pub async fn run<T>(
        &self,
        host: IpAddr,
        handshake: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let (keep, evicted) = oneshot::channel();
        let _entry = {
            let mut pending = self.pending.lock();
            if pending.count >= self.limit {
                pending.evict();
            }
            pending.count += 1;
            pending.tickets += 1;
            let ticket = pending.tickets;
            pending.hosts.entry(host).or_default().insert(ticket, keep);
            Entry(&self.pending, host, ticket)
        };
        let cause = tokio::select! {
            biased;
            done = handshake => return done,
            _ = evicted => format!("{} handshakes are in progress", self.limit),
            () = tokio::time::sleep(self.within) => format!("timed out after {:?}", self.within),
        };
        Err(io::Error::new(io::ErrorKind::TimedOut, cause))
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn the_host_with_the_most_loses_its_oldest() {
        let handshakes = Handshakes::new(3, Duration::from_secs(60));
        let stall = |host| {
            let never = std::future::pending::<io::Result<()>>();
            Box::pin(handshakes.run([10, 0, 0, host].into(), never))
        };
        let mut all = [1, 2, 2, 2, 3].map(stall);
        let mut context = Context::from_waker(Waker::noop());
        assert!((all.iter_mut()).all(|it| it.as_mut().poll(&mut context).is_pending()));
        let evicted = (all.each_mut()).map(|it| it.as_mut().poll(&mut context));
        let evicted = evicted.map(|it| matches!(it, Poll::Ready(Err(_))));
        assert_eq!(evicted, [false, true, true, false, false]);
        drop(all);
        let pending = handshakes.pending.lock();
        assert_eq!((pending.count, pending.hosts.len()), (0, 0));
    }

    #[tokio::test]
    async fn a_stalled_handshake_times_out() {
        let handshakes = Handshakes::new(1, Duration::from_millis(5));
        let never = std::future::pending::<io::Result<()>>();
        let error = handshakes.run([10, 0, 0, 1].into(), never).await;
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
