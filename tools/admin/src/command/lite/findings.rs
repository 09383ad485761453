//! What `doctor` says about lite groups, and `updateTopic` about parents.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use raftmq_client::Admin;
use raftmq_proto::body::{ClusterInfo, TopicConfig, TopicRouteData, perm};
use raftmq_proto::code::response;
use raftmq_proto::lite::{bound_topic, is_parent};

use crate::command::clusters::first_config;
use crate::command::concurrently;
use crate::command::findings::{Finding, catalog};
use crate::command::live::unchecked::Unchecked;

/// Groups that are bound to something other than a parent. One broker group cannot tell, as the
/// parent may be in others.
pub(crate) async fn findings(admin: &Admin, info: &ClusterInfo, gaps: &Unchecked) -> Vec<Finding> {
    let mut requests = Vec::new();
    for data in info.broker_addr_table.values() {
        if let Some(address) = data.broker_addrs.values().next() {
            requests.push(admin.group_table(address));
        }
    }
    let tables = concurrently(requests).await.into_iter();
    let tables = Vec::from_iter(tables.filter_map(|it| gaps.ok("lite groups", it)));
    let mut bound = BTreeMap::<&str, BTreeSet<&str>>::new();
    for table in &tables {
        for group in table.subscription_group_table.values() {
            if let Some(topic) = bound_topic(group) {
                bound.entry(topic).or_default().insert(&group.group_name);
            }
        }
    }
    let requests = bound.keys().map(|topic| defect(admin, topic)).collect();
    let (defects, mut findings) = (concurrently(requests).await, Vec::new());
    for ((topic, groups), defect) in bound.iter().zip(defects) {
        let Some(defect) = defect else { continue };
        findings.extend(groups.iter().map(|group| defect(group, topic)));
    }
    findings
}

/// Makes the finding for a consumer group and the topic to which it is bound.
type Defect = fn(&dyn Display, &dyn Display) -> Finding;

async fn defect(admin: &Admin, topic: &str) -> Option<Defect> {
    match admin.topic_route(topic).await {
        Ok(route) => {
            let config = first_config(admin, topic, &route).await?;
            (!is_parent(&config)).then_some(catalog::lite_parent_not_lite)
        }
        Err(error) => (error.code() == Some(response::TOPIC_NOT_EXIST))
            .then_some(catalog::lite_parent_missing),
    }
}

/// A warning if `updateTopic` at these leaders moves a parent's lite topics.
pub(crate) async fn moves(
    admin: &Admin,
    leaders: &BTreeSet<String>,
    new: &TopicConfig,
) -> Option<String> {
    let topic = &new.topic_name;
    let route = admin.topic_route(topic).await.ok()?;
    let is_hit = is_redistributed(&route, leaders, new)
        && is_parent(&first_config(admin, topic, &route).await?);
    is_hit.then(|| {
        format!(
            "changing the writable queues moves lite topics of {topic} between broker groups: \
             their offsets restart at 0, and new messages may overtake unconsumed ones"
        )
    })
}

/// Within one broker group, a lite topic keeps its order in whichever queue its messages are.
fn is_redistributed(route: &TopicRouteData, leaders: &BTreeSet<String>, new: &TopicConfig) -> bool {
    let writable =
        |rights, queues: i32| Some(queues).filter(|it| *it > 0 && perm::is_writable(rights));
    let before = route.queue_datas.iter();
    let before =
        before.filter_map(|it| Some((&it.broker_name, writable(it.perm, it.write_queue_nums)?)));
    let before = BTreeMap::from_iter(before);
    let mut after = before.clone();
    for leader in leaders {
        let mut groups = route.broker_datas.iter();
        let group = groups.find(|it| it.broker_addrs.values().any(|address| address == leader));
        let name = group.map_or(leader, |it| &it.broker_name);
        match writable(new.perm, new.write_queue_nums) {
            Some(queues) => after.insert(name, queues),
            None => after.remove(name),
        };
    }
    let groups = BTreeSet::from_iter(before.keys().chain(after.keys()));
    before != after && !after.is_empty() && groups.len() > 1
}

#[cfg(test)]
mod tests {
    use raftmq_proto::body::{BrokerData, QueueData};

    use super::*;

    #[test]
    fn lite_topics_move_only_between_broker_groups() {
        for (groups, leaders, queues, perm, expected) in [
            ("a", "a", 8, 6, false),
            ("a", "ab", 4, 6, true),
            ("ab", "ab", 4, 6, false),
            ("ab", "ab", 8, 6, true),
            ("ab", "b", 4, 4, true),
            ("ab", "ab", 4, 4, false),
        ] {
            let mut route = TopicRouteData::default();
            for name in groups.chars().map(String::from) {
                route.broker_datas.push(BrokerData {
                    broker_name: name.clone(),
                    broker_addrs: [(0, format!("{name}:1"))].into(),
                    ..BrokerData::default()
                });
                route.queue_datas.push(QueueData {
                    broker_name: name,
                    write_queue_nums: 4,
                    perm: 6,
                    ..QueueData::default()
                });
            }
            let leaders = leaders.chars().map(|it| format!("{it}:1")).collect();
            let moves = is_redistributed(&route, &leaders, &TopicConfig::new("T", queues, perm));
            assert_eq!(moves, expected, "{groups} {leaders:?} {queues} {perm}");
        }
    }
}
