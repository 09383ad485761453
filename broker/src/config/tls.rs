//! The keys of TLS.

use std::path::{Path, PathBuf};

use raftmq_proto::body::SecurityStatus;
use raftmq_remoting::{ClientOptions, Proxies};
use raftmq_tls::{Acceptor, Connector, MemberFiles, MemberMode, MemberTls, Settings};

use super::environment::Environment;
use super::values::Values;
use super::{ConfigError, NodeConfig};

const RAFT_MODE: &str = "raftTlsMode";
const RAFT_FILES: [&str; 3] = ["raftTlsCertPath", "raftTlsKeyPath", "raftTlsTrustCertPath"];
const PROXIES: &str = "trustedProxies";

/// The settings of TLS, with their certificates loaded. Clones share them.
#[derive(Debug, Clone)]
pub struct TlsConfig {
    /// For all ports of clients.
    pub acceptor: Acceptor,
    /// For connections to nameservers and other broker groups; `None` means plain.
    pub connector: Option<Connector>,
    /// `trustedProxies`.
    pub proxies: Proxies,
    /// For the Raft port.
    pub members: MemberTls,
    /// What the start warned of.
    warnings: Vec<String>,
}

impl TlsConfig {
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
    }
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

pub(super) fn tls(
    values: &mut Values,
    environment: &Environment,
) -> Result<TlsConfig, ConfigError> {
    let own = values.all().into_iter();
    let own = own.filter(|(name, _)| Settings::is_key(name));
    let own: Vec<_> = own.map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
    let settings = Settings::read(&environment.java_properties, &own)?.for_broker();
    let proxies = values.text(PROXIES).parse().map_err(|error| {
        ConfigError::about(PROXIES, values.text(PROXIES), &format!(": {error}"))
    })?;
    let config = TlsConfig {
        acceptor: settings.acceptor()?,
        connector: settings.connector()?,
        proxies,
        members: members(values, settings.client_authorities())?,
        warnings: settings.warnings().to_vec(),
    };
    // The mode may come from outside the config file; `-p` and the other members are to see it.
    values.set("tls.server.mode", config.acceptor.mode().to_string());
    values.set(RAFT_MODE, config.members.mode().to_string());
    values.warnings.extend_from_slice(&config.warnings);
    Ok(config)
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
