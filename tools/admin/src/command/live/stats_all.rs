//! `statsAll`: messages in and out of each topic, and how many wait for each group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use raftmq_client::Admin;
use raftmq_proto::body::{BrokerStatsData, TopicRouteData};
use raftmq_proto::code::response;
use raftmq_proto::message::name;
use serde_json::{Value, json};

use super::{Call, Command};
use crate::command::lite::progress::lags_at;
use crate::text::front;

pub(super) const COMMAND: Command = command! {
    "statsAll" as "StatsAllSubCommand" => run,
    "Topic and Consumer tps stats.",
    "a" "activeTopic" Flag "print active topic only",
    "t" "topic" Optional "print select topic only",
};

/// Topics that are queried concurrently.
const CONCURRENCY: usize = 64;

/// Messages per second over the last minute, and in the last 24 hours.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Flow {
    tps: f64,
    day: i64,
}

/// A topic, with one of its groups if it has any.
#[derive(Debug)]
struct Row {
    topic: String,
    /// The consumer group, the messages that it got, and how many wait for it, if that is known.
    group: Option<(String, Flow, Option<i64>)>,
    stored: Flow,
}

impl Row {
    fn is_active(&self) -> bool {
        let taken = self.group.as_ref().map_or(0, |(_, taken, _)| taken.day);
        self.stored.day > 0 || taken > 0
    }

    fn line(&self) -> String {
        let topic = front(&self.topic, 64);
        let stored = self.stored;
        match &self.group {
            Some((group, taken, waiting)) => format!(
                "{topic:<64}  {:<64} {:>12} {:>11.2} {:>11.2} {:>14} {:>14}",
                front(group, 64),
                waiting.unwrap_or(0),
                stored.tps,
                taken.tps,
                stored.day,
                taken.day
            ),
            None => format!(
                "{topic:<64}  {:<64} {:>12} {:>11.2} {:>11} {:>14} {:>14}",
                "", 0, stored.tps, "", stored.day, "NO_CONSUMER"
            ),
        }
    }

    fn as_json(&self) -> Value {
        let group = self.group.as_ref();
        json!({
            "topic": self.topic,
            "consumerGroup": group.map(|(group, ..)| group),
            "accumulation": group.map_or(Some(0), |(_, _, waiting)| *waiting),
            "inTps": self.stored.tps,
            "outTps": group.map(|(_, taken, _)| taken.tps),
            "inMsg24Hour": self.stored.day,
            "outMsg24Hour": group.map(|(_, taken, _)| taken.day),
        })
    }
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let wanted = call.given.value("t").filter(|topic| !topic.is_empty());
    let mut topics = call.admin.topic_list().await?.topic_list;
    topics.retain(|topic| !name::is_retry_topic(topic) && !name::is_dlq_topic(topic));
    if let Some(wanted) = wanted {
        topics.retain(|topic| topic == wanted);
        anyhow::ensure!(
            !topics.is_empty(),
            "topic {wanted} has no route at any nameserver; 'mqadmin topicList' shows all topics"
        );
    }
    if !call.given.has("json") {
        writeln!(
            call.out,
            "{:<64}  {:<64} {:>12} {:>11} {:>11} {:>14} {:>14}",
            "#Topic",
            "#Consumer Group",
            "#Accumulation",
            "#InTPS",
            "#OutTPS",
            "#InMsg24Hour",
            "#OutMsg24Hour"
        )?;
    }
    let (mut told, mut unknown) = (Vec::new(), BTreeSet::new());
    let admin = call.admin;
    let lite = lite_lags(admin).shared();
    let queries = stream::iter(topics).map(|topic| {
        let lite = lite.clone();
        async move {
            let (rows, lite) = tokio::join!(rows(admin, &topic), lite);
            with_lite_groups(admin, rows?, &lite).await
        }
    });
    let mut results = queries.buffered(CONCURRENCY);
    while let Some(result) = results.next().await {
        // A topic that cannot be looked up, such as one without a leader, does not hide the others.
        let rows = match result {
            Ok(rows) => rows,
            Err(error) if wanted.is_some() => return Err(error),
            Err(_) => continue,
        };
        for row in rows {
            if let Some((group, _, None)) = &row.group {
                unknown.insert(group.clone());
            }
            if call.given.has("a") && !row.is_active() {
                continue;
            }
            match call.given.has("json") {
                true => told.push(row.as_json()),
                false => writeln!(call.out, "{}", row.line())?,
            }
        }
    }
    call.json(|| Value::from(told))?;
    // Their rows show 0, as in RocketMQ.
    let unknown: Vec<String> = unknown.into_iter().collect();
    anyhow::ensure!(
        unknown.is_empty(),
        "the lag of consumer group {} is unknown",
        unknown.join(", ")
    );
    Ok(())
}

