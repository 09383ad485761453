//! What a client publishes and subscribes to.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::{
    ConsumeType, ConsumerData, EXPRESSION_TAG, HeartbeatData, ProducerData, SubscriptionData,
};

use crate::limits::MIB;
use crate::rpc::Filter;

/// For one client.
pub(super) const BYTES_MAX: usize = MIB;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Roles {
    pub(crate) published: BTreeSet<String>,
    /// By consumer group and topic.
    pub(crate) subscribed: BTreeMap<String, BTreeMap<String, Filter>>,
}

/// The approximate memory of one entry.
pub(super) fn entry_bytes(texts: &[&str]) -> usize {
    128 + texts.iter().map(|text| text.len()).sum::<usize>()
}

impl Roles {
    /// Consumer group, topic and filter.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = (&str, &str, &Filter)> {
        self.subscribed.iter().flat_map(|(group, filters)| {
            let filters = filters.iter();
            filters.map(move |(topic, filter)| (group.as_str(), topic.as_str(), filter))
        })
    }

    pub(super) fn bytes(&self) -> usize {
        let published = self.published.iter().map(|topic| entry_bytes(&[topic]));
        let subscribed = self.subscriptions();
        let subscribed = subscribed.map(|(g, t, filter)| entry_bytes(&[g, t, &filter.expression]));
        published.chain(subscribed).sum()
    }

    /// Whether a heartbeat for these roles refreshes every group of `old`.
    pub(super) fn covers(&self, old: &Roles) -> bool {
        let mut groups = old.subscribed.keys();
        self.published.is_superset(&old.published)
            && groups.all(|group| self.subscribed.contains_key(group))
    }

    pub(super) fn subscription_data(&self, group: &str, version: i64) -> Vec<SubscriptionData> {
        let filters = self.subscribed.get(group).into_iter().flatten();
        let data = filters.map(|(topic, filter)| {
            let tags = SubscriptionData::of_tags(topic, &filter.expression, version).ok();
            SubscriptionData {
                topic: topic.clone(),
                expression_type: filter.kind.to_owned(),
                sub_string: filter.expression.to_string(),
                sub_version: version,
                ..tags
                    .filter(|_| filter.kind == EXPRESSION_TAG)
                    .unwrap_or_default()
            }
        });
        data.collect()
    }

    /// As in RocketMQ, a producer's group is its topic.
    pub(super) fn heartbeat(&self, client_id: &str, version: i64) -> HeartbeatData {
        let producers = self.published.iter().map(|topic| ProducerData {
            group_name: topic.clone(),
        });
        let consumers = self.subscribed.keys().map(|group| ConsumerData {
            consume_type: ConsumeType::ConsumePop,
            group_name: group.clone(),
            subscription_data_set: self.subscription_data(group, version),
            ..ConsumerData::default()
        });
        HeartbeatData {
            client_id: client_id.to_owned(),
            producer_data_set: producers.collect(),
            consumer_data_set: consumers.collect(),
            ..HeartbeatData::default()
        }
    }
}
