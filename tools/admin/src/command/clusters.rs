//! Looking up addresses by cluster (RocketMQ: `CommandUtil`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::select_ok;
use raftmq_client::{Admin, Error};
use raftmq_proto::absent;
use raftmq_proto::body::{BrokerData, ClusterInfo, TopicConfig, TopicRouteData};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name::AUTO_CREATE_TOPIC;
use serde_json::json;

use super::rollout::{Rollout, invoke, servers};
use super::standbys::Standbys;
use super::{Call, one_line};
use crate::known_groups;
use crate::options::{Given, Opt};

/// RocketMQ's words for a cluster that is not there.
const NO_CLUSTER: &str =
    "Make sure the specified clusterName exists or the name server connected to is correct.";

/// How long a command waits for an election, and how often it asks the nameserver meanwhile.
const ELECTION_WITHIN: Duration = Duration::from_secs(2);
const ELECTION_POLL: Duration = Duration::from_millis(100);
/// How long a member has before the next one is asked too. A status takes 500 ms if a member is
/// silent.
const HEDGE_AFTER: Duration = Duration::from_millis(750);

/// The broker groups of a cluster.
pub(crate) fn groups<'a>(
    info: &'a ClusterInfo,
    cluster: &str,
) -> anyhow::Result<Vec<&'a BrokerData>> {
    match info.cluster_addr_table.get(cluster) {
        Some(names) if !names.is_empty() => Ok(names
            .iter()
            .filter_map(|name| info.broker_addr_table.get(name))
            .collect()),
        _ => anyhow::bail!("[error] {NO_CLUSTER}"),
    }
}

/// The broker groups of a cluster, or of all.
pub(crate) fn groups_or_all<'a>(
    info: &'a ClusterInfo,
    cluster: Option<&str>,
) -> anyhow::Result<Vec<&'a BrokerData>> {
    match cluster {
        Some(cluster) => groups(info, cluster),
        None => Ok(info.broker_addr_table.values().collect()),
    }
}

/// The broker groups of a cluster, or of all, that are remembered and not registered. To be called
/// before the cluster info is requested: a group that registers in between is then in both.
async fn absent_groups(admin: &Admin, cluster: Option<&str>) -> anyhow::Result<Vec<String>> {
    let mut groups = known_groups::unlisted(admin, AUTO_CREATE_TOPIC).await?;
    groups.retain(|_, it| cluster.is_none_or(|cluster| it.cluster == cluster));
    Ok(groups.into_keys().collect())
}

fn none_skipped(names: &[String]) -> anyhow::Result<()> {
    let why = Vec::from_iter(names.iter().map(|name| absent::explain(name)));
    anyhow::ensure!(
        why.is_empty(),
        "the result is incomplete, because {}",
        why.join("; ")
    );
    Ok(())
}

/// Fails if a broker group of the cluster, or of any, is missing from the cluster info.
pub(crate) async fn require_all(admin: &Admin, cluster: Option<&str>) -> anyhow::Result<()> {
    let mut names = absent_groups(admin, cluster).await?;
    if !names.is_empty() {
        let info = admin.cluster_info().await?;
        names.retain(|name| !info.broker_addr_table.contains_key(name));
    }
    none_skipped(&names)
}

/// Fails if a broker group that may have the topic is missing from its route.
pub(crate) async fn require_all_of_topic(admin: &Admin, topic: &str) -> anyhow::Result<()> {
    let mut groups = known_groups::unlisted(admin, topic).await?;
    groups.retain(|_, it| it.may_have_topic());
    none_skipped(&Vec::from_iter(groups.into_keys()))
}

/// The outcome of a command that has shown what it could. A failure stays the cause, and an absent
/// broker group is named with it, because it may explain the failure.
pub(crate) fn explained(
    shown: anyhow::Result<()>,
    complete: anyhow::Result<()>,
) -> anyhow::Result<()> {
    match (shown, complete) {
        (Err(error), Err(absent)) if !absent.is::<raftmq_client::Error>() => {
            Err(error.context(absent))
        }
        (shown, complete) => shown.and(complete),
    }
}

/// The leaders of a cluster's groups.
pub(crate) struct Leaders {
    pub(crate) addresses: BTreeSet<String>,
    /// Names of the groups that have no leader right now.
    without: Vec<String>,
    /// Names of the groups that have no registered member.
    pub(crate) absent: Vec<String>,
}

