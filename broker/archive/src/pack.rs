//! The format of a pack: an immutable object with messages of one segment, sorted by queue. Pure.
//!
//! A pack is a sequence of blocks, and ends with the footer block's size and `RMQPACK1`. A block is
//! a codec (0 none, 1 LZ4), the size of its content, the encoded content, and the CRC32C of all
//! three. Integers are big-endian; sizes have 32 bits.
//!
//! | blocks | content |
//! |---|---|
//! | chunks | consecutive records of one queue, exactly as the log had them |
//! | index partitions | entries of 6 bytes: the low 32 bits of a hash, and the number of a chunk |
//! | footer | [`Footer`] as JSON |
//!
//! Stored packs depend on all of this, and on both hash functions.

use std::hash::Hasher;
use std::ops::Range;

use bytes::{BufMut, Bytes};
use raftmq_proto::archive::{ChunkRow, PackId, PackRow, QueueKey};
use raftmq_proto::message::record::{self, RecordRef};
use raftmq_proto::message::{properties, tags_code};
use raftmq_store::Unit;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

/// A chunk has at most this many bytes of records, or one record.
pub const CHUNK_BYTES: usize = 1024 * 1024;
/// A pack is one request and is built in memory. It ends with the chunk that reaches this size.
const PACK_BYTES: usize = 32 * 1024 * 1024;
/// The rows of a pack are one step.
const CHUNKS_MAX: usize = 1024;
const ENTRIES_MAX: usize = 1024 * 1024;
const ENTRY: usize = 6;
const PARTITION_ENTRIES: usize = 1024;
const PARTITIONS_MAX: usize = 64;
const MAGIC: &[u8; 8] = b"RMQPACK1";
const TRAILER: usize = 4 + MAGIC.len();
/// LZ4 expands no input more than this.
const RATIO_MAX: usize = 256;

/// What is wrong with some bytes.
pub type Defect = String;

/// Encodes `content` as a block.
pub fn block(content: &[u8]) -> Bytes {
    const HEAD: usize = 5;
    let room = lz4_flex::block::get_maximum_output_size(content.len());
    let mut out = vec![0; HEAD + room + 4];
    out[1..HEAD].copy_from_slice(&(content.len() as u32).to_be_bytes());
    match lz4_flex::block::compress_into(content, &mut out[HEAD..]) {
        // A smaller saving is not worth a second buffer in every read.
        Ok(size) if size < content.len() - content.len() / 8 => {
            out[0] = 1;
            out.truncate(HEAD + size);
        }
        _ => {
            out.truncate(HEAD);
            out.extend_from_slice(content);
        }
    }
    out.put_u32(crc32c::crc32c(&out));
    out.into_boxed_slice().into()
}

/// The content of a [`block`].
pub fn unblock(block: &Bytes) -> Result<Bytes, Defect> {
    let short = || "a block is truncated".to_owned();
    let (covered, crc) = block.split_last_chunk().ok_or_else(short)?;
    if crc32c::crc32c(covered) != u32::from_be_bytes(*crc) {
        return Err("a block fails its checksum".to_owned());
    }
    let (codec, rest) = covered.split_first().ok_or_else(short)?;
    let (size, encoded) = rest.split_first_chunk().ok_or_else(short)?;
    let size = u32::from_be_bytes(*size) as usize;
    let content = match codec {
        0 => block.slice_ref(encoded),
        1 if size / RATIO_MAX <= encoded.len() => lz4_flex::block::decompress(encoded, size)
            .map_err(|error| error.to_string())?
            .into(),
        1 => return Err(short()),
        _ => return Err(format!("codec {codec} is not supported by this version")),
    };
    (content.len() == size).then_some(content).ok_or_else(short)
}

/// The hash under which a message's unique key, and each word of its `KEYS`, is indexed.
pub fn key_hash(topic: &str, key: &str) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(topic.as_bytes());
    hasher.write(b"#");
    hasher.write(key.as_bytes());
    hasher.finish()
}

/// The hash of a physical offset. A MiB of the log shares a partition, because a failing consumer
/// sends back neighboring messages.
pub fn position_hash(position: u64) -> u64 {
    ((position >> 20) << 32) | (position & u64::from(u32::MAX))
}

