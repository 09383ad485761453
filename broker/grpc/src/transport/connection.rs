//! One HTTP/2 connection, from its greeting to GOAWAY.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::FutureExt as _;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use raftmq_remoting::{Protocol, Session, greet, log_limited};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::authority::LenientAuthority;
use crate::cluster::plain_session;
use crate::front::Shared;
use crate::limits::{MIB, Quota};
use crate::rpc;

/// How long calls in flight may take after GOAWAY.
pub(crate) const DRAIN_WITHIN: Duration = Duration::from_secs(3);
const GREETING_WITHIN: Duration = Duration::from_secs(10);
/// A connection without a call or a Telemetry stream for this long is closed.
const IDLE: Duration = Duration::from_secs(120);
/// Most SDKs never ping, so the server finds dead peers.
const PING_PERIOD: Duration = Duration::from_secs(30);
/// Replaces the write timeout while memory for responses is scarce.
const CONGESTED_WRITE_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const STREAMS_MAX: u32 = 4096;
const TELEMETRY_STREAMS_MAX: usize = 256;
const UNSENT_BYTES_MAX: usize = 32 * MIB;
const WINDOW_BYTES: u32 = 1024 * 1024;
const HEADER_BYTES_MAX: u32 = 16 * 1024;

pub(crate) struct Connection {
    /// Open as long as the connection.
    pub(crate) session: Session,
    /// Cancelled when long polls and Telemetry streams have to end.
    pub(crate) draining: CancellationToken,
    pub(crate) telemetry_streams: Arc<Quota>,
    pub(crate) unsent_bytes: Arc<Quota>,
    unsent: Mutex<Unsent>,
    called: AtomicBool,
}

/// When each unsent response was ready, oldest first.
#[derive(Default)]
struct Unsent {
    since: BTreeMap<u64, Instant>,
    tickets: u64,
}

impl Connection {
    pub(super) fn begin_write(&self) -> u64 {
        let mut unsent = self.unsent.lock();
        unsent.tickets += 1;
        let ticket = unsent.tickets;
        unsent.since.insert(ticket, Instant::now());
        ticket
    }

    pub(super) fn end_write(&self, ticket: u64) {
        self.unsent.lock().since.remove(&ticket);
    }

    /// Returns once a response has been unsent for too long. Drains the connection if it is idle.
    async fn watch(&self, front: &Shared) {
        let mut active = Instant::now();
        loop {
            sleep(CHECK_PERIOD).await;
            let mut limit = front.options.write_timeout;
            if front.limits.responses.is_half_used() {
                limit = limit.min(CONGESTED_WRITE_TIMEOUT);
            }
            let oldest = self.unsent.lock().since.values().next().copied();
            if oldest.is_some_and(|since| since.elapsed() > limit) {
                return;
            }
            if self.called.swap(false, Relaxed) || self.telemetry_streams.used() > 0 {
                active = Instant::now();
            } else if active.elapsed() > IDLE {
                self.draining.cancel();
            }
        }
    }
}

pub(super) async fn serve(
    front: Arc<Shared>,
    stream: TcpStream,
    peer: SocketAddr,
    draining: CancellationToken,
) {
    let greeting = greet(
        stream,
        peer,
        Protocol::Grpc,
        &front.tls,
        &front.options.proxies,
    );
    let greeting = timeout(GREETING_WITHIN, greeting);
    let greeted = match draining.run_until_cancelled(greeting).await {
        Some(Ok(Ok(greeted))) => greeted,
        Some(Ok(Err(error))) => {
            return tracing::debug!(%peer, %error, "gRPC connection setup failed");
        }
        Some(Err(_)) | None => return,
    };
    let (stream, peer) = (greeted.stream, greeted.remote.peer);
    let connection = Arc::new(Connection {
        session: plain_session(peer, greeted.remote.source),
        draining,
        telemetry_streams: Quota::new(TELEMETRY_STREAMS_MAX),
        unsent_bytes: Quota::new(UNSENT_BYTES_MAX),
        unsent: Mutex::default(),
        called: AtomicBool::new(false),
    });
    let service = service_fn(|request| {
        connection.called.store(true, Relaxed);
        rpc::serve(Arc::clone(&front), Arc::clone(&connection), request).map(Ok::<_, Infallible>)
    });
    let mut http = pin!(
        http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .keep_alive_interval(PING_PERIOD)
            .max_concurrent_streams(STREAMS_MAX)
            // A client whose deadlines pass during an election resets all its calls at once.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES)
            .serve_connection(TokioIo::new(LenientAuthority::new(stream)), service)
    );
    tokio::select! {
        ended = &mut http => tracing::debug!(%peer, ?ended, "gRPC connection ended"),
        () = connection.watch(&front) => {
            log_limited!(warn, %peer, "closing a gRPC connection that does not read its responses");
        }
        () = connection.draining.cancelled() => {
            http.as_mut().graceful_shutdown();
            drop(timeout(DRAIN_WITHIN, http).await);
        }
    }
    drop(greeted.plain);
    connection.session.close();
    connection.draining.cancel();
}
