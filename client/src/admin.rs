//! What administrators ask of nameservers and brokers (RocketMQ: `DefaultMQAdminExt`).

mod groups;
mod old_servers;
mod pop;
mod servers;

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_proto::body::{
    BrokerData, ClusterInfo, ConsumeStats, ConsumerConnection, ConsumerRunningInfo, GroupList,
    GroupMembers, KvTable, LeaderTransferred, SubscriptionGroupConfig, TopicConfig, TopicList,
    TopicRouteData, TopicStatsTable, to_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CreateTopicRequestHeader, DeleteTopicFromNamesrvRequestHeader, DeleteTopicRequestHeader,
    GetConsumeStatsRequestHeader, GetConsumerRunningInfoRequestHeader, GetKVConfigRequestHeader,
    GetKVConfigResponseHeader, GetTopicStatsInfoRequestHeader, QueryTopicConsumeByWhoRequestHeader,
    RaftChangeMembersRequestHeader, RaftTransferLeaderRequestHeader,
};
use raftmq_proto::message::name;
use raftmq_remoting::hedge;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};
use crate::instance::{Instance, InstanceOptions};
use crate::nameservers::{check, expect_success, read_body, read_header};
use crate::security::Security;

/// Time for one call, as in RocketMQ.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Namespace of the nameservers' key-value configuration that lists the queues of ordered topics.
const ORDER_TOPIC_CONFIG: &str = "ORDER_TOPIC_CONFIG";

/// Admin calls to nameservers and brokers. Cheap to clone. Brokers do not register it as a client.
#[derive(Clone, Debug)]
pub struct Admin {
    instance: Instance,
}

impl Admin {
    /// Starts with a client instance of its own. The nameserver list may be empty: calls to a broker's address need no nameserver.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad nameserver list.
    pub fn start(name_servers: &str) -> Result<Admin> {
        Admin::start_secure(name_servers, &Security::new())
    }

    /// As [`start`](Admin::start), with credentials or TLS.
    ///
    /// # Errors
    /// As for [`start`](Admin::start).
    pub fn start_secure(name_servers: &str, security: &Security) -> Result<Admin> {
        Ok(Admin {
            instance: Instance::start_for_brokers(&InstanceOptions::new(name_servers), security)?,
        })
    }

    /// Uses this client instance, which producers and consumers may share.
    #[must_use]
    pub fn within(instance: Instance) -> Admin {
        Admin { instance }
    }

    /// The client instance that the calls use.
    #[must_use]
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    /// Ends the client instance, also for producers and consumers that share it.
    pub async fn shutdown(&self) {
        self.instance.shutdown().await;
    }

    async fn ask_name_server<T: DeserializeOwned>(&self, request: RemotingCommand) -> Result<T> {
        read_body(
            "name server",
            self.instance.name_servers().ask(request, TIMEOUT).await?,
        )
    }

    async fn ask<T: DeserializeOwned>(&self, address: &str, request: RemotingCommand) -> Result<T> {
        self.ask_within(address, request, TIMEOUT).await
    }

    async fn ask_within<T: DeserializeOwned>(
        &self,
        address: &str,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<T> {
        read_body(address, self.call(address, request, timeout).await?)
    }

    /// Sends any request to the broker or nameserver with this address, such as one about users or
    /// policies, and returns its successful response.
    ///
    /// # Errors
    /// [`Error::Refused`] for any other response code; see [`Error`].
    pub async fn invoke(
        &self,
        address: &str,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand> {
        check(address, self.call(address, request, timeout).await?)
    }

    pub(crate) async fn tell(&self, address: &str, request: RemotingCommand) -> Result<()> {
        expect_success(address, self.call(address, request, TIMEOUT).await?)
    }

    /// The clusters, their broker groups and members.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_info(&self) -> Result<ClusterInfo> {
        self.instance.name_servers().cluster_info(TIMEOUT).await
    }

    /// All topics the nameservers know.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn topic_list(&self) -> Result<TopicList> {
        let request = RemotingCommand::request(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER);
        self.ask_name_server(request).await
    }

