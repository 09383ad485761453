//! A connection with or without TLS, and the two sides of a handshake.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};

use crate::failure::Failures;

/// rustls reads this much per system call, which is too little for a busy connection.
const RUSTLS_READ: usize = 4096;
const READ_AHEAD: usize = 64 * 1024;
/// Read-ahead buffers of the whole process, 16 MiB. Without one, reads are only smaller.
static READ_AHEADS: Semaphore = Semaphore::const_new(256);

/// How long a rejected peer gets to read the alert. Closing with unread input resets the
/// connection.
const ALERT_LINGER: Duration = Duration::from_millis(500);

/// Whether the first bytes of a connection start a TLS handshake.
pub fn is_handshake(first: &[u8]) -> bool {
    first.first() == Some(&0x16)
}

/// A connection with or without TLS. Writers have to flush.
pub struct Stream<S>(Kind<S>);

enum Kind<S> {
    Plain(Socket<S>),
    Tls(Box<Tls<S>>),
}

struct Tls<S> {
    stream: TlsStream<Socket<S>>,
    /// An error that followed the bytes of the previous read.
    failed: Option<io::Error>,
    /// Set for a client until it has read something: in TLS 1.3 that is when it learns whether the
    /// server has accepted its certificate.
    unconfirmed: Option<(Arc<Failures>, SocketAddr)>,
}

impl<S> Stream<S> {
    /// A connection without TLS, from which `first` has been read already.
    pub fn plain(socket: S, first: Vec<u8>) -> Self {
        Self(Kind::Plain(Socket::new(socket, first, false)))
    }

    fn tls(stream: TlsStream<Socket<S>>, unconfirmed: Option<(Arc<Failures>, SocketAddr)>) -> Self {
        Self(Kind::Tls(Box::new(Tls {
            stream,
            failed: None,
            unconfirmed,
        })))
    }

    /// The socket, for its options and addresses.
    pub fn socket(&self) -> &S {
        match &self.0 {
            Kind::Plain(socket) => &socket.io,
            Kind::Tls(tls) => &tls.stream.get_ref().0.io,
        }
    }

    /// The socket, to be replaced by another handle of the same connection.
    pub fn socket_mut(&mut self) -> &mut S {
        match &mut self.0 {
            Kind::Plain(socket) => &mut socket.io,
            Kind::Tls(tls) => &mut tls.stream.get_mut().0.io,
        }
    }

    /// The socket and its unread first bytes.
    ///
    /// # Errors
    /// The stream itself, if it uses TLS.
    pub fn into_plain(self) -> Result<(S, Vec<u8>), Self> {
        match self.0 {
            Kind::Plain(mut socket) => Ok((socket.io, socket.ahead.split_off(socket.taken))),
            Kind::Tls(_) => Err(self),
        }
    }
}

impl<S> std::fmt::Debug for Stream<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.0 {
            Kind::Plain(_) => "Stream(plain)",
            Kind::Tls(_) => "Stream(TLS)",
        })
    }
}

/// The server's side. Fails with `Unsupported` if the client asks for HTTP/2 and `config` has no
/// ALPN protocol.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ServerConfig>,
    socket: S,
    first: Vec<u8>,
    peer: SocketAddr,
    failures: &Failures,
) -> io::Result<Stream<S>> {
    let hello = LazyConfigAcceptor::new(Default::default(), Socket::new(socket, first, true));
    let start = hello.await.map_err(|it| failures.incoming(peer, &it))?;
    let is_http2 = (start.client_hello().alpn()).is_some_and(|mut all| all.any(|it| it == b"h2"));
    if is_http2 && config.alpn_protocols.is_empty() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    match start.into_stream(config).into_fallible().await {
        Ok(stream) => Ok(Stream::tls(stream.into(), None)),
        Err((error, mut socket)) => {
            let error = failures.incoming(peer, &error);
            let mut sink = tokio::io::sink();
            drop(timeout(ALERT_LINGER, tokio::io::copy(&mut socket, &mut sink)).await);
            Err(error)
        }
    }
}

