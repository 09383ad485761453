//! `getConsumerConfig`: a consumer group's settings at each broker group.

use futures::future::join_all;
use raftmq_proto::body::{SubscriptionGroupConfig, to_json};
use serde_json::{Value, json};

use super::{Call, Command, config};
use crate::command::clusters::Done;

pub(super) const COMMAND: Command = command! {
    "getConsumerConfig" as "GetConsumerConfigSubCommand" => run,
    "Get consumer config by subscription group name.",
    "g" "groupName" Required "subscription group name",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let group = call.given.required("g");
    let info = call.admin.cluster_info().await?;
    let (admin, mut requests) = (call.admin, Vec::new());
    for (broker, data) in info.broker_addr_table {
        requests.push(async move {
            // The leader, if there is one.
            let Some(address) = data.broker_addrs.values().next() else {
                return Ok(None);
            };
            let config = admin.group_config(address, group).await?;
            Ok(config.map(|config| (data.cluster, broker, config)))
        });
    }
    let (mut all, mut done) = (Vec::new(), Done::default());
    for outcome in join_all(requests).await {
        all.extend(done.note(outcome).flatten());
    }
    if all.is_empty() {
        done.everywhere()?;
        anyhow::bail!(
            "no broker has a consumer group {group}; 'mqadmin consumerProgress' shows all groups"
        );
    }
    let row = |(cluster, broker, config): &(String, String, SubscriptionGroupConfig)| {
        let config: Value = serde_json::from_slice(&to_json(config)).unwrap_or_default();
        json!({"cluster": cluster, "brokerName": broker, "config": config})
    };
    if !call.json(|| all.iter().map(row).collect())? {
        for (cluster, broker, config) in &all {
            let line = "=".repeat(29);
            writeln!(call.out, "{line}{cluster}:{broker}{line}")?;
            for (name, value) in config::fields(config) {
                writeln!(call.out, "{name:<40}=  {value}")?;
            }
        }
    }
    done.everywhere()
}
