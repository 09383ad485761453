//! Reads that reach below the start of the log, into the archive.
//!
//! Invariant: a reader is moved past an offset only if the applied rows prove that the archive does
//! not have it. So the local minimum is read before the rows, and a failure is an error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmq_archive::pack::Chunk;
use raftmq_archive::{Error, Found, Matches, Query, Reader, Request, rows};
use raftmq_store::state::Archived;
use raftmq_store::{Boundary, QueueBounds, State};
use tokio::sync::watch;
use tokio::time::timeout;

use super::age::{Cutoff, young_chunk};
use super::read::{self, off_the_event_loop};
use crate::base::request::Refusal;

/// How long a request waits for the bucket: less than the 3 s that most clients wait.
pub(crate) const FETCH_WITHIN: Duration = Duration::from_millis(2500);
/// The Java client gives a query by key 6 s.
const QUERY_WITHIN: Duration = Duration::from_secs(5);

/// A queue's local minimum, and what the archive has below it.
fn below_log(state: &State, topic: &str, queue_id: i32) -> (QueueBounds, Option<Archived>) {
    let local = state.queue_bounds(topic, queue_id);
    let archived = (local.min > 0).then(|| state.archived(topic, queue_id));
    let archived = archived.flatten();
    (local, archived.filter(|it| it.offsets.start < local.min))
}

/// A queue's bounds for consumers, with its archived messages.
pub(crate) fn bounds(state: &State, topic: &str, queue_id: i32) -> QueueBounds {
    let (local, archived) = below_log(state, topic, queue_id);
    QueueBounds {
        min: archived.map_or(local.min, |it| it.offsets.start),
        ..local
    }
}

/// The first offset from `from` on that has a message, in the archive or the log.
pub(crate) fn next_stored(state: &State, topic: &str, queue_id: i32, from: u64) -> u64 {
    match below_log(state, topic, queue_id) {
        (local, Some(archived)) if from < local.min => {
            let from = from.max(archived.offsets.start);
            let chunks = off_the_event_loop(|| state.chunks(archived.key, from, 1));
            let first = chunks.map(|it| it.first().map_or(u64::MAX, |it| it.first));
            first.unwrap_or(from).clamp(from, local.min)
        }
        (local, _) => from.max(local.min),
    }
}

/// When an archived message was stored, from the rows alone: exactly for the ends of its chunk, and
/// otherwise the time of the chunk's first message.
pub(super) fn store_time_at(state: &State, topic: &str, queue_id: i32, offset: u64) -> Option<i64> {
    let archived = state.archived(topic, queue_id)?;
    archived.offsets.contains(&offset).then_some(())?;
    let chunks = off_the_event_loop(|| state.chunks(archived.key, offset, 1));
    let chunk = chunks.ok()?.pop()?;
    Some(match offset + 1 == chunk.end() {
        true => chunk.last_ms,
        false => chunk.first_ms,
    })
}

/// A position below which neither the log nor the archive has a message.
pub(crate) fn oldest_position(state: &State, segment_bytes: u64) -> u64 {
    let mut oldest = state.log_start();
    let first = |id: raftmq_proto::archive::PackId, _| {
        oldest = oldest.min(id.segment.saturating_sub(segment_bytes));
        false
    };
    match state.has_archive() && rows::packs(state, 0, first).is_err() {
        true => 0,
        false => oldest,
    }
}

/// Where a queue's message is.
pub(crate) enum Place {
    /// In the log, or outside the queue's bounds.
    Log,
    /// In this chunk.
    Chunk(Arc<Chunk>),
    /// Nowhere; the next message may be at this offset.
    Gap(u64),
}

/// A member's access to archived messages.
#[derive(Clone)]
pub(crate) struct History(pub(crate) Arc<Reader>);

/// A range that has to be looked up in the archive.
struct Wanted {
    archived: Archived,
    /// A gap ends here at the latest.
    end: u64,
}

impl Wanted {
    fn place(&self, found: Found) -> Place {
        match found {
            Found::Chunk(chunk) => Place::Chunk(chunk),
            Found::Gap(next) => Place::Gap(next.min(self.end)),
        }
    }
}

