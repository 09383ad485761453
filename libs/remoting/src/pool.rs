//! A number of bytes that connections lease from.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Invariant: `used` is the sum of all live leases.
///
/// Not a FIFO semaphore, where a healthy client would wait until every stalled one ahead of it had
/// been admitted and evicted. Grants alternate between the two ends of the queue: the front is the
/// oldest ordinary waiter; the back is the oldest preferred one or, without any, the newest waiter.
/// So no waiter starves.
#[derive(Debug)]
pub(crate) struct Pool {
    limit: usize,
    used: AtomicUsize,
    /// No wake-up is lost: a waiter sets this before it reads `used`, and a lease reads this after
    /// it has lowered `used`.
    contended: AtomicBool,
    queue: Mutex<Queue>,
}

#[derive(Debug)]
struct Queue {
    waiters: BTreeMap<u64, (usize, oneshot::Sender<Lease>)>,
    tickets: u64,
    from_back: bool,
}

/// Bytes of a pool, returned on drop.
#[derive(Debug)]
pub(crate) struct Lease {
    pool: &'static Pool,
    bytes: usize,
}

impl Pool {
    pub(crate) const fn new(limit: usize) -> Self {
        Self {
            limit,
            used: AtomicUsize::new(0),
            contended: AtomicBool::new(false),
            queue: Mutex::new(Queue {
                waiters: BTreeMap::new(),
                tickets: 0,
                from_back: true,
            }),
        }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(SeqCst)
    }

    /// Leases `bytes` regardless of the limit. The caller must bound them in another way.
    pub(crate) fn force(&'static self, bytes: usize) -> Lease {
        self.used.fetch_add(bytes, SeqCst);
        Lease { pool: self, bytes }
    }

    /// Leases `bytes` if the pool stays within `ceiling`. An unused pool grants any size.
    pub(crate) fn try_lease(&'static self, bytes: usize, ceiling: usize) -> Option<Lease> {
        let add = |used| (used == 0 || used + bytes <= ceiling).then_some(used + bytes);
        self.used.fetch_update(SeqCst, SeqCst, add).ok()?;
        Some(Lease { pool: self, bytes })
    }

    /// Waits until `bytes` are free. Cancel-safe.
    pub(crate) async fn lease(&'static self, bytes: usize, preferred: bool) -> Lease {
        if !self.contended.load(SeqCst)
            && let Some(lease) = self.try_lease(bytes, self.limit)
        {
            return lease;
        }
        let (sender, granted) = oneshot::channel();
        let _waiting = {
            let mut queue = self.queue.lock();
            queue.tickets += 1;
            let key = match preferred {
                true => u64::MAX - queue.tickets,
                false => queue.tickets,
            };
            queue.waiters.insert(key, (bytes, sender));
            self.contended.store(true, SeqCst);
            Waiting { pool: self, key }
        };
        self.grant();
        granted.await.expect("a waiter stays queued until granted")
    }

    fn grant(&'static self) {
        loop {
            let mut queue = self.queue.lock();
            let next = match queue.from_back {
                true => queue.waiters.last_entry(),
                false => queue.waiters.first_entry(),
            };
            let Some(next) = next else {
                return self.contended.store(false, SeqCst);
            };
            let Some(lease) = self.try_lease(next.get().0, self.limit) else {
                return;
            };
            let (_, waiter) = next.remove();
            queue.from_back = !queue.from_back;
            // If the waiter has just left, dropping its lease takes the lock again.
            drop(queue);
            drop(waiter.send(lease));
        }
    }
}

struct Waiting {
    pool: &'static Pool,
    key: u64,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let cancelled = self.pool.queue.lock().waiters.remove(&self.key);
        if cancelled.is_some() {
            self.pool.grant();
        }
    }
}

impl Lease {
    /// Whether others wait for bytes of the same pool.
    pub(crate) fn is_contended(&self) -> bool {
        self.pool.contended.load(SeqCst)
    }

    /// Accounts for memory that is already allocated, regardless of the limit.
    pub(crate) fn grow_to(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.pool.used.fetch_add(bytes - self.bytes, SeqCst);
            self.bytes = bytes;
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let used = self.pool.used.fetch_sub(self.bytes, SeqCst);
        debug_assert!(used >= self.bytes);
        if self.is_contended() {
            self.pool.grant();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll(waiter: &mut Pin<Box<impl Future<Output = Lease>>>) -> Poll<Lease> {
        let mut context = Context::from_waker(Waker::noop());
        waiter.as_mut().poll(&mut context)
    }

    #[test]
    fn grants_alternate_between_the_oldest_and_the_preferred_or_newest() {
        static POOL: Pool = Pool::new(10);
        let all = POOL.force(10);
        let mut waiters: Vec<_> = (0..6).map(|n| Box::pin(POOL.lease(10, n == 2))).collect();
        assert!(waiters.iter_mut().all(|waiter| poll(waiter).is_pending()));
        drop(all);
        for next in [2, 0, 5, 1, 4, 3] {
            assert_eq!(POOL.used(), 10);
            assert!(poll(&mut waiters[next]).is_ready(), "waiter {next}");
        }
        assert_eq!(POOL.used(), 0);
    }

    #[test]
    fn cancelled_waiters_neither_block_others_nor_leak() {
        static POOL: Pool = Pool::new(10);
        let half = POOL.force(5);
        let mut large = Box::pin(POOL.lease(10, true));
        let mut small = Box::pin(POOL.lease(2, false));
        assert!(poll(&mut large).is_pending() && poll(&mut small).is_pending());
        drop(large);
        assert_eq!(POOL.used(), 7);
        drop(small);
        assert_eq!((POOL.used(), half.is_contended()), (5, false));
    }
}
