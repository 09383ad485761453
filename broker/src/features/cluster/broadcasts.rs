//! Asks a topic's other broker groups about its broadcasting consumers.
//!
//! The requests are RocketMQ's, so that its brokers and earlier versions respond too.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftmq_proto::absent::{self, Listing};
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

/// Extension field of `QUERY_TOPIC_CONSUME_BY_WHO` that asks about one broadcasting consumer.
pub(crate) const CONSUMER_FIELD: &str = "raftmqBroadcaster";
/// In the response: the ms since its first pull, or empty if it is unknown. Unlike a time, a
/// duration does not depend on the difference between two clocks.
pub(crate) const AGE_FIELD: &str = "raftmqAgeMs";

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
        let searches = Vec::from_iter(topics.into_iter().map(|it| self.search(it, end)));
        let found = stream::iter(searches).buffer_unordered(IN_FLIGHT);
        found.filter_map(std::future::ready).collect().await
    }

    async fn search(&self, config: &TopicConfig, end: Instant) -> Option<String> {
        let (topic, mut is_elsewhere) = (&config.topic_name, false);
        let search = timeout_at(end, async {
            let query = RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC);
            let query = query.with_field("topic", topic);
            let route: TopicRouteData = self.get(&self.nameservers, query).await?;
            let others = route
                .broker_datas
                .into_iter()
                .filter(|it| it.broker_name != self.broker);
            let members = others.map(|it| it.broker_addrs.into_values().collect());
            let checks = Vec::from_iter(members.map(|it| self.is_broadcast_at(it, topic)));
            is_elsewhere = !checks.is_empty();
            Ok(try_join_all(checks).await?.contains(&true))
        });
        let outcome = search
            .await
            .unwrap_or_else(|_elapsed| Err("no response".to_owned()));
        let waits = outcome.unwrap_or_else(|cause| {
            // A needless wait would leave a new topic without a writable queue, or change the queues
            // of an ordered topic's keys.
            let is_fifo = config
                .attributes
                .get("message.type")
                .is_some_and(|it| it == "FIFO");
            let waits = is_elsewhere && !config.order && !is_fifo;
            log_limited!(
                warn,
                topic,
                cause,
                waits,
                "cannot tell whether new queues have to wait for broadcasting consumers"
            );
            waits
        });
        waits.then(|| topic.clone())
    }

    async fn is_broadcast_at(&self, members: Vec<String>, topic: &str) -> Result<bool, String> {
        let query = RemotingCommand::request(request::QUERY_TOPIC_CONSUME_BY_WHO);
        let groups: GroupList = self.get(&members, query.with_field("topic", topic)).await?;
        let lookups = Vec::from_iter(groups.group_list.into_iter().map(|group| {
            let query = RemotingCommand::request(request::GET_CONSUMER_CONNECTION_LIST);
            self.get::<ConsumerConnection>(&members, query.with_field("consumerGroup", group))
        }));
        let mut groups = stream::iter(lookups).buffer_unordered(IN_FLIGHT);
        while let Some(group) = groups.try_next().await? {
            if group.message_model == MessageModel::Broadcasting
                && group.subscription_table.contains_key(topic)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// What each other broker group that may have the topic reports in [`AGE_FIELD`].
    pub(crate) async fn ages(&self, topic: &str, key: &str) -> Vec<Result<Option<i64>, String>> {
        if self.nameservers.is_empty() {
            return Vec::new();
        }
        let query = Listing::request(topic);
        let outcomes =
            (self.client).invoke_any(&self.nameservers, &query, WITHIN, Listing::is_final);
        let Some(listing) = Listing::of(outcomes.await.into_iter().flat_map(|(_, it)| it)) else {
            return vec![Err("no nameserver responds".to_owned())];
        };
        let others = listing.route.broker_datas.into_iter();
        let others = others.filter(|it| it.broker_name != self.broker);
        let lookups = Vec::from_iter(others.map(|it| async move {
            let query = RemotingCommand::request(request::QUERY_TOPIC_CONSUME_BY_WHO)
                .with_field("topic", topic)
                .with_field(CONSUMER_FIELD, key);
            let members = Vec::from_iter(it.broker_addrs.into_values());
            let response = self.call(&members, query).await?;
            let age = response.ext_fields.get(AGE_FIELD);
            if age.is_none() {
                log_limited!(
                    warn,
                    topic,
                    broker = it.broker_name,
                    "that broker does not record broadcasting consumers; one that has read only \
                     there begins the queues here as a new consumer does"
                );
            }
            Ok(age.and_then(|it| it.parse().ok()))
        }));
        let mut ages = join_all(lookups).await;
        for (name, group) in listing.absent {
            if name != self.broker && group.may_have_topic() {
                ages.push(Err(absent::explain(&name)));
            }
        }
        ages
    }

    /// The first response, which is empty for an unknown topic or an offline consumer group.
    async fn get<T: DeserializeOwned + Default>(
        &self,
        addresses: &[String],
        query: RemotingCommand,
    ) -> Result<T, String> {
        match self.call(addresses, query).await? {
            it if is_absent(it.code) => Ok(T::default()),
            it => from_json(&it.body.to_bytes()).map_err(|it| it.to_string()),
        }
    }

    async fn call(
        &self,
        addresses: &[String],
        query: RemotingCommand,
    ) -> Result<RemotingCommand, String> {
        let is_final = |it: &RemotingCommand| it.code == response::SUCCESS || is_absent(it.code);
        let mut cause = String::new();
        for (address, outcome) in self
            .client
            .invoke_any(addresses, &query, WITHIN, is_final)
            .await
        {
            cause = match outcome {
                Ok(it) if is_final(&it) => return Ok(it),
                Ok(it) => format!("{address}: {:.300}", it.remark.unwrap_or_default()),
                Err(error) => error.to_string(),
            };
        }
        Err(cause)
    }
}

fn is_absent(code: i32) -> bool {
    matches!(
        code,
        response::TOPIC_NOT_EXIST | response::CONSUMER_NOT_ONLINE
    )
}
