//! Finds archived messages by time, by physical offset and by key.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use raftmq_proto::archive::{ChunkRow, PackId, PackRow, QueueKey};
use raftmq_proto::message::record::RecordRef;
use raftmq_store::state::Archived;

use super::{Content, Fetch, Key, Reader, Slot, Wanted};
use crate::pack::{self, Chunk, Described, Footer};
use crate::{Error, Result, Storage, rows};

/// Packs that one query searches.
const PACKS_MAX: usize = 1024;
/// Packs that are searched concurrently. The other requests are left to consumers.
const CONCURRENCY: usize = 16;
/// A footer is JSON, and compresses well.
const FOOTER_RATIO: usize = 16;

/// A search by key.
#[derive(Debug, Clone)]
pub struct Query {
    /// The topic.
    pub topic: String,
    /// A unique key, or a word of `KEYS`.
    pub key: String,
    /// Store times, in ms.
    pub times: RangeInclusive<i64>,
    /// Only messages before this physical offset count: the log has the others.
    pub below: u64,
    /// Most messages.
    pub max: usize,
    /// Most bytes; the first message always passes.
    pub bytes_max: usize,
    /// Whether the search begins with the oldest pack. A unique key tells when it was sent.
    pub is_oldest_first: bool,
}

/// What a [`Query`] has found.
#[derive(Debug, Default)]
pub struct Matches {
    /// Oldest first.
    pub records: Vec<Bytes>,
    /// The range of times has more packs than were searched.
    pub is_partial: bool,
}

impl Reader {
    /// The first archived offset below `end` that was stored at or after a time.
    pub async fn offset_by_time(
        self: &Arc<Self>,
        archived: &Archived,
        end: u64,
        time_ms: i64,
    ) -> Result<Option<u64>> {
        let Archived { key, offsets } = archived.clone();
        let from = offsets.start;
        let bisect = move |it: &Storage| {
            let (mut low, mut high, mut found) = (from, offsets.end.min(end), None::<ChunkRow>);
            while low < high {
                let middle = low + (high - low) / 2;
                match it.state.chunks(key, middle, 1)?.pop() {
                    Some(chunk) if chunk.last_ms < time_ms => low = chunk.end(),
                    Some(chunk) => (high, found) = (middle.min(chunk.first), Some(chunk)),
                    None => high = middle,
                }
            }
            Ok(found)
        };
        let offset = match self.storage.blocking(bisect).await? {
            None => return Ok(None),
            Some(row) if row.first_ms >= time_ms => row.first,
            Some(row) => {
                let chunk = self.chunk(key, &row).await?;
                let early = chunk
                    .records()
                    .take_while(|it| it.store_timestamp() < time_ms);
                row.first + early.count() as u64
            }
        };
        Ok(Some(offset.max(from)).filter(|offset| *offset < end))
    }

    async fn chunk(self: &Arc<Self>, key: QueueKey, row: &ChunkRow) -> Result<Arc<Chunk>> {
        match self.fetch_chunk(key, row)?.await? {
            Content::Chunk(chunk) => Ok(chunk),
            Content::Bytes(_) => unreachable!("the key of a chunk has a chunk"),
        }
    }

    async fn section(
        self: &Arc<Self>,
        id: PackId,
        range: Option<Range<u32>>,
        ratio: usize,
    ) -> Result<Bytes> {
        let range = range.ok_or_else(|| Error::Store(format!("pack {id:?} has no index")))?;
        let wanted = Wanted {
            key: Key::Section(id, range.start),
            first: 0,
            pack: id,
            weight: range.len() * ratio,
            range,
        };
        let decode = |block: &Bytes| pack::unblock(block).map(Content::Bytes);
        match self.fetch(wanted, decode)?.await? {
            Content::Bytes(bytes) => Ok(bytes),
            Content::Chunk(_) => unreachable!("the key of a section has bytes"),
        }
    }

    /// The chunks of a pack that may have a hash, without expired ones.
    async fn candidates(
        self: &Arc<Self>,
        id: PackId,
        row: &PackRow,
        hash: u64,
    ) -> Result<Vec<Described>> {
        let partition = self.section(id, pack::partition_range(row, hash), 2);
        let numbers = pack::candidates(&partition.await?, hash);
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        let footer = self.section(id, pack::footer_range(row), FOOTER_RATIO);
        let footer = Footer::decode(&footer.await?);
        let footer = footer.map_err(|it| Error::corrupt(&id.object(&row.prefix), it))?;
        let chunks = numbers.into_iter().filter_map(|it| footer.chunks.get(it));
        let is_live = |it: &&Described| {
            let archived = self.storage.state.archived(&it.topic, it.queue_id);
            archived.is_some_and(|now| now.key == it.key() && now.offsets.start < it.chunk.end())
        };
        Ok(chunks.filter(is_live).cloned().collect())
    }

    /// `topic` is the ID under which it was archived: its name and offset may have been reused.
    fn is_live(&self, record: &RecordRef<'_>, topic: u64) -> bool {
        let state = &self.storage.state;
        let archived = state.archived(record.topic(), record.queue_id());
        archived
            .is_some_and(|it| it.key.topic == topic && it.offsets.contains(&record.queue_offset()))
    }

    /// The record that [`fetch_record`](Self::fetch_record) has found, unless it is gone since.
    pub fn cached_record(&self, position: u64) -> Option<Bytes> {
        let (record, topic) = match self.cache.lock().get(Key::Record(position))? {
            Slot {
                fetch: Fetch::Done(Content::Bytes(record)),
                first,
                ..
            } => (record.clone(), *first),
            _ => return None,
        };
        let is_live = RecordRef::parse(&record).is_ok_and(|it| self.is_live(&it, topic));
        is_live.then_some(record)
    }

