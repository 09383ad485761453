//! A pool of connections to servers, one per address.

mod any;

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use raftmq_proto::code::response;
use raftmq_proto::frame::{FRAME_MAX, RemotingCommand};
use raftmq_proto::signature::Credentials;
use raftmq_tls::{Connector, Stream};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::connection::{Connection, Limits};
use crate::error::ClientError;
use crate::greeting::Remote;
use crate::responder::Responder;
use crate::server::Stop;
use crate::{Handler, transport};

/// How a [`Client`] connects and what it allows on one connection.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Longest time for name resolution, connecting and the TLS handshake together. The addresses
    /// of a host share it.
    pub connect_timeout: Duration,
    /// A connection without a byte in either direction for this long is closed.
    pub idle: Duration,
    /// Requests to one address that may wait for their answer.
    pub in_flight_max: usize,
    /// Bytes to one address that may wait to be sent.
    pub write_queue_bytes_max: usize,
    /// A write without progress for this long ends the connection, and so do sent bytes that the peer's system does not confirm for
    /// this long (on Linux).
    pub write_stall: Duration,
    /// Longest frame in bytes, its length word included.
    pub frame_max: usize,
    /// Addresses connected at a time.
    pub connections_max: usize,
    /// Signs every request, replacing any signature that it has.
    pub credentials: Option<Credentials>,
    /// Makes all connections use TLS.
    pub tls: Option<Connector>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(3),
            idle: Duration::from_secs(120),
            in_flight_max: 65_536,
            write_queue_bytes_max: 64 * 1024 * 1024,
            write_stall: Duration::from_secs(30),
            frame_max: FRAME_MAX,
            connections_max: 4096,
            credentials: None,
            tls: None,
        }
    }
}

/// Sends requests to servers by address. Clones share the pool; when the last one is dropped, its connections close.
#[derive(Clone)]
pub struct Client {
    pool: Arc<Pool>,
}

struct Pool {
    options: ClientOptions,
    handler: Arc<dyn Handler>,
    peers: Mutex<HashMap<String, Peer>>,
    /// The addresses whose last request of [`Client::invoke_any`] failed.
    failed: Mutex<HashSet<String>>,
    stop: CancellationToken,
}

enum Peer {
    /// A connection is being made; all requests for the address wait for the same attempt.
    Connecting(watch::Receiver<Attempt>),
    Open(Connection),
}

/// Outcome of a connect, `None` while it is under way.
type Attempt = Option<Result<Connection, Arc<io::Error>>>;

impl Client {
    /// A pool without connections. Requests that servers send are answered `REQUEST_CODE_NOT_SUPPORTED`.
    pub fn new(options: ClientOptions) -> Self {
        Self::build(options, Arc::new(Unsupported))
    }

    /// A new pool with the options of this one and a handler for requests that servers send. It does not take over
    /// the connections of this one.
    #[must_use]
    pub fn with_handler(self, handler: Arc<dyn Handler>) -> Self {
        Self::build(self.pool.options.clone(), handler)
    }

    fn build(options: ClientOptions, handler: Arc<dyn Handler>) -> Self {
        let peers = Mutex::new(HashMap::new());
        let stop = CancellationToken::new();
        Self {
            pool: Arc::new(Pool {
                options,
                handler,
                peers,
                failed: Mutex::default(),
                stop,
            }),
        }
    }

    /// Sends a request to `address` (`host:port`) and waits for its answer, connecting first if necessary. The whole
    /// of it takes `within` at most.
    ///
    /// # Errors
    /// See [`ClientError`]: each says whether the server may have executed the request.
    pub async fn invoke(
        &self,
        address: &str,
        command: RemotingCommand,
        within: Duration,
    ) -> Result<RemotingCommand, ClientError> {
        let deadline = Instant::now() + within;
        let connection = self.connection_until(address, deadline).await?;
        let left = deadline.saturating_duration_since(Instant::now());
        connection
            .request(command, left)
            .await
            .map_err(|error| match error {
                ClientError::Timeout { peer, .. } => ClientError::Timeout {
                    peer,
                    after: within,
                },
                other => other,
            })
    }