fn partition_of(hash: u64, partitions: usize) -> usize {
    (hash >> 32) as usize % partitions
}

/// Where the index partition of a hash is.
pub fn partition_range(pack: &PackRow, hash: u64) -> Option<Range<u32>> {
    let partitions = pack.sections.len().checked_sub(1).filter(|it| *it > 0)?;
    let nth = partition_of(hash, partitions);
    Some(pack.sections[nth]..pack.sections[nth + 1])
}

/// Where the footer is.
pub fn footer_range(pack: &PackRow) -> Option<Range<u32>> {
    Some(*pack.sections.last()?..pack.bytes.checked_sub(TRAILER as u32)?)
}

/// The numbers of the chunks that may have a hash, ascending.
pub fn candidates(partition: &[u8], hash: u64) -> Vec<usize> {
    let wanted = (hash as u32).to_be_bytes();
    let entries = partition.chunks_exact(ENTRY);
    let matching = entries.filter(|entry| entry[..4] == wanted);
    let mut chunks: Vec<_> = matching
        .map(|entry| u16::from_be_bytes([entry[4], entry[5]]).into())
        .collect();
    chunks.dedup();
    chunks
}

/// Describes a pack, so that it can be read without the group's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Footer {
    /// In their order in the pack.
    pub chunks: Vec<Described>,
    /// As [`PackRow::sections`].
    pub sections: Vec<u32>,
}

/// A chunk in a [`Footer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Described {
    /// Its topic.
    pub topic: String,
    /// See [`QueueKey::topic`].
    pub topic_id: u64,
    /// Its queue.
    pub queue_id: i32,
    /// Its offsets, times and place.
    pub chunk: ChunkRow,
}

impl Described {
    /// Its queue in the rows.
    pub fn key(&self) -> QueueKey {
        QueueKey {
            topic: self.topic_id,
            queue_id: self.queue_id,
        }
    }
}

impl Footer {
    /// Reads the content of the footer's block.
    pub fn decode(content: &[u8]) -> Result<Footer, Defect> {
        serde_json::from_slice(content).map_err(|error| format!("invalid footer: {error}"))
    }

    /// Fails unless it is the footer of the pack with this name and row.
    pub(crate) fn require(&self, id: PackId, row: &PackRow) -> Result<(), Defect> {
        let chunks = || self.chunks.iter().map(|it| it.chunk);
        let is_same = self.sections == row.sections
            && chunks().all(|it| it.pack == id)
            && chunks().map(|it| it.last_ms).max() == Some(row.last_ms);
        match is_same {
            true => Ok(()),
            false => Err("it contains the chunks of a different pack".to_owned()),
        }
    }
}

/// The records of a chunk, with their units.
#[derive(Debug)]
pub struct Chunk {
    first: u64,
    records: Bytes,
    units: Vec<Unit>,
    /// Where each record begins.
    starts: Vec<u32>,
}

impl Chunk {
    /// An upper bound of the memory that a decoded chunk takes.
    pub(crate) fn weight(row: &ChunkRow) -> usize {
        row.bytes as usize + row.count as usize * (size_of::<Unit>() + size_of::<u32>())
    }

    /// Checks that a block has exactly the records that its row describes.
    pub fn decode(block: &Bytes, queue_id: i32, row: &ChunkRow) -> Result<Chunk, Defect> {
        let records = unblock(block)?;
        let count = (row.count as usize).min(records.len() / record::RECORD_MIN);
        let (mut units, mut starts) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let (mut start, mut first_ms, mut last_ms) = (0, None, 0);
        for (offset, record) in (row.first..=u64::MAX).zip(record::records(&records)) {
            let record = record.map_err(|error| error.to_string())?;
            if (record.queue_id(), record.queue_offset()) != (queue_id, offset) {
                return Err(format!("a chunk lacks offset {offset} of queue {queue_id}"));
            }
            first_ms.get_or_insert_with(|| record.store_timestamp());
            last_ms = last_ms.max(record.store_timestamp());
            starts.push(start);
            start += record.total_size();
            units.push(Unit {
                physical_offset: record.physical_offset(),
                size: record.total_size(),
                tags_code: record.property(properties::TAGS).map_or(0, tags_code),
                checksum: 0,
            });
        }
        if units.len() != row.count as usize {
            let (found, expected) = (units.len(), row.count);
            return Err(format!("a chunk has {found} of {expected} records"));
        }
        // Another history of the same group has the same queues and offsets, but not these times.
        if first_ms.is_some_and(|first_ms| (first_ms, last_ms) != (row.first_ms, row.last_ms)) {
            return Err("a chunk has other store times than its row".to_owned());
        }
        Ok(Chunk {
            first: row.first,
            records,
            units,
            starts,
        })
    }

