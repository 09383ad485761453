//! `topicClusterList`: the clusters that have a topic.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Call, Command, Running};
use crate::options::{Need, Opt};

pub(super) const COMMAND: Command = Command {
    name: "topicClusterList",
    class: "TopicClusterSubCommand",
    description: "Get cluster info for topic.",
    own_options: &[Opt::value("t", "topic", Need::Required, "topic name")],
    run: |call| -> Running<'_> { Box::pin(run(call)) },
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
    if call.json(|| json!(clusters))? {
        return Ok(());
    }
    for cluster in clusters {
        writeln!(call.out, "{cluster}")?;
    }
    Ok(())
}
