//! What pulls and pops share: who may read a topic, with which filter, and in which consumer group.

pub(crate) mod expressions;
pub(crate) mod rules;

use std::sync::Arc;

use raftmq_proto::body::{SubscriptionGroupConfig, perm};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PullMessageResponseHeader;

use crate::base::groups::auto_created;
use crate::base::names::is_of_type;
use crate::base::request::{Outcome, PendingRequest, Refusal, unless_closed};
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::{Change, is_forbidden, tombstones};
use crate::features::messaging::quota::Quotas;
use rules::Rules;

/// Tells the consumer why its pull is refused: its group must not read the topic. RocketMQ: `ForbiddenType`.
const SUBSCRIPTION_FORBIDDEN: i32 = 5;

pub(crate) struct Subscriptions {
    pub(crate) cx: Arc<Context>,
    pub(crate) rules: Rules,
    pub(crate) clients: Arc<Clients>,
    pub(crate) quotas: Arc<Quotas>,
}

impl Subscriptions {
    /// A consumer group, which is created on demand: for a FIFO topic as an orderly one.
    pub(crate) async fn group_for(
        &self,
        group: &str,
        topic: &str,
    ) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
        let state = self.cx.state();
        if let Some(known) = state.group(group) {
            return Ok(known);
        }
        tombstones::check_group(state, group)?;
        if self.clients.may_create(group) {
            let is_fifo = state.topic(topic).is_some_and(|it| is_of_type(&it, "FIFO"));
            let missing = Change::MissingGroup(auto_created(group, is_fifo));
            self.cx.metadata.apply(vec![missing]).await?;
        }
        state.group(group).ok_or_else(|| Refusal {
            remark: format!("subscription group [{group}] does not exist"),
            ..Refusal::no_group(group)
        })
    }

    /// The outcome of a long poll, unless its permission is revoked or its client leaves first.
    pub(crate) fn while_wanted(
        &self,
        pending: &PendingRequest,
        poll: impl Future<Output = Outcome> + Send,
    ) -> impl Future<Output = Option<Outcome>> + Send {
        let (revoked, session) = (
            self.clients.guard.revoked(pending),
            pending.session().cloned(),
        );
        async move {
            tokio::select! {
                biased;
                refusal = revoked => Some(Err(refusal)),
                outcome = unless_closed(session, poll) => outcome,
            }
        }
    }

    /// Checked for each delivery, as a permission may be revoked while a poll is held.
    pub(crate) fn may_read(&self, group: &str, topic: &str) -> bool {
        let state = self.cx.state();
        perm::is_readable(self.rules.send.get().permission)
            && state
                .topic(topic)
                .is_some_and(|it| perm::is_readable(it.perm))
            && !is_forbidden(state, group, topic)
    }

    /// Rejects a consumer group that an operator has banned from a topic.
    pub(crate) fn check_ban(&self, group: &str, topic: &str) -> Result<(), Refusal> {
        if !is_forbidden(self.cx.state(), group, topic) {
            return Ok(());
        }
        let text = format!("the consumer group[{group}] is forbidden for topic[{topic}]");
        Err(Refusal::forbidden(text))
    }

    /// The response for a consumer group that fails [`check_ban`](Self::check_ban).
    pub(crate) fn read_ban(&self, group: &str, topic: &str) -> Option<RemotingCommand> {
        let refusal = self.check_ban(group, topic).err()?;
        let header = PullMessageResponseHeader {
            forbidden_type: Some(SUBSCRIPTION_FORBIDDEN),
            ..PullMessageResponseHeader::default()
        };
        Some(refusal.into_response().with_header(&header))
    }
}
