//! A change that spans servers. Each broker group has its own users, and nameservers have their own
//! accounts, so one server may deny what another allows.
//!
//! Invariant: nothing is changed if a server that responds would deny a part of the change. After
//! that, a failure at one server does not stop the others, and the error says what was done.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use raftmq_client::{Admin, Error, Result};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;

use super::clusters::Leaders;

/// A server that takes longer is not checked, so that it does not hold up the others for long.
const CHECK_WITHIN: Duration = Duration::from_secs(2);
const CHANGE_WITHIN: Duration = Duration::from_secs(5);

/// A change that was denied beforehand, or was made only in part.
#[derive(Debug, derive_more::Display)]
#[display("{text}")]
pub struct Incomplete {
    text: String,
    /// The first failure of a server; `None` if broker groups were only left out.
    pub cause: Option<Error>,
    /// Whether that is a nameserver's denial, which says nothing about the user at the brokers.
    pub is_denied_by_name_server: bool,
}

impl std::error::Error for Incomplete {}

/// A request with one header field. For [`Rollout::begin`], the names of the resources are enough.
#[must_use]
pub fn naming(code: i32, field: &str, name: &str) -> RemotingCommand {
    RemotingCommand::request(code).with_field(field, name)
}

/// What has been done, and what has failed.
#[derive(Debug, Default)]
pub struct Rollout {
    done: Vec<String>,
    failed: Vec<String>,
    cause: Option<Error>,
}

impl Rollout {
    /// Asks whether all `brokers` allow all `changes`, and all `name_servers` any change.
    /// RocketMQ's and older brokers cannot say, and count as allowing them.
    ///
    /// # Errors
    /// [`Incomplete`] if a server denies access.
    pub async fn begin(
        admin: &Admin,
        brokers: &BTreeSet<String>,
        changes: &[RemotingCommand],
        name_servers: &[String],
    ) -> anyhow::Result<Rollout> {
        let mut checks = Vec::new();
        for address in brokers {
            checks.extend(changes.iter().map(|change| (address, check_of(change))));
        }
        // Reading a nameserver's settings needs the same account as any change.
        let settings = RemotingCommand::request(request::GET_NAMESRV_CONFIG);
        checks.extend(name_servers.iter().map(|it| (it, settings.clone())));
        // A single request is its own check.
        if checks.len() < 2 {
            return Ok(Rollout::default());
        }
        let mut requests = Vec::new();
        for (address, check) in &checks {
            requests.push(admin.invoke(address, check.clone(), CHECK_WITHIN));
        }
        let outcomes = join_all(requests).await;
        for ((address, check), outcome) in checks.iter().zip(outcomes) {
            if let Some(cause) = outcome.err().filter(Error::is_access_denied) {
                return Err(denied(address, check.code == settings.code, cause).into());
            }
        }
        Ok(Rollout::default())
    }

    /// As [`each`](Self::each), for a lookup, which changes nothing. Returns the servers that have
    /// `what`.
    pub(crate) async fn look_up<'s, T, F: Future<Output = Result<Option<T>>>>(
        &mut self,
        what: &str,
        servers: &'s BTreeSet<String>,
        query: impl Fn(&'s str) -> F,
    ) -> Vec<(&'s String, T)> {
        let (steps, what) = (self.done.len(), format!("lookup of {what}"));
        let responses = self.each(&what, servers, query).await.into_iter();
        self.done.truncate(steps);
        responses.filter_map(|(at, it)| Some((at, it?))).collect()
    }

    /// Makes one step at all `servers` concurrently. `what` names it, as in "deletion of topic T".
    /// Returns the servers at which it succeeded, with their responses.
    pub async fn each<'s, T, F: Future<Output = Result<T>>>(
        &mut self,
        what: &str,
        servers: impl IntoIterator<Item = &'s String>,
        change: impl Fn(&'s str) -> F,
    ) -> Vec<(&'s String, T)> {
        let servers = Vec::from_iter(servers);
        let outcomes = join_all(servers.iter().map(|address| change(address))).await;
        let mut succeeded = Vec::new();
        for (address, outcome) in servers.into_iter().zip(outcomes) {
            match outcome {
                Ok(response) => succeeded.push((address, response)),
                Err(error) => {
                    let result = match &error {
                        Error::Connection { cause, .. } if !cause.is_unsent() => "is unconfirmed",
                        _ => "failed",
                    };
                    self.failed
                        .push(format!("{what} {result} at {address}: {error}"));
                    self.cause.get_or_insert(error);
                }
            }
        }
        if !succeeded.is_empty() {
            let at = Vec::from_iter(succeeded.iter().map(|(address, _)| address.as_str()));
            self.done.push(format!("{what} at {}", at.join(", ")));
        }
        succeeded
    }

    /// As [`each`](Self::each), for one request. Returns whether it succeeded everywhere.
    pub(crate) async fn send(
        &mut self,
        admin: &Admin,
        what: &str,
        servers: &[String],
        request: &RemotingCommand,
    ) -> bool {
        let send = |address| invoke(admin, address, request.clone());
        self.each(what, servers, send).await.len() == servers.len()
    }

    /// Ends the change.
    ///
    /// # Errors
    /// [`Incomplete`] if a step has failed. If that was the only request, its own error.
    pub fn finish(self) -> anyhow::Result<()> {
        let is_only_request = self.done.is_empty() && self.failed.len() == 1;
        let cause = match self.cause {
            _ if self.failed.is_empty() => return Ok(()),
            Some(cause) if is_only_request => return Err(cause.into()),
            cause => cause,
        };
        let mut text = self.failed.join("; ");
        if !self.done.is_empty() {
            text = format!("{text}; already done: {}", self.done.join("; "));
        }
        Err(anyhow::Error::new(Incomplete {
            text,
            cause,
            is_denied_by_name_server: false,
        }))
    }

    /// As [`finish`](Self::finish), and fails too if a broker group had no leader.
    pub(crate) fn finish_at(mut self, leaders: &Leaders) -> anyhow::Result<()> {
        let left_out = leaders.of_all_groups().err();
        self.failed.extend(left_out.map(|it| it.to_string()));
        self.finish()
    }
}

/// The addresses in a result of [`Rollout::each`].
pub(crate) fn servers(done: Vec<(&String, ())>) -> Vec<&String> {
    done.into_iter().map(|(address, ())| address).collect()
}

/// Sends a request whose response has no content.
pub(crate) async fn invoke(admin: &Admin, address: &str, request: RemotingCommand) -> Result<()> {
    admin
        .invoke(address, request, CHANGE_WITHIN)
        .await
        .map(drop)
}

/// The request that asks a broker whether it would allow `change`.
fn check_of(change: &RemotingCommand) -> RemotingCommand {
    let mut check = naming(
        request::RAFT_CHECK_ACCESS,
        "checkedCode",
        &change.code.to_string(),
    );
    for (name, value) in change.ext_fields.iter() {
        check.ext_fields.insert(format!("checked.{name}"), value);
    }
    check.with_body(change.body.clone())
}

pub(super) fn denied(address: &str, is_name_server: bool, cause: Error) -> Incomplete {
    let text = match is_name_server {
        true => format!(
            "nothing was changed, because nameserver {address} denies access. It has its own \
             accounts in namesrvAclFile, which createUser does not change, and this operation \
             needs an admin among them: {cause}"
        ),
        false => format!("nothing was changed, because broker {address} denies access: {cause}"),
    };
    Incomplete {
        text,
        cause: Some(cause),
        is_denied_by_name_server: is_name_server,
    }
}