    /// Sends a request that expects no answer, connecting first if necessary. On success it is queued, not yet sent.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn invoke_oneway(
        &self,
        address: &str,
        command: RemotingCommand,
        within: Duration,
    ) -> Result<(), ClientError> {
        self.connection_until(address, Instant::now() + within)
            .await?
            .send_oneway(command)
    }

    /// The open connection to `address`, made if necessary.
    ///
    /// # Errors
    /// When it cannot be made within the connect timeout.
    pub async fn connection(&self, address: &str) -> Result<Connection, ClientError> {
        self.connection_until(address, Instant::now() + self.pool.options.connect_timeout)
            .await
    }

    /// Closes the connection to an address, or gives up the attempt to make one. The next request connects again.
    pub fn close(&self, address: &str) {
        if let Some(Peer::Open(connection)) = self.pool.peers.lock().remove(address) {
            connection.close();
        }
    }

    /// Closes all connections. Later requests connect again.
    pub fn close_all(&self) {
        let peers = std::mem::take(&mut *self.pool.peers.lock());
        for peer in peers.into_values() {
            if let Peer::Open(connection) = peer {
                connection.close();
            }
        }
    }

    async fn connection_until(
        &self,
        address: &str,
        deadline: Instant,
    ) -> Result<Connection, ClientError> {
        let mut attempt = match self.pool.find(address)? {
            Peer::Open(connection) => return Ok(connection),
            Peer::Connecting(attempt) => attempt,
        };
        let failed = |reason: String| ClientError::Connect {
            address: address.to_owned(),
            reason,
        };
        let outcome = match timeout_at(deadline, attempt.wait_for(Option::is_some)).await {
            Ok(Ok(outcome)) => outcome.clone(),
            Ok(Err(_gone)) => None,
            Err(_elapsed) => return Err(failed("timed out".to_owned())),
        };
        match outcome {
            Some(Ok(connection)) => Ok(connection),
            Some(Err(error)) => Err(failed(error.to_string())),
            None => Err(failed("closed while connecting".to_owned())),
        }
    }
}

impl Pool {
    /// The connection to an address, or the attempt to make one, which is begun if there is none.
    fn find(self: &Arc<Self>, address: &str) -> Result<Peer, ClientError> {
        let mut peers = self.peers.lock();
        match peers.get(address) {
            Some(Peer::Open(connection)) if connection.is_open() => {
                return Ok(Peer::Open(connection.clone()));
            }
            // An attempt ends without an outcome when the runtime of its first caller is dropped.
            Some(Peer::Connecting(attempt)) if attempt.has_changed().is_ok() => {
                return Ok(Peer::Connecting(attempt.clone()));
            }
            Some(_) | None => {}
        }
        let limit = self.options.connections_max;
        if peers.len() >= limit && !peers.contains_key(address) {
            return Err(ClientError::TooManyInFlight {
                peer: address.to_owned(),
                what: "connections",
                value: peers.len(),
                limit,
            });
        }
        let (sender, attempt) = watch::channel(None);
        peers.insert(address.to_owned(), Peer::Connecting(attempt.clone()));
        drop(peers);
        // A task of its own makes the connection: this caller may give up while other callers wait for the same
        // attempt.
        tokio::spawn(connect(Arc::downgrade(self), address.to_owned(), sender));
        Ok(Peer::Connecting(attempt))
    }

    /// Removes the closed connection `id` from the pool, unless its address has a newer connection by now.
    fn forget(&self, address: &str, id: u64) {
        let mut peers = self.peers.lock();
        if matches!(peers.get(address), Some(Peer::Open(connection)) if connection.id() == id) {
            peers.remove(address);
        }
    }

