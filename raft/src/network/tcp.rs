//! Sockets between members.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::Instant;
use tonic::transport::Uri;
use tonic::transport::server::TcpIncoming;

/// How long a connection may take to be set up.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a connection waits for DNS if an earlier address is known.
const FRESH_WITHIN: Duration = Duration::from_millis(100);
/// Connections waiting to be accepted.
const BACKLOG: u32 = 128;

/// Pause after a connection that could not be accepted.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How long a taken port is tried again, and how often.
const TAKEN_PORT_PATIENCE: Duration = Duration::from_secs(2);
const TAKEN_PORT_PAUSE: Duration = Duration::from_millis(50);
/// The patience if nothing listens there. The usual Raft ports are among those that outgoing
/// connections get, and Linux keeps the port of a closed one for 60 s.
const CLOSED_CONNECTION_PATIENCE: Duration = Duration::from_secs(75);

/// Opens the port that members reach this one at.
///
/// A port that is taken is tried again for a while: on a machine with other members, an outgoing
/// connection may have it for a moment.
pub(crate) async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    patiently(address, || bind(address)?.listen(BACKLOG)).await
}

/// Binds the port without listening on it yet: connections to it are refused at once.
pub(crate) async fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    patiently(address, || bind(address)).await
}

async fn patiently<T>(address: SocketAddr, take: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let outcome = repeated(TAKEN_PORT_PATIENCE, &take).await;
    let probe = || tokio::time::timeout(TAKEN_PORT_PATIENCE, TcpStream::connect(address));
    if !is_taken(&outcome) || !matches!(probe().await, Ok(Err(_))) {
        return outcome;
    }
    tracing::warn!(%address, "a connection holds the Raft port; waiting until it is released");
    repeated(CLOSED_CONNECTION_PATIENCE, &take).await
}

fn is_taken<T>(outcome: &io::Result<T>) -> bool {
    matches!(outcome, Err(error) if error.kind() == io::ErrorKind::AddrInUse)
}

async fn repeated<T>(patience: Duration, take: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let until = Instant::now() + patience;
    loop {
        let outcome = take();
        if !is_taken(&outcome) || Instant::now() >= until {
            return outcome;
        }
        tokio::time::sleep(TAKEN_PORT_PAUSE).await;
    }
}

/// As for clients, `0.0.0.0` includes IPv6 where the machine has it.
fn bind(mut address: SocketAddr) -> io::Result<TcpSocket> {
    let dual_stack = || {
        let socket = TcpSocket::new_v6()?;
        socket2::SockRef::from(&socket).set_only_v6(false)?;
        io::Result::Ok(socket)
    };
    let socket = if address.is_ipv6() {
        dual_stack()?
    } else if address.ip().is_unspecified()
        && let Ok(socket) = dual_stack()
    {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
        socket
    } else {
        TcpSocket::new_v4()?
    };
    // Without this, a restarted member could not bind its port while connections of the earlier
    // process are still being closed.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// The connections that others make.
pub(crate) fn incoming(
    listener: TcpListener,
) -> impl Stream<Item = io::Result<TcpStream>> + Send + 'static {
    unhurried(TcpIncoming::from(listener).with_nodelay(Some(true)))
}

/// Pauses after each failure. When a process has no file descriptors left, accepting fails at once, and the connection goes on
/// waiting: without a pause this would take a whole worker thread from the Raft core.
fn unhurried<T>(accepted: impl Stream<Item = io::Result<T>>) -> impl Stream<Item = io::Result<T>> {
    accepted.then(async |accepted| {
        if let Err(error) = &accepted {
            tracing::warn!(%error, "cannot accept a connection from a member");
            tokio::time::sleep(ACCEPT_RETRY).await;
        }
        accepted
    })
}

/// For each host name, the lock that a look-up of it holds.
static LOOK_UPS: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());

/// Has `ask` look up a host name, one look-up of a name at a time. Nothing can end a look-up that a DNS server does not answer,
/// also when the connection is given up. Each takes one of the threads that save votes, too, and connections are tried again
/// sooner than a look-up fails.
async fn look_up<T: Send + 'static>(
    name: &str,
    ask: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let turn = LOOK_UPS.lock().entry(name.to_owned()).or_default().clone();
    let turn = turn.lock_owned().await;
    let asked = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        ask()
    });
    asked.await.map_err(io::Error::other)?
}

/// The addresses that each host name last resolved to. There is one name for each member.
static RESOLVED: Mutex<BTreeMap<String, Vec<IpAddr>>> = Mutex::new(BTreeMap::new());