/// The client's side.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ClientConfig>,
    socket: S,
    name: ServerName<'static>,
    peer: SocketAddr,
    failures: Arc<Failures>,
) -> io::Result<Stream<S>> {
    let socket = Socket::new(socket, Vec::new(), true);
    match TlsConnector::from(config).connect(name, socket).await {
        Ok(stream) => Ok(Stream::tls(stream.into(), Some((failures, peer)))),
        Err(error) => Err(failures.outgoing(peer, &error)),
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Tls<S> {
    /// Reads all records that have arrived; rustls returns one at a time.
    fn poll_read(&mut self, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = out.filled().len();
        while self.failed.is_none() && out.remaining() > 0 {
            let before = out.filled().len();
            match Pin::new(&mut self.stream).poll_read(cx, out) {
                Poll::Pending if before == start => return Poll::Pending,
                Poll::Ready(Ok(())) if out.filled().len() > before => self.unconfirmed = None,
                Poll::Pending | Poll::Ready(Ok(())) => break,
                // Peers often omit close_notify. All protocols here detect truncation themselves.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                Poll::Ready(Err(error)) => self.failed = Some(error),
            }
        }
        let Some(error) = self.failed.take_if(|_| out.filled().len() == start) else {
            return Poll::Ready(Ok(()));
        };
        Poll::Ready(Err(match self.unconfirmed.take() {
            Some((failures, peer)) if failures.explain(&error).is_some() => {
                failures.outgoing(peer, &error)
            }
            _ => error,
        }))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Kind::Plain(socket) => Pin::new(socket).poll_read(cx, out),
            Kind::Tls(tls) => tls.poll_read(cx, out),
        }
    }
}

/// A socket, and the bytes that were read ahead from it.
struct Socket<S> {
    io: S,
    ahead: Vec<u8>,
    taken: usize,
    permit: Option<SemaphorePermit<'static>>,
    reads_ahead: bool,
    /// The last read was large, so the next one may be too.
    is_busy: bool,
}

impl<S> Socket<S> {
    fn new(io: S, first: Vec<u8>, reads_ahead: bool) -> Self {
        Self {
            io,
            ahead: first,
            taken: 0,
            permit: None,
            reads_ahead,
            is_busy: false,
        }
    }

    fn socket(&self) -> &S {
        &self.io
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() {
            let Some(Ok(permit)) = this.is_busy.then(|| READ_AHEADS.try_acquire()) else {
                ready!(Pin::new(&mut this.io).poll_read(cx, out))?;
                this.is_busy = this.reads_ahead && out.remaining() == 0;
                return Poll::Ready(Ok(()));
            };
            let mut ahead = Vec::with_capacity(READ_AHEAD);
            this.is_busy = ready!(pin!(this.io.read_buf(&mut ahead)).poll(cx))? >= RUSTLS_READ;
            (this.ahead, this.permit) = (ahead, Some(permit));
        }
        let rest = &this.ahead[this.taken..];
        let count = rest.len().min(out.remaining());
        out.put_slice(&rest[..count]);
        this.taken += count;
        if this.taken == this.ahead.len() {
            (this.ahead, this.taken, this.permit) = (Vec::new(), 0, None);
        }
        Poll::Ready(Ok(()))
    }
}

/// Implements `AsyncWrite` by passing each call to the writer that `$inner` returns.
macro_rules! write_through {
    ($type:ident, $this:ident => $inner:expr) => {
        impl<S: AsyncRead + AsyncWrite + Unpin> $type<S> {
            fn writer(self: Pin<&mut Self>) -> Pin<&mut (dyn AsyncWrite + Unpin + '_)> {
                let $this = self.get_mut();
                let writer: &mut (dyn AsyncWrite + Unpin) = $inner;
                Pin::new(writer)
            }
        }

        impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for $type<S> {
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                self.writer().poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                self.writer().poll_write_vectored(cx, slices)
            }

            fn is_write_vectored(&self) -> bool {
                self.socket().is_write_vectored()
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.writer().poll_flush(cx)
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.writer().poll_shutdown(cx)
            }
        }
    };
}

write_through!(Socket, this => &mut this.io);
write_through!(Stream, this => match &mut this.0 {
    Kind::Plain(socket) => &mut socket.io,
    Kind::Tls(tls) => &mut tls.stream,
});
