//! Requests from remoting connections.

use std::sync::Arc;

use raftmq_proto::code::request::{SEND_BATCH_MESSAGE, SEND_MESSAGE, SEND_MESSAGE_V2};
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::Group;
use raftmq_remoting::{Connection, EventLoop, Handler, Responder};

use crate::base::request::PendingRequest;
use crate::dispatch::requests::{self, Hold};
use crate::dispatch::{Dispatch, not_supported};

/// Connections that may run on a member's Raft thread. The others stay on the shared runtime.
const LOOP_CONNECTIONS: usize = 8;

/// The member's Raft thread as a place for connections of producers.
pub(crate) fn event_loop(group: &Group) -> Option<EventLoop> {
    Some(EventLoop::new(group.event_loop()?, LOOP_CONNECTIONS))
}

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
        let mut pending =
            PendingRequest::from_connection(request, responder, &dispatch.cx.stats.requests);
        pending.via_endpoint = self.is_endpoint;
        let is_held = || requests::find(pending.request.code).is_some_and(|it| it.hold != Hold::No);
        if self.fast && is_held() {
            return not_supported(pending);
        }
        dispatch.handle(pending);
    }

    fn event_loop(&self, request: &RemotingCommand) -> Option<&EventLoop> {
        let is_send = [SEND_MESSAGE, SEND_MESSAGE_V2, SEND_BATCH_MESSAGE].contains(&request.code);
        let dispatch = &self.dispatch;
        let suits = is_send && !dispatch.cx.group.is_busy() && dispatch.forwarder.leads_here();
        dispatch.event_loop.as_ref().filter(|_| suits)
    }

    fn closed(&self, connection: &Connection) {
        self.dispatch.closed(connection.id());
    }
}
