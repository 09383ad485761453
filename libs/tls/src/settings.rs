//! RocketMQ's `tls.*` settings.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use raftmq_proto::properties_file::{self, clean_value, trim_blanks};
use raftmq_proto::signature::Secret;

use crate::pem::{self, File, Identity, Password};
use crate::server::{ClientAuth, ServerSettings};
use crate::suites::Suites;
use crate::{Acceptor, ClientSettings, Connector, Error, Mode};

const CONFIG_FILE: &str = "tls.config.file";
const DEFAULT_FILE: &str = "/etc/rocketmq/tls.properties";
const ENABLE: &str = "tls.enable";
const TEST_MODE: &str = "tls.test.mode.enable";
const PROTOCOLS: &str = "tls.protocols";
const CIPHERS: &str = "tls.ciphers";
const MODE: &str = "tls.server.mode";
const SERVER_CERT: &str = "tls.server.certPath";
const SERVER_KEY: &str = "tls.server.keyPath";
const SERVER_PASSWORD: &str = "tls.server.keyPassword";
const SERVER_TRUST: &str = "tls.server.trustCertPath";
const CLIENT_AUTH: &str = "tls.server.need.client.auth";
const AUTH_CLIENT: &str = "tls.server.authClient";
const CLIENT_CERT: &str = "tls.client.certPath";
const CLIENT_KEY: &str = "tls.client.keyPath";
const CLIENT_PASSWORD: &str = "tls.client.keyPassword";
const CLIENT_TRUST: &str = "tls.client.trustCertPath";
const AUTH_SERVER: &str = "tls.client.authServer";
const VERIFY_HOST: &str = "tls.client.verifyHost";

/// These are in a broker's config file only.
const GRPC_CERT: &str = "grpcTlsCertPath";
const GRPC_KEY: &str = "grpcTlsKeyPath";
const GRPC_PASSWORD: &str = "grpcTlsKeyPassword";
const GRPC_CLIENT_AUTH: &str = "grpcTlsClientAuth";

const CLIENT_AUTHS: [(&str, ClientAuth); 3] = [
    ("none", ClientAuth::None),
    ("optional", ClientAuth::Optional),
    ("require", ClientAuth::Require),
];

const KEYS: [&str; 18] = [
    CONFIG_FILE,
    ENABLE,
    TEST_MODE,
    PROTOCOLS,
    CIPHERS,
    MODE,
    SERVER_CERT,
    SERVER_KEY,
    SERVER_PASSWORD,
    SERVER_TRUST,
    CLIENT_AUTH,
    AUTH_CLIENT,
    CLIENT_CERT,
    CLIENT_KEY,
    CLIENT_PASSWORD,
    CLIENT_TRUST,
    AUTH_SERVER,
    VERIFY_HOST,
];

/// The keys of RocketMQ's proxy.
const ALIASES: [(&str, &str); 4] = [
    ("tlsTestModeEnable", TEST_MODE),
    ("tlsCertPath", SERVER_CERT),
    ("tlsKeyPath", SERVER_KEY),
    ("tlsKeyPassword", SERVER_PASSWORD),
];

/// RocketMQ's TLS guide sets this option, which RocketMQ does not read.
const GUIDE_MODE: &str = "org.apache.rocketmq.remoting.ssl.mode";

fn resolve(written: &str) -> Option<&'static str> {
    let mut names = KEYS.iter().map(|key| (*key, *key)).chain(ALIASES);
    let found = names.find(|(name, _)| name.eq_ignore_ascii_case(trim_blanks(written)));
    found.map(|(_, key)| key)
}

/// The value of each key that is set, and a prefix for errors that says where.
#[derive(Default)]
struct Values {
    given: BTreeMap<&'static str, (String, String)>,
    /// The passwords, which are masked in `given`.
    secrets: BTreeMap<&'static str, Secret>,
    warnings: Vec<String>,
}

impl Values {
    fn set(&mut self, written: &str, value: &str, origin: &str) {
        match (resolve(written), clean_value(value)) {
            (Some(key @ (SERVER_PASSWORD | CLIENT_PASSWORD)), _)
                if !trim_blanks(value).is_empty() =>
            {
                self.secrets.insert(key, Secret::new(value));
                (self.given).insert(key, ("******".to_owned(), origin.to_owned()));
            }
            (Some(_), "") => {}
            (Some(key), value) => {
                (self.given).insert(key, (value.to_owned(), origin.to_owned()));
            }
            (None, _) if written == GUIDE_MODE => {
                (self.warnings).push(format!("{origin}{written} has no effect; set {MODE}"));
            }
            (None, _) if written.starts_with("tls.") => {
                (self.warnings).push(format!("{origin}{written} is not known; it has no effect"));
            }
            (None, _) => {}
        }
    }

