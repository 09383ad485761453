//! Single messages: by ID or key, their content and trace, and those that are pending.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use hyper::StatusCode;
use raftmq_admin::command::message_filter::plain_body;
use raftmq_admin::command::{traces_as_json, tracks};
use raftmq_client::{MessageExt, decode_records};
use raftmq_proto::body::{ConsumeStats, PendingMessages};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::QueryMessageRequestHeader;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, name};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::mqadmin::Line;
use super::record::{Summary, detail, records};
use super::topic::about;
use crate::brokers::{BrokerGroup, Brokers, Responses, noted};
use crate::http::{Failure, Result};

/// Per broker group. It is also the brokers' default limit.
const MATCHES_MAX: usize = 32;
const TRACKS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    topic: Option<String>,
    /// A key, a message ID or an offset message ID.
    key: String,
    from: Option<i64>,
    to: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Location {
    pub(super) broker: String,
    pub(super) position: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PendingQuery {
    kind: String,
    topic: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Sought {
    topic: String,
    key: String,
}

pub(super) async fn diagnosis(brokers: &Brokers, sought: Sought) -> Result<Value> {
    let line = Line::new("diagnose").with("topic", sought.topic);
    line.with("msgKey", sought.key).json(brokers).await
}

/// The record at a position, and the address of the member that had it.
pub(super) async fn view(
    brokers: &Brokers,
    group: &BrokerGroup,
    position: &str,
) -> Result<(String, Bytes)> {
    let Ok(offset @ 0..) = position.parse::<i64>() else {
        let text = format!("position '{position}' is not a non-negative integer");
        return Err(Failure::invalid(text));
    };
    let request = RemotingCommand::request(request::VIEW_MESSAGE_BY_ID);
    let request = request.with_field("offset", offset.to_string());
    match brokers.call_any(group, &request).await {
        Ok((address, response)) => Ok((address.to_owned(), response.body.into_bytes())),
        // The code of this response is that of any other error.
        Err(error) if error.text.contains("can not find message") => Err(Failure::not_found(
            format!("{} has no message at position {offset}", group.name),
        )),
        Err(error) => Err(error),
    }
}

pub(super) fn only_record(body: &[u8]) -> Result<RecordRef<'_>> {
    RecordRef::parse(body).map_err(Failure::upstream)
}

pub(super) async fn show(brokers: &Brokers, at: Location) -> Result<Value> {
    let group = brokers.group(&at.broker).await?;
    let (_, body) = view(brokers, &group, &at.position).await?;
    Ok(detail(&group.name, &only_record(&body)?))
}

pub(super) async fn search(brokers: &Brokers, search: Search) -> Result<Value> {
    let (key, topic) = (
        search.key.trim(),
        search.topic.as_deref().unwrap_or("").trim(),
    );
    let groups = brokers.groups().await?;
    // A message ID has the same form, but names no broker.
    if let Ok((host, position)) = id::parse_offset_message_id(key)
        && let Some(group) = groups
            .iter()
            .find(|it| it.addresses.contains(&host.to_string()))
    {
        let (_, body) = view(brokers, group, &position.to_string()).await?;
        let message = Summary::of(&group.name, &only_record(&body)?);
        return Ok(json!({"messages": [message], "truncated": false, "failures": []}));
    }
    if topic.is_empty() {
        let text = "a topic is required, except with the offset message ID of a running broker";
        return Err(Failure::invalid(text));
    }
    let times = (search.from.unwrap_or(0), search.to.unwrap_or(i64::MAX));
    let summary = |broker: &str, record: &RecordRef<'_>| Summary::of(broker, record);
    let Responses { found, failures } = by_key(brokers, topic, key, times, summary).await?;
    let truncated = found.iter().any(|it| it.1.len() >= MATCHES_MAX);
    let mut messages: Vec<Summary> = found.into_iter().flat_map(|it| it.1).collect();
    messages.sort_by_key(|it| std::cmp::Reverse((it.store_timestamp, it.position)));
    Ok(json!({"messages": messages, "truncated": truncated, "failures": failures}))
}

/// The newest messages whose key or message ID is `key`.
async fn by_key<T>(
    brokers: &Brokers,
    topic: &str,
    key: &str,
    (begin_timestamp, end_timestamp): (i64, i64),
    convert: impl Fn(&str, &RecordRef<'_>) -> T,
) -> Result<Responses<Vec<T>>> {
    let header = QueryMessageRequestHeader {
        topic: topic.to_owned(),
        key: key.to_owned(),
        max_num: MATCHES_MAX as i32,
        begin_timestamp,
        end_timestamp,
    };
    let request = RemotingCommand::request(request::QUERY_MESSAGE).with_header(&header);
    // The index holds hashes, so it may return other messages too.
    let has_key = |record: &&RecordRef<'_>| record.keys().any(|it| it == key);
    let (groups, mut outcomes) = (brokers.groups().await?, Vec::new());
    let calls = Vec::from_iter(groups.iter().map(|group| brokers.call(group, &request)));
    let responses = join_all(calls).await;
    for (group, response) in groups.into_iter().zip(responses) {
        let outcome = match response {
            Err(error) if error.status == StatusCode::NOT_FOUND => Ok(Vec::new()),
            outcome => outcome.and_then(|response| {
                let body = response.body.into_bytes();
                let records = records(&body)?;
                let found = records.iter().filter(has_key);
                Ok(found.map(|it| convert(&group.name, it)).collect())
            }),
        };
        outcomes.push((group, outcome));
    }
    Responses::of(outcomes)
}

pub(super) async fn trace(brokers: &Brokers, at: Location) -> Result<Value> {
    let group = brokers.group(&at.broker).await?;
    let (_, body) = view(brokers, &group, &at.position).await?;
    let message = decode_records(&group.name, &body)?.pop();
    let message = message.ok_or_else(|| Failure::upstream("the response has no message"))?;
    let mut failures = Vec::new();
    let consumers = timeout(TRACKS_WITHIN, consumers(brokers, &group, &message)).await;
    let consumers = consumers.unwrap_or_else(|late| Err(Failure::upstream(late)));
    let consumers = noted(&mut failures, "consumers", consumers);
    let entries = |broker: &str, record: &RecordRef<'_>| {
        // The client would decompress far more than the console's limit.
        let bytes = plain_body(record).map(|_| Bytes::copy_from_slice(record.as_bytes()));
        let stored = bytes.and_then(|it| decode_records(broker, &it).ok()?.pop());
        stored.map_or_else(Vec::new, |it| traces_as_json(&message.msg_id, &it))
    };
    let (topic, always) = (name::TRACE_TOPIC, (0, i64::MAX));
    let traces = by_key(brokers, topic, &message.msg_id, always, entries).await;
    let traces = noted(&mut failures, topic, traces).map(|all| {
        failures.extend(all.failures);
        let mut traces: Vec<Value> = all
            .found
            .into_iter()
            .flat_map(|it| it.1)
            .flatten()
            .collect();
        traces.sort_by_key(|it| it["timestamp"].as_i64());
        traces
    });
    Ok(json!({"consumers": consumers, "traces": traces, "failures": failures}))
}

async fn consumers(brokers: &Brokers, group: &BrokerGroup, message: &MessageExt) -> Result<Value> {
    let mut rows = Vec::new();
    for track in tracks::of(&brokers.admin, message).await? {
        // RocketMQ's track says nothing about a group that is offline, pulls or pops.
        let stats = about(request::GET_CONSUME_STATS, &message.topic);
        let stats = stats.with_field("consumerGroup", &track.group);
        let stats = brokers.fetch::<ConsumeStats>(group, &stats).await.ok();
        let mut queues = stats.iter().flat_map(|it| &it.offset_table);
        let queue = queues.find(|(queue, _)| queue.queue_id == message.queue_id);
        let is_past = queue.map(|(_, it)| it.consumer_offset > message.queue_offset);
        rows.push(json!({"group": track.group, "trackType": track.kind, "offsetPast": is_past}));
    }
    Ok(rows.into())
}

pub(super) async fn pending(brokers: &Brokers, query: PendingQuery) -> Result<Value> {
    let topic = query
        .topic
        .as_deref()
        .map(str::trim)
        .filter(|it| !it.is_empty());
    let request = about(
        request::RAFT_PENDING_MESSAGES,
        topic.unwrap_or(name::SCHEDULE_TOPIC),
    );
    let request = request.with_field("kind", &query.kind);
    let all: Responses<PendingMessages> = brokers.fetch_all(&request).await?;
    let mut messages = Vec::new();
    for (group, found) in &all.found {
        messages.extend(found.messages.iter().map(|it| (&group.name, it)));
    }
    messages.sort_by_key(|(_, it)| (it.due_timestamp, it.store_timestamp));
    let rows = messages.into_iter().map(|(broker, message)| {
        let mut row = json!(message);
        (row["broker"], row["position"]) = (json!(broker), json!(message.position.to_string()));
        row
    });
    Ok(json!({
        "messages": rows.collect::<Value>(),
        "truncated": all.found.iter().any(|it| it.1.truncated),
        "failures": all.failures,
    }))
}
