//! RocketMQ's `rmq-proxy.json`. Every member does the proxy's work, so every member reads it.
//!
//! Its keys become keys of the broker's config before that is checked. Invariant: the file never
//! turns a check off that the broker's config turns on, nor the other way round.

mod file;
mod keys;
mod security;
pub(super) mod separate;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;

use self::file::ProxyFile;
use self::keys::Class;
use super::checked::{self, Environment};
use super::cli::Options;
use super::grpc::PORT_KEY;
use super::values::Values;
use super::{Config, ConfigError};

/// The broker's key that names the file. After the start it holds the file that was read.
pub(crate) const PATH_KEY: &str = "proxyConfigPath";

/// The members' config files. Without `-c`, RocketMQ's proxy chooses its broker's file.
pub(crate) fn broker_files(
    options: &Options,
    environment: &Environment,
) -> Result<Vec<PathBuf>, ConfigError> {
    if !options.has_proxy || !options.files.is_empty() {
        return Ok(options.files.clone());
    }
    let values = checked::given(b"", &options.settings)?;
    let (home, file) = file::find(&values, environment, true)?;
    let named = file.and_then(|file| file.text("brokerConfigPath").map(PathBuf::from));
    let default = Some(home.join("conf/broker.conf")).filter(|path| path.exists());
    Ok(named.or(default).into_iter().collect())
}

/// As [`checked::read`], and adds the proxy's file.
pub(crate) fn read(
    text: &[u8],
    options: &Options,
    environment: &Environment,
) -> Result<Config, ConfigError> {
    let mut values = checked::given(text, &options.settings)?;
    let has_own_port = values.is_given(PORT_KEY);
    let (home, file) = file::find(&values, environment, options.has_proxy)?;
    if let Some(file) = &file {
        values.set(PATH_KEY, &file.path);
        values.warnings.extend_from_slice(&file.warnings);
        security::apply_access(file, &mut values)?;
        security::apply_tls(file, &home, &mut values)?;
        apply_others(file, options.has_proxy, &mut values)?;
    }
    // Every installation has a file, but only that of the host that ran the proxy was in use.
    let decides =
        |file: &ProxyFile| options.has_proxy || file.text("authenticationEnabled").is_some();
    if !file.as_ref().is_some_and(decides) {
        security::check_not_left_to_a_proxy(&mut values)?;
    }
    let mut config = checked::from_values(values, environment)?;
    // The brokers of one installation find the same file, and only one of them gets its port.
    config.node.grpc.is_given &= has_own_port || options.has_proxy;
    Ok(config)
}

fn apply_others(file: &ProxyFile, has_proxy: bool, values: &mut Values) -> Result<(), ConfigError> {
    let mut ignored: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (&key, (class, text)) in &file.entries {
        let own_applies = |own: &str| {
            let value = values.text(own);
            (value != text).then(|| format!("the broker's {own} = '{value}' applies"))
        };
        let reason = match *class {
            Class::Setting => {
                // RocketMQ's proxy passes its nameservers to its broker as `-n`.
                let overrides =
                    has_proxy && key == "namesrvAddr" && !values.is_on_command_line(key);
                if values.stated(key).is_some() && !overrides {
                    own_applies(key)
                } else {
                    match key.starts_with("enable") {
                        true => values.set(key, (file.flag(key)? == Some(true)).to_string()),
                        false => values.take(key, text)?,
                    }
                    values.set_origin(key, file.path.clone());
                    None
                }
            }
            Class::BrokerFile => {
                (!has_proxy).then(|| "it is used only with --enable-proxy".to_owned())
            }
            Class::Mode => match text.to_ascii_lowercase().as_str() {
                "local" | "cluster" => None,
                _ => return Err(file.rejected(key, "local or cluster")),
            },
            Class::Security | Class::Met => None,
            Class::Shadowed(own) => own_applies(own),
            Class::Ignored(reason) => Some(reason.to_owned()),
            Class::Limit(limit, unit) => match unit.parse(text) {
                Some(given) if given == limit => None,
                Some(given) if (1..limit).contains(&given) => {
                    Some(format!("the limit is fixed at {limit}"))
                }
                _ => {
                    let allowed = format!("1 to {limit}; RaftMQ rejects requests beyond {limit}");
                    return Err(file.rejected(key, &allowed));
                }
            },
            Class::AlwaysOn(reason) if file.flag(key)? == Some(false) => {
                return Err(file.rejected(key, &format!("true; {reason}")));
            }
            Class::AlwaysOn(_) => None,
            Class::Unsupported(remedy) => return Err(file.rejected(key, remedy)),
        };
        if let Some(reason) = reason {
            ignored.entry(reason).or_default().push(key);
        }
    }
    for (reason, keys) in ignored {
        let warning = format!("{}: ignoring {}: {reason}", file.path, keys.join(", "));
        values.warnings.push(warning);
    }
    Ok(())
}