    fn set_all(&mut self, pairs: &[(String, String)], origin: &str) {
        for (name, value) in pairs {
            self.set(name, value, origin);
        }
    }

    /// Only the default file may be missing: otherwise a typo would turn TLS off.
    fn set_from_file(&mut self, named: Option<&str>) -> Result<(), Error> {
        let path = named.unwrap_or(DEFAULT_FILE);
        let bytes = match pem::read_file(Path::new(path)) {
            Ok(bytes) => bytes,
            Err(error) if named.is_none() && error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                let file = File::new(CONFIG_FILE, path);
                return Err(file.error(format_args!("cannot be read: {error}")));
            }
        };
        if named.is_some() && pem::normalize(&bytes).is_empty() {
            return Err(File::new(CONFIG_FILE, path).error("is empty"));
        }
        for entry in properties_file::parse(&bytes).entries {
            let origin = format!("{path}: line {}: ", entry.line);
            self.set(&entry.key, &entry.value, &origin);
        }
        Ok(())
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.given.get(key).map(|(value, _)| value.as_str())
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        self.text(key).map(PathBuf::from)
    }

    fn password(&self, setting: &'static str) -> Password {
        let secret = self.secrets.get(setting).cloned();
        Password { setting, secret }
    }

    fn word<T: Copy>(&self, key: &'static str, words: &[(&str, T)]) -> Result<Option<T>, Error> {
        let Some((value, origin)) = self.given.get(key) else {
            return Ok(None);
        };
        let found = (words.iter()).find(|(word, _)| word.eq_ignore_ascii_case(value));
        found.map(|(_, meaning)| Some(*meaning)).ok_or_else(|| {
            let allowed: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            let allowed = allowed.join(", ");
            Error {
                setting: Some(key),
                text: format!("{origin}{key} = '{value}' is not one of: {allowed}"),
            }
        })
    }

    fn flag(&self, key: &'static str) -> Result<Option<bool>, Error> {
        self.word(key, &[("true", true), ("false", false)])
    }
}

/// The `tls.*` settings of a process. Certificates are loaded only for the side that is asked for.
#[derive(Clone, Debug)]
pub struct Settings {
    mode: Mode,
    is_test_mode: bool,
    server_identity: [Option<PathBuf>; 2],
    /// The settings that name `server_identity`.
    server_names: [&'static str; 2],
    server_password: Password,
    server_trust: Option<PathBuf>,
    client_auth: ClientAuth,
    verifies_clients: bool,
    enable: Option<bool>,
    client_identity: [Option<PathBuf>; 2],
    client_password: Password,
    client_trust: Option<PathBuf>,
    verifies_servers: bool,
    verify_host: bool,
    suites: Suites,
    given: BTreeMap<&'static str, String>,
    warnings: Vec<String>,
}

impl Settings {
    /// Combines `java`, the `-D` options; then `tls.config.file`; then `own`, the settings in a
    /// server's config file. Later ones win. Other keys and empty values are ignored.
    ///
    /// # Errors
    /// The file cannot be read, or a flag or mode is not one of the allowed words.
    pub fn read(java: &[(String, String)], own: &[(String, String)]) -> Result<Self, Error> {
        let mut direct = Values::default();
        direct.set_all(java, "");
        direct.set_all(own, "");
        let mut values = Values::default();
        values.set_all(java, "$JAVA_OPT or $JAVA_OPT_EXT: ");
        values.set_from_file(direct.text(CONFIG_FILE))?;
        values.set_all(own, "");

        let modes = [
            ("disabled", Mode::Disabled),
            ("permissive", Mode::Permissive),
            ("enforcing", Mode::Enforcing),
        ];
        let mut warnings = std::mem::take(&mut values.warnings);
        let verify_host = values.flag(VERIFY_HOST)?.unwrap_or(false);
        let mut settings = Self {
            mode: values.word(MODE, &modes)?.unwrap_or(Mode::Permissive),
            is_test_mode: values.flag(TEST_MODE)?.unwrap_or(true),
            server_identity: [SERVER_CERT, SERVER_KEY].map(|key| values.path(key)),
            server_names: [SERVER_CERT, SERVER_KEY],
            server_password: values.password(SERVER_PASSWORD),
            server_trust: values.path(SERVER_TRUST),
            client_auth: (values.word(CLIENT_AUTH, &CLIENT_AUTHS)?).unwrap_or(ClientAuth::None),
            verifies_clients: values.flag(AUTH_CLIENT)?.unwrap_or(false),
            enable: values.flag(ENABLE)?,
            client_identity: [CLIENT_CERT, CLIENT_KEY].map(|key| values.path(key)),
            client_password: values.password(CLIENT_PASSWORD),
            client_trust: values.path(CLIENT_TRUST),
            verifies_servers: values.flag(AUTH_SERVER)?.unwrap_or(false) || verify_host,
            verify_host,
            suites: Suites::new(values.text(PROTOCOLS), values.text(CIPHERS), &mut warnings)?,
            given: (values.given.iter())
                .map(|(key, (value, _))| (*key, value.clone()))
                .collect(),
            warnings,
        };
        settings.warn_of_weak_combinations();
        Ok(settings)
    }

