//! Reads archived messages on any member, through a cache in memory.
//!
//! Invariant: a read yields verified records, a gap that the applied rows prove, or an error.

mod cache;
mod search;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use raftmq_proto::archive::{ChunkRow, PackId, QueueKey};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tracing::Instrument;

use crate::host::millis;
use crate::pack::{Chunk, Defect};
use crate::{Error, Result, Storage, rows};
use cache::{Cache, WEIGHT_MIN};
pub use search::{Matches, Query};

/// Concurrent requests of a member.
const REQUESTS: usize = 32;
/// A sequential reader is this many ms ahead, at the rate at which it has read the last chunk. With
/// a fixed distance, a hundred slow consumers would displace each other's chunks.
const PREFETCH_MS: u64 = 1000;
/// And at most this many chunks.
const PREFETCH_MAX: usize = 16;
/// A prefetch begins within this many chunks, so that it has further chunks for the same request.
const PREFETCH_FAR: usize = 12;
/// The same, unless the cache has room to spare. Chunks that wait for long only take fresh memory.
const PREFETCH_NEAR: usize = 3;
/// A prefetch of adjacent chunks ends with the one that reaches this size.
const REQUEST_BYTES: u32 = 4 << 20;
/// A failure is repeated from memory for this long, so that consumers do not flood the bucket.
const FAILURE_MS: i64 = 1000;
const BAD_OBJECTS_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// By the offset after it.
    Chunk(QueueKey, u64),
    /// An index partition or a footer, by its place.
    Section(PackId, u32),
    /// By its physical offset.
    Record(u64),
}

#[derive(Clone)]
enum Content {
    Chunk(Arc<Chunk>),
    Bytes(Bytes),
}

type Pending = Shared<BoxFuture<'static, Result<Content>>>;
/// The name of an object, and adjacent blocks of it.
type Download = Shared<BoxFuture<'static, Result<(String, Vec<Bytes>)>>>;

enum Fetch {
    Running(Pending),
    Done(Content),
    Failed(Error, i64),
}

struct Slot {
    fetch: Fetch,
    /// A chunk's first offset, or the ID of a record's topic.
    first: u64,
    /// When a sequential reader first reached it, and at which offset.
    reached: Option<(i64, u64)>,
}

/// What the archive has at an offset.
#[derive(Debug, Clone)]
pub enum Found {
    /// The chunk with the offset.
    Chunk(Arc<Chunk>),
    /// Nothing until this later offset; `u64::MAX` if no chunk follows.
    Gap(u64),
}

/// A read that has begun. It continues if this is dropped.
pub struct Request(Result<Begun>);

enum Begun {
    Gap(u64),
    Chunk(Pending),
}

impl Request {
    /// The outcome, if there is one yet. [`Reader::arrivals`] tells when to ask again.
    pub fn now(self) -> Option<Result<Found>> {
        self.wait().now_or_never()
    }

    /// Waits for the outcome.
    pub async fn wait(self) -> Result<Found> {
        match self.0? {
            Begun::Gap(next) => Ok(Found::Gap(next)),
            Begun::Chunk(pending) => match pending.await? {
                Content::Chunk(chunk) => Ok(Found::Chunk(chunk)),
                Content::Bytes(_) => unreachable!("the key of a chunk has a chunk"),
            },
        }
    }
}

/// A member's access to archived messages.
pub struct Reader {
    storage: Storage,
    cache: Mutex<Cache<Key, Slot>>,
    requests: Semaphore,
    arrivals: watch::Sender<()>,
    bad_objects: Mutex<BTreeMap<Key, (PackId, Error)>>,
    runtime: tokio::runtime::Handle,
    born: Instant,
}

