//! The few operations that the archive needs of object storage, and their counters.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use futures::future::{self, BoxFuture, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use raftmq_proto::archive::PackId;

use crate::{Error, Result};

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its whole name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// Object storage. Names are relative to `archiveUrl`. Every request ends within a bounded time.
pub trait Objects: Send + Sync + 'static {
    /// Stores an object atomically and durably. `parts` are concatenated.
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<()>>;
    /// Reads an object or a range of it. Only a definite response gives [`Error::Missing`].
    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Bytes>>;
    /// Reads the bytes between each two of some ascending offsets. Each part has its own buffer,
    /// so that keeping one does not keep the others.
    fn get_parts<'a>(
        &'a self,
        name: &'a str,
        ends: &'a [u64],
    ) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        let parts = ends.windows(2).map(|it| self.get(name, Some(it[0]..it[1])));
        Box::pin(try_join_all(parts))
    }
    /// Deletes an object. Succeeds if there is none.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>>;
    /// All objects below a directory such as `ID/pack`, in any order.
    fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>>;
    /// Those of them whose whole names are within a range.
    fn list_range<'a>(
        &'a self,
        directory: &'a str,
        names: Range<String>,
    ) -> BoxStream<'a, Result<Listed>> {
        let is_within = move |it: &Listed| future::ready(names.contains(&it.name));
        self.list(directory).try_filter(is_within).boxed()
    }
    /// The names of the directories at the top.
    fn directories(&self) -> BoxFuture<'_, Result<Vec<String>>>;
    /// Whether the last upload got a version ID. A deletion then only hides its object.
    fn is_versioned(&self) -> bool {
        false
    }
}

/// The kinds of requests, as they are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// An upload.
    Put,
    /// A download.
    Get,
    /// A deletion.
    Delete,
    /// A listing, however many pages it has.
    List,
}

impl Operation {
    /// Each with its name in metrics.
    pub const ALL: [(Operation, &'static str); 4] = [
        (Operation::Put, "put"),
        (Operation::Get, "get"),
        (Operation::Delete, "delete"),
        (Operation::List, "list"),
    ];
}

/// The requests of one [`Operation`] since the start.
#[derive(Debug, Default)]
pub struct Counts {
    /// Requests that have ended.
    pub requests: AtomicU64,
    /// Those that have failed.
    pub errors: AtomicU64,
    /// Bytes that the others have transferred.
    pub bytes: AtomicU64,
}

/// A member's connection to its `archiveUrl`. The default has none, and rejects every request.
#[derive(Clone, Default)]
pub struct Bucket {
    objects: Option<Arc<dyn Objects>>,
    url: Arc<str>,
    counts: Arc<[Counts; 4]>,
}

impl Bucket {
    /// `url` is shown to operators, so it must have no credentials.
    pub fn new(url: &str, objects: Arc<dyn Objects>) -> Bucket {
        Bucket {
            objects: Some(objects),
            url: url.into(),
            counts: Arc::default(),
        }
    }

    /// Whether the member has an `archiveUrl`.
    pub fn is_configured(&self) -> bool {
        self.objects.is_some()
    }

    /// Empty unless it [`is_configured`](Self::is_configured).
    pub fn url(&self) -> &str {
        &self.url
    }

    /// See [`Counts`].
    pub fn counts(&self, operation: Operation) -> &Counts {
        &self.counts[operation as usize]
    }

    fn objects(&self) -> Result<&dyn Objects> {
        self.objects.as_deref().ok_or_else(|| {
            let text = "the broker group has an archive, but this member has no archiveUrl";
            Error::Unusable(text.to_owned())
        })
    }

    fn count<T>(&self, operation: Operation, bytes: usize, result: Result<T>) -> Result<T> {
        let counts = self.counts(operation);
        counts.requests.fetch_add(1, Relaxed);
        match result {
            Ok(_) => counts.bytes.fetch_add(bytes as u64, Relaxed),
            Err(_) => counts.errors.fetch_add(1, Relaxed),
        };
        result
    }

