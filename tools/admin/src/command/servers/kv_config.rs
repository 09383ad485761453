//! `updateKvConfig` and `deleteKvConfig`: the key-value configuration, of which each nameserver has a copy.

use raftmq_client::Admin;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use serde_json::json;

use super::{Call, Command, name_server_settings};
use crate::command::rollout::Rollout;
use crate::options::{Need, Opt};

const NAMESPACE: Opt = Opt::value("s", "namespace", Need::Required, "set the namespace");
const KEY: Opt = Opt::value("k", "key", Need::Required, "set the key name");

pub(super) const UPDATE: Command = command! {
    "updateKvConfig" as "UpdateKvConfigCommand" => update,
    "Create or update KV config.",
    use NAMESPACE,
    use KEY,
    "v" "value" Required "set the key value",
};

pub(super) const DELETE: Command = command! {
    "deleteKvConfig" as "DeleteKvConfigCommand" => delete,
    "Delete KV config.",
    use NAMESPACE,
    use KEY,
};

/// Namespace and key. Neither may be empty: no command could find such a value again.
fn name<'a>(call: &Call<'a>) -> anyhow::Result<(&'a str, &'a str)> {
    let given = call.given;
    let namespace = given.value("s").unwrap_or_default();
    let key = given.value("k").unwrap_or_default();
    if namespace.is_empty() || key.is_empty() {
        anyhow::bail!("namespace (-s) and key (-k) must not be empty");
    }
    Ok((namespace, key))
}

/// Sets or deletes a value. Returns whether every nameserver has done so.
pub(crate) async fn set(
    rollout: &mut Rollout,
    admin: &Admin,
    namespace: &str,
    key: &str,
    value: Option<&str>,
) -> bool {
    let request = match value {
        Some(value) => RemotingCommand::request(request::PUT_KV_CONFIG).with_field("value", value),
        None => RemotingCommand::request(request::DELETE_KV_CONFIG),
    };
    let request = request
        .with_field("namespace", namespace)
        .with_field("key", key);
    let what = format!("change of {key} in {namespace}");
    let name_servers = admin.instance().name_servers().addresses();
    rollout.send(admin, &what, name_servers, &request).await
}

async fn set_everywhere(
    admin: &Admin,
    namespace: &str,
    key: &str,
    value: Option<&str>,
) -> anyhow::Result<()> {
    name_server_settings::of_all(admin).await?;
    let mut rollout = Rollout::default();
    set(&mut rollout, admin, namespace, key, value).await;
    rollout.finish()
}

async fn update(mut call: Call<'_>) -> anyhow::Result<()> {
    let (namespace, key) = name(&call)?;
    let value = call.given.value("v").unwrap_or_default();
    set_everywhere(call.admin, namespace, key, Some(value)).await?;
    let json = || json!({"namespace": namespace, "key": key, "value": value});
    call.print(json, "create or update kv config to namespace success.\n")
}

async fn delete(mut call: Call<'_>) -> anyhow::Result<()> {
    let (namespace, key) = name(&call)?;
    set_everywhere(call.admin, namespace, key, None).await?;
    let json = || json!({"namespace": namespace, "key": key});
    call.print(json, "delete kv config from namespace success.\n")
}