impl Reader {
    /// `cache_bytes` includes fetches in flight. They run on the current runtime.
    pub fn new(storage: Storage, cache_bytes: usize) -> Arc<Reader> {
        Arc::new(Reader {
            storage,
            cache: Mutex::new(Cache::new(cache_bytes)),
            requests: Semaphore::new(REQUESTS),
            arrivals: watch::Sender::new(()),
            bad_objects: Mutex::default(),
            runtime: tokio::runtime::Handle::current(),
            born: Instant::now(),
        })
    }

    /// The member's store and bucket.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// The memory that the cache uses or has reserved.
    pub fn cache_bytes(&self) -> usize {
        self.cache.lock().weight()
    }

    /// Changes whenever a fetch ends.
    pub fn arrivals(&self) -> watch::Receiver<()> {
        self.arrivals.subscribe()
    }

    /// Why reads have failed in packs that still have live chunks. Reads rows.
    pub fn bad_objects(&self) -> Vec<String> {
        let known = self.bad_objects.lock().clone();
        let mut texts = Vec::new();
        for (key, (id, error)) in known {
            match rows::pack(&self.storage.state, id) {
                Ok(pack) if pack.as_ref().is_none_or(|it| it.live == 0) => {
                    self.bad_objects.lock().remove(&key);
                }
                _ => texts.push(error.to_string()),
            }
        }
        texts.sort_unstable();
        texts.dedup();
        texts
    }

    fn now_ms(&self) -> i64 {
        millis(self.born.elapsed())
    }

    /// For a sequential reader of up to `count` messages: the chunk with an offset, if that needs
    /// neither the bucket nor rows. Otherwise it calls [`request`](Self::request).
    pub fn cached(&self, queue: QueueKey, offset: u64, count: usize) -> Option<Arc<Chunk>> {
        let mut cache = self.cache.lock();
        let (key, slot) = cache.after(Key::Chunk(queue, offset))?;
        let (Key::Chunk(of, end), Fetch::Done(Content::Chunk(chunk))) = (key, &slot.fetch) else {
            return None;
        };
        if of != queue || slot.first > offset || slot.reached.is_none() {
            return None;
        }
        let chunk = Arc::clone(chunk);
        cache.touch(key, end - offset <= count as u64, self.now_ms());
        Some(chunk)
    }

    /// Begins to read a queue at an offset, and prefetches for a sequential reader. Reads rows.
    pub fn request(self: &Arc<Self>, queue: QueueKey, offset: u64, is_sequential: bool) -> Request {
        let begin = || {
            let max = if is_sequential { 1 + PREFETCH_MAX } else { 1 };
            let chunks = self.storage.state.chunks(queue, offset, max)?;
            let [chunk, next @ ..] = &chunks[..] else {
                return Ok(Begun::Gap(u64::MAX));
            };
            if chunk.first > offset {
                return Ok(Begun::Gap(chunk.first));
            }
            // First, as a fetch may evict the chunk before.
            let until = self.horizon(queue, chunk, offset);
            let pending = self.fetch_chunk(queue, chunk)?;
            // A failing bucket gets no further requests.
            if is_sequential && !matches!(pending.clone().now_or_never(), Some(Err(_))) {
                if let Some(slot) = self.cache.lock().get(Key::Chunk(queue, chunk.end())) {
                    slot.reached.get_or_insert_with(|| (self.now_ms(), offset));
                }
                let ahead = next.partition_point(|chunk| chunk.first < until);
                self.prefetch(queue, next, ahead);
            }
            Ok(Begun::Chunk(pending))
        };
        Request(begin())
    }

    /// The offset at which a sequential reader that enters a chunk will soon be.
    fn horizon(&self, queue: QueueKey, chunk: &ChunkRow, offset: u64) -> u64 {
        let (now_ms, mut cache) = (self.now_ms(), self.cache.lock());
        let before = cache.get(Key::Chunk(queue, chunk.first));
        let Some((then_ms, from)) = before.and_then(|slot| slot.reached) else {
            return offset;
        };
        let read = offset.saturating_sub(from).saturating_mul(PREFETCH_MS);
        offset.saturating_add(read / now_ms.abs_diff(then_ms).max(1))
    }

