//! `consumerProgress`: how far a group is in each queue, or a line for every group.

use raftmq_client::Admin;
use raftmq_client::local_time::LocalTime;
use raftmq_proto::body::{
    ConsumeStats, ConsumeType, ConsumerConnection, MessageQueue, OffsetWrapper, PopLag,
};
use raftmq_proto::code::response;
use raftmq_proto::message::name;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::lite::progress::Progress;
use super::query_msg_by_key::ROUTE_CLUSTER;
use super::scaling::Losses;
use super::{Call, Command, clusters, one_line};
use crate::text::{front, version_name};

pub(crate) const COMMAND: Command = command! {
    "consumerProgress" as "ConsumerProgressSubCommand" => run,
    "Query consumer's progress, speed.",
    "g" "groupName" Optional "consumer group name",
    "t" "topicName" Optional "topic name",
    "s" "showClientIP" Optional "Show Client IP per Queue",
    use ROUTE_CLUSTER,
};

type Clients = BTreeMap<MessageQueue, String>;
/// By topic and broker group.
type Popped = BTreeMap<(String, String), PopLag>;

/// Without an absent broker group's queues, the lag would look smaller than it is.
async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let (admin, topic) = (call.admin, call.given.value("t"));
    let shown = show(call).await;
    let complete = match topic {
        Some(topic) => clusters::require_all_of_topic(admin, topic).await,
        None => clusters::require_all(admin, None).await,
    };
    clusters::explained(shown, complete)
}

async fn show(mut call: Call<'_>) -> anyhow::Result<()> {
    let Some(group) = call.given.value("g") else {
        return run_all(call).await;
    };
    let (cluster, topic) = (call.given.value("c"), call.given.value("t"));
    let stats = call.admin.consume_stats(cluster, group, topic).await;
    if may_be_lite(&stats)
        && let Ok(info) = call.admin.cluster_info().await
        && let Some(lite) = Progress::of(call.admin, &info, group).await?
    {
        let losses = Losses::of(call.admin, (group, topic), None).await;
        let text = lite.table(group) + &losses.text();
        return call.print(|| losses.add_to(lite.as_json()), &text);
    }
    let stats = stats?;
    let clients = if call.given.truth("s") {
        Some(client_addresses(call.admin, group).await)
    } else {
        None
    };
    let popped = call.admin.pop_lag(cluster, group, topic).await?;
    let losses = Losses::of(call.admin, (group, topic), Some(&stats)).await;
    let with_pop = || {
        let mut value = as_json(&stats, clients.as_ref());
        if !popped.is_empty() {
            value["pop"] = pop_json(&popped);
        }
        losses.add_to(value)
    };
    let mut text = table(&stats, clients.as_ref()) + &losses.text();
    if !popped.is_empty() {
        text += &format!("\n{}", pop_table(&popped));
    }
    call.print(with_pop, &text)
}

/// Whether a group has no offsets. Others are spared the requests that identify a lite group.
fn may_be_lite(stats: &raftmq_client::Result<ConsumeStats>) -> bool {
    match stats {
        Ok(it) => it.offset_table.values().all(|it| it.consumer_offset == 0),
        Err(error) => matches!(
            error.code(),
            Some(response::CONSUMER_NOT_ONLINE | response::TOPIC_NOT_EXIST)
        ),
    }
}

fn pop_json(popped: &Popped) -> Value {
    let rows = popped.iter().map(|((topic, broker_name), lag)| {
        json!({
            "topic": topic,
            "brokerName": broker_name,
            "ready": lag.ready,
            "open": lag.open,
            "oldestTimestamp": lag.oldest_timestamp,
        })
    });
    rows.collect()
}

