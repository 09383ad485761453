//! Heartbeats to a member in another region, or behind any other slow link.
//!
//! openraft gives up on a heartbeat when the next one is due, so beyond that round trip none would
//! ever succeed, and an idle leader with a distant voter would lose its lease and reject all writes.
//! Here they overlap, and each is credited with a response that has arrived since the one before.
//!
//! The lease can thus last a round trip too long. Invariant: no decision relies on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::pb;

/// Also bounds the heartbeats in flight.
const RESPOND_WITHIN: Duration = Duration::from_secs(1);
/// A member counts as distant once this many heartbeats in a row were given up.
const MISSES_MAX: u32 = 5;

type Response = Result<pb::AppendReply, Status>;

#[derive(Default)]
pub(super) struct DistantHeartbeats {
    late: Arc<Mutex<Option<Late>>>,
    /// Heartbeats since the last one that got its own response.
    misses: AtomicU32,
}

/// A response that nobody was waiting for.
struct Late {
    sent: Instant,
    previous: Option<pb::LogId>,
    response: Response,
}

impl DistantHeartbeats {
    /// `call` sends a heartbeat that follows the entry `previous`.
    pub(super) async fn send(
        &self,
        previous: Option<pb::LogId>,
        is_distant: bool,
        call: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        if self.misses.fetch_add(1, Relaxed) < MISSES_MAX && !is_distant {
            let response = call.await;
            self.misses.store(0, Relaxed);
            return response;
        }
        let ((tell, told), late, sent) = (oneshot::channel(), self.late.clone(), Instant::now());
        crate::runtime::spawn(async move {
            let response = timeout(RESPOND_WITHIN, call).await;
            let response = response.unwrap_or_else(|_| Err(Status::unavailable("no response")));
            if let Err(response) = tell.send(response) {
                *late.lock() = Some(Late {
                    sent,
                    previous,
                    response,
                });
            }
        });
        let late = self.late.lock().take();
        match late.filter(|late| late.counts_for(previous)) {
            Some(late) => late.response,
            None => {
                let response = told.await;
                self.misses.store(0, Relaxed);
                response.unwrap_or_else(|_| Err(Status::cancelled("stopping")))
            }
        }
    }
}

impl Late {
    /// openraft takes a conflict for one at the entry that it has just named.
    fn counts_for(&self, previous: Option<pb::LogId>) -> bool {
        let Ok(reply) = &self.response else {
            return true;
        };
        let is_conflict = matches!(reply.result, Some(pb::append_reply::Result::Conflict(_)));
        self.sent.elapsed() < RESPOND_WITHIN && (!is_conflict || self.previous == previous)
    }
}
