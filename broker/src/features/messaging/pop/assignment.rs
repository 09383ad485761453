//! Queues that the broker assigns to consumers, and whether they are pulled or popped.

use std::collections::BTreeSet;

use raftmq_proto::body::{
    MessageModel, MessageQueue, MessageQueueAssignment, MessageRequestMode,
    MessageRequestModeSerializeWrapper, QueryAssignmentRequestBody, QueryAssignmentResponseBody,
    SetMessageRequestModeRequestBody as Mode,
};
use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::name;
use raftmq_proto::table::{self, POP_MODES};

use super::Pops;
use crate::base::request::{Outcome, Refusal, json_body, json_response};
use crate::features::cluster::metadata_writer::Change;
use crate::features::cluster::spread::TopicPropagation;
use crate::features::messaging::offsets::rows_with_prefix;

/// Request modes that operators have set. All of them fit one frame.
const MODES_MAX: usize = 16_384;

pub(crate) fn mode_key(group: &str, topic: &str) -> Vec<u8> {
    raftmq_pop::rows::cursor_key(&raftmq_pop::rows::prefix(group, topic), 0)
}

impl Pops {
    pub(crate) fn modes(&self) -> Result<Vec<Mode>, Refusal> {
        let rows = rows_with_prefix(self.cx.state(), POP_MODES, &[], |_| true)?;
        let modes = rows
            .iter()
            .filter_map(|(_, json)| Mode::from_json(json).ok());
        Ok(modes.collect())
    }

    fn stored_mode(&self, group: &str, topic: &str) -> Result<Option<Mode>, Refusal> {
        let row = self.cx.state().row(POP_MODES, &mode_key(group, topic))?;
        Ok(row.and_then(|json| Mode::from_json(&json).ok()))
    }

    /// Whether a group's push consumers are told to pop a topic.
    pub(crate) fn is_popped(&self, group: &str, topic: &str) -> bool {
        let stored = self.stored_mode(group, topic).ok().flatten();
        stored.is_some_and(|it| it.mode == MessageRequestMode::Pop)
    }

    /// Handles `SET_MESSAGE_REQUEST_MODE` (401).
    pub(crate) async fn set_mode(&self, request: &RemotingCommand) -> Outcome {
        let mode: Mode = json_body(request, "request mode")?;
        let (group, topic) = (&mode.consumer_group, &mode.topic);
        self.check_level()?;
        if name::is_retry_topic(topic) {
            let text = "retry topic is not allowed to set mode";
            return Err(Refusal::forbidden(text));
        }
        self.cx.existing_topic(topic)?;
        self.subscriptions.group_for(group, topic).await?;
        if self.stored_mode(group, topic)?.is_none() && self.modes()?.len() >= MODES_MAX {
            let text = format!(
                "the limit of {MODES_MAX} request modes is reached; use defaultMessageRequestMode"
            );
            return Err(Refusal::forbidden(text));
        }
        let key = mode_key(group, topic);
        let writes = vec![Write::put(POP_MODES, key, mode.to_json())];
        let change = Change::Do(Op::Step(Step { records: 0, writes }));
        self.cx.metadata.apply(vec![change]).await?;
        Ok(RemotingCommand::success())
    }

    /// Handles `GET_ALL_MESSAGE_REQUEST_MODE` (402).
    pub(crate) fn all_modes(&self) -> Outcome {
        let mut all = MessageRequestModeSerializeWrapper::default();
        for mode in self.modes()? {
            let of_topic = all.message_request_mode_map.entry(mode.topic.clone());
            of_topic
                .or_default()
                .insert(mode.consumer_group.clone(), mode);
        }
        json_response(&all)
    }

