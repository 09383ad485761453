use std::collections::BTreeSet;
use std::path::Path;

use raftmq_proto::signature::Credentials;
use raftmq_tls::generate::Authority;
use tempfile::TempDir;

use super::*;
use crate::config::cli;

/// The broker behind a separate proxy in RocketMQ's ACL guide.
const STORES_USERS: &str = r#"authenticationEnabled=false
authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
initAuthenticationUser={"username":"root","password":"hunter2"}
"#;
const ON: &str = r#"{"authenticationEnabled": true}"#;

/// A `$ROCKETMQ_HOME`.
struct Home(TempDir);

impl Home {
    fn with(json: impl AsRef<[u8]>) -> Home {
        let home = Home(TempDir::new().unwrap());
        home.write("conf/rmq-proxy.json", json);
        home
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        path.display().to_string()
    }

    fn environment(&self) -> Environment {
        Environment {
            rocketmq_home: Some(self.0.path().to_owned()),
            ..Environment::default()
        }
    }

    fn read(&self, conf: &str, line: &str) -> Result<Config, String> {
        read(conf.as_bytes(), &options(line), &self.environment()).map_err(|it| it.to_string())
    }
}

fn options(line: &str) -> Options {
    cli::parse(line.split_whitespace().map(Into::into)).unwrap()
}

#[test]
fn the_file_is_found_where_rocketmq_finds_it() {
    let (home, other) = (Home::with("{}"), Home::with(ON));
    let (directory, path) = (other.0.path(), other.write("conf/rmq-proxy.json", ON));
    let is_on = |conf: &str, line: &str, environment: &Environment| {
        let config = read(conf.as_bytes(), &options(line), environment);
        config.map(|it| it.node.access.authenticate).ok()
    };
    let base = home.environment();
    assert_eq!(is_on("", "", &base), Some(false));
    assert_eq!(is_on("", "", &other.environment()), Some(true));
    assert_eq!(is_on("", &format!("-pc {path}"), &base), Some(true));
    assert_eq!(is_on(&format!("{PATH_KEY}={path}"), "", &base), Some(true));
    assert_eq!(is_on("", "-pc /no/such.json", &base), None);
    for (name, value) in [
        ("com.rocketmq.proxy.configPath", Path::new(&path)),
        ("RMQ_PROXY_HOME", directory),
        ("rocketmq.home.dir", directory),
    ] {
        let mut environment = base.clone();
        environment.java_properties = vec![(name.into(), value.display().to_string())];
        assert_eq!(is_on("", "", &environment), Some(true), "{name}");
    }
    for (proxy_home, expected) in [(directory, Some(true)), (Path::new("/no/such"), None)] {
        let mut environment = base.clone();
        environment.proxy_home = Some(proxy_home.to_owned());
        assert_eq!(is_on("", "", &environment), expected);
    }
    let homeless = Environment {
        working_dir: Some(directory.to_owned()),
        ..Environment::default()
    };
    assert_eq!(is_on("", "--enable-proxy", &homeless), Some(true));
    assert_eq!(is_on("", "", &homeless), Some(false));
}

