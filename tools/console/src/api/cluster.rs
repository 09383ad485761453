//! The cluster page: history, findings and leadership.

use std::collections::BTreeSet;

use hyper::StatusCode;
use raftmq_proto::body::{GroupMembers, LeaderTransferred};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::RaftTransferLeaderRequestHeader;
use serde::Deserialize;
use serde_json::{Value, json};

use super::mqadmin::{self, Line};
use crate::Options;
use crate::brokers::Brokers;
use crate::http::{Failure, Result};
use crate::sessions::Account;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Period {
    seconds: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Target {
    broker: String,
    member: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Source {
    from: String,
    dry_run: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Archived {
    topic: Option<String>,
}

pub(super) async fn history(account: &Account, period: Period) -> Result<Value> {
    account.monitor.history(period.seconds.unwrap_or(300)).await
}

/// Needs no login, as the nameservers tell anyone.
pub(super) async fn names(brokers: &Brokers) -> Result<Value> {
    let groups = brokers.groups().await?.into_iter();
    Ok(json!({"clusters": groups.map(|it| it.cluster).collect::<BTreeSet<_>>()}))
}

/// The output of an `mqadmin` command without options, under `key`.
pub(super) async fn report(brokers: &Brokers, command: &'static str, key: &str) -> Result<Value> {
    Ok(json!({key: Line::new(command).json(brokers).await?}))
}

pub(super) async fn archive(brokers: &Brokers, Archived { topic }: Archived) -> Result<Value> {
    let line = Line::new("archiveStatus").flag("summary", topic.is_none());
    Ok(json!({"groups": line.with_some("topic", topic).json(brokers).await?}))
}

pub(super) async fn balance_leaders(brokers: &Brokers) -> Result<Value> {
    let clusters = BTreeSet::from_iter(brokers.groups().await?.into_iter().map(|it| it.cluster));
    let lines = clusters
        .iter()
        .map(|it| Line::new("balanceLeaders").with("clusterName", it))
        .collect();
    mqadmin::run(brokers, lines).await
}

pub(super) async fn sync_metadata(brokers: &Brokers, source: Source) -> Result<Value> {
    let line = Line::new("syncMetadata")
        .with("from", source.from)
        .flag("dry-run", source.dry_run);
    let (differences, outcome) = line.output(brokers).await;
    outcome.map(|()| json!({"differences": differences}))
}

pub(super) async fn transfer_leader(brokers: &Brokers, target: Target) -> Result<Value> {
    let line = Line::new("transferLeader").with("brokerName", target.broker);
    let member = target.member.map(|id| format!("n{id}"));
    mqadmin::run(brokers, vec![line.with_some("memberId", member)]).await
}

pub(super) async fn kill_leader(
    options: &Options,
    brokers: &Brokers,
    target: Target,
) -> Result<Value> {
    let text = "only the console of a local try cluster can kill members";
    let kill = options.kill_member.clone();
    let kill = kill.ok_or_else(|| Failure::new(StatusCode::FORBIDDEN, text))?;
    let group = brokers.group(&target.broker).await?;
    let status = RemotingCommand::request(request::RAFT_MEMBER_STATUS);
    let status: GroupMembers = brokers.fetch(&group, &status).await?;
    let leader = status.members.iter().find(|it| it.role == "leader");
    let leader = leader.ok_or_else(|| Failure::upstream("the group has no leader"))?;
    if target.member.is_some_and(|id| id != leader.id) {
        let text = format!("the leader has changed to n{}", leader.id);
        return Err(Failure::new(StatusCode::CONFLICT, text));
    }
    // A transfer to the leader itself changes nothing, but needs the right to change the cluster.
    let member_id = i64::try_from(leader.id).ok();
    let check = RemotingCommand::request(request::RAFT_TRANSFER_LEADER)
        .with_header(&RaftTransferLeaderRequestHeader { member_id });
    let LeaderTransferred { to, .. } = brokers.fetch(&group, &check).await?;
    let killed = tokio::task::spawn_blocking(move || kill(to)).await;
    killed.map_err(Failure::upstream)??;
    Ok(json!({"member": to}))
}
