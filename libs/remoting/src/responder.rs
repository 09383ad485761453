//! The place where a request's answer goes.

use raftmq_proto::code::response;
use raftmq_proto::frame::{RemotingCommand, RequestMeta};

use crate::connection::{Connection, Parked};
use crate::pool::Lease;
use crate::write_queue::InFlightShare;

/// Takes the answer to one request, from any thread, at any time.
///
/// Dropped without an answer it answers `SYSTEM_ERROR`, so that no caller waits for nothing. A oneway request is never
/// answered, whatever is done here.
#[must_use = "dropping it answers SYSTEM_ERROR"]
pub struct Responder {
    connection: Connection,
    request: RequestMeta,
    /// What the request takes of the connection's in-flight bound until its answer is written.
    share: InFlightShare,
    /// The request's part of the memory budget, until it is answered or parked.
    lease: Option<Lease>,
    /// Number among the connection's parked requests.
    held: Option<u64>,
    answered: bool,
}

impl Responder {
    pub(crate) fn new(
        connection: Connection,
        request: RequestMeta,
        share: InFlightShare,
        lease: Lease,
    ) -> Self {
        Self {
            connection,
            request,
            share,
            lease: Some(lease),
            held: None,
            answered: false,
        }
    }

    /// Answers the request: number, header encoding and flags of the answer are set here. After the connection is
    /// closed this does nothing.
    pub fn reply(mut self, answer: RemotingCommand) {
        self.answer(answer, 0);
    }

    /// As [`reply`](Self::reply), for a body that consists of slices of mapped files. It takes no
    /// heap memory, so it is not charged to the [`Budget`](crate::Budget).
    pub fn reply_mapped(mut self, answer: RemotingCommand) {
        let mapped = answer.body.len();
        self.answer(answer, mapped);
    }

    /// The connection that the request came from.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// The parts of the request that its answer depends on.
    pub fn request(&self) -> &RequestMeta {
        &self.request
    }

    /// Whether the peer expects no answer.
    pub fn is_oneway(&self) -> bool {
        self.request.oneway
    }

    /// Parks the request (a long poll): it stops counting against the connection's in-flight bound, so that parked requests
    /// never keep further ones from being read. Parked requests have a bound of their own; those beyond it, and those of more than
    /// 4 KiB, keep counting against the in-flight bound.
    ///
    /// The request always leaves the [`Budget`](crate::Budget), where it would block other
    /// connections for its whole duration. The handler must bound the bytes that it parks.
    ///
    /// When a stopping server closes the connection, it answers the request with `answer_on_close`, or without one tells the peer to
    /// ask again (`FLOW_CONTROL`).
    pub fn hold(&mut self, answer_on_close: Option<RemotingCommand>) {
        self.lease = None;
        if self.held.is_none() {
            let parked = Parked {
                request: self.request,
                answer_on_close: answer_on_close.map(Box::new),
            };
            self.held = self.connection.hold_one(self.share, parked);
            if self.held.is_some() {
                self.share = InFlightShare::default();
            }
        }
    }

    fn answer(&mut self, mut answer: RemotingCommand, mapped: usize) {
        self.answered = true;
        let held = self.held.take();
        if held.is_some_and(|number| !self.connection.unhold_one(number)) {
            return;
        }
        if self.request.oneway {
            self.connection.release(self.share);
        } else {
            answer.reply_to(&self.request);
            self.connection.push_answer(answer, self.share, mapped);
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if !self.answered {
            let text = format!(
                "outcome unknown: request {} was dropped without a response",
                self.request.code
            );
            self.answer(RemotingCommand::failure(response::SYSTEM_ERROR, text), 0);
        }
    }
}

impl std::fmt::Debug for Responder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Responder")
            .field("peer", &self.connection.peer())
            .field("request", &self.request)
            .field("held", &self.held.is_some())
            .finish()
    }
}