    /// Fails unless all its records belong to `topic`.
    pub fn of_topic(self, topic: &str) -> Result<Chunk, Defect> {
        let other = self.records().map(|it| it.topic()).find(|it| *it != topic);
        match other {
            Some(_) => Err(format!("a chunk of {topic} has messages of another topic")),
            None => Ok(self),
        }
    }

    /// Its queue offsets.
    pub fn offsets(&self) -> Range<u64> {
        self.first..self.first + self.units.len() as u64
    }

    /// At most `max` units from a queue offset on; none outside the chunk.
    pub fn units(&self, from: u64, max: usize) -> &[Unit] {
        let nth = from.checked_sub(self.first);
        let units = nth.and_then(|nth| self.units.get(usize::try_from(nth).ok()?..));
        let units = units.unwrap_or_default();
        &units[..units.len().min(max)]
    }

    /// The record at a physical offset. A copy, so that no response keeps the chunk in memory.
    pub fn record(&self, position: u64) -> Option<Bytes> {
        self.slice(position).map(Bytes::copy_from_slice)
    }

    fn slice(&self, position: u64) -> Option<&[u8]> {
        let by_position = |unit: &Unit| unit.physical_offset;
        let nth = self.units.binary_search_by_key(&position, by_position);
        let nth = nth.ok()?;
        Some(&self.records[self.starts[nth] as usize..][..self.units[nth].size as usize])
    }

    /// The records of some of its units, copied into one buffer.
    pub fn records_of(&self, units: &[Unit]) -> Option<Vec<Bytes>> {
        let mut buffer = Vec::with_capacity(units.iter().map(|it| it.size as usize).sum());
        for unit in units {
            buffer.extend_from_slice(self.slice(unit.physical_offset)?);
        }
        let mut buffer = Bytes::from(buffer);
        let each = units.iter().map(|it| buffer.split_to(it.size as usize));
        Some(each.collect())
    }

    /// All its records.
    pub fn records(&self) -> impl Iterator<Item = RecordRef<'_>> {
        record::records(&self.records).flatten()
    }
}

/// A finished pack.
#[derive(Debug)]
pub struct Pack {
    /// Its name.
    pub id: PackId,
    /// The object.
    pub parts: Vec<Bytes>,
    /// Its row.
    pub row: PackRow,
    /// Its chunks; those of one queue are adjacent and ascending.
    pub chunks: Vec<Described>,
}

/// Collects the chunks of a pack.
#[derive(Default)]
pub struct Builder {
    id: PackId,
    parts: Vec<Bytes>,
    bytes: usize,
    chunks: Vec<Described>,
    entries: Vec<(u64, u16)>,
}

impl Builder {
    /// An empty pack.
    pub fn new(id: PackId) -> Builder {
        Builder {
            id,
            ..Builder::default()
        }
    }

    /// Whether it has no chunk.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Whether it takes no further chunk.
    pub fn is_full(&self) -> bool {
        self.bytes >= PACK_BYTES
            || self.chunks.len() >= CHUNKS_MAX
            || self.entries.len() >= ENTRIES_MAX
    }

