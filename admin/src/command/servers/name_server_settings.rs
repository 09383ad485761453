//! `getNamesrvConfig` and `updateNamesrvConfig`: the settings of nameservers.

use std::collections::BTreeMap;

use raftmq_client::Admin;
use serde_json::json;

use super::message_text::visible;
use super::{Call, Command, Running, one_line};
use crate::options::{Need, Opt};

pub(super) const GET: Command = Command {
    name: "getNamesrvConfig",
    class: "GetNamesrvConfigCommand",
    description: "Get configs of name server.",
    own_options: &[],
    run: |call| -> Running<'_> { Box::pin(get(call)) },
};

pub(super) const UPDATE: Command = Command {
    name: "updateNamesrvConfig",
    class: "UpdateNamesrvConfigCommand",
    description: "Update configs of name server.",
    own_options: &[
        Opt::value("k", "key", Need::Required, "config key"),
        Opt::value("v", "value", Need::Required, "config value"),
    ],
    run: |call| -> Running<'_> { Box::pin(update(call)) },
};

/// The nameservers that the command is for.
pub(crate) fn addresses(admin: &Admin) -> anyhow::Result<&[String]> {
    match admin.instance().name_servers().addresses() {
        [] => anyhow::bail!(
            "no name server address: give -n or set NAMESRV_ADDR, e.g. 127.0.0.1:9876"
        ),
        some => Ok(some),
    }
}

/// Fails before anything is changed if one of the nameservers does not answer: they have no way to tell each other
/// what one of them missed.
pub(super) async fn all_answer(admin: &Admin) -> anyhow::Result<()> {
    for address in addresses(admin)? {
        if let Err(error) = admin.name_server_settings(address).await {
            if error.is_access_denied() {
                return Err(error.into());
            }
            let cause = one_line(&error.into());
            anyhow::bail!(
                "name server {address} does not answer, so nothing was changed anywhere: {cause}"
            );
        }
    }
    Ok(())
}

async fn get(mut call: Call<'_>) -> anyhow::Result<()> {
    let mut all: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    for address in addresses(call.admin)? {
        let settings = call.admin.name_server_settings(address).await?;
        all.insert(address, settings);
    }
    if call.json(|| json!(all))? {
        return Ok(());
    }
    for (address, settings) in &all {
        writeln!(call.out, "============{address}============")?;
        for (key, value) in settings {
            writeln!(call.out, "{:<50}=  {}", visible(key), visible(value))?;
        }
    }
    Ok(())
}

async fn update(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let key = given.value("k").unwrap_or_default();
    let value = given.value("v").unwrap_or_default();
    let addresses = addresses(admin)?;
    all_answer(admin).await?;
    for address in addresses {
        let settings = admin.name_server_settings(address).await?;
        // A nameserver accepts keys that it does not know, so a misspelled one has to be found here.
        if !settings.contains_key(key) {
            anyhow::bail!(
                "name server {address} has no setting {key:?}; getNamesrvConfig shows which it has"
            );
        }
    }
    for address in addresses {
        admin
            .update_name_server_setting(address, key, value)
            .await?;
    }
    if call.json(|| json!({"nameServers": addresses, "key": key, "value": value}))? {
        return Ok(());
    }
    // As in RocketMQ, the addresses are printed only if the command line has them.
    let list = match given.has("n") {
        true => format!("[{}]", addresses.join(", ")),
        false => String::new(),
    };
    writeln!(
        call.out,
        "update name server config success!{list}\n{} : {}",
        visible(key),
        visible(value)
    )?;
    Ok(())
}
