//! What `doctor` says about metadata that differs, retirements, resizes, and unread messages that
//! have expired.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_proto::body::{ClusterInfo, SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::dedup;
use raftmq_scaling::inventory::{Difference, Inventory, Item, State};
use raftmq_scaling::resize::Stage;
use raftmq_scaling::{Query, Status, layout};

use super::cluster::Group;
use super::status::{resizes, survey};
use crate::command::clusters;
use crate::command::findings::{Finding, catalog};
use crate::command::live::unchecked::Unchecked;

/// A stage before the draining takes well under a second.
const STUCK_MS: i64 = 10_000;
/// By default, the log is trimmed once a day.
const EXPIRED_WITHIN_MS: i64 = 24 * 3600 * 1000;
const LISTED_MAX: usize = 10;

/// The problems and the advice.
pub(crate) async fn findings(
    admin: &Admin,
    info: &ClusterInfo,
    gaps: &Unchecked,
) -> (Vec<Finding>, Vec<Finding>) {
    let (mut problems, mut advice) = (Vec::new(), Vec::new());
    let query = Query {
        expired_within_ms: Some(EXPIRED_WITHIN_MS),
        ..Query::default()
    };
    let (statuses, outcome) = survey(admin, info, &query).await;
    gaps.ok("scaling", outcome);
    for status in statuses {
        of_status(&status, &mut problems, &mut advice);
    }
    for names in info.cluster_addr_table.values() {
        let mut requests = Vec::new();
        for name in names {
            if let Some(data) = info.broker_addr_table.get(name).filter(|_| names.len() > 1) {
                requests.push(async move {
                    let inventory = Group::once(admin, data).inventory().await;
                    Some((name, gaps.ok("scaling", inventory)?))
                });
            }
        }
        of_cluster(
            join_all(requests).await.into_iter().flatten().collect(),
            &mut problems,
            &mut advice,
        );
    }
    (problems, advice)
}

fn of_status(status: &Status, problems: &mut Vec<Finding>, advice: &mut Vec<Finding>) {
    let name = &status.broker_name;
    advice.extend(status.retirement.map(|_| catalog::group_retiring(name)));
    for it in &status.unread {
        problems.push(catalog::expired_unread(
            &it.expired,
            &it.topic,
            name,
            &it.group,
        ));
    }
    for (topic, report) in resizes(status) {
        let is_early = report.state.stage < Stage::Draining;
        if (is_early || report.error.is_some()) && status.now_ms - report.state.since_ms > STUCK_MS
        {
            problems.push(catalog::resize_stuck(&topic, name));
        } else {
            advice.push(catalog::resize_running(&topic, name));
        }
    }
}

/// Whether a difference is harmful; `None` if it is normal. A topic may be placed in some broker
/// groups on purpose, and rates may differ.
fn is_problem(difference: &Difference, source: &Inventory, own: &Inventory) -> Option<bool> {
    match (source.items.get(&difference.item)?, difference.state) {
        // Consumers create their group where they need it.
        (Item::Group(group), State::Missing) => {
            let consumed = source
                .topics()
                .filter(|it| it.1.consumers.contains(&group.group_name));
            let mut is_here = consumed.map(|it| own.topic(it.0).is_some()).peekable();
            let may_come = is_here.peek().is_none() || is_here.any(|it| it);
            (may_come && **group != SubscriptionGroupConfig::new(&group.group_name)).then_some(true)
        }
        (Item::Topic(_), State::Missing) => Some(false),
        (_, State::Differs) => Some(!difference.item.starts_with("Quota:")),
        (_, state) => state.is_copied().then_some(true),
    }
}

fn of_cluster(
    mut all: BTreeMap<&String, Inventory>,
    problems: &mut Vec<Finding>,
    advice: &mut Vec<Finding>,
) {
    let mut layouts = BTreeMap::<String, (BTreeSet<u64>, bool)>::new();
    let items = all
        .iter_mut()
        .flat_map(|(name, it)| it.items.values_mut().map(move |it| (name, it)));
    for (name, item) in items {
        if let Item::Topic(topic) = item {
            // Windows have a finding of their own.
            topic.config.attributes.remove(dedup::WINDOW);
            let (numbers, is_resizing) =
                layouts.entry(topic.config.topic_name.clone()).or_default();
            numbers.insert(layout::number(&topic.config));
            // A renamed broker group is in the layout under its former name, so it has none.
            let layout = layout::Layout::of(&topic.config);
            numbers.extend(
                layout
                    .filter(|it| !it.queues.contains_key(*name))
                    .map(|_| 0),
            );
            *is_resizing |= topic.resize.is_some();
        }
    }
    for (topic, _) in layouts
        .iter()
        .filter(|(_, (numbers, is_resizing))| numbers.len() > 1 && !is_resizing)
    {
        problems.push(catalog::layouts_differ(topic));
    }
    let (others, mut reported) = (Vec::from_iter(all.values()), BTreeSet::new());
    for (from, source) in &all {
        let mut found = Vec::new();
        for (name, own) in all.iter().filter(|it| it.1.is_writable) {
            let mut differences = own.differences(source, &others, &[]);
            differences.retain(|it| it.state.is_copied() && !reported.contains(&it.item));
            for (is_bad, list) in [(true, &mut *problems), (false, &mut *advice)] {
                let items = differences
                    .iter()
                    .filter(|it| is_problem(it, source, own) == Some(is_bad));
                let items = Vec::from_iter(items.map(|it| it.item.clone()));
                if !items.is_empty() {
                    let (count, first) =
                        (items.len(), items[..items.len().min(LISTED_MAX)].join(", "));
                    list.push(catalog::metadata_differs(name, from, &count, &first));
                }
                found.extend(items);
            }
        }
        reported.extend(found);
    }
}

/// A warning if `updateTopic` at these leaders moves the keys of an ordered topic.
pub(crate) async fn reordering(
    admin: &Admin,
    leaders: &BTreeSet<String>,
    new: &TopicConfig,
) -> Option<String> {
    let topic = &new.topic_name;
    let route = admin.topic_route(topic).await.ok()?;
    let old = clusters::first_config(admin, topic, &route).await?;
    let stays = |leader: &String| {
        let group = route
            .broker_datas
            .iter()
            .find(|it| it.broker_addrs.values().any(|address| address == leader));
        let queues = group.and_then(|group| {
            route
                .queue_datas
                .iter()
                .find(|it| it.broker_name == group.broker_name)
        });
        queues.is_some_and(|it| (it.write_queue_nums, it.perm) == (new.write_queue_nums, new.perm))
    };
    let is_ordered = old.order
        || old
            .attributes
            .get("message.type")
            .is_some_and(|it| it == "FIFO");
    (is_ordered && !leaders.iter().all(stays)).then(|| {
        format!(
            "changing the queues remaps the keys of topic {topic}, so messages may be reordered; \
             resizeTopic keeps their order"
        )
    })
}
