//! The one entry point of all listeners. Authorizes a request, and takes it to
//! the handler and the member that [`requests`] names for its code.
//!
//! ```text
//! request ─▶ requests::find ─▶ this member leads, or need not ─▶ handler ─▶ answer
//!                 │                        ▲                        │ another member leads by now
//!                 └─ another one leads ─▶ Forwarder ◀───────────────┘
//!                                          └─▶ the leader's answer, or a refusal that says why there is none
//! ```

mod adoption;
mod authorize;
pub(crate) mod forward;
mod levels;
mod records;
mod reply;
pub(crate) mod requests;
mod resources;
mod unsupported;

use std::sync::Arc;

use futures::future::OptionFuture;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::EventLoop;

use crate::base::access::Action;
use crate::base::principal::Sender;
use crate::base::request::{PendingRequest, Redirect, unless_closed};
use crate::features::admin::Admin;
use crate::features::admin::diagnosis::Diagnosis;
use crate::features::admin::scaling::Scaling;
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::messaging::adoption::Adoption;
use crate::features::messaging::archive::Archive;
use crate::features::messaging::links::Links;
use crate::features::messaging::lite::{Lites, is_lite};
use crate::features::messaging::locks::Locks;
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::pop::Pops;
use crate::features::messaging::pull::{PullProcessor, Role};
use crate::features::messaging::send::SendProcessor;
use crate::features::messaging::stalled::StalledConsumers;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::features::messaging::timers::Timers;
use crate::features::messaging::transactions::Transactions;
use crate::features::security::guard::Guard;
use forward::{Forwarder, Found, Unanswered};
use records::FindRecord;
use requests::{AnsweredBy, Handler, Hold, Row};

/// All processors, and the way to the leader.
pub(crate) struct Dispatch {
    pub(crate) cx: Arc<Context>,
    pub(crate) guard: Arc<Guard>,
    pub(crate) forwarder: Forwarder,
    pub(crate) sends: Arc<SendProcessor>,
    pub(crate) pulls: Arc<PullProcessor>,
    pub(crate) pops: Arc<Pops>,
    pub(crate) lites: Arc<Lites>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) stalled: Arc<StalledConsumers>,
    pub(crate) admin: Arc<Admin>,
    pub(crate) diagnosis: Arc<Diagnosis>,
    pub(crate) archive: Arc<Archive>,
    pub(crate) links: Arc<Links>,
    pub(crate) adoption: Arc<Adoption>,
    pub(crate) scaling: Arc<Scaling>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) transactions: Arc<Transactions>,
    /// The member's Raft thread, which also runs some connections of producers.
    pub(crate) event_loop: Option<EventLoop>,
    /// The gRPC front of the process, once the member is attached to it.
    pub(crate) front: std::sync::OnceLock<raftmq_grpc::Front>,
}

