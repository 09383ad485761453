//! Takes a request to the handler and the member that [`requests`] names for its code.
//!
//! ```text
//! request ─▶ requests::find ─▶ this member leads, or need not ─▶ handler ─▶ answer
//!                 │                        ▲                        │ another member leads by now
//!                 └─ another one leads ─▶ Forwarder ◀───────────────┘
//!                                          └─▶ the leader's answer, or a refusal that says why there is none
//! ```

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{IS_PROGRESS_FIELD, UpdateConsumerOffsetRequestHeader};
use raftmq_proto::message::properties;
use raftmq_raft::{ForwardHandler, Group};
use raftmq_remoting::{Connection, Responder};

use crate::admin::Admin;
use crate::clients::Clients;
use crate::forward::{Forwarder, Found, Unanswered};
use crate::offsets::{Offsets, REWINDS_FIELD};
use crate::pending_request::{Outcome, PeerReply, PendingRequest, Refusal};
use crate::pull::{PullProcessor, Role};
use crate::requests::{self, AnsweredBy, Handler, Row};
use crate::runtime::Runtime;
use crate::send::SendProcessor;
use crate::stalled::StalledConsumers;
use crate::stats::share;
use crate::timers::Timers;
use crate::transactions::Transactions;

/// All processors, and the way to the leader.
pub(crate) struct Dispatch {
    pub(crate) group: Group,
    pub(crate) forwarder: Forwarder,
    pub(crate) sends: Arc<SendProcessor>,
    pub(crate) pulls: Arc<PullProcessor>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) stalled: Arc<StalledConsumers>,
    pub(crate) admin: Arc<Admin>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) runtime: Runtime,
}

impl Dispatch {
    /// Takes a request to the member and the handler that answer it. On the leader this starts no task for a send or a pull.
    pub(crate) fn handle(self: &Arc<Self>, pending: PendingRequest) {
        let Some(row) = requests::find(pending.request.code) else {
            return not_supported(pending);
        };
        if row.answered_by == AnsweredBy::Here || self.forwarder.leads_here() {
            return self.answer(pending, row, Role::Leader);
        }
        let unanswered = match row.follower_first {
            Some(answer) => answer(self, pending),
            None => Some(pending),
        };
        if let Some(pending) = unanswered {
            self.ask_leader(pending, row, false);
        }
    }

    /// Has the new leader answer a request that this member could not carry out, as it does not lead any more. Nothing of the
    /// request was done, or it does no harm when it is done again.
    pub(crate) fn again(self: &Arc<Self>, pending: PendingRequest) {
        match requests::find(pending.request.code) {
            Some(row) => self.ask_leader(pending, row, true),
            None => not_supported(pending),
        }
    }

    /// Has the leader answer. By the time that the leader is found, it may be this member.
    fn ask_leader(self: &Arc<Self>, mut pending: PendingRequest, row: Row, again: bool) {
        let search = match self.forwarder.begin(&mut pending, row, again) {
            Ok(search) => search,
            Err(why) => return self.answer_without_leader(pending, row, why),
        };
        let dispatch = Arc::clone(self);
        self.runtime.spawn(async move {
            match dispatch.forwarder.find(&mut pending, &search).await {
                Ok(Found::Here) => dispatch.answer(pending, row, Role::Leader),
                Ok(Found::Answer(answer)) => pending.pass_on(answer),
                Err(why) => dispatch.answer_without_leader(pending, row, why),
            }
        });
    }

    fn answer_without_leader(self: &Arc<Self>, pending: PendingRequest, row: Row, why: Unanswered) {
        match why {
            Unanswered::NoLeader(_) if row.answered_by == AnsweredBy::LeaderElseHere => {
                self.answer(pending, row, Role::Follower);
            }
            Unanswered::NoLeader(refusal) => match row.without_leader {
                Some(answer) if !pending.is_forwarded() => {
                    let outcome = answer(self, &pending.request, refusal);
                    pending.finish(outcome);
                }
                _ => pending.refuse(refusal),
            },
            Unanswered::Refused(refusal) => pending.refuse(refusal),
        }
    }

