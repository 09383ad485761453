//! Accepts connections and runs each until it ends.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use raftmq_proto::frame::FRAME_MAX;
use raftmq_tls::{Acceptor, Mode};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, debug};

use crate::budget::{Budget, CONNECTIONS_MAX};
use crate::connection::{Connection, Limits, QUIET};
#[cfg(unix)]
use crate::descriptors::DescriptorLimit;
use crate::greeting::{Protocol, canonical, greet};
use crate::pool::Lease;
use crate::{Handler, Proxies, log_limited, transport};

/// How long to wait after a failed accept: the usual reason is that the process, or the machine, has no file descriptor left.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Where a server listens and how much a peer may demand of it.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// Address to listen on; port 0 takes a free one.
    pub bind: SocketAddr,
    /// Connections that the system may keep waiting to be accepted (`serverSocketBacklog`).
    pub backlog: u32,
    /// A connection without a byte in either direction for this long is closed (`serverChannelMaxIdleTimeSeconds`).
    pub idle: Duration,
    /// Requests of one connection that may be worked on or have their answer unsent. At the limit nothing more is read.
    pub in_flight_max: usize,
    /// Bytes of those requests and answers. At the limit nothing more is read.
    pub in_flight_bytes_max: usize,
    /// Requests of one connection that may be parked, see [`crate::Responder::hold`].
    pub held_max: usize,
    /// Requests that this side sends to one client and that may wait for their answer.
    pub pending_max: usize,
    /// Longest frame in bytes, its length word included.
    pub frame_max: usize,
    /// Unsent bytes of one connection beyond which a client that does not read is disconnected.
    pub write_queue_bytes_max: usize,
    /// A write without progress for this long ends the connection.
    pub write_stall: Duration,
    /// An incomplete frame without progress for this long ends the connection.
    pub read_stall: Duration,
    /// The memory that this server's connections share with those of other servers.
    pub budget: &'static Budget,
    /// Connections at a time; more are closed as soon as they are accepted, and so are those that would not leave enough file
    /// descriptors to the rest of the process.
    pub connections_max: usize,
    /// How long [`Server::shutdown`] waits for clients to be silent, and then for requests in flight.
    pub drain: Duration,
    /// Whether other processes accept from the same socket too. If so, a server that stops leaves the connections that wait in
    /// the socket's queue to them.
    pub shared: bool,
    /// Which clients may or must use TLS. With `None`, only plain ones are served.
    pub tls: Option<Acceptor>,
    /// Whose PROXY headers count for [`Connection::source`].
    pub proxies: Proxies,
}

impl ServerOptions {
    /// The stock server's limits where it has them; elsewhere values that no well-behaved client reaches.
    pub fn new(bind: SocketAddr) -> Self {
        Self {
            bind,
            backlog: 1024,
            idle: Duration::from_secs(120),
            in_flight_max: 8192,
            in_flight_bytes_max: 64 * 1024 * 1024,
            held_max: 65_536,
            pending_max: 1024,
            frame_max: FRAME_MAX,
            // A thousand waiting pulls of the largest usual answer (256 KiB) may complete at once.
            write_queue_bytes_max: 256 * 1024 * 1024,
            write_stall: Duration::from_secs(30),
            read_stall: Duration::from_secs(30),
            budget: Budget::process(),
            connections_max: CONNECTIONS_MAX,
            drain: Duration::from_secs(3),
            shared: false,
            tls: None,
            proxies: Proxies::default(),
        }
    }

    fn limits(&self) -> Limits {
        Limits {
            idle: self.idle,
            in_flight_max: self.in_flight_max.max(1),
            in_flight_bytes_max: self.in_flight_bytes_max.max(1),
            held_max: self.held_max,
            pending_max: self.pending_max,
            frame_max: self.frame_max,
            write_queue_bytes_max: self.write_queue_bytes_max,
            write_stall: self.write_stall,
            read_stall: self.read_stall,
            budget: self.budget,
        }
    }
}

/// How a server that stops parts from its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopNotice {
    /// How long the server waits at most until each client is silent. That takes half a second without a byte, or in the
    /// second half of this time a few milliseconds after a response.
    pub within: Duration,
    /// Another server accepts at the same address by now. Clients that know how (Java, after 5.3.3) are told to connect again
    /// (`GO_AWAY`), and repeat the request there.
    pub replaced: bool,
}

impl StopNotice {
    /// Does not wait for clients.
    pub const AT_ONCE: StopNotice = StopNotice {
        within: Duration::ZERO,
        replaced: false,
    };
}

