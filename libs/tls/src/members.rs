//! Mutual TLS between the members of a group. Any certificate of the group's CA is a member.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use raftmq_proto::body::CertificateStatus;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::{Builder, Handle};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use crate::Error;
use crate::failure::{Failures, Names};
use crate::pem::{File, Identity};
use crate::reload::Reloading;
use crate::stream::{self, Stream, is_handshake};
use crate::suites::Suites;
use crate::verify::{Trust, Verifier};

const NAMES: Names = Names {
    mode: "raftTlsMode",
    certificate: "raftTlsCertPath",
    trust: "raftTlsTrustCertPath",
};
const DIAL_WITHIN: Duration = Duration::from_secs(1);

/// `raftTlsMode`. Members in adjacent modes work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberMode {
    /// No TLS.
    Disabled,
    /// Accepts both kinds, and dials without TLS.
    Permissive,
    /// Accepts both kinds, and dials with TLS.
    Preferred,
    /// TLS only.
    Enforcing,
}

impl fmt::Display for MemberMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disabled => "disabled",
            Self::Permissive => "permissive",
            Self::Preferred => "preferred",
            Self::Enforcing => "enforcing",
        })
    }
}

impl FromStr for MemberMode {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self, Error> {
        use MemberMode::{Disabled, Enforcing, Permissive, Preferred};
        let mut all = [Disabled, Permissive, Preferred, Enforcing].into_iter();
        let found = all.find(|mode| mode.to_string().eq_ignore_ascii_case(word));
        let allowed = "disabled, permissive, preferred, enforcing";
        found.ok_or_else(|| Error::of(NAMES.mode, format!("= '{word}' is not one of: {allowed}")))
    }
}

/// The PEM files of a member.
#[derive(Clone, Debug)]
pub struct MemberFiles {
    /// `raftTlsCertPath`.
    pub certificate: PathBuf,
    /// `raftTlsKeyPath`.
    pub key: PathBuf,
    /// `raftTlsTrustCertPath`.
    pub trust: PathBuf,
    /// `tls.server.trustCertPath`. It must share no CA with `trust`, or clients would be members.
    pub client_trust: Option<PathBuf>,
}

struct Configs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

fn load(
    identity: &Identity,
    trust_file: &File,
    client_trust: Option<&File>,
    found: &mut Vec<CertificateStatus>,
) -> Result<Configs, Error> {
    let key = identity.load(found)?;
    let trust = Trust::load(trust_file, found)?;
    if let Some(file) = client_trust
        && (file.certificates(&mut Vec::new())?.iter()).any(|ca| trust.covers(ca))
    {
        return Err(trust_file.error(format_args!(
            "is also the CA of client certificates ({}), so any client could join the group; \
             use a separate CA for members",
            file.setting
        )));
    }
    let mut verifier = Verifier::new(Some(trust));
    verifier.tolerates_slow_clock = true;
    if let [leaf, rest @ ..] = key.cert.as_slice() {
        // At the start of its validity: this clock may be wrong, so expiry is only warned of.
        let start = UnixTime::since_unix_epoch(Duration::ZERO);
        let verdict = verifier.server_chain(leaf, rest, start);
        let verdict = verdict.and_then(|()| verifier.client_chain(leaf, rest, start));
        verdict.map_err(|error| {
            identity.chain.error(format_args!(
                "must be signed by a CA in {}, for both serverAuth and clientAuth ({error})",
                trust_file.path.display()
            ))
        })?;
    }
    let (suites, verifier) = (Suites::default(), Arc::new(verifier));
    Ok(Configs {
        server: Arc::new(suites.server(key.clone(), Some(Arc::clone(&verifier)))?),
        client: Arc::new(suites.client(Some(key), verifier)?),
    })
}

/// Both directions of the Raft port. The default is [`MemberMode::Disabled`].
#[derive(Clone, Debug)]
pub struct MemberTls {
    mode: MemberMode,
    /// `None` if disabled.
    enabled: Option<(Arc<Reloading<Configs>>, Handle)>,
    failures: Arc<Failures>,
}

impl Default for MemberTls {
    fn default() -> Self {
        Self {
            mode: MemberMode::Disabled,
            enabled: None,
            failures: Arc::new(Failures::new(NAMES)),
        }
    }
}

