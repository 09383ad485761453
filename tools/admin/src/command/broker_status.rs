//! `brokerStatus`: a broker's runtime numbers.

use futures::future::join_all;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Command, clusters, one_line};

pub(crate) const COMMAND: Command = command! {
    "brokerStatus" as "BrokerStatusSubCommand" => run,
    "Fetch broker runtime status data.",
    "b" "brokerAddr" OneOf "Broker address",
    "c" "clusterName" OneOf "which cluster",
};

async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let (admin, cluster) = (call.admin, call.given.value("c"));
    let shown = show(call).await;
    match cluster {
        Some(_) => clusters::explained(shown, clusters::require_all(admin, cluster).await),
        None => shown,
    }
}

async fn show(mut call: Call<'_>) -> anyhow::Result<()> {
    let one = call.given.value("b").map(ToOwned::to_owned);
    let addresses: BTreeSet<String> = match &one {
        Some(address) => [address.clone()].into(),
        None => clusters::members(call.admin, Some(call.given.required("c"))).await?,
    };
    let mut tables = BTreeMap::new();
    let mut failure = None;
    let requests = Vec::from_iter(addresses.iter().map(|it| call.admin.broker_runtime(it)));
    for (address, outcome) in addresses.iter().zip(join_all(requests).await) {
        match outcome {
            Ok(table) => drop(tables.insert(address, table.table)),
            Err(error) => {
                let error = anyhow::Error::from(error);
                if one.is_none() {
                    // One dead member does not hide the others.
                    eprintln!("{address}: {}", one_line(&error));
                }
                failure = Some(error);
            }
        }
    }
    if let (true, Some(error)) = (tables.is_empty(), failure) {
        return Err(error);
    }
    if !call.json(|| json!(tables))? {
        for (address, table) in &tables {
            for (key, value) in table {
                match one {
                    Some(_) => writeln!(call.out, "{key:<32}: {value}")?,
                    None => writeln!(call.out, "{address:<24} {key:<32}: {value}")?,
                }
            }
        }
    }
    Ok(())
}
