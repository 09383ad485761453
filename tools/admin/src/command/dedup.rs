//! Where the promise of `dedup.window` does not hold: a broker group knows only its own messages.

use std::collections::BTreeMap;

use raftmq_client::Admin;
use raftmq_proto::body::{ClusterInfo, TopicConfig, perm};
use raftmq_proto::dedup;

use super::concurrently;
use super::live::unchecked::Unchecked;
use super::message_text::visible;
use crate::command::findings::{Finding, catalog};

/// For each topic, its window in seconds (0 for none) in each broker group that takes its sends.
#[derive(Default)]
pub(crate) struct Windows(BTreeMap<String, BTreeMap<String, u64>>);

impl Windows {
    /// Of all topics. A broker group that does not respond is left out.
    pub(crate) async fn of_cluster(admin: &Admin, info: &ClusterInfo, gaps: &Unchecked) -> Windows {
        let (mut names, mut requests) = (Vec::new(), Vec::new());
        for (name, group) in &info.broker_addr_table {
            if let Some(address) = group.broker_addrs.values().next()
                && info.broker_addr_table.len() > 1
            {
                names.push(name);
                requests.push(admin.topic_table(address));
            }
        }
        let mut windows = Windows::default();
        for (name, table) in names.into_iter().zip(concurrently(requests).await) {
            let table = gaps.ok("deduplication", table);
            for topic in table.iter().flat_map(|it| it.topic_config_table.values()) {
                windows.add(name, topic);
            }
        }
        windows
    }

    /// Of one topic; empty if its route is unknown.
    pub(crate) async fn of_topic(admin: &Admin, topic: &str) -> Windows {
        let route = admin.topic_route(topic).await.unwrap_or_default();
        let (mut names, mut requests) = (Vec::new(), Vec::new());
        for group in &route.broker_datas {
            if let Some(address) = group.broker_addrs.values().next() {
                names.push(&group.broker_name);
                requests.push(admin.topic_config(address, topic));
            }
        }
        let mut windows = Windows::default();
        if names.len() > 1 {
            for (name, config) in names.into_iter().zip(concurrently(requests).await) {
                config.iter().for_each(|config| windows.add(name, config));
            }
        }
        windows
    }

    fn add(&mut self, group: &str, topic: &TopicConfig) {
        if perm::is_writable(topic.perm) && topic.write_queue_nums > 0 {
            let seconds = dedup::window(topic).map_or(0, |window| window.as_secs());
            let groups = self.0.entry(topic.topic_name.clone()).or_default();
            groups.insert(group.to_owned(), seconds);
        }
    }

    /// The topics whose broker groups disagree, and advice about those that are only spread.
    pub(crate) fn findings(&self) -> (Vec<Finding>, Vec<Finding>) {
        let (mut problems, mut advice) = (Vec::new(), Vec::new());
        for (topic, groups) in &self.0 {
            let (topic, longest) = (visible(topic), groups.values().max().unwrap_or(&0));
            if groups.values().any(|seconds| seconds != longest) {
                let each = groups
                    .iter()
                    .map(|(name, it)| format!("{it} in {}", visible(name)));
                let each = each.collect::<Vec<_>>().join(", ");
                problems.push(catalog::dedup_windows_differ(&topic, &each, longest));
            } else if *longest > 0 && groups.len() > 1 {
                advice.push(catalog::dedup_spread(&topic, &groups.len()));
            }
        }
        (problems, advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_with_several_writable_groups_are_reported() {
        let mut windows = Windows::default();
        for (topic, group, perm, seconds) in [
            ("alone", "a", 6, "120"),
            ("alone", "draining", 4, "0"),
            ("differs", "a", 6, "120"),
            ("differs", "b", 6, "0"),
            ("plain", "a", 6, "0"),
            ("plain", "b", 6, "0"),
            ("spread", "a", 6, "60"),
            ("spread", "b", 6, "60"),
        ] {
            let mut config = TopicConfig::new(topic, 4, perm);
            config
                .attributes
                .insert(dedup::WINDOW.into(), seconds.into());
            windows.add(group, &config);
        }
        let (problems, advice) = windows.findings();
        assert_eq!((problems.len(), advice.len()), (1, 1));
        let expected = "topic differs differ in dedup.window: 120 in a, 0 in b";
        assert!(problems[0].what.ends_with(expected));
        assert!(advice[0].what.starts_with("topic spread has"));
    }
}
