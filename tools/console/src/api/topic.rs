//! One topic: its queues, consumers and producers, and changes to it.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join, join_all};
use raftmq_client::{Message, Producer, ProducerOptions};
use raftmq_proto::body::{
    GroupList, ParentTopicInfo, ProducerTableInfo, TOPIC_SYS_FLAG_UNIT, TOPIC_SYS_FLAG_UNIT_SUB,
    TopicConfig, TopicStatsTable,
};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite;
use raftmq_proto::message::{name, properties};
use raftmq_proto::retention::{self, RESERVE_TIME};
use serde::Deserialize;
use serde_json::{Value, json};

use super::mqadmin::{self, Line};
use super::{Named, scan};
use crate::brokers::{Brokers, Responses, noted, require_new};
use crate::http::{Failure, Result};

const PRODUCER_GROUP: &str = "raftmq-console";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NewTopic {
    name: String,
    cluster: String,
    queues: i32,
    message_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Update {
    /// Empty removes it.
    reserve_time: Option<String>,
    trace: Option<bool>,
    /// In minutes; -1 for never.
    lite_expiration: Option<i32>,
    name: String,
    read_queue_nums: i32,
    write_queue_nums: i32,
    perm: i32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NewMessage {
    topic: String,
    body: String,
    tag: Option<String>,
    keys: Option<String>,
    delay_seconds: Option<u32>,
    #[serde(default)]
    properties: BTreeMap<String, String>,
}

pub(super) fn about(code: i32, topic: &str) -> RemotingCommand {
    RemotingCommand::request(code).with_field("topic", topic)
}

async fn configs(brokers: &Brokers, topic: &str) -> Result<Responses<TopicConfig>> {
    let request = about(request::GET_TOPIC_CONFIG, topic);
    brokers.fetch_all(&request).await
}

pub(super) async fn show(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    let Responses {
        found,
        mut failures,
    } = configs(brokers, &name).await?;
    let (mut groups, mut queues, mut consumers) = (Vec::new(), Vec::new(), BTreeSet::new());
    let stats = about(request::GET_TOPIC_STATS_INFO, &name);
    let who = about(request::QUERY_TOPIC_CONSUME_BY_WHO, &name);
    let mut calls = Vec::new();
    for (group, _) in &found {
        let stats = brokers.fetch::<TopicStatsTable>(group, &stats);
        calls.push(join(stats, brokers.fetch::<GroupList>(group, &who)));
    }
    let responses = join_all(calls).await;
    for ((group, config), (stats, who)) in found.iter().zip(responses) {
        let stats = noted(&mut failures, &group.name, stats);
        let who = noted(&mut failures, &group.name, who);
        consumers.extend(who.unwrap_or_default().group_list);
        let put_tps = stats.as_ref().map(|it| it.topic_put_tps);
        groups.push(json!({"broker": group.name, "config": config, "putTps": put_tps}));
        for (queue, offsets) in stats.unwrap_or_default().offset_table {
            queues.push(json!({
                "broker": queue.broker_name,
                "queueId": queue.queue_id,
                "minOffset": offsets.min_offset.to_string(),
                "maxOffset": offsets.max_offset.to_string(),
                "messages": offsets.max_offset - offsets.min_offset,
                "lastTimestamp": Some(offsets.last_update_timestamp).filter(|at| *at > 0),
            }));
        }
    }
    // Lite groups have no offsets in the parent's queues, so the brokers named only those online.
    if let Some((group, _)) = found.iter().find(|it| lite::is_parent(&it.1)) {
        let bound = about(request::GET_PARENT_TOPIC_INFO, &name);
        let bound = brokers.fetch::<ParentTopicInfo>(group, &bound).await;
        consumers.extend(
            noted(&mut failures, &group.name, bound)
                .unwrap_or_default()
                .groups,
        );
    }
    Ok(json!({"brokers": groups, "queues": queues, "consumers": consumers, "failures": failures}))
}

/// Brokers do not know which producer uses which topic. So these are the senders of the newest
/// messages, matched by address with the connected producers.
pub(super) async fn producers(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    let newest = scan::newest(brokers, &name).await?;
    let request = RemotingCommand::request(request::GET_ALL_PRODUCER_INFO);
    let mut failures = newest.failures;
    let connected = brokers.fetch_all::<ProducerTableInfo>(&request).await;
    // Without a right on the cluster, the senders have only their addresses.
    let connected = Some(connected).filter(|it| !it.as_ref().is_err_and(Failure::is_denied));
    let connected = connected.and_then(|it| noted(&mut failures, "producers", it));
    let tables = connected.iter().flat_map(|it| &it.found);
    let mut by_address = BTreeMap::<&str, (&str, BTreeSet<&str>)>::new();
    for (group, clients) in tables.flat_map(|(_, table)| &table.data) {
        for client in clients.iter().filter(|_| group != "CLIENT_INNER_PRODUCER") {
            let entry = by_address.entry(client.remote_ip.trim_start_matches('/'));
            let (_, groups) = entry.or_insert_with(|| (&client.client_id, BTreeSet::new()));
            groups.insert(group);
        }
    }
    let mut senders = BTreeMap::<&str, (usize, i64)>::new();
    for message in &newest.messages {
        let (count, last) = senders.entry(&message.born_host).or_default();
        (*count, *last) = (*count + 1, message.store_timestamp.max(*last));
    }
    let rows = senders.into_iter().map(|(address, (count, last))| {
        let client = by_address.get(address);
        json!({
            "address": address,
            "clientId": client.map(|it| it.0),
            "groups": client.map(|it| &it.1),
            "messages": count,
            "lastTimestamp": last,
        })
    });
    Ok(json!({"producers": rows.collect::<Value>(), "failures": failures}))
}

pub(super) async fn create(brokers: &Brokers, topic: NewTopic) -> Result<Value> {
    let name = topic.name.trim();
    name::check_topic(name).map_err(|it| Failure::invalid(it.to_string()))?;
    // The command would overwrite an existing topic, and could hide its queues.
    require_new(configs(brokers, name).await, "topic", name)?;
    let kind = topic.message_type.filter(|it| !it.is_empty());
    if let Some(kind) = kind.as_ref().filter(|it| it.contains(',')) {
        return Err(Failure::invalid(format!("'{kind}' is not a message type")));
    }
    let line = Line::new("updateTopic")
        .with("clusterName", topic.cluster)
        .with("topic", name)
        .with("readQueueNums", topic.queues)
        .with("writeQueueNums", topic.queues)
        .with_some("attributes", kind.map(|it| format!("+message.type={it}")));
    mqadmin::run(brokers, vec![line]).await
}

/// Changes only the broker groups that have the topic, and keeps their other settings.
pub(super) async fn update(brokers: &Brokers, update: Update) -> Result<Value> {
    let configs = configs(brokers, &update.name).await?.complete()?;
    let groups: Vec<_> = configs.iter().map(|it| it.0.clone()).collect();
    let change = about(request::UPDATE_AND_CREATE_TOPIC, &update.name);
    mqadmin::check(brokers, &groups, change).await?;
    let retention = match update.reserve_time.as_deref().map(str::trim) {
        None => None,
        Some("") => Some(format!("-{RESERVE_TIME}")),
        Some(time) => {
            retention::parse(time).map_err(|it| {
                Failure::invalid(format!("retention '{time}' is not allowed: {it}"))
            })?;
            Some(format!("+{RESERVE_TIME}={time}"))
        }
    };
    let trace = update
        .trace
        .map(|it| format!("+{}={it}", raftmq_proto::trace::ATTRIBUTE));
    let expiration = update.lite_expiration;
    let attributes = retention
        .into_iter()
        .chain(trace)
        .chain(expiration.map(|it| format!("+{}={it}", lite::EXPIRATION)))
        .reduce(|a, b| a + "," + &b);
    let is_reshaped = configs.first().is_none_or(|(_, it)| {
        (it.read_queue_nums, it.write_queue_nums)
            != (update.read_queue_nums, update.write_queue_nums)
    });
    let mut lines = Vec::new();
    for (group, config) in configs {
        // The broker groups of a resized topic differ in their queues on purpose.
        let (read, write) = match !is_reshaped && config.attributes.contains_key("queue.layout") {
            true => (config.read_queue_nums, config.write_queue_nums),
            false => (update.read_queue_nums, update.write_queue_nums),
        };
        let has = |flag| (config.topic_sys_flag & flag != 0).then_some(true);
        let line = Line::new("updateTopic")
            .with_some("brokerAddr", group.addresses.first())
            .with("topic", &update.name)
            .with("readQueueNums", read)
            .with("writeQueueNums", write)
            .with("perm", update.perm)
            .with_some("attributes", attributes.as_ref())
            .with_some("order", config.order.then_some(true))
            .with_some("unit", has(TOPIC_SYS_FLAG_UNIT))
            .with_some("hasUnitSub", has(TOPIC_SYS_FLAG_UNIT_SUB));
        lines.push(line);
    }
    mqadmin::run(brokers, lines).await
}

/// Runs a command that needs `Delete` in each cluster that has the topic.
pub(super) async fn remove(brokers: &Brokers, command: &'static str, it: Named) -> Result<Value> {
    let Named { name } = it;
    let configs = configs(brokers, &name).await?.complete()?;
    let clusters: BTreeSet<String> = configs.into_iter().map(|it| it.0.cluster).collect();
    if clusters.len() > 1 {
        let mut groups = brokers.known();
        groups.retain(|it| clusters.contains(&it.cluster));
        let change = about(request::DELETE_TOPIC_IN_BROKER, &name);
        mqadmin::check(brokers, &groups, change).await?;
    }
    let line = |cluster| {
        let line = Line::new(command).with("clusterName", cluster);
        line.with("topic", &name)
    };
    let lines = clusters.into_iter().map(line).collect();
    mqadmin::run(brokers, lines).await
}

pub(super) async fn send(brokers: &Brokers, new: NewMessage) -> Result<Value> {
    // A send would create a misspelled topic.
    configs(brokers, &new.topic).await?;
    let mut message = Message::new(new.topic, new.body);
    message.properties = new.properties;
    let delay = new.delay_seconds.filter(|it| *it > 0);
    for (name, value) in [
        (properties::TAGS, new.tag),
        (properties::KEYS, new.keys),
        (properties::TIMER_DELAY_SEC, delay.map(|it| it.to_string())),
    ] {
        if let Some(value) = value.as_deref().map(str::trim).filter(|it| !it.is_empty()) {
            message = message.with_property(name, value);
        }
    }
    let instance = brokers.admin.instance().clone();
    let producer = Producer::within(instance, ProducerOptions::new(PRODUCER_GROUP))?;
    let sent = producer.send(message).await?;
    Ok(json!({
        "msgId": sent.msg_id,
        "offsetMsgId": sent.offset_msg_id,
        "broker": sent.message_queue.broker_name,
        "queueId": sent.message_queue.queue_id,
        "queueOffset": sent.queue_offset.to_string(),
    }))
}
