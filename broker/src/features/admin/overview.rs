//! Summaries of all topics, all consumer groups and pending messages (41010 to 41012). With
//! RocketMQ's requests, a list costs one request per row, or a response with every queue.

use std::collections::HashMap;
use std::sync::Arc;

use raftmq_proto::body::{
    GroupSummaries, GroupSummary, PendingMessage, PendingMessages, TopicConfig, TopicSummaries,
    TopicSummary,
};
use raftmq_proto::code::request::{RAFT_GROUP_SUMMARIES, RAFT_TOPIC_SUMMARIES};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_proto::{lite, table};
use raftmq_store::pending::PendingRow;
use raftmq_store::{QueueBounds, State};

use super::Admin;
use crate::base::access::{Action, Resource};
use crate::base::principal::Sender;
use crate::base::request::{Outcome, Refusal, json_response};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::peers::{self, Peers};
use crate::features::cluster::system::is_system_topic;
use crate::features::messaging::timers::due::due_of;
use crate::queues;

const PENDING_SHOWN_MAX: usize = 200;
/// Each row that is examined costs a read of the log.
const PENDING_SCANNED_MAX: usize = 100_000;

impl Admin {
    /// Whether a summary may show a topic or group to its sender.
    pub(super) fn visibility(
        &self,
        by: Sender<'_>,
        code: i32,
    ) -> impl Fn(Resource<'_>) -> bool + use<> {
        let (guard, principal) = (Arc::clone(&self.clients.guard), by.principal.clone());
        let sees_all = guard.permits(&principal, code, Action::List, Resource::Cluster);
        move |on| sees_all || guard.permits(&principal, code, Action::Get, on)
    }

    /// Handles `RAFT_TOPIC_SUMMARIES` (41010).
    pub(crate) async fn topic_summaries(self: &Arc<Self>, by: Sender<'_>) -> Outcome {
        let is_visible = self.visibility(by, RAFT_TOPIC_SUMMARIES);
        let this = Arc::clone(self);
        respond(move || {
            let mut topics = this.cx.state().topics();
            topics.retain(|it| is_visible(Resource::Topic((&it.topic_name).into())));
            let topics = topics.iter().map(|it| this.topic_summary(it)).collect();
            Ok(TopicSummaries { topics }.to_json())
        })
        .await
    }

    fn topic_summary(&self, topic: &TopicConfig) -> TopicSummary {
        let name = &topic.topic_name;
        TopicSummary {
            name: name.clone(),
            message_type: topic.attributes.get("message.type").cloned(),
            internal: is_system_topic(&self.cx.names, name) || name::group_of(name).is_some(),
            queues: topic.read_queue_nums,
            messages: stored(self.cx.state(), name),
            put_tps: self.cx.stats.topic_put_tps(name),
        }
    }

    /// Handles `RAFT_GROUP_SUMMARIES` (41011).
    pub(crate) async fn group_summaries(
        self: &Arc<Self>,
        request: &RemotingCommand,
        by: Sender<'_>,
    ) -> Outcome {
        let sees = self.visibility(by, RAFT_GROUP_SUMMARIES);
        let is_visible = move |group: &String| sees(Resource::Group(group.into()));
        let mut body = GroupSummaries::default();
        {
            let registry = self.clients.registry();
            for group in registry.consumer_groups().into_iter().filter(&is_visible) {
                let ids = registry.consumer_ids(&group).into_iter().collect();
                body.consumers.insert(group, ids);
            }
        }
        if peers::wants_consumer_ids(request) {
            return json_response(&body);
        }
        // A gRPC consumer connects to only one member.
        for other in Peers(&self.cx.group).consumer_ids().await {
            for (group, ids) in other.consumers.into_iter().filter(|it| is_visible(&it.0)) {
                body.consumers.entry(group).or_default().extend(ids);
            }
        }
        let this = Arc::clone(self);
        respond(move || {
            let (mut bounds, mut lite_lags) = (HashMap::new(), HashMap::new());
            let parents = this.lites.statuses();
            for (parent, status) in &parents {
                let groups = status.groups.iter();
                lite_lags.extend(groups.map(|it| ((&**parent, &*it.0), it.1.lag)));
            }
            for group in this.cx.state().groups() {
                if !name::is_system_group(&group.group_name) && is_visible(&group.group_name) {
                    let name = group.group_name.as_str();
                    let mut summary = this.group_summary(name, &mut bounds);
                    if let Some(parent) = lite::bound_topic(&group) {
                        summary.lag += lite_lags.get(&(parent, name)).unwrap_or(&0);
                        summary.consume_tps += this.cx.stats.group_get_tps(name, parent);
                        summary.parent_topic = Some(parent.to_owned());
                    }
                    body.groups.push(summary);
                }
            }
            Ok(body.to_json())
        })
        .await
    }

