//! `topicClusterList`: the clusters that have a topic.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Call, Command};

pub(super) const COMMAND: Command = command! {
    "topicClusterList" as "TopicClusterSubCommand" => run,
    "Get cluster info for topic.",
    "t" "topic" Required "topic name",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let route = call.admin.topic_route(call.given.required("t")).await?;
    let info = call.admin.cluster_info().await?;
    let brokers: BTreeSet<&str> = route
        .broker_datas
        .iter()
        .map(|broker| broker.broker_name.as_str())
        .collect();
    let clusters: Vec<&String> = info
        .cluster_addr_table
        .iter()
        .filter(|(_, names)| names.iter().any(|name| brokers.contains(name.as_str())))
        .map(|(cluster, _)| cluster)
        .collect();
    call.print_lines(|| json!(clusters), &clusters)
}
