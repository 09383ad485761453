//! The start of a client's connection, on remoting and gRPC ports alike: an optional PROXY header,
//! then TLS or the plain protocol.

use std::io;
use std::net::SocketAddr;

use raftmq_tls::{Acceptor, PlainConnection, Stream};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::input::READ_MIN;
use crate::preface::{self, Preface};
use crate::{Proxies, log_limited};

/// What a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// RocketMQ's frames.
    Remoting,
    /// HTTP/2.
    Grpc,
}

/// Where a connection comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The address in a PROXY header, whoever sent it; else the socket's peer.
    pub peer: SocketAddr,
    /// The address in a trusted proxy's header; else the socket's peer.
    pub source: SocketAddr,
    /// The socket's peer is a trusted proxy, and sent no PROXY header.
    pub is_trusted_proxy: bool,
}

impl Remote {
    pub(crate) fn direct(peer: SocketAddr) -> Self {
        let peer = canonical(peer);
        Self {
            peer,
            source: peer,
            is_trusted_proxy: false,
        }
    }
}

/// A connection that is ready for its protocol.
#[derive(Debug)]
pub struct Greeted {
    /// Its bytes, from the first one of the protocol.
    pub stream: Stream<TcpStream>,
    /// Its addresses.
    pub remote: Remote,
    /// To be kept for as long as the connection is open.
    pub plain: Option<PlainConnection>,
}

/// A dual-stack socket reports an IPv4 peer as `::ffff:a.b.c.d`.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Reads the PROXY header and completes the TLS handshake, as far as the client sends them. The
/// caller limits the time.
///
/// # Errors
/// The connection is to be closed. What an operator should know of has been logged.
pub async fn greet(
    mut socket: TcpStream,
    peer: SocketAddr,
    protocol: Protocol,
    tls: &Acceptor,
    proxies: &Proxies,
) -> io::Result<Greeted> {
    socket.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    limit_unsent(&socket);
    let is_trusted = proxies.contains(peer.ip());
    let mut remote = Remote::direct(peer);
    let mut is_proxied = false;
    let mut first = Vec::with_capacity(1024);
    let preface = loop {
        match preface::detect(&first) {
            Preface::Bad(reason) => return Err(io::Error::other(reason)),
            Preface::Proxied { .. } if is_proxied => {
                return Err(io::Error::other("duplicate PROXY header"));
            }
            Preface::Proxied { source, length } => {
                remote.peer = source.map_or(remote.peer, canonical);
                if is_trusted {
                    remote.source = remote.peer;
                }
                is_proxied = true;
                first.drain(..length);
            }
            Preface::NeedMore if first.len() >= READ_MIN => {
                return Err(io::Error::other("PROXY header exceeds 4 KiB"));
            }
            Preface::NeedMore => {
                if socket.read_buf(&mut first).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            known => break known,
        }
    };
    remote.is_trusted_proxy = is_trusted && !is_proxied;
    let is_grpc = protocol == Protocol::Grpc;
    let (stream, plain) = if preface == Preface::Tls {
        match tls.accept(socket, first, remote.source, is_grpc).await {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                return Err(wrong_port(protocol, remote.peer));
            }
            stream => (stream?, None),
        }
    } else if (preface == Preface::Http2) == is_grpc {
        let plain = tls.admit_plain(remote.source)?;
        (Stream::plain(socket, first), Some(plain))
    } else {
        return Err(wrong_port(protocol, remote.peer));
    };
    Ok(Greeted {
        stream,
        remote,
        plain,
    })
}

fn wrong_port(protocol: Protocol, peer: SocketAddr) -> io::Error {
    match protocol {
        Protocol::Remoting => log_limited!(warn, %peer,
            "a client speaks gRPC on a remoting port: gRPC clients connect to a broker's \
             grpcServerPort (default 8081)"),
        Protocol::Grpc => log_limited!(warn, %peer,
            "a client speaks remoting or HTTP/1 on the gRPC port: remoting clients and mqadmin \
             connect to a nameserver (default port 9876)"),
    }
    io::Error::other("wrong protocol")
}

/// Without this the kernel copies and keeps megabytes for each peer that does not read, which count
/// against a container's memory limit. Bytes in transit are not limited, so long links stay fast.
#[cfg(target_os = "linux")]
fn limit_unsent(stream: &TcpStream) {
    const UNSENT_MAX: u32 = 256 * 1024;
    if let Err(error) = socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_MAX) {
        tracing::debug!(%error, "cannot set TCP_NOTSENT_LOWAT");
    }
}
