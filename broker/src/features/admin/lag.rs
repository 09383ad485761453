//! How far groups are behind, in messages (requests 208, 317) and in time (303), and which of them is furthest behind (308).

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::{
    ConsumeStats, ConsumeStatsList, MessageQueue, OffsetWrapper, QueryConsumeTimeSpanBody,
    QueryCorrectionOffsetBody, QueueTimeSpan, TopicConfig,
};
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    GetConsumeStatsInBrokerHeader, GetConsumeStatsRequestHeader, QueryConsumeTimeSpanRequestHeader,
    QueryCorrectionOffsetHeader,
};
use raftmq_scaling::unread;

use super::{Admin, wire};
use crate::base::request::{Outcome, PendingRequest, Refusal, header, json_response};
use crate::queues;

impl Admin {
    /// Answers `GET_CONSUME_STATS` (208) on the leader, which alone knows the saved offsets that are not applied yet.
    pub(crate) fn consume_stats(&self, pending: &PendingRequest) -> Outcome {
        let header: GetConsumeStatsRequestHeader = pending.header()?;
        let group = &header.consumer_group;
        if pending.request.ext_fields.get(unread::FIELD).is_some() {
            let topic = header.topic.as_deref().filter(|it| !it.is_empty());
            let unread = (self.holders)
                .unread(|it| it.group == *group && topic.is_none_or(|topic| it.topic == topic));
            return json_response(&unread::Report { unread });
        }
        let state = self.cx.state();
        let mut stats = ConsumeStats::default();
        for topic in self.topics_to_show(&header) {
            let Some(config) = state.topic(&topic) else {
                continue;
            };
            let of_topic = self.lag_in_topic(group, &config);
            stats.offset_table.extend(of_topic.offset_table);
            stats.consume_tps += of_topic.consume_tps;
        }
        json_response(&stats)
    }

    /// Answers `GET_BROKER_CONSUME_STATS` (317) on the leader, with all groups in all topics that they consume.
    pub(crate) async fn all_consume_stats(&self, request: &RemotingCommand) -> Outcome {
        let header: GetConsumeStatsInBrokerHeader = header(request)?;
        let state = self.cx.state();
        let mut body = ConsumeStatsList {
            broker_addr: Some(self.cx.addresses.leader().to_string()),
            ..ConsumeStatsList::default()
        };
        for group in state.groups() {
            let group = &group.group_name;
            let topics = self.consumed_topics(group).into_iter();
            let topics = topics.filter_map(|topic| state.topic(&topic));
            let topics = topics.filter(|topic| topic.order || !header.is_order);
            let of_topics: Vec<_> = topics
                .map(|topic| self.lag_in_topic(group, &topic))
                .collect();
            for lag in of_topics
                .iter()
                .flat_map(|topic| topic.offset_table.values())
            {
                body.total_diff += lag.broker_offset - lag.consumer_offset;
                body.total_inflight_diff += lag.pull_offset - lag.consumer_offset;
            }
            let of_group = BTreeMap::from([(group.clone(), of_topics)]);
            body.consume_stats_list.push(of_group);
            // A broker may have thousands of groups: other requests get their turn between two of them.
            tokio::task::yield_now().await;
        }
        json_response(&body)
    }

    fn lag_in_topic(&self, group: &str, topic: &TopicConfig) -> ConsumeStats {
        let name = &topic.topic_name;
        let lag = |queue_id| {
            let queue = MessageQueue::new(name, &self.cx.names.broker, queue_id);
            (queue, self.lag_of(group, name, queue_id))
        };
        ConsumeStats {
            consume_tps: self.cx.stats.group_get_tps(group, name),
            offset_table: (0..topic.read_queue_nums).map(lag).collect(),
        }
    }

    /// Answers `QUERY_CONSUME_TIME_SPAN` (303) on the leader.
    pub(crate) fn consume_time_span(&self, pending: &PendingRequest) -> Outcome {
        let header: QueryConsumeTimeSpanRequestHeader = pending.header()?;
        let (group, topic) = (&header.group, &header.topic);
        let state = self.cx.state();
        let config = state.topic(topic).ok_or_else(|| {
            let text = format!("topic[{topic}] not exist");
            Refusal::new(response::TOPIC_NOT_EXIST, text)
        })?;
        let span = |queue_id| {
            let stored = |offset: Option<u64>| {
                let stored =
                    offset.and_then(|at| queues::store_time_at(state, topic, queue_id, at));
                stored.unwrap_or(-1)
            };
            let bounds = queues::bounds(state, topic, queue_id);
            let known = self.offsets.known(group, topic, queue_id);
            let next = known.and_then(|next| u64::try_from(next).ok()).unwrap_or(0);
            let first = stored(Some(bounds.min));
            // Messages that were trimmed from the beginning of the queue do not wait for the group.
            let waits = (next < bounds.max).then(|| stored(Some(next.max(bounds.min))));
            let waits = waits.filter(|since| *since > 0);
            QueueTimeSpan {
                message_queue: MessageQueue::new(topic, &self.cx.names.broker, queue_id),
                min_time_stamp: first,
                max_time_stamp: stored(bounds.max.checked_sub(1)),
                consume_time_stamp: next.checked_sub(1).map_or(first, |last| stored(Some(last))),
                delay_time: waits.map_or(0, |since| self.cx.now_ms() - since),
            }
        };
        json_response(&QueryConsumeTimeSpanBody {
            consume_time_span_set: (0..config.write_queue_nums).map(span).collect(),
        })
    }