impl Leaders {
    /// Fails if a group has no leader. To be called when the others have done what was asked: a script that takes the command for done
    /// would never notice that this group has another topic than the others.
    pub(crate) fn of_all_groups(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.without.is_empty(),
            "broker group {} has no leader right now and was skipped; repeat the command when it \
             has one",
            self.without.join(" and ")
        );
        none_skipped(&self.absent)
    }
}

/// The leaders of a cluster's groups, after waiting out a failover.
pub(crate) async fn leaders(admin: &Admin, cluster: &str) -> anyhow::Result<Leaders> {
    let began = Instant::now();
    let mut leaders = registered_leaders(admin, cluster).await?;
    while !leaders.without.is_empty() && began.elapsed() < ELECTION_WITHIN {
        tokio::time::sleep(ELECTION_POLL).await;
        leaders = registered_leaders(admin, cluster).await?;
    }
    if leaders.addresses.is_empty() {
        anyhow::bail!("no broker group of cluster {cluster} has a leader right now");
    }
    Ok(leaders)
}

async fn registered_leaders(admin: &Admin, cluster: &str) -> anyhow::Result<Leaders> {
    let mut absent = absent_groups(admin, Some(cluster)).await?;
    let info = admin.cluster_info().await?;
    absent.retain(|name| !info.broker_addr_table.contains_key(name));
    let (mut addresses, mut without) = (BTreeSet::new(), Vec::new());
    for group in groups(&info, cluster)? {
        match group.broker_addrs.get(&0) {
            Some(leader) => drop(addresses.insert(leader.clone())),
            None => without.push(group.broker_name.clone()),
        }
    }
    Ok(Leaders {
        addresses,
        without,
        absent,
    })
}

/// Addresses of all members of a cluster's groups, or of all groups.
pub(crate) async fn members(
    admin: &Admin,
    cluster: Option<&str>,
) -> anyhow::Result<BTreeSet<String>> {
    let info = admin.cluster_info().await?;
    let groups = groups_or_all(&info, cluster)?;
    let standbys = Standbys::of(admin, &groups).await.reported();
    let listed = groups.iter().flat_map(|it| it.broker_addrs.values());
    Ok(listed.cloned().chain(standbys).collect())
}

/// The broker given by `-b`, else all members of the cluster given by `-c`, else of every cluster.
pub(crate) async fn brokers(admin: &Admin, given: &Given) -> anyhow::Result<BTreeSet<String>> {
    match given.value("b") {
        Some(address) => Ok([address.to_owned()].into()),
        None => members(admin, given.value("c").filter(|it| !it.is_empty())).await,
    }
}

/// `-b` of commands that change topics: see [`chosen`].
pub(crate) const OF_TOPIC_BROKER: Opt = option! {
    "b" "brokerAddr" OneOf "create topic to which broker"
};

/// `-c` of commands that change topics: see [`chosen`].
pub(crate) const OF_TOPIC_CLUSTER: Opt = option! {
    "c" "clusterName" OneOf "create topic to which cluster"
};

/// Names a broker group by one of its members.
pub(crate) const MEMBER: Opt = option! {
    "b" "brokerAddr" OneOf "address of any member of the broker group"
};

/// Names all broker groups of a cluster.
pub(crate) const CLUSTER: Opt = option! {
    "c" "clusterName" OneOf "all broker groups of this cluster"
};

/// Names a broker group.
pub(crate) const GROUP: Opt = option! {
    "g" "brokerName" OneOf "name of the broker group, as registered at the nameserver"
};

/// A member of the broker group that `-b` or `-g` names. Of a group the first one that answers, the leader before others.
pub(crate) async fn any_member(admin: &Admin, given: &Given) -> anyhow::Result<String> {
    if let Some(address) = given.value("b") {
        return Ok(address.to_owned());
    }
    let name = given.value("g").unwrap_or_default();
    let info = admin.cluster_info().await?;
    let group = info.broker_addr_table.get(name);
    let mut requests = Vec::new();
    let addresses = group.into_iter().flat_map(|it| it.broker_addrs.values());
    for (nth, address) in (0..).zip(addresses) {
        requests.push(Box::pin(async move {
            tokio::time::sleep(HEDGE_AFTER * nth).await;
            admin.member_status(address).await.map(|_| address.clone())
        }));
    }
    anyhow::ensure!(
        !requests.is_empty(),
        "broker group {name} is not registered at the nameserver"
    );
    Ok(select_ok(requests).await?.0)
}

