//! The subscriptions of consumer groups, and their limits.

use std::collections::HashMap;

use raftmq_proto::body::{ConsumerConnection, SubscriptionData};

use crate::base::limits::{self, Usage};
use crate::base::request::Refusal;

/// The subscriptions of one consumer group.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    by_topic: HashMap<String, SubscriptionData>,
    used: Usage,
}

impl Subscriptions {
    pub(super) fn by_topic(&self) -> &HashMap<String, SubscriptionData> {
        &self.by_topic
    }

    pub(super) fn used(&self) -> Usage {
        self.used
    }

    pub(super) fn has_same_topics(&self, other: &Subscriptions) -> bool {
        let (own, other) = (&self.by_topic, &other.by_topic);
        own.len() == other.len() && own.keys().all(|topic| other.contains_key(topic))
    }

    /// The subscriptions after a heartbeat, or `None` if they stay the same. `total` is the usage
    /// of all groups.
    ///
    /// All members of a group are meant to subscribe alike: the newest version of a subscription
    /// wins, and topics that the heartbeat omits are dropped.
    pub(super) fn updated(
        &self,
        wanted: &[SubscriptionData],
        total: Usage,
    ) -> Result<Option<Subscriptions>, Refusal> {
        let mut newest = HashMap::new();
        let mut changed = false;
        for wanted in wanted {
            let known = self.by_topic.get(&wanted.topic);
            let kept = newest
                .entry(&wanted.topic)
                .or_insert_with(|| known.unwrap_or(wanted));
            changed |= known.is_none();
            if kept.sub_version < wanted.sub_version {
                *kept = wanted;
                changed = true;
            }
        }
        if !changed && newest.len() == self.by_topic.len() {
            return Ok(None);
        }
        let used = newest.values().copied().map(usage).sum();
        limits::SUBSCRIPTIONS_PER_GROUP.replace(self.used, self.used, used)?;
        limits::SUBSCRIPTIONS.replace(total, self.used, used)?;
        let owned = |data: &SubscriptionData| (data.topic.clone(), data.clone());
        let by_topic = newest.into_values().map(owned).collect();
        Ok(Some(Subscriptions { by_topic, used }))
    }
}

fn usage(data: &SubscriptionData) -> Usage {
    // Short tags take far more memory than their text.
    let tags: usize = data.tags_set.iter().map(|tag| 64 + tag.len()).sum();
    let strings = 2 * data.topic.len() + data.expression_type.len() + data.sub_string.len();
    Usage::one(strings + tags + 8 * data.code_set.len())
}

/// A cache of the subscriptions that other members have reported.
#[derive(Default)]
pub(crate) struct PeerSubscriptions {
    groups: HashMap<String, ConsumerConnection>,
    used: Usage,
}

impl PeerSubscriptions {
    pub(super) fn get(&self, group: &str) -> Option<&ConsumerConnection> {
        self.groups.get(group)
    }

    /// Adds a group. A full cache is emptied first: its entries can be fetched again.
    pub(super) fn insert(&mut self, group: &str, mut known: ConsumerConnection) {
        known.connection_set = Vec::new();
        let size = |known: &ConsumerConnection| {
            Usage::one(group.len()) + known.subscription_table.values().map(usage).sum()
        };
        if !limits::SUBSCRIPTIONS.fits(self.used + size(&known)) {
            *self = PeerSubscriptions::default();
        }
        self.used += size(&known);
        if let Some(replaced) = self.groups.insert(group.to_owned(), known) {
            self.used -= size(&replaced);
        }
    }
}
