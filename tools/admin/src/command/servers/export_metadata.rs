//! `exportMetadata`: topics and consumer groups, apart from those that are RocketMQ's own.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_client::Admin;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::{
    SubscriptionGroupConfig, SubscriptionGroupWrapper, TopicConfig, TopicConfigSerializeWrapper,
};
use raftmq_proto::message::name;
use serde_json::json;

use super::{Call, Command, clusters, export};

pub(super) const COMMAND: Command = command! {
    "exportMetadata" as "ExportMetadataCommand" => run,
    "Export metadata.",
    "c" "clusterName" Optional "choose a cluster to export | default all",
    "b" "brokerAddr" Optional "choose a broker to export",
    use export::folder("export metadata.json path | default /tmp/rocketmq/export"),
    "t" "topic" Flag "only export topic metadata",
    "g" "subscriptionGroup" Flag "only export subscriptionGroup metadata",
    "s" "specialTopic" Flag "need retryTopic and dlqTopic",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let retry_topics = given.has("s");
    let (name, with_topics, with_groups) = match (given.has("t"), given.has("g")) {
        (true, _) => ("topic.json", true, false),
        (false, true) => ("subscriptionGroup.json", false, true),
        (false, false) => ("metadata.json", true, true),
    };
    // For a single broker RocketMQ exports the broker's answer, which has the version of the table.
    if let (Some(address), true) = (given.value("b"), with_topics != with_groups) {
        let document = if with_topics {
            json!(user_topics(admin, address, retry_topics).await?)
        } else {
            json!(user_groups(admin, address).await?)
        };
        return export::save(&mut call, name, &document);
    }
    let brokers = match (given.value("b"), given.value("c")) {
        (Some(address), _) => [address.to_owned()].into(),
        (None, Some(cluster)) => all_leaders(admin, cluster).await?,
        (None, None) => {
            let mut all = BTreeSet::new();
            for cluster in admin.cluster_info().await?.cluster_addr_table.keys() {
                all.extend(all_leaders(admin, cluster).await?);
            }
            all
        }
    };
    let mut topics: BTreeMap<String, TopicConfig> = BTreeMap::new();
    let mut groups: BTreeMap<String, SubscriptionGroupConfig> = BTreeMap::new();
    // The number of a topic's queues is the sum over all broker groups. The same holds for the
    // retry queues of a consumer group.
    for address in &brokers {
        if with_topics {
            let table = user_topics(admin, address, retry_topics).await?;
            for (name, mut topic) in table.topic_config_table {
                if let Some(before) = topics.get(&name) {
                    topic.read_queue_nums += before.read_queue_nums;
                    topic.write_queue_nums += before.write_queue_nums;
                }
                topics.insert(name, topic);
            }
        }
        if with_groups {
            let table = user_groups(admin, address).await?;
            for (name, mut group) in table.subscription_group_table {
                if let Some(before) = groups.get(&name) {
                    group.retry_queue_nums += before.retry_queue_nums;
                }
                groups.insert(name, group);
            }
        }
    }
    let mut document = json!({"exportTime": now_ms()});
    if with_topics {
        document["topicConfigTable"] = json!(topics);
    }
    if with_groups {
        document["subscriptionGroupTable"] = json!(groups);
    }
    export::save(&mut call, name, &document)
}

/// Leaders of all groups of a cluster. Fails if one has none: an export that lacks its topics would look whole.
async fn all_leaders(admin: &Admin, cluster: &str) -> anyhow::Result<BTreeSet<String>> {
    let leaders = clusters::leaders(admin, cluster).await?;
    leaders.of_all_groups()?;
    Ok(leaders.addresses)
}

/// The broker's topics that applications made.
pub(super) async fn user_topics(
    admin: &Admin,
    address: &str,
    retry_topics: bool,
) -> raftmq_client::Result<TopicConfigSerializeWrapper> {
    let mut table = admin.topic_table(address).await?;
    let system = admin.system_topics(address).await?.topic_list;
    table.topic_config_table.retain(|topic, _| {
        let is_retry = name::is_retry_topic(topic) || name::is_dlq_topic(topic);
        !system.contains(topic) && !name::is_system_topic(topic) && (retry_topics || !is_retry)
    });
    Ok(table)
}

/// The broker's consumer groups that applications made.
pub(super) async fn user_groups(
    admin: &Admin,
    address: &str,
) -> raftmq_client::Result<SubscriptionGroupWrapper> {
    let mut table = admin.group_table(address).await?;
    table
        .subscription_group_table
        .retain(|group, _| !name::is_system_group(group));
    Ok(table)
}