    /// Searches for the message at a physical offset, and keeps it in the cache.
    pub async fn fetch_record(self: &Arc<Self>, position: u64) -> Result<Option<Bytes>> {
        let of_segment = move |it: &Storage| {
            let mut packs = Vec::<(PackId, PackRow)>::new();
            rows::packs(&it.state, position.saturating_add(1), |id, pack| {
                let is_same = packs.first().is_none_or(|it| it.0.segment == id.segment);
                packs.extend(is_same.then_some((id, pack)));
                is_same
            })?;
            packs.retain(|(_, pack)| pack.live > 0);
            Ok(packs)
        };
        let search = |(id, pack): (PackId, PackRow)| async move {
            let hash = pack::position_hash(position);
            for it in self.candidates(id, &pack, hash).await? {
                let record = self.chunk(it.key(), &it.chunk).await?.record(position);
                let topic = it.topic_id;
                let is_live =
                    |it: &Bytes| RecordRef::parse(it).is_ok_and(|it| self.is_live(&it, topic));
                if let Some(record) = record.filter(is_live) {
                    return Ok(Some((record, topic)));
                }
            }
            Ok(None)
        };
        let packs = stream::iter(self.storage.blocking(of_segment).await?);
        let mut searches = packs.map(search).buffer_unordered(CONCURRENCY);
        let mut outcome = Ok(None);
        // One bad pack must not hide the messages of the others.
        while let Some(found) = searches.next().await {
            match found {
                Ok(None) => {}
                Ok(Some((record, topic))) => {
                    return self.keep_record(position, record, topic).map(Some);
                }
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    fn keep_record(&self, position: u64, record: Bytes, topic: u64) -> Result<Bytes> {
        let (key, now_ms, mut cache) = (Key::Record(position), self.now_ms(), self.cache.lock());
        cache.remove(key);
        if !cache.make_room(record.len(), false, now_ms) {
            return Err(Error::Busy);
        }
        let slot = Slot {
            fetch: Fetch::Done(Content::Bytes(record.clone())),
            first: topic,
            reached: None,
        };
        cache.begin(key, slot, record.len());
        cache.end(key, record.len(), now_ms);
        Ok(record)
    }

    /// Searches a topic's packs for a key, segment by segment.
    pub async fn query(self: &Arc<Self>, query: &Query) -> Result<Matches> {
        let (packs, is_partial) = self.packs_of(query).await?;
        let hash = pack::key_hash(&query.topic, &query.key);
        let search = |(id, pack): (PackId, PackRow)| async move {
            (id, self.candidates(id, &pack, hash).await)
        };
        let mut searches = stream::iter(packs).map(search).buffered(CONCURRENCY);
        let (mut found, mut segment, mut is_full) = (Vec::<(u64, Bytes)>::new(), 0, false);
        while let Some((id, chunks)) = searches.next().await {
            // A segment's packs are sorted by queue, so any of them may have its newest match.
            if is_full && id.segment != segment {
                break;
            }
            segment = id.segment;
            for it in chunks?.iter().filter(|it| it.topic == query.topic) {
                let chunk = self.chunk(it.key(), &it.chunk).await?;
                let matching = chunk.records().filter(|record| {
                    record.physical_offset() < query.below
                        && query.times.contains(&record.store_timestamp())
                        && record.keys().any(|key| key == query.key)
                        && self.is_live(record, it.topic_id)
                });
                let copy =
                    |it: RecordRef<'_>| (it.physical_offset(), it.as_bytes().to_vec().into());
                found.extend(matching.map(copy));
                is_full |= keep_first(&mut found, query);
            }
        }
        found.sort_unstable_by_key(|it| it.0);
        Ok(Matches {
            records: found.into_iter().map(|it| it.1).collect(),
            is_partial: is_partial && !is_full,
        })
    }

    /// The packs to search, in order, and whether there are more.
    async fn packs_of(&self, query: &Query) -> Result<(VecDeque<(PackId, PackRow)>, bool)> {
        let Some(key) = self.storage.state.archive_key(&query.topic, 0) else {
            return Ok(Default::default());
        };
        let query = query.clone();
        let select = move |it: &Storage| {
            let (mut packs, mut is_partial) = (VecDeque::new(), false);
            rows::packs(&it.state, 0, |id, pack| {
                if id.segment > query.below {
                    return false;
                }
                let overlaps =
                    pack.first_ms <= *query.times.end() && *query.times.start() <= pack.last_ms;
                if !overlaps || pack.live == 0 || !pack.topics.contains(&key.topic) {
                    return true;
                }
                is_partial = packs.len() == PACKS_MAX;
                match query.is_oldest_first {
                    true if is_partial => return false,
                    true => packs.push_back((id, pack)),
                    false => packs.push_front((id, pack)),
                }
                packs.truncate(PACKS_MAX);
                true
            })?;
            Ok((packs, is_partial))
        };
        self.storage.blocking(select).await
    }
}

/// Keeps the matches that a query prefers, within its limits. True if it has no room for more.
fn keep_first(found: &mut Vec<(u64, Bytes)>, query: &Query) -> bool {
    found.sort_unstable_by_key(|it| it.0);
    if !query.is_oldest_first {
        found.reverse();
    }
    let mut bytes = 0;
    let fitting = found.iter().take_while(|it| {
        let is_first = bytes == 0;
        bytes += it.1.len();
        is_first || bytes <= query.bytes_max
    });
    let kept = fitting.count().min(query.max);
    let is_full = kept < found.len() || kept == query.max;
    found.truncate(kept);
    is_full
}
