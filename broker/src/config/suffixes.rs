//! Up to 0.9.0, a number with a suffix was ignored in favour of the key's default. Reading it now
//! must neither delete messages of a store from that time, nor keep such a store from opening.

use std::path::Path;

use raftmq_proto::properties_file::{self, integer};

use super::values::Values;
use super::{ConfigError, keys, refused};

/// The last format of a version that ignored suffixes.
const FORMAT_IGNORING: i64 = 13;
const SEGMENT: &str = "mappedFileSizeCommitLog";

fn default_of(key: &str) -> Option<i64> {
    integer(keys::find(key)?.default)
}

pub(super) fn reconcile(values: &mut Values) -> Result<(), ConfigError> {
    if values.with_suffix.is_empty() {
        return Ok(());
    }
    // A store with an unreadable identity does not open.
    let identity = std::fs::read(Path::new(values.text("storePathRootDir")).join("identity"));
    let identity = properties_file::parse(&identity.unwrap_or_default()).entries;
    let stored = |key: &str| integer::<i64>(&identity.iter().find(|it| it.key == key)?.value);
    for (key, written) in values.with_suffix.clone() {
        let Some((value, default)) = integer::<i64>(values.text(key)).zip(default_of(key)) else {
            continue;
        };
        if key == SEGMENT && value != default && stored(SEGMENT) == Some(default) {
            values.warnings.push(format!(
                "configuration key {key} = '{written}' has no effect: the store has {default}; \
                 write that, or a member with a new store cannot join"
            ));
            values.set(key, default.to_string());
        }
        let is_older = stored("format").is_some_and(|it| it <= FORMAT_IGNORING);
        if is_older && value < default && keys::find(key).is_some_and(|it| it.is_strict) {
            let allowed = format!(
                "earlier versions have used {default} for this store instead; write {default} to \
                 keep its messages, or {value} to delete them sooner"
            );
            return Err(refused(key, &written, &allowed));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::checked::{Environment, read};
    use super::*;

    #[test]
    fn an_upgrade_neither_shortens_the_retention_nor_changes_the_segments() {
        let store = tempfile::tempdir().unwrap();
        for (format, key, written, expected) in [
            (13, "fileReservedTime", "1d", None),
            (13, "fileReservedTime", "30d", Some("720")),
            (14, "fileReservedTime", "1d", Some("24")),
            (14, SEGMENT, "512MB", Some("1073741824")),
        ] {
            let identity = format!("format={format}\n{SEGMENT}=1073741824");
            std::fs::write(store.path().join("identity"), identity).unwrap();
            let text = format!(
                "storePathRootDir={}\n{key}={written}",
                store.path().display()
            );
            let config = read(text.as_bytes(), &[], &Environment::default()).ok();
            assert_eq!(
                config.as_ref().map(|it| it.values.text(key)),
                expected,
                "{written}"
            );
        }
    }
}
