//! Accepts the connections of other members: gRPC connections, and plain ones for entries.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt, stream};
use raftmq_tls::{Handshakes, MemberTls};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tonic::transport::server::{Connected, TcpConnectInfo};

use super::Connection;
use super::forward::ForwardServer;
use super::frames::PREFACE;
use super::link::FORWARD_WINDOW_BYTES;
use super::server::{HELLO_TIMEOUT, Service};
use super::socket::{Listener, Socket, peer_addr};

/// Connections at once; each member needs five.
const CONNECTIONS_MAX: usize = 256;
/// Connections that have not completed their handshake and preface. They are counted apart, so that
/// strangers cannot take the places of members.
const GREETINGS_MAX: usize = 128;

/// What an HTTP/2 client sends first. A SETTINGS frame follows: a header of 9 bytes, which starts
/// with a 24-bit length, and 6 bytes per setting.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS_AT: usize = HTTP2_PREFACE.len() + 9;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

/// Accepts connections until dropped: serves the plain ones, and hands gRPC connections to
/// `forwards` or `calls`.
pub(super) async fn accept(
    mut accepted: Listener,
    tls: MemberTls,
    service: Arc<Service>,
    calls: mpsc::Sender<io::Result<Accepted>>,
    forwards: ForwardServer,
) {
    let gate = Arc::new(Gate {
        tls,
        greetings: Handshakes::new(GREETINGS_MAX, HELLO_TIMEOUT),
        places: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
    });
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            connection = accepted.next() => match connection {
                Some(Ok(socket)) => {
                    let (gate, service, calls) = (gate.clone(), service.clone(), calls.clone());
                    connections.spawn(sort(socket, gate, service, calls, forwards.clone()));
                }
                Some(Err(error)) => {
                    // The receiver logs it; it is gone when this member stops.
                    let _stopping = calls.send(Err(error)).await;
                }
                None => return,
            },
            Some(ended) = connections.join_next(), if !connections.is_empty() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "a member connection task failed");
                }
            }
        }
    }
}

/// Connections for gRPC's server.
pub(super) fn calls(
    accepted: mpsc::Receiver<io::Result<Accepted>>,
) -> impl Stream<Item = io::Result<Accepted>> {
    stream::unfold(accepted, |mut accepted| async move {
        Some((accepted.recv().await?, accepted))
    })
}

/// What a connection has to pass.
struct Gate {
    tls: MemberTls,
    greetings: Handshakes,
    places: Arc<Semaphore>,
}

impl Gate {
    async fn admit(&self, socket: Socket) -> io::Result<Accepted> {
        let mut peer = peer_addr(&socket)?;
        peer.set_ip(peer.ip().to_canonical());
        let greeting = greet(socket, peer, &self.tls);
        let (stream, first) = self.greetings.run(peer.ip(), greeting).await?;
        // One too many is closed.
        let place = self.places.clone().try_acquire_owned();
        Ok(Accepted {
            stream,
            first,
            taken: 0,
            _place: place.map_err(io::Error::other)?,
        })
    }
}

/// Completes the TLS handshake, if there is one, and reads the preface.
async fn greet(
    mut socket: Socket,
    peer: SocketAddr,
    tls: &MemberTls,
) -> io::Result<(Connection, Vec<u8>)> {
    let mut first = vec![0; PREFACE.len()];
    socket.read_exact(&mut first).await?;
    let mut stream = tls.accept(socket, first, peer).await?;
    let preface = read_preface(&mut stream).await?;
    Ok((stream, preface))
}

/// Serves a plain connection, or hands a gRPC connection on; the first bytes tell which one it is.
async fn sort(
    socket: Socket,
    gate: Arc<Gate>,
    service: Arc<Service>,
    calls: mpsc::Sender<io::Result<Accepted>>,
    forwards: ForwardServer,
) {
    let Ok(accepted) = gate.admit(socket).await else {
        return;
    };
    if accepted.first != PREFACE {
        if is_forwarding(&accepted.first) {
            return forwards.spawn(accepted);
        }
        // The receiver is gone when this member stops.
        let _stopping = calls.send(Ok(accepted)).await;
        return;
    }
    if let Err(error) = service.entries(accepted.stream).await {
        tracing::debug!(%error, "a replication connection closed");
    }
}

/// Reads as much as tells the kind of a connection: for HTTP/2, up to the end of its settings.
async fn read_preface(stream: &mut Connection) -> io::Result<Vec<u8>> {
    let mut first = vec![0; PREFACE.len()];
    stream.read_exact(&mut first).await?;
    if HTTP2_PREFACE.starts_with(&first) {
        first.resize(SETTINGS_AT, 0);
        stream.read_exact(&mut first[PREFACE.len()..]).await?;
        if let [0, 0, length, ..] = first[HTTP2_PREFACE.len()..] {
            first.resize(SETTINGS_AT + usize::from(length), 0);
            stream.read_exact(&mut first[SETTINGS_AT..]).await?;
        }
    }
    Ok(first)
}

fn is_forwarding(preface: &[u8]) -> bool {
    let window = FORWARD_WINDOW_BYTES.to_be_bytes();
    let mut settings = preface.get(SETTINGS_AT..).unwrap_or_default().chunks(6);
    settings.any(|setting| setting.strip_prefix(&INITIAL_WINDOW_SIZE) == Some(&window))
}

/// A gRPC connection, with the bytes that were already read from it and its permit of
/// [`CONNECTIONS_MAX`].
pub(super) struct Accepted {
    stream: Connection,
    first: Vec<u8>,
    /// Bytes of `first` that have been handed on.
    taken: usize,
    _place: OwnedSemaphorePermit,
}

impl Connected for Accepted {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo {
            local_addr: None,
            remote_addr: peer_addr(self.stream.socket()).ok(),
        }
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let rest = self.first.get(self.taken..).unwrap_or_default();
        if rest.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let now = rest.len().min(buffer.remaining());
        buffer.put_slice(rest.get(..now).unwrap_or_default());
        self.taken += now;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::network::{Lane, Links};
    use crate::pb;

    #[tokio::test]
    async fn only_the_forward_lane_leaves_the_raft_runtime() {
        for lane in [Lane::Forward, Lane::Heartbeat, Lane::Control, Lane::Bulk] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (host, port) = ("127.0.0.1".into(), listener.local_addr().unwrap().port());
            let links = Links::new(
                0,
                &[crate::Peer { id: 1, host, port }],
                MemberTls::default(),
            );
            let mut client = links.link(1, lane).client().unwrap();
            tokio::spawn(async move { client.forward(pb::ForwardRequest::default()).await });
            let preface = async {
                let (socket, peer) = listener.accept().await?;
                greet(Socket::Left(socket), peer, &MemberTls::default()).await
            };
            let (_, preface) = timeout(10 * HELLO_TIMEOUT, preface).await.unwrap().unwrap();
            assert_eq!(is_forwarding(&preface), lane == Lane::Forward, "{lane:?}");
        }
    }
}
