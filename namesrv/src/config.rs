//! The nameserver's configuration: RocketMQ's keys, read from a properties file.
//!
//! RocketMQ: `NamesrvConfig` and the part of `NettyServerConfig` that concerns a nameserver.

mod keys;

use std::collections::BTreeMap;
use std::path::Path;

use raftmq_proto::properties_file::{self, Parsed};
use raftmq_remoting::mentions_secret;
pub use raftmq_server::config::Warning;
use raftmq_server::config::{HIDDEN, RESTART, Use};

use keys::{Kind, TABLE, find};

/// Default of `configBlackList`. `updateNamesrvConfig` refuses these keys even if a configured list
/// leaves them out.
const BLACK_LIST: &str = "configBlackList;configStorePath;kvConfigPath";

/// Checked values of the keys that have an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Address to listen on (`bindAddress`).
    pub bind_address: String,
    /// Port to listen on (`listenPort`); 0 takes a free one.
    pub listen_port: u64,
    /// Port whose responses have the brokers' alternate addresses (`alternateListenPort`); 0: none.
    pub alternate_port: u64,
    /// Seconds of silence after which a connection is closed.
    pub idle_seconds: u64,
    /// Most connections that the system queues until they are accepted.
    pub backlog: u64,
    /// Where RocketMQ is installed; only shown.
    pub rocketmq_home: String,
    /// File of the key-value configuration.
    pub kv_config_path: String,
    /// File that `updateNamesrvConfig` writes to: the one given by `-c`, if any.
    pub config_store_path: String,
    /// Keys that `updateNamesrvConfig` must not change, separated by `;`.
    pub config_black_list: String,
    /// Milliseconds between two searches for brokers that fell silent.
    pub scan_interval_ms: u64,
    /// Whether routes carry the queues of ordered topics.
    pub order_message: bool,
    /// Whether brokers get the configuration of ordered topics when they register.
    pub return_order_topic_config: bool,
    /// Whether the follower with the lowest id may be named as the leader of a group without one.
    pub support_acting_master: bool,
    /// Whether request 206 (all topics) is answered.
    pub all_topic_list: bool,
    /// Whether requests 224 and 311 to 313 (topics of a cluster or a deployment unit) are answered.
    pub topic_list: bool,
    /// Whether routes are refused until brokers had time to register.
    pub wait_for_service: bool,
    /// How many seconds after the start routes are refused, if `wait_for_service` is set.
    pub wait_seconds: u64,
    /// Whether a registration removes the topics it does not name.
    pub forget_missing_topics: bool,
    /// Address on which metrics are served over HTTP (`metricsPromExporterHost`).
    pub metrics_host: String,
    /// Port for metrics (`metricsPromExporterPort`); 0: none are served.
    pub metrics_port: u64,
    /// The accounts, in the format of ACL 1.0 (`namesrvAclFile`); empty: nothing is checked.
    pub acl_file: String,
    /// `accessAuditOnly` as written. Anything but `true` or `false` stops the start.
    pub access_audit_only: String,
    /// Addresses and CIDR blocks whose PROXY headers count, separated by commas.
    pub trusted_proxies: String,
    /// Folder for log files; empty: log to stderr.
    pub log_dir: String,
    /// Least severe level that is logged, or a filter like `info,raftmq_namesrv=debug`.
    pub log_level: String,
    /// How many daily log files are kept.
    pub log_files_max: u64,
}

impl Default for Settings {
    fn default() -> Self {
        let home = home();
        Self {
            bind_address: "0.0.0.0".to_owned(),
            listen_port: 9876,
            alternate_port: 0,
            idle_seconds: 120,
            backlog: 1024,
            rocketmq_home: std::env::var("ROCKETMQ_HOME").unwrap_or_default(),
            kv_config_path: format!("{home}/namesrv/kvConfig.json"),
            config_store_path: format!("{home}/namesrv/namesrv.properties"),
            config_black_list: BLACK_LIST.to_owned(),
            scan_interval_ms: 5_000,
            order_message: false,
            return_order_topic_config: true,
            support_acting_master: false,
            all_topic_list: true,
            topic_list: true,
            wait_for_service: false,
            wait_seconds: 45,
            forget_missing_topics: false,
            metrics_host: "127.0.0.1".to_owned(),
            metrics_port: 5556,
            acl_file: String::new(),
            access_audit_only: "false".to_owned(),
            trusted_proxies: String::new(),
            log_dir: String::new(),
            log_level: "info".to_owned(),
            log_files_max: 10,
        }
    }
}

/// The folder in `HOME` or, without that, the one that the system knows for the user.
fn home() -> String {
    std::env::home_dir()
        .and_then(|home| home.into_os_string().into_string().ok())
        .filter(|home| !home.is_empty())
        .unwrap_or_else(|| ".".to_owned())
}

