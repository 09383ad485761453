//! `UPDATE_CONSUMER_OFFSET` (15): finds out whose commit it is, and responds to it.
//!
//! What a member learns about the sender goes into the request's fields, because the request may
//! wait for a quorum, or go on to another leader.

use std::sync::Arc;

use raftmq_positions::{Arrival, Effect, Origin, Sender};
use raftmq_proto::code::response;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::{IS_PROGRESS_FIELD, UpdateConsumerOffsetRequestHeader};
use tokio::time::timeout;

use super::pending_offsets::OffsetKey;
use super::{Offsets, SAVED_WITHIN};
use crate::base::request::{Outcome, PendingRequest, Refusal, header};
use crate::base::runtime::spawn;

/// The client ID under which a request's connection consumes in its group; empty if it has sent no
/// such heartbeat. Commits that members make for a client have no such field.
const CLIENT_FIELD: &str = raftmq_proto::diagnosis::HOLDER_FIELD;
/// Marks the commit of a [`Sender::Owner`].
const REWINDS_FIELD: &str = "raftmqRewinds";
/// Marks the commit of a [`Sender::Foreign`].
const FOREIGN_FIELD: &str = "raftmqForeign";

/// Java consumers commit their progress without waiting for a response. So a Java client that waits
/// is a tool, unless it [is known](Offsets::mark_progress) to consume in the group.
fn sender_of(request: &RemotingCommand) -> Sender {
    let has = |field| request.ext_fields.get(field).is_some();
    match request.language {
        _ if has(FOREIGN_FIELD) => Sender::Foreign,
        LanguageCode::JAVA if !request.is_oneway() && !has(IS_PROGRESS_FIELD) => Sender::Tool,
        _ if has(REWINDS_FIELD) => Sender::Owner,
        _ => Sender::Consumer,
    }
}

impl Offsets {
    /// The client ID in the heartbeat of a request's connection, if there was one.
    pub(super) fn client_id(&self, pending: &PendingRequest) -> Option<String> {
        let fields = &pending.request.ext_fields;
        let Some(connection) = pending.session() else {
            let id = fields.get(CLIENT_FIELD).filter(|id| !id.is_empty());
            return id.map(str::to_owned);
        };
        let registry = self.clients.registry();
        let group = registry.consumer_group(fields.get("consumerGroup")?)?;
        Some(group.member(connection.id())?.client_id.clone())
    }

    /// Adds the client ID for the leader, and returns whether there is one.
    pub(crate) fn mark_client(&self, pending: &mut PendingRequest) -> bool {
        let id = self.client_id(pending);
        if pending.session().is_some() {
            let fields = &mut pending.request.ext_fields;
            fields.insert(CLIENT_FIELD, id.as_deref().unwrap_or_default());
        }
        id.is_some()
    }

    /// Marks a commit as a consumer's progress, if the client consumes in that group. Only the
    /// member that has its connection can tell.
    pub(crate) fn mark_progress(&self, mut pending: PendingRequest) -> PendingRequest {
        if self.mark_client(&mut pending) && !pending.request.is_oneway() {
            pending.request.ext_fields.insert(IS_PROGRESS_FIELD, "true");
        }
        pending
    }

    /// Marks a commit with its [`Sender`] as it arrives at the leader.
    pub(crate) fn mark_sender(&self, pending: PendingRequest) -> PendingRequest {
        let mut pending = self.mark_progress(pending);
        let Ok(commit) = pending.header::<UpdateConsumerOffsetRequestHeader>() else {
            return pending;
        };
        let key = OffsetKey::new(&commit.consumer_group, &commit.topic, commit.queue_id);
        // A consumer's commit may reach a new leader before its first heartbeat and pull do.
        let is_from_client = pending.request.ext_fields.get(CLIENT_FIELD).is_some();
        let origin = match is_from_client && sender_of(&pending.request) != Sender::Tool {
            true => self.origin_of_commit(&pending, &key, commit.commit_offset),
            false => Origin::Here,
        };
        let is_only_consumer = pending.session().is_some_and(|own| {
            let registry = self.clients.registry();
            let group = registry.consumer_group(&key.group);
            group.is_some_and(|it| it.has(own.id()) && it.members().nth(1).is_none())
        });
        let mut arrival = self.arrival(&pending, &key, commit.commit_offset, origin);
        arrival.is_owner |= is_only_consumer;
        match arrival.sender() {
            Sender::Foreign => pending.request.ext_fields.insert(FOREIGN_FIELD, "true"),
            Sender::Owner => pending.request.ext_fields.insert(REWINDS_FIELD, "true"),
            Sender::Tool | Sender::Consumer => {}
        }
        pending
    }