    /// The route of a topic.
    ///
    /// # Errors
    /// [`Error::Refused`] with code 17 when no nameserver knows the topic.
    pub async fn topic_route(&self, topic: &str) -> Result<TopicRouteData> {
        let servers = self.instance.name_servers();
        match servers.route(topic, TIMEOUT).await? {
            Some(route) => Ok(route),
            None => Err(Error::Refused {
                address: servers.addresses().join(";"),
                code: response::TOPIC_NOT_EXIST,
                remark: format!("No topic route info in name server for the topic: {topic}"),
            }),
        }
    }

    /// Offsets of the topic's queues at the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn topic_stats_at(&self, address: &str, topic: &str) -> Result<TopicStatsTable> {
        let header = GetTopicStatsInfoRequestHeader {
            topic: topic.to_owned(),
        };
        let request = RemotingCommand::request(request::GET_TOPIC_STATS_INFO).with_header(&header);
        self.ask(address, request).await
    }

    /// Offsets of the topic's queues in all broker groups that have the topic `routed_by`. This is
    /// the topic itself or, if the nameservers have no route for it, another topic of the same
    /// broker groups.
    ///
    /// # Errors
    /// See [`Error`]; also when one of these broker groups does not have the topic.
    pub async fn topic_stats(&self, topic: &str, routed_by: &str) -> Result<TopicStatsTable> {
        let route = self.topic_route(routed_by).await?;
        let mut all = TopicStatsTable::default();
        for address in serving_addresses(&route) {
            let stats = self.topic_stats_at(&address, topic).await?;
            all.topic_put_tps += stats.topic_put_tps;
            all.offset_table.extend(stats.offset_table);
        }
        Ok(all)
    }

    /// Creates or changes a topic at the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_topic(&self, address: &str, config: &TopicConfig) -> Result<()> {
        let attributes = config.attributes.iter().map(|(name, value)| {
            if value.is_empty() {
                name.clone()
            } else {
                format!("{name}={value}")
            }
        });
        let header = CreateTopicRequestHeader {
            attributes: Some(attributes.collect::<Vec<_>>().join(",")),
            ..CreateTopicRequestHeader::of(config)
        };
        let request =
            RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC).with_header(&header);
        self.tell(address, request).await
    }

    /// Deletes a topic at the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_topic_at(&self, address: &str, topic: &str) -> Result<()> {
        let header = DeleteTopicRequestHeader {
            topic: topic.to_owned(),
        };
        let request =
            RemotingCommand::request(request::DELETE_TOPIC_IN_BROKER).with_header(&header);
        self.tell(address, request).await
    }

    /// Makes every nameserver forget the topic's route in a cluster.
    ///
    /// # Errors
    /// The first failure, after all were asked.
    pub async fn delete_topic_in_name_servers(&self, cluster: &str, topic: &str) -> Result<()> {
        let header = DeleteTopicFromNamesrvRequestHeader {
            topic: topic.to_owned(),
            cluster_name: Some(cluster.to_owned()),
        };
        let request =
            RemotingCommand::request(request::DELETE_TOPIC_IN_NAMESRV).with_header(&header);
        self.instance
            .name_servers()
            .tell_all(request, TIMEOUT)
            .await
    }

    /// Sets the queues of an ordered topic. With `of_cluster`, `conf` is the whole list,
    /// `broker:queues;…`, and replaces the old one; else it is one broker's part of the list, which
    /// is added or replaces that broker's old part.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_order_conf(&self, topic: &str, conf: &str, of_cluster: bool) -> Result<()> {
        let mut value = conf.to_owned();
        if !of_cluster && let Some(old) = self.order_conf(topic).await? {
            value = merge_order_conf(&old, conf);
        }
        self.put_kv_config(ORDER_TOPIC_CONFIG, topic, &value).await
    }

    /// The queues of an ordered topic, `None` when nothing is set.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn order_conf(&self, topic: &str) -> Result<Option<String>> {
        let header = GetKVConfigRequestHeader {
            namespace: ORDER_TOPIC_CONFIG.to_owned(),
            key: topic.to_owned(),
        };
        let request = RemotingCommand::request(request::GET_KV_CONFIG).with_header(&header);
        let reply = self.instance.name_servers().ask(request, TIMEOUT).await?;
        if reply.code == response::QUERY_NOT_FOUND {
            return Ok(None);
        }
        let reply = check("name server", reply)?;
        let header: GetKVConfigResponseHeader = read_header("name server", &reply)?;
        Ok(header.value)
    }

    /// The groups that consume a topic.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn topic_consumers(&self, topic: &str) -> Result<GroupList> {
        let route = self.topic_route(topic).await?;
        let header = QueryTopicConsumeByWhoRequestHeader {
            topic: topic.to_owned(),
        };
        let request =
            RemotingCommand::request(request::QUERY_TOPIC_CONSUME_BY_WHO).with_header(&header);
        let addresses = serving_addresses(&route);
        let mut attempts = Vec::new();
        for address in &addresses {
            attempts.push(self.ask(address, request.clone()));
        }
        match hedge::first_ok(attempts).await {
            Ok(groups) => Ok(groups),
            Err(errors) => errors
                .into_iter()
                .next()
                .map_or_else(|| Ok(GroupList::default()), Err),
        }
    }

    /// Runtime numbers of the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn broker_runtime(&self, address: &str) -> Result<KvTable> {
        self.ask(
            address,
            RemotingCommand::request(request::GET_BROKER_RUNTIME_INFO),
        )
        .await
    }

    /// Creates or changes a consumer group at the broker with this address.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_group(
        &self,
        address: &str,
        config: &SubscriptionGroupConfig,
    ) -> Result<()> {
        let request = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP)
            .with_body(to_json(config));
        self.tell(address, request).await
    }

    /// A consumer group's offset and the queue's end for each queue of `topic`, or of all topics that the group consumes.
    ///
    /// # Errors
    /// [`Error::Refused`] with code 206 when the group has no offsets and no member; see [`Error`].
    pub async fn consume_stats(
        &self,
        cluster: Option<&str>,
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats> {
        let route = self.group_route(cluster, group, topic).await?;
        let mut all = ConsumeStats::default();
        for address in serving_addresses(&route) {
            let header = GetConsumeStatsRequestHeader {
                consumer_group: group.to_owned(),
                topic: topic.map(ToOwned::to_owned),
                ..GetConsumeStatsRequestHeader::default()
            };
            let request = RemotingCommand::request(request::GET_CONSUME_STATS).with_header(&header);
            let stats: ConsumeStats = self.ask_within(&address, request, TIMEOUT * 3).await?;
            all.consume_tps += stats.consume_tps;
            all.offset_table.extend(stats.offset_table);
        }
        if all.offset_table.is_empty()
            && let Err(error) = self.consumer_connection(group).await
        {
            if error.is_access_denied() {
                return Err(error);
            }
            let remark = "Not found the consumer group consume stats, because return offset table \
                          is empty, maybe the consumer not online";
            return Err(Error::refused("", response::CONSUMER_NOT_ONLINE, remark));
        }
        Ok(all)
    }

    /// The route to the brokers that know a consumer group: that of its retry topic or, if there is
    /// none, of `topic`, or of the topic that is named like the cluster and exists on all its
    /// brokers.
    async fn group_route(
        &self,
        cluster: Option<&str>,
        group: &str,
        topic: Option<&str>,
    ) -> Result<TopicRouteData> {
        let mut route = self.topic_route(&name::retry_topic(group)).await;
        for other in topic.into_iter().chain(cluster) {
            if route.is_ok() {
                break;
            }
            route = self.topic_route(other).await;
        }
        route
    }

    /// The members of a consumer group, as the first broker group that knows any reports them.
    ///
    /// # Errors
    /// [`Error::Refused`] with code 206 when none is online; see [`Error`].
    pub async fn consumer_connection(&self, group: &str) -> Result<ConsumerConnection> {
        let route = self.topic_route(&name::retry_topic(group)).await?;
        let remark = "Not found the consumer group connection";
        let offline = || Error::refused("", response::CONSUMER_NOT_ONLINE, remark);
        // Consumers connect only to the broker groups that have their topics, and each broker group
        // knows only the consumers that are connected to it.
        let ask = |address: String| async move {
            let found = self.consumer_connection_at(&address, group).await?;
            let is_online = !found.connection_set.is_empty();
            is_online.then_some(found).ok_or_else(offline)
        };
        let attempts = serving_addresses(&route).into_iter().map(ask).collect();
        hedge::first_ok(attempts).await.map_err(|errors| {
            // A broker that cannot tell may be the one that knows the group. So its error counts
            // more than those that say that the group is not online.
            let is_offline = |error: &Error| error.code() == Some(response::CONSUMER_NOT_ONLINE);
            let errors = errors.into_iter();
            errors.min_by_key(is_offline).unwrap_or_else(offline)
        })
    }

    /// The members of a broker group, and how far the log of each one is. Any member takes the request; while there is no leader, it
    /// answers with what it can find out itself.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn member_status(&self, address: &str) -> Result<GroupMembers> {
        let request = RemotingCommand::request(request::RAFT_MEMBER_STATUS);
        self.ask(address, request).await
    }

    /// Changes the members of a broker group. Any member takes the request.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason; see [`Error`].
    pub async fn change_members(
        &self,
        address: &str,
        change: &RaftChangeMembersRequestHeader,
    ) -> Result<GroupMembers> {
        let request = RemotingCommand::request(request::RAFT_CHANGE_MEMBERS).with_header(change);
        self.ask_within(address, request, TIMEOUT * 3).await
    }

    /// Transfers the leadership of a broker group to the member `to`, or to the one with the most complete log. Any member takes the
    /// request.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason when no member took over; see [`Error`].
    pub async fn transfer_leader(
        &self,
        address: &str,
        to: Option<u64>,
    ) -> Result<LeaderTransferred> {
        let header = RaftTransferLeaderRequestHeader {
            member_id: to.map(|id| i64::try_from(id).unwrap_or(i64::MAX)),
        };
        let request = RemotingCommand::request(request::RAFT_TRANSFER_LEADER).with_header(&header);
        self.ask(address, request).await
    }

    /// What a member of a consumer group reports about itself: its subscriptions, queues and offsets.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn consumer_running_info(
        &self,
        group: &str,
        client_id: &str,
    ) -> Result<ConsumerRunningInfo> {
        self.running_info(group, client_id, false).await
    }

    async fn running_info(
        &self,
        group: &str,
        client_id: &str,
        with_stacks: bool,
    ) -> Result<ConsumerRunningInfo> {
        let route = self.topic_route(&name::retry_topic(group)).await?;
        let Some(address) = serving_addresses(&route).into_iter().next() else {
            return Err(Error::no_route(&name::retry_topic(group)));
        };
        let header = GetConsumerRunningInfoRequestHeader {
            consumer_group: group.to_owned(),
            client_id: client_id.to_owned(),
            jstack_enable: Some(with_stacks),
        };
        let request =
            RemotingCommand::request(request::GET_CONSUMER_RUNNING_INFO).with_header(&header);
        self.ask_within(&address, request, TIMEOUT * 3).await
    }
}