/// All keys with their values: those with an effect, those that are only remembered, and unknown ones.
#[derive(Debug, Clone, Default)]
pub struct Config {
    settings: Settings,
    /// Values given for keys without an effect here, known or not.
    others: BTreeMap<String, String>,
    /// The TLS settings, in the order of the file.
    tls: Vec<(String, String)>,
    /// Whether the file sets `logLevel`, which then overrides `$RUST_LOG`.
    has_log_level: bool,
}

impl Config {
    /// The defaults, changed by the text of a properties file.
    pub fn from_properties(bytes: &[u8]) -> (Self, Vec<Warning>) {
        let mut config = Self::default();
        let mut warnings = config.apply(&properties_file::parse(bytes));
        let path = &config.settings.kv_config_path;
        if Path::new(path).is_relative() {
            warnings.push(Warning::new(format!(
                "kvConfigPath = '{path}' is relative to the working directory; set an absolute \
                 path, or HOME for the default"
            )));
        }
        (config, warnings)
    }

    /// Takes over all valid entries. Returns warnings about those that are not valid or have no
    /// effect.
    pub fn apply(&mut self, parsed: &Parsed) -> Vec<Warning> {
        let mut warnings: Vec<Warning> = Warning::of_syntax(parsed).collect();
        for entry in parsed.effective() {
            let overridden = TABLE.overridden(&entry.key, parsed);
            warnings.extend(overridden.or_else(|| self.set(&entry.key, &entry.value)));
        }
        warnings
    }

    /// Values of the keys that have an effect.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// As [`Config::settings`], for programs that embed the nameserver and change its settings.
    pub fn settings_mut(&mut self) -> &mut Settings {
        &mut self.settings
    }

    /// `logLevel`, if the file sets it.
    pub(crate) fn log_level(&self) -> Option<&str> {
        self.has_log_level.then_some(&self.settings.log_level)
    }

    /// The TLS settings, for [`raftmq_tls::Settings::read`].
    pub(crate) fn tls(&self) -> &[(String, String)] {
        &self.tls
    }