/// Tells a connection that its server stops, and perhaps later that its client gets less time than announced first.
#[derive(Debug, Clone)]
pub(crate) struct Stop(watch::Receiver<Option<StopNotice>>);

impl Stop {
    /// For the connections of a [`Client`](crate::Client), which closes them itself.
    pub(crate) fn never() -> Stop {
        Stop(watch::channel(None).1)
    }

    /// Waits for the next notice. Returns it, and the `Stop` that gives the later ones.
    pub(crate) async fn next(mut self) -> (StopNotice, Stop) {
        while self.0.changed().await.is_ok() {
            let told = *self.0.borrow_and_update();
            if let Some(notice) = told {
                return (notice, self);
            }
        }
        std::future::pending().await
    }
}

/// A listening server. Dropping it stops it without waiting; [`Server::shutdown`] waits.
pub struct Server {
    local_addr: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    options: ServerOptions,
    tls: Acceptor,
    handler: Arc<dyn Handler>,
    /// `None` until the server is to stop.
    stop: watch::Sender<Option<StopNotice>>,
    tasks: TaskTracker,
    connections: AtomicUsize,
}

impl Shared {
    fn stop_for_connection(&self) -> Stop {
        let mut told = self.stop.subscribe();
        // The connection has to learn of a stop that began before the connection did.
        told.mark_changed();
        Stop(told)
    }

    async fn stopped(&self) {
        let mut told = self.stop.subscribe();
        // `wait_for` fails only when the sender is gone, and `self` owns the sender.
        drop(told.wait_for(Option::is_some).await);
    }
}

impl Server {
    /// Binds the address and serves it from tasks of the current tokio runtime. Clients can connect on return.
    ///
    /// # Errors
    /// When the address cannot be bound, for example because its port is in use.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn bind(options: ServerOptions, handler: Arc<dyn Handler>) -> io::Result<Self> {
        Self::serve(listen(&options)?, options, handler)
    }

    /// As [`bind`](Self::bind), for a socket that listens already. The options' address is not looked at.
    ///
    /// # Errors
    /// When the runtime cannot watch the socket.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn serve(
        listener: std::net::TcpListener,
        options: ServerOptions,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let local_addr = listener.local_addr()?;
        let shared = Arc::new(Shared {
            tls: options.tls.clone().unwrap_or_else(Acceptor::disabled),
            options,
            handler,
            stop: watch::Sender::new(None),
            tasks: TaskTracker::new(),
            connections: AtomicUsize::new(0),
        });
        let accept = accept(listener, Arc::clone(&shared));
        shared.tasks.spawn(accept.in_current_span());
        Ok(Self { local_addr, shared })
    }

    /// The address bound, with the port taken when 0 was asked for.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Connections that are open now.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(SeqCst)
    }

    /// Begins to stop as [`shutdown`](Self::shutdown) does, but does not wait for the end. A later call can only shorten the
    /// time that clients get.
    pub fn stop(&self, notice: StopNotice) {
        self.shared.stop.send_if_modified(|told| {
            let sooner = told.is_none_or(|told| notice.within < told.within);
            if sooner {
                *told = Some(notice);
            }
            sooner
        });
    }

    fn stop_as_usual(&self) {
        self.stop(StopNotice {
            within: self.shared.options.drain,
            replaced: false,
        });
    }

    /// Stops: accepts nothing more, closes each connection once its client is silent and has all its answers (held requests are
    /// not waited for). Returns when every connection is closed.
    ///
    /// Clients get the time that [`stop`](Self::stop) was given, or [`ServerOptions::drain`] without that call, to become
    /// silent. Answers on their way then get at most twice `drain`.
    pub async fn shutdown(&self) {
        if self.shared.stop.borrow().is_none() {
            self.stop_as_usual();
        }
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop_as_usual();
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("local_addr", &self.local_addr)
            .finish_non_exhaustive()
    }
}

