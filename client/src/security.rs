//! The credentials and TLS settings of a client.

use std::path::PathBuf;

use raftmq_proto::signature::Credentials;
use raftmq_remoting::ClientOptions;
use raftmq_tls::{ClientSettings, Connector, Settings};

use crate::error::{Error, Result};

/// How a client proves who it is and protects its connections, to nameservers and brokers alike.
/// The default is anonymous and unencrypted. `Debug` hides the secret key.
///
/// ```no_run
/// use raftmq_client::{
///     Instance, InstanceOptions, Message, Producer, ProducerOptions, Security, Tls,
/// };
///
/// # async fn example(password: String) -> raftmq_client::Result<()> {
/// let security = Security::new()
///     .with_credentials("shop", password)
///     .with_tls(Tls::trusting("/etc/raftmq/ca.pem"))?;
/// let instance = Instance::start_secure(&InstanceOptions::new("mq1.example:9876"), &security)?;
/// // Consumers and `Admin` have `within` too.
/// let producer = Producer::within(instance, ProducerOptions::new("shop"))?;
/// match producer.send(Message::new("orders", "hello")).await {
///     Err(error) if error.is_access_denied() => eprintln!("ask for a policy: {error}"),
///     outcome => println!("{}", outcome?),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Security {
    credentials: Option<Credentials>,
    connector: Option<Connector>,
}

impl Security {
    /// No credentials and no TLS.
    #[must_use]
    pub fn new() -> Security {
        Security::default()
    }

    /// Signs every request: with `accessKey` and `secretKey` of ACL 1.0, or with the user name and
    /// password of ACL 2.0. Without TLS, an eavesdropper can read and replay signed requests.
    #[must_use]
    pub fn with_credentials(
        mut self,
        access_key: impl Into<String>,
        secret_key: impl Into<String>,
    ) -> Security {
        self.credentials = Some(Credentials::new(access_key, secret_key));
        self
    }

    /// Uses TLS on every connection.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a certificate or key file cannot be used.
    pub fn with_tls(mut self, tls: Tls) -> Result<Security> {
        let settings = ClientSettings {
            trust: tls.trust,
            identity: tls.identity,
            verify_host: tls.verify_host,
        };
        self.connector = Some(Connector::new(&settings).map_err(Error::invalid)?);
        Ok(self)
    }

    /// Uses TLS if RocketMQ's `tls.enable` says so. It and `tls.client.*` are read from the `-D`
    /// options in `$JAVA_OPT` and `$JAVA_OPT_EXT`, and from `tls.config.file`. As in RocketMQ,
    /// servers are verified only with `tls.client.authServer=true`; their host names are verified
    /// only with `tls.client.verifyHost=true`.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a bad setting, certificate or key.
    pub fn with_tls_from_java_options(mut self) -> Result<Security> {
        let properties = raftmq_tls::java_properties();
        let settings = Settings::read(&properties, &[]).map_err(Error::invalid)?;
        for warning in settings.warnings() {
            tracing::warn!(target: "raftmq_tls", "{warning}");
        }
        let connector = settings.connector().map_err(Error::invalid)?;
        self.connector = connector.or(self.connector);
        Ok(self)
    }

    /// The user as whom requests are signed.
    #[must_use]
    pub fn access_key(&self) -> Option<&str> {
        self.credentials.as_ref().map(|it| it.access_key.as_str())
    }

    /// Whether connections use TLS.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.connector.is_some()
    }

    pub(crate) fn client_options(&self) -> ClientOptions {
        ClientOptions {
            credentials: self.credentials.clone(),
            tls: self.connector.clone(),
            ..ClientOptions::default()
        }
    }
}

/// TLS settings for [`Security::with_tls`]. All files are in PEM format.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Tls {
    trust: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    verify_host: bool,
}

impl Tls {
    /// Accepts a server whose certificate is from a CA in this file and names the host that was
    /// dialed. For a broker, that is the host in the route: its `brokerIP1` or `leaderEndpoint`.
    #[must_use]
    pub fn trusting(ca_file: impl Into<PathBuf>) -> Tls {
        Tls {
            trust: Some(ca_file.into()),
            identity: None,
            verify_host: true,
        }
    }

    /// Accepts any server, such as one in RocketMQ's test mode. This protects against passive
    /// eavesdropping only.
    #[must_use]
    pub fn unverified() -> Tls {
        Tls {
            trust: None,
            identity: None,
            verify_host: false,
        }
    }

    /// Accepts any certificate from a trusted CA, whichever host it names, as Java clients do.
    #[must_use]
    pub fn without_host_verification(mut self) -> Tls {
        self.verify_host = false;
        self
    }

    /// Presents this certificate chain to servers that ask for one.
    #[must_use]
    pub fn with_client_certificate(
        mut self,
        certificate_file: impl Into<PathBuf>,
        key_file: impl Into<PathBuf>,
    ) -> Tls {
        self.identity = Some((certificate_file.into(), key_file.into()));
        self
    }
}
