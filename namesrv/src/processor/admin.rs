//! The key-value configuration (100, 101, 102, 219) and the nameserver's own configuration (318, 319).

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use raftmq_proto::body::KvTable;
use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    DeleteKVConfigRequestHeader, GetKVConfigRequestHeader, GetKVConfigResponseHeader,
    GetKVListByNamespaceRequestHeader, Header, PutKVConfigRequestHeader,
};
use raftmq_proto::properties_file;
use raftmq_remoting::log_limited;
use raftmq_server::config::check_request;
use raftmq_server::replace_file;
use tracing::info;

use super::{Answer, Failure};
use crate::config::{Config, Settings};
use crate::kv_config::{KvConfig, ORDER_TOPIC_CONFIG};

/// Field of `PUT_KV_CONFIG` (100), sent by RaftMQ's brokers only: keep an existing value.
const IF_ABSENT: &str = "ifAbsent";
/// Most settings. Unknown keys are kept too, as in RocketMQ.
const SETTINGS_MAX: usize = 1024;
/// Most bytes of all settings, and of one request that changes them.
const SETTINGS_BYTES_MAX: usize = 64 * 1024;

/// The two configurations, which tools read and change.
pub(super) struct Admin {
    config: RwLock<Config>,
    kv: Arc<KvConfig>,
    /// Configuration changes are written one after the other.
    updating: Mutex<()>,
}

impl Admin {
    pub(super) fn new(config: Config, kv: Arc<KvConfig>) -> Self {
        Self {
            config: RwLock::new(config),
            kv,
            updating: Mutex::new(()),
        }
    }

    /// One setting, without copying all of them.
    pub(super) fn setting<T>(&self, of: impl FnOnce(&Settings) -> T) -> T {
        of(self.config.read().settings())
    }

    /// Queues of an ordered topic.
    pub(super) fn order_topic_conf(&self, topic: &str) -> Option<String> {
        self.kv.value(ORDER_TOPIC_CONFIG, topic)
    }

    /// All values of a namespace as a JSON body, if it has any.
    pub(super) fn namespace_json(&self, namespace: &str) -> Option<Vec<u8>> {
        self.kv
            .namespace(namespace)
            .map(|table| KvTable { table }.to_json())
    }

    pub(super) fn owner_of(&self, broker_name: &str) -> Option<String> {
        self.kv.value(raftmq_proto::adoption::OWNERS, broker_name)
    }

    /// Blocks on the disk.
    pub(super) fn put_kv(&self, request: &RemotingCommand) -> Answer {
        let header = PutKVConfigRequestHeader::decode(&request.ext_fields)?;
        let PutKVConfigRequestHeader {
            namespace,
            key,
            value,
        } = &header;
        match request.ext_fields.get(IF_ABSENT) {
            Some("true") => self.kv.put_if_absent(namespace, key, value)?,
            _ => self.kv.put(namespace, key, value)?,
        }
        if namespace != super::LOG_PROGRESS {
            info!(namespace, key, "key-value entry set");
        }
        Ok(RemotingCommand::success())
    }

    /// Blocks on the disk.
    pub(super) fn delete_kv(&self, request: &RemotingCommand) -> Answer {
        let header = DeleteKVConfigRequestHeader::decode(&request.ext_fields)?;
        self.kv.delete(&header.namespace, &header.key)?;
        info!(
            namespace = header.namespace,
            key = header.key,
            "key-value entry deleted"
        );
        Ok(RemotingCommand::success())
    }

    pub(super) fn kv_value(&self, request: &RemotingCommand) -> Answer {
        let header = GetKVConfigRequestHeader::decode(&request.ext_fields)?;
        let GetKVConfigRequestHeader { namespace, key } = header;
        match self.kv.value(&namespace, &key) {
            Some(value) => Ok(RemotingCommand::success()
                .with_header(&GetKVConfigResponseHeader { value: Some(value) })),
            None => Err(Failure::new(
                response::QUERY_NOT_FOUND,
                format!("No config item, Namespace: {namespace} Key: {key}"),
            )),
        }
    }

    pub(super) fn kv_namespace(&self, request: &RemotingCommand) -> Answer {
        let header = GetKVListByNamespaceRequestHeader::decode(&request.ext_fields)?;
        let body = self.namespace_json(&header.namespace).ok_or_else(|| {
            let text = format!("No config item, Namespace: {}", header.namespace);
            Failure::new(response::QUERY_NOT_FOUND, text)
        })?;
        Ok(RemotingCommand::success().with_body(body))
    }

    pub(super) fn config_lines(&self) -> RemotingCommand {
        RemotingCommand::success().with_body(self.config.read().lines().into_bytes())
    }

    /// Takes over keys at run time, all of a request or none, and writes them to the conf file, whose other lines stay. Blocks on the disk.
    pub(super) fn update_config(&self, request: &RemotingCommand) -> Answer {
        let _one_at_a_time = self.updating.lock();
        check_limit(
            "bytes in the request",
            request.body.len(),
            SETTINGS_BYTES_MAX,
        )?;
        let parsed = properties_file::parse(&request.body.to_bytes());
        let mut config = self.config.read().clone();
        for entry in parsed.effective() {
            config.may_change(&entry.key).map_err(|why| {
                log_limited!(warn, key = entry.key, why, "configuration change rejected");
                Failure::new(response::NO_PERMISSION, why)
            })?;
        }
        check_request(&parsed).map_err(Failure::system_error)?;
        for warning in config.apply(&parsed) {
            // RocketMQ answers success to a number that it cannot read, and the sender believes that the number is in force.
            if warning.fallback.is_some() {
                return Err(Failure::system_error(warning.problem));
            }
            log_limited!(warn, "{warning}");
        }
        // A config file that exceeds the limits can still be changed, but not grow.
        let (old, new) = (self.config.read().lines(), config.lines());
        check_limit(
            "keys",
            new.lines().count(),
            SETTINGS_MAX.max(old.lines().count()),
        )?;
        let size = |config: &Config, lines: &str| lines.len() + config.hidden_bytes();
        let old_size = size(&self.config.read(), &old);
        check_limit(
            "bytes",
            size(&config, &new),
            SETTINGS_BYTES_MAX.max(old_size),
        )?;
        let changes: Vec<(&str, &str)> = parsed
            .effective()
            .map(|entry| (entry.key.trim(), properties_file::clean_value(&entry.value)))
            .collect();
        if changes.is_empty() {
            return Ok(RemotingCommand::success());
        }
        let path = Path::new(&config.settings().config_store_path);
        write_config(path, &changes).map_err(|error| {
            Failure::system_error(format!(
                "cannot write config file {}: {error}",
                path.display()
            ))
        })?;
        let keys: Vec<&str> = changes.iter().map(|(key, _)| *key).collect();
        info!(?keys, path = %path.display(), "configuration changed");
        *self.config.write() = config;
        Ok(RemotingCommand::success())
    }
}

fn check_limit(what: &str, value: usize, limit: usize) -> Result<(), Failure> {
    if value > limit {
        let text = format!("configuration not changed: {value} {what}, but the limit is {limit}");
        return Err(Failure::system_error(text));
    }
    Ok(())
}

/// Sets keys in the conf file, which is made if it is not there.
fn write_config(path: &Path, changes: &[(&str, &str)]) -> io::Result<()> {
    let text = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let after = properties_file::update(&text, changes, Config::is_same_key);
    replace_file(path, &after.map_err(io::Error::other)?)
}
