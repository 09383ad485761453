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
    ConsumerConnection, GroupList, MessageModel, TopicConfig, TopicRouteData,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::log_limited;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use super::context::Context;

/// The time for a search, and its extension for each topic. A client gives its request 3 s.
const WITHIN: Duration = Duration::from_secs(2);
const PER_TOPIC: Duration = Duration::from_millis(2);
/// Topics in flight, and consumer groups in flight for each of them.
const IN_FLIGHT: usize = 16;

/// The names of those topics whose new queues have to wait for such consumers.
pub(crate) async fn among(cx: &Context, topics: Vec<&TopicConfig>) -> BTreeSet<String> {
    if cx.nameservers().is_empty() {
        return BTreeSet::new();
    }
    let end = Instant::now() + WITHIN + PER_TOPIC.mul_f64(topics.len() as f64);
    let searches = Vec::from_iter(topics.into_iter().map(|it| search(cx, &it.topic_name, end)));
    let found = stream::iter(searches).buffer_unordered(IN_FLIGHT);
    found.filter_map(ready).collect().await
}

async fn search(cx: &Context, topic: &str, end: Instant) -> Option<String> {
    let search = timeout_at(end, async {
        let query = RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC);
        let query = query.with_field("topic", topic);
        let route: TopicRouteData = get(cx, cx.nameservers(), query).await;
        let others = route.broker_datas.into_iter();
        let others = others.filter(|it| it.broker_name != cx.names.broker);
        let members = others.map(|it| it.broker_addrs.into_values().collect());
        let checks = FuturesUnordered::from_iter(members.map(|it| is_broadcast_at(cx, it, topic)));
        checks.any(ready).await
    });
    let is_seen = search.await.unwrap_or_else(|_elapsed| {
        warn_unknown(&format!("no response about topic {topic}"));
        false
    });
    is_seen.then(|| topic.to_owned())
}

async fn is_broadcast_at(cx: &Context, members: Vec<String>, topic: &str) -> bool {
    let query = RemotingCommand::request(request::QUERY_TOPIC_CONSUME_BY_WHO);
    let groups: GroupList = get(cx, &members, query.with_field("topic", topic)).await;
    let lookups = Vec::from_iter(groups.group_list.into_iter().map(|group| {
        let query = RemotingCommand::request(request::GET_CONSUMER_CONNECTION_LIST);
        get::<ConsumerConnection>(cx, &members, query.with_field("consumerGroup", group))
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
    cx: &Context,
    addresses: &[String],
    query: RemotingCommand,
) -> T {
    const EMPTY: [i32; 2] = [response::TOPIC_NOT_EXIST, response::CONSUMER_NOT_ONLINE];
    let mut servers = cx.servers(addresses, WITHIN);
    servers.is_final = |it| it.code == response::SUCCESS || EMPTY.contains(&it.code);
    let body = servers.get_unless(query, &EMPTY).await;
    let body = body.inspect_err(|failure| warn_unknown(&failure.to_string()));
    body.ok().flatten().unwrap_or_default()
}

fn warn_unknown(cause: &str) {
    log_limited!(
        warn,
        cause,
        "cannot tell whether new queues have to wait for broadcasting consumers"
    );
}
