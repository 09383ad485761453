//! Finds the old brokers and the new group. The nameservers list only one of them at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::{BoxFuture, join_all};
use raftmq_client::Admin;
use raftmq_link::adoption::content::{Server, Topic};
use raftmq_link::adoption::{Bounds, Change, Settings, Status, is_master, setting, settings_of};
use raftmq_proto::adoption::ADOPTERS;
use raftmq_proto::body::{
    ClusterInfo, ConsumerOffsetSerializeWrapper, KvTable, TopicStatsTable, from_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::list;
use crate::command::rollout::naming;
use crate::command::scaling::Group;

pub(super) const WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Sides<'a> {
    pub(super) admin: &'a Admin,
    pub(super) name: &'a str,
    /// The new group, which a check does not need.
    pub(super) target: Option<Group<'a>>,
    /// Its last response.
    pub(super) status: Status,
    pub(super) sources: BTreeSet<String>,
}

/// The members of the groups with an unfinished adoption, by broker name.
pub(super) async fn adopters(admin: &Admin) -> anyhow::Result<BTreeMap<String, String>> {
    let query = naming(request::GET_KVLIST_BY_NAMESPACE, "namespace", ADOPTERS);
    let addresses = admin.instance().name_servers().addresses().iter();
    let asked = addresses.map(|address| admin.invoke(address, query.clone(), WITHIN / 2));
    let mut all = None::<BTreeMap<_, _>>;
    for outcome in join_all(asked).await {
        let table = match outcome {
            Ok(it) => KvTable::from_json(&it.body.to_bytes())?.table,
            Err(error) if error.code() == Some(response::QUERY_NOT_FOUND) => BTreeMap::new(),
            // A nameserver without a KV config has recorded none.
            Err(error) if error.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
                BTreeMap::new()
            }
            Err(_) => continue,
        };
        all.get_or_insert_default().extend(table);
    }
    all.context("no nameserver responds")
}

/// The group must not be looked up by its name, which may lead to the old brokers.
pub(super) fn group_at(admin: &Admin, members: Vec<String>) -> Group<'_> {
    Group::at(admin, &members.join(";"), members)
}

pub(super) async fn status_of(group: &Group<'_>) -> anyhow::Result<Status> {
    let body = group.query(request::RAFT_ADOPTION_STATUS).await?;
    Ok(serde_json::from_slice(&body)?)
}

pub(super) async fn settings(admin: &Admin, address: &str) -> anyhow::Result<Settings> {
    let request = RemotingCommand::request(request::GET_BROKER_CONFIG);
    let asked = admin.invoke(address, request, WITHIN);
    Ok(settings_of(&asked.await?.body.to_bytes()))
}