    /// See [`Objects::put`].
    pub async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        let bytes = parts.iter().map(Bytes::len).sum();
        let result = self.objects()?.put(name, parts).await;
        self.count(Operation::Put, bytes, result)
    }

    /// See [`Objects::get`]. An object that ends within the range is corrupt.
    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let result = self.objects()?.get(name, range.clone()).await;
        let result = result.and_then(|bytes| match range {
            Some(range) if range.start + bytes.len() as u64 != range.end => {
                Err(truncated(name, range.end))
            }
            _ => Ok(bytes),
        });
        let bytes = result.as_ref().map_or(0, Bytes::len);
        self.count(Operation::Get, bytes, result)
    }

    /// See [`Objects::get_parts`]. An object that ends within them is corrupt.
    pub async fn get_parts(&self, name: &str, ends: &[u64]) -> Result<Vec<Bytes>> {
        let result = self.objects()?.get_parts(name, ends).await;
        let bytes = result.iter().flatten().map(Bytes::len).sum();
        let result = result.and_then(|parts| match *ends {
            [start, .., end] if start + bytes as u64 != end => Err(truncated(name, end)),
            _ => Ok(parts),
        });
        self.count(Operation::Get, bytes, result)
    }

    /// Reads a pack under the first of some prefixes that has it. Also returns its name there.
    pub(crate) async fn get_pack(&self, id: PackId, prefixes: &[&str]) -> Result<(String, Bytes)> {
        let get = |name: String| async move { self.get(&name, None).await };
        first_found(id, prefixes, get).await
    }

    /// As [`get_pack`](Self::get_pack), for the adjacent blocks between some offsets.
    pub(crate) async fn get_blocks(
        &self,
        id: PackId,
        prefixes: &[&str],
        ends: &[u64],
    ) -> Result<(String, Vec<Bytes>)> {
        let get = |name: String| async move { self.get_parts(&name, ends).await };
        first_found(id, prefixes, get).await
    }

    /// See [`Objects::delete`].
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.count(Operation::Delete, 0, self.objects()?.delete(name).await)
    }

    /// See [`Objects::list`].
    pub fn list<'a>(&'a self, directory: &'a str) -> BoxStream<'a, Result<Listed>> {
        self.listing(|objects| objects.list(directory))
    }

    /// See [`Objects::list_range`].
    pub(crate) fn list_range<'a>(
        &'a self,
        directory: &'a str,
        names: Range<String>,
    ) -> BoxStream<'a, Result<Listed>> {
        self.listing(|objects| objects.list_range(directory, names))
    }

    fn listing<'a>(
        &'a self,
        list: impl FnOnce(&'a dyn Objects) -> BoxStream<'a, Result<Listed>>,
    ) -> BoxStream<'a, Result<Listed>> {
        let counts = self.counts(Operation::List);
        let objects = match self.objects() {
            Ok(objects) => objects,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        counts.requests.fetch_add(1, Relaxed);
        let count = |listed: &Result<Listed>| {
            counts.errors.fetch_add(listed.is_err().into(), Relaxed);
        };
        list(objects).inspect(count).boxed()
    }

    /// See [`Objects::is_versioned`].
    pub fn is_versioned(&self) -> bool {
        self.objects.as_ref().is_some_and(|it| it.is_versioned())
    }

    /// See [`Objects::directories`].
    pub async fn directories(&self) -> Result<Vec<String>> {
        self.count(Operation::List, 0, self.objects()?.directories().await)
    }
}

fn truncated(name: &str, end: u64) -> Error {
    Error::corrupt(name, format!("it ends before byte {end}"))
}

async fn first_found<T, F: Future<Output = Result<T>>>(
    id: PackId,
    prefixes: &[&str],
    get: impl Fn(String) -> F,
) -> Result<(String, T)> {
    for prefix in prefixes {
        match get(id.object(prefix)).await {
            Err(Error::Missing(_)) => {}
            outcome => return Ok((id.object(prefix), outcome?)),
        }
    }
    Err(Error::Missing(id.object(prefixes.first().unwrap_or(&""))))
}
