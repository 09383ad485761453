//! What the export commands share: the folder, and how a file gets there.

use std::path::Path;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::Call;
use crate::command::new_file;
use crate::options::{Need, Opt};

/// Folder to which RocketMQ exports unless the command names another one.
const FOLDER: &str = "/tmp/rocketmq/export";

pub(super) const fn folder(description: &'static str) -> Opt {
    Opt::value("f", "filePath", Need::Optional, description)
}

/// Writes the document and says where it is.
pub(super) fn save(call: &mut Call<'_>, name: &str, document: &Value) -> anyhow::Result<()> {
    let path = Path::new(call.given.value("f").unwrap_or(FOLDER)).join(name);
    let text = format!("{:#}\n", without_nulls(document));
    new_file::write(&path, text.as_bytes())
        .with_context(|| format!("cannot write {}", path.display()))?;
    let text = format!("export {} success\n", path.display());
    call.print(|| json!({"path": path}), &text)
}

/// The value without members that are null: RocketMQ leaves out what is not set.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(members) => members
            .iter()
            .filter(|(_, member)| !member.is_null())
            .map(|(name, member)| (name.clone(), without_nulls(member)))
            .collect(),
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}
