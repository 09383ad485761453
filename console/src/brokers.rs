//! The broker groups of the cluster, and requests to them.
//!
//! Invariant: the console connects only to its nameservers and to addresses that they have named.
//! Callers name a broker group, never an address.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::from_json;
use raftmq_proto::code::response::SERVICE_NOT_AVAILABLE;
use raftmq_proto::frame::RemotingCommand;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::http::{Failure, Result};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);
/// How long a member has before the next one is asked too.
const HEDGE_AFTER: Duration = Duration::from_secs(1);
const NAMESERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The nameservers forget a group whose members are all down. It is reported as unreachable for
/// this long, rather than silently left out of lists and sums.
const REMEMBERED_FOR: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug)]
pub(crate) struct BrokerGroup {
    pub(crate) name: String,
    pub(crate) cluster: String,
    /// The leader comes first.
    pub(crate) addresses: Vec<String>,
    seen: Instant,
}

/// What each broker group responded, and which did not.
pub(crate) struct Responses<T> {
    pub(crate) found: Vec<(BrokerGroup, T)>,
    /// The `failures` of the API.
    pub(crate) failures: Vec<Value>,
}

pub(crate) struct Brokers {
    pub(crate) admin: Admin,
    known: Mutex<BTreeMap<String, BrokerGroup>>,
}

impl Brokers {
    pub(crate) fn new(admin: Admin) -> Brokers {
        let known = Mutex::default();
        Brokers { admin, known }
    }

    pub(crate) async fn refresh(&self) -> Result<()> {
        let name_servers = self.admin.instance().name_servers();
        let info = name_servers.cluster_info(NAMESERVER_TIMEOUT).await;
        let info = info.map_err(|error| {
            let list = name_servers.addresses().join(";");
            Failure::upstream(format!("no nameserver of {list} responds: {error}"))
        })?;
        let (seen, mut known) = (Instant::now(), self.known.lock());
        known.retain(|_, group| group.seen.elapsed() < REMEMBERED_FOR);
        for (name, data) in info.broker_addr_table {
            let group = BrokerGroup {
                name: name.clone(),
                cluster: data.cluster,
                addresses: data.broker_addrs.into_values().collect(),
                seen,
            };
            known.insert(name, group);
        }
        Ok(())
    }

    pub(crate) fn known(&self) -> Vec<BrokerGroup> {
        self.known.lock().values().cloned().collect()
    }

    pub(crate) fn known_as(&self, name: &str) -> Option<BrokerGroup> {
        self.known.lock().get(name).cloned()
    }

    /// All groups; while the nameservers are down, those that they have named before.
    pub(crate) async fn groups(&self) -> Result<Vec<BrokerGroup>> {
        let refreshed = self.refresh().await;
        let groups = self.known();
        if groups.is_empty() {
            refreshed?;
            return Err(Failure::upstream("the nameservers know no broker"));
        }
        Ok(groups)
    }

    pub(crate) async fn group(&self, name: &str) -> Result<BrokerGroup> {
        let group = self.groups().await?.into_iter().find(|it| it.name == name);
        group.ok_or_else(|| Failure::not_found(format!("there is no broker group '{name}'")))
    }

    /// The first member that responds, and its response. The request must be safe to repeat.
    pub(crate) async fn call_any<'g>(
        &self,
        group: &'g BrokerGroup,
        request: &RemotingCommand,
    ) -> Result<(&'g str, RemotingCommand)> {
        let mut failure = Failure::upstream("no member is registered");
        let (mut others, mut calls) = (group.addresses.iter(), FuturesUnordered::new());
        loop {
            calls.extend(others.next().map(|address| async move {
                (
                    address,
                    self.admin.invoke(address, request.clone(), TIMEOUT).await,
                )
            }));
            match timeout(HEDGE_AFTER, calls.next()).await {
                Err(_slow) => {}
                Ok(None) => return Err(failure),
                Ok(Some((_, Err(error)))) if is_local_failure(&error) => failure = error.into(),
                Ok(Some((address, outcome))) => return Ok((address, outcome?)),
            }
        }
    }

    pub(crate) async fn call(
        &self,
        group: &BrokerGroup,
        request: &RemotingCommand,
    ) -> Result<RemotingCommand> {
        Ok(self.call_any(group, request).await?.1)
    }

    /// The JSON body of the response. An empty one is the default.
    pub(crate) async fn fetch<T: DeserializeOwned + Default>(
        &self,
        group: &BrokerGroup,
        request: &RemotingCommand,
    ) -> Result<T> {
        match &*self.call(group, request).await?.body.into_bytes() {
            [] => Ok(T::default()),
            body => from_json(body).map_err(Failure::upstream),
        }
    }

    /// Asks all groups in parallel. Those that lack the topic or consumer group are left out.
    ///
    /// # Errors
    /// If none succeeds.
    pub(crate) async fn fetch_all<T: DeserializeOwned + Default>(
        &self,
        request: &RemotingCommand,
    ) -> Result<Responses<T>> {
        let groups = self.groups().await?;
        let mut calls = Vec::new();
        for group in &groups {
            calls.push(self.fetch(group, request));
        }
        let outcomes = join_all(calls).await;
        Responses::of(groups.into_iter().zip(outcomes))
    }
}

/// Whether another member may do better.
fn is_local_failure(error: &Error) -> bool {
    matches!(error, Error::Connection { .. }) || error.code() == Some(SERVICE_NOT_AVAILABLE)
}

impl<T> Responses<T> {
    pub(crate) fn of(outcomes: impl IntoIterator<Item = (BrokerGroup, Result<T>)>) -> Result<Self> {
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        let (mut missing, mut failed) = (None, None);
        for (group, outcome) in outcomes {
            match outcome {
                Ok(value) => found.push((group, value)),
                Err(error) if error.status == hyper::StatusCode::NOT_FOUND => missing = Some(error),
                Err(error) => {
                    failures.push(failure(&group.name, &error));
                    let text = format!("{}: {}", group.name, error.text);
                    failed.get_or_insert(Failure { text, ..error });
                }
            }
        }
        // What seems missing may be in the group that has failed.
        match failed.or(missing).filter(|_| found.is_empty()) {
            Some(error) => Err(error),
            None => Ok(Responses { found, failures }),
        }
    }

    /// For a change or an export, which must not leave out a group.
    pub(crate) fn complete(self) -> Result<Vec<(BrokerGroup, T)>> {
        let Some(failure) = self.failures.first() else {
            return Ok(self.found);
        };
        let text = |field| failure[field].as_str().unwrap_or_default();
        let text = format!("{}: {}; nothing was done", text("source"), text("error"));
        Err(Failure::upstream(text))
    }
}

/// The value, or `None` with a note in `failures`.
pub(crate) fn noted<T>(failures: &mut Vec<Value>, source: &str, got: Result<T>) -> Option<T> {
    got.map_err(|error| failures.push(failure(source, &error)))
        .ok()
}

fn failure(source: &str, error: &Failure) -> Value {
    json!({"source": source, "error": error.text})
}
