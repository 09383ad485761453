//! The keys of authentication and authorization.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_access::{Local, Watcher, check_credentials};
use raftmq_proto::properties_file::{Parsed, trim_blanks};
use raftmq_proto::signature::Credentials;
use raftmq_server::config::HIDDEN;
use serde_json::{Map, Value};

use super::environment::Environment;
use super::values::Values;
use super::{ConfigError, items, keys, refused};

const INIT_USER: &str = "initAuthenticationUser";
const INNER: &str = "innerClientAuthenticationCredentials";
const MAX_AGE: &str = "accessRulesMaxAgeMillis";
const MIGRATE: &str = "migrateAuthFromV1Enabled";

/// The keys that name a Java class, and the prefixes of RocketMQ's own classes for each.
const CLASSES: [(&str, &[&str]); 3] = [
    ("Provider", &["Default"]),
    ("MetadataProvider", &["Local"]),
    ("Strategy", &["Stateless", "Stateful"]),
];

/// The settings of authentication and authorization.
#[derive(Debug, Clone)]
pub struct AccessConfig {
    /// Whether requests need a valid signature.
    pub authenticate: bool,
    /// Whether requests need a permission. Implies `authenticate`.
    pub authorize: bool,
    /// `accessAuditOnly`: log and count what would be rejected, and allow it.
    pub audit_only: bool,
    /// `accessRulesMaxAgeMillis`: how long rules are used without a confirmation by the group.
    /// `None` is without limit.
    pub(crate) max_age: Option<Duration>,
    /// Only `aclEnable` is set, so rejections have the code and the remarks of ACL 1.0.
    pub is_v1_only: bool,
    /// Signs this member's own requests.
    pub inner: Option<Credentials>,
    /// Request codes that skip authentication.
    pub unauthenticated: Vec<i32>,
    /// Request codes that skip authorization.
    pub unauthorized: Vec<i32>,
    /// Full names of the gRPC request messages that skip authentication.
    pub unauthenticated_rpcs: Vec<String>,
    /// Full names of the gRPC request messages that skip authorization.
    pub unauthorized_rpcs: Vec<String>,
    /// The configured users and the switches. The files come from `watcher`.
    pub(crate) local: Local,
    /// Present if ACL files are used. Clones share it, so that a member that restarts within its
    /// process does not return to the files of the first start.
    pub(crate) watcher: Option<Arc<Mutex<Watcher>>>,
    /// Whether `raftTlsMode` is `enforcing`.
    pub(crate) is_raft_secured: bool,
}

/// Restores the JSON values and the passwords of keys as they were written. Other values end at
/// ` #` or ` //`, which a password may contain.
pub(super) fn keep_json(values: &mut Values, file: &Parsed, command_line: &[(String, String)]) {
    let file = file.effective().map(|entry| (&entry.key, &entry.value));
    for (key, value) in file.chain(command_line.iter().map(|(key, value)| (key, value))) {
        let (name, _) = keys::resolve(trim_blanks(key));
        if keys::find(name).is_some() && name.ends_with("eyPassword") {
            values.set(name, value);
        }
        if name != INIT_USER && name != INNER {
            continue;
        }
        // The warning about a line that is not UTF-8 quotes the value.
        let quotes_value = |text: &String| text.contains(&format!("{key} = '"));
        for warning in values.warnings.iter_mut().filter(|it| quotes_value(it)) {
            *warning = format!("configuration key {name} is not UTF-8; it is read as ISO-8859-1");
        }
        let json = trim_blanks(value).trim_start_matches(['\'', '"']);
        if json.starts_with('{') {
            values.set(name, json);
        }
    }
}

pub(super) fn access(
    values: &mut Values,
    environment: &Environment,
) -> Result<AccessConfig, ConfigError> {
    check_classes(values)?;
    let init = credentials(values, INIT_USER)?;
    let inner = credentials(values, INNER)?;
    if let (Some(init), Some(inner)) = (&init, &inner)
        && init.access_key == inner.access_key
        && init.secret != inner.secret
    {
        let allowed = format!("a name other than that in {INIT_USER}, or the same password");
        return Err(refused(INNER, HIDDEN, &allowed));
    }
    let is_v1 = values.flag("aclEnable");
    let authorize_v2 = values.flag("authorizationEnabled");
    let is_v2 = authorize_v2 || values.flag("authenticationEnabled");
    if is_v2 && !values.flag("authenticationEnabled") {
        let text = "authorizationEnabled = true also turns on authenticationEnabled";
        values.warnings.push(text.to_owned());
    }
    let audit_only = values.flag("accessAuditOnly");
    if audit_only && !is_v1 && !is_v2 {
        let text = "accessAuditOnly has no effect without aclEnable or authenticationEnabled";
        values.warnings.push(text.to_owned());
    }
    let (unauthenticated, unauthenticated_rpcs) =
        white_list(values, "authenticationWhitelist", is_v2)?;
    let (unauthorized, unauthorized_rpcs) =
        white_list(values, "authorizationWhitelist", authorize_v2)?;
    let watcher = acl_files(values, environment, is_v1 && !is_v2)?;
    Ok(AccessConfig {
        authenticate: is_v1 || is_v2,
        authorize: is_v1 || authorize_v2,
        audit_only,
        max_age: max_age(values)?,
        is_v1_only: is_v1 && !is_v2,
        local: Local {
            supers: init.into_iter().chain(inner.clone()).collect(),
            files: Arc::default(),
            accounts: is_v1,
            migrate: values.flag(MIGRATE),
        },
        inner,
        unauthenticated,
        unauthorized,
        unauthenticated_rpcs,
        unauthorized_rpcs,
        watcher: watcher.map(|watcher| Arc::new(Mutex::new(watcher))),
        is_raft_secured: values.text("raftTlsMode").eq_ignore_ascii_case("enforcing"),
    })
}

