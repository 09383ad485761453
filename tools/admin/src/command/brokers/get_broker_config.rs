//! `getBrokerConfig`: the settings of brokers.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::message_text::visible;
use crate::command::standbys::Standbys;

pub(super) const COMMAND: Command = command! {
    "getBrokerConfig" as "GetBrokerConfigCommand" => run,
    "Get broker config by cluster or special broker.",
    "b" "brokerAddr" OneOf "get which broker",
    "c" "clusterName" OneOf "get which cluster",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let mut titles = Vec::new();
    if let Some(address) = call.given.value("b") {
        titles.push((address.to_owned(), address.to_owned()));
    } else {
        let info = call.admin.cluster_info().await?;
        let groups = clusters::groups(&info, call.given.required("c"))?;
        for group in &groups {
            let leader = group.broker_addrs.get(&0);
            let leader = leader.map_or("none", String::as_str);
            for (id, address) in &group.broker_addrs {
                let title = match id {
                    0 => format!("Master: {address}"),
                    _ => format!("My Master: {leader}=====Slave: {address}"),
                };
                titles.push((address.clone(), title));
            }
        }
        for address in Standbys::of(call.admin, &groups).await.reported() {
            titles.push((address.clone(), format!("Standby: {address}")));
        }
    }
    let mut all = BTreeMap::new();
    let mut done = clusters::Done::default();
    let requests = Vec::from_iter(titles.iter().map(|it| call.admin.broker_settings(&it.0)));
    let outcomes = join_all(requests).await;
    for ((address, title), outcome) in titles.into_iter().zip(outcomes) {
        let Some(settings) = done.note(outcome) else {
            continue;
        };
        if !call.given.has("json") {
            writeln!(call.out, "============{title}============")?;
            for (key, value) in &settings {
                writeln!(call.out, "{:<50}=  {}", visible(key), visible(value))?;
            }
            writeln!(call.out)?;
        }
        all.insert(address, settings);
    }
    call.json(|| json!(all))?;
    done.everywhere()?;
    match call.given.value("b") {
        Some(_) => Ok(()),
        None => clusters::require_all(call.admin, call.given.value("c")).await,
    }
}
