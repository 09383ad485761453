//! `wipeWritePerm` and `addWritePerm`: whether producers send to a broker group. Each nameserver takes the write permission out of its own
//! routes, or gives it back.

use futures::future::join_all;
use raftmq_client::Admin;
use serde_json::json;

use super::message_text::visible;
use super::{Call, Command, name_server_settings, one_line};

pub(super) const WIPE: Command = command! {
    "wipeWritePerm" as "WipeWritePermSubCommand" => run(false),
    "Wipe write perm of broker in all name server you defined in the -n param.",
    "b" "brokerName" Required "broker name",
};

pub(super) const ADD: Command = command! {
    "addWritePerm" as "AddWritePermSubCommand" => run(true),
    "Add write perm of broker in all name server you defined in the -n param.",
    "b" "brokerName" Required "broker name",
};

async fn run(mut call: Call<'_>, is_writable: bool) -> anyhow::Result<()> {
    let (admin, broker_name) = (call.admin, call.given.required("b"));
    let addresses = name_server_settings::addresses(admin)?;
    check_name(admin, broker_name).await?;
    name_server_settings::begin(admin).await?;
    let verb = if is_writable { "add" } else { "wipe" };
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    let changes = addresses.iter();
    let changes =
        Vec::from_iter(changes.map(|it| admin.set_broker_writable(it, broker_name, is_writable)));
    for (address, changed) in addresses.iter().zip(join_all(changes).await) {
        let (end, topics) = match changed {
            Ok(topics) => (format!("OK, {topics}"), Some(topics)),
            Err(error) => {
                failures.push(format!("{address}: {}", one_line(&error.into())));
                ("Failed".to_owned(), None)
            }
        };
        let name = visible(broker_name);
        call.note(format!(
            "{verb} write perm of broker[{name}] in name server[{address}] {end}"
        ))?;
        rows.push(json!({"nameServer": address, "topics": topics}));
    }
    call.json(|| json!(rows))?;
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Fails if the nameservers do not know the broker group. The request itself would only answer that no topics were changed.
async fn check_name(admin: &Admin, broker_name: &str) -> anyhow::Result<()> {
    let known = admin.cluster_info().await?.broker_addr_table;
    if known.contains_key(broker_name) {
        return Ok(());
    }
    let names: Vec<&str> = known.keys().map(String::as_str).collect();
    anyhow::bail!(
        "broker {broker_name:?} is not registered at the nameserver; registered brokers: {}",
        names.join(", ")
    )
}
