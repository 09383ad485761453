//! Topics, consumer groups, their offsets and request modes, for RocketMQ's `config/*.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context as _, anyhow};
use raftmq_broker::config::Config;
use raftmq_link::adoption::export::{Manifest, Queue};
use raftmq_pop::{Now, Subscription, rows};
use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, SubscriptionGroupConfig, SubscriptionGroupWrapper, TopicConfig,
    TopicConfigSerializeWrapper, perm,
};
use raftmq_proto::message::name;
use raftmq_proto::table;
use raftmq_store::{Row, State};
use serde_json::{Value, json};

/// Attributes that make RocketMQ expect another layout of a topic's files. An import keeps them.
pub(super) const LAYOUTS: [(&str, &str); 2] =
    [("queue.type", "BatchCQ"), ("cleanup.policy", "COMPACTION")];

/// A consumer group, a topic and a queue.
type Place = (String, String, i32);

#[derive(Default)]
pub(super) struct Settings {
    pub(super) topics: BTreeMap<String, TopicConfig>,
    pub(super) groups: BTreeMap<String, SubscriptionGroupConfig>,
    pub(super) offsets: BTreeMap<Place, i64>,
    /// The consumer groups that have popped.
    pub(super) popping: BTreeSet<String>,
    /// By topic, then consumer group.
    modes: BTreeMap<String, BTreeMap<String, Value>>,
}

/// Whether RocketMQ acts on the messages of a topic. It would deliver those again that have ended
/// here, or end the wrong transactions. So these topics start over, with only the pending messages.
fn is_internal(topic: &str) -> bool {
    name::PENDING_TOPICS.contains(&topic)
        || topic == name::TRANS_OP_HALF_TOPIC
        || topic.starts_with(&name::revive_topic(""))
}

impl Settings {
    pub(super) fn read(state: &State) -> anyhow::Result<Settings> {
        let mut settings = Settings::default();
        for topic in state
            .topics()
            .iter()
            .filter(|it| !is_internal(&it.topic_name))
        {
            let mut topic = TopicConfig::clone(topic);
            topic
                .attributes
                .retain(|key, value| !LAYOUTS.contains(&(key, value)));
            settings.topics.insert(topic.topic_name.clone(), topic);
        }
        for group in state.groups() {
            settings
                .groups
                .insert(group.group_name.clone(), (*group).clone());
        }
        for group in state.groups_with_offsets() {
            for (topic, id, offset) in state.offsets_of_group(&group) {
                settings.rewind(&group, &topic, id, offset);
            }
        }
        // The consumers of a topic that was created again have only these rows.
        for row in state.scan(table::RESETS, &[]) {
            let (key, value) = row?;
            let reset = rows::parse(&key).zip(value.first_chunk());
            let ((group, topic, id), offset) = reset.context("an offset reset is malformed")?;
            settings.rewind(group, topic, id, i64::from_be_bytes(*offset));
        }
        settings.read_pops(state)?;
        for row in state.scan(table::POP_MODES, &[]) {
            let (key, value) = row?;
            let (group, topic, _) = rows::parse(&key).context("a request mode is malformed")?;
            let modes = settings.modes.entry(topic.to_owned()).or_default();
            modes.insert(group.to_owned(), serde_json::from_slice(&value)?);
        }
        Ok(settings)
    }

    /// Of several offsets, the lowest counts: that can repeat messages, but skips none.
    fn rewind(&mut self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        if self.topics.contains_key(topic) {
            let place = (group.to_owned(), topic.to_owned(), queue_id);
            let lowest = self.offsets.entry(place).or_insert(offset);
            *lowest = offset.min(*lowest);
        }
    }

    /// A group that pops continues at its first unacknowledged message in each queue.
    fn read_pops(&mut self, state: &State) -> anyhow::Result<()> {
        for row in state.scan(table::POP_CURSORS, &[]) {
            let cursor = row?;
            let key = &cursor.0;
            let (group, topic, _) = rows::parse(key).context("a POP cursor is malformed")?;
            let open = state.scan(table::POP_OPEN, key);
            let open = open.take_while(|row| !matches!(row, Ok(row) if !row.0.starts_with(key)));
            let open: Vec<Row> = open.collect::<Result<_, _>>()?;
            let now = Now {
                wall_ms: 0,
                steady_ms: 0,
            };
            let restored = Subscription::restore(group, topic, [cursor.clone()], open, now)
                .map_err(|key| anyhow!("POP row {} is malformed", key.escape_ascii()))?;
            for (id, progress) in restored.progress() {
                let (topic, id) = rows::source(group, topic, id);
                self.rewind(group, &topic, id, progress.offset.cast_signed());
            }
            self.popping.insert(group.to_owned());
        }
        Ok(())
    }

    fn offset_table(&self) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut table = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((group, topic, id), offset) in &self.offsets {
            let queues = table.entry(format!("{topic}@{group}"));
            queues.or_default().insert(*id, *offset);
        }
        table
    }

    pub(super) fn manifest(
        &self,
        conf: &Config,
        mut queues: BTreeMap<String, BTreeMap<i32, Queue>>,
    ) -> Manifest {
        for (topic, queues) in &mut queues {
            let config = self.topics.get(topic);
            let config = config.filter(|it| perm::is_readable(it.perm));
            let hidden = queues.range_mut(config.map_or(0, |it| it.read_queue_nums)..);
            hidden.for_each(|(_, queue)| queue.samples.clear());
        }
        let groups = self.groups.values().filter(|it| it.consume_enable);
        Manifest {
            broker_name: conf.group.broker_name.clone(),
            creates_groups: conf.node.topics.get().auto_create_group,
            groups: groups.map(|it| it.group_name.clone()).collect(),
            offsets: self.offset_table(),
            queues,
        }
    }

    pub(super) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let topics = TopicConfigSerializeWrapper {
            topic_config_table: self.topics.clone(),
            ..Default::default()
        };
        let groups = SubscriptionGroupWrapper {
            subscription_group_table: self.groups.clone(),
            ..Default::default()
        };
        let offsets = ConsumerOffsetSerializeWrapper {
            offset_table: self.offset_table(),
            ..Default::default()
        };
        let modes = serde_json::to_vec(&json!({"messageRequestModeMap": self.modes}))?;
        fs::create_dir(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        for (name, content) in [
            ("topics.json", topics.to_json()),
            ("subscriptionGroup.json", groups.to_json()),
            ("consumerOffset.json", offsets.to_json()),
            ("messageRequestMode.json", modes),
        ] {
            let path = dir.join(name);
            fs::write(&path, content)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}