    /// Answers on this member, at once if it need not wait for anything.
    fn answer(self: &Arc<Self>, pending: PendingRequest, row: Row, role: Role) {
        let is_confirmed = matches!(row.answered_by, AnsweredBy::ConfirmedLeader(_));
        match row.handler {
            Handler::Take(take) if !is_confirmed => take(self, pending, role),
            Handler::Now(answer) if !is_confirmed => {
                let outcome = answer(self, &pending);
                pending.finish(outcome);
            }
            handler => self.answer_later(pending, handler, role, is_confirmed),
        }
    }

    /// Answers on a task of its own. With `is_confirmed` a quorum first has to confirm that no other member has been elected.
    fn answer_later(
        self: &Arc<Self>,
        mut pending: PendingRequest,
        handler: Handler,
        role: Role,
        is_confirmed: bool,
    ) {
        let dispatch = Arc::clone(self);
        self.runtime.spawn(async move {
            if is_confirmed && dispatch.group.confirm_leadership().await.is_err() {
                return dispatch.again(pending);
            }
            let outcome = match handler {
                Handler::Take(take) => return take(&dispatch, pending, role),
                Handler::Now(answer) => answer(&dispatch, &pending),
                Handler::Later(answer) => answer(&dispatch, &pending.request).await,
            };
            match outcome {
                Err(refusal) if refusal.ask_leader => {
                    if refusal.code == response::SYSTEM_ERROR {
                        pending.note_unknown_outcome(refusal.remark);
                    }
                    dispatch.again(pending);
                }
                outcome => pending.finish(outcome),
            }
        });
    }

    /// Handles `RECALL_MESSAGE` (370). Clients trace a recall with the region in its response.
    pub(crate) async fn recall(&self, request: &RemotingCommand) -> Outcome {
        let response = match self.timers.recall(request).await {
            Err(refusal) if refusal.ask_leader => return Err(refusal),
            outcome => outcome.unwrap_or_else(Refusal::into_response),
        };
        Ok(response.with_field(properties::MSG_REGION, &self.sends.rules.send.get().region))
    }

    /// Answers `UPDATE_CONSUMER_OFFSET` (15). Most saves are one-way: they are noted at once, and cost no task.
    pub(crate) fn save_offset(self: &Arc<Self>, pending: PendingRequest) {
        let pending = self.mark_rewind(pending);
        if pending.request.is_oneway()
            && let Ok(answer) = self.offsets.update(&pending.request)
        {
            return pending.answer(answer);
        }
        let pending = self.mark_progress(pending);
        let save = Handler::Later(|d, request| {
            Box::pin(async move {
                match request.is_oneway() {
                    // The first attempt was refused: a consumer that read from another member may have been ahead of what this one
                    // had applied.
                    true => d.offsets.update(request),
                    false => d.offsets.update_for_sure(request).await,
                }
            })
        });
        self.answer_later(pending, save, Role::Leader, true);
    }

    fn mark_rewind(&self, mut pending: PendingRequest) -> PendingRequest {
        let Ok(commit) = pending.header::<UpdateConsumerOffsetRequestHeader>() else {
            return pending;
        };
        let is_only_consumer = || {
            let registry = self.clients.registry();
            let group = registry.consumer_group(&commit.consumer_group);
            let member = group.zip(pending.connection());
            member.is_some_and(|(group, own)| group.has(own.id()) && group.members().count() == 1)
        };
        if self
            .offsets
            .is_rewind(&commit, pending.client(), is_only_consumer)
        {
            pending.request = pending.request.with_field(REWINDS_FIELD, "true");
        }
        pending
    }

