//! Writes the messages of a RocketMQ store, as a clean shutdown of a plain broker leaves them.

mod files;
mod index;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use anyhow::ensure;
use bytes::BufMut as _;
use raftmq_link::adoption::export::Queue;
use raftmq_proto::message::record::{RecordRef, stamp_physical_offset};
use raftmq_proto::message::{properties, tags_code};

use files::{Files, write_at};
use index::KeyIndex;

/// A segment ends with the size of its unused rest and this number, which take 8 bytes.
const END_MAGIC: u32 = 0xCBD4_3194;
const END_BYTES: u64 = 8;
/// A unit of a consume queue is a position, a size and a tags code.
const UNIT_BYTES: u64 = 20;
/// Units of this size at position 0 fill a queue's first file up to its first message.
const FILLER_SIZE: u32 = i32::MAX as u32;
const BUFFER_BYTES: usize = 1 << 20;
const QUEUE_BUFFER_BYTES: usize = 4000;
const CHECKPOINT_BYTES: u64 = 4096;

/// The sizes of the files, which RocketMQ's config has to match.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub(super) segment: u64,
    pub(super) queue_file: u64,
    pub(super) index_slots: u32,
    pub(super) index_entries: u32,
}

impl Sizes {
    /// RocketMQ's defaults, unless the member has smaller segments.
    pub(super) fn new(segment: u64) -> Sizes {
        Sizes {
            segment: segment.min(1 << 30),
            queue_file: 300_000 * UNIT_BYTES,
            index_slots: 5_000_000,
            index_entries: 20_000_000,
        }
    }
}

pub(super) struct Writer {
    root: PathBuf,
    sizes: Sizes,
    start: u64,
    log: Files,
    queues: HashMap<(String, i32), (Files, Queue)>,
    index: KeyIndex,
    newest_ms: i64,
}

impl Writer {
    /// The log starts above `old_end`. Clients that keep running name old positions in send-backs
    /// and transaction commits, and those must not find another message.
    pub(super) fn new(root: &Path, sizes: Sizes, old_end: u64) -> anyhow::Result<Writer> {
        // RocketMQ drops a queue's new messages unless they are above its last unit, even a filler.
        let start = old_end
            .max(FILLER_SIZE.into())
            .next_multiple_of(sizes.segment);
        let mut log = Files::new(root.join("commitlog"), sizes.segment, start, BUFFER_BYTES);
        // Without a segment, RocketMQ deletes the consume queues, and with them their offsets.
        log.write()?;
        Ok(Writer {
            root: root.to_owned(),
            sizes,
            start,
            log,
            queues: HashMap::new(),
            index: KeyIndex::new(root.join("index"), sizes),
            newest_ms: 0,
        })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.log.position() - self.start
    }

    pub(super) fn next_offset(&self, topic: &str, id: i32) -> u64 {
        let queue = self.queues.get(&(topic.to_owned(), id));
        queue.map_or(0, |queue| queue.0.position() / UNIT_BYTES)
    }

    /// Prepares a queue for messages with these offsets. Any other queue starts at 0.
    pub(super) fn start_queue(
        &mut self,
        topic: &str,
        id: i32,
        offsets: &Range<u64>,
    ) -> anyhow::Result<()> {
        // An empty queue needs at least one filler to keep its offset.
        let first = offsets.start.saturating_sub(offsets.is_empty().into());
        let first = first - first % (self.sizes.queue_file / UNIT_BYTES);
        let fillers = unit(0, FILLER_SIZE, 0).repeat((offsets.start - first).try_into()?);
        self.queue(topic, id, first)?.0.append(&fillers)
    }

    fn queue(&mut self, topic: &str, id: i32, first: u64) -> anyhow::Result<&mut (Files, Queue)> {
        ensure!(
            Path::new(topic)
                .components()
                .eq([Component::Normal(topic.as_ref())]),
            "topic {topic:?} is not a valid directory name"
        );
        Ok(self
            .queues
            .entry((topic.to_owned(), id))
            .or_insert_with(|| {
                let dir = self.root.join(format!("consumequeue/{topic}/{id}"));
                let (size, start) = (self.sizes.queue_file, first * UNIT_BYTES);
                (
                    Files::new(dir, size, start, QUEUE_BUFFER_BYTES),
                    Queue::default(),
                )
            }))
    }

    /// Appends the next message of its queue. The unit of a delay level has `due_ms` in place of
    /// the tags code.
    pub(super) fn append(
        &mut self,
        record: RecordRef<'_>,
        due_ms: Option<i64>,
    ) -> anyhow::Result<()> {
        let (topic, id, offset) = (record.topic(), record.queue_id(), record.queue_offset());
        let next = self.next_offset(topic, id);
        ensure!(
            offset == next,
            "{topic}, queue {id}, has offset {offset} in place of {next}"
        );
        let needed = u64::from(record.total_size()) + END_BYTES;
        ensure!(
            needed <= self.sizes.segment,
            "offset {offset} of {topic} exceeds a segment"
        );
        if needed > self.log.room() {
            let end = [u32::try_from(self.log.room())?, END_MAGIC].map(u32::to_be_bytes);
            self.log.append(end.as_flattened())?;
            self.log.end_file()?;
        }
        let (position, stored_ms) = (self.log.position(), record.store_timestamp());
        let mut bytes = record.as_bytes().to_vec();
        stamp_physical_offset(&mut bytes, position);
        self.log.append(&bytes)?;
        let code = due_ms.or_else(|| record.property(properties::TAGS).map(tags_code));
        let unit = unit(position, record.total_size(), code.unwrap_or(0));
        let (files, Queue { samples, .. }) = self.queue(topic, id, 0)?;
        files.append(&unit)?;
        samples.truncate(1);
        samples.push(record.into());
        self.newest_ms = self.newest_ms.max(stored_ms);
        record
            .keys()
            .try_for_each(|key| self.index.add(topic, key, stored_ms, position))
    }

    /// Writes what is buffered, but does not flush it to the disk. Returns the queues.
    pub(super) fn finish(mut self) -> anyhow::Result<BTreeMap<String, BTreeMap<i32, Queue>>> {
        self.log.flush()?;
        let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((topic, id), (mut files, mut queue)) in self.queues {
            queue.end = files.position() / UNIT_BYTES;
            files.flush()?;
            all.entry(topic).or_default().insert(id, queue);
        }
        self.index.end_file()?;
        // The times up to which the log, the queues and the index are flushed.
        let mut checkpoint = self.newest_ms.to_be_bytes().repeat(3);
        // What a slave knows of its master, and the position that Controller mode has confirmed.
        checkpoint.put_u64(0);
        checkpoint.put_u64(self.log.position());
        write_at(
            &self.root.join("checkpoint"),
            CHECKPOINT_BYTES,
            0,
            &checkpoint,
        )?;
        Ok(all)
    }
}

fn unit(position: u64, size: u32, code: i64) -> Vec<u8> {
    [
        &position.to_be_bytes()[..],
        &size.to_be_bytes(),
        &code.to_be_bytes(),
    ]
    .concat()
}