/// A value out of range is not adjusted: a negative one would become the override.
fn max_age(values: &Values) -> Result<Option<Duration>, ConfigError> {
    let text = values.text(MAX_AGE);
    match text.parse() {
        Ok(0) => Ok(None),
        Ok(millis @ 1000..) => Ok(Some(Duration::from_millis(millis))),
        _ => Err(refused(MAX_AGE, text, "1000 or more, or 0 for no limit")),
    }
}

/// A custom class has rules of its own, which would silently not be enforced.
pub(super) fn check_classes(values: &Values) -> Result<(), ConfigError> {
    for side in ["Authentication", "Authorization"] {
        for (role, prefixes) in CLASSES {
            let package = side.to_lowercase();
            let Some(key) = keys::find(&format!("{package}{role}")) else {
                continue;
            };
            let directory = match role {
                "Strategy" => "strategy",
                _ => "provider",
            };
            let class = |prefix| {
                format!("org.apache.rocketmq.auth.{package}.{directory}.{prefix}{side}{role}")
            };
            let proxy = format!("org.apache.rocketmq.proxy.auth.Proxy{side}MetadataProvider");
            let known: Vec<String> = prefixes.iter().map(class).collect();
            if let Some(given) = values.optional(key.name)
                && !known.iter().chain([&proxy]).any(|class| class == given)
            {
                let allowed = format!("{}; RaftMQ cannot load Java classes", known.join(" or "));
                return Err(refused(key.name, given, &allowed));
            }
        }
    }
    Ok(())
}

/// Reads a JSON object with a name and a password, and hides it in `values`.
fn credentials(values: &mut Values, key: &'static str) -> Result<Option<Credentials>, ConfigError> {
    let Some(text) = values.optional(key) else {
        return Ok(None);
    };
    let credentials = parse_credentials(key, text)?;
    values.set(key, HIDDEN);
    Ok(Some(credentials))
}

/// Parses the value of `initAuthenticationUser` or `innerClientAuthenticationCredentials`.
pub(super) fn parse_credentials(key: &'static str, text: &str) -> Result<Credentials, ConfigError> {
    let [name, secret] = match key {
        INIT_USER => ["username", "password"],
        _ => ["accessKey", "secretKey"],
    };
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<Map<String, Value>>();
    let object = stream.next().and_then(Result::ok).filter(|_| {
        let rest = text.get(stream.byte_offset()..).unwrap_or_default();
        let rest = rest.trim_start_matches(['\'', '"']).trim();
        rest.is_empty() || rest.starts_with('#') || rest.starts_with("//")
    });
    let member = |name: &str| match object.as_ref()?.get(name)? {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_u64() => Some(number.to_string()),
        _ => None,
    };
    let Some((name, secret)) = member(name).zip(member(secret)) else {
        let allowed = format!(
            r#"JSON such as {{"{name}":"NAME","{secret}":"SECRET"}}, with \\" for a quote and \\\\ for a backslash in a value"#
        );
        return Err(refused(key, HIDDEN, &allowed));
    };
    check_credentials(&name, &secret).map_err(|error| refused(key, HIDDEN, &error.to_string()))?;
    Ok(Credentials::new(name, secret))
}

/// The request codes and the gRPC messages of a list; none while its check is off.
fn white_list(
    values: &Values,
    key: &'static str,
    is_used: bool,
) -> Result<(Vec<i32>, Vec<String>), ConfigError> {
    let (mut codes, mut rpcs) = (Vec::new(), Vec::new());
    for item in items(values.text(key), ',').filter(|_| is_used) {
        match item.parse() {
            Ok(code) => codes.push(code),
            Err(_) if item.starts_with("apache.rocketmq.v2.") => rpcs.push(item.to_owned()),
            Err(_) => {
                let allowed = "request codes, or gRPC messages such as \
                               apache.rocketmq.v2.QueryRouteRequest, with commas; not addresses";
                return Err(refused(key, item, allowed));
            }
        }
    }
    Ok((codes, rpcs))
}