/// By parent and lite group. The lags are unknown if a leader has not responded.
type LiteLags = BTreeMap<String, BTreeMap<String, Option<i64>>>;

async fn lite_lags(admin: &Admin) -> Arc<LiteLags> {
    let (info, mut requests) = (admin.cluster_info().await.unwrap_or_default(), Vec::new());
    for group in info.broker_addr_table.values() {
        requests.push(async { lags_at(admin, group.broker_addrs.get(&0)?).await.ok() });
    }
    let (responses, mut lags) = (join_all(requests).await, LiteLags::new());
    let zero = responses.iter().all(Option::is_some).then_some(0);
    for (parent, group, lag) in responses.into_iter().flatten().flatten() {
        let sum = lags.entry(parent).or_default().entry(group).or_insert(zero);
        *sum = sum.map(|it| it + lag);
    }
    lags.into()
}

/// Adds to the rows of a topic, of which there is at least one.
async fn with_lite_groups(
    admin: &Admin,
    mut rows: Vec<Row>,
    lite: &LiteLags,
) -> anyhow::Result<Vec<Row>> {
    let (topic, stored) = (rows[0].topic.clone(), rows[0].stored);
    if let Some(groups) = lite.get(&topic) {
        rows.retain(|row| {
            row.group
                .as_ref()
                .is_some_and(|it| !groups.contains_key(&it.0))
        });
        let route = admin.topic_route(&topic).await?;
        for (group, lag) in groups {
            let taken = flow(admin, &route, "GROUP_GET_NUMS", &format!("{topic}@{group}")).await;
            rows.push(Row {
                topic: topic.clone(),
                group: Some((group.clone(), taken, *lag)),
                stored,
            });
        }
    }
    Ok(rows)
}

async fn rows(admin: &Admin, topic: &str) -> anyhow::Result<Vec<Row>> {
    let route = admin.topic_route(topic).await?;
    let stored = flow(admin, &route, "TOPIC_PUT_NUMS", topic).await;
    let groups = admin.topic_consumers(topic).await?.group_list;
    let row = |group| Row {
        topic: topic.to_owned(),
        group,
        stored,
    };
    let mut rows = Vec::new();
    for group in groups {
        let taken = flow(admin, &route, "GROUP_GET_NUMS", &format!("{topic}@{group}")).await;
        let waiting = match admin.consume_stats(None, &group, Some(topic)).await {
            Ok(stats) => {
                let offsets = stats.offset_table.values();
                let waiting = offsets.map(|queue| queue.broker_offset - queue.consumer_offset);
                Some(waiting.sum::<i64>().max(0))
            }
            // It has neither offsets nor members.
            Err(error) if error.code() == Some(response::CONSUMER_NOT_ONLINE) => Some(0),
            Err(_) => None,
        };
        rows.push(row(Some((group, taken, waiting))));
    }
    if rows.is_empty() {
        rows.push(row(None));
    }
    Ok(rows)
}

/// A statistic, summed up over all broker groups that have the topic. A group without a leader adds nothing, as in RocketMQ.
async fn flow(admin: &Admin, route: &TopicRouteData, name: &str, key: &str) -> Flow {
    let (mut sum, mut requests) = (Flow::default(), Vec::new());
    for broker in &route.broker_datas {
        if let Some(leader) = broker.broker_addrs.get(&0) {
            requests.push(admin.counted(leader, name, key));
        }
    }
    for data in join_all(requests).await.into_iter().flatten() {
        sum.tps += data.stats_minute.tps;
        sum.day += of_day(&data);
    }
    sum
}

/// Messages in the last 24 hours. RocketMQ's brokers sum up a day only when it is over; before that, the sum of a shorter time is used.
pub(crate) fn of_day(data: &BrokerStatsData) -> i64 {
    let spans = [&data.stats_day, &data.stats_hour, &data.stats_minute];
    let sums = spans.map(|span| span.sum);
    sums.into_iter().find(|sum| *sum != 0).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_without_consumers_says_so() {
        let stored = Flow { tps: 1.5, day: 90 };
        let row = Row {
            topic: "T".to_owned(),
            group: None,
            stored,
        };
        assert!(row.is_active());
        let words: Vec<String> = row.line().split_whitespace().map(str::to_owned).collect();
        assert_eq!(words, ["T", "0", "1.50", "90", "NO_CONSUMER"]);
        let row = Row {
            group: Some(("g".to_owned(), Flow::default(), Some(7))),
            stored: Flow::default(),
            ..row
        };
        assert!(!row.is_active());
        let words: Vec<String> = row.line().split_whitespace().map(str::to_owned).collect();
        assert_eq!(words, ["T", "g", "7", "0.00", "0.00", "0", "0"]);
    }
}
