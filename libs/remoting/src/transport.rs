//! The halves of a connection, for its reader and its writer task.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use raftmq_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Handle;

/// Both directions of TLS share their state. The lock of a plain half is only for a
/// [`Registration`].
pub(crate) enum Half<P> {
    Plain(Arc<Mutex<P>>),
    Tls(Arc<Mutex<Stream<TcpStream>>>),
}

impl<P> Clone for Half<P> {
    fn clone(&self) -> Self {
        match self {
            Self::Plain(half) => Self::Plain(Arc::clone(half)),
            Self::Tls(stream) => Self::Tls(Arc::clone(stream)),
        }
    }
}

pub(crate) type Reader = Half<OwnedReadHalf>;
pub(crate) type Writer = Half<OwnedWriteHalf>;

/// Also returns the bytes that have been read already.
pub(crate) fn split(stream: Stream<TcpStream>) -> (Reader, Writer, BytesMut) {
    match stream.into_plain() {
        Ok((socket, first)) => {
            let (read, write) = socket.into_split();
            let (read, write) = (Arc::new(Mutex::new(read)), Arc::new(Mutex::new(write)));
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
            Self::Plain(read) => read.lock().as_ref().poll_read_ready(context),
            Self::Tls(_) => Poll::Ready(Ok(())),
        }
    }

    /// Whether the kernel has received bytes. The runtime learns that later, on a busy host much
    /// later.
    pub(crate) fn has_unread(&self) -> bool {
        let peek =
            |socket: &TcpStream| socket2::SockRef::from(socket).peek(&mut [MaybeUninit::uninit()]);
        let peeked = match self {
            Self::Plain(read) => peek(read.lock().as_ref()),
            Self::Tls(stream) => peek(stream.lock().socket()),
        };
        peeked.is_ok_and(|bytes| bytes > 0)
    }

    /// Ends the stream to the peer without waiting for the writer, which must have nothing left to
    /// write. If this fails, the writer's own shutdown does it.
    pub(crate) fn end_output(&self) {
        match self {
            Self::Plain(read) => {
                drop(socket2::SockRef::from(read.lock().as_ref()).shutdown(Shutdown::Write));
            }
            Self::Tls(stream) => {
                let context = &mut Context::from_waker(Waker::noop());
                drop(Pin::new(&mut *stream.lock()).poll_shutdown(context));
            }
        }
    }

    pub(crate) fn set_linger(&self, linger: Option<Duration>) {
        let set = |socket: &TcpStream| socket2::SockRef::from(socket).set_linger(linger);
        let result = match self {
            Self::Plain(read) => set(read.lock().as_ref()),
            Self::Tls(stream) => set(stream.lock().socket()),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "cannot set SO_LINGER");
        }
    }
}

/// Changes which runtime watches a socket. It does not keep the socket open.
pub(crate) enum Registration {
    Plain(Weak<Mutex<OwnedReadHalf>>, Weak<Mutex<OwnedWriteHalf>>),
    Tls(Weak<Mutex<Stream<TcpStream>>>),
}

impl Registration {
    pub(crate) fn of(read: &Reader, write: &Writer) -> Self {
        match (read, write) {
            (Half::Plain(read), Half::Plain(write)) => {
                Self::Plain(Arc::downgrade(read), Arc::downgrade(write))
            }
            (Half::Tls(stream), _) | (_, Half::Tls(stream)) => Self::Tls(Arc::downgrade(stream)),
        }
    }

    /// Tasks that wait for the socket have to be woken afterwards. An error changes nothing.
    pub(crate) fn move_to(&self, runtime: &Handle) -> io::Result<()> {
        let duplicate = |socket: &TcpStream| {
            let _inside = runtime.enter();
            TcpStream::from_std(socket2::SockRef::from(socket).try_clone()?.into())
        };
        match self {
            Self::Plain(read, write) => {
                if let Some((read, write)) = read.upgrade().zip(write.upgrade()) {
                    let (mut read, mut write) = (read.lock(), write.lock());
                    let (new_read, new_write) = duplicate(read.as_ref())?.into_split();
                    *read = new_read;
                    // Dropping a writing half would end the stream.
                    std::mem::replace(&mut *write, new_write).forget();
                }
            }
            Self::Tls(stream) => {
                if let Some(stream) = stream.upgrade() {
                    let mut stream = stream.lock();
                    *stream.socket_mut() = duplicate(stream.socket())?;
                }
            }
        }
        Ok(())
    }
}

/// Calls a `poll_` method of either kind of half.
macro_rules! poll {
    ($half:ident.$method:ident($($argument:ident),*)) => {
        match $half.get_mut() {
            Half::Plain(plain) => Pin::new(&mut *plain.lock()).$method($($argument),*),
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
