//! The lists of topics and consumer groups: one request per broker group, whatever their length.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::{GroupSummaries, GroupSummary, TopicSummaries, TopicSummary};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::permissions::VISIBLE_FIELD;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::brokers::{Brokers, Responses};
use crate::http::{Failure, Result};

const PAGE_ROWS: usize = 50;

/// A column, and its value in a row.
type Column<T> = (&'static str, fn(&T) -> f64);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ListQuery {
    search: String,
    /// A column, which is sorted in descending order. Without one, rows are sorted by name.
    sort: Option<String>,
    /// Counts from 0.
    page: usize,
    /// Whether system, retry and dead-letter topics are listed.
    internal: bool,
}

impl ListQuery {
    /// The response with one page of `rows`.
    pub(super) fn page<T>(
        &self,
        rows: BTreeMap<String, T>,
        columns: &[Column<T>],
        to_json: impl Fn(T) -> Value,
        failures: &[Value],
    ) -> Result<Value> {
        let search = self.search.trim().to_lowercase();
        let rows = rows.into_iter();
        let rows = rows.filter(|(name, _)| name.to_lowercase().contains(&search));
        let mut rows: Vec<T> = rows.map(|(_, row)| row).collect();
        if let Some(sort) = self.sort.as_deref().filter(|it| *it != "name") {
            let Some((_, value)) = columns.iter().find(|(name, _)| *name == sort) else {
                let names: Vec<_> = columns.iter().map(|it| it.0).chain(["name"]).collect();
                let text = format!("sort is '{sort}'; allowed: {}", names.join(", "));
                return Err(Failure::invalid(text));
            };
            rows.sort_by(|a, b| value(b).partial_cmp(&value(a)).unwrap_or(Ordering::Equal));
        }
        let total = rows.len();
        let page = self.page.min(total.saturating_sub(1) / PAGE_ROWS);
        let rows = rows.into_iter().skip(page * PAGE_ROWS).take(PAGE_ROWS);
        Ok(json!({
            "rows": rows.map(to_json).collect::<Value>(),
            "total": total,
            "page": page,
            "pageSize": PAGE_ROWS,
            "failures": failures,
        }))
    }
}

pub(super) async fn topics(brokers: &Brokers, query: ListQuery) -> Result<Value> {
    let request =
        RemotingCommand::request(request::RAFT_TOPIC_SUMMARIES).with_field(VISIBLE_FIELD, "true");
    let all: Responses<TopicSummaries> = brokers.fetch_all(&request).await?;
    let mut rows = BTreeMap::<String, TopicSummary>::new();
    let topics = all.found.into_iter().flat_map(|(_, it)| it.topics);
    for topic in topics.filter(|it| query.internal || !it.internal) {
        if let Some(sum) = rows.get_mut(&topic.name) {
            sum.queues += topic.queues;
            sum.messages += topic.messages;
            sum.put_tps += topic.put_tps;
        } else {
            rows.insert(topic.name.clone(), topic);
        }
    }
    let columns: [Column<TopicSummary>; 3] = [
        ("queues", |it| it.queues.into()),
        ("messages", |it| it.messages as f64),
        ("putTps", |it| it.put_tps),
    ];
    query.page(rows, &columns, |row| json!(row), &all.failures)
}

pub(super) async fn consumers(
    brokers: &Brokers,
    query: ListQuery,
    only_with_dead_letters: bool,
) -> Result<Value> {
    type Row = (GroupSummary, BTreeSet<String>);
    let request =
        RemotingCommand::request(request::RAFT_GROUP_SUMMARIES).with_field(VISIBLE_FIELD, "true");
    let all: Responses<GroupSummaries> = brokers.fetch_all(&request).await?;
    let mut rows = BTreeMap::<String, Row>::new();
    for (_, mut found) in all.found {
        for group in found.groups {
            let (sum, clients) = rows.entry(group.name.clone()).or_default();
            clients.extend(found.consumers.remove(&group.name).unwrap_or_default());
            sum.name = group.name;
            sum.lag += group.lag;
            sum.lag_ms = sum.lag_ms.max(group.lag_ms);
            sum.consume_tps += group.consume_tps;
            sum.dead_letters += group.dead_letters;
            sum.parent_topic = group.parent_topic.or_else(|| sum.parent_topic.take());
        }
    }
    rows.retain(|_, (sum, _)| !only_with_dead_letters || sum.dead_letters > 0);
    let columns: [Column<Row>; 5] = [
        ("consumers", |it| it.1.len() as f64),
        ("lag", |it| it.0.lag as f64),
        ("lagMs", |it| it.0.lag_ms as f64),
        ("consumeTps", |it| it.0.consume_tps),
        ("deadLetters", |it| it.0.dead_letters as f64),
    ];
    let to_json = |(sum, clients): Row| {
        let mut row = json!(sum);
        row["consumers"] = json!(clients.len());
        // Finding a lite group's oldest message costs too much for a list.
        if sum.parent_topic.is_some() && sum.lag > 0 {
            row["lagMs"] = Value::Null;
        }
        row
    };
    query.page(rows, &columns, to_json, &all.failures)
}
