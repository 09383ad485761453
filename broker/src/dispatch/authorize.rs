//! The checks that a request passes before any handler sees it.

use bytes::Bytes;
use raftmq_proto::body::SecurityStatus;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::record::RecordRef;

use super::records::FindRecord;
use super::{Dispatch, unsupported_code};
use crate::base::access::{Access, Action, Resource};
use crate::base::request::{PendingRequest, Refusal};

impl Dispatch {
    /// The rejection, if the request is not allowed. The leader checks a forwarded request again,
    /// as its state may be newer.
    pub(crate) fn rejection(
        &self,
        pending: &mut PendingRequest,
        access: Access,
    ) -> Option<RemotingCommand> {
        pending.access = Some(access);
        if access.action == Action::Internal {
            let is_client = !pending.is_forwarded();
            return is_client.then(|| unsupported_code(pending.request.code));
        }
        pending.identify(|request, session| self.guard.identify(request, session, access.action));
        if let Err(refusal) = self.guard.check(pending, access) {
            let response = refusal.into_response();
            return Some(match access.action {
                Action::Pub | Action::Reply => self.sends.attach_trace(response),
                _ => response,
            });
        }
        if access.action != Action::Receive {
            return None;
        }
        match &(access.resources)(&pending.request)[..] {
            [Resource::Topic(topic), Resource::Group(group)] => {
                self.subscriptions.read_ban(group, topic)
            }
            _ => Some(
                Refusal::error("the request does not specify a topic and a consumer group")
                    .into_response(),
            ),
        }
    }

    /// Checks a request for the stored message that it refers to. Only the member that responds
    /// can: a follower may not have the message yet.
    pub(super) fn check_record(
        &self,
        pending: &PendingRequest,
        record: Option<(Action, FindRecord)>,
    ) -> Result<(), Refusal> {
        let Some((action, find)) = record.filter(|_| self.guard.is_on()) else {
            return Ok(());
        };
        self.check_found(pending, action, find(self, &pending.request))
    }

    /// Checks a request for the outcome of looking up its message.
    pub(super) fn check_found(
        &self,
        pending: &PendingRequest,
        action: Action,
        found: Result<Bytes, Refusal>,
    ) -> Result<(), Refusal> {
        let checked = found.and_then(|bytes| {
            let record = RecordRef::parse(&bytes)?;
            self.guard.check_record(pending, action, &record)
        });
        // A missing message is a rejection too: it could be applied before the handler looks.
        checked.or_else(|refusal| match self.guard.is_enforcing() {
            true => Err(refusal),
            false => Ok(()),
        })
    }

    /// The response to `RAFT_SECURITY_STATUS` (41008).
    pub(crate) fn security_status(&self) -> SecurityStatus {
        let mut status = SecurityStatus::default();
        self.guard.rules.report(&mut status);
        self.cx.config.tls.report(&mut status);
        if !self.guard.is_enforcing() {
            status.would_reject = self.guard.rejections.counts().map(|it| it.1).sum();
        }
        status
    }
}
