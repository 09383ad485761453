//! Requests that read users and policies (52, 3004, 3005, 3009, 3010). No response has a password.

use std::collections::BTreeMap;

use raftmq_access::{Rules, User};
use raftmq_proto::body::{DataVersion, to_json};
use raftmq_proto::code::request as code;
use raftmq_proto::frame::RemotingCommand;
use serde::Serialize;

use super::AccessRules;
use crate::base::request::{Outcome, Refusal};

/// Stands for the replicated changes in the list of ACL files.
const REPLICATED: &str = "(replicated)";

impl AccessRules {
    /// Responds from this member's rules. As in RocketMQ, finding nothing is a success without
    /// body.
    pub(crate) fn query(&self, request: &RemotingCommand) -> Outcome {
        let rules = self.current();
        let filter = |name| field(request, name).unwrap_or_default();
        let required =
            |name| field(request, name).ok_or_else(|| Refusal::invalid(format!("{name} is blank")));
        let user = |name| rules.user(name).filter(|user| !user.is_account());
        let body = match request.code {
            code::AUTH_GET_USER => user(required("username")?).map(|user| user.info().to_json()),
            code::AUTH_LIST_USER => {
                let users = sorted_users(&rules).filter(|it| it.name().contains(filter("filter")));
                list(users.map(User::info))
            }
            code::AUTH_GET_ACL => {
                let acl = user(user_of(required("subject")?)?).and_then(|user| user.acl(""));
                acl.map(|acl| acl.to_json())
            }
            code::AUTH_LIST_ACL => {
                let subject = filter("subjectFilter");
                let fits = |user: &&User| format!("User:{}", user.name()).contains(subject);
                let users = sorted_users(&rules).filter(fits);
                list(users.filter_map(|user| user.acl(filter("resourceFilter"))))
            }
            code::GET_BROKER_CLUSTER_ACL_INFO => return Ok(self.versions(&rules)),
            other => {
                return Err(Refusal::error(format!(
                    "request code {other} is not an access rule query"
                )));
            }
        };
        Ok(RemotingCommand::success().with_body(body.unwrap_or_default()))
    }

    fn versions(&self, rules: &Rules) -> RemotingCommand {
        let version = |counter, timestamp| DataVersion {
            counter,
            state_version: 0,
            timestamp,
        };
        let counter = i64::try_from(rules.version().counter).unwrap_or(i64::MAX);
        let replicated = version(counter, rules.version().timestamp);
        let files = rules.files().versions().iter();
        let files = files.map(|it| (it.path.as_str(), version(it.counter, it.timestamp)));
        let all: BTreeMap<_, _> = files.chain([(REPLICATED, replicated)]).collect();
        let text = |json: Vec<u8>| String::from_utf8_lossy(&json).into_owned();
        RemotingCommand::success()
            .with_field("version", text(replicated.to_json()))
            .with_field("allAclFileVersion", text(to_json(&all)))
            .with_field("brokerName", &self.cx.names.broker)
            .with_field("brokerAddr", self.cx.config.advertised.get().address())
            .with_field("clusterName", &self.cx.names.cluster)
    }
}

/// A header field that is not blank.
pub(super) fn field<'a>(request: &'a RemotingCommand, name: &str) -> Option<&'a str> {
    let value = request.ext_fields.get(name);
    value.filter(|value| !value.trim().is_empty())
}

/// The name in `User:name`.
pub(super) fn user_of(subject: &str) -> Result<&str, Refusal> {
    match subject.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("User") && !name.is_empty() => Ok(name),
        _ => Err(Refusal::invalid("the subject is not User:NAME")),
    }
}

fn sorted_users(rules: &Rules) -> impl Iterator<Item = &User> {
    let users = rules.users().filter(|user| !user.is_account());
    let mut users: Vec<&User> = users.map(|user| &**user).collect();
    users.sort_unstable_by_key(|user| user.name());
    users.into_iter()
}

fn list<T: Serialize>(items: impl Iterator<Item = T>) -> Option<Vec<u8>> {
    let items: Vec<T> = items.collect();
    (!items.is_empty()).then(|| to_json(&items))
}
