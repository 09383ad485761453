//! The broker groups of the cluster, and requests to them.
//!
//! Invariant: the console connects only to its nameservers and to addresses that they have named.
//! Callers name a broker group, never an address.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hyper::StatusCode;
use parking_lot::Mutex;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::{ClusterInfo, from_json};
use raftmq_proto::code::response::SERVICE_NOT_AVAILABLE;
use raftmq_proto::frame::RemotingCommand;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::http::{Failure, Result};
use crate::remembered::{Poller, Remembered};

/// The failure of every request to a group without addresses.
pub(crate) const NO_MEMBER: &str = "no member is registered";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);
/// How long a member has before the next one is asked too.
const HEDGE_AFTER: Duration = Duration::from_secs(1);
const NAMESERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// RocketMQ's and older nameservers forget a group whose members are all down. It is reported as
/// unreachable for this long, rather than silently left out of lists and sums.
const REMEMBERED_FOR: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug)]
pub(crate) struct BrokerGroup {
    pub(crate) name: String,
    pub(crate) cluster: String,
    /// The leader comes first. Empty if the group has been absent since the console started.
    pub(crate) addresses: Vec<String>,
    seen: Instant,
    /// Whether a nameserver has remembered it. If none does later, an operator has retired it.
    was_remembered: bool,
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
    remembered: Poller,
}

impl Brokers {
    pub(crate) fn new(admin: Admin) -> Brokers {
        Brokers {
            remembered: Poller::new(&admin),
            known: Mutex::default(),
            admin,
        }
    }

    pub(crate) async fn refresh(&self) -> Result<()> {
        let name_servers = self.admin.instance().name_servers();
        let (info, remembered) = tokio::join!(
            name_servers.cluster_info(NAMESERVER_TIMEOUT),
            self.remembered.poll(&self.admin)
        );
        let info = info.map_err(|error| {
            let list = name_servers.addresses().join(";");
            Failure::upstream(format!("no nameserver of {list} responds: {error}"))
        })?;
        merge(&mut self.known.lock(), info, remembered, Instant::now());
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
            return Err(Failure::upstream(
                "no broker is registered with the nameservers",
            ));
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
        let mut failure = Failure::upstream(NO_MEMBER);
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
        let outcomes = join_all(groups.iter().map(|group| self.fetch(group, request))).await;
        Responses::of(groups.into_iter().zip(outcomes))
    }
}

/// Updates the groups with what the nameservers have said.
fn merge(
    known: &mut BTreeMap<String, BrokerGroup>,
    info: ClusterInfo,
    remembered: Remembered,
    now: Instant,
) {
    known.retain(|name, group| {
        let is_retired = group.was_remembered && remembered.is_complete;
        remembered.groups.contains_key(name) || !is_retired && now - group.seen < REMEMBERED_FOR
    });
    let remembered = remembered.groups.into_iter();
    let remembered = remembered.map(|(name, cluster)| (name, cluster, None));
    let registered = info.broker_addr_table.into_iter();
    let registered = registered.map(|(name, it)| (name, it.cluster, Some(it.broker_addrs)));
    for (name, cluster, addresses) in remembered.chain(registered) {
        let group = known.entry(name.clone()).or_insert_with(|| BrokerGroup {
            name,
            cluster: String::new(),
            addresses: Vec::new(),
            seen: now,
            was_remembered: false,
        });
        (group.cluster, group.seen) = (cluster, now);
        match addresses {
            Some(addresses) => group.addresses = addresses.into_values().collect(),
            None => group.was_remembered = true,
        }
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
                Err(error) if error.status == StatusCode::NOT_FOUND => missing = Some(error),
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

/// Fails unless the lookup of a name has found nothing.
pub(crate) fn require_new<T>(lookup: Result<T>, kind: &str, name: &str) -> Result<()> {
    let text = format!("{kind} '{name}' already exists");
    match lookup {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(Failure::new(StatusCode::CONFLICT, text)),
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

#[cfg(test)]
mod tests {
    use raftmq_proto::body::BrokerData;

    use super::*;

    /// The address count of group `g` after each step, if it is shown. A step says whether `g` is
    /// registered (`R`) or remembered (`M`), a nameserver is silent (`S`), or an hour passes (`H`).
    fn shown(steps: &[&str]) -> Vec<Option<usize>> {
        let (mut known, mut now) = (BTreeMap::new(), Instant::now());
        let step = |step: &&str| {
            now += REMEMBERED_FOR * u32::from(step.contains('H'));
            let data = BrokerData {
                broker_addrs: [(0, "h:1".to_owned())].into(),
                ..BrokerData::default()
            };
            let mut info = ClusterInfo::default();
            let registered = step.contains('R').then(|| ("g".to_owned(), data));
            info.broker_addr_table.extend(registered);
            let groups = step.contains('M').then(|| ("g".to_owned(), "c".to_owned()));
            let remembered = Remembered {
                groups: groups.into_iter().collect(),
                is_complete: !step.contains('S'),
            };
            merge(&mut known, info, remembered, now);
            known.get("g").map(|it| it.addresses.len())
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn an_absent_group_is_shown_until_it_is_forgotten() {
        assert_eq!(shown(&["M", "MH", ""]), [Some(0), Some(0), None]);
        assert_eq!(shown(&["RM", "MH", ""]), [Some(1), Some(1), None]);
    }

    #[test]
    fn a_silent_or_older_nameserver_does_not_retire_a_group() {
        assert_eq!(shown(&["M", "S", "SH"]), [Some(0), Some(0), None]);
        assert_eq!(shown(&["R", "", "H"]), [Some(1), Some(1), None]);
    }
}
