//! Changes keys in the conf file that a member was started with.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use raftmq_proto::properties_file::{self, Unwritable};

use super::keys;

/// Why a file was not changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    /// The value cannot be written in a properties file.
    #[error(transparent)]
    Value(#[from] Unwritable),
    /// The file system refused.
    #[error(transparent)]
    File(#[from] io::Error),
}

/// Sets keys; whatever else is in the file stays as it is. After a crash the file has either its old or its new content.
pub(super) fn set(
    path: &Path,
    settings: &BTreeMap<&'static str, String>,
) -> Result<(), WriteError> {
    let before = fs::read(path)?;
    let settings: Vec<(&str, &str)> = settings.iter().map(|(key, text)| (*key, &**text)).collect();
    let is_key = |written: &str, name: &str| {
        let written = written.trim_start_matches('"');
        keys::resolve(properties_file::trim_blanks(written)).0 == name
    };
    let after = properties_file::update(&before, &settings, is_key)?;
    Ok(raftmq_server::replace_file(path, &after)?)
}