/// Loads the files of ACL 1.0, if they are used. Configs for ACL 2.0 often set `aclEnable` without
/// having any.
fn acl_files(
    values: &mut Values,
    environment: &Environment,
    is_required: bool,
) -> Result<Option<Watcher>, ConfigError> {
    let mut switches = ["aclEnable", MIGRATE].into_iter();
    let Some(key) = switches.find(|it| values.flag(it)) else {
        return Ok(None);
    };
    let property = |name: &str| environment.java_property(name);
    let home = values.optional("rocketmqHome");
    let home = home
        .or_else(|| property("rocketmq.home.dir"))
        .map(PathBuf::from);
    let fail = |text: &str| ConfigError::about(key, "true", &format!(": {text}"));
    let (watcher, missing) = match home.or_else(|| environment.rocketmq_home.clone()) {
        None => {
            let text =
                "set rocketmqHome or $ROCKETMQ_HOME to the directory with conf/plain_acl.yml";
            (None, Some(text.to_owned()))
        }
        Some(home) => {
            // RocketMQ appends the name to the home directory, even if it starts with a slash.
            let name = property("rocketmq.acl.plain.file").unwrap_or("conf/plain_acl.yml");
            let directory = home.join("conf/acl");
            let main = home.join(name.trim_start_matches('/'));
            let (file, more) = (main.display(), directory.display());
            let missing = format!("{file} is missing or empty, and {more} has no ACL file");
            let watcher = Watcher::load(Some(directory), main);
            let watcher = watcher.map_err(|error| fail(&error.to_string()))?;
            let missing = (!watcher.has_content()).then_some(missing);
            (Some(watcher), missing)
        }
    };
    match missing.map(|text| fail(&text)) {
        Some(error) if is_required => return Err(error),
        warning => values.warnings.extend(warning.map(|it| it.to_string())),
    }
    Ok(watcher)
}

#[cfg(test)]
mod tests {
    use super::super::checked::read;
    use super::super::of_text;
    use super::*;

    fn error(text: &str) -> String {
        let read = read(text.as_bytes(), &[], &Environment::default());
        read.unwrap_err().to_string()
    }

    #[test]
    fn passwords_survive_comments_and_quotes_and_are_never_shown() {
        for (json, password) in [
            (r#"{"username":"root","password":"pw #1 //2"}"#, "pw #1 //2"),
            (
                r#"'{"username":"root", "password":"pw'#"}' # first"#,
                "pw'#",
            ),
            (
                r#""{"password":"pw\\"\\\\","username":"root"}"  "#,
                "pw\"\\",
            ),
            (r#"{"username":"root","password":4711471}"#, "4711471"),
        ] {
            let config = of_text(&format!("{INIT_USER} = {json}\r\n"));
            let supers = &config.node.access.local.supers;
            assert_eq!(supers, &[Credentials::new("root", password)]);
            assert_eq!(config.values.text(INIT_USER), HIDDEN);
            assert!(!format!("{config:?}").contains(password), "{json}");
        }
        let latin = b"initAuthenticationUser={\"username\":\"root\",\"password\":\"s3cr\xe9t\"}";
        let config = read(latin, &[], &Environment::default()).unwrap();
        assert!(!config.values.warnings.concat().contains("s3cr"));
        for json in [
            "{accessKey:a,secretKey:s3cret}",
            r#"{"accessKey":"s3cret"}"#,
        ] {
            let error = error(&format!("\n{INNER}={json}"));
            assert!(
                error.starts_with("line 2") && !error.contains("s3cret"),
                "{error}"
            );
        }
    }

    #[test]
    fn settings_that_would_not_be_enforced_stop_the_start() {
        for (text, part) in [
            ("aclEnable=ture", "true or false"),
            ("authorizationEnabled=1", "true or false"),
            ("aclEnable=true", "ROCKETMQ_HOME"),
            (
                "aclEnable=true\nrocketmqHome=/no/such",
                "/no/such/conf/plain_acl.yml is missing",
            ),
            (
                "authorizationProvider=com.example.Own",
                "cannot load Java classes",
            ),
            (
                "authenticationEnabled=true\nauthenticationWhitelist=10.0.0.1",
                "not addresses",
            ),
        ] {
            assert!(error(text).contains(part), "{part} in {}", error(text));
        }
    }

    #[test]
    fn a_config_for_acl_2_needs_no_file() {
        let config = of_text(
            "aclEnable=true\nauthorizationEnabled=true\n\
             authenticationWhitelist=34, apache.rocketmq.v2.HeartbeatRequest\n\
             authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.\
             LocalAuthenticationMetadataProvider\nauthorizationStrategy=org.apache.rocketmq.auth.\
             authorization.strategy.StatefulAuthorizationStrategy",
        );
        let access = config.node.access;
        assert!(access.authenticate && access.authorize && !access.is_v1_only);
        assert_eq!(
            (access.unauthenticated, access.unauthenticated_rpcs.len()),
            (vec![34], 1)
        );
    }

    #[test]
    fn java_properties_name_the_acl_file() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("own.yml"), "accounts: []").unwrap();
        let properties = [
            ("rocketmq.home.dir", home.path().to_str().unwrap()),
            ("rocketmq.acl.plain.file", "/own.yml"),
        ];
        let environment = Environment {
            rocketmq_home: Some("/no/such".into()),
            java_properties: properties.map(|(key, it)| (key.into(), it.into())).into(),
            ..Environment::default()
        };
        let config = read(b"aclEnable=true", &[], &environment).unwrap();
        assert!(config.node.access.is_v1_only);
    }
}
