//! The settings of the two servers.

use std::path::Path;

use anyhow::{Result, bail};
use raftmq_broker::config::{cli, keys};
use raftmq_namesrv::kv_config::KvConfig;
use raftmq_proto::{absent, adoption, properties_file};

use super::arguments::Request;
use super::ports::Ports;

/// Defaults that differ from `mqbroker`'s. `--set` overrides them.
const DEFAULTS: [(&str, &str); 6] = [
    // The name in RocketMQ's sample config. A host name would change with each container.
    ("brokerName", "broker-a"),
    // The smallest segment that allows every `maxMessageSize`.
    ("mappedFileSizeCommitLog", "33554432"),
    ("enablePropertyFilter", "true"),
    ("shutdownForwardMs", "0"),
    // Other files fill a developer's disk, so only its free bytes count.
    ("diskSpaceWarningLevelRatio", "100"),
    ("cleanFileForciblyEnable", "false"),
];

/// The directory as a config value, unless the broker would read that as another directory.
pub(super) fn checked_directory(directory: &Path) -> Result<String> {
    let is_exact = |path: String| properties_file::clean_value(&path) == path;
    match directory.to_str() {
        Some(text) if is_exact(format!("{text}/store")) => Ok(text.to_owned()),
        _ => {
            bail!("a config key cannot name the directory {directory:?}; choose another with --dir")
        }
    }
}

pub(super) fn nameserver(
    request: &Request,
    ports: &Ports,
    directory: &str,
) -> raftmq_namesrv::Config {
    let mut config = raftmq_namesrv::Config::default();
    let settings = config.settings_mut();
    settings.bind_address = request.bind.to_string();
    settings.listen_port = ports.namesrv.into();
    settings.kv_config_path = format!("{directory}/namesrv/kvConfig.json");
    settings.config_store_path = format!("{directory}/namesrv/namesrv.properties");
    settings.metrics_port = 0;
    config
}

/// Makes the nameserver forget the brokers of earlier runs. The store may have been deleted or
/// replaced since, and whatever it holds now gets the broker's name.
pub(super) fn forget_brokers(nameserver: &raftmq_namesrv::Config) -> Result<()> {
    let kv = KvConfig::open(&nameserver.settings().kv_config_path)?;
    for namespace in [adoption::LOG_IDS, absent::KNOWN_GROUPS] {
        for name in kv.namespace(namespace).unwrap_or_default().keys() {
            kv.delete(namespace, name)?;
        }
    }
    Ok(())
}

pub(super) fn broker(request: &Request, ports: &Ports, directory: &str) -> cli::Options {
    let given = || request.settings.iter().map(|(key, _)| keys::resolve(key).0);
    let mut defaults = DEFAULTS.to_vec();
    // Tests often leave standard error unread, and a full pipe would block the broker.
    if std::env::var_os("RUST_LOG").is_none() {
        defaults.push(("logLevel", "warn"));
    }
    // Parallel processes would compete for the metrics port.
    if request.namesrv_port == 0 && !given().any(|key| key.starts_with("metrics")) {
        defaults.push(("metricsExporterType", "DISABLE"));
    }
    defaults.retain(|(key, _)| given().all(|given| given != *key));
    let advertised_port = request.advertised_port.unwrap_or(ports.broker);
    let fixed = [
        ("bindAddress", request.bind.to_string()),
        ("brokerIP1", request.advertised_host.clone()),
        ("advertisedPort", advertised_port.to_string()),
        ("listenPort", ports.broker.to_string()),
        ("grpcServerPort", ports.grpc.to_string()),
        ("storePathRootDir", format!("{directory}/store")),
        ("namesrvAddr", request.local(ports.namesrv)),
        ("enableDLegerCommitLog", "true".to_owned()),
        ("dLegerPeers", format!("n0-{}", request.local(ports.raft))),
        ("dLegerSelfId", "n0".to_owned()),
    ];
    let mut options = cli::Options::default();
    let settings = &mut options.settings;
    settings.extend(defaults.iter().map(|&(key, it)| (key.into(), it.into())));
    settings.extend(fixed.map(|(key, value)| (key.into(), value)));
    settings.extend_from_slice(&request.settings);
    options
}
