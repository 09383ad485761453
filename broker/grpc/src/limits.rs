//! Bounds on everything that clients can make a front hold.
//!
//! Nothing waits for a quota. A stream that waited would keep its part of the connection's
//! flow-control window, and could block the streams that hold the quota.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::status::{Result, exhausted};

pub(crate) const KIB: usize = 1024;
pub(crate) const MIB: usize = 1024 * KIB;

/// Requests that need up to this much memory never compete with larger ones.
const SMALL_REQUEST: usize = 64 * KIB;

/// A number of bytes or things.
#[derive(Debug)]
pub(crate) struct Quota {
    limit: usize,
    used: AtomicUsize,
}

/// A part of a quota, returned on drop.
#[derive(Debug)]
pub(crate) struct Lease {
    quota: Arc<Quota>,
    amount: usize,
}

impl Quota {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let used = AtomicUsize::new(0);
        Arc::new(Self { limit, used })
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn is_half_used(&self) -> bool {
        self.used() > self.limit / 2
    }

    pub(crate) fn empty_lease(self: &Arc<Self>) -> Lease {
        let quota = Arc::clone(self);
        Lease { quota, amount: 0 }
    }

    pub(crate) fn take(self: &Arc<Self>, amount: usize) -> Option<Lease> {
        let mut lease = self.empty_lease();
        lease.resize(amount).then_some(lease)
    }
}

impl Lease {
    pub(crate) fn amount(&self) -> usize {
        self.amount
    }

    /// Returns false, and changes nothing, if the quota lacks the room.
    pub(crate) fn resize(&mut self, amount: usize) -> bool {
        let change = |used: usize| {
            let used = (used - self.amount).checked_add(amount)?;
            (used <= self.quota.limit).then_some(used)
        };
        let fits = self
            .quota
            .used
            .fetch_update(Relaxed, Relaxed, change)
            .is_ok();
        if fits {
            self.amount = amount;
        }
        fits
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.quota.used.fetch_sub(self.amount, Relaxed);
    }
}

/// The quotas of one front.
pub(crate) struct Limits {
    pub(crate) connections: Arc<Quota>,
    /// Calls, until their response is written.
    pub(crate) calls: Arc<Quota>,
    small_requests: Arc<Quota>,
    large_requests: Arc<Quota>,
    /// Bytes of unsent responses.
    pub(crate) responses: Arc<Quota>,
    pub(crate) clients: Arc<Quota>,
    /// Bytes of the topics and subscriptions of all clients.
    pub(crate) subscriptions: Arc<Quota>,
    /// Registrations of a client with a broker group of another process.
    pub(crate) remote_registrations: Arc<Quota>,
    /// Messages whose invisible time is renewed.
    pub(crate) renewals: Arc<Quota>,
    /// Pops in flight. They may outlast a cancelled call.
    pub(crate) pops: Arc<Quota>,
}

impl Limits {
    pub(crate) fn new() -> Self {
        Self {
            connections: Quota::new(65_536),
            calls: Quota::new(262_144),
            small_requests: Quota::new(32 * MIB),
            large_requests: Quota::new(96 * MIB),
            responses: Quota::new(128 * MIB),
            clients: Quota::new(65_536),
            subscriptions: Quota::new(32 * MIB),
            remote_registrations: Quota::new(65_536),
            renewals: Quota::new(500_000),
            pops: Quota::new(262_144),
        }
    }

    fn requests(&self, bytes: usize) -> &Arc<Quota> {
        match bytes > SMALL_REQUEST {
            true => &self.large_requests,
            false => &self.small_requests,
        }
    }

    pub(crate) fn take_request(&self, bytes: usize) -> Option<Lease> {
        self.requests(bytes).take(bytes)
    }

    /// Resizes a request's lease, which may move it to the other quota.
    pub(crate) fn resize_request(&self, lease: &mut Lease, bytes: usize) -> Result<()> {
        let quota = self.requests(bytes);
        let resized = match Arc::ptr_eq(quota, &lease.quota) {
            true => lease.resize(bytes).then_some(()),
            false => quota.take(bytes).map(|moved| *lease = moved),
        };
        resized.ok_or_else(|| exhausted("request bytes in flight"))
    }

    pub(crate) fn usage(&self) -> [(&'static str, usize, usize); 10] {
        [
            ("connections", &self.connections),
            ("calls", &self.calls),
            ("small_request_bytes", &self.small_requests),
            ("large_request_bytes", &self.large_requests),
            ("response_bytes", &self.responses),
            ("clients", &self.clients),
            ("subscription_bytes", &self.subscriptions),
            ("remote_registrations", &self.remote_registrations),
            ("renewals", &self.renewals),
            ("pops", &self.pops),
        ]
        .map(|(name, quota)| (name, quota.used(), quota.limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_stay_within_the_limit_and_return_on_drop() {
        let quota = Quota::new(10);
        let mut lease = quota.take(6).unwrap();
        assert!(quota.take(5).is_none() && quota.take(usize::MAX).is_none());
        assert!(!lease.resize(11));
        assert!(lease.resize(2));
        assert_eq!(quota.used(), 2);
        drop(lease);
        assert_eq!(quota.used(), 0);
    }
}
