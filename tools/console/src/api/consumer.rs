//! One consumer group: its queues and their owners, why it is stuck, and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use hyper::StatusCode;
use raftmq_proto::body::{
    Connection, ConsumeStats, ConsumerConnection, ConsumerRunningInfo, MessageQueue, OffsetWrapper,
    PopStats, QueryConsumeTimeSpanBody, SubscriptionGroupConfig, TopicStatsTable, to_json,
};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::topic::about;
use super::{Named, mqadmin};
use crate::brokers::{BrokerGroup, Brokers, Responses, noted};
use crate::http::{Failure, Result};

/// Clients that are asked for their queues, and how long each may take.
const CLIENTS_ASKED_MAX: usize = 256;
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ClientQuery {
    name: String,
    client_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Settings {
    name: String,
    consume_enable: Option<bool>,
    consume_broadcast_enable: Option<bool>,
    consume_message_orderly: Option<bool>,
    retry_max_times: Option<u16>,
}

struct QueueLag {
    offsets: OffsetWrapper,
    min_offset: i64,
    lag_ms: Option<i64>,
}

impl QueueLag {
    /// Messages that retention has deleted do not count.
    fn lag(&self) -> i64 {
        (self.offsets.broker_offset - self.offsets.consumer_offset.max(self.min_offset)).max(0)
    }
}

/// What the brokers and the clients report about a group.
#[derive(Default)]
struct Report {
    queues: BTreeMap<MessageQueue, QueueLag>,
    consume_tps: f64,
    pops: Vec<Value>,
    popped_topics: BTreeSet<String>,
    connection: Option<ConsumerConnection>,
    /// The processes that use each client ID, with a broker group to which they are connected.
    clients: BTreeMap<String, (Vec<Connection>, BrokerGroup)>,
    running: BTreeMap<String, ConsumerRunningInfo>,
    failures: Vec<Value>,
}

pub(super) fn config_request(group: &str) -> RemotingCommand {
    RemotingCommand::request(request::GET_SUBSCRIPTIONGROUP_CONFIG).with_field("group", group)
}

fn of_group(code: i32, group: &str) -> RemotingCommand {
    RemotingCommand::request(code).with_field("consumerGroup", group)
}

fn running_info_request(group: &str, client_id: &str, with_stack: bool) -> RemotingCommand {
    of_group(request::GET_CONSUMER_RUNNING_INFO, group)
        .with_field("clientId", client_id)
        .with_field("jstackEnable", with_stack.to_string())
}

pub(super) async fn show(brokers: &Brokers, Named { name }: Named) -> Result<Value> {
    let configs: Responses<SubscriptionGroupConfig> =
        brokers.fetch_all(&config_request(&name)).await?;
    let mut report = Report {
        failures: configs.failures,
        ..Report::default()
    };
    let mut parts = Vec::new();
    for (broker, _) in &configs.found {
        let name = name.as_str();
        parts.push(async move {
            let mut part = Report::default();
            let added = part.add_broker(brokers, broker, name).await;
            noted(&mut part.failures, &broker.name, added);
            part
        });
    }
    for part in join_all(parts).await {
        report.merge(part);
    }
    let diagnose = mqadmin::Line::new("diagnose").with("consumerGroup", &name);
    let (diagnosis, ()) = tokio::join!(diagnose.json(brokers), report.ask_clients(brokers, &name));
    let diagnosis = diagnosis.unwrap_or_else(|it| json!({"unchecked": [it.text]}));
    let findings = diagnosis["findings"].as_array().into_iter().flatten();
    let queues = report.queues.iter().map(|(queue, lag)| {
        json!({
            "topic": queue.topic,
            "broker": queue.broker_name,
            "queueId": queue.queue_id,
            "maxOffset": lag.offsets.broker_offset.to_string(),
            "consumerOffset": lag.offsets.consumer_offset.to_string(),
            "lag": lag.lag(),
            "lagMs": lag.lag_ms,
            "inFlight": lag.offsets.pull_offset - lag.offsets.consumer_offset,
            "popped": report.popped_topics.contains(&queue.topic),
            "owners": report.owners(queue),
        })
    });
    let clients = report.clients.values().flat_map(|it| &it.0).map(|client| {
        json!({
            "clientId": client.client_id,
            "address": client.client_addr,
            "language": client.language,
            "reports": report.running.contains_key(&client.client_id),
        })
    });
    let connection = report.connection.as_ref();
    let subscriptions = connection
        .iter()
        .flat_map(|it| it.subscription_table.values());
    let subscriptions = subscriptions.map(|it| json!({"topic": it.topic, "filter": it.sub_string}));
    Ok(json!({
        "config": configs.found.first().map(|it| &it.1),
        "messageModel": connection.map(|it| it.message_model),
        "consumeTps": report.consume_tps,
        "queues": queues.collect::<Value>(),
        "pops": report.pops,
        "clients": clients.collect::<Value>(),
        "subscriptions": subscriptions.collect::<Value>(),
        "findings": findings.map(with_kind).collect::<Value>(),
        "unchecked": diagnosis["unchecked"],
        "failures": report.failures,
    }))
}

impl Report {
    fn merge(&mut self, part: Report) {
        self.queues.extend(part.queues);
        self.consume_tps += part.consume_tps;
        self.pops.extend(part.pops);
        self.popped_topics.extend(part.popped_topics);
        self.connection = part.connection.or_else(|| self.connection.take());
        self.clients.extend(part.clients);
        self.failures.extend(part.failures);
    }

    async fn add_broker(&mut self, brokers: &Brokers, at: &BrokerGroup, name: &str) -> Result<()> {
        let stats = of_group(request::GET_CONSUME_STATS, name);
        let stats: ConsumeStats = brokers.fetch(at, &stats).await?;
        self.consume_tps += stats.consume_tps;
        let topics: BTreeSet<&str> = stats.offset_table.keys().map(|it| &*it.topic).collect();
        let (mut waits, mut bounds) = (BTreeMap::new(), BTreeMap::new());
        for topic in topics {
            let spans = about(request::QUERY_CONSUME_TIME_SPAN, topic).with_field("group", name);
            let spans: QueryConsumeTimeSpanBody = brokers.fetch(at, &spans).await?;
            let spans = spans.consume_time_span_set.into_iter();
            waits.extend(spans.map(|it| (it.message_queue, it.delay_time.max(0))));
            let stats = about(request::GET_TOPIC_STATS_INFO, topic);
            bounds.extend(
                brokers
                    .fetch::<TopicStatsTable>(at, &stats)
                    .await?
                    .offset_table,
            );
        }
        for (queue, offsets) in stats.offset_table {
            let lag = QueueLag {
                offsets,
                min_offset: bounds.get(&queue).map_or(0, |it| it.min_offset),
                lag_ms: waits.get(&queue).copied(),
            };
            self.queues.insert(queue, lag);
        }
        let connected = of_group(request::GET_CONSUMER_CONNECTION_LIST, name);
        match brokers.fetch::<ConsumerConnection>(at, &connected).await {
            Err(offline) if offline.status == StatusCode::NOT_FOUND => {}
            outcome => {
                for client in &self.connection.insert(outcome?).connection_set {
                    let same = self.clients.entry(client.client_id.clone());
                    same.or_insert_with(|| (Vec::new(), at.clone()))
                        .0
                        .push(client.clone());
                }
            }
        }
        let pops: PopStats = brokers
            .fetch(at, &of_group(request::RAFT_POP_STATS, name))
            .await?;
        for (topic, lag) in pops.topics {
            let (ready, unacked) = (lag.ready, lag.open);
            let row =
                json!({"topic": topic, "broker": at.name, "ready": ready, "unacked": unacked});
            self.pops.push(row);
            self.popped_topics.insert(topic);
        }
        Ok(())
    }

    /// Only the clients know who owns a queue. gRPC clients and some others do not say.
    async fn ask_clients(&mut self, brokers: &Brokers, name: &str) {
        let mut calls = Vec::new();
        for (id, (_, broker)) in self.clients.iter().take(CLIENTS_ASKED_MAX) {
            calls.push(async move {
                let request = running_info_request(name, id, false);
                let info = timeout(CLIENT_TIMEOUT, brokers.fetch(broker, &request)).await;
                Some((id.clone(), info.ok()?.ok()?))
            });
        }
        self.running = join_all(calls).await.into_iter().flatten().collect();
    }

    fn owners(&self, queue: &MessageQueue) -> Vec<&str> {
        let owns =
            |info: &ConsumerRunningInfo| info.mq_table.get(queue).is_some_and(|it| !it.droped);
        let owners = self.running.iter().filter(|(_, info)| owns(info));
        owners.map(|(id, _)| id.as_str()).collect()
    }
}

/// A finding of `diagnose`, with the `kind` and `details` that this route has always had.
fn with_kind(found: &Value) -> Value {
    let kind = match found["id"].as_str().unwrap_or_default() {
        "consumption_limited" => "disabled",
        "consumers_offline" => "noConsumers",
        "subscriptions_differ" => "subscriptionsDiffer",
        "queue_unread" => "unownedQueues",
        "queue_blocked" | "queue_locked" => "blocked",
        "consumers_slow" => "slow",
        other => other,
    };
    let mut more = found.clone();
    (more["kind"], more["details"]) = (json!(kind), json!([found["problem"]]));
    more
}

pub(super) async fn stack(brokers: &Brokers, query: ClientQuery) -> Result<Value> {
    let request = running_info_request(&query.name, &query.client_id, true);
    let all: Responses<ConsumerRunningInfo> = brokers.fetch_all(&request).await?;
    let stack = all.found.into_iter().find_map(|it| it.1.jstack);
    let stack =
        stack.ok_or_else(|| Failure::not_found("this client did not report a stack trace"))?;
    Ok(json!({"stack": stack}))
}

/// `mqadmin updateSubGroup` would reset the settings that it has no option for.
pub(super) async fn update(brokers: &Brokers, new: Settings) -> Result<Value> {
    let configs: Responses<SubscriptionGroupConfig> =
        brokers.fetch_all(&config_request(&new.name)).await?;
    let (mut groups, mut changed) = (Vec::new(), BTreeMap::new());
    for (broker, old) in configs.complete()? {
        let config = SubscriptionGroupConfig {
            consume_enable: new.consume_enable.unwrap_or(old.consume_enable),
            consume_broadcast_enable: (new.consume_broadcast_enable)
                .unwrap_or(old.consume_broadcast_enable),
            consume_message_orderly: (new.consume_message_orderly)
                .unwrap_or(old.consume_message_orderly),
            retry_max_times: new.retry_max_times.map_or(old.retry_max_times, i32::from),
            // Attributes are sent as changes.
            attributes: BTreeMap::new(),
            ..old
        };
        changed.extend(
            broker
                .addresses
                .first()
                .map(|leader| (leader.clone(), config)),
        );
        groups.push(broker);
    }
    let change = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP)
        .with_body(to_json(&SubscriptionGroupConfig::new(&new.name)));
    let mut rollout = mqadmin::check(brokers, &groups, change).await?;
    let what = format!("update of consumer group {}", new.name);
    let update = |leader| brokers.admin.update_group(leader, &changed[leader]);
    rollout.each(&what, changed.keys(), update).await;
    rollout.finish()?;
    Ok(json!({"commands": []}))
}