/// For each broker group the address of its leader, or of any member while it has no leader.
fn serving_addresses(route: &TopicRouteData) -> Vec<String> {
    let addresses = route.broker_datas.iter().filter_map(serving_address);
    addresses.cloned().collect()
}

pub(crate) fn serving_address(broker: &BrokerData) -> Option<&String> {
    let addresses = &broker.broker_addrs;
    addresses.get(&0).or_else(|| addresses.values().next())
}

/// Adds or replaces one broker's part of `broker:queues;broker:queues`.
fn merge_order_conf(old: &str, part: &str) -> String {
    let broker_of = |part: &str| part.split(':').next().unwrap_or_default().to_owned();
    let mut parts: BTreeMap<String, &str> = old
        .split(';')
        .filter(|part| !part.trim().is_empty())
        .map(|part| (broker_of(part), part))
        .collect();
    parts.insert(broker_of(part), part);
    parts.into_values().collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use super::merge_order_conf;

    #[test]
    fn one_broker_s_part_is_replaced() {
        assert_eq!(merge_order_conf("a:1;b:2", "b:4"), "a:1;b:4");
        assert_eq!(merge_order_conf("b:2", "a:4"), "a:4;b:2");
        assert_eq!(merge_order_conf("", "a:4"), "a:4");
    }
}
