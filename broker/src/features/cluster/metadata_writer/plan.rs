//! Turns requested changes into the operations of one entry, within the limits.

use std::collections::HashMap;
use std::sync::Arc;

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::{DeleteTopic, Op};
use raftmq_proto::message::name;
use raftmq_store::State;

use super::FORBIDDEN;
use super::{Change, put_group, put_topic, tombstones};
use crate::base::limits::{self, Usage};
use crate::base::request::Refusal;

/// The quotes, colon and comma around a key in a JSON table.
const JSON_KEY_BYTES: usize = 4;

/// Sizes of the tables that only the metadata writer changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Totals {
    topics: Usage,
    queues: Usage,
    groups: Usage,
    read_bans: Usage,
}

impl Totals {
    /// Scans the state. Needed once per term; each [`Plan`] then carries the totals forward.
    pub(super) fn scan(state: &State) -> Totals {
        let mut totals = Totals::default();
        for topic in state.topics() {
            let cost = Cost::of_topic(state, &topic);
            totals.topics += cost.entry;
            totals.queues += cost.queues;
        }
        for group in state.groups() {
            totals.groups += Cost::of_group(&group).entry;
        }
        for key in FORBIDDEN.keys(state) {
            totals.read_bans += Cost::of_bytes(key.len()).entry;
        }
        totals
    }

