//! `checkExport`: whether the running RocketMQ serves an exported store, and accepts sends.

use anyhow::{Context as _, anyhow, ensure};
use raftmq_link::adoption::content::{Found, Topic, marker};
use raftmq_link::adoption::export::{Manifest, Queue, Sample};
use raftmq_link::adoption::{is_master, setting};
use raftmq_proto::adoption::OWNERS;
use raftmq_proto::message::record::RecordRef;
use serde_json::json;

use super::sides::{OldBroker, WITHIN, settings};
use super::{Call, Command, visible};

const ISSUES_SHOWN: usize = 20;

pub(super) const COMMAND: Command = command! {
    "checkExport" as "CheckExportCommand" => run,
    "Check that RocketMQ serves the store of storetool export, and accepts sends.",
    "f" "file" Required "export.json in the exported directory",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, path) = (call.admin, call.given.required("f"));
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {path}"))?;
    let manifest: Manifest = serde_json::from_slice(&bytes)
        .with_context(|| format!("{path} is not the export.json of an exported store"))?;
    let name = &manifest.broker_name;
    let no_route = format!(
        "no master of RocketMQ has the routes of {name}: stop the members of RaftMQ, run \
         deleteKvConfig -s {OWNERS} -k {name}, and start RocketMQ"
    );
    let group = admin.cluster_info().await?.broker_addr_table.remove(name);
    let address = group.and_then(|mut it| it.broker_addrs.remove(&0));
    let address = address.with_context(|| no_route.clone())?;
    let running = settings(admin, &address).await.context(no_route.clone())?;
    ensure!(is_master(&running, name) == Ok(true), "{no_route}");

    let (master, mut issues) = (OldBroker(admin, &address), Vec::new());
    for (topic, queues) in &manifest.queues {
        for (id, queue) in queues {
            let issue = compare(Topic(&master, topic), *id, queue).await;
            let issue = issue.map_err(|why| anyhow!(why))?;
            issues.extend(issue.map(|it| format!("{topic}/{id} {it}")));
        }
    }
    let groups = admin.group_table(&address).await?.subscription_group_table;
    let is_off = |name: &&String| !groups.get(*name).is_some_and(|it| it.consume_enable);
    let off = manifest.groups.iter().filter(is_off);
    issues.extend(off.map(|it| format!("consumer group {it} is missing or disabled")));
    let offsets = master.offsets().await?;
    for (key, queues) in &manifest.offsets {
        let found = |id| offsets.get(key).and_then(|it| it.get(id));
        let is_behind = queues.iter().any(|(id, it)| found(id) < Some(it));
        issues.extend(is_behind.then(|| format!("{key} has lower offsets than were exported")));
    }
    if manifest.creates_groups && setting(&running, "autoCreateSubscriptionGroup") != "true" {
        issues.push("it creates no consumer groups: set autoCreateSubscriptionGroup=true".into());
    }
    // A broker that has another store is not written to.
    if issues.is_empty()
        && let Err(error) = admin.invoke(&address, marker("checkExport"), WITHIN).await
    {
        issues.push(format!("a send has failed: {error}"));
    }

    let queues: usize = manifest.queues.values().map(|it| it.len()).sum();
    call.json(|| json!({"address": address, "queues": queues, "issues": issues}))?;
    for issue in issues.iter().take(ISSUES_SHOWN) {
        call.note(format!("issue: {}", visible(issue)))?;
    }
    if issues.is_empty() {
        let text = format!("{address} serves all {queues} exported queues, and accepts sends");
        call.note(visible(&text))?;
    }
    ensure!(
        issues.is_empty(),
        "{} issue(s) at {address}, whose storePathCommitLog is '{}': start RocketMQ with the \
         config file of the export",
        issues.len(),
        setting(&running, "storePathCommitLog")
    );
    Ok(())
}

/// The first way in which a queue differs from its export.
async fn compare(topic: Topic<'_>, id: i32, queue: &Queue) -> Result<Option<String>, String> {
    let end = topic.end(id).await?;
    if end < queue.end {
        return Ok(Some(format!("ends at offset {end}, not at {}", queue.end)));
    }
    for sample in &queue.samples {
        let cause = match topic.read(id, sample.0).await? {
            Found::Record(it) if RecordRef::parse(&it).map(Sample::from) == Ok(*sample) => continue,
            Found::Record(_) => "it has another message there".to_owned(),
            Found::Expired => "its log does not have it".to_owned(),
            Found::Unknown(why) => why,
        };
        return Ok(Some(format!("lacks offset {}: {cause}", sample.0)));
    }
    Ok(None)
}
