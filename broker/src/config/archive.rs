//! Keys of the archive and the continuous backup.

use std::str::FromStr;
use std::time::Duration;

use raftmq_archive::{Bucket, Location, Options, without_credentials};
use raftmq_proto::retention;

use super::group_retention::{BACKUP_WINDOW, DEFAULT_RETENTION};
use super::keys::{self, KEYS};
use super::running::Live;
use super::values::Values;
use super::{ConfigError, refused};

const URL: &str = "archiveUrl";
/// Keys that a `file://` URL does not use.
const SERVER_KEYS: [&str; 9] = [
    "archiveEndpoint",
    "archiveRegion",
    "archiveAddressing",
    "archiveTrustCertPath",
    "archiveAuth",
    "archiveAccessKey",
    "archiveSecretKey",
    "archiveSecurityToken",
    "archiveKeyPath",
];

/// A member's bucket, and what it does with it as the leader.
#[derive(Clone, derive_more::Debug)]
pub struct ArchiveConfig {
    /// The connection keys; `None` without `archiveUrl`.
    pub location: Option<Location>,
    /// The opened `location`, or else the default.
    #[debug(skip)]
    pub bucket: Bucket,
    /// `archiveCacheBytes`.
    pub cache_bytes: usize,
    /// What may change at run time.
    pub options: Live<Options>,
}

fn needs_url(key: &str) -> bool {
    key.starts_with("archive") || [DEFAULT_RETENTION, BACKUP_WINDOW].contains(&key)
}

fn is_set(values: &Values, name: &str) -> bool {
    let is_default = |text| keys::find(name).is_some_and(|key| key.default == text);
    values.optional(name).is_some_and(|text| !is_default(text))
}

fn warn_unused<'a>(values: &mut Values, names: impl IntoIterator<Item = &'a str>, when: &str) {
    for name in names {
        if is_set(values, name) {
            let text = format!("configuration key {name} has no effect {when}");
            values.warnings.push(text);
        }
    }
}

/// Why a change of these keys at run time would have no effect.
pub(super) fn without_effect(values: &Values, names: &[&str]) -> Option<String> {
    let mut unused = names
        .iter()
        .filter(|it| needs_url(it) && is_set(values, it));
    let name = unused.next().filter(|_| values.optional(URL).is_none())?;
    Some(format!(
        "configuration key {name} has no effect without {URL}"
    ))
}

fn choice<T: FromStr<Err = &'static str>>(
    values: &Values,
    key: &'static str,
) -> Result<T, ConfigError> {
    let text = values.text(key);
    text.parse().map_err(|allowed| refused(key, text, allowed))
}

/// The location and its bucket. No request is sent: a member must start while the bucket is down.
pub(super) fn connection(values: &mut Values) -> Result<(Option<Location>, Bucket), ConfigError> {
    let endpoint = values.text("archiveEndpoint").to_owned();
    // The values are shown, also those that are never checked.
    values.set("archiveEndpoint", without_credentials(&endpoint));
    if values.optional(URL).is_none() {
        let names = KEYS.iter().map(|key| key.name).filter(|it| needs_url(it));
        warn_unused(values, names, "without archiveUrl");
        return Ok((None, Bucket::default()));
    }
    let text = |key| values.text(key).to_owned();
    let location = Location {
        url: text(URL),
        endpoint,
        region: text("archiveRegion"),
        addressing: choice(values, "archiveAddressing")?,
        trust_cert_path: text("archiveTrustCertPath"),
        auth: choice(values, "archiveAuth")?,
        access_key: text("archiveAccessKey"),
        secret_key: text("archiveSecretKey"),
        security_token: text("archiveSecurityToken"),
        key_path: text("archiveKeyPath"),
        patience: Duration::ZERO,
    };
    let bucket = location.open().map_err(|text| ConfigError {
        key: (SERVER_KEYS.into_iter().chain([URL])).find(|key| text.starts_with(key)),
        text,
    })?;
    if location.directory().is_some() {
        warn_unused(values, SERVER_KEYS, "with a file:// archiveUrl");
    }
    Ok((Some(location), bucket))
}