/// Name of the group that a broker address belongs to.
pub(crate) async fn group_of(admin: &Admin, address: &str) -> anyhow::Result<String> {
    let info = admin.cluster_info().await?;
    let mut groups = info.broker_addr_table.into_values();
    match groups.find(|group| group.broker_addrs.values().any(|member| member == address)) {
        Some(group) => Ok(group.broker_name),
        None => anyhow::bail!("{NO_CLUSTER}"),
    }
}

/// For each broker group of a topic its leader, or any member while it has none.
pub(crate) async fn serving(admin: &Admin, topic: &str) -> anyhow::Result<BTreeSet<String>> {
    let groups = admin.topic_route(topic).await?.broker_datas.into_iter();
    Ok(groups
        .filter_map(|it| it.broker_addrs.into_values().next())
        .collect())
}

/// A topic's settings in its first broker group. If others differ, `doctor` reports that.
pub(crate) async fn first_config(
    admin: &Admin,
    topic: &str,
    route: &TopicRouteData,
) -> Option<TopicConfig> {
    let address = route.broker_datas.first()?.broker_addrs.values().next()?;
    admin.topic_config(address, topic).await.ok()
}

/// The first member that responds, and its response: `None` if that has one of the codes `empty`.
pub(crate) async fn first_response<'a>(
    admin: &Admin,
    addresses: impl Iterator<Item = &'a String>,
    request: &RemotingCommand,
    within: Duration,
    empty: &[i32],
) -> anyhow::Result<(&'a String, Option<RemotingCommand>)> {
    let mut failure = anyhow::anyhow!("it has no member");
    for address in addresses {
        match admin.invoke(address, request.clone(), within).await {
            Ok(response) => return Ok((address, Some(response))),
            Err(it) if it.code().is_some_and(|it| empty.contains(&it)) => {
                return Ok((address, None));
            }
            Err(error @ Error::Refused { .. }) => return Err(error.into()),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// The failures of a query at several brokers. One that is down does not hide the others.
#[derive(Default)]
pub(crate) struct Done {
    failures: Vec<anyhow::Error>,
}

impl Done {
    /// Notes the outcome at a broker. Returns what it answered, unless it failed.
    pub(crate) fn note<T>(&mut self, outcome: raftmq_client::Result<T>) -> Option<T> {
        outcome
            .map_err(|error| self.failures.push(error.into()))
            .ok()
    }

    /// Fails if a broker has. To be called at the end.
    pub(crate) fn everywhere(mut self) -> anyhow::Result<()> {
        if let [_, _, ..] = self.failures.as_slice() {
            let causes: Vec<String> = self.failures.iter().map(one_line).collect();
            let is_denied = |failure: &anyhow::Error| {
                failure.downcast_ref().is_some_and(Error::is_access_denied)
            };
            // The first one keeps its type, so that it is explained.
            if self.failures.iter().all(is_denied) {
                let count = causes.len();
                let context = format!(
                    "{count} servers denied access, the first with {}",
                    self.failures[0]
                );
                return Err(self.failures.swap_remove(0).context(context));
            }
            anyhow::bail!("{}", causes.join("; "));
        }
        self.failures.pop().map_or(Ok(()), Err)
    }
}

/// Sends a request without fields to each of [`brokers`]. Prints `success`, or `false` if there is
/// no broker.
pub(crate) async fn on_brokers(mut call: Call<'_>, code: i32) -> anyhow::Result<()> {
    let (admin, brokers) = (call.admin, brokers(call.admin, call.given).await?);
    let requests = [RemotingCommand::request(code)];
    let mut rollout = Rollout::begin(admin, &brokers, &requests, &[]).await?;
    let clean = |address| invoke(admin, address, requests[0].clone());
    let done = servers(rollout.each("cleanup", &brokers, clean).await);
    let complete = match call.given.value("b") {
        Some(_) => Ok(()),
        None => require_all(admin, call.given.value("c").filter(|it| !it.is_empty())).await,
    };
    let is_done = done.len() == brokers.len() && complete.is_ok();
    if !call.json(|| json!({"brokers": done}))? && is_done {
        let text = if brokers.is_empty() {
            "false"
        } else {
            "success"
        };
        writeln!(call.out, "{text}")?;
    }
    rollout.finish().and(complete)
}

/// The broker given by `-b`, or the leaders of the cluster given by `-c`.
pub(crate) async fn chosen(admin: &Admin, given: &Given) -> anyhow::Result<Leaders> {
    match given.value("b") {
        Some(address) => Ok(Leaders {
            addresses: [address.to_owned()].into(),
            without: Vec::new(),
            absent: Vec::new(),
        }),
        None => leaders(admin, given.required("c")).await,
    }
}