    /// Answers `QUERY_CORRECTION_OFFSET` (308) on the leader: for each queue the lowest offset of the groups that consume the topic,
    /// without those in `filterGroups`. If `compareGroup` is behind that offset, the answer is `i64::MAX`.
    pub(crate) fn correction_offsets(&self, pending: &PendingRequest) -> Outcome {
        let header: QueryCorrectionOffsetHeader = pending.header()?;
        let topic = &header.topic;
        let state = self.cx.state();
        let left_out = header.filter_groups.unwrap_or_default();
        let left_out: BTreeSet<&str> = left_out.split(',').collect();
        let mut lowest = BTreeMap::<i32, i64>::new();
        for group in state.groups_of_topic(topic) {
            if left_out.contains(&*group) {
                continue;
            }
            for (queue_id, offset) in self.offsets_in(&group, topic) {
                if offset >= wire(queues::bounds(state, topic, queue_id).min) {
                    let known = lowest.entry(queue_id).or_insert(offset);
                    *known = offset.min(*known);
                }
            }
        }
        for (queue_id, offset) in self.offsets_in(&header.compare_group, topic) {
            let known = lowest.entry(queue_id).or_insert(i64::MAX);
            if *known > offset {
                *known = i64::MAX;
            }
        }
        json_response(&QueryCorrectionOffsetBody {
            correction_offsets: lowest,
        })
    }

    /// A group's offsets in the queues of a topic, with the saved ones that are not applied yet.
    fn offsets_in(&self, group: &str, topic: &str) -> Vec<(i32, i64)> {
        let applied = self.cx.state().offsets_of_group(group);
        let of_topic = applied.into_iter().filter(|(of, ..)| **of == *topic);
        let known = |(_, queue_id, applied)| {
            let known = self.offsets.known(group, topic, queue_id);
            (queue_id, known.unwrap_or(applied))
        };
        of_topic.map(known).collect()
    }

    fn lag_of(&self, group: &str, topic: &str, queue_id: i32) -> OffsetWrapper {
        let state = self.cx.state();
        let consumer_offset = self.offsets.known(group, topic, queue_id).unwrap_or(0);
        let pulled = self.offsets.pulled(group, topic, queue_id).unwrap_or(0);
        let consumed_last = u64::try_from(consumer_offset - 1).ok();
        let stored =
            consumed_last.and_then(|last| queues::store_time_at(state, topic, queue_id, last));
        OffsetWrapper {
            broker_offset: wire(state.queue_bounds(topic, queue_id).max),
            consumer_offset,
            last_timestamp: stored.unwrap_or(0),
            pull_offset: pulled.max(consumer_offset),
        }
    }

    /// The topics that count for a group's lag.
    pub(super) fn consumed_topics(&self, group: &str) -> BTreeSet<String> {
        self.topics_to_show(&GetConsumeStatsRequestHeader {
            consumer_group: group.to_owned(),
            ..GetConsumeStatsRequestHeader::default()
        })
    }

    /// The topics that the request lists. If it lists none: the topic that it names, or else all in which the group has offsets, but
    /// while consumers of the group are connected only those that they subscribe to.
    fn topics_to_show(&self, header: &GetConsumeStatsRequestHeader) -> BTreeSet<String> {
        let listed = header.topic_list.as_deref().unwrap_or_default();
        let listed: BTreeSet<String> = listed
            .split(';')
            .filter(|topic| !topic.is_empty())
            .map(str::to_owned)
            .collect();
        if !listed.is_empty() {
            return listed;
        }
        let mut topics = match &header.topic {
            Some(topic) if !topic.trim().is_empty() => BTreeSet::from([topic.clone()]),
            _ => self.offsets.topics_of(&header.consumer_group),
        };
        let registry = self.clients.registry();
        topics.retain(|topic| !registry.has_dropped(&header.consumer_group, topic));
        topics
    }
}
