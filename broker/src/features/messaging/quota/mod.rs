//! Quotas: rates of sends and receives for users, topics and consumer groups.
//!
//! The quotas are replicated rows, and their buckets are in the memory of the member that serves.
//! No client backs off after an error, so requests are delayed: a send before it is proposed, and a
//! pull or pop as a long poll. Without quotas, a request costs one atomic load.

mod bucket;
mod delays;
mod ledger;
mod receives;
mod rows;
mod sends;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::base::request::PendingRequest;
use crate::features::cluster::context::Context;
pub(crate) use delays::DELAY_MAX;
use delays::Delays;
use ledger::Ledger;
pub(crate) use receives::{Admission, Receiver, Turn};
pub(crate) use sends::charge_to;

pub(crate) struct Quotas {
    pub(crate) cx: Arc<Context>,
    /// Whether requests have a user.
    authenticates: bool,
    /// There is a quota, or a send still waits for one. Written under the lock.
    is_on: AtomicBool,
    inner: Mutex<Inner>,
    /// A send is due earlier than any before.
    due: Notify,
    /// The rows have changed.
    pub(crate) changed: Notify,
    /// Held from reading a row until its change is applied.
    updating: tokio::sync::Mutex<()>,
    /// Held while the rows are loaded, so that an older reading cannot replace a newer one.
    loading: Mutex<()>,
}

struct Inner {
    ledger: Ledger,
    delays: Delays<Box<PendingRequest>>,
}

impl Quotas {
    pub(crate) fn new(cx: Arc<Context>, authenticates: bool) -> Quotas {
        let quotas = Quotas {
            cx,
            authenticates,
            is_on: AtomicBool::new(false),
            inner: Mutex::new(Inner {
                ledger: Ledger::default(),
                delays: Delays::new(),
            }),
            due: Notify::new(),
            changed: Notify::new(),
            updating: tokio::sync::Mutex::default(),
            loading: Mutex::default(),
        };
        quotas.load();
        quotas
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    fn publish(&self, inner: &Inner) {
        let is_on = !inner.ledger.quotas.is_empty() || !inner.delays.is_empty();
        self.is_on.store(is_on, Ordering::Release);
    }
}
