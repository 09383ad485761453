//! `topicList`: the topics the nameservers know, on demand with their clusters and consumer groups.

use raftmq_proto::body::{ClusterInfo, TopicRouteData};
use raftmq_proto::message::name;
use serde::Serialize;
use serde_json::json;

use super::{Call, Command};
use crate::text::front;

pub(crate) const COMMAND: Command = command! {
    "topicList" as "TopicListSubCommand" => run,
    "Fetch all topic list from name server.",
    "c" "clusterModel" Flag "clusterModel",
};

#[derive(Default, Serialize)]
struct Row {
    cluster: String,
    topic: String,
    #[serde(rename = "consumerGroups")]
    groups: Vec<String>,
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    if !call.given.has("c") {
        let list = call.admin.topic_list().await?;
        return call.print_lines(|| json!(list.topic_list), &list.topic_list);
    }
    let clusters = call.admin.cluster_info().await?;
    let (admin, clusters, mut lookups) = (call.admin, &clusters, Vec::new());
    for topic in call.admin.topic_list().await?.topic_list {
        if name::is_retry_topic(&topic) || name::is_dlq_topic(&topic) {
            continue;
        }
        // A topic that is not served right now is listed all the same, as in RocketMQ.
        lookups.push(async move {
            let mut row = Row {
                topic,
                ..Row::default()
            };
            if let Ok(route) = admin.topic_route(&row.topic).await {
                let groups = admin.topic_consumers(&row.topic).await.unwrap_or_default();
                row.cluster = cluster_of(clusters, &route).cloned().unwrap_or_default();
                row.groups = groups.group_list.into_iter().collect();
            }
            row
        });
    }
    let rows = super::concurrently(lookups).await;
    if call.json(|| json!(rows))? {
        return Ok(());
    }
    writeln!(
        call.out,
        "{:<20}  {:<48}  {:<48}",
        "#Cluster Name", "#Topic", "#Consumer Group"
    )?;
    for row in &rows {
        let groups = if row.groups.is_empty() {
            &[String::new()][..]
        } else {
            &row.groups
        };
        for group in groups {
            writeln!(
                call.out,
                "{:<20}  {:<64}  {:<64}",
                front(&row.cluster, 20),
                front(&row.topic, 64),
                front(group, 64)
            )?;
        }
    }
    Ok(())
}

fn cluster_of<'a>(clusters: &'a ClusterInfo, route: &TopicRouteData) -> Option<&'a String> {
    let broker_name = &route.broker_datas.first()?.broker_name;
    let mut clusters = clusters.cluster_addr_table.iter();
    Some(clusters.find(|(_, names)| names.contains(broker_name))?.0)
}