    fn warn_of_weak_combinations(&mut self) {
        let asks = self.mode != Mode::Disabled && self.client_auth != ClientAuth::None;
        let weaknesses = [
            (
                asks && !self.verifies_clients,
                format!("{CLIENT_AUTH} accepts any certificate unless {AUTH_CLIENT}=true"),
            ),
            (
                self.client_auth == ClientAuth::None && self.verifies_clients,
                format!("{AUTH_CLIENT} has no effect unless {CLIENT_AUTH} is optional or require"),
            ),
            (
                self.client_auth == ClientAuth::Require && self.mode != Mode::Enforcing,
                format!("clients without TLS need no certificate unless {MODE}=enforcing"),
            ),
            (
                self.mode == Mode::Enforcing && self.server_identity[0].is_none(),
                format!(
                    "{SERVER_CERT} is not set: clients cannot verify a self-signed certificate"
                ),
            ),
            (
                self.client_trust.is_some() && !self.verifies_servers,
                format!("{CLIENT_TRUST} has no effect unless {AUTH_SERVER}=true"),
            ),
        ];
        let found = weaknesses.into_iter().filter(|(applies, _)| *applies);
        self.warnings.extend(found.map(|(_, text)| text));
    }

    /// Whether `name` is one of these settings, or the proxy's name for one.
    pub fn is_key(name: &str) -> bool {
        resolve(name).is_some()
    }

    /// As in RocketMQ's broker, `tls.enable` defaults to true if the mode is `enforcing`.
    #[must_use]
    pub fn for_broker(mut self) -> Self {
        self.enable.get_or_insert(self.mode == Mode::Enforcing);
        self
    }

    /// The settings of the gRPC port, whose `grpcTls*` keys `value` looks up. As in RocketMQ's
    /// proxy, the port may have a certificate of its own, and by default asks clients for none.
    ///
    /// # Errors
    /// `grpcTlsClientAuth` is not one of the allowed words.
    pub fn for_grpc<'a>(&self, value: impl Fn(&str) -> Option<&'a str>) -> Result<Self, Error> {
        let mut own = Values::default();
        let word = value(GRPC_CLIENT_AUTH).unwrap_or("none").to_owned();
        own.given.insert(GRPC_CLIENT_AUTH, (word, String::new()));
        let client_auth = own.word(GRPC_CLIENT_AUTH, &CLIENT_AUTHS)?;
        let mut grpc = self.clone();
        grpc.client_auth = client_auth.unwrap_or(ClientAuth::None);
        let identity = [GRPC_CERT, GRPC_KEY].map(|key| value(key).map(PathBuf::from));
        if identity.iter().any(Option::is_some) {
            (grpc.server_identity, grpc.server_names) = (identity, [GRPC_CERT, GRPC_KEY]);
            grpc.server_password = Password {
                setting: GRPC_PASSWORD,
                secret: value(GRPC_PASSWORD).map(Secret::new),
            };
        }
        if grpc.client_auth != ClientAuth::None && grpc.mode != Mode::Disabled {
            let unused = format!("{AUTH_CLIENT} has no effect");
            grpc.warnings.retain(|it| !it.starts_with(&unused));
            if !grpc.verifies_clients {
                let text = "accepts any certificate unless";
                (grpc.warnings).push(format!("{GRPC_CLIENT_AUTH} {text} {AUTH_CLIENT}=true"));
            }
            if grpc.client_auth == ClientAuth::Require && grpc.mode != Mode::Enforcing {
                let text = "gRPC clients without TLS need no certificate unless";
                grpc.warnings.push(format!("{text} {MODE}=enforcing"));
            }
        }
        Ok(grpc)
    }