/// The offsets overstate the lag of a group that pops: one open message holds its queue's offset.
fn pop_table(popped: &Popped) -> String {
    let row = |topic: &str, broker_name: &str, ready: &str, open: &str, oldest: &str| {
        let (topic, broker_name) = (front(topic, 64), front(broker_name, 32));
        format!("{topic:<64}  {broker_name:<32}  {ready:<20}  {open:<20}  {oldest}\n")
    };
    let mut text = row("#Topic", "#Broker Name", "#Ready", "#Open", "#Oldest");
    for ((topic, broker_name), lag) in popped {
        let (ready, open) = (lag.ready.to_string(), lag.open.to_string());
        let oldest = time_text(lag.oldest_timestamp);
        text.push_str(&row(topic, broker_name, &ready, &open, &oldest));
    }
    text
}

fn time_text(timestamp: i64) -> String {
    if timestamp == 0 {
        return "N/A".to_owned();
    }
    LocalTime::from_epoch_ms(timestamp).to_seconds_text()
}

/// Which client reads which queue, as far as the clients tell.
async fn client_addresses(admin: &Admin, group: &str) -> Clients {
    let mut clients = Clients::new();
    let Ok(connection) = admin.consumer_connection(group).await else {
        return clients;
    };
    let members = connection.connection_set.iter();
    let queries = members.map(|it| admin.consumer_running_info(group, &it.client_id));
    let infos = super::concurrently(queries.collect()).await;
    for (member, info) in connection.connection_set.iter().zip(infos) {
        let Ok(info) = info else {
            continue;
        };
        let address = member.client_id.split('@').next().unwrap_or_default();
        clients.extend(
            info.mq_table
                .into_keys()
                .map(|queue| (queue, address.to_owned())),
        );
    }
    clients
}

/// In RocketMQ's order: topic, broker, queue.
fn sorted(stats: &ConsumeStats) -> Vec<(&MessageQueue, &OffsetWrapper)> {
    let mut rows: Vec<_> = stats.offset_table.iter().collect();
    rows.sort_by_key(|(queue, _)| (&queue.topic, &queue.broker_name, queue.queue_id));
    rows
}

pub(super) fn diff(offsets: &OffsetWrapper) -> i64 {
    offsets
        .broker_offset
        .saturating_sub(offsets.consumer_offset)
}

fn in_flight(offsets: &OffsetWrapper) -> i64 {
    offsets.pull_offset.saturating_sub(offsets.consumer_offset)
}

fn total(stats: &ConsumeStats, of: fn(&OffsetWrapper) -> i64) -> i64 {
    let counts = stats.offset_table.values().map(of);
    counts.fold(0, i64::saturating_add)
}

fn as_json(stats: &ConsumeStats, clients: Option<&Clients>) -> Value {
    let queues = sorted(stats).into_iter().map(|(queue, offsets)| {
        json!({
            "topic": queue.topic,
            "brokerName": queue.broker_name,
            "queueId": queue.queue_id,
            "brokerOffset": offsets.broker_offset,
            "consumerOffset": offsets.consumer_offset,
            "clientIP": clients.and_then(|clients| clients.get(queue)),
            "diff": diff(offsets),
            "inflight": in_flight(offsets),
            "lastTimestamp": offsets.last_timestamp,
        })
    });
    json!({
        "queues": queues.collect::<Vec<_>>(),
        "consumeTps": stats.consume_tps,
        "diffTotal": total(stats, diff),
        "inflightTotal": total(stats, in_flight),
    })
}