impl<'a> Sides<'a> {
    pub(super) async fn find(
        admin: &'a Admin,
        name: &'a str,
        mut members: Vec<String>,
        change: &Change,
    ) -> anyhow::Result<Sides<'a>> {
        let registered = admin.cluster_info().await?.broker_addr_table.remove(name);
        let registered = Vec::from_iter(registered.unwrap_or_default().broker_addrs.into_values());
        let asked = registered.iter().map(|address| settings(admin, address));
        let known = join_all(asked).await.into_iter().flatten().next();
        let are_old = known.map(|it| is_master(&it, name).is_ok());
        if members.is_empty() {
            members = list(adopters(admin).await?.get(name).map(String::as_str));
            if are_old == Some(false) {
                members.retain(|it| !registered.contains(it));
                members.splice(..0, registered.iter().cloned());
            }
        }
        let target = (!members.is_empty()).then(|| group_at(admin, members));
        let mut status = Status::default();
        if let Some(target) = &target {
            status = status_of(target).await.context("query the new group")?;
            let own = &status.broker_name;
            ensure!(
                own == name,
                "the new group has the brokerName {own}, and needs {name}"
            );
        }
        let mut sources = change.sources.clone();
        if sources.is_empty() {
            sources.clone_from(&status.row.sources);
            if are_old.unwrap_or(!status.row.was_routed) {
                sources.extend(registered);
            }
        }
        ensure!(
            !sources.is_empty(),
            "broker {name} is not registered: check -g, or use --from"
        );
        Ok(Sides {
            admin,
            name,
            target,
            status,
            sources,
        })
    }

    pub(super) fn target(&self) -> anyhow::Result<&Group<'a>> {
        self.target
            .as_ref()
            .context("name the members of the new group with -b")
    }

    /// The address and the settings of the source's master.
    pub(super) async fn master(&self) -> anyhow::Result<(&str, Settings)> {
        let mut causes = Vec::new();
        for address in &self.sources {
            let cause = match settings(self.admin, address).await {
                Ok(settings) => match is_master(&settings, self.name) {
                    Ok(true) => return Ok((address, settings)),
                    Ok(false) => "it is a replica".to_owned(),
                    Err(why) => why,
                },
                Err(error) => error.to_string(),
            };
            causes.push(format!("{address}: {cause}"));
        }
        bail!("the source has no master ({})", causes.join("; "))
    }

    pub(super) async fn target_settings(&self) -> anyhow::Result<Option<Settings>> {
        let Some(target) = &self.target else {
            return Ok(None);
        };
        let body = target.query(request::GET_BROKER_CONFIG).await?;
        Ok(Some(settings_of(&body)))
    }

    /// The nameservers of this command and of both sides, unless they are abandoned.
    pub(super) async fn nameservers(&self, change: &Change) -> anyhow::Result<BTreeSet<String>> {
        let mut all =
            BTreeSet::from_iter(self.admin.instance().name_servers().addresses().to_vec());
        for settings in self
            .target_settings()
            .await?
            .iter()
            .chain([&self.master().await?.1])
        {
            all.append(&mut list(Some(setting(settings, "namesrvAddr"))));
        }
        all.retain(|it| !change.abandoned.contains(&format!("Nameserver:{it}")));
        Ok(all)
    }

    /// The broker to which a nameserver sends the producers.
    pub(super) async fn routed(&self, nameserver: &str) -> anyhow::Result<String> {
        let query = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
        let body = self.admin.invoke(nameserver, query, WITHIN).await?.body;
        let group = from_json::<ClusterInfo>(&body.to_bytes())?
            .broker_addr_table
            .remove(self.name);
        group
            .and_then(|mut it| it.broker_addrs.remove(&0))
            .context("it lists no master")
    }
}

/// A broker of RocketMQ, by its address.
pub(super) struct OldBroker<'a>(pub(super) &'a Admin, pub(super) &'a str);

impl Server for OldBroker<'_> {
    fn exchange(&self, request: RemotingCommand) -> BoxFuture<'_, Result<RemotingCommand, String>> {
        Box::pin(async move {
            let outcome = self.0.invoke(self.1, request, WITHIN).await;
            outcome.or_else(|error| match error.code() {
                Some(code) => Ok(RemotingCommand::failure(code, error.to_string())),
                None => Err(error.to_string()),
            })
        })
    }
}

impl OldBroker<'_> {
    /// The consumer offsets, by `topic@group` and queue.
    pub(super) async fn offsets(&self) -> anyhow::Result<BTreeMap<String, BTreeMap<i32, i64>>> {
        let query = RemotingCommand::request(request::GET_ALL_CONSUMER_OFFSET);
        let body = self.0.invoke(self.1, query, WITHIN).await?.body;
        Ok(from_json::<ConsumerOffsetSerializeWrapper>(&body.to_bytes())?.offset_table)
    }

    /// For each queue of a topic, with those that it had earlier: the reported bounds, and the
    /// offsets of the messages that it really has.
    pub(super) async fn queues(
        &self,
        topic: &str,
        count: usize,
    ) -> anyhow::Result<Vec<(Bounds, Range<u64>)>> {
        let (topic, mut all) = (Topic(self, topic), Vec::new());
        let read = async {
            for (id, it) in (0..).zip(topic.bounds(topic.used_queues(count).await?).await?) {
                all.push((it, topic.first_stored(id, it.min..it.max).await?..it.max));
            }
            Ok(all)
        };
        read.await.map_err(anyhow::Error::msg::<String>)
    }

    pub(super) async fn ranges(&self, topic: &str, count: i32) -> anyhow::Result<Vec<Range<u64>>> {
        let all = self.queues(topic, count.try_into().unwrap_or(0)).await?;
        Ok(all.into_iter().map(|it| it.1).collect())
    }
}

pub(super) fn ranges_of(stats: TopicStatsTable) -> Vec<Range<u64>> {
    let offset = |it: i64| it.max(0).cast_unsigned();
    stats
        .offset_table
        .into_values()
        .map(|it| offset(it.min_offset)..offset(it.max_offset))
        .collect()
}
