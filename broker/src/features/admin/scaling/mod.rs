//! Adds this broker group to a cluster, retires it, and resizes ordered topics. Drives
//! [`raftmq_scaling`].

mod consumers;
mod copy;
mod inventory;
mod neighbors;
mod opening;
mod resize;
mod retire;
mod users;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_proto::command::Op;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_scaling::retire::{Remainder, Scope};
use raftmq_scaling::{ACTION_FIELD, BEGIN, CANCEL, FINISH, Query, Status};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Admin;
use crate::base::request::{Outcome, Refusal};
use crate::features::cluster::context::Context;
use crate::features::cluster::leader::{LeaderService, Leadership};
use crate::features::cluster::lifecycle;
use crate::features::cluster::metadata_writer::{Change, put_topic};
use crate::features::messaging::pop::Pops;
use crate::features::messaging::send::SendProcessor;

/// Counts of unread messages in one status.
const UNREAD_MAX: usize = 10;

pub(crate) struct Scaling {
    pub(crate) cx: Arc<Context>,
    admin: Arc<Admin>,
    sends: Arc<SendProcessor>,
    pops: Arc<Pops>,
    /// Held during a copy. It bounds the memory of inventories.
    copying: tokio::sync::Mutex<()>,
    /// Held from reading the retirement until its change is applied.
    retiring: tokio::sync::Mutex<()>,
    /// Why the resize of a topic made no progress in the last round.
    errors: Mutex<BTreeMap<String, String>>,
}

impl Scaling {
    pub(crate) fn new(admin: Arc<Admin>, sends: Arc<SendProcessor>, pops: Arc<Pops>) -> Scaling {
        Scaling {
            cx: Arc::clone(&admin.cx),
            admin,
            sends,
            pops,
            copying: tokio::sync::Mutex::default(),
            retiring: tokio::sync::Mutex::default(),
            errors: Mutex::default(),
        }
    }

    /// Read it before the state: a serving leader has applied all entries of earlier terms.
    fn term(&self) -> Result<u64, Refusal> {
        let role = self.cx.role();
        role.serving
            .then_some(role.term)
            .ok_or_else(|| Refusal::not_leader("no leader is ready"))
    }

    /// Changes the broker group's lifecycle.
    async fn store(&self, term: u64, op: Op) -> Result<(), Refusal> {
        let topic = self.cx.state().topic(name::TRANS_HALF_TOPIC);
        let topic = topic.ok_or_else(|| Refusal::busy("the system topics do not exist yet"))?;
        let changes = [op, put_topic(&topic)].map(Change::Do).into();
        self.cx.metadata.apply_in_term(term, changes).await
    }

    async fn remaining(&self, scope: &Scope) -> Result<Vec<Remainder>, Refusal> {
        let is_system_topic = |topic: &str| self.is_system_topic(topic);
        self.admin.holders.remaining(scope, is_system_topic).await
    }

    /// Handles `RAFT_SCALING_STATUS` (41026).
    pub(crate) async fn status(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let query: Query = parse(&request.body.to_bytes())?;
        let remaining = match &query.scope {
            Some(scope) => self.remaining(scope).await?,
            None => Vec::new(),
        };
        let now_ms = self.cx.now_ms();
        let mut unread = query.expired_within_ms.map_or_else(Vec::new, |within| {
            let since_ms = now_ms.saturating_sub(within);
            (self.admin.holders).unread(|it| it.expired > 0 && it.expired_ms >= since_ms)
        });
        unread.sort_by_key(|it| Reverse(it.expired));
        unread.truncate(UNREAD_MAX);
        let former_consumers = self.admin.holders.former(query.topics.clone()).await?;
        let mut topics = std::collections::BTreeSet::from_iter(query.topics);
        let resizing = lifecycle::RESIZES.keys(self.cx.state());
        topics.extend(resizing.iter().map(ToString::to_string));
        let describe = |name: String| Some((name.clone(), self.topic(&name)?));
        json(&Status {
            broker_name: self.cx.names.broker.clone(),
            cluster: self.cx.names.cluster.clone(),
            feature_level: self.cx.state().feature_level(),
            now_ms,
            retirement: lifecycle::retirement(self.cx.state()),
            remaining,
            unread,
            topics: topics.into_iter().filter_map(describe).collect(),
            former_consumers,
        })
    }
}

impl LeaderService for Scaling {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.join().await;
            tokio::join!(
                self.run_resizes(),
                self.learn_consumers(),
                self.open_queues()
            );
        })
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body)
        .map_err(|error| Refusal::invalid(format!("malformed body: {error}")))
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, Refusal> {
    serde_json::to_vec(value).map_err(Refusal::error)
}

fn json(value: &impl Serialize) -> Outcome {
    Ok(RemotingCommand::success().with_body(encode(value)?))
}

fn unknown_action(action: &str) -> Refusal {
    Refusal::invalid(format!(
        "{ACTION_FIELD} = '{action:.32}' is not allowed: {BEGIN}, {FINISH} or {CANCEL}"
    ))
}
