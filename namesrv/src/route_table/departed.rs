//! The routes that a broker group had when its last member left.
//!
//! Invariant: a group's routes are kept completely or not at all. A topic that is missing here is
//! then known not to be in that group.

use std::collections::BTreeMap;

use raftmq_proto::absent::{AbsentGroup, AbsentGroups};

use super::limits::route_bytes;
use super::{Route, RouteTable};

/// How long the routes outlast a group's return, because it registers its topics in pages.
const RETURN_MS: u64 = 2000;
/// How long after the nameserver's start, which is time 0, a group may still be starting too.
const AWAITED_MS: u64 = 120_000;

#[derive(Debug, Default)]
pub(super) struct Departed {
    topics: BTreeMap<String, Route>,
    bytes: usize,
    /// When its leader registered again.
    returned_ms: Option<u64>,
}

impl Departed {
    pub(super) fn note_return(&mut self, now_ms: u64) {
        self.returned_ms.get_or_insert(now_ms);
    }

    fn is_outdated(&self, now_ms: u64) -> bool {
        self.returned_ms
            .is_some_and(|at| at.saturating_add(RETURN_MS) < now_ms)
    }
}

impl RouteTable {
    /// Only a leader registers topics.
    fn has_topics_of(&self, name: &str) -> bool {
        let group = self.groups.get(name);
        group.is_some_and(|it| it.highest_leader_term.is_some())
    }

    /// To be called before a group is removed. All departed routes together have at most a quarter
    /// of the table's limit.
    pub(super) fn keep_routes_of(&mut self, name: &str) {
        if !self.has_topics_of(name) {
            return;
        }
        self.departed.remove(name);
        let mut kept = Departed::default();
        for (topic, routes) in &self.topics {
            if let Some(queues) = routes.get(name) {
                kept.bytes += topic.len() + route_bytes(name);
                kept.topics.insert(topic.clone(), queues.clone());
            }
        }
        let used: usize = self.departed.values().map(|it| it.bytes).sum();
        if used + kept.bytes <= self.limits.bytes_max / 4
            && self.departed.len() < self.limits.brokers_max
        {
            self.departed.insert(name.to_owned(), kept);
        }
    }

    /// Drops the routes of groups that have returned, or that are not among the `known` ones.
    pub fn prune_departed(&mut self, known: &BTreeMap<String, String>, now_ms: u64) {
        self.departed
            .retain(|name, it| known.contains_key(name) && !it.is_outdated(now_ms));
    }

    /// Those of the `known` groups, given with their clusters, that a topic's route may lack.
    pub fn absent(
        &self,
        known: BTreeMap<String, String>,
        topic: &str,
        now_ms: u64,
    ) -> AbsentGroups {
        let absent = known.into_iter().filter_map(|(name, cluster)| {
            let kept = self.departed.get(&name);
            let kept = kept.filter(|it| !it.is_outdated(now_ms));
            let route = kept.and_then(|it| it.topics.get(topic));
            let group = AbsentGroup {
                cluster,
                is_known: kept.is_some(),
                queues: route.map(|it| it.data.clone()),
                is_plain: route.is_some_and(|it| it.is_plain),
                is_overdue: now_ms >= AWAITED_MS,
            };
            let is_returning = group.queues.is_some() && !self.has_route(topic, &name);
            (is_returning || !self.has_topics_of(&name)).then_some((name, group))
        });
        absent.collect()
    }
}
