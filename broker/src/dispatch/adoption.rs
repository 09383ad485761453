//! Decides whether this group or the broker that it adopts responds to a request. The request is
//! authorized by now, so the rules of this group hold on both ways. Only a stored message that it
//! names is left to check.

use std::sync::Arc;

use futures::future::OptionFuture;
use raftmq_link::adoption::Stage;
use raftmq_proto::body::{LockBatchRequestBody, LockBatchResponseBody};
use raftmq_proto::code::{request as code, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::message::record::RecordRef;

use super::forward::hold_time;
use super::requests::{AnsweredBy, Hold, Row};
use super::{Dispatch, records};
use crate::base::access::{Action, Resource};
use crate::base::request::{
    Outcome, PendingRequest, Redirect, Refusal, is_from_front, unless_closed,
};
use crate::features::messaging::pull::Role;
use crate::features::messaging::pull::farewell::farewell;
use crate::features::messaging::send::SendProcessor;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Here,
    Rejected,
    /// Its client is to try again until the cut.
    Postponed,
    /// To the source until the cut. After it, only if it names a position in the source's log.
    Relayed,
    /// Here, once the consumers that are still connected to the source are known.
    Merged,
}

fn way(stage: Stage, request: &RemotingCommand, row: &Row) -> Way {
    use Action::{Commit, Create, Delete, Pub, Query, Receive, Sub, Update};
    match (request.code, row.access.action) {
        (code::CONSUMER_SEND_MSG_BACK | code::END_TRANSACTION, _) => Way::Relayed,
        // They wait for the last messages of queues to which the source still adds.
        (code::RAFT_RETIRE | code::RAFT_RESIZE_TOPIC, _) => Way::Rejected,
        _ if !stage.is_before_cut() || row.answered_by == AnsweredBy::Here => Way::Here,
        (code::GET_CONSUMER_LIST_BY_GROUP | code::QUERY_ASSIGNMENT, _) => Way::Merged,
        (
            code::RAFT_CHANGE_MEMBERS
            | code::RAFT_TRANSFER_LEADER
            | code::RAFT_SWITCH_REGION
            | code::RAFT_UPDATE_QUOTA
            | code::RAFT_ENSURE_TOPIC,
            _,
        ) => Way::Here,
        (code::RAFT_UPDATE_LINK | code::RAFT_SYNC_METADATA, _) | (_, Create | Update | Delete) => {
            Way::Rejected
        }
        // The gRPC listener relies on this broker's receipts, order by key and dead letters.
        (_, Receive) if is_from_front(request) => Way::Postponed,
        (_, Sub) if is_from_front(request) => Way::Here,
        (_, Pub | Sub | Receive | Commit | Query) => Way::Relayed,
        _ => Way::Here,
    }
}

impl Dispatch {
    #[cold]
    pub(super) fn answer_adopting(
        self: &Arc<Self>,
        mut pending: PendingRequest,
        row: Row,
        role: Role,
        stage: Stage,
    ) {
        let way = match way(stage, &pending.request, &row) {
            Way::Here => return self.answer_here(pending, row, role),
            Way::Rejected => {
                let text = format!(
                    "this broker group is adopting a broker (stage {stage}); make the change at \
                     the old master before the cut, or here after adoptBroker has finished"
                );
                return pending.refuse(Refusal::new(response::ILLEGAL_OPERATION, text));
            }
            Way::Postponed => {
                let text = "gRPC consumers receive here after the cut of the adoption; try again";
                return pending.refuse(Refusal::busy(text));
            }
            _ if role == Role::Follower => {
                return pending.refuse(Refusal::busy("the group has no leader"));
            }
            way => way,
        };
        self.clients.note_asker(&mut pending);
        if row.hold == Hold::Anywhere {
            // The source gets no heartbeats of these consumers, or it would list them twice.
            self.pulls.add_subscription(&mut pending);
        }
        if row.hold != Hold::No {
            pending.hold(farewell);
        }
        let dispatch = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            let session = pending.session().filter(|_| row.hold != Hold::No).cloned();
            let revoked = (row.hold != Hold::No).then(|| dispatch.guard.revoked(&pending));
            let relayed = dispatch.ask_source(&mut pending, row, way);
            let outcome = tokio::select! {
                outcome = unless_closed(session, relayed) => outcome,
                Some(refusal) = OptionFuture::from(revoked) => Some(Err(refusal)),
            };
            match outcome {
                None => {}
                Some(Ok(None)) => dispatch.answer_here(pending, row, role),
                Some(Ok(Some(response))) => pending.pass_on(response),
                Some(Err(refusal)) if refusal.ask_leader => dispatch.again(pending),
                Some(Err(refusal)) => pending.refuse(refusal),
            }
        });
    }

    /// The source's response; `None` if this member is to respond.
    async fn ask_source(
        &self,
        pending: &mut PendingRequest,
        row: Row,
        way: Way,
    ) -> Result<Option<RemotingCommand>, Refusal> {
        let (request, pass) = (&pending.request, self.adoption.enter().await?);
        if pass.is_none() && !self.names_foreign_record(request, row).await? {
            return Ok(None);
        }
        // The source checks nothing, as it sees a super user.
        if let Some((action, _)) = row.record.filter(|_| self.guard.is_on()) {
            let found = self.adoption.named_record(request).await;
            self.check_found(pending, action, found)?;
        }
        let Some(pass) = pass else {
            return self.adoption.relay_late(request).await.map(Some);
        };
        if way == Way::Merged {
            for resource in (row.access.resources)(request) {
                if let Resource::Group(group) = resource {
                    pass.learn_consumers(&group).await?;
                }
            }
            return Ok(None);
        }
        if row.hold != Hold::No {
            return pass
                .poll(request, hold_time(request, row.hold))
                .await
                .map(Some);
        }
        let response = pass.relay(request).await?;
        // The pass is still held, so the cut finds the same locks on both sides.
        match (request.code, response.code) {
            (code::LOCK_BATCH_MQ, response::SUCCESS) => self.lock_too(request, &response).await,
            (code::UNLOCK_BATCH_MQ, _) => self.locks.handle_unlock(request).await,
            _ => Ok(response),
        }
        .map(Some)
    }

    /// Locks the queues that the source has granted. The client gets those that both sides grant.
    async fn lock_too(&self, request: &RemotingCommand, granted: &RemotingCommand) -> Outcome {
        let malformed = |error| Refusal::error(format!("malformed lock: {error}"));
        let granted = LockBatchResponseBody::from_json(&granted.body.to_bytes());
        let claim = LockBatchRequestBody {
            mq_set: granted.map_err(malformed)?.lock_ok_mq_set,
            ..LockBatchRequestBody::from_json(&request.body.to_bytes()).map_err(malformed)?
        };
        self.locks
            .handle_lock(&request.clone().with_body(claim.to_json()))
            .await
    }

    /// Both logs have a byte at most positions, so the record has to match the request too.
    async fn names_foreign_record(
        &self,
        request: &RemotingCommand,
        row: Row,
    ) -> Result<bool, Refusal> {
        let Some((_, find)) = row.record else {
            return Ok(false);
        };
        records::load(self, request).await?;
        let bytes = find(self, request).unwrap_or_default();
        Ok(
            !RecordRef::parse(&bytes).is_ok_and(|record| match request.code {
                code::END_TRANSACTION => {
                    let named = request.ext_fields.get("tranStateTableOffset");
                    record.topic() == name::TRANS_HALF_TOPIC
                        && named == Some(&record.queue_offset().to_string())
                }
                _ => SendProcessor::has_sent_back(&record, request),
            }),
        )
    }
}
