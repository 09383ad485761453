//! Reads a file with a JSON list of settings, and sends the list to broker groups.

use std::fs;

use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::properties_file::in_bytes;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::rollout::{Rollout, invoke, servers};
use super::{Call, clusters};

/// Reads a list, or the table of this name in a file of `exportMetadata`.
pub(super) fn read<T: DeserializeOwned>(path: &str, table: &str) -> anyhow::Result<Vec<T>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            anyhow::bail!("the file path {path} does not exists")
        }
        Err(error) => anyhow::bail!("cannot read {path}: {error}"),
    };
    let text = &*in_bytes(&bytes);
    let list: serde_json::Result<Vec<T>> = match serde_json::from_slice(text) {
        Ok(Value::Object(mut export)) => match export.remove(table) {
            Some(Value::Object(table)) => table.into_values().map(serde_json::from_value).collect(),
            _ => anyhow::bail!("{path} is not a JSON list of settings, and has no {table}"),
        },
        _ => serde_json::from_slice(text),
    };
    match list {
        Ok(list) if list.is_empty() => anyhow::bail!("{path} is an empty list"),
        Ok(list) => Ok(list),
        Err(error) => anyhow::bail!("{path} is not a JSON list of settings: {error}"),
    }
}

/// Sends the request with a list to the chosen broker groups. `kind` is `topic` or `group`.
pub(super) async fn submit(
    mut call: Call<'_>,
    kind: &str,
    names: Vec<String>,
    change: RemotingCommand,
) -> anyhow::Result<()> {
    let admin = call.admin;
    let leaders = clusters::chosen(admin, call.given).await?;
    let changes = std::slice::from_ref(&change);
    let mut rollout = Rollout::begin(admin, &leaders.addresses, changes, &[]).await?;
    let update = |address| invoke(admin, address, change.clone());
    let what = format!("update of the {kind}s");
    let addresses = servers(rollout.each(&what, &leaders.addresses, update).await);
    let lines = addresses.iter().map(|address| {
        format!(
            "submit batch of {kind} config to {address} success, please check the result later."
        )
    });
    let json = || json!({"brokers": addresses, format!("{kind}s"): names});
    call.print_lines(json, lines)?;
    rollout.finish_at(&leaders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_be_saved_as_utf16() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("list.json");
        let units = "\u{feff}[1, 2]\r\n".encode_utf16();
        fs::write(&path, Vec::from_iter(units.flat_map(u16::to_le_bytes))).unwrap();
        assert_eq!(read::<u8>(path.to_str().unwrap(), "").unwrap(), [1, 2]);
    }
}
