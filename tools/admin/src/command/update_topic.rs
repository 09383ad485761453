//! `updateTopic`: creates or changes a topic at one broker or in a cluster.

use futures::future::{join, join_all};
use raftmq_client::Admin;
use raftmq_proto::body::{
    TOPIC_SYS_FLAG_UNIT, TOPIC_SYS_FLAG_UNIT_SUB, TopicConfig, perm, to_json,
};
use raftmq_proto::code::request;
use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Command, clusters, order_conf};
use crate::command::dedup::Windows;
use crate::command::resets::{WARNING_WITHIN, warn_of_resets};
use crate::command::rollout::{Rollout, naming, servers};
use crate::options::Given;
use crate::text::java_map;

pub(crate) const COMMAND: Command = command! {
    "updateTopic" as "UpdateTopicSubCommand" => run,
    "Update or create topic.",
    use clusters::OF_TOPIC_BROKER,
    use clusters::OF_TOPIC_CLUSTER,
    "a" "attributes" Optional "attribute(+a=b,+c=d,-e)",
    "t" "topic" Required "topic name",
    "r" "readQueueNums" Optional "set read queue nums",
    "w" "writeQueueNums" Optional "set write queue nums",
    "p" "perm" Optional "set topic's permission(2|4|6), intro[2:W 4:R; 6:RW]",
    "o" "order" Optional "set topic's order(true|false)",
    "u" "unit" Optional "is unit topic (true|false)",
    "s" "hasUnitSub" Optional "has unit sub (true|false)",
};

/// A warning if an update leaves messages in queues that consumers no longer read. Omitting `-r`
/// does that to a topic with more than 8 queues.
async fn hidden(admin: &Admin, address: &str, new: &TopicConfig) -> Option<String> {
    let (topic, kept) = (&new.topic_name, new.read_queue_nums);
    let stats = tokio::time::timeout(WARNING_WITHIN, admin.topic_stats_at(address, topic));
    let Ok(stats) = stats.await else {
        return Some(format!(
            "{address} is slow, so the messages that fewer queues would hide were not counted"
        ));
    };
    let queues = stats.ok()?.offset_table.into_iter();
    let lost = queues.filter(|(queue, _)| queue.queue_id >= kept);
    let count: i64 = lost.map(|(_, it)| it.max_offset - it.min_offset).sum();
    (count > 0).then(|| {
        format!(
            "this hides {count} message(s) of topic {topic} at {address} from its consumers, \
             because only {kept} queue(s) stay readable; raise -r again to undo that"
        )
    })
}

/// Warns of what an update does to the order and the visibility of messages.
pub(super) async fn warn_before(admin: &Admin, addresses: &BTreeSet<String>, config: &TopicConfig) {
    let (read, write) = (config.read_queue_nums, config.write_queue_nums);
    if write > read {
        eprintln!("warning: consumers read only {read} of the {write} write queues; raise -r");
    }
    let reordering = super::scaling::reordering(admin, addresses, config);
    let moves = super::lite::moves(admin, addresses, config);
    let warnings = tokio::time::timeout(WARNING_WITHIN, join(reordering, moves));
    let counts = addresses.iter().map(|it| hidden(admin, it, config));
    let (warnings, hidden) = join(warnings, join_all(counts)).await;
    let (reordering, moves) = warnings.unwrap_or_default();
    for warning in moves.or(reordering).iter().chain(hidden.iter().flatten()) {
        eprintln!("warning: {warning}");
    }
}