impl MemberTls {
    /// Loads the files, unless `mode` is disabled.
    ///
    /// # Errors
    /// A file cannot be used, the certificate is not from the CA, or the CA is that of clients.
    pub fn new(mode: MemberMode, files: &MemberFiles) -> Result<Self, Error> {
        if mode == MemberMode::Disabled {
            return Ok(Self::default());
        }
        let identity = Identity {
            chain: File::new(NAMES.certificate, &files.certificate),
            key: File::new("raftTlsKeyPath", &files.key),
            password: None,
        };
        let trust = File::new(NAMES.trust, &files.trust);
        let clients = files.client_trust.as_ref();
        let clients = clients.map(|path| File::new("tls.server.trustCertPath", path));
        let watched = identity.files().into_iter().chain([&trust]).chain(&clients);
        let configs = Reloading::new(watched.cloned().collect(), move |found| {
            load(&identity, &trust, clients.as_ref(), found)
        })?;
        let runtime = handshake_runtime()
            .map_err(|error| Error::new(format_args!("cannot start a thread: {error}")))?;
        Ok(Self {
            mode,
            enabled: Some((Arc::new(configs), runtime)),
            ..Self::default()
        })
    }

    /// What is accepted and dialed.
    pub fn mode(&self) -> MemberMode {
        self.mode
    }

    /// The certificates in use, including CAs.
    pub fn certificates(&self) -> Vec<CertificateStatus> {
        (self.enabled.iter().flat_map(|(it, _)| it.certificates())).collect()
    }

    /// A failed reload, and certificates that expire within 30 days. They are logged too.
    pub fn warnings(&self) -> Vec<String> {
        (self.enabled.iter().flat_map(|(it, _)| it.warnings())).collect()
    }

    /// Admits a connection from which `first`, at least one byte, has been read. The caller limits
    /// the time, see [`Handshakes`](crate::Handshakes).
    ///
    /// # Errors
    /// The mode does not allow the connection, or the handshake fails. Both are logged.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        socket: S,
        first: Vec<u8>,
        peer: SocketAddr,
    ) -> io::Result<Stream<S>> {
        match (is_handshake(&first), &self.enabled) {
            (false, _) if self.mode != MemberMode::Enforcing => Ok(Stream::plain(socket, first)),
            (true, Some((configs, runtime))) => {
                let config = Arc::clone(&configs.current().server);
                let failures = Arc::clone(&self.failures);
                run_on(runtime, async move {
                    stream::accept(config, socket, first, peer, &failures).await
                })
                .await
            }
            (is_tls, _) => Err(self.failures.wrong_mode(peer, is_tls)),
        }
    }

    /// Secures a connection to the member at `peer`, if the mode says so. It never falls back.
    ///
    /// # Errors
    /// The handshake fails or takes more than a second. This is logged.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        socket: S,
        peer: SocketAddr,
    ) -> io::Result<Stream<S>> {
        let dials_tls = self.mode >= MemberMode::Preferred;
        let Some((configs, runtime)) = self.enabled.as_ref().filter(|_| dials_tls) else {
            return Ok(Stream::plain(socket, Vec::new()));
        };
        let config = Arc::clone(&configs.current().client);
        let failures = Arc::clone(&self.failures);
        run_on(runtime, async move {
            let name = peer.ip().into();
            let handshake = stream::connect(config, socket, name, peer, Arc::clone(&failures));
            let ended = timeout(DIAL_WITHIN, handshake).await;
            ended.map_err(|elapsed| failures.outgoing(peer, &elapsed.into()))?
        })
        .await
    }
}

/// Not an `async fn`, whose state would have room for the whole handshake.
fn run_on<T: Send + 'static>(
    runtime: &Handle,
    handshake: impl Future<Output = io::Result<T>> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let task = AbortOnDropHandle::new(runtime.spawn(handshake.in_current_span()));
    async { task.await.map_err(io::Error::other)? }
}

/// One thread of the process runs the members' handshakes. On a Raft thread, the signatures for
/// many connections would delay heartbeats.
fn handshake_runtime() -> io::Result<Handle> {
    static RUNTIME: Mutex<Option<tokio::runtime::Runtime>> = Mutex::new(None);
    let mut runtime = RUNTIME.lock();
    if let Some(runtime) = &*runtime {
        return Ok(runtime.handle().clone());
    }
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("raft-tls");
    Ok(runtime
        .insert(builder.enable_time().build()?)
        .handle()
        .clone())
}