fn table(stats: &ConsumeStats, clients: Option<&Clients>) -> String {
    let client_column = |text: &str| match clients {
        Some(_) => format!("{text:<20} "),
        None => String::new(),
    };
    let mut text = format!(
        "{:<64}  {:<32}  {:<4}  {:<20}  {:<20}  {}{:<20} {:<20}{}\n",
        "#Topic",
        "#Broker Name",
        "#QID",
        "#Broker Offset",
        "#Consumer Offset",
        client_column("#Client IP"),
        "#Diff",
        "#Inflight",
        "#LastTime"
    );
    let (diff_total, in_flight_total) = (total(stats, diff), total(stats, in_flight));
    for (queue, offsets) in sorted(stats) {
        let last_time = time_text(offsets.last_timestamp);
        let client = clients
            .and_then(|clients| clients.get(queue))
            .map_or("N/A", String::as_str);
        text.push_str(&format!(
            "{:<64}  {:<32}  {:<4}  {:<20}  {:<20}  {}{:<20} {:<20} {}\n",
            front(&queue.topic, 64),
            front(&queue.broker_name, 32),
            queue.queue_id,
            offsets.broker_offset,
            offsets.consumer_offset,
            client_column(client),
            diff(offsets),
            in_flight(offsets),
            last_time
        ));
    }
    text.push_str(&format!(
        "\nConsume TPS: {:.2}\nConsume Diff Total: {diff_total}\nConsume Inflight Total: \
         {in_flight_total}\n",
        stats.consume_tps
    ));
    text
}

/// A consumer group with its offsets and its connected members.
struct Group {
    name: String,
    stats: Option<ConsumeStats>,
    lite: Option<Progress>,
    /// Why its offsets could not be read: it may be behind by any number of messages.
    failure: Option<String>,
    connection: Option<ConsumerConnection>,
}

impl Group {
    fn count(&self) -> usize {
        self.connection
            .as_ref()
            .map_or(0, |connection| connection.connection_set.len())
    }

    fn version(&self) -> String {
        let members = self.connection.iter().flat_map(|it| &it.connection_set);
        match members.map(|member| member.version).min() {
            Some(lowest) => version_name(lowest),
            None => "OFFLINE".to_owned(),
        }
    }

    fn consume_type(&self) -> &'static str {
        match &self.connection {
            Some(connection) if connection.consume_type == ConsumeType::ConsumeActively => "PULL",
            Some(_) => "PUSH",
            None => "",
        }
    }

    fn model(&self) -> &'static str {
        match &self.connection {
            Some(connection) if connection.consume_type == ConsumeType::ConsumePassively => {
                connection.message_model.name()
            }
            _ => "",
        }
    }

    fn tps(&self) -> i64 {
        let lite = self.lite.as_ref().and_then(|it| it.tps);
        let ordinary = self.stats.as_ref().map(|it| it.consume_tps);
        lite.or(ordinary).map_or(0, |tps| tps as i64)
    }

    fn diff_total(&self) -> i64 {
        match &self.lite {
            Some(lite) => lite.total(),
            None => self.stats.as_ref().map_or(0, |stats| total(stats, diff)),
        }
    }
}

async fn run_all(mut call: Call<'_>) -> anyhow::Result<()> {
    let topics = call.admin.topic_list().await?.topic_list;
    let info = &call.admin.cluster_info().await.unwrap_or_default();
    let (admin, mut queries) = (call.admin, Vec::new());
    for topic in &topics {
        let Some(group) = name::group_of(topic).filter(|_| name::is_retry_topic(topic)) else {
            continue;
        };
        queries.push(async move {
            let (stats, connection) = tokio::join!(
                admin.consume_stats(None, group, None),
                admin.consumer_connection(group)
            );
            let lite = match may_be_lite(&stats) {
                true => Progress::of(admin, info, group).await,
                false => Ok(None),
            };
            let (stats, failure) = match stats {
                Ok(stats) => (Some(stats), None),
                // It has neither offsets nor members.
                Err(error) if error.code() == Some(response::CONSUMER_NOT_ONLINE) => (None, None),
                Err(error) => (None, Some(one_line(&error.into()))),
            };
            Group {
                name: group.to_owned(),
                stats,
                failure: failure.or_else(|| lite.as_ref().err().map(one_line)),
                lite: lite.ok().flatten(),
                connection: connection.ok(),
            }
        });
    }
    let groups = super::concurrently(queries).await;
    let as_json = || {
        let rows = groups.iter().map(|group| {
            json!({
                "group": group.name,
                "count": group.count(),
                "version": group.version(),
                "type": group.consume_type(),
                "model": group.model(),
                "tps": group.failure.is_none().then(|| group.tps()),
                "diffTotal": group.failure.is_none().then(|| group.diff_total()),
            })
        });
        rows.collect()
    };
    let head = format!(
        "{:<64}  {:<6}  {:<24} {:<5}  {:<14}  {:<7}  #Diff Total",
        "#Group", "#Count", "#Version", "#Type", "#Model", "#TPS"
    );
    call.print_lines(
        as_json,
        [head].into_iter().chain(groups.iter().map(group_row)),
    )?;
    all_known(&groups)
}

