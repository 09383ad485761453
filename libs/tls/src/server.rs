//! TLS on the ports for clients.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};

use raftmq_proto::body::CertificateStatus;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::ServerConfig;

use crate::failure::{Failures, Names};
use crate::pem::{File, Identity};
use crate::reload::Reloading;
use crate::stream::{self, Stream};
use crate::suites::Suites;
use crate::verify::{Trust, Verifier};
use crate::{Error, Handshakes, generate};

const HANDSHAKES_MAX: usize = 2048;

/// `tls.server.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Plain connections only.
    Disabled,
    /// Both kinds.
    Permissive,
    /// TLS only.
    Enforcing,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disabled => "disabled",
            Self::Permissive => "permissive",
            Self::Enforcing => "enforcing",
        })
    }
}

/// `tls.server.need.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    None,
    Optional,
    Require,
}

pub(crate) struct ServerSettings {
    pub(crate) mode: Mode,
    /// `None`: self-signed.
    pub(crate) identity: Option<Identity>,
    pub(crate) client_auth: ClientAuth,
    /// `None`: client certificates are not verified.
    pub(crate) trust: Option<File>,
    pub(crate) suites: Suites,
}

struct Configs {
    remoting: Arc<ServerConfig>,
    http2: Arc<ServerConfig>,
}

impl ServerSettings {
    fn load(&self, found: &mut Vec<CertificateStatus>) -> Result<Configs, Error> {
        let key = match &self.identity {
            Some(identity) => identity.load(found)?,
            None => generate::self_signed()?,
        };
        let trust = self.trust.as_ref().map(|file| Trust::load(file, found));
        let mut verifier = Verifier::new(trust.transpose()?);
        verifier.is_mandatory = self.client_auth == ClientAuth::Require;
        let verifier = (self.client_auth != ClientAuth::None).then(|| Arc::new(verifier));
        let mut config = self.suites.server(key, verifier)?;
        let remoting = Arc::new(config.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        let http2 = Arc::new(config);
        Ok(Configs { remoting, http2 })
    }
}

/// Admits clients according to `tls.server.*`. Clones share certificates, limits and counters.
#[derive(Clone, Debug)]
pub struct Acceptor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    mode: Mode,
    /// What is asked of client certificates, and the file of their CAs.
    clients: Option<(ClientAuth, Option<PathBuf>)>,
    /// `None` if disabled.
    configs: Option<Reloading<Configs>>,
    handshakes: Handshakes,
    failures: Failures,
    plain: AtomicU64,
}

/// Counts as a connection without TLS until it is dropped.
#[derive(Debug)]
pub struct PlainConnection(Acceptor);

impl Drop for PlainConnection {
    fn drop(&mut self) {
        self.0.0.plain.fetch_sub(1, Relaxed);
    }
}

impl Acceptor {
    /// The longest time that a handshake may take.
    pub const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

    pub(crate) fn new(settings: ServerSettings) -> Result<Self, Error> {
        let mode = settings.mode;
        let trust = settings.trust.as_ref().map(|file| file.path.clone());
        let clients = Some((settings.client_auth, trust));
        let chain = settings.identity.as_ref().map(|it| it.chain.setting);
        let files = settings.identity.iter().flat_map(Identity::files);
        let files = files.chain(&settings.trust).cloned().collect();
        let configs = Reloading::new(files, move |found| settings.load(found))?;
        Ok(Self::with(mode, clients, chain, Some(configs)))
    }

    /// Admits both kinds of connections, as without any settings.
    ///
    /// # Errors
    /// The certificate cannot be generated.
    pub fn self_signed() -> Result<Self, Error> {
        Self::new(ServerSettings {
            mode: Mode::Permissive,
            identity: None,
            client_auth: ClientAuth::None,
            trust: None,
            suites: Suites::default(),
        })
    }

    /// Admits plain connections only.
    pub fn disabled() -> Self {
        Self::with(Mode::Disabled, None, None, None)
    }

    fn with(
        mode: Mode,
        clients: Option<(ClientAuth, Option<PathBuf>)>,
        chain_setting: Option<&'static str>,
        configs: Option<Reloading<Configs>>,
    ) -> Self {
        Self(Arc::new(Shared {
            mode,
            clients,
            configs,
            handshakes: Handshakes::new(HANDSHAKES_MAX, Self::HANDSHAKE_WITHIN),
            failures: Failures::new(Names {
                mode: "tls.server.mode",
                certificate: chain_setting.unwrap_or("tls.server.certPath"),
                trust: "tls.server.trustCertPath",
            }),
            plain: AtomicU64::new(0),
        }))
    }

    /// Whether `other` admits the same clients.
    pub fn admits_like(&self, other: &Self) -> bool {
        (self.0.mode, &self.0.clients) == (other.0.mode, &other.0.clients)
    }

    /// Which connections are admitted.
    pub fn mode(&self) -> Mode {
        self.0.mode
    }

    /// The certificates in use, including CAs but not a self-signed one.
    pub fn certificates(&self) -> Vec<CertificateStatus> {
        (self.0.configs.iter().flat_map(Reloading::certificates)).collect()
    }

    /// A failed reload, and certificates that expire within 30 days. They are logged too.
    pub fn warnings(&self) -> Vec<String> {
        (self.0.configs.iter().flat_map(Reloading::warnings)).collect()
    }

    /// Open connections without TLS.
    pub fn plain_connections(&self) -> u64 {
        self.0.plain.load(Relaxed)
    }

    /// Admits a connection without TLS.
    ///
    /// # Errors
    /// The mode is `enforcing`. This is logged.
    pub fn admit_plain(&self, peer: SocketAddr) -> io::Result<PlainConnection> {
        if self.0.mode == Mode::Enforcing {
            return Err(self.0.failures.wrong_mode(peer, false));
        }
        self.0.plain.fetch_add(1, Relaxed);
        Ok(PlainConnection(self.clone()))
    }

    /// Completes the handshake that begins with `first`, which has been read from `socket`.
    ///
    /// # Errors
    /// `Unsupported` if the client asks for HTTP/2 without `is_http2`. All others are logged.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
        first: Vec<u8>,
        peer: SocketAddr,
        is_http2: bool,
    ) -> io::Result<Stream<S>> {
        let failures = &self.0.failures;
        let Some(configs) = self.0.configs.as_ref().map(Reloading::current) else {
            return Err(failures.wrong_mode(peer, true));
        };
        let config = Arc::clone(match is_http2 {
            true => &configs.http2,
            false => &configs.remoting,
        });
        // Boxed, as every connection's task would otherwise keep room for it.
        let handshake =
            Box::pin(async { Ok(stream::accept(config, socket, first, peer, failures).await) });
        let ended = self.0.handshakes.run(peer.ip(), handshake).await;
        ended.map_err(|error| failures.incoming(peer, &error))?
    }
}