    /// Whether one [`Acceptor`] can serve both this port and that of `other`.
    pub fn serves_like(&self, other: &Self) -> bool {
        (self.client_auth, self.server_names) == (other.client_auth, other.server_names)
    }

    /// The keys that any source has set, with the values that won. Passwords are masked.
    pub fn given(&self) -> &BTreeMap<&'static str, String> {
        &self.given
    }

    /// The keys that no source has set, with their defaults if they have one.
    pub fn defaults(&self) -> Vec<(&'static str, &'static str)> {
        let is_enabled = self.enable == Some(true);
        let mut defaults = vec![
            (CONFIG_FILE, DEFAULT_FILE),
            (ENABLE, if is_enabled { "true" } else { "false" }),
            (TEST_MODE, "true"),
            (PROTOCOLS, "TLSv1.3,TLSv1.2"),
            (MODE, "permissive"),
            (CLIENT_AUTH, "none"),
            (AUTH_CLIENT, "false"),
            (AUTH_SERVER, if self.verify_host { "true" } else { "false" }),
            (VERIFY_HOST, "false"),
        ];
        defaults.retain(|(key, _)| !self.given.contains_key(key));
        defaults
    }

    /// Unknown keys, and combinations that protect less than they seem to.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The CAs of client certificates, if they are verified.
    pub fn client_authorities(&self) -> Option<&Path> {
        let verifies = self.mode != Mode::Disabled
            && self.client_auth != ClientAuth::None
            && self.verifies_clients;
        self.server_trust.as_deref().filter(|_| verifies)
    }

    /// The server's side. A configured certificate is used even in test mode.
    ///
    /// # Errors
    /// A file is not named or cannot be used.
    pub fn acceptor(&self) -> Result<Acceptor, Error> {
        if self.mode == Mode::Disabled {
            return Ok(Acceptor::disabled());
        }
        let [chain_setting, key_setting] = self.server_names;
        let identity = pair(&self.server_identity, self.server_names)?;
        if identity.is_none() && !self.is_test_mode {
            let text = format!("is required with {TEST_MODE}=false, unless {MODE}=disabled");
            return Err(Error::of(SERVER_CERT, text));
        }
        let verifies = self.client_auth != ClientAuth::None && self.verifies_clients;
        if verifies && self.server_trust.is_none() {
            let text = format!("is required with {AUTH_CLIENT}=true");
            return Err(Error::of(SERVER_TRUST, text));
        }
        Acceptor::new(ServerSettings {
            mode: self.mode,
            identity: identity.map(|(chain, key)| Identity {
                chain: File::new(chain_setting, chain),
                key: File::new(key_setting, key),
                password: Some(self.server_password.clone()),
            }),
            client_auth: self.client_auth,
            trust: (self.client_authorities()).map(|path| File::new(SERVER_TRUST, path)),
            suites: self.suites.clone(),
        })
    }

    /// What [`connector`](Self::connector) is made from; `None` unless `tls.enable` is true.
    ///
    /// # Errors
    /// A file is not named.
    pub fn client(&self) -> Result<Option<ClientSettings>, Error> {
        if self.enable != Some(true) {
            return Ok(None);
        }
        if self.verifies_servers && self.client_trust.is_none() {
            let text = format!("is required with {AUTH_SERVER}=true or {VERIFY_HOST}=true");
            return Err(Error::of(CLIENT_TRUST, text));
        }
        Ok(Some(ClientSettings {
            trust: self.client_trust.clone().filter(|_| self.verifies_servers),
            identity: pair(&self.client_identity, [CLIENT_CERT, CLIENT_KEY])?,
            verify_host: self.verify_host,
        }))
    }

    /// The client's side; `None` unless `tls.enable` is true.
    ///
    /// # Errors
    /// A file is not named or cannot be used.
    pub fn connector(&self) -> Result<Option<Connector>, Error> {
        let password = Some(self.client_password.clone());
        let connector = |client| Connector::with_suites(&client, password, self.suites.clone());
        self.client()?.map(connector).transpose()
    }
}

fn pair(
    paths: &[Option<PathBuf>; 2],
    [first, second]: [&'static str; 2],
) -> Result<Option<(PathBuf, PathBuf)>, Error> {
    match paths.clone() {
        [Some(chain), Some(key)] => Ok(Some((chain, key))),
        [None, None] => Ok(None),
        [Some(_), None] => Err(Error::of(first, format!("is set without {second}"))),
        [None, Some(_)] => Err(Error::of(second, format!("is set without {first}"))),
    }
}
