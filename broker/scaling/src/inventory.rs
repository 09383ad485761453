//! The metadata that the broker groups of a cluster should agree on, and where they do not.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::{dedup, lite};
use serde::{Deserialize, Serialize};

use crate::{Topic, layout, matches};

/// Field of `RAFT_INVENTORY` and `RAFT_EXPORT_USERS`: the last key of the previous page.
pub const AFTER_FIELD: &str = "after";
/// Field of `RAFT_SYNC_METADATA`: the source broker group.
pub const FROM_FIELD: &str = "from";
/// Its field with patterns of topics that are left alone.
pub const SKIP_FIELD: &str = "skip";
/// Its field that asks only for the differences.
pub const DRY_RUN_FIELD: &str = "dryRun";
/// More pages than any broker group within its limits has.
pub const PAGES_MAX: usize = 128;
/// A page ends with the item that reaches this size.
const PAGE_BYTES: usize = 2 << 20;

/// One piece of metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Item {
    /// Not a system, retry or dead-letter topic.
    Topic(Box<Topic>),
    /// A consumer group.
    Group(Box<SubscriptionGroupConfig>),
    /// Anything else, as it is stored.
    Row(String),
}

/// The metadata of a broker group, or a page of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Inventory {
    /// False while it retires, or `brokerPermission` forbids sends.
    pub is_writable: bool,
    /// By kind and name, such as `Topic:Orders`.
    pub items: BTreeMap<String, Item>,
    /// Whether another page follows.
    pub has_more: bool,
}

/// How a broker group differs from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It lacks the item, which is copied.
    Missing,
    /// It has other settings, which are replaced.
    Differs,
    /// Only it has the item. Nothing is ever deleted.
    Extra,
    /// It lacks an ordered topic, which needs a resize.
    Ordered,
    /// It lacks a parent topic, whose lite topics would move to it.
    Lite,
    /// It lacks a topic that deduplicates, which holds only within one broker group.
    Deduplicated,
    /// It lacks a topic that others lack too, or that a pattern skips.
    Skipped,
}

/// One item in which a broker group differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The item's key.
    pub item: String,
    /// See [`State`].
    pub state: State,
}

impl State {
    /// Whether copying changes the item.
    pub fn is_copied(self) -> bool {
        matches!(self, State::Missing | State::Differs)
    }

    /// For operators.
    pub fn describe(self) -> &'static str {
        match self {
            State::Missing => "missing",
            State::Differs => "differs",
            State::Extra => "not in the source; kept",
            State::Ordered => "not copied: it is ordered, so use resizeTopic",
            State::Lite => "not copied: its lite topics would move, and lose their order",
            State::Deduplicated => "not copied: dedup.window applies only within one broker group",
            State::Skipped => "not copied: skipped, or another broker group lacks it too",
        }
    }
}

impl Inventory {
    /// The items after a key, as far as they fit one response.
    #[must_use]
    pub fn page(self, after: &str) -> Inventory {
        let (mut items, mut bytes) = (BTreeMap::new(), 0);
        for (key, item) in self.items.into_iter().filter(|it| *it.0 > *after) {
            if bytes >= PAGE_BYTES {
                break;
            }
            bytes += key.len() + serde_json::to_vec(&item).map_or(0, |it| it.len());
            items.insert(key, item);
        }
        Inventory {
            is_writable: self.is_writable,
            items,
            has_more: bytes >= PAGE_BYTES,
        }
    }

    /// Adds a page, and returns the key after which the next one begins.
    pub fn add(&mut self, page: Inventory) -> Option<String> {
        self.is_writable = page.is_writable;
        self.items.extend(page.items);
        self.items
            .keys()
            .next_back()
            .filter(|_| page.has_more)
            .cloned()
    }

    /// A topic by its name.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        match self.items.get(&format!("Topic:{name}"))? {
            Item::Topic(topic) => Some(topic),
            Item::Group(_) | Item::Row(_) => None,
        }
    }

    /// All topics, with their names.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &Topic)> {
        self.items.values().filter_map(|item| match item {
            Item::Topic(topic) => Some((&*topic.config.topic_name, &**topic)),
            Item::Group(_) | Item::Row(_) => None,
        })
    }

    /// How this differs from `source`. `others` are the remaining broker groups of the cluster.
    pub fn differences(
        &self,
        source: &Inventory,
        others: &[&Inventory],
        skip: &[&str],
    ) -> Vec<Difference> {
        let is_skipped = |it: &Topic| skip.iter().any(|skip| matches(skip, &it.config.topic_name));
        let state = |key: &String| match (source.items.get(key), self.items.get(key)) {
            (None, _) => Some(State::Extra),
            (Some(Item::Topic(topic)), own) if is_skipped(topic) => {
                own.is_none().then_some(State::Skipped)
            }
            (Some(Item::Topic(topic)), None) => Some(missing(topic, others)),
            (Some(Item::Topic(wanted)), Some(Item::Topic(own))) => {
                (synced(&own.config, &wanted.config) != own.config).then_some(State::Differs)
            }
            (Some(_), None) => Some(State::Missing),
            (Some(wanted), Some(own)) => (wanted != own).then_some(State::Differs),
        };
        let keys = BTreeSet::from_iter(source.items.keys().chain(self.items.keys()));
        let difference = |key: &String| {
            Some(Difference {
                state: state(key)?,
                item: key.clone(),
            })
        };
        keys.into_iter().filter_map(difference).collect()
    }
}

/// Whether a topic may get queues in one more broker group.
fn missing(topic: &Topic, others: &[&Inventory]) -> State {
    let name = &topic.config.topic_name;
    let mut everywhere = others.iter().filter_map(|it| it.topic(name)).chain([topic]);
    if lite::is_parent(&topic.config) {
        State::Lite
    } else if everywhere.any(|it| it.is_ordered) {
        State::Ordered
    } else if dedup::window(&topic.config).is_some() {
        State::Deduplicated
    } else if others
        .iter()
        .any(|it| it.is_writable && it.topic(name).is_none())
    {
        State::Skipped
    } else {
        State::Missing
    }
}

/// A topic with the source's attributes. It keeps its queues and permission, which are each broker
/// group's own, and whose change would move keys.
pub fn synced(own: &TopicConfig, source: &TopicConfig) -> TopicConfig {
    let (mut attributes, mut kept) = (source.attributes.clone(), own.attributes.clone());
    attributes.retain(|key, _| !layout::is_attribute(key));
    kept.retain(|key, _| layout::is_attribute(key));
    attributes.extend(kept);
    TopicConfig {
        attributes,
        order: source.order,
        topic_filter_type: source.topic_filter_type,
        ..own.clone()
    }
}