/// Binds the address of the options and listens on it. As in Java, `0.0.0.0` includes IPv6 where
/// the machine has it, except for a shared socket, which other processes recognize by its address.
///
/// # Errors
/// When it cannot be bound, for example because its port is in use.
pub fn listen(options: &ServerOptions) -> io::Result<std::net::TcpListener> {
    use socket2::{Domain, Protocol, Socket, Type};
    let open = |address: SocketAddr| {
        let socket = Socket::new(
            Domain::for_address(address),
            Type::STREAM,
            Some(Protocol::TCP),
        )?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        io::Result::Ok((socket, address))
    };
    let (socket, address) = if options.bind.ip() == Ipv4Addr::UNSPECIFIED && !options.shared {
        open((Ipv6Addr::UNSPECIFIED, options.bind.port()).into()).or_else(|_| open(options.bind))?
    } else {
        open(options.bind)?
    };
    // A restarted server must not wait for the connections of its predecessor to time out.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(options.backlog).unwrap_or(i32::MAX))?;
    Ok(socket.into())
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let limit = shared.options.connections_max;
    #[cfg(unix)]
    let room = DescriptorLimit::now();
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stopped(), if shared.options.shared => return,
            // Connections in the queue are accepted even if the server is to stop: for their clients they are open already.
            accepted = listener.accept() => accepted,
            () = shared.stopped() => accept_now(&listener),
        };
        let (stream, peer) = match accepted {
            Ok((stream, peer)) => (stream, canonical(peer)),
            Err(error) => {
                if shared.stop.borrow().is_some() {
                    return;
                }
                log_limited!(warn, %error, "accept failed");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let place = ConnectionSlot::take(&shared);
        #[cfg(unix)]
        let place = place.filter(|_| room.has(&stream));
        let Some(place) = place else {
            log_limited!(warn, %peer, limit,
                "rejecting connections: too many are open, or too few file descriptors are left \
                 (ulimit -n)");
            continue;
        };
        shared
            .tasks
            .spawn(serve(stream, peer, place).in_current_span());
    }
}

/// Asks the kernel for a queued connection, of which the runtime may not know yet. Closing the
/// listener would reset it, with the request that its client has sent already.
fn accept_now(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (socket, peer) = socket2::SockRef::from(listener).accept()?;
    socket.set_nonblocking(true)?;
    let peer = peer.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    Ok((TcpStream::from_std(socket.into())?, peer))
}

/// One of the connections that may be open at a time.
struct ConnectionSlot {
    shared: Arc<Shared>,
    _process_wide: Lease,
}

impl ConnectionSlot {
    fn take(shared: &Arc<Shared>) -> Option<Self> {
        let limit = shared.options.connections_max;
        let all = &shared.options.budget.connections;
        let lease = all.try_lease(1, all.limit())?;
        let taken = shared
            .connections
            .fetch_update(SeqCst, SeqCst, |n| (n < limit).then_some(n + 1));
        taken.ok().map(|_| Self {
            shared: Arc::clone(shared),
            _process_wide: lease,
        })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.shared.connections.fetch_sub(1, SeqCst);
    }
}

async fn serve(stream: TcpStream, peer: SocketAddr, place: ConnectionSlot) {
    let shared = &place.shared;
    let local = match stream.local_addr() {
        Ok(local) => canonical(local),
        Err(error) => return debug!(%peer, %error, "connection failed during setup"),
    };
    // A plain client may be silent until its first request; a TLS client starts at once.
    let within = match shared.tls.mode() {
        Mode::Enforcing => shared.options.idle.min(Acceptor::HANDSHAKE_WITHIN),
        Mode::Disabled | Mode::Permissive => shared.options.idle,
    };
    let proxies = &shared.options.proxies;
    let greeting = greet(stream, peer, Protocol::Remoting, &shared.tls, proxies);
    let stopping = async {
        shared.stopped().await;
        tokio::time::sleep(QUIET.min(shared.options.drain)).await;
    };
    let greeted = tokio::select! {
        greeted = tokio::time::timeout(within, greeting) => greeted.unwrap_or_else(|it| Err(it.into())),
        () = stopping => Err(io::Error::other("the server is shutting down")),
    };
    let greeted = match greeted {
        Ok(greeted) => greeted,
        Err(reason) => return debug!(%peer, %reason, "closing a connection before its first frame"),
    };
    let (mut read, write, buffer) = transport::split(greeted.stream);
    let connection = Connection::new(greeted.remote, local, shared.options.limits(), None);
    let handler = Arc::clone(&shared.handler);
    // If this process dies, the kernel resets the connection. Java clients before 5.1.3 fail their
    // requests on a reset, but wait for the timeout after an orderly close.
    read.set_linger(Some(Duration::ZERO));
    connection
        .run(
            (&mut read, write),
            buffer,
            handler,
            shared.stop_for_connection(),
            shared.options.drain,
        )
        .await;
    // A reset would discard the responses that the kernel has not sent yet.
    read.set_linger(None);
    drop(greeted.plain);
}
