//! One topic in one broker group, as a simple consumer receives from it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_remoting::log_limited;

use crate::error::{Error, Result};
use crate::instance::Inner;
use crate::pop::{Batch, Pop, Received};

/// Longest long poll. It bounds the time for which a dead machine or a new broker group goes
/// unnoticed.
pub(crate) const HOLD: Duration = Duration::from_secs(15);
/// Pause after a rejected notification or probe.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Source {
    pop: Pop,
    /// Attempt ids that have not returned messages, but may have been given some: the pop failed or
    /// was cancelled, or an abandoned try of it still waits at the broker.
    unknown: Mutex<Vec<String>>,
    /// Why the last pop failed.
    failure: Mutex<Option<Error>>,
    /// Whether receives skip this source until [`Source::watch`] returns.
    parked: AtomicBool,
}

/// Keeps its id for the next pop, unless it was taken out.
struct Attempt<'a> {
    id: Option<String>,
    unknown: &'a Mutex<Vec<String>>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            self.unknown.lock().push(id);
        }
    }
}

impl Source {
    pub(crate) fn new(pop: Pop) -> Source {
        Source {
            pop,
            unknown: Mutex::default(),
            failure: Mutex::default(),
            parked: AtomicBool::new(false),
        }
    }

    pub(crate) async fn pop(
        &self,
        inner: &Inner,
        batch: Batch,
        hold: Duration,
    ) -> Result<Vec<Received>> {
        let mut attempt = Attempt {
            id: self.unknown.lock().pop(),
            unknown: &self.unknown,
        };
        let id = attempt.id.get_or_insert_with(|| inner.unique_keys.next());
        let outcome = inner.pop(&self.pop, batch, id, hold).await;
        if outcome.as_ref().is_ok_and(|messages| !messages.is_empty()) {
            attempt.id = None;
        }
        *self.failure.lock() = outcome.as_ref().err().cloned();
        outcome
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        self.failure.lock().clone()
    }

    pub(crate) fn is_parked(&self) -> bool {
        self.parked.load(Ordering::Acquire)
    }

    /// Returns whether the caller has to run [`Source::watch`].
    pub(crate) fn park(&self) -> bool {
        !self.parked.swap(true, Ordering::AcqRel)
    }

    /// Waits until another pop is worthwhile, and unparks the source. That pop reports any
    /// rejection.
    pub(crate) async fn watch(&self, inner: &Inner) {
        let mut reachable = self.failure().is_none();
        loop {
            let outcome = if reachable {
                let notified = inner.notification(&self.pop, HOLD).await;
                notified.map(|header| !header.polling_full)
            } else {
                inner.probe_pop(&self.pop).await.map(|()| true)
            };
            match outcome {
                Ok(true) => break,
                Err(error @ (Error::Deadline { .. } | Error::Connection { .. })) => {
                    let broker_name = &self.pop.broker_name;
                    log_limited!(warn, broker_name, %error, "cannot receive from a broker group");
                    *self.failure.lock() = Some(error);
                    reachable = false;
                }
                Ok(false) | Err(_) => {
                    tokio::time::sleep(REJECTED_PAUSE).await;
                    break;
                }
            }
        }
        self.parked.store(false, Ordering::Release);
    }
}
