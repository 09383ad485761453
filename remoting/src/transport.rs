//! The halves of a connection, for its reader and its writer task.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use raftmq_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// Both directions of TLS share their state. Plain halves share nothing, and take no lock.
pub(crate) enum Half<P> {
    Plain(P),
    Tls(Arc<Mutex<Stream<TcpStream>>>),
}

pub(crate) type Reader = Half<OwnedReadHalf>;
pub(crate) type Writer = Half<OwnedWriteHalf>;

/// Also returns the bytes that have been read already.
pub(crate) fn split(stream: Stream<TcpStream>) -> (Reader, Writer, BytesMut) {
    match stream.into_plain() {
        Ok((socket, first)) => {
            let (read, write) = socket.into_split();
            (Half::Plain(read), Half::Plain(write), first[..].into())
        }
        Err(stream) => {
            let stream = Arc::new(Mutex::new(stream));
            let read = Half::Tls(Arc::clone(&stream));
            (read, Half::Tls(stream), BytesMut::new())
        }
    }
}

impl Reader {
    /// Ready if a read may succeed. TLS can hold bytes that the socket does not know of.
    pub(crate) fn poll_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(read) => read.as_ref().poll_read_ready(context),
            Self::Tls(_) => Poll::Ready(Ok(())),
        }
    }

    pub(crate) fn set_linger(&self, linger: Option<Duration>) {
        let set = |socket: &TcpStream| socket2::SockRef::from(socket).set_linger(linger);
        let result = match self {
            Self::Plain(read) => set(read.as_ref()),
            Self::Tls(stream) => set(stream.lock().socket()),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "cannot set SO_LINGER");
        }
    }
}

/// Calls a `poll_` method of either kind of half.
macro_rules! poll {
    ($half:ident.$method:ident($($argument:ident),*)) => {
        match $half.get_mut() {
            Half::Plain(plain) => Pin::new(plain).$method($($argument),*),
            Half::Tls(stream) => Pin::new(&mut *stream.lock()).$method($($argument),*),
        }
    };
}

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        poll!(self.poll_read(context, buffer))
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        poll!(self.poll_write(context, bytes))
    }

    /// TLS packs the slices into as few records as it can.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll!(self.poll_shutdown(context))
    }
}