impl Dispatch {
    /// Takes a request to the member and the handler that answer it. On the leader this starts no task for a send or a pull.
    pub(crate) fn handle(self: &Arc<Self>, pending: PendingRequest) {
        let Some(row) = requests::row_of(&pending.request) else {
            return not_supported(pending);
        };
        if !self.guard.lacks_fresh_rules(&pending, row.access) {
            return self.route(pending, row);
        }
        // An election or a start should delay requests, not fail them.
        let dispatch = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            dispatch.guard.rules.await_fresh(pending.arrived()).await;
            dispatch.route(pending, row);
        });
    }

    fn route(self: &Arc<Self>, mut pending: PendingRequest, row: Row) {
        if let Some(rejection) = self.rejection(&mut pending, row.access) {
            return pending.answer(rejection);
        }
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

    /// A session has ended.
    pub(crate) fn closed(&self, session: u64) {
        self.clients.closed(session);
        self.pulls.closed(session);
    }

    /// The member that forwarded a held request has died or given it up.
    pub(crate) fn abandoned(&self, request: &RemotingCommand) {
        match requests::find(request.code).map(|row| row.hold) {
            Some(Hold::AtLeader) if is_lite(request) => self.lites.cancel(request),
            Some(Hold::AtLeader) => self.pops.cancel(request),
            _ => self.stalled.pull_lost(request),
        }
    }

    /// Has the leader answer. By the time that the leader is found, it may be this member.
    fn ask_leader(self: &Arc<Self>, mut pending: PendingRequest, row: Row, again: bool) {
        let search = match self.forwarder.begin(&mut pending, row, again) {
            Ok(search) => search,
            Err(why) => return self.answer_without_leader(pending, row, why),
        };
        let dispatch = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            // A pop that outlived its client would hide the next messages from the others.
            let session = pending
                .session()
                .filter(|_| row.hold == Hold::AtLeader)
                .cloned();
            let revoked = (row.hold != Hold::No).then(|| dispatch.guard.revoked(&pending));
            let found = tokio::select! {
                found = unless_closed(session, dispatch.forwarder.find(&mut pending, &search)) => found,
                Some(refusal) = OptionFuture::from(revoked) => Some(Err(Unanswered::Refused(refusal))),
            };
            let Some(found) = found else {
                return;
            };
            match found {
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
                Some(answer) if !pending.is_forwarded() && !self.cx.lifecycle.is_shadow() => {
                    let outcome = answer(self, &pending.request, refusal);
                    pending.finish(outcome);
                }
                _ => pending.refuse(refusal),
            },
            Unanswered::Refused(refusal) => pending.refuse(refusal),
        }
    }

    /// Responds on this member, or through the broker that it adopts.
    #[inline]
    fn answer(self: &Arc<Self>, pending: PendingRequest, row: Row, role: Role) {
        match self.cx.lifecycle.adoption() {
            Some(stage) => self.answer_adopting(pending, row, role, stage),
            None => self.answer_here(pending, row, role),
        }
    }

    /// Answers on this member, at once if it need not wait for anything.
    fn answer_here(self: &Arc<Self>, pending: PendingRequest, row: Row, role: Role) {
        let is_confirmed = matches!(row.answered_by, AnsweredBy::ConfirmedLeader(_));
        // A stored message may have to be read from the disk.
        let waits = is_confirmed || row.record.is_some();
        match row.handler {
            Handler::Take(take) if !waits => take(self, pending, role),
            Handler::Now(answer) if !waits => {
                let outcome = answer(self, &pending);
                pending.finish(outcome);
            }
            handler => self.answer_later(pending, row.record, handler, role, is_confirmed),
        }
    }

    /// Answers on a task of its own. With `is_confirmed` a quorum first has to confirm that no other member has been elected.
    fn answer_later(
        self: &Arc<Self>,
        mut pending: PendingRequest,
        record: Option<(Action, FindRecord)>,
        handler: Handler,
        role: Role,
        is_confirmed: bool,
    ) {
        let dispatch = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            let loaded = records::load(&dispatch, &pending.request).await;
            if let Err(refusal) = loaded.and_then(|()| dispatch.check_record(&pending, record)) {
                return pending.refuse(refusal);
            }
            if is_confirmed && dispatch.cx.group.confirm_leadership().await.is_err() {
                return dispatch.again(pending);
            }
            let outcome = match handler {
                Handler::Take(take) => return take(&dispatch, pending, role),
                Handler::Now(answer) => answer(&dispatch, &pending),
                Handler::Later(answer) => answer(&dispatch, &pending.request).await,
                Handler::For(answer) => {
                    let sender = Sender {
                        principal: &pending.principal,
                        address: pending.client(),
                    };
                    answer(&dispatch, &pending.request, sender).await
                }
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

    /// Answers `UPDATE_CONSUMER_OFFSET` (15). Most saves are one-way: they are noted at once, and cost no task.
    pub(crate) fn save_offset(self: &Arc<Self>, pending: PendingRequest) {
        let pending = self.offsets.mark_sender(pending);
        self.diagnosis.note_commit(&pending.request);
        if pending.request.is_oneway() && self.offsets.update(&pending.request).is_ok() {
            return pending.answer(RemotingCommand::success());
        }
        // A rejected one-way commit gets another attempt: a consumer that read from another member
        // may have been ahead of what this one had applied.
        let save = Handler::Later(|d, request| Box::pin(d.offsets.update_for_sure(request)));
        self.answer_later(pending, None, save, Role::Leader, true);
    }

    /// Handles `VIEW_MESSAGE_BY_ID` (33) on a follower, on a task that may wait for the disk. Only
    /// this member's response has the ID that was asked for, so the leader is the fallback.
    pub(crate) fn view_on_follower(self: &Arc<Self>, pending: PendingRequest, row: Row) {
        let dispatch = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            let loaded = records::load(&dispatch, &pending.request).await;
            let allowed = loaded.and_then(|()| dispatch.check_record(&pending, row.record));
            match allowed.and_then(|()| dispatch.admin.view_message(&pending)) {
                Ok(response) => pending.answer(response),
                Err(_) => dispatch.ask_leader(pending, row, false),
            }
        });
    }

    /// Answers `PULL_MESSAGE` (11) and `LITE_PULL_MESSAGE` (361) on a follower, if clients are told to read from followers
    /// (`slaveReadEnable`), or if it hears no leader. Returns the pull if the leader has to answer it, for example because this
    /// follower lags and lacks the messages.
    pub(crate) fn pull_on_follower(
        self: &Arc<Self>,
        pending: PendingRequest,
    ) -> Option<PendingRequest> {
        let hears_leader = self.forwarder.hears_leader();
        let answers = !hears_leader || self.pulls.cx.config.pull.get().follower_reads;
        let mut unanswered = if answers && !pending.is_forwarded() && !self.cx.lifecycle.is_shadow()
        {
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

impl Redirect for Dispatch {
    fn again(self: Arc<Self>, pending: PendingRequest) {
        match requests::row_of(&pending.request) {
            Some(row) => self.ask_leader(pending, row, true),
            None => not_supported(pending),
        }
    }
}

pub(crate) fn not_supported(pending: PendingRequest) {
    let response = unsupported_code(pending.request.code);
    pending.answer(response);
}

/// Clients probe for features this way, so the text is RocketMQ's.
fn unsupported_code(code: i32) -> RemotingCommand {
    let remark = format!(" request type {code} not supported");
    RemotingCommand::failure(response::REQUEST_CODE_NOT_SUPPORTED, remark)
}
