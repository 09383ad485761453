//! Remembers deleted topics and consumer groups that auto-creation cannot replace.
//!
//! Their clients may still run. With default settings, a topic would lose its order, deduplication
//! or retention, and the consumers of a lite group would get everyone's lite topics.
//!
//! Invariant: a tombstone is written before its deletion, in the same entry. It stays when an
//! operator creates the name again, and the next deletion replaces or removes it.

use raftmq_proto::absent::essential_setting;
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::code::response;
use raftmq_proto::command::{DeleteGroup, DeleteTopic, Op};
use raftmq_proto::lite::{BIND_TOPIC, bound_topic};
use raftmq_proto::message::name;
use raftmq_store::State;

use crate::base::groups::is_set_orderly;
use crate::base::request::Refusal;
use crate::base::tables::Table;

/// By name.
const TOPICS: Table<Tombstone> = table("deletedTopics");
const GROUPS: Table<Tombstone> = table("deletedGroups");
/// Field of a `TOPIC_NOT_EXIST` response to `GET_TOPIC_CONFIG`: the setting in the topic's
/// tombstone. Other broker groups need it, because producers fall back on any of them.
pub(crate) const FIELD: &str = "raftmqDeletedWith";
/// Tombstones in each namespace. The oldest are dropped.
const TOMBSTONES_MAX: usize = 10_000;

/// The log position of the deletion, and the setting that a default lacks.
type Tombstone = (u64, String);

const fn table(namespace: &'static str) -> Table<Tombstone> {
    Table {
        namespace,
        encode: |it| [&it.0.to_be_bytes(), it.1.as_bytes()].concat(),
        decode: |it| {
            let (position, setting) = it.split_first_chunk()?;
            Some((
                u64::from_be_bytes(*position),
                String::from_utf8_lossy(setting).into_owned(),
            ))
        },
    }
}

fn of_topic(topic: &TopicConfig) -> Option<String> {
    if name::group_of(&topic.topic_name).is_some() || name::is_system_topic(&topic.topic_name) {
        return None;
    }
    essential_setting(topic)
}

fn of_group(group: &SubscriptionGroupConfig) -> Option<String> {
    match bound_topic(group) {
        Some(parent) => Some(format!("{BIND_TOPIC}={parent}")),
        None => is_set_orderly(group).then(|| "consumeMessageOrderly=true".to_owned()),
    }
}

/// The operations that precede `op`. A lite group that loses its binding counts as deleted.
pub(super) fn before(state: &State, op: &Op) -> Option<Vec<Op>> {
    let (table, key, setting) = match op {
        Op::DeleteTopic(DeleteTopic { topic }) => {
            (TOPICS, topic.clone(), of_topic(&*state.topic(topic)?))
        }
        Op::DeleteGroup(DeleteGroup { group, .. }) => {
            (GROUPS, group.clone(), of_group(&*state.group(group)?))
        }
        Op::PutGroup(put) => {
            let new = SubscriptionGroupConfig::from_json(&put.config_json).ok()?;
            let old = state.group(&new.group_name)?;
            if bound_topic(&old).is_none() || bound_topic(&new).is_some() {
                return None;
            }
            (GROUPS, new.group_name, of_group(&old))
        }
        _ => return None,
    };
    let Some(setting) = setting else {
        return table.has(state, &key).then(|| vec![table.delete(&key)]);
    };
    let mut all = Vec::from_iter(table.rows(state));
    let excess = (all.len() + 1).saturating_sub(TOMBSTONES_MAX);
    if excess > 0 {
        all.select_nth_unstable_by(excess, |a, b| a.1.cmp(&b.1));
    }
    let put = table.put(&key, &(state.applied_position(), setting));
    let oldest = all.iter().take(excess).map(|it| table.delete(&it.0));
    Some(oldest.chain([put]).collect())
}

/// The setting in a topic's tombstone.
pub(crate) fn topic_setting(state: &State, topic: &str) -> Option<String> {
    Some(TOPICS.get(state, topic)?.1)
}

/// Rejects the auto-creation of a topic that has a tombstone.
pub(crate) fn check_topic(state: &State, topic: &str) -> Result<(), Refusal> {
    topic_setting(state, topic).map_or(Ok(()), |it| Err(topic_rejection(topic, &it)))
}

pub(crate) fn topic_rejection(topic: &str, setting: &str) -> Refusal {
    let text = format!(
        "topic[{topic}] not exist: it was deleted, and is not auto-created because it had \
         {setting:.128}; create it with mqadmin updateTopic"
    );
    Refusal::new(response::TOPIC_NOT_EXIST, text)
}

/// Rejects the auto-creation of a consumer group that has a tombstone.
pub(crate) fn check_group(state: &State, group: &str) -> Result<(), Refusal> {
    let Some((_, setting)) = GROUPS.get(state, group) else {
        return Ok(());
    };
    let text = format!(
        "subscription group [{group}] does not exist: it was deleted, and is not auto-created \
         because it had {setting}; create it with mqadmin updateSubGroup"
    );
    Err(Refusal::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text))
}

/// Whether lite consumers of an earlier group with this name may still run.
pub(crate) fn was_lite_group(state: &State, group: &str) -> bool {
    GROUPS
        .get(state, group)
        .is_some_and(|it| it.1.starts_with(BIND_TOPIC))
}