    fn fetch_chunk(self: &Arc<Self>, queue: QueueKey, row: &ChunkRow) -> Result<Pending> {
        self.fetch(Wanted::chunk(queue, row), self.decoder(queue, *row))
    }

    fn decoder(&self, queue: QueueKey, row: ChunkRow) -> impl Decode + use<> {
        let state = Arc::clone(&self.storage.state);
        move |block: &Bytes| {
            let chunk = Chunk::decode(block, queue.queue_id, &row)?;
            // The ID of a deleted topic has no name. Its pack is not corrupt for that.
            let chunk = match state.archived_topic(queue.topic) {
                Some(topic) => chunk.of_topic(&topic)?,
                None => chunk,
            };
            Ok(Content::Chunk(Arc::new(chunk)))
        }
    }

    /// Starts the fetches of the first `ahead` of some chunks, as far as the cache has room. A
    /// request has at most that many chunks, so a slow reader takes little more than it needs.
    fn prefetch(self: &Arc<Self>, queue: QueueKey, chunks: &[ChunkRow], ahead: usize) {
        let (now_ms, mut cache) = (self.now_ms(), self.cache.lock());
        for nth in 0..ahead.min(PREFETCH_FAR) {
            let mut run: Vec<Wanted> = Vec::new();
            for row in chunks[nth..].iter().take(ahead) {
                let wanted = Wanted::chunk(queue, row);
                if !wanted.continues(&run) || known(&mut cache, wanted.key, now_ms).is_some() {
                    break;
                }
                let weight = run.iter().chain([&wanted]).map(Wanted::reserved).sum();
                let is_due = nth < PREFETCH_NEAR || !run.is_empty() || cache.has_spare(now_ms);
                match is_due && cache.make_room(weight, true, now_ms) {
                    true => run.push(wanted),
                    false if run.is_empty() => return,
                    false => break,
                }
            }
            if run.is_empty() {
                continue;
            }
            let download = self.download(&run);
            for (part, (wanted, row)) in run.into_iter().zip(&chunks[nth..]).enumerate() {
                let block = (download.clone(), part);
                drop(self.begin(&mut cache, wanted, block, self.decoder(queue, *row)));
            }
        }
    }

    /// Joins or starts the fetch of a block.
    fn fetch(self: &Arc<Self>, wanted: Wanted, decode: impl Decode) -> Result<Pending> {
        let (now_ms, mut cache) = (self.now_ms(), self.cache.lock());
        if let Some(pending) = known(&mut cache, wanted.key, now_ms) {
            return Ok(pending);
        }
        if !cache.make_room(wanted.reserved(), false, now_ms) {
            return Err(Error::Busy);
        }
        let download = self.download(std::slice::from_ref(&wanted));
        Ok(self.begin(&mut cache, wanted, (download, 0), decode))
    }

    /// Adds the slot of a download's block, for which there must be room.
    fn begin(
        self: &Arc<Self>,
        cache: &mut Cache<Key, Slot>,
        wanted: Wanted,
        (download, part): (Download, usize),
        decode: impl Decode,
    ) -> Pending {
        let (key, first, weight) = (wanted.key, wanted.first, wanted.reserved());
        let reader = Arc::clone(self);
        // A task, so that the slot is settled although nobody waits.
        let task = async move {
            let outcome = download.await.and_then(|(object, blocks)| {
                decode(&blocks[part]).map_err(|defect| Error::corrupt(&object, defect))
            });
            reader.settle(&wanted, &outcome);
            outcome
        };
        let task = self.runtime.spawn(task.in_current_span());
        let joined = task.map(|joined| joined.map_err(|it| Error::Store(it.to_string()))?);
        let pending = joined.boxed().shared();
        let slot = Slot {
            fetch: Fetch::Running(pending.clone()),
            first,
            reached: None,
        };
        cache.begin(key, slot, weight);
        pending
    }

