//! Users and policies of ACL 2.0. Changes go to every broker group.

use std::collections::BTreeMap;

use raftmq_proto::body::{AclInfo, SecurityStatus, UserInfo};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Named;
use super::lists::ListQuery;
use super::mqadmin::{Line, run_everywhere};
use crate::brokers::{Brokers, Responses};
use crate::http::{Failure, Result};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct UserChange {
    name: String,
    password: Option<String>,
    user_type: Option<String>,
    user_status: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NewPolicy {
    name: String,
    resources: String,
    actions: String,
    decision: String,
    source_ips: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PolicyEntry {
    name: String,
    resource: String,
}

/// RocketMQ's brokers would send the password.
fn without_password(user: UserInfo) -> UserInfo {
    UserInfo {
        password: None,
        ..user
    }
}

pub(super) async fn users(brokers: &Brokers, query: ListQuery) -> Result<Value> {
    let list = RemotingCommand::request(request::AUTH_LIST_USER);
    let all: Responses<Vec<UserInfo>> = brokers.fetch_all(&list).await?;
    let users = all.found.into_iter().flat_map(|it| it.1);
    let users = users.map(|user| (user.username.clone(), without_password(user)));
    let rows: BTreeMap<_, _> = users.collect();
    let mut page = query.page(rows, &[], |user| json!(user), &all.failures)?;
    let status = RemotingCommand::request(request::RAFT_SECURITY_STATUS);
    let status: Responses<SecurityStatus> = brokers.fetch_all(&status).await?;
    let status = status.found.iter().map(|(group, it)| {
        json!({"broker": group.name, "access": it.access, "rulesDigest": it.rules_digest})
    });
    page["brokers"] = status.collect();
    Ok(page)
}

pub(super) async fn user(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    let get = RemotingCommand::request(request::AUTH_GET_USER).with_field("username", &name);
    let Responses { found, failures } = brokers.fetch_all::<UserInfo>(&get).await?;
    let found = found.into_iter().find(|it| !it.1.username.is_empty());
    let (group, user) =
        found.ok_or_else(|| Failure::not_found(format!("user '{name}' does not exist")))?;
    let get = RemotingCommand::request(request::AUTH_GET_ACL).with_field("subject", subject(&name));
    let acl: AclInfo = brokers.fetch(&group, &get).await?;
    Ok(json!({"user": without_password(user), "policies": acl.policies, "failures": failures}))
}

pub(super) async fn save_user(
    brokers: &Brokers,
    command: &'static str,
    user: UserChange,
) -> Result<Value> {
    let password = user.password.filter(|it| !it.is_empty());
    // The command trims its values, and takes `-` for standard input.
    if password
        .as_ref()
        .is_some_and(|it| it.trim() != it || it == "-")
    {
        let text = "a password cannot be '-', nor begin or end with whitespace";
        return Err(Failure::invalid(text));
    }
    let line = Line::new(command)
        .with("username", user.name)
        .with_some("password", password)
        .with_some("userType", user.user_type)
        .with_some("userStatus", user.user_status);
    run_everywhere(brokers, line).await
}

pub(super) async fn delete_user(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    run_everywhere(brokers, Line::new("deleteUser").with("username", name)).await
}

pub(super) async fn create_policy(brokers: &Brokers, policy: NewPolicy) -> Result<Value> {
    let sources = policy.source_ips.filter(|it| !it.trim().is_empty());
    let line = Line::new("createAcl")
        .with("subject", subject(&policy.name))
        .with("resources", policy.resources)
        .with("actions", policy.actions)
        .with("decision", policy.decision)
        .with_some("sourceIp", sources);
    run_everywhere(brokers, line).await
}

pub(super) async fn delete_policy(brokers: &Brokers, entry: PolicyEntry) -> Result<Value> {
    let line = Line::new("deleteAcl").with("subject", subject(&entry.name));
    run_everywhere(brokers, line.with("resources", entry.resource)).await
}

fn subject(user: &str) -> String {
    format!("User:{user}")
}
