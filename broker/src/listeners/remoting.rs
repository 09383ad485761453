//! Requests from remoting connections.

use std::sync::Arc;

use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Connection, Handler, Responder};

use crate::base::request::PendingRequest;
use crate::dispatch::requests::{self, Hold};
use crate::dispatch::{Dispatch, not_supported};

/// One of the two client ports.
pub(crate) struct Port {
    pub(crate) dispatch: Arc<Dispatch>,
    /// The fast port serves all requests except those that may be held.
    pub(crate) fast: bool,
    pub(crate) is_endpoint: bool,
}

impl Handler for Port {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let dispatch = &self.dispatch;
        let connection = responder.connection().id();
        dispatch.stalled.witness.note(&request, connection);
        let mut pending = PendingRequest::from_connection(request, responder, &dispatch.counters);
        pending.via_endpoint = self.is_endpoint;
        let is_held = || requests::find(pending.request.code).is_some_and(|it| it.hold != Hold::No);
        if self.fast && is_held() {
            return not_supported(pending);
        }
        dispatch.handle(pending);
    }

    fn closed(&self, connection: &Connection) {
        self.dispatch.closed(connection.id());
    }
}