#[test]
fn without_a_config_file_the_proxy_names_one() {
    let home = Home::with("{}");
    let files = |line| broker_files(&options(line), &home.environment()).unwrap();
    assert!(files("--enable-proxy").is_empty());
    let default = home.write("conf/broker.conf", "");
    assert_eq!(files("--enable-proxy"), [Path::new(&default)]);
    assert!(files("").is_empty());
    home.write("conf/rmq-proxy.json", r#"{"brokerConfigPath":"/b.conf"}"#);
    assert_eq!(files("-pm local"), [Path::new("/b.conf")]);
    assert_eq!(files("-pm local -c c.conf"), [Path::new("c.conf")]);
}

#[test]
fn the_cluster_of_the_acl_guide_never_runs_without_access_control() {
    let home = Home::with(
        r#"{"authenticationEnabled": true, "authorizationEnabled": true,
        "authenticationMetadataProvider":
            "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider",
        "innerClientAuthenticationCredentials":
            "{\"accessKey\":\"in\", \"secretKey\":\"hunter3\"}"}"#,
    );
    for line in ["", "--enable-proxy", "authenticationEnabled=false"] {
        let config = home.read(STORES_USERS, line).unwrap();
        let access = &config.node.access;
        assert!(access.authenticate && access.authorize, "{line}");
        assert_eq!(access.inner, Some(Credentials::new("in", "hunter3")));
        assert!(!format!("{config:?} {:?}", config.values.warnings).contains("hunter"));
    }
    // The proxy and its file were on another host.
    let stock = Home::with(r#"{"rocketMQClusterName": "DefaultCluster"}"#);
    let error = stock.read(STORES_USERS, "").unwrap_err();
    assert!(
        error.starts_with("line 2") && error.contains("-pc"),
        "{error}"
    );
    let off = Home::with(r#"{"authenticationEnabled": false}"#);
    assert!(!off.read(STORES_USERS, "").unwrap().node.access.authenticate);
    let own = off.read("authenticationEnabled=true", "").unwrap();
    assert!(own.node.access.authenticate);
}

#[test]
fn a_white_list_exempts_only_from_the_check_of_its_own_file() {
    const RPC: &str = "apache.rocketmq.v2.HeartbeatRequest";
    let lists = |conf: &str, is_on: bool, list: &str| {
        let json =
            format!(r#"{{"authenticationEnabled":{is_on},"authenticationWhitelist":"{list}"}}"#);
        let conf = format!("authenticationWhitelist=10\n{conf}");
        let access = Home::with(json).read(&conf, "").ok()?.node.access;
        Some((access.unauthenticated, access.unauthenticated_rpcs.len()))
    };
    let on = "authenticationEnabled=true";
    assert_eq!(lists("", true, ""), Some((vec![], 0)));
    assert_eq!(lists("", true, "34"), Some((vec![34], 0)));
    assert_eq!(lists(on, false, RPC), Some((vec![10], 0)));
    assert_eq!(lists(on, true, &format!("10,{RPC}")), Some((vec![10], 1)));
    assert_eq!(lists(on, true, "34"), None);
}

#[test]
fn the_file_means_the_same_however_it_is_saved() {
    let utf16 = |bytes: fn(u16) -> [u8; 2]| {
        let text = format!("\u{feff}{ON}\r\n");
        text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>()
    };
    for json in [
        format!("\u{feff}{ON}\r\n").as_bytes(),
        &utf16(u16::to_le_bytes),
        &utf16(u16::to_be_bytes),
        b"// \xd6\xd0 it's on\r{/* \"a\" */ 'authenticationEnabled': 'TRUE ', // on\n}",
        br#"{"proxyName": "a\\", "x": "//\"/*", authentication_enabled: 1, "tlsKeyPath": null}"#,
        "{\u{a0}\"AuthenticationEnabled\":\u{3000}\"true\"}".as_bytes(),
    ] {
        let config = Home::with(json).read("", "").unwrap();
        assert!(config.node.access.authenticate, "{}", json.escape_ascii());
    }
}

#[test]
fn what_cannot_be_honored_stops_the_start() {
    let conf = r#"initAuthenticationUser={"username":"root","password":"hunter2"}"#;
    for (json, expected) in [
        ("", "line 1 is not valid JSON"),
        ("{\n\"a\": 1\n\"b\": 2}", "line 3 is not valid JSON"),
        ("{} /* \n */ {}", "line 2 is not valid JSON"),
        (r#"{"tlsKeyPassword": hunter2}"#, "not valid JSON"),
        (r#"{"authenticationEnabled": "yes"}"#, "true or false"),
        (r#"{"authenticationEnable": true}"#, "concern security"),
        (r#"{"proxy": {"enableACL": true}}"#, "concern security"),
        (r#"{"enableACL": true, "enableAcl": false}"#, "twice"),
        (r#"{"enableACL": true}"#, "plain_acl.yml is missing"),
        (r#"{"authorizationProvider": "a.Own"}"#, "Java classes"),
        (r#"{"authConfigPath": "/users"}"#, "Raft log"),
        (
            r#"{"initAuthenticationUser": {"username":"root","password":"hunter3"}}"#,
            "remove one of the keys",
        ),
        (r#"{"tlsTestModeEnable": false}"#, "conf/tls/rocketmq.crt"),
        (r#"{"userPropertyMaxNum": 129}"#, "1 to 128"),
        (r#"{"maxUserPropertySize": 0}"#, "1 to 16384"),
        (
            r#"{"enableMessageBodyEmptyCheck": false}"#,
            "without a body",
        ),
        (r#"{"proxyMode": "remote"}"#, "local or cluster"),
        (r#"{"grpcServerPort": 70000}"#, "65535"),
    ] {
        let error = Home::with(json).read(conf, "").unwrap_err();
        let is_clear = error.contains(expected) && error.contains("rmq-proxy.json");
        assert!(is_clear && !error.contains("hunter"), "{json}: {error}");
    }
}

#[test]
fn other_keys_take_effect_or_are_reported() {
    let home = Home::with(
        r#"{"grpcServerPort": "9081", "namesrvAddr": "proxy:1", "defaultInvisibleTimeMills": 3.0e4,
        "enableTopicMessageTypeCheck": false, "minInvisibleTimeMillsForRecv": 5,
        "rocketMQClusterName": "DefaultCluster", "maxMessageSize": 9, "userPropertyMaxNum": 8,
        "grpcBossLoopNum": 1, "grpcWorkerLoopNum": 2, "colour": 3}"#,
    );
    let conf = "namesrvAddr=own:1\nminInvisibleTimeMillsForRecv=7";
    let config = home.read(conf, "").unwrap();
    let grpc = &config.node.grpc;
    assert_eq!(grpc.address.map(|it| it.port()), Some(9081));
    assert_eq!(grpc.renewed_invisible.as_secs(), 30);
    assert_eq!(grpc.invisible_min.as_millis(), 7);
    assert!(!grpc.checks_message_type && !grpc.is_given);
    let warnings = config.values.warnings.join("\n");
    for part in [
        "ignoring grpcBossLoopNum, grpcWorkerLoopNum: ",
        "ignoring maxMessageSize: the broker's maxMessageSize = '4194304' applies",
        "ignoring minInvisibleTimeMillsForRecv: ",
        "ignoring namesrvAddr: ",
        "ignoring userPropertyMaxNum: ",
        "colour is not known",
    ] {
        assert!(warnings.contains(part), "{part} in {warnings}");
    }
    assert!(!warnings.contains("rocketMQClusterName"), "{warnings}");
    for (line, expected) in [("-pm local", "proxy:1"), ("-pm local -n line:1", "line:1")] {
        let node = home.read(conf, line).unwrap().node;
        assert_eq!(node.nameservers.addresses, [expected]);
        assert!(node.grpc.is_given);
    }
}

#[test]
fn the_certificate_of_the_proxy_is_that_of_the_grpc_port() {
    let home = Home::with(r#"{"tlsCertPath": "/no/such", "tlsKeyPath": "/no/such"}"#);
    let warnings = home.read("", "").unwrap().values.warnings.concat();
    assert!(warnings.contains("/no/such does not exist"), "{warnings}");
    let day = std::time::Duration::from_secs(86_400);
    let issued = Authority::new("ca")
        .unwrap()
        .issue("proxy", &[], day)
        .unwrap();
    home.write("conf/tls/rocketmq.crt", issued.cert_pem);
    home.write("conf/tls/rocketmq.key", issued.key_pem);
    home.write("conf/rmq-proxy.json", r#"{"grpcTlsTestModeEnable": false}"#);
    let tls = home.read("", "").unwrap().node.tls;
    assert_eq!(tls.grpc_acceptor().certificates()[0].subject, "CN=proxy");
    assert!(tls.acceptor.certificates().is_empty());
}

#[test]
fn each_key_has_one_class_and_no_security_key_is_ignored() {
    let page = include_str!("../../../../docs/configuration-proxy.md");
    let mut seen = BTreeSet::new();
    for (class, names) in keys::KEYS {
        for name in *names {
            assert!(seen.insert(name.to_lowercase()), "{name} occurs twice");
            let is_ignored = matches!(
                class,
                Class::Ignored(_) | Class::Shadowed(_) | Class::Limit(..)
            );
            assert!(!(is_ignored && keys::concerns_security(name)), "{name}");
            if matches!(class, Class::Ignored(_) | Class::Met) {
                continue;
            }
            assert!(
                page.contains(&format!("`{name}`")),
                "the manual lacks {name}"
            );
            if *class == Class::Security {
                // Whatever reads the key reports a value that makes no sense.
                let config = Home::with(format!(r#"{{"{name}": "?"}}"#)).read("", "");
                let said = config.map_or_else(|error| error, |it| it.values.warnings.concat());
                assert!(said.contains("rmq-proxy.json"), "{name} is not read");
            }
        }
    }
}

proptest::proptest! {
    #[test]
    fn no_file_causes_a_panic(text in r#"[{}"'\\/*:,\n a1é\x00\u{feff}]{0,24}"#) {
        let home = Home::with(text);
        drop(file::find(&Values::default(), &home.environment(), false));
    }
}