/// Fails if it is not known how far a group is. Its row shows 0, as in RocketMQ, and must not be taken for a group that is done.
fn all_known(groups: &[Group]) -> anyhow::Result<()> {
    let failures = groups
        .iter()
        .filter_map(|group| Some((&group.name, group.failure.as_ref()?)));
    let failures: Vec<_> = failures.collect();
    if let [(name, failure), others @ ..] = failures.as_slice() {
        let more = match others.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        anyhow::bail!("the progress of consumer group {name}{more} is unknown: {failure}");
    }
    Ok(())
}

fn group_row(group: &Group) -> String {
    format!(
        "{:<64}  {:<6}  {:<24} {:<5}  {:<14}  {:<7}  {}",
        front(&group.name, 64),
        group.count(),
        group.version(),
        group.consume_type(),
        group.model(),
        group.tps(),
        group.diff_total()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_proto::body::Connection;

    fn stats() -> ConsumeStats {
        let mut stats = ConsumeStats {
            consume_tps: 1.5,
            ..ConsumeStats::default()
        };
        for (topic, broker, last_timestamp) in [("U", "a", 0), ("T", "b", 0)] {
            let offsets = OffsetWrapper {
                broker_offset: 10,
                consumer_offset: 4,
                pull_offset: 6,
                last_timestamp,
            };
            stats
                .offset_table
                .insert(MessageQueue::new(topic, broker, 0), offsets);
        }
        stats
    }

    #[test]
    fn rows_are_sorted_by_topic_and_summed_up() {
        let table = table(&stats(), None);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(
            lines[1],
            format!(
                "{:<64}  {:<32}  {:<4}  {:<20}  {:<20}  {:<20} {:<20} N/A",
                "T", "b", 0, 10, 4, 6, 2
            )
        );
        assert!(lines[2].starts_with("U "));
        assert_eq!(
            &lines[3..],
            [
                "",
                "Consume TPS: 1.50",
                "Consume Diff Total: 12",
                "Consume Inflight Total: 4"
            ]
        );
    }

    #[test]
    fn clients_have_a_column_on_demand() {
        let clients = Clients::from([(MessageQueue::new("T", "b", 0), "10.0.0.1".to_owned())]);
        let table = table(&stats(), Some(&clients));
        let lines: Vec<&str> = table.lines().collect();
        assert!(lines[0].contains("#Client IP           #Diff"));
        assert!(
            lines[1].contains("4                     10.0.0.1             6 "),
            "{}",
            lines[1]
        );
        assert!(lines[2].contains("4                     N/A                  6 "));
    }

    #[test]
    fn a_group_without_members_is_offline() {
        let mut group = Group {
            name: "g".to_owned(),
            stats: Some(stats()),
            lite: None,
            failure: None,
            connection: None,
        };
        assert_eq!(
            group_row(&group).split_whitespace().collect::<Vec<_>>(),
            ["g", "0", "OFFLINE", "1", "12"]
        );
        group.connection = Some(ConsumerConnection {
            connection_set: vec![Connection {
                version: 479,
                ..Connection::default()
            }],
            ..ConsumerConnection::default()
        });
        assert_eq!(
            group_row(&group).split_whitespace().collect::<Vec<_>>(),
            ["g", "1", "V5_3_3", "PUSH", "CLUSTERING", "1", "12"]
        );
    }
}
