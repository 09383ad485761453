//! The start of a connection: an optional PROXY header, then TLS or plaintext HTTP/2.

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use raftmq_remoting::log_limited;
use raftmq_remoting::preface::{self, Preface};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::{ServerConfig, crypto};

const HANDSHAKES_MAX: usize = 1024;
const PROXY_HEADER_MAX: usize = 4096;

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub(crate) struct Greeter {
    tls: TlsAcceptor,
    handshakes: Semaphore,
}

impl Greeter {
    /// Generates a self-signed certificate. The SDKs that default to TLS do not verify it.
    pub(crate) fn new() -> io::Result<Self> {
        // P-256 is the curve that every TLS implementation has.
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let certificate = CertificateParams::new(["localhost".to_owned()])
            .and_then(|parameters| parameters.self_signed(&key))
            .map_err(io::Error::other)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        #[allow(
            deprecated,
            reason = "the alternative provider needs a large C library"
        )]
        let provider = Arc::new(crypto::ring::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into())
            .map_err(io::Error::other)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            tls: Arc::new(config).into(),
            handshakes: Semaphore::new(HANDSHAKES_MAX),
        })
    }

    /// Returns the stream that HTTP/2 runs on, and the client's address.
    pub(super) async fn greet(
        &self,
        mut stream: TcpStream,
        peer: SocketAddr,
    ) -> io::Result<(Box<dyn Io>, SocketAddr)> {
        stream.set_nodelay(true)?;
        // Otherwise the kernel takes megabytes for each client that does not read.
        #[cfg(target_os = "linux")]
        drop(socket2::SockRef::from(&stream).set_tcp_notsent_lowat(256 * 1024));
        let mut buffer = BytesMut::with_capacity(256);
        let mut client = None;
        let is_tls = loop {
            match preface::detect(&buffer) {
                Preface::Http2 => break false,
                Preface::Tls => break true,
                Preface::Plain => {
                    log_limited!(warn, peer = %client.unwrap_or(peer),
                        "a client speaks remoting or HTTP/1 on the gRPC port: remoting clients and \
                         mqadmin connect to a nameserver (default port 9876)");
                    return Err(io::Error::other("wrong protocol"));
                }
                Preface::Bad(reason) => return Err(io::Error::other(reason)),
                Preface::Proxied { source, length } if client.is_none() => {
                    client = Some(source.unwrap_or(peer));
                    buffer = buffer.split_off(length);
                }
                Preface::NeedMore if buffer.len() < PROXY_HEADER_MAX => {
                    if stream.read_buf(&mut buffer).await? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Preface::Proxied { .. } | Preface::NeedMore => {
                    return Err(io::Error::other("a repeated or oversized PROXY header"));
                }
            }
        };
        let client = client.unwrap_or(peer);
        let (read, write) = stream.into_split();
        let stream = tokio::io::join(Cursor::new(buffer).chain(read), write);
        if !is_tls {
            return Ok((Box::new(stream), client));
        }
        let _permit = self.handshakes.acquire().await;
        let stream = self.tls.accept(stream).await.inspect_err(|error| {
            log_limited!(info, %client, %error,
                "TLS handshake failed on the gRPC port, whose certificate is self-signed");
        })?;
        Ok((Box::new(stream), client))
    }
}