/// Warns if the update does not have the effect that one would expect.
pub(super) async fn warn_after(admin: &Admin, addresses: &[&String], config: &TopicConfig) {
    let topic = &config.topic_name;
    let (differing, spread) = Windows::of_topic(admin, topic).await.findings();
    for found in differing.iter().chain(&spread) {
        eprintln!("warning: {}\n     do: {}", found.what, found.remedy);
    }
    for address in addresses {
        let stored = tokio::time::timeout(WARNING_WITHIN, admin.topic_config(address, topic)).await;
        if matches!(stored, Ok(Ok(it)) if it.write_queue_nums < config.write_queue_nums) {
            eprintln!(
                "warning: the new queues at {address} become writable after newQueueWaitSeconds, \
                 so that broadcasting consumers find them first"
            );
        }
    }
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let config = config(
        call.given,
        TopicConfig::new(call.given.required("t"), 8, perm::READ | perm::WRITE),
    )?;
    let admin = call.admin;
    let to_one = call.given.value("b").map(ToOwned::to_owned);
    let cluster = call.given.value("c").unwrap_or_default().to_owned();
    let leaders = clusters::chosen(admin, call.given).await?;
    let topic = &config.topic_name;
    let (mut order, mut name_servers) = (None, &[][..]);
    if config.order {
        let names = match &to_one {
            Some(address) => vec![clusters::group_of(admin, address).await?],
            None => {
                let info = admin.cluster_info().await?;
                let groups = clusters::groups(&info, &cluster)?;
                let names = groups.into_iter().map(|group| group.broker_name.clone());
                // Without a group that is down, producers would move its keys to the others.
                let mut names = Vec::from_iter(names.chain(leaders.absent.iter().cloned()));
                names.sort();
                names.dedup();
                names
            }
        };
        let parts: Vec<String> = names
            .iter()
            .map(|name| format!("{name}:{}", config.write_queue_nums))
            .collect();
        let conf = parts.join(";");
        let whole = match to_one {
            Some(_) => order_conf::with_part(admin, topic, &conf).await?,
            None => conf.clone(),
        };
        name_servers = admin.instance().name_servers().addresses();
        let of = if to_one.is_some() {
            "broker"
        } else {
            "cluster"
        };
        let line = format!("set {of} orderConf. isOrder=true, orderConf=[{conf}]");
        order = Some((whole, line));
    }
    let changes = [naming(request::UPDATE_AND_CREATE_TOPIC, "topic", topic)];
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, name_servers).await?;
    let kept = |address| async move {
        self::config(call.given, admin.topic_config(address, topic).await?)
    };
    join(
        warn_before(admin, &leaders.addresses, &config),
        warn_of_resets("alterTopic", &leaders.addresses, &config, kept),
    )
    .await;
    let what = format!("update of topic {topic}");
    let update = |address| admin.update_topic(address, &config);
    let addresses = servers(rollout.each(&what, &leaders.addresses, update).await);
    if addresses.is_empty() {
        return rollout.finish_at(&leaders);
    }
    warn_after(admin, &addresses, &config).await;
    let created = |address| format!("create topic to {address} success.");
    let mut lines = Vec::from_iter(addresses.iter().map(created));
    if let Some((whole, line)) = order
        && order_conf::set(&mut rollout, admin, topic, Some(&whole)).await
    {
        // With one broker, RocketMQ prints this line first.
        let at = if to_one.is_some() { 0 } else { lines.len() };
        lines.insert(at, line);
    }
    lines.push(describe(&config));
    let config: serde_json::Value = serde_json::from_slice(&to_json(&config))?;
    let json = || serde_json::json!({"brokers": addresses, "topicConfig": config});
    call.print_lines(json, lines)?;
    rollout.finish_at(&leaders)
}

/// `base` with the options that were given. Its attributes are changes.
pub(super) fn config(given: &Given, base: TopicConfig) -> anyhow::Result<TopicConfig> {
    let mut flags = base.topic_sys_flag;
    for (key, flag) in [("u", TOPIC_SYS_FLAG_UNIT), ("s", TOPIC_SYS_FLAG_UNIT_SUB)] {
        if given.has(key) {
            flags = if given.truth(key) {
                flags | flag
            } else {
                flags & !flag
            };
        }
    }
    Ok(TopicConfig {
        attributes: attributes(given.value("a").unwrap_or_default())?,
        read_queue_nums: given.number("r", base.read_queue_nums)?,
        write_queue_nums: given.number("w", base.write_queue_nums)?,
        perm: given.number("p", base.perm)?,
        topic_sys_flag: flags,
        order: if given.has("o") {
            given.truth("o")
        } else {
            base.order
        },
        ..base
    })
}

/// `+key=value` sets, `-key` removes; several are separated by commas.
pub(super) fn attributes(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut attributes = BTreeMap::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (key, value) = match part.split_once('=') {
            Some((key, value)) => {
                anyhow::ensure!(
                    key.contains('+'),
                    "add/alter attribute format is wrong: {key}"
                );
                (key, value)
            }
            None => {
                anyhow::ensure!(
                    part.contains('-'),
                    "delete attribute format is wrong: {part}"
                );
                (part, "")
            }
        };
        let old = attributes.insert(key.trim().to_owned(), value.trim().to_owned());
        anyhow::ensure!(old.is_none(), "key duplication: {key}");
    }
    Ok(attributes)
}

/// The form in which RocketMQ prints a topic's configuration.
pub(super) fn describe(config: &TopicConfig) -> String {
    let letter = |bit: i32, letter: char| if config.perm & bit != 0 { letter } else { '-' };
    format!(
        "TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={}{}{}, \
         topicFilterType={}, topicSysFlag={}, order={}, attributes={}]",
        config.topic_name,
        config.read_queue_nums,
        config.write_queue_nums,
        letter(perm::READ, 'R'),
        letter(perm::WRITE, 'W'),
        letter(perm::INHERIT, 'X'),
        config.topic_filter_type.name(),
        config.topic_sys_flag,
        config.order,
        java_map(&config.attributes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_described_as_in_rocketmq() {
        let config = TopicConfig {
            attributes: attributes("+a=b,-c").unwrap(),
            ..TopicConfig::new("T", 8, 6)
        };
        assert_eq!(
            describe(&config),
            "TopicConfig [topicName=T, readQueueNums=8, writeQueueNums=8, perm=RW-, \
             topicFilterType=SINGLE_TAG, topicSysFlag=0, order=false, attributes={+a=b, -c=}]"
        );
    }

    #[test]
    fn bad_attributes_are_named() {
        let refused = |text| attributes(text).unwrap_err().to_string();
        assert_eq!(refused("a=b"), "add/alter attribute format is wrong: a");
        assert_eq!(refused("a"), "delete attribute format is wrong: a");
        assert_eq!(refused("+a=b,+a=c"), "key duplication: +a");
        assert!(attributes("").unwrap().is_empty());
    }
}
