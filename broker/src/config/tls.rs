//! The keys of TLS.

use std::path::{Path, PathBuf};

use raftmq_proto::body::SecurityStatus;
use raftmq_remoting::{ClientOptions, Proxies};
use raftmq_tls::{Acceptor, Connector, MemberFiles, MemberMode, MemberTls, Mode, Settings};

use super::environment::Environment;
use super::values::Values;
use super::{ConfigError, NodeConfig};

const RAFT_MODE: &str = "raftTlsMode";
const RAFT_FILES: [&str; 3] = ["raftTlsCertPath", "raftTlsKeyPath", "raftTlsTrustCertPath"];
const CLIENT_AUTH: &str = "tls.server.need.client.auth";
const GRPC_CLIENT_AUTH: &str = "grpcTlsClientAuth";
const PROXIES: &str = "trustedProxies";

/// The settings of TLS, with their certificates loaded. Clones share them.
#[derive(Debug, Clone)]
pub struct TlsConfig {
    /// For the remoting ports.
    pub acceptor: Acceptor,
    /// For the gRPC ports, if their settings differ.
    grpc: Option<Acceptor>,
    /// The settings of the gRPC ports, for the log.
    pub(crate) grpc_summary: String,
    /// For connections to nameservers and other broker groups; `None` means plain.
    pub connector: Option<Connector>,
    /// `trustedProxies`.
    pub proxies: Proxies,
    /// For the Raft port.
    pub members: MemberTls,
    /// The effective values of the keys that are not set. Only `-p` and `-m` show them: members of
    /// earlier versions report such keys as empty, which the leader would take for a difference.
    pub(crate) defaults: Vec<(&'static str, &'static str)>,
    /// What the start warned of.
    warnings: Vec<String>,
}

impl TlsConfig {
    /// For the gRPC ports.
    pub(crate) fn grpc_acceptor(&self) -> &Acceptor {
        self.grpc.as_ref().unwrap_or(&self.acceptor)
    }

    /// Adds modes, certificates, plain connections and warnings to `status`.
    pub fn report(&self, status: &mut SecurityStatus) {
        status.tls_mode = self.acceptor.mode().to_string();
        status.raft_tls_mode = self.members.mode().to_string();
        status.plain_connections = self.acceptor.plain_connections();
        let connector = self.connector.iter();
        let certificates = &mut status.certificates;
        certificates.extend(self.acceptor.certificates());
        certificates.extend(connector.clone().flat_map(Connector::certificates));
        certificates.extend(self.members.certificates());
        status.warnings.extend_from_slice(&self.warnings);
        status.warnings.extend(self.acceptor.warnings());
        (status.warnings).extend(connector.flat_map(Connector::warnings));
        status.warnings.extend(self.members.warnings());
        if let Some(grpc) = &self.grpc {
            status.plain_connections += grpc.plain_connections();
            // Both acceptors may use the same files.
            extend_distinct(&mut status.certificates, grpc.certificates());
            extend_distinct(&mut status.warnings, grpc.warnings());
        }
    }
}

fn extend_distinct<T: PartialEq>(items: &mut Vec<T>, mut more: Vec<T>) {
    more.retain(|item| !items.contains(item));
    items.append(&mut more);
}

impl NodeConfig {
    /// How this member connects to nameservers and other broker groups.
    pub(crate) fn client_options(&self) -> ClientOptions {
        ClientOptions {
            credentials: self.access.inner.clone(),
            tls: self.tls.connector.clone(),
            ..ClientOptions::default()
        }
    }
}

impl From<raftmq_tls::Error> for ConfigError {
    fn from(error: raftmq_tls::Error) -> Self {
        Self {
            key: error.setting(),
            text: error.to_string(),
        }
    }
}

/// `has_grpc`: whether the config opens a gRPC port.
pub(super) fn tls(
    values: &mut Values,
    environment: &Environment,
    has_grpc: bool,
) -> Result<TlsConfig, ConfigError> {
    let own = values.all().into_keys();
    let own = own.filter(|name| Settings::is_key(name));
    let own = own.map(|name| (name.to_owned(), values.text(name).to_owned()));
    let own: Vec<_> = own.collect();
    let settings = Settings::read(&environment.java_properties, &own)?.for_broker();
    let grpc = settings.for_grpc(|key| values.optional(key))?;
    let proxies = values.text(PROXIES).parse().map_err(|error| {
        ConfigError::about(PROXIES, values.text(PROXIES), &format!(": {error}"))
    })?;
    // Values may come from outside the config file; `-p` and the other members are to see them.
    for (key, value) in settings.given() {
        values.set(key, value);
    }
    let mut warnings = grpc.warnings().to_vec();
    let is_required = values.text(CLIENT_AUTH).eq_ignore_ascii_case("require");
    if has_grpc && is_required && !values.is_given(GRPC_CLIENT_AUTH) {
        warnings.push(format!(
            "gRPC clients need no certificate: as in RocketMQ, {CLIENT_AUTH} does not apply to \
             them; set {GRPC_CLIENT_AUTH} to require, or to none to confirm this"
        ));
    }
    let client_trust = (settings.client_authorities()).or_else(|| grpc.client_authorities());
    let acceptor = settings.acceptor()?;
    let config = TlsConfig {
        grpc: match grpc.serves_like(&settings) {
            true => None,
            false => Some(grpc.acceptor()?),
        },
        grpc_summary: grpc_summary(values, acceptor.mode()),
        acceptor,
        connector: settings.connector()?,
        proxies,
        members: members(values, client_trust)?,
        defaults: settings.defaults(),
        warnings,
    };
    values.set("tls.server.mode", config.acceptor.mode().to_string());
    values.set(RAFT_MODE, config.members.mode().to_string());
    values.warnings.extend_from_slice(&config.warnings);
    Ok(config)
}