    /// Adds the records of a queue from the offset `first` on.
    ///
    /// # Errors
    /// If [`Chunk::decode`] would reject them. The pack is then unchanged.
    pub fn add(
        &mut self,
        topic: &str,
        key: QueueKey,
        first: u64,
        records: &[u8],
    ) -> Result<(), Defect> {
        assert!(!self.is_full() && !records.is_empty());
        let (number, mut entries) = (self.chunks.len() as u16, Vec::new());
        let mut row = ChunkRow {
            first,
            pack: self.id,
            bytes: records.len() as u32,
            ..ChunkRow::default()
        };
        for record in record::records(records) {
            let record = record.map_err(|error| error.to_string())?;
            if (record.queue_id(), record.queue_offset()) != (key.queue_id, row.end()) {
                return Err(format!(
                    "the record at offset {} has an unexpected queue ID or queue offset",
                    row.end()
                ));
            }
            if row.count == 0 {
                row.first_ms = record.store_timestamp();
            }
            row.last_ms = row.last_ms.max(record.store_timestamp());
            row.count += 1;
            entries.push((position_hash(record.physical_offset()), number));
            entries.extend(record.keys().map(|key| (key_hash(topic, key), number)));
        }
        // Repeated entries would let a partition outgrow the memory that a reader reserves for it.
        entries.sort_unstable();
        entries.dedup();
        row.at = self.push(records);
        row.stored = self.bytes as u32 - row.at;
        self.entries.append(&mut entries);
        self.chunks.push(Described {
            topic: topic.to_owned(),
            topic_id: key.topic,
            queue_id: key.queue_id,
            chunk: row,
        });
        Ok(())
    }

    /// Appends a block, and returns where it begins.
    fn push(&mut self, content: &[u8]) -> u32 {
        let (at, block) = (self.bytes as u32, block(content));
        self.bytes += block.len();
        self.parts.push(block);
        at
    }

    /// Adds the index and the footer.
    pub fn finish(mut self, prefix: &str) -> Pack {
        let count = (self.entries.len() / PARTITION_ENTRIES).clamp(1, PARTITIONS_MAX);
        let mut partitions = vec![Vec::new(); count];
        for (hash, chunk) in &self.entries {
            let partition = &mut partitions[partition_of(*hash, count)];
            partition.put_u32(*hash as u32);
            partition.put_u16(*chunk);
        }
        let mut sections: Vec<u32> = partitions.iter().map(|it| self.push(it)).collect();
        sections.push(self.bytes as u32);
        let footer = Footer {
            chunks: std::mem::take(&mut self.chunks),
            sections,
        };
        let at = self.push(&serde_json::to_vec(&footer).expect("a footer has no map"));
        let size = (self.bytes as u32 - at).to_be_bytes();
        self.parts.push([&size[..], MAGIC].concat().into());

        let Footer { chunks, sections } = footer;
        let mut topics: Vec<u64> = chunks.iter().map(|it| it.topic_id).collect();
        topics.dedup();
        let row = PackRow {
            prefix: prefix.to_owned(),
            bytes: (self.bytes + TRAILER) as u32,
            live: chunks.len() as u32,
            sections,
            topics,
            first_ms: chunks.iter().map(|it| it.chunk.first_ms).min().unwrap_or(0),
            last_ms: chunks.iter().map(|it| it.chunk.last_ms).max().unwrap_or(0),
        };
        Pack {
            id: self.id,
            parts: self.parts,
            row,
            chunks,
        }
    }
}

/// Checks every block of a whole pack, and returns its footer.
pub fn verify(pack: &Bytes) -> Result<Footer, Defect> {
    let slice = |start: usize, end: usize| match start <= end && end <= pack.len() {
        true => Ok(pack.slice(start..end)),
        false => Err(format!("the byte range {start} to {end} is out of bounds")),
    };
    let rest = pack.strip_suffix(MAGIC);
    let (rest, size) = rest
        .and_then(<[u8]>::split_last_chunk)
        .ok_or("it does not end with RMQPACK1")?;
    let at = rest.len().wrapping_sub(u32::from_be_bytes(*size) as usize);
    let footer = Footer::decode(&unblock(&slice(at, rest.len())?)?)?;
    for it in &footer.chunks {
        let at = it.chunk.at as usize;
        let block = slice(at, at + it.chunk.stored as usize)?;
        Chunk::decode(&block, it.queue_id, &it.chunk)?.of_topic(&it.topic)?;
    }
    for partition in footer.sections.windows(2) {
        unblock(&slice(partition[0] as usize, partition[1] as usize)?)?;
    }
    Ok(footer)
}
