//! Reads a topic, newest messages first, without moving any offset.
//!
//! Invariant: a cursor has an offset for each queue, so consecutive pages neither repeat nor skip a
//! message, whatever the store times are.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftmq_admin::command::message_filter::Filter;
use raftmq_proto::body::{TopicConfig, TopicStatsTable, to_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PullMessageRequestHeader;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, pull_sys_flag};
use serde::Deserialize;
use serde_json::{Value, json};

use super::record::{Summary, records};
use super::topic::about;
use crate::brokers::{BrokerGroup, Brokers, Responses};
use crate::http::{Failure, Result};

const PAGE_MESSAGES: usize = 50;
/// A filtered page ends after this time, even if it is empty. Its cursor continues the search.
const SEARCH_FOR: Duration = Duration::from_secs(3);
const QUEUES_MAX: usize = 2048;
const PULL_MESSAGES: u64 = 32;
const REQUESTS_IN_FLIGHT: usize = 8;
/// The consumer group of RocketMQ's tools.
const GROUP: &str = "TOOLS_CONSUMER";

/// By broker group, an offset for each queue ID.
type Cursor = BTreeMap<String, Vec<u64>>;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    topic: String,
    /// Store times in milliseconds, both inclusive.
    from: Option<i64>,
    to: Option<i64>,
    /// The `older` or `newer` of an earlier page.
    before: Option<String>,
    after: Option<String>,
    #[serde(default)]
    tag: String,
    #[serde(default)]
    body: String,
    #[serde(default)]
    key: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Place {
    topic: String,
    queue: u16,
    offset: u64,
}

/// The part of a queue that is still to be read.
pub(super) struct Queue {
    pub(super) group: BrokerGroup,
    pub(super) id: i32,
    pub(super) min_offset: u64,
    pub(super) unread: Range<u64>,
    /// The messages just above `unread`, oldest first, and whether each passes the filter.
    buffer: Vec<(Summary, bool)>,
}

pub(super) struct Page {
    pub(super) messages: Vec<Summary>,
    pub(super) failures: Vec<Value>,
    /// Messages of the range that are older than the page.
    remaining: u64,
    older: Cursor,
    newer: Cursor,
}

pub(super) async fn page(brokers: &Brokers, query: PageQuery) -> Result<Value> {
    let mut page = read_page(brokers, &query).await?;
    if name::is_dlq_topic(query.topic.trim()) {
        mark_resent(brokers, query.topic.trim(), &mut page.messages).await;
    }
    Ok(json!({
        "messages": page.messages,
        "remaining": page.remaining,
        "older": json!(page.older).to_string(),
        "newer": json!(page.newer).to_string(),
        "failures": page.failures,
    }))
}

/// The mark stays unknown for a broker group that fails, or is of an earlier version.
async fn mark_resent(brokers: &Brokers, topic: &str, messages: &mut [Summary]) {
    for group in brokers.known() {
        let own = Vec::from_iter(messages.iter_mut().filter(|it| it.broker == group.name));
        let request = about(request::RAFT_RESENT, topic)
            .with_body(to_json(&Vec::from_iter(own.iter().map(|it| it.position))));
        if !own.is_empty()
            && let Ok(marked) = brokers.fetch::<Vec<u64>>(&group, &request).await
        {
            own.into_iter()
                .for_each(|it| it.resent = Some(marked.contains(&it.position)));
        }
    }
}

/// The message at an offset of a queue, in each broker group that has one.
pub(super) async fn at(brokers: &Brokers, place: Place) -> Result<Value> {
    let (topic, mut messages) = (place.topic.trim(), Vec::new());
    let Responses { found, failures } = queues(brokers, topic, None, None).await?;
    for queue in Vec::from_iter(found.into_iter().flat_map(|it| it.1)) {
        if queue.id == i32::from(place.queue) && queue.unread.contains(&place.offset) {
            let push = |record: &RecordRef<'_>| {
                messages.push(Summary::of(&queue.group.name, record));
                Ok(())
            };
            queue
                .read(brokers, topic, place.offset..place.offset + 1, push)
                .await?;
        }
    }
    Ok(json!({"messages": messages, "failures": failures}))
}

pub(super) async fn newest(brokers: &Brokers, topic: &str) -> Result<Page> {
    let query = PageQuery {
        topic: topic.to_owned(),
        ..PageQuery::default()
    };
    read_page(brokers, &query).await
}

