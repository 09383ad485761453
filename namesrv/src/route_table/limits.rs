//! Bounds on the route table, and the accounting that enforces them.

use std::collections::BTreeSet;

use raftmq_proto::body::{TopicConfig, TopicQueueMappingInfo};

use super::{BrokerKey, Refused, Registration, RouteTable};

/// Longest name or address, in bytes.
const NAME_MAX: usize = 1024;
/// Approximate memory of a route besides its names.
const ROUTE_BYTES: usize = 128;
/// Approximate memory of a topic's map of routes, or of a static topic's mapping.
const MAP_BYTES: usize = 768;

/// Maximum size of the table.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Broker addresses.
    pub brokers_max: usize,
    /// Topics.
    pub topics_max: usize,
    /// Estimated memory of all topics, their routes and static topic mappings.
    pub bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            brokers_max: 10_000,
            topics_max: 1_000_000,
            bytes_max: 1 << 30,
        }
    }
}

pub(super) fn topic_bytes(topic: &str) -> usize {
    MAP_BYTES + topic.len()
}

pub(super) fn route_bytes(broker_name: &str) -> usize {
    ROUTE_BYTES + 2 * broker_name.len()
}

pub(super) fn mapping_bytes(topic: &str, broker_name: &str, info: &TopicQueueMappingInfo) -> usize {
    let texts = [&info.scope, &info.topic].into_iter().flatten();
    let content = texts.map(String::len).sum::<usize>() + 24 * info.curr_id_map.len();
    MAP_BYTES + topic_bytes(topic) + route_bytes(broker_name) + content
}

/// The name under which an entry of a registration is stored.
pub(super) fn topic_name<'a>(key: &'a str, config: &'a TopicConfig) -> &'a str {
    if config.topic_name.is_empty() {
        key
    } else {
        &config.topic_name
    }
}

fn check(what: &'static str, value: usize, limit: usize) -> Result<(), Refused> {
    if value > limit {
        return Err(Refused::Full { what, value, limit });
    }
    Ok(())
}

impl RouteTable {
    /// Checks that the table can take the broker's address.
    pub(super) fn admit_broker(&self, key: &BrokerKey, new: &Registration) -> Result<(), Refused> {
        for (what, text) in [
            ("the length of clusterName", &*new.cluster),
            ("the length of brokerName", &new.broker_name),
            ("the length of brokerAddr", &new.address),
            (
                "the length of alternateAddr",
                new.alternate.as_deref().unwrap_or_default(),
            ),
            ("the length of haServerAddr", &new.ha_server_addr),
            (
                "the length of the zone name",
                new.zone.as_deref().unwrap_or_default(),
            ),
        ] {
            check(what, text.len(), NAME_MAX)?;
        }
        let brokers = self.live.len() + usize::from(!self.live.contains_key(key));
        check("the number of brokers", brokers, self.limits.brokers_max)
    }

    /// Checks that the table can take the broker's topics. If not, the registration is reduced to
    /// the routes that exist.
    pub(super) fn admit_topics(&self, new: &mut Registration) -> Result<(), Refused> {
        let name = &*new.broker_name;
        let mappings = &mut new.topics.topic_queue_mapping_info_map;
        let growth = mappings.iter().flatten().map(|(topic, info)| {
            let name = info.bname.as_deref().unwrap_or(name);
            let old = self.mappings.get(topic).and_then(|all| all.get(name));
            let old = old.map_or(0, |old| mapping_bytes(topic, name, old));
            mapping_bytes(topic, name, info).saturating_sub(old)
        });
        let table = &mut new.topics.topic_config_table;
        let routes = table
            .iter()
            .map(|(key, config)| (topic_name(key, config), name));
        let admitted = self.admit_routes(routes, growth.sum());
        if admitted.is_err() {
            table.retain(|key, config| self.has_route(topic_name(key, config), name));
            *mappings = None;
        }
        admitted
    }

    /// Checks that the table can take these pairs of topic and broker name, and `bytes` more.
    pub(super) fn admit_routes<'a>(
        &self,
        routes: impl Iterator<Item = (&'a str, &'a str)>,
        mut bytes: usize,
    ) -> Result<(), Refused> {
        let mut topics = BTreeSet::new();
        for (topic, name) in routes.filter(|(topic, name)| !self.has_route(topic, name)) {
            check("the length of a topic name", topic.len(), NAME_MAX)?;
            bytes += route_bytes(name);
            if !self.topics.contains_key(topic) && topics.insert(topic) {
                bytes += topic_bytes(topic);
            }
        }
        let topics = self.topics.len() + topics.len();
        check("the number of topics", topics, self.limits.topics_max)?;
        check(
            "the size of all routes in bytes",
            self.bytes + bytes,
            self.limits.bytes_max,
        )
    }

    pub(super) fn has_route(&self, topic: &str, broker_name: &str) -> bool {
        let routes = self.topics.get(topic);
        routes.is_some_and(|routes| routes.contains_key(broker_name))
    }

    /// What a topic and its routes count towards [`Limits::bytes_max`].
    pub(super) fn bytes_of(&self, topic: &str) -> usize {
        self.topics.get(topic).map_or(0, |routes| {
            topic_bytes(topic) + routes.keys().map(|name| route_bytes(name)).sum::<usize>()
        })
    }

    /// What the whole table counts. For changes that scan the table anyway.
    pub(super) fn count_bytes(&self) -> usize {
        let topics = self.topics.keys().map(|topic| topic_bytes(topic));
        let names = self.topics.values().flat_map(|routes| routes.keys());
        let mappings = self.mappings.iter().flat_map(|(topic, all)| {
            all.iter()
                .map(|(name, info)| mapping_bytes(topic, name, info))
        });
        topics
            .chain(names.map(|name| route_bytes(name)))
            .chain(mappings)
            .sum()
    }
}