fn grpc_summary(values: &Values, mode: Mode) -> String {
    if mode == Mode::Disabled {
        return "TLS is disabled".to_owned();
    }
    let mut chains = ["grpcTlsCertPath", "tls.server.certPath"].into_iter();
    let chain = chains.find_map(|key| values.optional(key));
    format!(
        "TLS is {mode}, the certificate is {}, and {GRPC_CLIENT_AUTH} is {}",
        chain.unwrap_or("self-signed"),
        values.optional(GRPC_CLIENT_AUTH).unwrap_or("none")
    )
}

fn members(values: &mut Values, client_trust: Option<&Path>) -> Result<MemberTls, ConfigError> {
    let mode: MemberMode = values.text(RAFT_MODE).parse()?;
    if mode == MemberMode::Disabled {
        if let Some(key) = RAFT_FILES.iter().find(|key| values.optional(key).is_some()) {
            let text =
                format!("configuration key {key} has no effect while {RAFT_MODE} is disabled");
            values.warnings.push(text);
        }
        return Ok(MemberTls::default());
    }
    let [certificate, key, trust] = RAFT_FILES.map(|key| {
        let missing = || ConfigError::about(RAFT_MODE, &mode.to_string(), &format!(" needs {key}"));
        values.optional(key).map(PathBuf::from).ok_or_else(missing)
    });
    let files = MemberFiles {
        certificate: certificate?,
        key: key?,
        trust: trust?,
        client_trust: client_trust.map(Path::to_owned),
    };
    Ok(MemberTls::new(mode, &files)?)
}

#[cfg(test)]
mod tests {
    use super::super::checked::read;
    use super::*;

    #[test]
    fn errors_name_line_and_cause() {
        for (text, expected) in [
            ("tls.server.mode=on", "line 1: tls.server.mode = 'on'"),
            ("raftTlsMode=true", "line 1: raftTlsMode = 'true'"),
            (
                "grpcTlsClientAuth=true",
                "line 1: grpcTlsClientAuth = 'true'",
            ),
            ("grpcTlsKeyPath=/k", "is set without grpcTlsCertPath"),
            ("raftTlsMode=enforcing", "needs raftTlsCertPath"),
            ("trustedProxies=::1,lb", "'lb' is neither an IP address"),
            (
                "\ntlsCertPath=/missing\ntlsKeyPath=/missing",
                "line 2: tls.server.certPath = '/missing': cannot be read",
            ),
        ] {
            let error = read(text.as_bytes(), &[], &Environment::default()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn client_certificates_on_the_grpc_port_are_a_choice_of_their_own() {
        for (more, is_shared, warns) in [
            ("", false, true),
            ("grpcServerPort=0", false, false),
            ("grpcTlsClientAuth=none", false, false),
            ("grpcTlsClientAuth=require", true, false),
        ] {
            let config = super::super::of_text(&format!("{CLIENT_AUTH}=require\n{more}"));
            let (tls, warnings) = (config.node.tls, config.values.warnings.concat());
            assert_eq!(
                tls.grpc_acceptor().admits_like(&tls.acceptor),
                is_shared,
                "{more}"
            );
            assert_eq!(warnings.contains("gRPC clients need no"), warns, "{more}");
        }
    }

    #[test]
    fn the_config_file_overrides_java_options() {
        let environment = Environment {
            java_properties: vec![("tls.server.mode".into(), "enforcing".into())],
            ..Environment::default()
        };
        for (text, mode) in [
            ("", "enforcing"),
            ("tls.server.mode=Disabled \r\n", "disabled"),
        ] {
            let config = read(text.as_bytes(), &[], &environment).unwrap();
            let mut status = SecurityStatus::default();
            config.node.tls.report(&mut status);
            assert_eq!(
                [&status.tls_mode, config.values.text("tls.server.mode")],
                [mode; 2]
            );
            assert_eq!(config.node.tls.connector.is_some(), mode == "enforcing");
        }
    }
}
