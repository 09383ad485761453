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
use cache::Cache;
pub use search::{Matches, Query};

/// Concurrent requests of a member.
const REQUESTS: usize = 32;
/// A sequential reader is this many ms ahead, at the rate at which it has read the last chunk. With
/// a fixed distance, a hundred slow consumers would displace each other's chunks.
const PREFETCH_MS: u64 = 1000;
/// And at most this many chunks.
const PREFETCH_MAX: usize = 16;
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
            let pending = self.fetch_chunk(queue, chunk, false)?;
            // A failing bucket gets no further requests.
            if is_sequential && !matches!(pending.clone().now_or_never(), Some(Err(_))) {
                if let Some(slot) = self.cache.lock().get(Key::Chunk(queue, chunk.end())) {
                    slot.reached.get_or_insert_with(|| (self.now_ms(), offset));
                }
                let mut next = next.iter().take_while(|chunk| chunk.first < until);
                next.all(|chunk| self.fetch_chunk(queue, chunk, true).is_ok());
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

    fn fetch_chunk(
        self: &Arc<Self>,
        queue: QueueKey,
        row: &ChunkRow,
        is_prefetch: bool,
    ) -> Result<Pending> {
        let row = *row;
        let wanted = Wanted {
            key: Key::Chunk(queue, row.end()),
            first: row.first,
            pack: row.pack,
            range: row.at..row.at.saturating_add(row.stored),
            weight: Chunk::weight(&row),
            is_prefetch,
        };
        self.fetch(wanted, move |block| {
            let chunk = Chunk::decode(block, queue.queue_id, &row)?;
            Ok(Content::Chunk(Arc::new(chunk)))
        })
    }

    /// Joins or starts the fetch of a block.
    fn fetch(
        self: &Arc<Self>,
        wanted: Wanted,
        decode: impl FnOnce(&Bytes) -> std::result::Result<Content, Defect> + Send + 'static,
    ) -> Result<Pending> {
        let ready = |outcome| Ok(std::future::ready(outcome).boxed().shared());
        let (key, now_ms) = (wanted.key, self.now_ms());
        let mut cache = self.cache.lock();
        match cache.get(key).map(|slot| &slot.fetch) {
            Some(Fetch::Running(pending)) => return Ok(pending.clone()),
            Some(Fetch::Done(content)) => {
                let content = content.clone();
                cache.touch(key, false, now_ms);
                return ready(Ok(content));
            }
            Some(Fetch::Failed(error, at_ms)) if now_ms - at_ms < FAILURE_MS => {
                return ready(Err(error.clone()));
            }
            _ => cache.remove(key),
        }
        let weight = wanted.weight + wanted.range.len();
        if !cache.make_room(weight, wanted.is_prefetch, now_ms) {
            return Err(Error::Busy);
        }
        let (reader, first) = (Arc::clone(self), wanted.first);
        // A task, so that the slot is settled although nobody waits.
        let task = async move {
            let outcome = reader.download(&wanted, decode).await;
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
        Ok(pending)
    }

    async fn download(
        &self,
        wanted: &Wanted,
        decode: impl FnOnce(&Bytes) -> std::result::Result<Content, Defect>,
    ) -> Result<Content> {
        let _request = self.requests.acquire().await;
        let id = wanted.pack;
        let pack = self.storage.blocking(move |it| rows::pack(&it.state, id));
        let expired = || Error::Store("the messages have expired meanwhile".to_owned());
        let pack = pack.await?.ok_or_else(expired)?;
        let settings = rows::settings(&self.storage.state)?.unwrap_or_default();
        let range = Some(wanted.range.start.into()..wanted.range.end.into());
        let (bucket, prefixes) = (&self.storage.bucket, settings.prefixes(&pack));
        let (object, block) = bucket.get_pack(id, &prefixes, range).await?;
        decode(&block).map_err(|defect| Error::corrupt(&object, defect))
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
    is_prefetch: bool,
}
