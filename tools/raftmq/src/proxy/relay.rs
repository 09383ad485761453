//! Copies the bytes of gRPC connections to and from brokers.
//!
//! Invariant: no connection passes a proxy twice. A proxy begins each of its own connections with a
//! PROXY header, and closes those that arrive with one.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use raftmq_remoting::log_limited;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

/// Each connection has 16 KiB of buffers.
const CONNECTIONS_MAX: usize = 16_384;
const CONNECT_WITHIN: Duration = Duration::from_secs(1);
const FIRST_BYTES_WITHIN: Duration = Duration::from_secs(10);
/// A server that is no broker has responded to a PROXY header, or closed the connection, by then.
const SILENT_FOR: Duration = Duration::from_millis(300);

/// Passes connections to the brokers in turn.
pub(super) async fn serve(listener: TcpListener, brokers: watch::Receiver<Vec<SocketAddr>>) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    for turn in 0_usize.. {
        let (client, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                log_limited!(warn, %error, "cannot accept a connection");
                sleep(CONNECT_WITHIN).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
            log_limited!(warn, %peer, "rejecting a connection beyond {CONNECTIONS_MAX}");
            continue;
        };
        let mut candidates = brokers.borrow().clone();
        let first = turn.checked_rem(candidates.len()).unwrap_or(0);
        candidates.rotate_left(first);
        tokio::spawn(async move {
            if let Err(error) = pass(client, peer, &candidates).await {
                tracing::debug!(%peer, %error, "a connection has ended");
            }
            drop(permit);
        });
    }
}

async fn pass(mut client: TcpStream, peer: SocketAddr, brokers: &[SocketAddr]) -> io::Result<()> {
    let mut first = [0; 6];
    timeout(FIRST_BYTES_WITHIN, client.read_exact(&mut first)).await??;
    if first == *b"PROXY " {
        return Err(io::Error::other("it comes from a proxy"));
    }
    client.set_nodelay(true)?;
    let greeting = [header(peer).as_bytes(), &first].concat();
    for address in brokers {
        if let Ok(mut broker) = connect(*address, &greeting).await {
            return copy_bidirectional(&mut client, &mut broker).await.map(drop);
        }
    }
    log_limited!(warn, %peer, "closing a connection: no broker is available");
    Ok(())
}

/// Names the client. Brokers do not use the destination.
fn header(peer: SocketAddr) -> String {
    match peer.ip().to_canonical() {
        IpAddr::V4(ip) => format!("PROXY TCP4 {ip} 0.0.0.0 {} 0\r\n", peer.port()),
        IpAddr::V6(ip) => format!("PROXY TCP6 {ip} :: {} 0\r\n", peer.port()),
    }
}

async fn connect(address: SocketAddr, greeting: &[u8]) -> io::Result<TcpStream> {
    let mut stream = timeout(CONNECT_WITHIN, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    stream.write_all(greeting).await?;
    Ok(stream)
}

/// Whether a port waits for more after a PROXY header. This needs no certificate or credentials.
pub(super) async fn is_broker(address: SocketAddr) -> bool {
    match connect(address, b"PROXY UNKNOWN\r\n").await {
        Ok(mut stream) => timeout(SILENT_FOR, stream.read_u8()).await.is_err(),
        Err(_) => false,
    }
}