    /// `bounds` caches the queues of topics, which many groups share.
    fn group_summary(
        &self,
        group: &str,
        bounds: &mut HashMap<String, Vec<QueueBounds>>,
    ) -> GroupSummary {
        let state = self.cx.state();
        let now_ms = self.cx.now_ms();
        let mut summary = GroupSummary {
            name: group.to_owned(),
            dead_letters: stored(state, &name::dlq_topic(group)),
            ..GroupSummary::default()
        };
        for topic in self.consumed_topics(group) {
            summary.consume_tps += self.cx.stats.group_get_tps(group, &topic);
            let queues = bounds.entry(topic.clone());
            let queues = queues.or_insert_with(|| queue_bounds(state, &topic));
            // Store times follow the log, so only the first waiting record has to be read.
            let mut first = None;
            for (queue_id, queue) in (0..).zip(&*queues) {
                let offset = self.offsets.known(group, &topic, queue_id).unwrap_or(0);
                let next = u64::try_from(offset).unwrap_or(0).max(queue.min);
                if next < queue.max {
                    summary.lag += queue.max - next;
                    let units = queues::units(state, &topic, queue_id, next, 1).unwrap_or_default();
                    if units.is_empty()
                        && let Some(archived) = queues::store_time_at(state, &topic, queue_id, next)
                    {
                        summary.lag_ms = summary.lag_ms.max(now_ms - archived);
                    }
                    let candidates = units.into_iter().chain(first);
                    first = candidates.min_by_key(|unit| unit.physical_offset);
                }
            }
            let record = first.and_then(|unit| queues::record(state, &unit, [].iter()).ok()?);
            if let Some(Ok(record)) = record.as_deref().map(RecordRef::parse) {
                summary.lag_ms = summary.lag_ms.max(now_ms - record.store_timestamp());
            }
        }
        summary
    }

    /// Handles `RAFT_PENDING_MESSAGES` (41012). The topic of all delayed messages, which only super
    /// users may read, stands for every topic.
    pub(crate) async fn pending_messages(&self, request: &RemotingCommand) -> Outcome {
        let fields = &request.ext_fields;
        let table = match fields.get("kind") {
            Some("timers") => table::TIMERS,
            Some("transactions") => table::TRANSACTIONS,
            _ => return Err(Refusal::invalid("kind must be timers or transactions")),
        };
        let topic = fields.get("topic");
        let topic =
            topic.ok_or_else(|| Refusal::invalid("the request does not specify a topic"))?;
        let topic = (topic != name::SCHEDULE_TOPIC).then(|| topic.to_owned());
        let state = self.cx.state().clone();
        respond(move || Ok(pending(&state, table, topic.as_deref())?.to_json())).await
    }
}

/// The work grows with the state and reads the disk, so it gets a thread.
pub(super) async fn respond(
    body: impl FnOnce() -> Result<Vec<u8>, Refusal> + Send + 'static,
) -> Outcome {
    let body = spawn_blocking(body).await??;
    Ok(RemotingCommand::success().with_body(body))
}

fn queue_bounds(state: &State, topic: &str) -> Vec<QueueBounds> {
    let queues = state.topic(topic).map_or(0, |it| it.read_queue_nums);
    (0..queues)
        .map(|id| queues::bounds(state, topic, id))
        .collect()
}

fn stored(state: &State, topic: &str) -> u64 {
    let queues = queue_bounds(state, topic).into_iter();
    queues.map(|it| it.max.saturating_sub(it.min)).sum()
}

fn pending(state: &State, table: u16, topic: Option<&str>) -> Result<PendingMessages, Refusal> {
    let mut found = PendingMessages::default();
    for (seen, row) in state.scan(table, &[]).enumerate() {
        let (key, value) = row?;
        let message = describe(state, &PendingRow { table, key, value });
        let message = message.filter(|it| topic.is_none_or(|topic| topic == it.topic));
        let is_surplus = message.is_some() && found.messages.len() == PENDING_SHOWN_MAX;
        if is_surplus || seen == PENDING_SCANNED_MAX {
            found.truncated = true;
            break;
        }
        found.messages.extend(message);
    }
    Ok(found)
}

/// `None` if the record is gone: it may have been delivered and trimmed since its row was read.
fn describe(state: &State, row: &PendingRow) -> Option<PendingMessage> {
    let bytes = queues::pending_record(state, row).ok()?;
    let record = RecordRef::parse(&bytes).ok()?;
    let property = |name| record.property(name).map(str::to_owned);
    Some(PendingMessage {
        topic: property(properties::REAL_TOPIC)?,
        position: row.position(),
        msg_id: property(properties::UNIQ_KEY),
        keys: property(properties::KEYS),
        store_timestamp: record.store_timestamp(),
        due_timestamp: due_of(&row.key).filter(|_| row.table == table::TIMERS),
        producer_group: property(properties::PGROUP),
    })
}
