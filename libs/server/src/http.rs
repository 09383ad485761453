//! The HTTP server of `/metrics` and the health checks, which are all read-only.
//!
//! Each connection gets one response and is closed after a few seconds at the latest. Only a few
//! are open at once, and a new one displaces the oldest, so silent clients cannot fail a health
//! check.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::{Check, CheckError, Page, Scope};

/// Connections served at once.
const CONNECTIONS_MAX: usize = 32;
/// Bytes of a request's line and headers.
const HEADER_BYTES_MAX: usize = 16 * 1024;
/// Time for a client to send its request.
const HEADER_WITHIN: Duration = Duration::from_secs(5);
/// Time for a connection from beginning to end.
const SERVED_WITHIN: Duration = Duration::from_secs(15);
/// Pause after a failed `accept`, for example because the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const TEXT: &str = "text/plain; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The server whose state an [`Exporter`] publishes.
pub trait Source: Send + Sync + 'static {
    /// Writes all figures. It runs on a blocking thread, so it may wait for the disk. Calls overlap only if the connection that
    /// caused the earlier one is closed before that call returns.
    fn write(&self, page: &mut Page);

    /// Runs a health check. Must not block.
    ///
    /// # Errors
    /// When it does not pass.
    fn check(&self, check: Check, scope: Scope<'_>) -> Result<(), CheckError>;
}

/// Publishes the figures of a [`Source`] over HTTP until it is dropped.
#[derive(Debug)]
pub struct Exporter {
    address: SocketAddr,
    serving: JoinHandle<()>,
}

impl Exporter {
    /// Listens on `address`, on the current tokio runtime.
    ///
    /// # Errors
    /// When the address cannot be bound, for example because its port is in use.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(address: SocketAddr, source: Arc<dyn Source>) -> io::Result<Exporter> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;
        let pages = Arc::new(Pages {
            source,
            turn: Arc::default(),
        });
        Ok(Exporter {
            address,
            serving: tokio::spawn(serve(listener, pages)),
        })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

struct Pages {
    source: Arc<dyn Source>,
    /// Held while figures are collected: a second scrape waits, rather than costing a second thread.
    turn: Arc<Mutex<()>>,
}

async fn serve(listener: TcpListener, pages: Arc<Pages>) {
    let mut open = VecDeque::<AbortHandle>::new();
    // When this task is aborted, the set is dropped, which closes all connections.
    let mut connections = JoinSet::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _client)) => stream,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection on the metrics port");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        open.retain(|connection| !connection.is_finished());
        if open.len() == CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(connections.spawn(answer_one(stream, Arc::clone(&pages))));
    }
}

