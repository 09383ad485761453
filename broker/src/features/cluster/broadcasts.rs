//! Asks a topic's other broker groups about its broadcasting consumers.
//!
//! The requests are RocketMQ's, so that its brokers and earlier versions respond too.
//!
//! Invariant: only a consumer that is seen counts, because a wait leaves a new topic without a
//! writable queue. A failed query holds nothing.

use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use raftmq_proto::body::{
    ConsumerConnection, GroupList, MessageModel, TopicConfig, TopicRouteData, from_json,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Client, log_limited};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::config::NodeConfig;

/// The time for a search, and its extension for each topic. A client gives its request 3 s.
const WITHIN: Duration = Duration::from_secs(2);
const PER_TOPIC: Duration = Duration::from_millis(2);
/// Topics in flight, and consumer groups in flight for each of them.
const IN_FLIGHT: usize = 16;

pub(crate) struct Broadcasts {
    broker: String,
    nameservers: Vec<String>,
    client: Client,
}

impl Broadcasts {
    pub(crate) fn new(broker: String, node: &NodeConfig) -> Broadcasts {
        Broadcasts {
            broker,
            nameservers: node.nameservers.addresses.clone(),
            client: Client::new(node.client_options()),
        }
    }

    /// The names of those topics whose new queues have to wait for such consumers.
    pub(crate) async fn among(&self, topics: Vec<&TopicConfig>) -> BTreeSet<String> {
        if self.nameservers.is_empty() {
            return BTreeSet::new();
        }
        let end = Instant::now() + WITHIN + PER_TOPIC.mul_f64(topics.len() as f64);
        let searches = Vec::from_iter(
            topics
                .into_iter()
                .map(|it| self.search(&it.topic_name, end)),
        );
        let found = stream::iter(searches).buffer_unordered(IN_FLIGHT);
        found.filter_map(ready).collect().await
    }

    async fn search(&self, topic: &str, end: Instant) -> Option<String> {
        let search = timeout_at(end, async {
            let query = RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC);
            let query = query.with_field("topic", topic);
            let route: TopicRouteData = self.get(&self.nameservers, query).await;
            let others = route.broker_datas.into_iter();
            let others = others.filter(|it| it.broker_name != self.broker);
            let members = others.map(|it| it.broker_addrs.into_values().collect());
            let checks =
                FuturesUnordered::from_iter(members.map(|it| self.is_broadcast_at(it, topic)));
            checks.any(ready).await
        });
        let is_seen = search.await.unwrap_or_else(|_elapsed| {
            warn_unknown(&format!("no response about topic {topic}"));
            false
        });
        is_seen.then(|| topic.to_owned())
    }

    async fn is_broadcast_at(&self, members: Vec<String>, topic: &str) -> bool {
        let query = RemotingCommand::request(request::QUERY_TOPIC_CONSUME_BY_WHO);
        let groups: GroupList = self.get(&members, query.with_field("topic", topic)).await;
        let lookups = Vec::from_iter(groups.group_list.into_iter().map(|group| {
            let query = RemotingCommand::request(request::GET_CONSUMER_CONNECTION_LIST);
            self.get::<ConsumerConnection>(&members, query.with_field("consumerGroup", group))
        }));
        let mut groups = stream::iter(lookups).buffer_unordered(IN_FLIGHT);
        while let Some(group) = groups.next().await {
            if group.message_model == MessageModel::Broadcasting
                && group.subscription_table.contains_key(topic)
            {
                return true;
            }
        }
        false
    }

    /// The first response; empty for an unknown topic, an offline consumer group, or a failure.
    async fn get<T: DeserializeOwned + Default>(
        &self,
        addresses: &[String],
        query: RemotingCommand,
    ) -> T {
        let is_final = |it: &RemotingCommand| {
            [
                response::SUCCESS,
                response::TOPIC_NOT_EXIST,
                response::CONSUMER_NOT_ONLINE,
            ]
            .contains(&it.code)
        };
        let outcomes = self.client.invoke_any(addresses, &query, WITHIN, is_final);
        let mut cause = String::new();
        for (address, outcome) in outcomes.await {
            cause = match outcome {
                Ok(it) if is_final(&it) => {
                    return from_json(&it.body.to_bytes()).unwrap_or_default();
                }
                Ok(it) => format!("{address}: {:.300}", it.remark.unwrap_or_default()),
                Err(error) => error.to_string(),
            };
        }
        warn_unknown(&cause);
        T::default()
    }
}

fn warn_unknown(cause: &str) {
    log_limited!(
        warn,
        cause,
        "cannot tell whether new queues have to wait for broadcasting consumers"
    );
}