impl History {
    fn state(&self) -> &State {
        &self.0.storage().state
    }

    /// Changes whenever a fetch ends.
    pub(crate) fn arrivals(&self) -> watch::Receiver<()> {
        self.0.arrivals()
    }

    /// Whether the log has lost an offset that the archive may have, although no row says so here.
    /// A follower with a full disk adopts a trim before it applies the rows that permitted it.
    pub(crate) fn only_leader_knows(&self, topic: &str, queue_id: i32, offset: u64) -> bool {
        let state = self.state();
        if !state.has_archive() || offset >= state.queue_bounds(topic, queue_id).min {
            return false;
        }
        let settings = rows::settings(state).ok().flatten();
        let known = state.archived(topic, queue_id);
        let is_archived = settings.zip(state.topic(topic));
        is_archived.is_some_and(|(settings, topic)| state.archives(&settings, &topic))
            && known.is_none_or(|it| offset >= it.offsets.end)
    }

    fn wanted(&self, topic: &str, queue_id: i32, offset: u64) -> Result<Wanted, Place> {
        if !self.state().has_archive() {
            return Err(Place::Log);
        }
        match below_log(self.state(), topic, queue_id) {
            (local, Some(archived)) if (archived.offsets.start..local.min).contains(&offset) => {
                let end = archived.offsets.end.min(local.min);
                match offset < end {
                    true => Ok(Wanted { archived, end }),
                    false => Err(Place::Gap(local.min)),
                }
            }
            _ => Err(Place::Log),
        }
    }

    fn request(&self, wanted: &Wanted, offset: u64, is_sequential: bool) -> Request {
        off_the_event_loop(|| self.0.request(wanted.archived.key, offset, is_sequential))
    }

    /// For a reader of up to `count` messages; `None` unless the place is known from memory.
    pub(crate) fn cached(
        &self,
        topic: &str,
        queue_id: i32,
        offset: u64,
        count: usize,
    ) -> Option<Place> {
        match self.wanted(topic, queue_id, offset) {
            Ok(Wanted { archived, .. }) => {
                self.0.cached(archived.key, offset, count).map(Place::Chunk)
            }
            Err(place) => Some(place),
        }
    }

    /// Starts a fetch if one is needed. `None` until it has ended, which `arrivals` tells.
    pub(crate) fn poll(
        &self,
        topic: &str,
        queue_id: i32,
        offset: u64,
        is_sequential: bool,
    ) -> Result<Option<Place>, Error> {
        let wanted = match self.wanted(topic, queue_id, offset) {
            Ok(wanted) => wanted,
            Err(place) => return Ok(Some(place)),
        };
        match self.request(&wanted, offset, is_sequential).now() {
            None | Some(Err(Error::Busy)) => Ok(None),
            Some(found) => Ok(Some(wanted.place(found?))),
        }
    }

    /// Waits for the bucket if necessary; `None` after [`FETCH_WITHIN`]. The fetch continues then.
    pub(crate) async fn fetch(
        &self,
        topic: &str,
        queue_id: i32,
        offset: u64,
        is_sequential: bool,
    ) -> Result<Option<Place>, Error> {
        let wanted = match self.wanted(topic, queue_id, offset) {
            Ok(wanted) => wanted,
            Err(place) => return Ok(Some(place)),
        };
        let found = self.when_free(|| self.request(&wanted, offset, is_sequential).wait());
        match timeout(FETCH_WITHIN, found).await {
            Ok(found) => Ok(Some(wanted.place(found?))),
            Err(_elapsed) => Ok(None),
        }
    }

    /// Repeats a read while fetches in flight fill the cache.
    async fn when_free<T, F: Future<Output = Result<T, Error>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, Error> {
        loop {
            let mut arrivals = self.arrivals();
            match read().await {
                Err(Error::Busy) => drop(arrivals.changed().await),
                outcome => return outcome,
            }
        }
    }