async fn answer_one(stream: TcpStream, pages: Arc<Pages>) {
    let service = service_fn(move |request| {
        let pages = Arc::clone(&pages);
        async move { Ok::<_, Infallible>(pages.answer(&request).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_WITHIN)
        .max_buf_size(HEADER_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    // The client broke off, sent invalid HTTP or took too long: this is only worth a debug line.
    if let Ok(Err(error)) = timeout(SERVED_WITHIN, connection).await {
        tracing::debug!(%error, "cannot send the metrics response");
    }
}

impl Pages {
    async fn answer(self: Arc<Self>, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut answer = text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD\n");
            let allowed = HeaderValue::from_static("GET, HEAD");
            answer.headers_mut().insert(ALLOW, allowed);
            return answer;
        }
        let scope = Scope::of(request.uri().query().unwrap_or_default());
        match request.uri().path() {
            "/metrics" => self.metrics().await,
            "/healthz" => text(StatusCode::OK, "ok\n"),
            "/readyz" => verdict(self.source.check(Check::Ready, scope)),
            "/availz" => verdict(self.source.check(Check::Available, scope)),
            "/leaderz" => verdict(self.source.check(Check::Leads, scope)),
            _ => text(
                StatusCode::NOT_FOUND,
                "not found; use /metrics, /healthz, /availz, /leaderz or /readyz\n",
            ),
        }
    }

    async fn metrics(self: Arc<Self>) -> Response<Full<Bytes>> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let source = Arc::clone(&self.source);
        let page = spawn_blocking(move || {
            // This thread goes on if the scrape is given up, so it keeps the lock.
            let _turn = turn;
            let mut page = Page::default();
            source.write(&mut page);
            page.into_text()
        });
        match page.await {
            Ok(page) => {
                let mut answer = text(StatusCode::OK, page);
                let kind = HeaderValue::from_static(PROMETHEUS_TEXT);
                answer.headers_mut().insert(CONTENT_TYPE, kind);
                answer
            }
            Err(error) => {
                tracing::error!(%error, "cannot collect metrics");
                text(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "cannot collect metrics; see the log\n",
                )
            }
        }
    }
}

fn verdict(outcome: Result<(), CheckError>) -> Response<Full<Bytes>> {
    let (status, reason) = match outcome {
        Ok(()) => return text(StatusCode::OK, "ok\n"),
        Err(CheckError::Failed(reason)) => (StatusCode::SERVICE_UNAVAILABLE, reason),
        Err(CheckError::NotFound(reason)) => (StatusCode::NOT_FOUND, reason),
    };
    text(status, format!("{}\n", reason.replace(['\r', '\n'], " ")))
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    let kind = HeaderValue::from_static(TEXT);
    answer.headers_mut().insert(CONTENT_TYPE, kind);
    answer
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    struct Fixed(Result<(), &'static str>);

    impl Source for Fixed {
        fn write(&self, page: &mut Page) {
            page.gauge("raftmq_up", "Whether it is up.", &[], true);
        }

        fn check(&self, check: Check, scope: Scope<'_>) -> Result<(), CheckError> {
            match scope {
                Scope::All => self.0.map_err(|why| CheckError::Failed(why.to_owned())),
                _ => Err(CheckError::NotFound(format!("{check:?} {scope:?}"))),
            }
        }
    }

    async fn ask(exporter: &Exporter, request: &str) -> String {
        let mut stream = TcpStream::connect(exporter.address()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        // The server may reset the connection after its answer, if it has not read the whole request.
        drop(stream.read_to_string(&mut answer).await);
        answer
    }

    #[tokio::test]
    async fn each_page_is_answered_and_nothing_else() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let ready = Exporter::start(address, Arc::new(Fixed(Ok(())))).unwrap();
        let not_ready = Exporter::start(address, Arc::new(Fixed(Err("no\nleader")))).unwrap();
        let long = format!(
            "GET /healthz HTTP/1.1\r\nA: {}\r\n\r\n",
            "a".repeat(HEADER_BYTES_MAX)
        );
        for (exporter, request, status, end) in [
            (
                &ready,
                "GET /metrics HTTP/1.1\r\n\r\n",
                "200",
                "\nraftmq_up 1\n",
            ),
            (&ready, "HEAD /metrics HTTP/1.1\r\n\r\n", "200", "\r\n\r\n"),
            (
                &ready,
                "GET /healthz?x HTTP/1.0\r\n\r\n",
                "200",
                "\r\n\r\nok\n",
            ),
            (
                &ready,
                "GET /readyz HTTP/1.1\r\n\r\n",
                "200",
                "\r\n\r\nok\n",
            ),
            (
                &not_ready,
                "GET /readyz HTTP/1.1\r\n\r\n",
                "503",
                "\r\n\r\nno leader\n",
            ),
            (
                &not_ready,
                "GET /healthz HTTP/1.1\r\n\r\n",
                "200",
                "\r\n\r\nok\n",
            ),
            (
                &ready,
                "POST /metrics HTTP/1.1\r\n\r\n",
                "405",
                "GET and HEAD\n",
            ),
            (&ready, "GET / HTTP/1.1\r\n\r\n", "404", "or /readyz\n"),
            (
                &ready,
                "GET /availz?x=1&group=a HTTP/1.1\r\n\r\n",
                "404",
                "Available Group(\"a\")\n",
            ),
            (
                &ready,
                "GET /leaderz?any HTTP/1.1\r\n\r\n",
                "404",
                "Leads Any\n",
            ),
            (&ready, &long, "431", ""),
        ] {
            let answer = ask(exporter, request).await;
            assert_eq!(answer.get(9..12), Some(status), "{request}: {answer}");
            assert!(answer.ends_with(end), "{request}: {answer}");
        }
        assert!(Exporter::start(ready.address(), Arc::new(Fixed(Ok(())))).is_err());
    }

    #[tokio::test]
    async fn silent_clients_do_not_block_health_checks_and_are_closed() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let exporter = Exporter::start(address, Arc::new(Fixed(Ok(())))).unwrap();
        let mut silent = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            silent.push(TcpStream::connect(exporter.address()).await.unwrap());
        }
        let answer = ask(&exporter, "GET /healthz HTTP/1.1\r\n\r\n").await;
        assert!(answer.ends_with("ok\n"), "{answer}");
        for stream in &mut silent {
            let mut rest = Vec::new();
            drop(
                timeout(2 * HEADER_WITHIN, stream.read_to_end(&mut rest))
                    .await
                    .unwrap(),
            );
        }
        let answer = ask(&exporter, "GET /healthz HTTP/1.1\r\n\r\n").await;
        assert!(answer.ends_with("ok\n"), "{answer}");
    }
}
