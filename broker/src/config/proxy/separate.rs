//! What the proxy's file means to a separate proxy, which only passes connections on to brokers.
//!
//! Invariant: a broker that lacks a protection which the file asks for gets no connection.

use std::collections::BTreeMap;

use raftmq_proto::properties_file::integer;
use raftmq_proto::signature::Credentials;

use super::file::{self, ProxyFile};
use super::keys::Class;
use crate::config::ConfigError;
use crate::config::access::parse_credentials;
use crate::config::checked::{self, Environment};
use crate::config::cli::Options;

const CREDENTIALS: &str = "innerClientAuthenticationCredentials";
const CERTIFICATE: &str = "grpcTlsCertPath";
/// The proxy's switches, with the broker's key of each.
const SWITCHES: [(&str, &str); 3] = [
    ("authenticationEnabled", "authenticationEnabled"),
    ("authorizationEnabled", "authorizationEnabled"),
    ("enableACL", "aclEnable"),
];
/// The other keys that a separate proxy applies.
const OWN_KEYS: [&str; 5] = [
    "grpcServerPort",
    "remotingListenPort",
    "namesrvAddr",
    "rocketMQClusterName",
    CREDENTIALS,
];

/// The settings of a separate proxy.
pub struct SeparateProxy {
    /// `-n`, `namesrvAddr` or `$NAMESRV_ADDR`.
    pub nameservers: Option<String>,
    /// `rocketMQClusterName`.
    pub cluster: Option<String>,
    /// `grpcServerPort`.
    pub grpc_port: u16,
    /// `remotingListenPort`.
    pub remoting_port: u16,
    /// `innerClientAuthenticationCredentials`.
    pub credentials: Option<Credentials>,
    /// The settings that have no effect.
    pub warnings: Vec<String>,
    /// The broker's keys that must have this value or, for `None`, any value.
    required: Vec<(&'static str, Option<String>)>,
}

impl SeparateProxy {
    /// Finds and reads the file as a broker would.
    ///
    /// # Errors
    /// The file is unreadable or malformed, or has an invalid value.
    pub fn read(options: &Options, environment: &Environment) -> Result<Self, ConfigError> {
        let values = checked::given(b"", &options.settings)?;
        let file = file::find(&values, environment, true)?
            .1
            .unwrap_or_default();
        let port = |key, default| match file.text(key).map(integer::<u16>) {
            None => Ok(default),
            Some(Some(port @ 1..)) => Ok(port),
            Some(_) => Err(file.rejected(key, "1 to 65535")),
        };
        let nameservers = values
            .optional("namesrvAddr")
            .or_else(|| file.text("namesrvAddr"));
        let nameservers = nameservers.or(environment.namesrv_addr.as_deref());
        let credentials = file
            .text(CREDENTIALS)
            .map(|it| parse_credentials(CREDENTIALS, it));
        Ok(SeparateProxy {
            nameservers: nameservers.map(str::to_owned),
            cluster: file.text("rocketMQClusterName").map(str::to_owned),
            grpc_port: port("grpcServerPort", 8081)?,
            remoting_port: port("remotingListenPort", 8080)?,
            credentials: credentials.transpose().map_err(|it| file.error(&it.text))?,
            warnings: warnings(&file),
            required: required(&file, environment)?,
        })
    }

    /// The protections that a broker with these settings lacks.
    pub fn missing_from(&self, broker: &BTreeMap<String, String>) -> Vec<String> {
        let missing = self.required.iter().filter_map(|(key, wanted)| {
            let found = broker.get(*key).map_or("", String::as_str);
            match wanted {
                Some(it) => (!found.eq_ignore_ascii_case(it)).then(|| format!("{key}={it}")),
                None => found.is_empty().then(|| (*key).to_owned()),
            }
        });
        missing.collect()
    }
}

fn required(
    file: &ProxyFile,
    environment: &Environment,
) -> Result<Vec<(&'static str, Option<String>)>, ConfigError> {
    let mut required = Vec::new();
    for (key, of_broker) in SWITCHES {
        if file.flag(key)? == Some(true) {
            required.push((of_broker, Some("true".to_owned())));
        }
    }
    if file.flag("tlsTestModeEnable")? == Some(false) {
        required.push((CERTIFICATE, None));
    }
    let mode = environment.java_property("tls.server.mode");
    if mode.is_some_and(|it| it.eq_ignore_ascii_case("enforcing")) {
        required.push(("tls.server.mode", mode.map(str::to_owned)));
    }
    Ok(required)
}

fn warnings(file: &ProxyFile) -> Vec<String> {
    let is_applied = |key: &str, class| {
        matches!(class, Class::Mode | Class::Met)
            || OWN_KEYS.contains(&key)
            || SWITCHES.iter().any(|it| it.0 == key)
    };
    let others = file
        .entries
        .iter()
        .filter(|(key, it)| !is_applied(key, it.0));
    let others = Vec::from_iter(others.map(|(key, _)| *key)).join(", ");
    let mut warnings = file.warnings.clone();
    if !others.is_empty() {
        warnings.push(format!(
            "{}: ignoring {others}: the brokers serve the requests, so give them this file with -pc",
            file.path
        ));
    }
    warnings
}