    /// Whether `updateNamesrvConfig` may change a key.
    ///
    /// # Errors
    /// The reason why the key must not be changed.
    pub fn may_change(&self, key: &str) -> Result<(), &'static str> {
        let listed = self.settings.config_black_list.split(';');
        let mut listed = listed.chain(BLACK_LIST.split(';')).map(str::trim);
        if listed.any(|listed| listed.eq_ignore_ascii_case(key.trim())) {
            return Err("Can not update config in black list.");
        }
        match find(key.trim()) {
            Some(known) => known.may_change(),
            None if raftmq_tls::Settings::is_key(key.trim()) => Err(RESTART),
            None => Ok(()),
        }
    }

    /// Whether two spellings mean one key.
    pub fn is_same_key(one: &str, other: &str) -> bool {
        one.trim().eq_ignore_ascii_case(other.trim())
    }

    /// All keys as lines of a properties file: the known ones in a fixed order, then what else was given.
    pub fn lines(&self) -> String {
        let mut settings = self.settings.clone();
        let mut lines = String::new();
        let mut line =
            |key: &str, value: &str| lines.push_str(&properties_file::format(key, value));
        for key in keys::KEYS {
            match &key.kind {
                Kind::Text(field) => line(key.name, field(&mut settings)),
                Kind::Flag(field) => line(key.name, &field(&mut settings).to_string()),
                Kind::Number(field, ..) => line(key.name, &field(&mut settings).to_string()),
                Kind::Unused => {
                    line(
                        key.name,
                        self.others
                            .get(key.name)
                            .map_or(key.default, String::as_str),
                    );
                }
            }
        }
        let unknown = self.others.iter().filter(|(key, _)| find(key).is_none());
        for (key, value) in unknown.chain(self.tls.iter().map(|(key, value)| (key, value))) {
            line(key, if mentions_secret(key) { HIDDEN } else { value });
        }
        lines
    }

    /// The size of the values that [`lines`](Self::lines) hides and a request can set.
    pub(crate) fn hidden_bytes(&self) -> usize {
        let hidden = self.others.iter().filter(|(key, _)| mentions_secret(key));
        hidden.map(|(_, value)| value.len()).sum()
    }

    fn set(&mut self, name: &str, value: &str) -> Option<Warning> {
        if raftmq_tls::Settings::is_key(name) {
            // A password may contain what looks like a comment.
            let value = match mentions_secret(name) {
                true => value,
                false => properties_file::clean_value(value),
            };
            self.tls.push((name.to_owned(), value.to_owned()));
            return None;
        }
        let Some(key) = find(name) else {
            self.others.insert(name.to_owned(), value.to_owned());
            return Some(Warning::unknown(name));
        };
        let value = properties_file::clean_value(value);
        match &key.kind {
            Kind::Text(field) => {
                self.has_log_level |= key.name == "logLevel";
                value.clone_into(field(&mut self.settings));
                None
            }
            Kind::Flag(field) => {
                *field(&mut self.settings) = properties_file::boolean(value);
                Warning::of_flag(name, value)
            }
            Kind::Number(field, unit, min, max) => {
                let field = field(&mut self.settings);
                match unit
                    .parse(value)
                    .and_then(|it| u64::try_from(it).ok())
                    .filter(|n| (min..=max).contains(&n))
                {
                    Some(number) => {
                        *field = number;
                        None
                    }
                    None => Some(Warning::invalid(
                        format!(
                            "configuration key {name} = '{value}' is not a number from {min} to {max}"
                        ),
                        &format!("using {field}"),
                    )),
                }
            }
            Kind::Unused => {
                self.others.insert(name.to_owned(), value.to_owned());
                let problem = || format!("configuration key {name} has no effect in RaftMQ");
                (key.usage != Use::Silent).then(|| Warning::new(problem()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (Config, Vec<String>) {
        let (config, warnings) = Config::from_properties(text.as_bytes());
        (config, warnings.iter().map(Warning::to_string).collect())
    }

    #[test]
    fn a_usual_conf_is_read_without_a_warning() {
        let (config, warnings) = read(
            "# nameserver\nlistenPort=9877\nbindAddress = 127.0.0.1 \norderMessageEnable=TRUE\n\
             scanNotActiveBrokerInterval=1000\nserverWorkerThreads=8\nkvConfigPath=/tmp/kv.json\n",
        );
        assert!(warnings.is_empty(), "{warnings:?}");
        let settings = config.settings();
        assert_eq!(
            (settings.listen_port, settings.scan_interval_ms),
            (9877, 1000)
        );
        assert_eq!(settings.bind_address, "127.0.0.1");
        assert!(settings.order_message && settings.return_order_topic_config);
        assert_eq!(settings.kv_config_path, "/tmp/kv.json");
    }

    #[test]
    fn what_has_no_effect_is_named_with_its_value_and_what_is_allowed() {
        let (config, warnings) = read(
            "listenPort=70000\nscanNotActiveBrokerInterval=5x \nlistenPrt=1\nclusterTest=true\n\
             supportActingMaster=yes\nkvConfigPath=/\\uzz\n",
        );
        let settings = config.settings();
        assert_eq!(
            (settings.listen_port, settings.scan_interval_ms),
            (9876, 5000)
        );
        assert!(!settings.support_acting_master);
        assert_eq!(warnings.len(), 6, "{warnings:#?}");
        let has = |parts: &[&str]| {
            warnings
                .iter()
                .any(|w| parts.iter().all(|part| w.contains(part)))
        };
        assert!(
            has(&["listenPort", "'70000'", "0 to 65535", "9876"]),
            "{warnings:#?}"
        );
        assert!(
            has(&["scanNotActiveBrokerInterval", "'5x'"]),
            "{warnings:#?}"
        );
        assert!(has(&["listenPrt", "not known"]), "{warnings:#?}");
        assert!(has(&["clusterTest", "no effect"]), "{warnings:#?}");
        assert!(
            has(&["supportActingMaster", "'yes'", "false"]),
            "{warnings:#?}"
        );
        assert!(has(&["line 6"]), "{warnings:#?}");
    }

    #[test]
    fn a_relative_kv_path_gets_a_warning() {
        let (_, warnings) = read("kvConfigPath=kv.json");
        assert!(warnings.concat().contains("working directory"));
    }

    #[test]
    fn every_key_is_shown_with_its_value_also_unknown_ones() {
        let (config, _) = read("myKey=a\nlistenPort=1\nserverWorkerThreads=3\n");
        let lines = config.lines();
        for line in [
            "listenPort=1",
            "serverWorkerThreads=3",
            "enableTopicList=true",
            "myKey=a",
        ] {
            assert!(
                lines.lines().any(|l| l == line),
                "{line} is not in\n{lines}"
            );
        }
        let names: Vec<&str> = keys::KEYS.iter().map(|key| key.name).collect();
        let mut unique = names.clone();
        unique.sort_unstable();
        unique.dedup();
        assert_eq!(unique.len(), names.len());
        // What is shown can be read back.
        assert_eq!(read(&lines).0.lines(), lines);
    }

    #[test]
    fn only_what_is_listed_may_be_changed_at_run_time() {
        let (config, _) = read("configBlackList=enableTopicList\n");
        for key in [
            "enableTopicList",
            "listenPort",
            "bindAddress",
            "logDir",
            "kvConfigPath",
            "configStorePath",
            "configBlackList",
            "rocketmqHome",
            "KVCONFIGPATH",
            " kvConfigPath ",
            "clusterTest",
            "serverWorkerThreads",
            "namesrvAclFile",
            "accessauditonly",
            "trustedProxies",
            "tls.server.mode",
            " TLS.CONFIG.FILE",
            "tlsKeyPath",
        ] {
            assert!(config.may_change(key).is_err(), "{key}");
        }
        for key in ["orderMessageEnable", "scannotactivebrokerinterval"] {
            assert_eq!(config.may_change(key), Ok(()), "{key}");
        }
    }
}