    pub(super) fn levels(&self) -> [limits::Level; 4] {
        [
            limits::TOPICS.level("topics", self.topics),
            limits::QUEUES.level("queues", self.queues),
            limits::GROUPS.level("groups", self.groups),
            limits::READ_BANS.level("read_bans", self.read_bans),
        ]
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Key {
    Topic(String),
    Group(String),
    ReadBan(String),
}

/// One entry's share of the [`Totals`]; zero if it does not exist. Flags and numbers count with a
/// fixed width, so that they can be changed in a full table.
#[derive(Clone, Copy, Default)]
struct Cost {
    entry: Usage,
    queues: Usage,
}

impl Cost {
    fn of_bytes(bytes: usize) -> Cost {
        Cost {
            entry: Usage::one(bytes + JSON_KEY_BYTES),
            queues: Usage::default(),
        }
    }

    fn of_group(config: &SubscriptionGroupConfig) -> Cost {
        let sized = SubscriptionGroupConfig {
            attributes: config.attributes.clone(),
            group_retry_policy: config.group_retry_policy.clone(),
            subscription_data_set: config.subscription_data_set.clone(),
            ..SubscriptionGroupConfig::new(&config.group_name)
        };
        Cost::of_bytes(config.group_name.len() + sized.to_json().len())
    }

    fn of_topic(state: &State, config: &TopicConfig) -> Cost {
        // Shrinking a topic does not free the queues that were in use.
        let topic = &config.topic_name;
        let last = state.topic(topic).and_then(|_| state.last_queue_id(topic));
        let in_use = last.map_or(0, |id| id.saturating_add(1));
        let configured = config.read_queue_nums.max(config.write_queue_nums);
        let sized = TopicConfig {
            attributes: config.attributes.clone(),
            ..TopicConfig::new(topic, 1024, 6)
        };
        Cost {
            queues: Usage::new(usize::try_from(configured.max(in_use)).unwrap_or(0), 0),
            ..Cost::of_bytes(topic.len() + sized.to_json().len())
        }
    }
}

/// An entry under construction. Each change sees the applied state and the changes before it.
pub(super) struct Plan<'a> {
    state: &'a State,
    changed: HashMap<Key, Cost>,
    /// The previous costs of the keys that the current request has changed.
    undo: Vec<(Key, Cost)>,
    pub(super) totals: Totals,
    pub(super) ops: Vec<Op>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(state: &'a State, totals: Totals) -> Plan<'a> {
        Plan {
            state,
            changed: HashMap::new(),
            undo: Vec::new(),
            totals,
            ops: Vec::new(),
        }
    }

    /// Adds all changes of a request, or none. `exempt` changes count but are never rejected.
    pub(super) fn add(&mut self, changes: Vec<Change>, exempt: bool) -> Result<(), Refusal> {
        let (totals, len) = (self.totals, self.ops.len());
        self.undo.clear();
        let added = changes.into_iter().try_for_each(|change| {
            if let Some(op) = self.needed(change) {
                self.charge(&op, exempt)?;
                let tombstone = tombstones::before(self.state, &op);
                self.ops.extend(tombstone.into_iter().flatten().chain([op]));
            }
            Ok(())
        });
        if added.is_err() {
            self.totals = totals;
            self.ops.truncate(len);
            self.changed.extend(self.undo.drain(..).rev());
        }
        added
    }

    fn needed(&self, change: Change) -> Option<Op> {
        match change {
            Change::MissingTopic(config) => self
                .lacks(&Key::Topic(config.topic_name.clone()))
                .then(|| put_topic(&config)),
            Change::MissingGroup(config) => self
                .lacks(&Key::Group(config.group_name.clone()))
                .then(|| put_group(&config)),
            Change::UnusedTopic(topic) => self
                .lacks(&Key::Topic(topic.clone()))
                .then_some(Op::DeleteTopic(DeleteTopic { topic })),
            Change::IfUnchanged(config, op) => {
                // A recreated topic may have equal settings, but not the same allocation.
                let is_applied = Arc::ptr_eq(&self.state.topic(&config.topic_name)?, &config);
                let is_changed = self
                    .changed
                    .contains_key(&Key::Topic(config.topic_name.clone()));
                (is_applied && !is_changed).then_some(op)
            }
            Change::Do(op) => Some(op),
        }
    }

    fn lacks(&self, key: &Key) -> bool {
        self.cost(key).entry.count == 0
    }

    fn cost(&self, key: &Key) -> Cost {
        let state = self.state;
        let cost = self.changed.get(key).copied().or_else(|| match key {
            Key::Topic(topic) => Some(Cost::of_topic(state, &*state.topic(topic)?)),
            Key::Group(group) => Some(Cost::of_group(&*state.group(group)?)),
            Key::ReadBan(key) => FORBIDDEN
                .get(state, key)
                .map(|()| Cost::of_bytes(key.len())),
        });
        cost.unwrap_or_default()
    }

    /// The entry that an operation changes, and its new cost.
    fn effect(&self, op: &Op) -> Option<(Key, Cost)> {
        Some(match op {
            Op::PutTopic(put) => {
                let config = TopicConfig::from_json(&put.config_json).ok()?;
                let cost = Cost::of_topic(self.state, &config);
                (Key::Topic(config.topic_name), cost)
            }
            Op::PutGroup(put) => {
                let config = SubscriptionGroupConfig::from_json(&put.config_json).ok()?;
                let cost = Cost::of_group(&config);
                (Key::Group(config.group_name), cost)
            }
            Op::PutKv(put) if put.namespace == FORBIDDEN.namespace => {
                (Key::ReadBan(put.key.clone()), Cost::of_bytes(put.key.len()))
            }
            Op::DeleteTopic(delete) => (Key::Topic(delete.topic.clone()), Cost::default()),
            Op::DeleteGroup(delete) => (Key::Group(delete.group.clone()), Cost::default()),
            Op::DeleteKv(delete) if delete.namespace == FORBIDDEN.namespace => {
                (Key::ReadBan(delete.key.clone()), Cost::default())
            }
            _ => return None,
        })
    }

    fn charge(&mut self, op: &Op, exempt: bool) -> Result<(), Refusal> {
        let Some((key, new)) = self.effect(op) else {
            return Ok(());
        };
        let old = self.cost(&key);
        // Expired transactions are moved to this topic, which is created on first use.
        let exempt = exempt
            || matches!(&key, Key::Topic(topic) if topic == name::TRANS_CHECK_MAX_TIME_TOPIC);
        let reserved = matches!(&key, Key::Topic(topic) if self.belongs_to_group(topic));
        let totals = &mut self.totals;
        let (limit, used) = match key {
            Key::Topic(_) if reserved => (limits::TOPICS_WITH_RESERVE, &mut totals.topics),
            Key::Topic(_) => (limits::TOPICS, &mut totals.topics),
            Key::Group(_) => (limits::GROUPS, &mut totals.groups),
            Key::ReadBan(_) => (limits::READ_BANS, &mut totals.read_bans),
        };
        if !exempt {
            limit.replace(*used, old.entry, new.entry)?;
        }
        if !(exempt || reserved && new.queues.count == 1) {
            limits::QUEUES.replace(totals.queues, old.queues, new.queues)?;
        }
        *used = *used - old.entry + new.entry;
        totals.queues = totals.queues - old.queues + new.queues;
        self.changed.insert(key.clone(), new);
        self.undo.push((key, old));
        Ok(())
    }

    /// Whether this is the retry or dead-letter topic of an existing subscription group.
    fn belongs_to_group(&self, topic: &str) -> bool {
        let group = topic.strip_prefix(name::RETRY_TOPIC_PREFIX);
        let group = group.or_else(|| topic.strip_prefix(name::DLQ_TOPIC_PREFIX));
        group.is_some_and(|group| !self.lacks(&Key::Group(group.to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::messaging::pull::tests::Member;

    fn topic(name: &str, queues: i32) -> Change {
        Change::MissingTopic(TopicConfig::new(name, queues, 6))
    }

    fn group(name: &str) -> Change {
        Change::MissingGroup(SubscriptionGroupConfig::new(name))
    }

    fn delete(topic: &str) -> Op {
        let topic = topic.to_owned();
        Op::DeleteTopic(DeleteTopic { topic })
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn plans_only_what_is_missing_and_totals_match_a_scan() {
        let member = Member::alone("").await;
        member.send("old", "").await;
        let state = &member.group().store().state;
        let mut plan = Plan::new(state, Totals::scan(state));
        let set = put_topic(&TopicConfig::new("new", 16, 6));
        let changes = vec![
            Change::UnusedTopic("old".to_owned()),
            Change::UnusedTopic("new".to_owned()),
            Change::Do(set.clone()),
            Change::UnusedTopic("new".to_owned()),
            topic("new", 1),
            topic("old", 1),
            Change::Do(delete("old")),
            group("g"),
            group("g"),
        ];
        plan.add(changes, false).unwrap();
        let created = put_group(&SubscriptionGroupConfig::new("g"));
        assert_eq!(plan.ops, [delete("new"), set, delete("old"), created]);
        let applied = member.group().propose(plan.ops, std::time::Duration::MAX);
        applied.await.unwrap();
        assert_eq!(plan.totals, Totals::scan(state));
        member.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn full_tables_reject_whole_requests_and_keep_existing_entries_usable() {
        let member = Member::alone("").await;
        member.send("T", "").await;
        member.pull(0).await;
        let state = &member.group().store().state;
        let mut plan = Plan::new(state, Totals::default());
        plan.totals.topics.count = limits::TOPICS.max.count - 1;
        assert!(plan.add(vec![topic("a", 1), topic("z", 1)], false).is_err());
        assert!(plan.ops.is_empty());
        plan.add(vec![topic("a", 1)], false).unwrap();
        assert_eq!(plan.ops.len(), 1);

        plan.totals = Totals {
            topics: limits::TOPICS.max + Usage::one(1),
            queues: Usage::new(limits::QUEUES.max.count, 0),
            groups: limits::GROUPS.max + Usage::one(1),
            read_bans: Usage::default(),
        };
        let mut disabled = SubscriptionGroupConfig::new("g");
        disabled.consume_enable = false;
        let mut larger = TopicConfig::new("T", 1, 6);
        larger.attributes.insert("a".to_owned(), "b".to_owned());
        for (change, accepted) in [
            (topic("z", 0), false),
            (group("h"), false),
            (topic("%DLQ%h", 1), false),
            (topic("%RETRY%g", 2), false),
            (Change::Do(put_topic(&larger)), false),
            (topic("%RETRY%g", 1), true),
            (topic("%DLQ%g", 1), true),
            (topic(name::TRANS_CHECK_MAX_TIME_TOPIC, 1), true),
            (Change::Do(put_group(&disabled)), true),
            (Change::Do(delete("T")), true),
        ] {
            let outcome = plan.add(vec![change.clone()], false);
            assert_eq!(outcome.is_ok(), accepted, "{change:?}");
        }
        plan.add(vec![topic("system", 8)], true).unwrap();
        member.stop().await;
    }
}
