//! `getNamesrvConfig` and `updateNamesrvConfig`: the settings of nameservers.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use raftmq_client::Admin;
use serde_json::json;

use super::message_text::visible;
use super::{Call, Command, one_line};
use crate::command::clusters::Done;
use crate::command::rollout::{Rollout, denied};

pub(super) const GET: Command = command! {
    "getNamesrvConfig" as "GetNamesrvConfigCommand" => get,
    "Get configs of name server.",
};

pub(super) const UPDATE: Command = command! {
    "updateNamesrvConfig" as "UpdateNamesrvConfigCommand" => update,
    "Update configs of name server.",
    "k" "key" Required "config key",
    "v" "value" Required "config value",
};

/// The nameservers that the command is for.
pub(crate) fn addresses(admin: &Admin) -> anyhow::Result<&[String]> {
    match admin.instance().name_servers().addresses() {
        [] => {
            anyhow::bail!("no nameserver address: use -n or set NAMESRV_ADDR, e.g. 127.0.0.1:9876")
        }
        some => Ok(some),
    }
}

/// Begins a change at all nameservers.
pub(crate) async fn begin(admin: &Admin) -> anyhow::Result<Rollout> {
    Rollout::begin(admin, &BTreeSet::new(), &[], addresses(admin)?).await
}

type Settings = BTreeMap<String, String>;

async fn ask_all(admin: &Admin) -> anyhow::Result<Vec<(&String, raftmq_client::Result<Settings>)>> {
    let addresses = addresses(admin)?;
    let outcomes = join_all(addresses.iter().map(|it| admin.name_server_settings(it))).await;
    Ok(addresses.iter().zip(outcomes).collect())
}

/// The settings of all nameservers, before a change. Fails if one denies access or does not
/// respond: they have no way to tell each other what one of them missed.
pub(super) async fn of_all(admin: &Admin) -> anyhow::Result<Vec<(&String, Settings)>> {
    let mut all = Vec::new();
    for (address, outcome) in ask_all(admin).await? {
        match outcome {
            Ok(settings) => all.push((address, settings)),
            Err(error) if error.is_access_denied() => {
                return Err(denied(address, true, error).into());
            }
            Err(error) => anyhow::bail!(
                "nameserver {address} does not respond, so nothing was changed anywhere: {}",
                one_line(&error.into())
            ),
        }
    }
    Ok(all)
}

async fn get(mut call: Call<'_>) -> anyhow::Result<()> {
    let (mut all, mut done) = (BTreeMap::new(), Done::default());
    for (address, outcome) in ask_all(call.admin).await? {
        all.extend(done.note(outcome).map(|settings| (address, settings)));
    }
    for (address, settings) in &all {
        call.note(format!("============{address}============"))?;
        for (key, value) in settings {
            call.note(format!("{:<50}=  {}", visible(key), visible(value)))?;
        }
    }
    call.json(|| json!(all))?;
    done.everywhere()
}

async fn update(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let key = given.value("k").unwrap_or_default();
    let value = given.value("v").unwrap_or_default();
    let addresses = addresses(admin)?;
    for (address, settings) in of_all(admin).await? {
        // A nameserver accepts keys that it does not know, so a misspelled one has to be found here.
        if !settings.contains_key(key) {
            anyhow::bail!(
                "nameserver {address} has no setting {key:?}; getNamesrvConfig lists its settings"
            );
        }
    }
    let (mut rollout, what) = (Rollout::default(), format!("update of {key}"));
    let update = |address| admin.update_name_server_setting(address, key, value);
    rollout.each(&what, addresses, update).await;
    rollout.finish()?;
    // As in RocketMQ, the addresses are printed only if the command line has them.
    let list = match given.has("n") {
        true => format!("[{}]", addresses.join(", ")),
        false => String::new(),
    };
    let json = || json!({"nameServers": addresses, "key": key, "value": value});
    let (key, value) = (visible(key), visible(value));
    let text = format!("update name server config success!{list}\n{key} : {value}\n");
    call.print(json, &text)
}
