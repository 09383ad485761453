//! `deleteSubGroup`: deletes a consumer group.

use raftmq_proto::code::request;
use raftmq_proto::message::name;
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::delete_topic::{delete_in_turn, delete_route};
use crate::command::rollout::{Rollout, naming, servers};

pub(super) const COMMAND: Command = command! {
    "deleteSubGroup" as "DeleteSubscriptionGroupCommand" => run,
    "Delete subscription group from broker.",
    "b" "brokerAddr" OneOf "delete subscription group from which broker",
    "c" "clusterName" OneOf "delete subscription group from which cluster",
    "g" "groupName" Required "subscription group name",
    "r" "removeOffset" Optional "remove offset",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let group = call.given.required("g");
    let with_offsets = call.given.boolean("r", false)?;
    let cluster = call.given.value("c");
    let admin = call.admin;
    let leaders = clusters::chosen(admin, call.given).await?;
    let mut changes = vec![naming(
        request::DELETE_SUBSCRIPTIONGROUP,
        "groupName",
        group,
    )];
    let (mut topics, mut name_servers) = (Vec::new(), &[][..]);
    if cluster.is_some() {
        // The group's retry and dead-letter topics are deleted too, as in RocketMQ.
        topics = vec![name::retry_topic(group), name::dlq_topic(group)];
        name_servers = admin.instance().name_servers().addresses();
    }
    for topic in &topics {
        changes.push(naming(request::DELETE_TOPIC_IN_BROKER, "topic", topic));
    }
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, name_servers).await?;
    let what = format!("deletion of consumer group {group}");
    let delete = |address| admin.delete_group(address, group, with_offsets);
    let done = servers(rollout.each(&what, &leaders.addresses, delete).await);
    let mut lines = Vec::new();
    for address in &done {
        let of_cluster = cluster.map_or_else(String::new, |name| format!(" in cluster [{name}]"));
        lines.push(format!(
            "delete subscription group [{group}] from broker [{address}]{of_cluster} success."
        ));
    }
    let mut deleted = Vec::new();
    for topic in &topics {
        let what = format!("deletion of topic {topic}");
        let delete = |address| delete_in_turn(admin, address, topic);
        deleted.push((topic, rollout.each(&what, done.clone(), delete).await));
    }
    let cluster = cluster.unwrap_or_default();
    let counts = deleted.iter().flat_map(|(_, counts)| counts);
    let total: Option<u64> = counts.map(|(_, count)| *count).sum();
    for (topic, counts) in deleted {
        let count = counts.len();
        if count == leaders.addresses.len() {
            lines.push(format!(
                "delete topic [{topic}] from cluster [{cluster}] success."
            ));
        }
        if count > 0 && delete_route(&mut rollout, admin, cluster, topic).await {
            lines.push(format!("delete topic [{topic}] from NameServer success."));
        }
        for (address, removed) in counts {
            if let Some(removed @ 1..) = removed {
                lines.push(format!(
                    "removed {removed} message(s) of topic {topic} at {address}"
                ));
            }
        }
    }
    let json = || json!({"group": group, "brokers": done, "deleted": total});
    call.print_lines(json, lines)?;
    rollout.finish_at(&leaders)
}