/// Resolves a name, or returns its last addresses if DNS fails or is slow. A look-up that ends
/// after its caller has given up still serves the next attempt.
async fn resolve(
    name: &str,
    ask: impl FnOnce() -> io::Result<Vec<IpAddr>> + Send + 'static,
) -> io::Result<Vec<IpAddr>> {
    let key = name.to_owned();
    let fresh = look_up(name, move || {
        let addresses = ask()?;
        RESOLVED.lock().insert(key, addresses.clone());
        Ok(addresses)
    });
    let Some(last) = RESOLVED.lock().get(name).cloned() else {
        return fresh.await;
    };
    match tokio::time::timeout(FRESH_WITHIN, fresh).await {
        Ok(Ok(addresses)) => Ok(addresses),
        Ok(Err(_)) | Err(_) => Ok(last),
    }
}

/// Connects to the host and port of an address.
///
/// On one machine a connection to a port without a listener can connect to itself: the system may
/// pick that very port as the local one, as it may any in its range for outgoing connections (32768
/// and up). Such a connection would keep the member that is to listen on the port from starting.
pub(crate) async fn connect(address: Uri) -> io::Result<TcpStream> {
    let host = address.host().unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = address.port_u16().unwrap_or_default();
    let connecting = async {
        if let Ok(address) = host.parse::<IpAddr>() {
            return TcpStream::connect((address, port)).await;
        }
        let name = host.to_owned();
        let ask = move || {
            Ok((&*name, 0)
                .to_socket_addrs()?
                .map(|found| found.ip())
                .collect())
        };
        let addresses = resolve(host, ask).await?.into_iter();
        let addresses: Vec<_> = addresses.map(|ip| SocketAddr::new(ip, port)).collect();
        TcpStream::connect(addresses.as_slice()).await
    };
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await??;
    if stream.local_addr()? == stream.peer_addr()? {
        // Without lingering the port is free at once.
        stream.set_zero_linger()?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use super::*;

    /// A process without file descriptors fails to accept the same connection again and again.
    #[tokio::test]
    async fn failures_to_accept_do_not_keep_a_thread_busy() {
        let endless = futures::stream::repeat_with(|| Err::<(), _>(io::Error::other("no file")));
        let mut accepted = pin!(unhurried(endless));
        let begun = Instant::now();
        for _ in 0..3 {
            assert!(accepted.next().await.is_some_and(|one| one.is_err()));
        }
        assert!(begun.elapsed() >= 3 * ACCEPT_RETRY);
    }

    #[tokio::test]
    async fn the_last_address_bridges_slow_and_failing_dns() {
        let [old, new] = [1, 2].map(|host| vec![IpAddr::from([10, 0, 0, host])]);
        let failing = || Err(io::Error::other("no such name"));
        assert!(resolve("peer", failing).await.is_err());
        let first = old.clone();
        assert_eq!(resolve("peer", || Ok(first)).await.unwrap(), old);
        assert_eq!(resolve("peer", failing).await.unwrap(), old);

        let (respond, response) = mpsc::channel();
        let slow = move || response.recv().map_err(io::Error::other);
        assert_eq!(resolve("peer", slow).await.unwrap(), old);
        respond.send(new.clone()).unwrap();
        look_up("peer", || Ok(())).await.unwrap();
        assert_eq!(resolve("peer", failing).await.unwrap(), new);
    }

    /// However often a connection is tried meanwhile, a name for which no DNS server answers takes one thread.
    #[tokio::test]
    async fn a_silent_dns_server_takes_one_thread() {
        let (answer, silence) = mpsc::channel::<()>();
        let silence = Arc::new(Mutex::new(silence));
        let begun = Arc::new(AtomicUsize::new(0));
        for _ in 0..5 {
            let (silence, begun) = (silence.clone(), begun.clone());
            let ask = move || {
                begun.fetch_add(1, Ordering::Relaxed);
                Ok(silence.lock().recv().is_ok())
            };
            let given_up = tokio::time::timeout(Duration::from_millis(20), look_up("silent", ask));
            assert!(given_up.await.is_err());
        }
        look_up("other", || Ok(())).await.unwrap();
        drop(answer);
        look_up("silent", || Ok(())).await.unwrap();
        assert_eq!(begun.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_connection_on_the_port_is_awaited_and_a_listener_is_not() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (served, socket) = (listener.local_addr().unwrap(), TcpSocket::new_v4().unwrap());
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        // Without this, the test would take the 60 s of a closed connection.
        socket2::SockRef::from(&socket)
            .set_linger(Some(Duration::ZERO))
            .unwrap();
        let connection = socket.connect(served).await.unwrap();
        let (listening, ()) = tokio::join!(listen(connection.local_addr().unwrap()), async move {
            assert!(is_taken(&listen(served).await));
            tokio::time::sleep(TAKEN_PORT_PAUSE * 10).await;
            drop(connection);
        });
        listening.unwrap();
    }
}