async fn read_page(brokers: &Brokers, query: &PageQuery) -> Result<Page> {
    let topic = query.topic.trim();
    // A group that does not respond keeps its part of a cursor.
    let (mut older, mut newer) = (cursor(&query.before)?, cursor(&query.after)?);
    let Responses { found, failures } = queues(brokers, topic, query.from, query.to).await?;
    let mut queues: Vec<Queue> = found.into_iter().flat_map(|it| it.1).collect();
    for queue in &mut queues {
        let Range { start, end } = queue.unread;
        let end = offset_in(&older, queue).map_or(end, |it| it.clamp(start, end));
        let start = offset_in(&newer, queue).map_or(start, |it| it.clamp(start, end));
        queue.unread = start..end;
        set_offset(&mut newer, queue, end);
    }
    let filled = queues.iter().filter(|it| !it.unread.is_empty()).count();
    let filter = Filter {
        tag: &query.tag,
        body: &query.body,
        key: &query.key,
        ..Filter::default()
    };
    let chunk = match filter.is_blank() {
        true => (2 * PAGE_MESSAGES / filled.max(1)).clamp(2, PAGE_MESSAGES) as u64,
        false => PULL_MESSAGES,
    };
    let (mut messages, began) = (Vec::new(), Instant::now());
    while messages.len() < PAGE_MESSAGES && (filter.is_blank() || began.elapsed() < SEARCH_FOR) {
        let mut fills = Vec::new();
        for queue in queues.iter_mut().filter(|it| it.buffer.is_empty()) {
            fills.extend(
                (!queue.unread.is_empty()).then(|| queue.fill(brokers, topic, chunk, filter)),
            );
        }
        in_parallel(fills).await?;
        let age = |it: &Queue| {
            it.buffer
                .last()
                .map(|(it, _)| (it.store_timestamp, it.position))
        };
        let newest = queues.iter_mut().max_by_key(|it| age(it));
        let Some((message, matches)) = newest.and_then(|it| it.buffer.pop()) else {
            break;
        };
        messages.extend(matches.then_some(message));
    }
    let mut remaining = 0;
    for queue in &queues {
        let end = queue.unread.end + queue.buffer.len() as u64;
        remaining += end - queue.unread.start;
        set_offset(&mut older, queue, end);
    }
    Ok(Page {
        messages,
        failures,
        remaining,
        older,
        newer,
    })
}

/// The readable queues of a topic, each limited to the messages stored from `from` to `to`.
pub(super) async fn queues(
    brokers: &Brokers,
    topic: &str,
    from: Option<i64>,
    to: Option<i64>,
) -> Result<Responses<Vec<Queue>>> {
    if from.zip(to).is_some_and(|(from, to)| from > to) {
        return Err(Failure::invalid("the time range ends before it starts"));
    }
    let groups = brokers.groups().await?;
    let calls = groups
        .iter()
        .map(|it| queues_of(brokers, it, topic, from, to));
    let outcomes = futures::future::join_all(calls).await;
    let all = Responses::of(groups.into_iter().zip(outcomes))?;
    match all.found.iter().map(|it| it.1.len()).sum() {
        ..=QUEUES_MAX => Ok(all),
        count => Err(Failure::invalid(format!(
            "the topic has {count} queues, and the console reads at most {QUEUES_MAX}"
        ))),
    }
}

async fn queues_of(
    brokers: &Brokers,
    group: &BrokerGroup,
    topic: &str,
    from: Option<i64>,
    to: Option<i64>,
) -> Result<Vec<Queue>> {
    let config = about(request::GET_TOPIC_CONFIG, topic);
    let config: TopicConfig = brokers.fetch(group, &config).await?;
    let stats = about(request::GET_TOPIC_STATS_INFO, topic);
    let stats: TopicStatsTable = brokers.fetch(group, &stats).await?;
    let mut queues = Vec::new();
    for (queue, offsets) in stats.offset_table {
        let [min, max] =
            [offsets.min_offset, offsets.max_offset].map(|it| it.max(0).cast_unsigned());
        queues.extend((queue.queue_id < config.read_queue_nums).then(|| Queue {
            group: group.clone(),
            id: queue.queue_id,
            min_offset: min,
            unread: min..max.max(min),
            buffer: Vec::new(),
        }));
    }
    let mut searches = Vec::new();
    for queue in queues.iter_mut().filter(|it| !it.unread.is_empty()) {
        searches.push(async move {
            if let Some(from) = from {
                queue.unread.start = queue.first_at(brokers, topic, from).await?;
            }
            if let Some(to) = to {
                queue.unread.end = queue.first_at(brokers, topic, to.saturating_add(1)).await?;
            }
            Ok(())
        });
    }
    in_parallel(searches).await?;
    Ok(queues)
}

