//! The settings that RocketMQ needs for an exported store, and complete config files with them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use raftmq_broker::config::Config;
use raftmq_link::adoption::{SEAL_KEY, setting, settings_of};
use raftmq_proto::properties_file;

use super::rocketmq::Sizes;

pub(super) type Lines = Vec<(&'static str, String)>;

/// An old broker with other values for these would not read the exported files.
const IF_PRESENT: [(&str, &str); 7] = [
    ("enableControllerMode", "false"),
    ("readOnlyCommitLogStorePaths", ""),
    ("storeType", "default"),
    ("configManagerVersion", "v1"),
    ("rocksdbCQDoubleWriteEnable", "false"),
    ("timerRocksDBEnable", "false"),
    ("transRocksDBEnable", "false"),
];

/// The settings that hold wherever the store is.
pub(super) fn needed(conf: &Config, sizes: Sizes) -> Lines {
    let levels = conf.node.delays.levels.iter();
    let levels = Vec::from_iter(levels.map(|it| format!("{}s", it.as_secs())));
    let creates_groups = conf.node.topics.get().auto_create_group;
    vec![
        ("brokerClusterName", conf.group.cluster.clone()),
        ("brokerName", conf.group.broker_name.clone()),
        ("enableDLegerCommitLog", "false".to_owned()),
        // An adoption has changed these two in the files of the old brokers.
        (SEAL_KEY, "0".to_owned()),
        ("autoCreateSubscriptionGroup", creates_groups.to_string()),
        ("mappedFileSizeCommitLog", sizes.segment.to_string()),
        ("mappedFileSizeConsumeQueue", sizes.queue_file.to_string()),
        ("maxHashSlotNum", sizes.index_slots.to_string()),
        ("maxIndexNum", sizes.index_entries.to_string()),
        ("messageDelayLevel", levels.join(" ")),
    ]
}

/// Up to RocketMQ 4.9.3, the log's path does not follow the store's.
pub(super) fn paths(store: &Path) -> Lines {
    let (root, log) = (store.display(), store.join("commitlog"));
    vec![
        ("storePathRootDir", root.to_string()),
        ("storePathCommitLog", log.display().to_string()),
    ]
}

/// The config files of the old brokers, of which the first is the master's.
pub(super) struct OldFiles(Vec<Vec<u8>>);

impl OldFiles {
    pub(super) fn read(paths: &[PathBuf], name: &str) -> anyhow::Result<OldFiles> {
        let mut files = Vec::new();
        for path in paths {
            let option = format!("--rocketmq-conf {}", path.display());
            let bytes = fs::read(path).with_context(|| format!("cannot read {option}"))?;
            let settings = settings_of(&bytes);
            let found = setting(&settings, "brokerName");
            ensure!(
                found == name,
                "{option} has the brokerName '{found:.128}': name a config file of {name}"
            );
            files.push(bytes);
        }
        Ok(OldFiles(files))
    }

    /// Writes them into `dir` with these lines changed, and returns their names.
    pub(super) fn write(&self, dir: &Path, lines: &Lines) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        for (nth, old) in self.0.iter().enumerate() {
            let (settings, id) = (settings_of(old), nth.to_string());
            let mut changes = Vec::from_iter(lines.iter().map(|it| (it.0, &*it.1)));
            changes.extend(IF_PRESENT.iter().filter(|it| settings.contains_key(it.0)));
            // DLedger cannot read this log, and a controller still knows the old stores' replicas.
            let is_on = |key| setting(&settings, key).eq_ignore_ascii_case("true");
            if is_on("enableDLegerCommitLog") || is_on("enableControllerMode") {
                let role = match (nth, self.0.len()) {
                    (0, 1) => "ASYNC_MASTER",
                    (0, _) => "SYNC_MASTER",
                    _ => "SLAVE",
                };
                changes.extend([("brokerId", &*id), ("brokerRole", role)]);
            }
            let name = format!("broker-{nth}.conf");
            let new = properties_file::update(old, &changes, |written, key| written == key)?;
            fs::write(dir.join(&name), new).with_context(|| format!("cannot write {name}"))?;
            names.push(name);
        }
        Ok(names)
    }
}
