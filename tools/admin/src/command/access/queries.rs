//! The commands that show users, policies and the versions of ACL files.

use std::collections::BTreeMap;

use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_client::local_time::LocalTime;
use raftmq_proto::body::{AclInfo, DataVersion, UserInfo, from_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::{Call, Command, Running, SUBJECT, TIMEOUT, USERNAME, clusters, objects, request_of};
use crate::command::clusters::Done;
use crate::command::message_text::visible;
use crate::options::Need::Optional;
use crate::options::{Given, Opt};

/// Each line: constant, name, RocketMQ's class, description, options, and the function with its
/// request code and the header fields of the options.
macro_rules! queries {
    ($($constant:ident $name:literal $class:literal $description:literal [$($option:expr),*] $show:ident($code:ident $(, $field:expr)*);)*) => {
        $(pub(super) const $constant: Command = Command {
            name: $name,
            class: $class,
            description: $description,
            own_options: &[clusters::MEMBER, clusters::CLUSTER, $($option),*],
            run: |call| -> Running<'_> {
                let request = request_of(request::$code, call.given, &[$($field),*]);
                Box::pin($show(call, request))
            },
        };)*
    };
}

queries! {
    GET_USER "getUser" "GetUserSubCommand" "Get user from cluster."
        [USERNAME]
        users(AUTH_GET_USER, ("u", "username"));
    LIST_USER "listUser" "ListUserSubCommand" "List user from cluster."
        [Opt::value("f", "filter", Optional, "only users whose name contains this")]
        users(AUTH_LIST_USER, ("f", "filter"));
    GET_ACL "getAcl" "GetAclSubCommand" "Get acl from cluster."
        [SUBJECT]
        acls(AUTH_GET_ACL, ("s", "subject"));
    LIST_ACL "listAcl" "ListAclSubCommand" "List acl from cluster."
        [Opt::value("s", "subject", Optional, "only subjects that contain this"),
         Opt::value("r", "resource", Optional, "only resources that contain this")]
        acls(AUTH_LIST_ACL, ("s", "subjectFilter"), ("r", "resourceFilter"));
    ACL_VERSION "clusterAclConfigVersion" "ClusterAclConfigVersionListSubCommand" "List the versions of the ACL 1.0 files."
        []
        versions(GET_BROKER_CLUSTER_ACL_INFO);
}

/// Prints one line of a table, unless JSON is asked for.
fn row(call: &mut Call<'_>, widths: &[usize], cells: &[&str]) -> anyhow::Result<()> {
    let cell = |(cell, width): (&&str, &usize)| format!("{:<width$}", visible(cell));
    let cells: Vec<String> = cells.iter().zip(widths).map(cell).collect();
    call.note(cells.join("  "))
}

/// The responses of the chosen leaders, and whether all broker groups have responded.
async fn ask_all(
    admin: &Admin,
    given: &Given,
    request: &RemotingCommand,
) -> anyhow::Result<(Vec<(String, RemotingCommand)>, anyhow::Result<()>)> {
    let leaders = clusters::chosen(admin, given).await?;
    let requests = leaders.addresses.iter();
    let requests = requests.map(|it| admin.invoke(it, request.clone(), TIMEOUT));
    let (outcomes, mut done) = (join_all(requests).await, Done::default());
    let outcomes = leaders.addresses.iter().cloned().zip(outcomes);
    let responses = outcomes.filter_map(|(address, outcome)| Some((address, done.note(outcome)?)));
    let responses = responses.collect();
    let complete = done.everywhere().and_then(|()| leaders.of_all_groups());
    Ok((responses, complete))
}

/// As in RocketMQ, the table has the users of the first broker group that has any.
async fn users(mut call: Call<'_>, request: RemotingCommand) -> anyhow::Result<()> {
    const WIDTHS: &[usize] = &[16, 22, 22, 22];
    let (responses, complete) = ask_all(call.admin, call.given, &request).await?;
    let mut all = BTreeMap::new();
    for (address, response) in responses {
        let mut users: Vec<UserInfo> = objects(response)?;
        // RocketMQ's brokers send them.
        users.iter_mut().for_each(|user| user.password = None);
        all.insert(address, users);
    }
    if let Some((address, users)) = all.iter().find(|(_, users)| !users.is_empty()) {
        let head = ["#UserName", "#Password", "#UserType", "#UserStatus"];
        row(&mut call, WIDTHS, &head)?;
        for user in users {
            let kind = user.user_type.as_deref().unwrap_or("null");
            let status = user.user_status.as_deref().unwrap_or("null");
            row(&mut call, WIDTHS, &[&user.username, "******", kind, status])?;
        }
        if request.code == request::AUTH_LIST_USER && call.given.has("c") {
            call.note(format!("get user from {address} success."))?;
        }
    }
    call.json(|| json!(all))?;
    complete
}

async fn acls(mut call: Call<'_>, request: RemotingCommand) -> anyhow::Result<()> {
    const WIDTHS: &[usize] = &[16, 10, 22, 20, 24, 10];
    const HEAD: [&str; 6] = [
        "#Subject",
        "#PolicyType",
        "#Resource",
        "#Actions",
        "#SourceIp",
        "#Decision",
    ];
    let (responses, complete) = ask_all(call.admin, call.given, &request).await?;
    let mut all = BTreeMap::new();
    for (address, response) in responses {
        let acls: Vec<AclInfo> = objects(response)?;
        if !acls.is_empty() {
            row(&mut call, WIDTHS, &HEAD)?;
        }
        for acl in &acls {
            for policy in &acl.policies {
                for entry in &policy.entries {
                    let cells: [&str; 6] = [
                        &acl.subject,
                        policy.policy_type.as_deref().unwrap_or("Custom"),
                        &entry.resource,
                        &format!("[{}]", entry.actions.join(", ")),
                        &format!("[{}]", entry.source_ips.join(", ")),
                        &entry.decision,
                    ];
                    row(&mut call, WIDTHS, &cells)?;
                }
            }
        }
        all.insert(address, acls);
    }
    call.json(|| json!(all))?;
    complete
}

async fn versions(mut call: Call<'_>, request: RemotingCommand) -> anyhow::Result<()> {
    const WIDTHS: &[usize] = &[16, 22, 22, 20, 22, 22];
    const HEAD: [&str; 6] = [
        "#Cluster Name",
        "#Broker Name",
        "#Broker Addr",
        "#AclFilePath",
        "#AclConfigVersionNum",
        "#AclLastUpdateTime",
    ];
    let (responses, complete) = ask_all(call.admin, call.given, &request).await?;
    let of_cluster = call.given.has("c");
    if of_cluster {
        row(&mut call, WIDTHS, &HEAD)?;
    }
    let mut all = BTreeMap::new();
    for (address, response) in responses {
        let field = |name| response.ext_fields.get(name).unwrap_or_default();
        let files: BTreeMap<String, DataVersion> = match field("allAclFileVersion") {
            "" => BTreeMap::new(),
            files => from_json(files.as_bytes())?,
        };
        for (file, version) in &files {
            let cells: [&str; 6] = [
                field("clusterName"),
                field("brokerName"),
                field("brokerAddr"),
                file,
                &version.counter.to_string(),
                &LocalTime::from_epoch_ms(version.timestamp).to_seconds_text(),
            ];
            row(&mut call, WIDTHS, &cells)?;
        }
        all.insert(address, files);
    }
    call.json(|| json!(all))?;
    complete?;
    let whose = if of_cluster { "cluster" } else { "broker" };
    let done = format!("get {whose}'s plain access config version success.");
    call.note(done)
}
