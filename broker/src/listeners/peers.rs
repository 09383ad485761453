//! Requests from other members of the group.

use std::sync::{OnceLock, Weak};

use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::{ForwardHandler, Origin};

use crate::base::principal::Principal;
use crate::base::request::{PendingRequest, Refusal, Reply};
use crate::dispatch::Dispatch;

/// The first requests may come before this member is complete.
#[derive(Default)]
pub struct FromPeers {
    /// Weak, because the group holds this and the dispatch holds the group.
    pub(crate) dispatch: OnceLock<Weak<Dispatch>>,
}

impl ForwardHandler for FromPeers {
    fn handle(&self, request: RemotingCommand, origin: Origin, reply: Reply) {
        let principal = Principal::decode(&origin.principal);
        let pending = PendingRequest::from_peer(request, origin.client, principal, reply);
        match self.dispatch.get().and_then(Weak::upgrade) {
            Some(dispatch) => dispatch.handle(pending),
            None => pending.refuse(Refusal::busy("this member is starting or stopping")),
        }
    }

    fn abandoned(&self, request: &RemotingCommand) {
        if let Some(dispatch) = self.dispatch.get().and_then(Weak::upgrade) {
            dispatch.abandoned(request);
        }
    }
}
