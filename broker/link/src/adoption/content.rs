//! Reads what a topic of RocketMQ really holds. The caller supplies the connection.
//!
//! RocketMQ's summaries are only hints. A topic's queue count omits the queues that it had earlier,
//! and RocketMQ 4 keeps the minimum offset of a queue whose messages have all expired.

use std::ops::Range;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use raftmq_proto::body::{TopicStatsTable, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::message::record::RecordRef;

use super::{Bounds, CLIENT_ID, pull_request};

/// Most queues of one topic that are looked at.
const QUEUES_MAX: usize = 65_536;
/// No request lists a topic's former queues. The search ends after so many unused IDs in a row.
const UNUSED_QUEUES: usize = 64;

/// A broker of RocketMQ.
pub trait Server: Sync {
    /// The response, whatever its code. That to a rejected request may lack its fields.
    fn exchange(&self, request: RemotingCommand) -> BoxFuture<'_, Result<RemotingCommand, String>>;
}

/// What a pull of one offset has found.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// The response's body, which is one record unless the log is corrupt.
    Record(Bytes),
    /// The broker has deleted the message.
    Expired,
    /// The response, which proves neither.
    Unknown(String),
}

/// A topic at one broker. Each method fails if the broker does not respond as expected.
#[derive(Clone, Copy)]
pub struct Topic<'a>(pub &'a dyn Server, pub &'a str);

/// A request about one queue.
pub fn about(code: i32, topic: &str, queue_id: impl ToString) -> RemotingCommand {
    let request = RemotingCommand::request(code).with_field("topic", topic);
    request.with_field("queueId", queue_id.to_string())
}

/// A send to the first queue of `BenchmarkTest`, which every broker has and no application reads.
pub fn marker(body: &str) -> RemotingCommand {
    let mut marker = about(request::SEND_MESSAGE, name::BENCHMARK_TOPIC, 0)
        .with_field("producerGroup", CLIENT_ID)
        .with_field("defaultTopic", name::AUTO_CREATE_TOPIC)
        .with_field("defaultTopicQueueNums", "1")
        .with_field("properties", "TAGS\u{1}cut\u{2}")
        .with_body(body.as_bytes().to_vec());
    for field in ["sysFlag", "flag", "bornTimestamp"] {
        marker.ext_fields.insert(field, "0");
    }
    marker
}

fn describe(response: &RemotingCommand) -> String {
    let remark = response.remark.as_deref().unwrap_or_default();
    format!("the response has code {}: {remark:.300}", response.code)
}

#[allow(clippy::missing_errors_doc, reason = "the type says it for all")]
impl Topic<'_> {
    /// The offset in the response to a request.
    pub async fn offset(self, request: RemotingCommand) -> Result<u64, String> {
        let response = self.0.exchange(request).await?;
        let offset = response.ext_fields.get("offset");
        let offset = offset.and_then(|it| it.parse::<i64>().ok());
        let offset = offset.ok_or_else(|| format!("topic {}: {}", self.1, describe(&response)))?;
        Ok(offset.max(0).cast_unsigned())
    }

    /// The offset after a queue's last message; 0 if the queue was never used.
    pub async fn end(self, id: impl ToString) -> Result<u64, String> {
        self.offset(about(request::GET_MAX_OFFSET, self.1, id))
            .await
    }

    /// The reported bounds of the queues, of which there are at least `count`.
    pub async fn bounds(self, count: usize) -> Result<Vec<Bounds>, String> {
        let Topic(server, topic) = self;
        if count > QUEUES_MAX {
            return Err(format!(
                "topic {topic} has {count} queues, the limit is {QUEUES_MAX}"
            ));
        }
        let request = about(request::GET_TOPIC_STATS_INFO, topic, 0);
        let response = server.exchange(request).await?;
        let stats: TopicStatsTable = match response.code {
            response::SUCCESS => from_json(&response.body.to_bytes()).map_err(|it| it.to_string()),
            response::TOPIC_NOT_EXIST => Ok(TopicStatsTable::default()),
            _ => Err(describe(&response)),
        }
        .map_err(|why| format!("topic {topic}: {why}"))?;
        let listed = (0..)
            .zip(stats.offset_table)
            .take_while(|(id, it)| it.0.queue_id == *id);
        let mut all = Vec::from_iter(listed.map(|(_, (_, it))| Bounds {
            min: it.min_offset.max(0).cast_unsigned(),
            max: it.max_offset.max(0).cast_unsigned(),
            last_ms: it.last_update_timestamp,
        }));
        // RocketMQ 4 lists only the write queues.
        for id in all.len()..count {
            let min = about(request::GET_MIN_OFFSET, topic, id);
            all.push(Bounds {
                min: self.offset(min).await?,
                max: self.end(id).await?,
                last_ms: 0,
            });
        }
        Ok(all)
    }

    /// The number of queues up to the last one that was ever used, and at least `count`.
    pub async fn used_queues(self, mut count: usize) -> Result<usize, String> {
        // These topics are many, and their messages are spread evenly over their queues.
        let is_even = name::group_of(self.1).is_some();
        while count < QUEUES_MAX {
            let ids = count..count + if is_even { 1 } else { UNUSED_QUEUES };
            let ends = try_join_all(ids.map(|id| self.end(id))).await?;
            match ends.iter().rposition(|end| *end > 0) {
                Some(last) => count += last + 1,
                None => break,
            }
        }
        Ok(count)
    }

    /// Pulls one message.
    pub async fn read(self, id: i32, offset: u64) -> Result<Found, String> {
        let pull = pull_request(self.1, id, offset, "*").with_field("maxMsgNums", "1");
        let response = self.0.exchange(pull).await?;
        let body = match response.code {
            response::SUCCESS => response.body.to_bytes(),
            response::PULL_RETRY_IMMEDIATELY | response::PULL_OFFSET_MOVED => {
                return Ok(Found::Expired);
            }
            _ => return Ok(Found::Unknown(describe(&response))),
        };
        let place = |it: RecordRef<'_>| (it.topic() == self.1, it.queue_id(), it.queue_offset());
        // In place of the expired message at position 0 of its log, RocketMQ sends the first bytes
        // of the log's oldest file.
        let size = body
            .first_chunk()
            .map(|it| u32::from_be_bytes(*it) as usize);
        let is_other = match RecordRef::parse(&body).map(place) {
            Ok((true, queue_id, found)) if queue_id == id => found > offset,
            Ok(_) => offset == 0,
            Err(_) => offset == 0 && size != Some(body.len()),
        };
        Ok(match is_other {
            true => Found::Expired,
            false => Found::Record(body),
        })
    }

    /// The first of the reported offsets whose message has not expired, or their end.
    pub async fn first_stored(self, id: i32, reported: Range<u64>) -> Result<u64, String> {
        let has_expired =
            |it| async move { self.read(id, it).await.map(|it| it == Found::Expired) };
        if reported.is_empty() || !has_expired(reported.start).await? {
            return Ok(reported.start);
        }
        let (mut low, mut high) = (reported.start + 1, reported.end);
        while low < high {
            let middle = low.midpoint(high);
            match has_expired(middle).await? {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        // After an offset reset, a single pull is redirected although its message exists.
        Ok(match has_expired(low - 1).await? {
            true => low,
            false => reported.start,
        })
    }
}