impl Queue {
    /// The offset of the first unread message that was stored at or after a time.
    async fn first_at(&self, brokers: &Brokers, topic: &str, time_ms: i64) -> Result<u64> {
        let request = about(request::SEARCH_OFFSET_BY_TIMESTAMP, topic)
            .with_field("queueId", self.id.to_string())
            .with_field("timestamp", time_ms.to_string());
        let response = brokers.call(&self.group, &request).await?;
        let offset = response.ext_fields.get("offset");
        let offset: Option<u64> = offset.and_then(|it| it.parse().ok());
        let offset = offset.ok_or_else(|| Failure::upstream("the response has no offset"))?;
        Ok(offset.clamp(self.unread.start, self.unread.end))
    }

    /// Moves the newest `count` unread messages into the buffer.
    async fn fill(
        &mut self,
        brokers: &Brokers,
        topic: &str,
        count: u64,
        filter: Filter<'_>,
    ) -> Result<()> {
        let start = self.unread.end.saturating_sub(count).max(self.unread.start);
        let mut buffer = Vec::new();
        let push = |record: &RecordRef<'_>| {
            buffer.push((
                Summary::of(&self.group.name, record),
                filter.matches(record),
            ));
            Ok(())
        };
        self.read(brokers, topic, start..self.unread.end, push)
            .await?;
        (self.unread.end, self.buffer) = (start, buffer);
        Ok(())
    }

    /// Visits the messages with these offsets, oldest first.
    pub(super) async fn read(
        &self,
        brokers: &Brokers,
        topic: &str,
        mut offsets: Range<u64>,
        mut visit: impl FnMut(&RecordRef<'_>) -> Result<()>,
    ) -> Result<()> {
        while !offsets.is_empty() {
            let header = PullMessageRequestHeader {
                consumer_group: GROUP.to_owned(),
                topic: topic.to_owned(),
                queue_id: self.id,
                queue_offset: offsets.start.cast_signed(),
                max_msg_nums: (offsets.end - offsets.start).min(PULL_MESSAGES) as i32,
                sys_flag: pull_sys_flag::SUBSCRIPTION,
                subscription: Some("*".to_owned()),
                expression_type: Some("TAG".to_owned()),
                ..PullMessageRequestHeader::default()
            };
            let [read, pull] = [request::RAFT_READ_QUEUE, request::PULL_MESSAGE]
                .map(|code| RemotingCommand::request(code).with_header(&header));
            let response = match brokers.call(&self.group, &read).await {
                // An earlier version.
                Err(failure) if failure.text.contains("not supported") => {
                    brokers.call(&self.group, &pull).await?
                }
                outcome => outcome?,
            };
            let body = response.body.into_bytes();
            let start = offsets.start;
            for record in records(&body)? {
                if offsets.contains(&record.queue_offset()) {
                    offsets.start = record.queue_offset() + 1;
                    visit(&record)?;
                }
            }
            if offsets.start == start {
                let text = format!("queue {} has no message at offset {start}", self.id);
                return Err(Failure::upstream(text));
            }
        }
        Ok(())
    }
}

async fn in_parallel(calls: Vec<impl Future<Output = Result<()>>>) -> Result<()> {
    let calls = stream::iter(calls).buffer_unordered(REQUESTS_IN_FLIGHT);
    calls.try_collect().await
}

fn cursor(text: &Option<String>) -> Result<Cursor> {
    let parsed = serde_json::from_str(text.as_deref().unwrap_or("{}"));
    parsed.map_err(|it| {
        Failure::invalid(format!(
            "invalid cursor; use the one from the previous page: {it}"
        ))
    })
}

fn offset_in(cursor: &Cursor, queue: &Queue) -> Option<u64> {
    let offsets = cursor.get(&queue.group.name)?;
    offsets.get(usize::try_from(queue.id).ok()?).copied()
}

/// Queues come in the order of their IDs, which are dense.
fn set_offset(cursor: &mut Cursor, queue: &Queue, offset: u64) {
    let offsets = cursor.entry(queue.group.name.clone()).or_default();
    match usize::try_from(queue.id)
        .ok()
        .and_then(|id| offsets.get_mut(id))
    {
        Some(known) => *known = offset,
        None => offsets.push(offset),
    }
}
