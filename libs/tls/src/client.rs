//! TLS on connections to brokers and nameservers.

use std::io;
use std::net::SocketAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;
use std::sync::Arc;

use raftmq_proto::body::CertificateStatus;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::Error;
use crate::failure::{Failures, Names};
use crate::pem::{File, Identity, Password};
use crate::reload::Reloading;
use crate::stream::{self, Stream};
use crate::suites::Suites;
use crate::verify::{Trust, Verifier};

/// What a client verifies and presents. All files are PEM, and are reloaded when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientSettings {
    /// The CAs of servers. With `None`, servers are not verified.
    pub trust: Option<PathBuf>,
    /// The client's certificate chain and key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Whether the server's certificate has to name the host that was dialed. Needs `trust`.
    pub verify_host: bool,
}

/// Opens TLS connections. Clones share their certificates.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<Reloading<ClientConfig>>,
    failures: Arc<Failures>,
}

// A reload replaces the whole configuration, so a panic leaves nothing half changed.
impl UnwindSafe for Connector {}
impl RefUnwindSafe for Connector {}

impl Connector {
    /// Loads the files.
    ///
    /// # Errors
    /// A file cannot be used, or `verify_host` is set without `trust`.
    pub fn new(settings: &ClientSettings) -> Result<Self, Error> {
        Self::with_suites(settings, None, Suites::default())
    }

    pub(crate) fn with_suites(
        settings: &ClientSettings,
        password: Option<Password>,
        suites: Suites,
    ) -> Result<Self, Error> {
        let names = Names {
            mode: "tls.enable",
            certificate: "tls.client.certPath",
            trust: "tls.client.trustCertPath",
        };
        let verify_host = settings.verify_host;
        let trust = (settings.trust.as_ref()).map(|path| File::new(names.trust, path));
        if verify_host && trust.is_none() {
            return Err(Error::of(names.trust, "is required to verify host names"));
        }
        let identity = settings.identity.as_ref().map(|(chain, key)| Identity {
            chain: File::new(names.certificate, chain),
            key: File::new("tls.client.keyPath", key),
            password,
        });
        let files = identity.iter().flat_map(Identity::files);
        let files = files.chain(&trust).cloned().collect();
        let config = Reloading::new(files, move |found| {
            let key = identity.as_ref().map(|it| it.load(found)).transpose()?;
            let trust = trust.as_ref().map(|file| Trust::load(file, found));
            let mut verifier = Verifier::new(trust.transpose()?);
            verifier.verify_host = verify_host;
            // A leader that cannot register leaves its group without a route.
            verifier.tolerates_slow_clock = true;
            suites.client(key, Arc::new(verifier))
        })?;
        Ok(Self {
            config: Arc::new(config),
            failures: Arc::new(Failures::new(names)),
        })
    }

    /// The certificates in use, including CAs.
    pub fn certificates(&self) -> Vec<CertificateStatus> {
        self.config.certificates()
    }

    /// A failed reload, and certificates that expire within 30 days. They are logged too.
    pub fn warnings(&self) -> Vec<String> {
        self.config.warnings()
    }

    /// Runs the handshake with `host`, a name or an IP address, which `socket` has reached at
    /// `peer`. The caller limits the time.
    ///
    /// # Errors
    /// The handshake fails. If the server rejects this side's certificate, the first read may fail
    /// instead.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
        host: &str,
        peer: SocketAddr,
    ) -> io::Result<Stream<S>> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        // Such a name is in no certificate, so host verification fails as it should.
        let name = name.or_else(|_| ServerName::try_from("invalid"));
        let name = name.map_err(io::Error::other)?;
        let (config, failures) = (self.config.current(), Arc::clone(&self.failures));
        Box::pin(stream::connect(config, socket, name, peer, failures)).await
    }
}
