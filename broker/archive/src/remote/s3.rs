//! [`Objects`] on an S3-compatible server.
//!
//! Retries and time limits are here and not in `object_store`, which has one limit for all sizes
//! and logs each retry.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions as Cursor, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    Certificate, ClientOptions, GetOptions, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig,
};
use raftmq_proto::random::random;
use tokio::time::{Instant, sleep, timeout};

use super::address::{self, Place};
use super::failure::Failure;
use super::{Auth, Environment, Location, keys, time_limit};
use crate::{Error, Listed, Objects};

type Result<T, E = Error> = std::result::Result<T, E>;

/// The longest silence during a download.
const STALL_MAX: Duration = Duration::from_secs(10);
/// The limit of one page of a listing.
const SERVER_WORK_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(400)];
/// No retry begins later than this after the first attempt.
const RETRY_WITHIN: Duration = Duration::from_secs(15);
/// With [`Location::patience`], further pauses grow up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Bounds a download's buffer before its bytes arrive.
const RESERVE_MAX: u64 = 64 << 20;

pub(super) struct S3 {
    client: AmazonS3,
    server: String,
    prefix: String,
    auth: Auth,
    patience: Duration,
    /// A bucket with Object Lock needs a checksum of each upload, which other servers may reject.
    with_checksum: AmazonS3,
    needs_checksum: AtomicBool,
    /// Until the server has responded once, a failure more likely means a wrong address.
    has_responded: AtomicBool,
    is_versioned: AtomicBool,
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Failure> {
    match timeout(limit, request).await {
        Ok(outcome) => Ok(outcome?),
        Err(_) => Err(Failure::timeout(limit)),
    }
}

/// `reqwest` takes the process's provider.
#[allow(
    deprecated,
    reason = "the alternative provider needs a large C library"
)]
fn install_tls_provider() {
    // An error means that the process has one.
    drop(tokio_rustls::rustls::crypto::ring::default_provider().install_default());
}

fn client_options(location: &Location, is_plaintext: bool) -> Result<ClientOptions, String> {
    let path = location.trust_cert_path.trim();
    // Loading the system's certificates fails on a machine that has none.
    let needs_system = location.auth == Auth::WebIdentity || (path.is_empty() && !is_plaintext);
    let options = ClientOptions::new()
        .with_allow_http(is_plaintext)
        .with_timeout_disabled()
        // Below the idle timeouts of the usual servers.
        .with_pool_idle_timeout(Duration::from_secs(15))
        .with_no_system_certificates(!needs_system);
    if path.is_empty() {
        return Ok(options);
    }
    let invalid = |why: &str| format!("archiveTrustCertPath = '{path}': {why}");
    let pem = std::fs::read(path).map_err(|error| invalid(&error.to_string()))?;
    let found = Certificate::from_pem_bundle(&pem).unwrap_or_default();
    if found.is_empty() {
        return Err(invalid("the file has no certificate in PEM format"));
    }
    Ok(found
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate))
}

