//! The consumer groups of a topic, online or not, and their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use raftmq_proto::body::DataVersion;
use raftmq_proto::message::name;
use raftmq_proto::{lite, table};

use super::Holders;
use crate::base::request::Refusal;
use crate::features::messaging::offsets::rows_with_prefix;
use crate::queues;

type GroupsByParent = Arc<BTreeMap<String, BTreeSet<String>>>;

/// The lite groups at one version of the consumer groups. Finding them takes a pass over all.
#[derive(Default)]
pub(super) struct Bindings {
    version: Option<DataVersion>,
    by_parent: GroupsByParent,
}

/// The consumer groups of a topic. Each is in one of the sets.
#[derive(Default)]
pub(crate) struct Consumers {
    /// Those that have an offset or are connected. They pull or pop, or belong to a link.
    pub(crate) clustering: BTreeSet<String>,
    /// Connected ones that keep their own offsets.
    pub(crate) broadcasting: BTreeSet<String>,
    /// Offline ones without an offset that are known to consume it, such as before its deletion.
    pub(crate) remembered: BTreeSet<String>,
    /// Those that are bound to it, and have an offset in each lite topic.
    pub(crate) lite: BTreeSet<String>,
}

impl Holders {
    pub(crate) fn consumers(&self, topic: &str) -> Consumers {
        let state = self.cx.state();
        let mut found = Consumers::default();
        if state.topic(topic).is_some_and(|it| lite::is_parent(&it)) {
            found.lite = self.lite_groups().get(topic).cloned().unwrap_or_default();
        }
        let mut active = self.clients.registry().groups_of_topic(topic);
        active.extend(state.groups_of_topic(topic).iter().map(ToString::to_string));
        let owner = topic.strip_prefix(name::RETRY_TOPIC_PREFIX);
        active.extend(owner.map(str::to_owned));
        let remembered = BTreeSet::from_iter(self.remembered(topic));
        for group in active.union(&remembered) {
            if name::is_system_group(group)
                || state.group(group).is_none()
                || found.lite.contains(group)
            {
                continue;
            }
            let set = if self.clients.registry().is_broadcasting(group) {
                &mut found.broadcasting
            } else if active.contains(group) {
                &mut found.clustering
            } else {
                &mut found.remembered
            };
            set.insert(group.clone());
        }
        found
    }

    pub(super) fn lite_groups(&self) -> GroupsByParent {
        let mut bindings = self.bindings.lock();
        // Read before the groups, so that a change in between causes another pass.
        let version = Some(self.cx.state().group_version());
        if bindings.version != version {
            let by_parent = Arc::new(self.lites.groups_by_parent());
            *bindings = Bindings { version, by_parent };
        }
        Arc::clone(&bindings.by_parent)
    }

    /// The [remembered](Consumers::remembered) groups of each of these topics that has any.
    pub(crate) async fn former(
        self: &Arc<Self>,
        topics: Vec<String>,
    ) -> Result<BTreeMap<String, BTreeSet<String>>, Refusal> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.blocking(move |this| {
            this.remember_resets()?;
            let with_groups = |topic: String| {
                let groups = this.consumers(&topic).remembered;
                (!groups.is_empty()).then_some((topic, groups))
            };
            Ok(topics.into_iter().filter_map(with_groups).collect())
        })
        .await
    }

    /// Remembers the consumer groups of deleted topics. A deletion replaces their offsets with
    /// resets, which end at the next pull, or after three days. Reads the disk.
    pub(crate) fn remember_resets(&self) -> Result<(), Refusal> {
        for (key, _) in rows_with_prefix(self.cx.state(), table::RESETS, &[], |_| true)? {
            if let Some((group, topic, id)) = raftmq_pop::rows::parse(&key)
                && self.cx.state().consumer_offset(group, topic, id).is_none()
            {
                self.remember(topic, group);
            }
        }
        Ok(())
    }

    /// The stored offsets of each queue, including those that the topic no longer lists.
    pub(crate) fn queues(&self, topic: &str) -> Vec<Range<u64>> {
        let ids = 0..=self.cx.state().last_queue_id(topic).unwrap_or(-1);
        ids.map(|id| queues::bounds(self.cx.state(), topic, id))
            .map(|it| it.min..it.max)
            .collect()
    }

    /// Both committed and replicated. With POP, it is that of the first unacknowledged message.
    pub(crate) fn offset(&self, group: &str, topic: &str, queue_id: i32) -> Option<u64> {
        let known = self.offsets.known(group, topic, queue_id);
        u64::try_from(known.min(self.cx.state().consumer_offset(group, topic, queue_id))?).ok()
    }

    /// Whether a consumer group has a replicated offset in each queue of an existing topic.
    pub(super) fn has_offsets(&self, group: &str, topic: &str) -> bool {
        let (state, mut ids) = (self.cx.state(), self.queue_ids(topic));
        !ids.is_empty() && ids.all(|id| state.consumer_offset(group, topic, id).is_some())
    }

    /// Whether it has one in any queue, including a commit that is not replicated yet.
    pub(crate) fn has_committed(&self, group: &str, topic: &str) -> bool {
        (self.queue_ids(topic)).any(|id| self.offsets.known(group, topic, id).is_some())
    }

    /// Those that are readable, or have had a message.
    fn queue_ids(&self, topic: &str) -> Range<i32> {
        let state = self.cx.state();
        let used = state
            .last_queue_id(topic)
            .map_or(0, |it| it.saturating_add(1));
        0..used.max(state.topic(topic).map_or(0, |it| it.read_queue_nums))
    }
}
