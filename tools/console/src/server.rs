//! The HTTP server: bounded connections, and the checks and headers of every request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::api::{self, Console};
use crate::http::{Failure, Response, Result};
use crate::{Options, assets, origin};

const CONNECTIONS_MAX: usize = 256;
/// The request line holds a cursor with an offset for each queue.
const HEAD_BYTES_MAX: usize = 64 * 1024;
const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Time for a request's head, and again for its body. It also closes idle connections.
const READ_WITHIN: Duration = Duration::from_secs(10);
/// A connection is closed after the first time, or else after the second: its client may never
/// read a response.
const LIFETIME: Duration = Duration::from_secs(60);
const LAST_RESPONSE_WITHIN: Duration = Duration::from_secs(60);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Trusted types make the browser reject `innerHTML` and the like, so text cannot become markup.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// Serves the console until the future is dropped.
///
/// # Errors
/// For bad options.
pub async fn serve(listener: TcpListener, options: Options) -> anyhow::Result<()> {
    let address = listener.local_addr()?;
    ensure!(
        address.ip().is_loopback() || options.kill_member.is_none(),
        "a console that can kill members listens on loopback only, not on {address}"
    );
    let console = Arc::new(Console::new(options, address)?);
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if let Ok(permit) = Arc::clone(&permits).try_acquire_owned() {
            let console = Arc::clone(&console);
            tokio::spawn(async move {
                serve_connection(stream, &console).await;
                drop(permit);
            });
        }
    }
}

async fn serve_connection(stream: TcpStream, console: &Arc<Console>) {
    drop(stream.set_nodelay(true));
    let service = service_fn(|request| async {
        let response = Box::pin(respond(console, request)).await;
        let mut response = response.unwrap_or_else(Failure::into_response);
        let headers = HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value)));
        response.headers_mut().extend(headers);
        Ok::<_, Infallible>(response)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(READ_WITHIN)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    if timeout(LIFETIME, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        drop(timeout(LAST_RESPONSE_WITHIN, connection).await);
    }
}

async fn respond(console: &Arc<Console>, request: Request<Incoming>) -> Result<Response> {
    let (head, body) = request.into_parts();
    let hosts = &console.options.hosts;
    origin::check_host(&head.headers, hosts)?;
    let Some(route) = head.uri.path().strip_prefix("/api/") else {
        let asset = assets::find(head.uri.path()).filter(|_| head.method == Method::GET);
        return asset.ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, "no such page"));
    };
    origin::check_site(&head.headers, head.method != Method::GET, hosts)?;
    let body = timeout(READ_WITHIN, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    let Ok(Ok(body)) = body else {
        let text = format!("the body is incomplete, or larger than {BODY_BYTES_MAX} bytes");
        return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text));
    };
    api::handle(console, route, &head, body.to_bytes()).await
}
