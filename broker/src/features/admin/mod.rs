//! Answers what admin tools ask and change: topics, groups, connections, lag, runtime information. One file per subject.
//! RocketMQ: `AdminBrokerProcessor`.

mod ask;
mod cleaning;
pub(crate) mod connections;
mod delay_status;
mod drain;
mod exports;
pub(crate) mod groups;
pub(crate) mod lag;
mod members;
mod messages;
mod outgrown;
mod overview;
pub(crate) mod queues;
pub(crate) mod runtime;
pub(crate) mod settings;
mod size;
mod stats;
pub(crate) mod subscriptions;
pub(crate) mod topics;
mod units;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use raftmq_proto::body::{LockBatchRequestBody, LockBatchResponseBody};
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::Group;

use crate::base::names::Names;
use crate::base::request::{Outcome, Refusal};
use crate::config::{QueryConfig, TopicConfigs};
use crate::features::addresses::Addresses;
use crate::features::clients::Clients;
use crate::features::locks::Locks;
use crate::features::metadata_writer::MetadataWriter;
use crate::features::offsets::Offsets;
use crate::features::pull::PullProcessor;
use crate::features::register::KnownTopics;
use crate::features::retention::Retention;
use crate::features::stats::Stats;

/// The parts of the broker that admin requests read and change.
pub(crate) struct Admin {
    pub(crate) group: Group,
    pub(crate) names: Names,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) topics: TopicConfigs,
    pub(crate) query: QueryConfig,
    pub(crate) metadata: MetadataWriter,
    pub(crate) registered: Arc<KnownTopics>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) pulls: Arc<PullProcessor>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) retention: Arc<Retention>,
    /// Every configuration key with the value that it had at the start.
    pub(crate) settings: BTreeMap<String, String>,
    /// Whether `raftJoin=true` was added to the config file since the start.
    pub(crate) join_saved: AtomicBool,
    /// `brokerPermission` as the config file has it.
    pub(crate) configured_permission: i32,
    pub(crate) adopting_permission: tokio::sync::Mutex<()>,
    pub(crate) started_ms: i64,
}

impl Admin {
    /// Answers `LOCK_BATCH_MQ` (41). The caller has confirmed that this member still leads.
    pub(crate) async fn lock(&self, request: &RemotingCommand) -> Outcome {
        let held = self.locks.lock(claim(request)?).await?;
        let answer = LockBatchResponseBody {
            lock_ok_mq_set: held.into_iter().collect(),
        };
        Ok(RemotingCommand::success().with_body(answer.to_json()))
    }

    /// Answers `UNLOCK_BATCH_MQ` (42).
    pub(crate) async fn unlock(&self, request: &RemotingCommand) -> Outcome {
        self.locks.unlock(claim(request)?).await?;
        Ok(RemotingCommand::success())
    }
}

fn claim(request: &RemotingCommand) -> Result<LockBatchRequestBody, Refusal> {
    LockBatchRequestBody::from_json(&request.body.to_bytes())
        .map_err(|error| Refusal::error(format!("queues to lock: {error}")))
}

/// An offset in the signed type of the protocol.
pub(crate) fn wire(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}