    /// One request for at least one block. They are adjacent in one pack.
    fn download(self: &Arc<Self>, run: &[Wanted]) -> Download {
        let (reader, id) = (Arc::clone(self), run[0].pack);
        let ends = std::iter::once(run[0].range.start).chain(run.iter().map(|it| it.range.end));
        let ends: Vec<u64> = ends.map(u64::from).collect();
        let download = async move {
            let (_request, storage) = (reader.requests.acquire().await, &reader.storage);
            let pack = storage.blocking(move |it| rows::pack(&it.state, id));
            let expired = || Error::Store("the messages expired during the read".to_owned());
            let pack = pack.await?.ok_or_else(expired)?;
            let settings = rows::settings(&storage.state)?.unwrap_or_default();
            let prefixes = settings.prefixes(&pack);
            storage.bucket.get_blocks(id, &prefixes, &ends).await
        };
        download.boxed().shared()
    }

    fn settle(&self, wanted: &Wanted, outcome: &Result<Content>) {
        let (key, now_ms) = (wanted.key, self.now_ms());
        {
            let mut bad = self.bad_objects.lock();
            match outcome {
                Ok(_) => drop(bad.remove(&key)),
                Err(error @ (Error::Missing(_) | Error::Corrupt { .. }))
                    if bad.len() < BAD_OBJECTS_MAX =>
                {
                    bad.insert(key, (wanted.pack, error.clone()));
                }
                Err(_) => {}
            }
        }
        let (fetch, weight) = match outcome {
            Ok(content @ Content::Bytes(bytes)) => (Fetch::Done(content.clone()), bytes.len()),
            Ok(content) => (Fetch::Done(content.clone()), wanted.weight),
            Err(error) => (Fetch::Failed(error.clone(), now_ms), 0),
        };
        let mut cache = self.cache.lock();
        if let Some(slot) = cache.get(key) {
            slot.fetch = fetch;
        }
        cache.end(key, weight, now_ms);
        drop(cache);
        self.arrivals.send_replace(());
    }
}

/// A block of a pack.
struct Wanted {
    key: Key,
    first: u64,
    pack: PackId,
    range: Range<u32>,
    /// Its memory once it is decoded.
    weight: usize,
}

impl Wanted {
    fn chunk(queue: QueueKey, row: &ChunkRow) -> Wanted {
        Wanted {
            key: Key::Chunk(queue, row.end()),
            first: row.first,
            pack: row.pack,
            range: row.at..row.at.saturating_add(row.stored),
            weight: Chunk::weight(row),
        }
    }

    /// Its memory during the fetch.
    fn reserved(&self) -> usize {
        (self.weight + self.range.len()).max(WEIGHT_MIN)
    }

    /// Whether the request for some adjacent blocks can take it too.
    fn continues(&self, run: &[Wanted]) -> bool {
        run.first().zip(run.last()).is_none_or(|(first, last)| {
            (last.pack, last.range.end) == (self.pack, self.range.start)
                && last.range.end - first.range.start < REQUEST_BYTES
        })
    }
}

/// Verifies and decodes a block.
trait Decode: FnOnce(&Bytes) -> std::result::Result<Content, Defect> + Send + 'static {}

impl<F: FnOnce(&Bytes) -> std::result::Result<Content, Defect> + Send + 'static> Decode for F {}

/// The outcome of a block's fetch, unless a new one is needed.
fn known(cache: &mut Cache<Key, Slot>, key: Key, now_ms: i64) -> Option<Pending> {
    let outcome = match &cache.get(key)?.fetch {
        Fetch::Running(pending) => return Some(pending.clone()),
        Fetch::Done(content) => Ok(content.clone()),
        Fetch::Failed(error, at_ms) if now_ms - at_ms < FAILURE_MS => Err(error.clone()),
        Fetch::Failed(..) => {
            cache.remove(key);
            return None;
        }
    };
    cache.touch(key, false, now_ms);
    Some(std::future::ready(outcome).boxed().shared())
}