    fn limits(&self) -> Limits {
        let options = &self.options;
        Limits {
            idle: options.idle,
            in_flight_max: options.in_flight_max.max(1),
            in_flight_bytes_max: options.write_queue_bytes_max.max(1),
            held_max: options.in_flight_max,
            pending_max: options.in_flight_max,
            frame_max: options.frame_max,
            write_queue_bytes_max: options.write_queue_bytes_max,
            write_stall: options.write_stall,
            read_stall: options.idle,
            budget: crate::Budget::unlimited(),
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.stop.cancel();
        for peer in self.peers.get_mut().values() {
            if let Peer::Open(connection) = peer {
                connection.close();
            }
        }
    }
}

/// Whether the pool still waits for this attempt: the address may have been closed, and a newer attempt begun, while it was under way.
fn is_current(
    peers: &HashMap<String, Peer>,
    address: &str,
    attempt: &watch::Sender<Attempt>,
) -> bool {
    let waiting = peers.get(address);
    matches!(waiting, Some(Peer::Connecting(own)) if own.same_channel(&attempt.subscribe()))
}

/// Connects, tells all callers that wait, and runs the connection.
async fn connect(pool: Weak<Pool>, address: String, attempt: watch::Sender<Attempt>) {
    let Some((options, stop)) = pool.upgrade().map(|p| (p.options.clone(), p.stop.clone())) else {
        return;
    };
    let within = options.connect_timeout;
    let opening = async {
        let socket = open(&address, within, options.write_stall).await?;
        let (peer, local) = (socket.peer_addr()?, socket.local_addr()?);
        let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
        let stream = match &options.tls {
            Some(tls) => tls.connect(socket, host, peer).await?,
            None => Stream::plain(socket, Vec::new()),
        };
        io::Result::Ok((stream, Remote::direct(peer), local))
    };
    let opened = tokio::select! {
        opened = timeout(within, opening) => opened,
        () = stop.cancelled() => return,
    };
    let opened = opened.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
    // There is no `await` until `owner` is dropped: a task that waits must not keep the pool alive.
    let Some(owner) = pool.upgrade() else {
        return;
    };
    let (stream, connection) = match opened {
        Ok((stream, remote, local)) => {
            let connection = Connection::new(remote, local, owner.limits(), options.credentials);
            (stream, connection)
        }
        Err(error) => {
            debug!(%address, %error, "connect failed");
            let mut peers = owner.peers.lock();
            if is_current(&peers, &address, &attempt) {
                peers.remove(&address);
            }
            drop(peers);
            attempt.send_replace(Some(Err(Arc::new(error))));
            return;
        }
    };
    let handler = Arc::clone(&owner.handler);
    {
        let mut peers = owner.peers.lock();
        if !is_current(&peers, &address, &attempt) {
            // Dropping `attempt` tells the callers that wait.
            return;
        }
        peers.insert(address.clone(), Peer::Open(connection.clone()));
    }
    drop(owner);
    attempt.send_replace(Some(Ok(connection.clone())));
    drop(attempt);
    let (mut read, write, buffer) = transport::split(stream);
    connection
        .run(
            (&mut read, write),
            buffer,
            handler,
            Stop::never(),
            Duration::ZERO,
        )
        .await;
    if let Some(pool) = pool.upgrade() {
        pool.forget(&address, connection.id());
    }
}

/// Connects to a host and port.
async fn open(address: &str, within: Duration, write_stall: Duration) -> io::Result<TcpStream> {
    let began = Instant::now();
    let addresses: Vec<_> = tokio::net::lookup_host(address).await?.collect();
    let left = within.saturating_sub(began.elapsed());
    let stream = first_open(&addresses, left, open_one).await?;
    stream.set_nodelay(true)?;
    give_up_after(&stream, write_stall);
    Ok(stream)
}

/// Tries one address after the other. Each gets an equal share of the time that is left: one that never answers leaves time for the next.
async fn first_open<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    within: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let began = Instant::now();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for (address, untried) in addresses.iter().zip((1..=addresses.len()).rev()) {
        let left = within.saturating_sub(began.elapsed());
        let share = left / u32::try_from(untried).unwrap_or(u32::MAX);
        match timeout(share, connect(*address)).await {
            Ok(Ok(opened)) => return Ok(opened),
            Ok(Err(error)) => failure = error,
            Err(_elapsed) => failure = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(failure)
}

async fn open_one(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // A TCP self-connect: while nobody listens on a local port in the range for outgoing connections, a connection to
    // it may get the same port for its own side. It would keep the server of that port from starting.
    if stream.local_addr()? == stream.peer_addr()? {
        stream.set_zero_linger()?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}

/// Has the system end the connection when the peer has not confirmed sent bytes, or has taken none, for this long. Without that, a
/// connection cut by the network stays in use: writes succeed, and the system repeats them with pauses of up to two minutes.
#[cfg(target_os = "linux")]
fn give_up_after(stream: &TcpStream, write_stall: Duration) {
    let max = i32::MAX.unsigned_abs();
    // Zero would stand for the system's own limit.
    let ms = u32::try_from(write_stall.as_millis()).map_or(max, |ms| ms.clamp(1, max));
    if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(stream, ms) {
        debug!(%error, "cannot set TCP_USER_TIMEOUT");
    }
}

#[cfg(not(target_os = "linux"))]
fn give_up_after(_: &TcpStream, _: Duration) {}

/// Answers requests of servers when there is no other handler.
struct Unsupported;

impl Handler for Unsupported {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let text = format!(" request type {} not supported", request.code);
        responder.reply(RemotingCommand::failure(
            response::REQUEST_CODE_NOT_SUPPORTED,
            text,
        ));
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("addresses", &self.pool.peers.lock().len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_that_never_answers_leaves_time_for_the_next() {
        let [dead, refuses, alive] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let connect = |address| async move {
            match address {
                _ if address == dead => std::future::pending().await,
                _ if address == refuses => Err(io::ErrorKind::ConnectionRefused.into()),
                _ => Ok(address),
            }
        };
        let within = Duration::from_millis(300);
        let opened = first_open(&[dead, refuses, alive], within, connect).await;
        assert_eq!(opened.unwrap(), alive);
        let failed = first_open(&[refuses, dead], within, connect).await;
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(first_open(&[], within, connect).await.is_err());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_system_gives_up_a_connection_that_confirms_nothing() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (write_stall, ms) in [
            (Duration::from_secs(30), 30_000),
            (Duration::ZERO, 1),
            (Duration::MAX, i32::MAX.unsigned_abs()),
        ] {
            let within = Duration::from_secs(10);
            let stream = open(&address, within, write_stall).await.unwrap();
            let set = rustix::net::sockopt::tcp_user_timeout(&stream).unwrap();
            assert_eq!(set, ms);
        }
    }
}