    /// As [`when_free`](Self::when_free), for a request that needs an outcome.
    async fn within<T, F: Future<Output = Result<T, Error>>>(
        &self,
        limit: Duration,
        read: impl Fn() -> F,
    ) -> Result<T, Refusal> {
        let outcome = timeout(limit, self.when_free(read)).await;
        let outcome = outcome.map_err(|_elapsed| slow_bucket())?;
        outcome.map_err(Refusal::error)
    }

    /// As [`State::offset_by_time`], with the archived messages.
    pub(crate) async fn search(
        &self,
        topic: &str,
        queue_id: i32,
        time_ms: i64,
        boundary: Boundary,
    ) -> Result<u64, Refusal> {
        let state = self.state();
        let in_log = |time_ms, boundary| {
            read::offset_by_time(state, topic, queue_id, time_ms, boundary).map_err(Refusal::error)
        };
        loop {
            let (local, archived) = below_log(state, topic, queue_id);
            let offset = match &archived {
                None => in_log(time_ms, boundary)?,
                Some(archived) => {
                    let later_ms = time_ms.saturating_add((boundary == Boundary::Upper).into());
                    let search = || self.0.offset_by_time(archived, local.min, later_ms);
                    let first = match self.within(FETCH_WITHIN, search).await? {
                        Some(first) => first,
                        None => in_log(later_ms, Boundary::Lower)?,
                    };
                    match boundary {
                        Boundary::Lower => first,
                        Boundary::Upper if first <= archived.offsets.start => 0,
                        Boundary::Upper => first - 1,
                    }
                }
            };
            // A trim in between may have moved the message from the log to the archive.
            if !state.has_archive() || state.queue_bounds(topic, queue_id).min == local.min {
                return Ok(offset);
            }
        }
    }

    /// The offset of the first young message that only the archive has, or else the log's minimum.
    pub(crate) async fn first_young(
        &self,
        (topic, queue_id): (&str, i32),
        cutoff: Cutoff,
    ) -> Result<u64, Refusal> {
        let (local, archived) = below_log(self.state(), topic, queue_id);
        let young = || young_chunk(self.state(), (topic, queue_id), local.min, cutoff);
        let Some((mut archived, chunk)) = archived.zip(off_the_event_loop(young)?) else {
            return Ok(local.min);
        };
        archived.offsets = archived.offsets.start.max(chunk.first)..chunk.end();
        let search = || self.0.offset_by_time(&archived, local.min, cutoff.time_ms);
        let first = self.within(FETCH_WITHIN, search).await?;
        Ok(first.unwrap_or(local.min))
    }

    /// Brings the message at a physical offset into memory if it is archived, for
    /// [`message_at`](Self::message_at) and [`view`](Self::view).
    pub(crate) async fn load(&self, position: u64) -> Result<(), Refusal> {
        if self.state().has_archive() && position < self.state().log_start() {
            let fetch = || self.0.fetch_record(position);
            self.within(FETCH_WITHIN, fetch).await?;
        }
        Ok(())
    }

    fn loaded(&self, position: u64) -> Option<Bytes> {
        let is_trimmed = position < self.state().log_start();
        self.0.cached_record(position).filter(|_| is_trimmed)
    }

    /// See [`read::message_at`].
    pub(crate) fn message_at(&self, position: u64) -> Option<Bytes> {
        read::message_at(self.state(), position).or_else(|| self.loaded(position))
    }

    /// The record at a physical offset, unless it has expired. It need not be in a queue.
    pub(crate) fn view(&self, position: u64) -> Option<Bytes> {
        read::unexpired_record_at(self.state(), position).or_else(|| self.loaded(position))
    }

    /// Archived messages with a key.
    pub(crate) async fn query(&self, query: &Query) -> Result<Matches, Refusal> {
        self.within(QUERY_WITHIN, || self.0.query(query)).await
    }
}

/// The rejection of a request that has waited for the bucket in vain.
pub(crate) fn slow_bucket() -> Refusal {
    Refusal::error("the archive's bucket has not responded in time; try again")
}
