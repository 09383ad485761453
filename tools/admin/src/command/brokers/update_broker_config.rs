//! `updateBrokerConfig`: changes a setting of running brokers, and in their conf files.

use std::collections::BTreeSet;

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::{Call, Command, clusters};
use crate::command::message_text::visible;
use crate::command::rollout::{Rollout, servers};
use crate::command::standbys::Standbys;

pub(super) const COMMAND: Command = command! {
    "updateBrokerConfig" as "UpdateBrokerConfigSubCommand" => run,
    "Update broker's config.",
    "b" "brokerAddr" OneOf "update which broker",
    "c" "clusterName" OneOf "update which cluster: all members, as any of them may lead",
    "a" "updateAllBroker" Optional "update all brokers include slave; -c always does",
    "k" "key" Required "config key",
    "v" "value" Required "config value",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (key, value) = (call.given.required("k"), call.given.required("v"));
    let cluster = call.given.value("c");
    let info;
    let groups = match cluster {
        Some(cluster) => {
            info = call.admin.cluster_info().await?;
            clusters::groups(&info, cluster)?
        }
        None => Vec::new(),
    };
    let standbys = Standbys::of(call.admin, &groups).await;
    let listed = groups.iter().flat_map(|it| it.broker_addrs.values());
    let mut addresses = BTreeSet::from_iter(listed.chain(&standbys.addresses).cloned());
    addresses.extend(call.given.value("b").map(str::to_owned));
    // The key is a part of each member's address, which the members may well share.
    let parts = addresses
        .iter()
        .filter_map(|it| match &*key.to_ascii_lowercase() {
            "brokerip1" | "brokerip" => Some(it.rsplit_once(':')?.0),
            "listenport" | "advertisedport" => Some(it.rsplit_once(':')?.1),
            _ => None,
        });
    anyhow::ensure!(
        BTreeSet::from_iter(parts).len() <= 1,
        "{key} differs between the members: change it for each with -b"
    );
    let admin = call.admin;
    let changes = [RemotingCommand::request(request::UPDATE_BROKER_CONFIG)];
    let mut rollout = Rollout::begin(admin, &addresses, &changes, &[]).await?;
    let what = format!("update of {}", visible(key));
    let update = |address| admin.update_broker_setting(address, key, value);
    let done = servers(rollout.each(&what, &addresses, update).await);
    let json = || json!({"brokers": done, "key": visible(key), "value": visible(value)});
    let line = |address| format!("update broker config success, {address}");
    call.print_lines(json, done.iter().map(line))?;
    rollout.finish()?;
    standbys.require_all(admin, &groups).await?;
    match call.given.value("b") {
        Some(_) => Ok(()),
        None => clusters::require_all(admin, call.given.value("c")).await,
    }
}