    /// Marks a save as a consumer's progress if the client consumes in that group. Only the member that the client is connected to
    /// can tell.
    pub(crate) fn mark_progress(&self, mut pending: PendingRequest) -> PendingRequest {
        if pending.request.is_oneway() {
            return pending;
        }
        let consumes = pending.connection().is_some_and(|connection| {
            let registry = self.clients.registry();
            let group = pending.request.ext_fields.get("consumerGroup");
            let group = group.and_then(|group| registry.consumer_group(group));
            group.is_some_and(|group| group.has(connection.id()))
        });
        if consumes {
            pending.request = pending.request.with_field(IS_PROGRESS_FIELD, "true");
        }
        pending
    }

    /// Answers `PULL_MESSAGE` (11) and `LITE_PULL_MESSAGE` (361) on a follower, if clients are told to read from followers
    /// (`slaveReadEnable`), or if it hears no leader. Returns the pull if the leader has to answer it, for example because this
    /// follower lags and lacks the messages.
    pub(crate) fn pull_on_follower(
        self: &Arc<Self>,
        pending: PendingRequest,
    ) -> Option<PendingRequest> {
        let hears_leader = self.forwarder.hears_leader();
        let answers = !hears_leader || self.pulls.config.get().follower_reads;
        let mut unanswered = if answers && !pending.is_forwarded() {
            self.pulls.process(pending, Role::Follower, hears_leader)?
        } else {
            pending
        };
        if let Err(refusal) = self.pulls.check_rejected(&unanswered) {
            unanswered.refuse(refusal);
            return None;
        }
        self.pulls.add_subscription(&mut unanswered);
        Some(unanswered)
    }
}

/// Clients probe for features this way, so the text is RocketMQ's.
fn not_supported(pending: PendingRequest) {
    let remark = format!(" request type {} not supported", pending.request.code);
    pending.answer(RemotingCommand::failure(
        response::REQUEST_CODE_NOT_SUPPORTED,
        remark,
    ));
}

/// One of the two client ports.
pub(crate) struct Port {
    pub(crate) dispatch: Arc<Dispatch>,
    /// The fast port serves all requests except those that may be held.
    pub(crate) fast: bool,
    pub(crate) is_endpoint: bool,
}

impl raftmq_remoting::Handler for Port {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let connection = responder.connection().id();
        self.dispatch.stalled.witness.note(&request, connection);
        let mut pending =
            PendingRequest::from_client(request, responder, &self.dispatch.admin.stats);
        pending.via_endpoint = self.is_endpoint;
        let is_held = || requests::find(pending.request.code).is_some_and(|row| row.held);
        if share::is_asked(&pending.request) || self.fast && is_held() {
            return not_supported(pending);
        }
        self.dispatch.handle(pending);
    }

    fn closed(&self, connection: &Connection) {
        self.dispatch.clients.closed(connection.id());
        self.dispatch.pulls.closed(connection.id());
    }
}

/// Handles the requests that other members forward. The first ones may come before this member is complete.
#[derive(Default)]
pub(crate) struct FromPeers {
    /// Weak, because the group holds this and the dispatch holds the group.
    pub(crate) dispatch: OnceLock<Weak<Dispatch>>,
}

impl ForwardHandler for FromPeers {
    fn handle(&self, request: RemotingCommand, from_client: SocketAddr, reply: PeerReply) {
        let pending = PendingRequest::from_peer(request, from_client, reply);
        match self.dispatch.get().and_then(Weak::upgrade) {
            // Members ask each other for their statistics. Each answers for itself, whichever member leads, and no client may ask.
            Some(dispatch) if share::is_asked(&pending.request) => {
                let answer = dispatch.admin.stats.tell(&dispatch.group, &pending.request);
                pending.answer(answer);
            }
            Some(dispatch) => match dispatch.stalled.respond(&pending.request) {
                Some(response) => pending.answer(response),
                None => dispatch.handle(pending),
            },
            None => pending.refuse(Refusal::busy("this member is starting or stopping")),
        }
    }

    fn abandoned(&self, request: &RemotingCommand) {
        if let Some(dispatch) = self.dispatch.get().and_then(Weak::upgrade) {
            dispatch.stalled.pull_lost(request);
        }
    }
}