/// A mistyped time is an error: its default would delete history.
fn time(values: &Values, key: &'static str) -> Result<Option<Duration>, ConfigError> {
    let text = values.text(key);
    // RocketMQ's tiered store has one of these keys, so it may be in a config that works today.
    if matches!(text, "" | "0") || values.optional(URL).is_none() {
        return Ok(None);
    }
    let allowed = "a whole number of hours, a time such as 90s, 10m or 2d, or 0 for none";
    retention::parse(text).map_err(|_of_topics| refused(key, text, allowed))
}

pub(super) fn options(
    values: &mut Values,
    local_retention: Duration,
) -> Result<Options, ConfigError> {
    let default_retention = time(values, DEFAULT_RETENTION)?;
    if default_retention.is_some_and(|it| it <= local_retention) {
        let when = "on new messages unless it exceeds fileReservedTime";
        warn_unused(values, [DEFAULT_RETENTION], when);
    }
    let delete_delay = values.seconds("archiveDeleteDelaySeconds", 0, 30 * 86_400);
    Ok(Options {
        local_retention,
        default_retention,
        rate_max: values.unsigned("archiveRateMax", 0, i64::MAX),
        drop_when_full: values.flag("archiveDropWhenFull"),
        delete_delay,
        backup_window: time(values, BACKUP_WINDOW)?,
    })
}

#[cfg(test)]
mod tests {
    use super::super::checked::{Environment, read};
    use super::super::of_text;
    use super::*;

    const BUCKET: &str = "archiveUrl=s3://b/p\narchiveEndpoint=http://127.0.0.1:1\n";

    #[test]
    fn keys_without_a_url_are_reported_and_stop_nothing() {
        let config = of_text(
            "tieredStoreFileReservedTime=long\ntieredStorageLevel=FORCE\narchiveRateMax=0\n\
             archiveEndpoint=http://id:hunter2@127.0.0.1:1\n",
        );
        let warnings = config.values.warnings.join("\n");
        for key in [DEFAULT_RETENTION, "archiveEndpoint"] {
            assert!(warnings.contains(&format!("{key} has no effect without")));
        }
        assert!(!warnings.contains("archiveRateMax"), "{warnings}");
        assert!(!format!("{config:?}").contains("hunter2"));
        let settings = config.node.archive.options.owner();
        settings.change(b"fileReservedTime=1", None, 0).unwrap();
        let error = settings.change(b"backupWindowHours=1", None, 0);
        assert!(
            error
                .unwrap_err()
                .to_string()
                .contains("without archiveUrl")
        );
    }

    #[test]
    fn credentials_are_required_and_never_shown() {
        for (keys, part) in [
            ("", "exactly one of"),
            ("archiveAccessKey=hunter2", "archiveSecretKey is missing"),
            ("archiveKeyPath=/nonexistent", "line 3: archiveKeyPath"),
            ("archiveAuth=iam", "keys, instance"),
            ("backupWindowHours=1 week", "such as 90s"),
        ] {
            let text = format!("{BUCKET}{keys}");
            let error = read(text.as_bytes(), &[], &Environment::default()).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }
        let config = of_text(&format!(
            "{BUCKET}archiveAccessKey=hunter2\narchiveSecretKey=hunter2\n\
             archiveSecurityToken=hunter2\n"
        ));
        assert_eq!(config.node.archive.bucket.url(), "s3://b/p");
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn options_change_at_run_time_and_the_connection_does_not() {
        let options = of_text("archiveUrl=file:///archive\n").node.archive.options;
        let change = |text: &str| options.owner().change(text.as_bytes(), None, 0);
        change("fileReservedTime=0\ntieredStoreFileReservedTime=90s\nbackupWindowHours=2").unwrap();
        for rejected in ["archiveUrl=file:///other", "tieredStoreFileReservedTime=1y"] {
            change(rejected).unwrap_err();
        }
        let now = options.get();
        assert_eq!(now.local_retention, Duration::ZERO);
        assert_eq!(now.default_retention, Some(Duration::from_secs(90)));
        assert_eq!(now.backup_window, Some(Duration::from_secs(7200)));
    }
}