    /// Handles `QUERY_ASSIGNMENT` (400).
    pub(crate) async fn assign(
        &self,
        request: &RemotingCommand,
        cluster: &TopicPropagation,
    ) -> Outcome {
        let asked: QueryAssignmentRequestBody = json_body(request, "assignment request")?;
        let (group, topic) = (&asked.consumer_group, &asked.topic);
        let (mut mode, mut shared) = {
            let config = self.cx.config.pull.get();
            (config.request_mode, config.pop_share)
        };
        if let Some(set) = self.stored_mode(group, topic)? {
            (mode, shared) = (set.mode, set.pop_share_queue_num);
        }
        let is_broadcast = asked.message_model == MessageModel::Broadcasting;
        let can_pop = self.cx.state().feature_level() >= table::FEATURE_LEVEL_POP;
        // Broadcasting consumers would share the messages that they pop.
        if name::is_retry_topic(topic) || is_broadcast || !can_pop {
            mode = MessageRequestMode::Pull;
        }
        let queues = match cluster.readable_queues(topic, self.cx.state()).await? {
            Some(queues) if is_broadcast => Some(queues.into_iter().collect()),
            Some(queues) => {
                let ids = self.subscriptions.clients.ids_of(group).await;
                let shared = (mode == MessageRequestMode::Pop).then_some(shared);
                let (client, strategy) = (&asked.client_id, &asked.strategy_name);
                allocate(&queues, &ids, client, strategy, shared)?
            }
            None => None,
        };
        let assigned = |message_queue| MessageQueueAssignment {
            message_queue,
            mode,
        };
        json_response(&QueryAssignmentResponseBody {
            message_queue_assignments: queues.map(|it| it.into_iter().map(assigned).collect()),
        })
    }
}

/// A consumer's part of the sorted queues, as RocketMQ's strategies divide them among the sorted
/// `ids`. `shared` is the mode's `popShareQueueNum` if the queues are popped.
fn allocate(
    queues: &[MessageQueue],
    ids: &[String],
    client: &str,
    strategy: &str,
    shared: Option<i32>,
) -> Result<Option<BTreeSet<MessageQueue>>, Refusal> {
    let (count, clients) = (queues.len(), ids.len());
    let shared = shared.map(|it| usize::try_from(it).unwrap_or(0));
    if shared.is_some_and(|it| it == 0 || it + 1 >= clients) {
        let all = |it: &MessageQueue| MessageQueue::new(&it.topic, &it.broker_name, -1);
        return Ok(Some(queues.iter().map(all).collect()));
    }
    let by_circle = match strategy {
        "AVG" => false,
        "AVG_BY_CIRCLE" => true,
        other => {
            let shown: String = other.chars().take(64).collect();
            let text = format!("strategyName = '{shown}' is not supported: AVG or AVG_BY_CIRCLE");
            return Err(Refusal::invalid(text));
        }
    };
    let Some(nth) = ids.iter().position(|id| id == client) else {
        return Ok((clients > 0).then(BTreeSet::new));
    };
    if shared.is_some() && clients > count {
        return Ok(Some(
            queues.iter().cycle().skip(nth).take(1).cloned().collect(),
        ));
    }
    let is_of = |nth: usize, queue: usize| match by_circle {
        true => queue % clients == nth,
        false => {
            let start = |nth: usize| nth * (count / clients) + nth.min(count % clients);
            (start(nth)..start(nth + 1)).contains(&queue)
        }
    };
    let is_own = |queue| (0..=shared.unwrap_or(0)).any(|it| is_of((nth + it) % clients, queue));
    let own = queues
        .iter()
        .enumerate()
        .filter(|(queue, _)| is_own(*queue));
    Ok(Some(own.map(|(_, queue)| queue.clone()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(queues: i32, clients: usize, strategy: &str, shared: Option<i32>) -> Vec<Vec<i32>> {
        let queues: Vec<_> = (0..queues)
            .map(|id| MessageQueue::new("T", "b", id))
            .collect();
        let ids: Vec<_> = (0..clients).map(|it| it.to_string()).collect();
        let of = |id: &String| {
            allocate(&queues, &ids, id, strategy, shared)
                .unwrap()
                .unwrap()
        };
        let numbers = |id| of(id).iter().map(|it| it.queue_id).collect();
        ids.iter().map(numbers).collect()
    }

    #[test]
    fn queues_are_divided_as_by_rocketmq() {
        assert_eq!(parts(5, 3, "AVG", None), [&[0, 1][..], &[2, 3], &[4]]);
        assert_eq!(parts(2, 3, "AVG", None), [&[0][..], &[1], &[]]);
        assert_eq!(
            parts(5, 2, "AVG_BY_CIRCLE", None),
            [&[0, 2, 4][..], &[1, 3]]
        );
        assert_eq!(parts(4, 2, "AVG", Some(0)), [[-1], [-1]]);
        assert_eq!(parts(3, 3, "AVG", Some(1)), [[0, 1], [1, 2], [0, 2]]);
        assert_eq!(parts(2, 4, "AVG", Some(1)), [[0], [1], [0], [1]]);
    }
}
