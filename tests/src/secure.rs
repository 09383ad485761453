//! TLS and access control for a cluster, from the files that `mqadmin initSecurity` writes.
//!
//! The harness opens connections in many places, so the settings are global: while a `Secured`
//! exists, every [`Connection`](crate::wire::Connection) of this process uses TLS and signs as the
//! super user, and the client crate signs as [`APPLICATION`]. Such a process runs one cluster at a
//! time.

use std::net::{IpAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use hmac::{Hmac, KeyInit as _, Mac as _};
use raftmq_client::{Instance, InstanceOptions, Security, Tls};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::binaries::Binaries;
use crate::cluster::Cluster;
use crate::wire::Request;

/// A normal user and its password. It may use every consumer group, and every topic but
/// [`FORBIDDEN`].
pub const APPLICATION: (&str, &str) = ("application", "application-password");
/// The topic that a policy denies to [`APPLICATION`].
pub const FORBIDDEN: &str = "Forbidden";

/// All servers share the certificate of this host, which also names the other hosts.
const HOST: &str = "127.0.0.1";
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(2);

static CURRENT: RwLock<Option<Arc<Access>>> = RwLock::new(None);

/// A TLS connection.
pub(crate) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// What a client of the secured cluster needs.
#[derive(Debug)]
pub(crate) struct Access {
    ca: PathBuf,
    tls: Arc<ClientConfig>,
    admin: String,
    password: String,
}

impl Access {
    /// `None` unless a secured cluster exists.
    pub(crate) fn current() -> Option<Arc<Access>> {
        let current = CURRENT.read().unwrap_or_else(PoisonError::into_inner);
        current.clone()
    }

    /// Completes a handshake that verifies the server's chain and address.
    pub(crate) fn connect(&self, mut socket: TcpStream, host: IpAddr) -> Result<TlsStream> {
        let mut session = ClientConnection::new(Arc::clone(&self.tls), host.into())?;
        socket.set_read_timeout(Some(HANDSHAKE_WITHIN))?;
        while session.is_handshaking() {
            session.complete_io(&mut socket).context("TLS handshake")?;
        }
        Ok(StreamOwned::new(session, socket))
    }

    /// Signs as the super user, unless the request is signed already.
    pub(crate) fn sign(&self, request: Request) -> Request {
        if request.fields.iter().any(|(name, _)| name == "Signature") {
            return request;
        }
        signed(request, &self.admin, &self.password)
    }
}

/// Adds RocketMQ's signature: an HMAC-SHA1 of the fields' values, sorted by name, and the body.
pub fn signed(request: Request, user: &str, password: &str) -> Request {
    let request = request.field("AccessKey", user);
    let mut mac = Hmac::<sha1::Sha1>::new_from_slice(password.as_bytes())
        .expect("HMAC takes keys of any length");
    let mut fields: Vec<_> = request.fields.iter().collect();
    fields.sort_unstable();
    for (_, value) in fields {
        mac.update(value.as_bytes());
    }
    mac.update(&request.body);
    let signature = base64::engine::general_purpose::STANDARD.encode(mac.finalize().into_bytes());
    request.field("Signature", signature)
}

/// Completes a TLS handshake with a server of the secured cluster.
pub async fn encrypted(
    stream: tokio::net::TcpStream,
) -> Result<tokio_rustls::client::TlsStream<tokio::net::TcpStream>> {
    let access = Access::current().context("the cluster is not secured")?;
    let connector = tokio_rustls::TlsConnector::from(Arc::clone(&access.tls));
    let host = stream.peer_addr()?.ip().into();
    connector
        .connect(host, stream)
        .await
        .context("TLS handshake")
}

/// An instance of the client crate, with TLS and credentials if the cluster is secured.
pub fn client_instance(nameservers: &str) -> Result<Instance> {
    let security = match Access::current() {
        Some(access) => Security::new()
            .with_credentials(APPLICATION.0, APPLICATION.1)
            .with_tls(Tls::trusting(&access.ca))?,
        None => Security::new(),
    };
    Instance::start_secure(&InstanceOptions::new(nameservers), &security)
        .context("start a client instance")
}

/// The certificates and users of a cluster. Connections are plain again once it is dropped.
#[derive(Debug)]
pub(crate) struct Secured {
    directory: PathBuf,
    /// Lines for each member's config file.
    pub(crate) broker_lines: String,
    /// Lines for each nameserver's config file.
    pub(crate) nameserver_lines: String,
}

impl Secured {
    /// Generates everything in `root`, for servers on these hosts.
    pub(crate) fn generate(root: &Path, hosts: &[&str]) -> Result<Secured> {
        let directory = root.join("security");
        let output = Command::new(&Binaries::locate()?.admin)
            .args(["initSecurity", "--hosts", HOST])
            .args(["--alt-names", &hosts.join(","), "-d"])
            .arg(&directory)
            .output()
            .context("run mqadmin")?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "initSecurity: {complaint}");
        // TLS is enforced, so that a plain connection cannot pass unnoticed.
        let lines = |file: &str| {
            let text = std::fs::read_to_string(directory.join(HOST).join(file))?;
            anyhow::Ok(text.replace("mode=permissive", "mode=enforcing"))
        };
        let (broker_lines, nameserver_lines) = (lines("broker.conf")?, lines("namesrv.conf")?);
        let admin = broker_lines
            .lines()
            .find_map(|line| line.strip_prefix("initAuthenticationUser="));
        let admin: serde_json::Value = serde_json::from_str(admin.context("no first user")?)?;
        let text = |key: &str| admin[key].as_str().context("no user name or password");

        let ca = directory.join("ca.pem");
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&ca)?)?;
        #[allow(deprecated, reason = "the product is built with this provider only")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let access = Access {
            ca,
            tls: Arc::new(tls),
            admin: text("username")?.to_owned(),
            password: text("password")?.to_owned(),
        };
        let mut current = CURRENT.write().unwrap_or_else(PoisonError::into_inner);
        ensure!(current.is_none(), "another secured cluster exists");
        *current = Some(Arc::new(access));
        Ok(Secured {
            directory,
            broker_lines,
            nameserver_lines,
        })
    }

    /// Gives a tool the super user's credentials and the CA.
    pub(crate) fn authorize(&self, tool: &mut Command) {
        let home = self.directory.join("admin");
        let option = format!("-Dtls.config.file={}/tls.properties", home.display());
        tool.env("JAVA_OPT_EXT", option).env("ROCKETMQ_HOME", home);
    }
}

impl Drop for Secured {
    fn drop(&mut self) {
        *CURRENT.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Creates [`APPLICATION`] and its policy in a running cluster.
pub(crate) fn create_application(cluster: &Cluster) -> Result<()> {
    let (user, password) = APPLICATION;
    let policy = format!("createAcl -s User:{user} -a Pub,Sub");
    for line in [
        format!("createUser -u {user} -p {password}"),
        format!("{policy} -d Allow -r Topic:*,Group:*"),
        format!("{policy} -d Deny -r Topic:{FORBIDDEN}"),
    ] {
        cluster.configure(&line)?;
    }
    Ok(())
}