impl S3 {
    pub(super) fn new(
        location: &Location,
        place: &Place,
        environment: Environment<'_>,
    ) -> Result<S3, String> {
        let server = address::server(location, place)?;
        let is_plaintext = server.url.starts_with("http://");
        install_tls_provider();
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&place.bucket)
            .with_region(server.region)
            .with_endpoint(&server.url)
            .with_virtual_hosted_style_request(server.is_virtual)
            .with_client_options(client_options(location, is_plaintext)?)
            // Without TLS, only the signed hash detects corruption in transit.
            .with_unsigned_payload(!is_plaintext)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            });
        let builder = keys::configure(builder, location, environment)?;
        let failed = |error: object_store::Error| {
            let (Failure::Other(cause) | Failure::Response { code: cause, .. }) = error.into();
            format!(
                "cannot create a client for {}: {cause}; install the system's CA certificates, or \
                 set archiveTrustCertPath",
                server.url
            )
        };
        let client = builder.clone().build().map_err(failed)?;
        let builder = builder.with_credentials(client.credentials().clone());
        Ok(S3 {
            with_checksum: builder
                .with_checksum_algorithm(Checksum::SHA256)
                .build()
                .map_err(failed)?,
            needs_checksum: false.into(),
            has_responded: false.into(),
            is_versioned: false.into(),
            auth: location.auth,
            patience: location.patience,
            client,
            server: server.url,
            prefix: place.prefix.clone(),
        })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}{name}", self.prefix))
    }

    fn name<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.as_ref().strip_prefix(&self.prefix)
    }

    /// Every request is idempotent, as a name never gets different content.
    async fn retrying<T, F>(&self, name: &str, attempt: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (started, mut pauses) = (Instant::now(), RETRY_PAUSES.into_iter());
        loop {
            // The request would fetch them too, but its error does not tell which server failed.
            let (is_transient, error) =
                match within(STALL_MAX, self.client.credentials().get_credential()).await {
                    Err(failure) => (
                        failure.is_transient(),
                        failure.of_credentials(name, self.auth),
                    ),
                    Ok(_) => {
                        let outcome = attempt().await;
                        self.has_responded
                            .fetch_or(!matches!(outcome, Err(Failure::Other(_))), Relaxed);
                        match outcome {
                            Ok(done) => return Ok(done),
                            Err(failure) => {
                                (failure.is_transient(), failure.about(name, &self.server))
                            }
                        }
                    }
                };
            let elapsed = started.elapsed();
            let pause = match pauses.next() {
                _ if !is_transient => return Err(error),
                Some(pause) if elapsed < RETRY_WITHIN => pause,
                _ if elapsed < self.patience && self.has_responded.load(Relaxed) => {
                    eprintln!("warning: {error}; trying again");
                    // Requests that were throttled together must not return together.
                    elapsed.min(BACKOFF_MAX) / 100 * (50 + (random() % 50) as u32)
                }
                _ => return Err(error),
            };
            sleep(pause).await;
        }
    }

    async fn upload(&self, path: &Path, payload: &PutPayload) -> Result<(), Failure> {
        let limit = time_limit(payload.content_length() as u64);
        let mut has_checksum = self.needs_checksum.load(Relaxed);
        loop {
            let client = if has_checksum {
                &self.with_checksum
            } else {
                &self.client
            };
            match within(limit, client.put(path, payload.clone())).await {
                Err(failure) if failure.wants_checksum() && !has_checksum => has_checksum = true,
                outcome => {
                    self.is_versioned
                        .store(outcome?.version.is_some_and(|it| it != "null"), Relaxed);
                    self.needs_checksum.fetch_or(has_checksum, Relaxed);
                    return Ok(());
                }
            }
        }
    }

    /// One page of a listing, and where the next begins.
    ///
    /// That is after the last key, because the continuation tokens of SeaweedFS 4.09 end a listing
    /// after its first page without an error. A restore would then miss the newest messages.
    async fn page(&self, directory: &str, at: Cursor) -> Result<(Vec<Listed>, Option<Cursor>)> {
        let prefix = format!("{}/", self.path(directory));
        let request = || {
            within(
                SERVER_WORK_MAX,
                self.client.list_paginated(Some(&prefix), at.clone()),
            )
        };
        let page = self.retrying(directory, request).await?;
        let objects = page.result.objects;
        let last = objects.last().map(|it| it.location.to_string());
        let next = page.page_token.map(|token| Cursor {
            // A page may be empty, for example if it has only deleted versions.
            page_token: last.is_none().then_some(token),
            offset: last.or_else(|| at.offset.clone()),
            ..Cursor::default()
        });
        if let Some(next) = &next
            && (&next.offset, &next.page_token) == (&at.offset, &at.page_token)
        {
            let why = "the server repeats a page of the listing; it must support start-after";
            return Err(Failure::Other(why.to_owned()).about(directory, &self.server));
        }
        let listed = objects.iter().filter_map(|it| {
            Some(Listed {
                name: self.name(&it.location)?.to_owned(),
                bytes: it.size,
            })
        });
        Ok((listed.collect(), next))
    }

    fn list_from<'a>(&'a self, directory: &'a str, first: Cursor) -> BoxStream<'a, Result<Listed>> {
        let next = move |cursor| async move {
            match cursor {
                Some(cursor) => self.page(directory, cursor).await.map(Some),
                None => Ok(None),
            }
        };
        let pages = stream::try_unfold(Some(first), next);
        let objects = pages.map_ok(|page| stream::iter(page).map(Ok));
        objects.try_flatten().boxed()
    }

    /// Returns one part more than there are `cuts`, which are ascending offsets in the object.
    async fn download(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
        cuts: &[u64],
    ) -> Result<Vec<Bytes>, Failure> {
        let options = GetOptions::default().with_range(range);
        let response = within(STALL_MAX, self.client.get_opts(path, options)).await?;
        let Range { start: mut at, end } = response.range;
        let (started, limit) = (Instant::now(), time_limit(end.saturating_sub(at)));
        let (mut body, mut received) = (response.into_stream(), Bytes::new());
        let mut next = async || within(STALL_MAX, async { body.next().await.transpose() }).await;
        let mut parts = Vec::with_capacity(cuts.len() + 1);
        for cut in cuts.iter().chain([&end]) {
            let cut = end.min(*cut);
            let mut part = Vec::with_capacity(cut.saturating_sub(at).min(RESERVE_MAX) as usize);
            while at < cut {
                if received.is_empty() {
                    // A short body would be taken for a truncated object.
                    let early = || Failure::Other("the response ended early".to_owned());
                    received = next().await?.ok_or_else(early)?;
                }
                if started.elapsed() > limit {
                    return Err(Failure::timeout(limit));
                }
                let count = (cut - at).min(received.len() as u64);
                part.extend_from_slice(&received.split_to(count as usize));
                at += count;
            }
            parts.push(part.into());
        }
        match received.is_empty() && next().await?.is_none() {
            true => Ok(parts),
            false => Err(Failure::Other("the response is too long".to_owned())),
        }
    }
}

