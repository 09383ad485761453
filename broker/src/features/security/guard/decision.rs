//! Whether the rules allow a request. Pure.
//!
//! Invariant: a client passes only by a white list or by a rule that allows every resource.

use std::net::IpAddr;

use raftmq_access::{Actions, Rules, User};
use raftmq_proto::message::name;

use crate::base::access::{Action, Resource};
use crate::base::principal::Identity;

/// These topics hold pending messages of all other topics, so no grant on their name opens them.
const MIXED_TOPICS: [&str; 4] = [
    name::SCHEDULE_TOPIC,
    name::TIMER_TOPIC,
    name::TRANS_HALF_TOPIC,
    name::TRANS_CHECK_MAX_TIME_TOPIC,
];

/// Whether the messages of a topic belong to the topic in their `REAL_TOPIC` property.
pub(super) fn is_mixed(topic: &str) -> bool {
    MIXED_TOPICS.contains(&topic)
}

/// Why a request is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Denial {
    Anonymous,
    /// The cause is for the log only: a response must not tell which users exist.
    Signature(&'static str),
    SuperUserOnly,
    Permission {
        actions: String,
        resource: String,
    },
}

/// The checks that apply to a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checks {
    pub(super) authenticate: bool,
    pub(super) authorize: bool,
}

pub(super) struct Policy<'a> {
    pub(super) rules: &'a Rules,
    pub(super) cluster: &'a str,
}

impl Policy<'_> {
    pub(super) fn decide<'r>(
        &self,
        client: &Identity,
        checks: Checks,
        action: Action,
        resources: impl FnOnce() -> Vec<Resource<'r>>,
    ) -> Result<(), Denial> {
        let claimed = client.name.as_ref().and_then(|name| self.rules.user(name));
        let is_white_listed = |ip| {
            self.rules.is_white_listed(ip) || claimed.is_some_and(|user| user.is_white_listed(ip))
        };
        if client.source.is_some_and(is_white_listed) {
            return Ok(());
        }
        let user = match claimed {
            _ if client.name.is_none() => Err(Denial::Anonymous),
            None => Err(Denial::Signature("no such user")),
            Some(user) if client.key_id != Some(user.key_id()) => {
                Err(Denial::Signature("wrong signature"))
            }
            Some(user) if !user.is_enabled() => Err(Denial::Signature("the user is disabled")),
            Some(user) => Ok(user),
        };
        // These requests can grant any right, so no switch exempts them.
        if action == Action::Grant {
            return user?.is_super().then_some(()).ok_or(Denial::SuperUserOnly);
        }
        if checks.authenticate {
            user.clone()?;
        }
        if checks.authorize {
            for resource in resources() {
                self.allow(user.clone()?, action, &resource, client.source)?;
            }
        }
        Ok(())
    }

    fn allow(
        &self,
        user: &User,
        action: Action,
        resource: &Resource<'_>,
        source: Option<IpAddr>,
    ) -> Result<(), Denial> {
        let reads = matches!(action, Action::Receive | Action::Read);
        let produces = matches!(action, Action::Pub | Action::Reply);
        let mut actions = any_of(action, user);
        let resource = match resource {
            Resource::Topic(topic) if reads && is_mixed(topic) && !user.is_super() => {
                return Err(Denial::SuperUserOnly);
            }
            Resource::Topic(topic) => {
                let is_open = action == Action::Reply && **topic == name::reply_topic(self.cluster)
                    || produces && user.is_account() && **topic == *name::TRACE_TOPIC;
                if is_open {
                    return Ok(());
                }
                // Consumers send to their group's retry topic.
                if produces && name::is_retry_topic(topic) {
                    actions = Actions::SUB;
                }
                raftmq_access::Resource::Topic(topic)
            }
            Resource::Group(group) => raftmq_access::Resource::Group(group),
            Resource::Cluster => raftmq_access::Resource::Cluster(self.cluster),
            Resource::Unreadable => {
                return user.is_super().then_some(()).ok_or(Denial::SuperUserOnly);
            }
        };
        match user.allows(actions, resource, source) {
            true => Ok(()),
            false => Err(Denial::Permission {
                actions: actions.to_string(),
                resource: resource.to_string(),
            }),
        }
    }
}

/// The permissions of which any one allows an action.
fn any_of(action: Action, user: &User) -> Actions {
    match action {
        Action::Pub | Action::Reply => Actions::PUB,
        Action::Route => Actions::PUB.or(Actions::SUB),
        Action::Receive | Action::Sub | Action::Register => Actions::SUB,
        // In ACL 1.0 every account has Get, which is meant for metadata.
        Action::Read if user.is_account() => Actions::SUB,
        Action::Read | Action::Query => Actions::SUB.or(Actions::GET),
        Action::Commit | Action::Redeliver => Actions::SUB.or(Actions::UPDATE),
        Action::Get => Actions::GET,
        Action::List => Actions::GET.or(Actions::LIST),
        Action::Create => Actions::CREATE,
        Action::Update | Action::Grant | Action::Internal => Actions::UPDATE,
        Action::Delete => Actions::DELETE,
    }
}
