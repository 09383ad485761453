//! Units of a consume queue, for `queryCq` (request 321).

use raftmq_proto::body::{ConsumeQueueData, QueryConsumeQueueResponseBody};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::QueryConsumeQueueRequestHeader;

use super::{Admin, wire};
use crate::base::request::{Outcome, Refusal, header};
use crate::queues;

/// Maximum number of units in one answer: each takes some 100 bytes.
const UNITS_MAX: i32 = 10_000;

impl Admin {
    /// Answers `QUERY_CONSUME_QUEUE` (321).
    pub(crate) fn queue_units(&self, request: &RemotingCommand) -> Outcome {
        let header: QueryConsumeQueueRequestHeader = header(request)?;
        let topic = header.topic.unwrap_or_default();
        let queue_id = header.queue_id.unwrap_or_default();
        let state = self.cx.state();
        let is_queue = |topic: &raftmq_proto::body::TopicConfig| {
            (0..topic.read_queue_nums.max(topic.write_queue_nums)).contains(&queue_id)
        };
        let bounds = state.queue_bounds(&topic, queue_id);
        if bounds.max == 0 && !state.topic(&topic).is_some_and(|topic| is_queue(&topic)) {
            return Err(Refusal::error(format!("{queue_id}@{topic} is not exist!")));
        }
        let count = header.count.unwrap_or_default();
        let Some(max) = usize::try_from(count).ok().filter(|_| count <= UNITS_MAX) else {
            return Err(Refusal::invalid(format!(
                "count = {count} is not allowed: 0 to {UNITS_MAX}"
            )));
        };
        let from = u64::try_from(header.index.unwrap_or_default()).ok();
        let from = from.filter(|from| (bounds.min..bounds.max).contains(from));
        let units = match from {
            Some(from) => queues::units(state, &topic, queue_id, from, max),
            None => Ok(Vec::new()),
        }?;
        let mut body = QueryConsumeQueueResponseBody {
            max_queue_index: wire(bounds.max),
            min_queue_index: wire(bounds.min),
            ..QueryConsumeQueueResponseBody::default()
        };
        if let Some(group) = header.consumer_group.filter(|group| !group.is_empty()) {
            let registry = self.clients.registry();
            let known = registry.consumer_group(&group);
            let subscription = known.and_then(|group| group.subscription(&topic).cloned());
            body.filter_data = Some(match subscription {
                Some(_) => "null".to_owned(),
                None => format!("{group}@{topic} is not online!"),
            });
            body.subscription_data = subscription;
        }
        body.queue_data = units
            .iter()
            .map(|unit| ConsumeQueueData {
                physic_offset: wire(unit.physical_offset),
                physic_size: i32::try_from(unit.size).unwrap_or(i32::MAX),
                tags_code: unit.tags_code,
                ..ConsumeQueueData::default()
            })
            .collect();
        let mut answer = RemotingCommand::success();
        if from.is_none() {
            let index = header.index.unwrap_or_default();
            answer.remark = Some(format!("Index {index} of {queue_id}@{topic} is not exist!"));
        }
        Ok(answer.with_body(body.to_json()))
    }
}