impl Objects for S3 {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (path, payload) = (self.path(name), PutPayload::from_iter(parts));
            self.retrying(name, || self.upload(&path, &payload)).await
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            // HTTP cannot express an empty range.
            if range.as_ref().is_some_and(Range::is_empty) {
                return Ok(Bytes::new());
            }
            let path = self.path(name);
            let download = || self.download(&path, range.clone(), &[]);
            let mut parts = self.retrying(name, download).await?;
            Ok(parts.pop().unwrap_or_default())
        })
    }

    fn get_parts<'a>(
        &'a self,
        name: &'a str,
        ends: &'a [u64],
    ) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let (range, cuts) = match ends {
                [start, cuts @ .., end] if start < end => (*start..*end, cuts),
                _ => return Ok(vec![Bytes::new(); ends.len().saturating_sub(1)]),
            };
            let path = self.path(name);
            let download = || self.download(&path, Some(range.clone()), cuts);
            self.retrying(name, download).await
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let path = self.path(name);
            let delete = || within(time_limit(0), self.client.delete(&path));
            match self.retrying(name, delete).await {
                Err(Error::Missing(_)) => Ok(()),
                outcome => outcome,
            }
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>> {
        self.list_from(directory, Cursor::default())
    }

    /// The server lists in the order of the names, so only the pages of the range are requested.
    fn list_range<'a>(
        &'a self,
        directory: &'a str,
        names: Range<String>,
    ) -> BoxStream<'a, Result<Listed>> {
        // The listing begins after this name, which sorts before the range.
        let mut before = names.start.clone();
        before.pop();
        let first = Cursor {
            offset: Some(self.path(&before).to_string()),
            ..Cursor::default()
        };
        let Range { start, end } = names;
        let listed = self.list_from(directory, first);
        let listed = listed.try_filter(move |it| std::future::ready(it.name >= start));
        let is_within = move |it: &Listed| std::future::ready(Ok(it.name < end));
        listed.try_take_while(is_within).boxed()
    }

    fn is_versioned(&self) -> bool {
        self.is_versioned.load(Relaxed)
    }

    fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let top = self.path("");
            let list = || within(SERVER_WORK_MAX, self.client.list_with_delimiter(Some(&top)));
            let found = self.retrying("/", list).await?.common_prefixes;
            let names = found.iter().filter_map(|path| self.name(path));
            Ok(names.map(str::to_owned).collect())
        })
    }
}
