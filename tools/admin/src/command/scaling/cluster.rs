//! Requests to whole broker groups, which outlast a failover.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use raftmq_client::{Admin, Error};
use raftmq_proto::body::BrokerData;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::table::FEATURE_LEVEL_SCALING;
use raftmq_scaling::inventory::{AFTER_FIELD, Inventory, PAGES_MAX};
use raftmq_scaling::retire::Scope;
use raftmq_scaling::{ACTION_FIELD, Query, Status};

use super::POLL_PAUSE;
use crate::command::clusters;
use crate::command::rollout::naming;
use crate::known_groups::Survey;

const RESPOND_WITHIN: Duration = Duration::from_secs(5);
/// For how long a command that changes something repeats a request.
const PATIENCE: Duration = Duration::from_secs(30);

/// A broker group.
#[derive(Clone)]
pub(crate) struct Group<'a> {
    admin: &'a Admin,
    pub(crate) name: String,
    pub(crate) addresses: Vec<String>,
    pub(crate) patience: Duration,
}

impl<'a> Group<'a> {
    pub(crate) fn at(admin: &'a Admin, name: &str, addresses: Vec<String>) -> Self {
        Group {
            admin,
            name: name.to_owned(),
            addresses,
            patience: PATIENCE,
        }
    }

    pub(crate) fn new(admin: &'a Admin, data: &BrokerData) -> Self {
        Self::at(
            admin,
            &data.broker_name,
            data.broker_addrs.values().cloned().collect(),
        )
    }

    /// For queries that report a failure instead of waiting.
    pub(super) fn once(admin: &'a Admin, data: &BrokerData) -> Self {
        Group {
            patience: Duration::ZERO,
            ..Self::new(admin, data)
        }
    }

    /// All broker groups of a cluster, by name. An absent one may have messages of any topic.
    pub(super) async fn all(admin: &'a Admin, cluster: &str) -> anyhow::Result<Vec<Self>> {
        require_registered(admin, Some(cluster)).await?;
        Self::registered(admin, cluster).await
    }

    /// The broker groups of a cluster that have a registered member.
    pub(super) async fn registered(admin: &'a Admin, cluster: &str) -> anyhow::Result<Vec<Self>> {
        let info = admin.cluster_info().await?;
        let groups = clusters::groups(&info, cluster)?.into_iter();
        Ok(groups.map(|it| Self::new(admin, it)).collect())
    }

    /// The request must be safe to repeat.
    pub(crate) async fn call(&self, request: RemotingCommand) -> anyhow::Result<Vec<u8>> {
        let (began, mut addresses) = (Instant::now(), self.addresses.clone());
        let failed =
            |error: Error| Err(error).with_context(|| format!("broker group {}", self.name));
        loop {
            let mut last = Error::Invalid("it has no member".to_owned());
            for address in &addresses {
                match self
                    .admin
                    .invoke(address, request.clone(), RESPOND_WITHIN)
                    .await
                {
                    Ok(response) => return Ok(response.body.into_bytes().into()),
                    Err(error) if is_final(&error) => return failed(error),
                    Err(error) => last = error,
                }
            }
            if began.elapsed() >= self.patience {
                return failed(last);
            }
            tokio::time::sleep(POLL_PAUSE).await;
            let mut info = self.admin.cluster_info().await.unwrap_or_default();
            if let Some(data) = info.broker_addr_table.remove(&self.name) {
                addresses = data.broker_addrs.into_values().collect();
            }
        }
    }

    /// As [`call`](Self::call), for a request without fields.
    pub(crate) async fn query(&self, code: i32) -> anyhow::Result<Vec<u8>> {
        self.call(RemotingCommand::request(code)).await
    }

    pub(super) async fn status(&self, query: &Query) -> anyhow::Result<Status> {
        let request = RemotingCommand::request(request::RAFT_SCALING_STATUS);
        let request = request.with_body(serde_json::to_vec(query)?);
        Ok(serde_json::from_slice(&self.call(request).await?)?)
    }

    /// The status, with what a retirement of this scope still waits for.
    pub(super) async fn remaining(&self, scope: Scope) -> anyhow::Result<Status> {
        let query = Query {
            scope: Some(scope),
            ..Query::default()
        };
        self.status(&query).await
    }

    pub(super) async fn inventory(&self) -> anyhow::Result<Inventory> {
        let (mut all, mut after) = (Inventory::default(), String::new());
        for _ in 0..PAGES_MAX {
            let request = naming(request::RAFT_INVENTORY, AFTER_FIELD, &after);
            match all.add(serde_json::from_slice(&self.call(request).await?)?) {
                Some(next) => after = next,
                None => return Ok(all),
            }
        }
        bail!(
            "the metadata of {} has more than {PAGES_MAX} pages",
            self.name
        )
    }
}

/// Fails if a broker group of this cluster, or of any, is known and has no registered member.
pub(super) async fn require_registered(admin: &Admin, cluster: Option<&str>) -> anyhow::Result<()> {
    let absent = Survey::of(admin).await.absent();
    if let Some((name, _)) = absent
        .iter()
        .find(|it| cluster.is_none_or(|name| it.1 == name))
    {
        bail!("broker group {name} has no registered member: start it, or use forgetBrokerGroup");
    }
    Ok(())
}

fn is_final(error: &Error) -> bool {
    let transient = [
        response::SYSTEM_ERROR,
        response::SYSTEM_BUSY,
        response::SERVICE_NOT_AVAILABLE,
        response::GO_AWAY,
    ];
    error.is_access_denied() || error.code().is_some_and(|code| !transient.contains(&code))
}

/// Whether the server is RocketMQ's, or of an earlier version.
pub(super) fn is_unsupported(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(Error::code) == Some(response::REQUEST_CODE_NOT_SUPPORTED)
}

pub(super) fn action(code: i32, action: &str) -> RemotingCommand {
    RemotingCommand::request(code).with_field(ACTION_FIELD, action)
}

pub(super) fn require_level(status: &Status) -> anyhow::Result<()> {
    let (broker_name, feature_level) = (&status.broker_name, status.feature_level);
    ensure!(
        feature_level >= FEATURE_LEVEL_SCALING,
        "this needs feature level {FEATURE_LEVEL_SCALING}, and broker group {broker_name} has \
         {feature_level} until all its members are upgraded (see memberStatus)"
    );
    Ok(())
}