    pub(super) fn arrival(
        &self,
        pending: &PendingRequest,
        key: &OffsetKey,
        offset: i64,
        origin: Origin,
    ) -> Arrival {
        let committed = self.known(&key.group, &key.topic, key.queue_id);
        let pulled = self.pulled.lock();
        let position = pulled.get(&key.group, &key.topic, key.queue_id);
        Arrival {
            offset,
            committed,
            pulled: position.map(|it| it.offset),
            origin,
            is_owner: position.is_some_and(|it| it.is_owner(pending.client())),
            floor: position.map_or(0, |it| it.floor),
        }
    }

    /// Takes a commit without waiting for it to be applied.
    pub(crate) fn update(
        &self,
        request: &RemotingCommand,
    ) -> Result<(OffsetKey, i64, Effect), Refusal> {
        let header: UpdateConsumerOffsetRequestHeader = header(request)?;
        self.check(&header)?;
        let key = OffsetKey::new(&header.consumer_group, &header.topic, header.queue_id);
        let effect = self.commit(&key, header.commit_offset, sender_of(request))?;
        Ok((key, header.commit_offset, effect))
    }

    /// Takes a commit. A client that waits gets its response once the broker group has applied the
    /// offset, or a larger one.
    pub(crate) async fn update_for_sure(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let (key, offset, mut effect) = self.update(request)?;
        if effect == Effect::Ignore && sender_of(request) != Sender::Foreign {
            // A consumer that has followed a reset may commit before the task that ends it has run.
            // The second attempt never moves the group back, so it cannot undo a skip.
            drop(timeout(SAVED_WITHIN, spawn(Arc::clone(self).end_reset(key.clone()))).await);
            self.check(&header(request)?)?;
            effect = self.commit(&key, offset, Sender::Consumer)?;
        }
        match effect {
            Effect::Reset => self.send_to(vec![(key, offset)]).await?,
            // A reset that has begun since drops the pending offset.
            _ if request.is_oneway()
                || effect == Effect::Ignore
                || self.reset_stage(&key).overrules(offset) => {}
            _ => self
                .applied(&key, offset)
                .await
                .map_err(Refusal::after_proposal)?,
        }
        Ok(RemotingCommand::success())
    }

    /// Whether the group and the queue exist.
    fn check(&self, header: &UpdateConsumerOffsetRequestHeader) -> Result<(), Refusal> {
        let state = self.cx.state();
        if state.group(&header.consumer_group).is_none() {
            let text = format!("Group {} not exist!", header.consumer_group);
            return Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text));
        }
        let Some(topic) = state.topic(&header.topic) else {
            return Err(Refusal::new(
                response::TOPIC_NOT_EXIST,
                format!("Topic {} not exist!", header.topic),
            ));
        };
        let queues = topic.read_queue_nums.max(topic.write_queue_nums);
        // A queue may still be consumed to its end after its topic was given fewer queues. RocketMQ accepts any queue id.
        if !(0..queues).contains(&header.queue_id)
            && state.queue_bounds(&header.topic, header.queue_id).max == 0
        {
            return Err(Refusal::error(format!(
                "queueId = {} is out of range for topic {}: 0 to {}",
                header.queue_id,
                header.topic,
                queues.saturating_sub(1)
            )));
        }
        Ok(())
    }
}
