//! `exportConfigs`: the settings that matter when a cluster is set up anew.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::json;

use super::{Call, Command, clusters, export};

pub(super) const COMMAND: Command = command! {
    "exportConfigs" as "ExportConfigsCommand" => run,
    "Export configs.",
    "c" "clusterName" Required "choose a cluster to export",
    use export::folder("export configs.json path | default /tmp/rocketmq/export"),
};

/// The settings of a broker that RocketMQ exports.
const EXPORTED: [&str; 16] = [
    "brokerClusterName",
    "brokerId",
    "brokerName",
    "brokerRole",
    "fileReservedTime",
    "filterServerNums",
    "flushDiskType",
    "maxMessageSize",
    "messageDelayLevel",
    "msgTraceTopicName",
    "slaveReadEnable",
    "traceOn",
    "traceTopicEnable",
    "useTLS",
    "autoCreateTopicEnable",
    "autoCreateSubscriptionGroup",
];

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let cluster = call.given.value("c").unwrap_or_default();
    clusters::require_all(call.admin, Some(cluster)).await?;
    let info = call.admin.cluster_info().await?;
    let mut configs: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    let mut followers = 0;
    for group in clusters::groups(&info, cluster)? {
        let name = group.broker_name.as_str();
        let leader = group.broker_addrs.get(&0);
        let leader = leader.with_context(|| format!("broker group {name} has no leader now"))?;
        let mut settings = call.admin.broker_settings(leader).await?;
        settings.retain(|key, _| EXPORTED.contains(&key.as_str()));
        configs.insert(name, settings);
        followers += group.broker_addrs.len() - 1;
    }
    let document = json!({
        "brokerConfigs": configs,
        "clusterScale": {
            "namesrvSize": call.admin.instance().name_servers().addresses().len(),
            "masterBrokerSize": configs.len(),
            "slaveBrokerSize": followers,
        },
    });
    export::save(&mut call, "configs.json", &document)
}
