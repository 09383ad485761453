//! The proxy's keys of access control and TLS. Each takes effect or stops the start.

use std::path::Path;

use super::PATH_KEY;
use super::file::ProxyFile;
use super::keys::CLASS_KEYS;
use crate::config::access::{check_classes, parse_credentials};
use crate::config::values::Values;
use crate::config::{ConfigError, items};

const AUTHENTICATE: &str = "authenticationEnabled";
const AUTHORIZE: &str = "authorizationEnabled";
const ACL_1: &str = "aclEnable";
const CREDENTIALS: [&str; 2] = [
    "initAuthenticationUser",
    "innerClientAuthenticationCredentials",
];

/// A check that either file turns on applies to all ports. RocketMQ's brokers can hide behind
/// their proxy; here the clients reach the same process.
pub(super) fn apply_access(file: &ProxyFile, values: &mut Values) -> Result<(), ConfigError> {
    let mut classes = Values::default();
    for key in CLASS_KEYS {
        classes.set(key, file.text(key).unwrap_or_default());
    }
    check_classes(&classes).map_err(|error| file.error(&error.text))?;
    // Before the switches change, as a list counts only together with its own file's switch.
    let either = [AUTHENTICATE, AUTHORIZE];
    merge_white_list(file, "authenticationWhitelist", &either, values)?;
    merge_white_list(file, "authorizationWhitelist", &[AUTHORIZE], values)?;
    for (key, own) in [
        (AUTHENTICATE, AUTHENTICATE),
        (AUTHORIZE, AUTHORIZE),
        ("enableACL", ACL_1),
        ("migrateAuthFromV1Enabled", "migrateAuthFromV1Enabled"),
    ] {
        let warning = match (file.flag(key)?, values.flag(own)) {
            (Some(true), false) => {
                values.set(own, "true");
                values.set_origin(own, file.path.clone());
                format!("{key} = true applies to all ports of this broker, not only to gRPC")
            }
            (Some(false), true) => {
                format!("{key} = false, but the broker's {own} = true applies to gRPC too")
            }
            _ => continue,
        };
        values.warnings.push(format!("{}: {warning}", file.path));
    }
    merge_credentials(file, values)
}

fn merge_white_list(
    file: &ProxyFile,
    key: &'static str,
    switches: &[&str],
    values: &mut Values,
) -> Result<(), ConfigError> {
    let mut is_on = false;
    for switch in switches {
        is_on |= file.flag(switch)? == Some(true);
    }
    if !is_on {
        if file.text(key).is_some() {
            let switch = switches.first().unwrap_or(&"");
            let warning = format!("{key} exempts nothing, because {switch} is not true here");
            values.warnings.push(format!("{}: {warning}", file.path));
        }
        return Ok(());
    }
    let is_own_on = switches.iter().any(|switch| values.flag(switch));
    let own = items(values.text(key), ',').filter(|_| is_own_on);
    let mut list = Vec::from_iter(own.map(str::to_owned));
    for item in items(file.text(key).unwrap_or_default(), ',').map(str::to_owned) {
        if list.contains(&item) {
            continue;
        }
        if item.parse::<i32>().is_ok() && (is_own_on || values.flag(ACL_1)) {
            let allowed = format!(
                "no request code that the broker's config checks; {item} would be exempt on the \
                 broker's port too"
            );
            return Err(file.rejected(key, &allowed));
        }
        list.push(item);
        values.set_origin(key, file.path.clone());
    }
    values.set(key, list.join(","));
    Ok(())
}

fn merge_credentials(file: &ProxyFile, values: &mut Values) -> Result<(), ConfigError> {
    for key in CREDENTIALS {
        let Some(text) = file.text(key) else {
            continue;
        };
        let given = parse_credentials(key, text).map_err(|error| file.error(&error.text))?;
        if values.optional(key).is_none() {
            values.set(key, text);
            values.set_origin(key, file.path.clone());
            continue;
        }
        let is_own = |own| parse_credentials(own, values.text(own)).is_ok_and(|it| it == given);
        if !CREDENTIALS.into_iter().any(is_own) {
            let allowed = "an account that the broker's config names too; remove one of the keys";
            return Err(file.rejected(key, allowed));
        }
    }
    Ok(())
}

/// The proxy's certificate is that of the gRPC port.
pub(super) fn apply_tls(
    file: &ProxyFile,
    home: &Path,
    values: &mut Values,
) -> Result<(), ConfigError> {
    let is_test_mode = file.flag("tlsTestModeEnable")?.unwrap_or(true);
    let path = |key, own, default: &str| {
        let given = file.text(key).or_else(|| values.optional(own));
        given.map_or_else(|| home.join(default).display().to_string(), str::to_owned)
    };
    let chain = path("tlsCertPath", "grpcTlsCertPath", "conf/tls/rocketmq.crt");
    let key = path("tlsKeyPath", "grpcTlsKeyPath", "conf/tls/rocketmq.key");
    let exists = [&chain, &key].iter().all(|it| Path::new(it).exists());
    let password = file.text("tlsKeyPassword");
    let settings = [
        ("tlsCertPath", "grpcTlsCertPath", Some(chain.as_str())),
        ("tlsKeyPath", "grpcTlsKeyPath", Some(key.as_str())),
        ("tlsKeyPassword", "grpcTlsKeyPassword", password),
    ];
    if is_test_mode && settings.iter().all(|(key, ..)| file.text(key).is_none()) {
        return Ok(());
    }
    // As with `tls.test.mode.enable`, a certificate that is there is used even in test mode.
    if is_test_mode && !exists {
        values.warnings.push(format!(
            "{}: {chain} or {key} does not exist; gRPC uses the broker's certificate",
            file.path
        ));
        return Ok(());
    }
    for (key, own, value) in settings {
        let Some(value) = value else {
            continue;
        };
        if values
            .optional(own)
            .is_some_and(|it| it.trim() != value.trim())
        {
            let allowed = format!("the same as the broker's {own}; remove one of the keys");
            return Err(file.rejected(key, &allowed));
        }
        values.set(own, value);
        values.set_origin(own, format!("{}: {key}", file.path));
    }
    Ok(())
}

/// In RocketMQ's ACL guide, the brokers behind a separate proxy store the users and check nothing.
/// Their config names a metadata provider only. Without the proxy's file, which may be on another
/// host, nothing would be checked at all.
pub(super) fn check_not_left_to_a_proxy(values: &mut Values) -> Result<(), ConfigError> {
    let mut stores = CLASS_KEYS.into_iter().filter(|it| it.contains("Metadata"));
    let Some(key) = stores.find(|key| values.optional(key).is_some()) else {
        return Ok(());
    };
    if values.flag(AUTHENTICATE) || values.flag(AUTHORIZE) || values.flag(ACL_1) {
        return Ok(());
    }
    let text = format!(
        "configuration key {key} is set and {AUTHENTICATE} is not true, as for a broker whose \
         proxy checks access; RaftMQ has no separate proxy. Name the proxy's rmq-proxy.json with \
         -pc or {PATH_KEY}, or set {AUTHENTICATE} and {AUTHORIZE} to true. To run without access \
         control, remove the key"
    );
    // A config with a provider was written for checks on the broker, which someone has turned off.
    if values.optional("authenticationProvider").is_some() {
        values.warnings.push(text);
        return Ok(());
    }
    let key = Some(key);
    Err(values.locate(ConfigError { key, text }))
}
