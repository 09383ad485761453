//! Clients and tools that were not upgraded work with members that were.

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::subject::Subject;
use serde_json::Value;

use crate::earlier;

const MESSAGES: usize = 300;

/// The earlier `quickstart` sends and consumes, and the earlier `mqadmin` shows the cluster, the topic and the members.
#[test]
fn earlier_clients_and_tools_work_with_current_members() -> Result<()> {
    for format in earlier::FORMATS {
        run_tools(format).with_context(|| format!("the tools of format {format}"))?;
    }
    Ok(())
}

fn run_tools(format: u64) -> Result<()> {
    let Some(earlier) = earlier::programs(format)? else {
        return Ok(());
    };
    let mut cluster = Cluster::start(Options::default())?;
    // Producers take the route of TBW102 for topics that do not exist yet. A new group creates TBW102 a moment after it
    // has elected a leader.
    cluster.wait_topic("TBW102")?;
    let quickstart = earlier.program("quickstart")?;
    let count = MESSAGES.to_string();
    let sent = cluster.tool(&quickstart, &["producer", "-c", &count])?;
    let acked = sent.matches("sendStatus=SEND_OK").count();
    ensure!(acked == MESSAGES, "{acked} acknowledged sends: {sent}");
    // The consumer ends once it has had this many different messages.
    cluster.tool(&quickstart, &["consumer", "-c", &count])?;

    let table = cluster.tool(&earlier.admin, &["clusterList"])?;
    for address in cluster.addresses() {
        ensure!(table.contains(&address), "{address} is missing: {table}");
    }
    let table = cluster.tool(&earlier.admin, &["topicStatus", "-t", "TopicTest"])?;
    ensure!(messages(&table)? == MESSAGES, "{table}");
    let status = cluster.tool(&earlier.admin, &["memberStatus", "-g", GROUP, "--json"])?;
    let status: Value = serde_json::from_str(&status).context("the JSON of memberStatus")?;
    let members = status["members"].as_array().context("no members")?;
    let all_answer = members.iter().all(|member| member["answers"] == true);
    ensure!(members.len() == 3 && all_answer, "{status}");
    if format >= 2 {
        cluster.tool(
            &earlier.admin,
            &["updateTopic", "-c", "RaftCluster", "-t", "ByOldTool"],
        )?;
        cluster.wait_topic("ByOldTool")?;
        let table = cluster.tool(&earlier.admin, &["statsAll"])?;
        ensure!(table.contains("TopicTest"), "{table}");
        cluster.tool(
            &earlier.admin,
            &["deleteTopic", "-c", "RaftCluster", "-t", "ByOldTool"],
        )?;
        let leader = cluster.wait_leader()?;
        ensure!(!cluster.has_topic(leader, "ByOldTool")?, "not deleted");
    }
    cluster.passed()
}

/// Sums up the rows of `topicStatus`: broker name, queue, smallest offset, one above the largest, time.
fn messages(table: &str) -> Result<usize> {
    let mut sum = 0;
    for row in table.lines().filter(|line| line.starts_with(GROUP)) {
        let words: Vec<&str> = row.split_whitespace().collect();
        let [_, _, min, max, ..] = words[..] else {
            anyhow::bail!("what is '{row}'?");
        };
        sum += max.parse::<usize>()? - min.parse::<usize>()?;
    }
    Ok(sum)
}
