//! One queue of the source: how far it is copied, and what its next step stores.

use std::collections::BTreeMap;

use bytes::BytesMut;
use raftmq_proto::body::EXPRESSION_TAG;
use raftmq_proto::code::request;
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PullMessageRequestHeader;
use raftmq_proto::link::{Cursor, SourceQueue};
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_proto::message::{name, properties as p, pull_sys_flag, sys_flag};
use raftmq_proto::table::ADOPTED_QUEUES;

use crate::copy::RECORD_CRC;
use crate::{Marked, Pull, Pulled, Purpose, Reader, Reading, Target};

/// RocketMQ sends 32, unless `maxTransferCountOnMessageInMemory` is raised.
const PULL_MESSAGES: i32 = 1024;
/// More responses in a row without progress end a step.
const FRUITLESS_MAX: u32 = 4;

/// What a queue of the source holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Its first offset.
    pub min: u64,
    /// The offset after its last message.
    pub max: u64,
    /// The store time of that message. It changes if the queue is rewound and grows again.
    pub last_ms: i64,
}

impl Bounds {
    /// Where RocketMQ of this `version` moves a consumer whose offset is beyond the end, as it is
    /// after its topic was deleted and created again.
    pub fn corrected_offset(&self, version: i32) -> u64 {
        match version < super::VERSION_4_9_4 && self.min == 0 {
            true => 0,
            false => self.max,
        }
    }
}

/// The value of a row of [`ADOPTED_QUEUES`]: `cut` and `strays` as big-endian integers, then the
/// cursor. The key is that of a cursor whose link and broker have empty names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The place in the source.
    pub cursor: Cursor,
    /// Below this offset both sides are equal. It stops moving at the cut.
    pub cut: u64,
    /// See [`Status::strays`](super::Status::strays).
    pub strays: u64,
}

impl Progress {
    /// The write that stores it.
    pub fn write(&self, topic: &str, queue_id: i32) -> Write {
        let queue = SourceQueue {
            topic: topic.to_owned(),
            queue_id,
            ..SourceQueue::default()
        };
        let Write { key, value, .. } = self.cursor.write("", &queue);
        let counts = [self.cut, self.strays].map(u64::to_be_bytes).concat();
        Write::put(
            ADOPTED_QUEUES,
            key,
            [counts, value.unwrap_or_default()].concat(),
        )
    }

    /// Reads a row: its topic and queue, and their progress.
    pub fn of_row(key: &[u8], value: &[u8]) -> Option<((String, i32), Progress)> {
        let queue = SourceQueue::of_key(key.get(1..)?)?;
        let (cut, rest) = value.split_first_chunk()?;
        let (strays, cursor) = rest.split_first_chunk()?;
        let progress = Progress {
            cursor: Cursor::of_row(cursor)?,
            cut: u64::from_be_bytes(*cut),
            strays: u64::from_be_bytes(*strays),
        };
        Some(((queue.topic, queue.queue_id), progress))
    }
}

/// Gathers the responses to several pulls into one step, because RocketMQ's are small.
pub struct Copying {
    reader: Reader,
    fruitless: u32,
    /// The copies.
    pub records: BytesMut,
    /// Their number.
    pub count: u32,
    /// The row to store with them.
    pub progress: Progress,
}

impl Copying {
    /// Continues at a stored row.
    pub fn new(progress: Progress) -> Copying {
        let mut reader = Reader::new(progress.cursor.clone());
        reader.marked = Marked::Copied;
        Copying {
            reader,
            fruitless: 0,
            records: BytesMut::new(),
            count: 0,
            progress,
        }
    }

    /// The offset to pull.
    pub fn offset(&self) -> u64 {
        let (Pull::Fetch(offset) | Pull::Poll(offset)) = self.reader.plan();
        offset
    }

    /// Takes the response to that pull. Returns whether the queue is copied up to `goal`.
    ///
    /// # Errors
    /// The queue cannot continue. What was gathered is still to be stored. If the cursor has
    /// [diverged](Cursor::diverged), only copying the queue again may help.
    pub fn read(
        &mut self,
        pulled: Pulled,
        (queue_id, target): (i32, &Target<'_>),
        goal: u64,
    ) -> Result<bool, String> {
        let (next, max) = (self.progress.cursor.next, pulled.max);
        let (cursor, copies, count) = match self.reader.read(pulled, 0)? {
            Reading::Nothing => (self.progress.cursor.clone(), BytesMut::new(), 0),
            Reading::Moved(cursor) => (cursor, BytesMut::new(), 0),
            Reading::Records(mut all) => {
                let batch = self
                    .reader
                    .batch(&mut all, (queue_id, target), usize::MAX)?;
                (batch.cursor, batch.records, batch.count)
            }
        };
        if target.purpose == Purpose::Drain {
            self.progress.strays += records(&copies).flatten().filter(is_stray).count() as u64;
        } else if cursor.next == next + u64::from(count) {
            self.progress.cut = cursor.next;
        } else {
            // Queues have no gaps. One without a copy can still begin at a later offset.
            self.progress.cursor.diverged = self.progress.cursor.copied > 0;
            return Err(format!(
                "the source has deleted messages from offset {next} on"
            ));
        }
        if cursor != self.progress.cursor {
            self.reader.stored(cursor.clone());
        }
        self.records.unsplit(copies);
        self.count += count;
        self.fruitless = if cursor.next > next {
            0
        } else {
            self.fruitless + 1
        };
        let is_done = (goal..=max).contains(&cursor.next);
        self.progress.cursor = cursor;
        if self.progress.cursor.diverged {
            return Err(format!(
                "the source no longer has what was copied up to offset {next}"
            ));
        }
        if self.fruitless > FRUITLESS_MAX {
            return Err(format!("the source does not deliver offset {next}"));
        }
        Ok(is_done)
    }
}

/// Whether a message was stored by its send, and not after a delay, a transaction or a failure.
fn is_stray(record: &RecordRef<'_>) -> bool {
    let marks = [
        p::REAL_TOPIC,
        p::PGROUP,
        p::TIMER_ENQUEUE_MS,
        p::TIMER_OUT_MS,
    ];
    name::group_of(record.topic()).is_none() && marks.iter().all(|it| record.property(it).is_none())
}

/// A pull that neither waits, nor commits an offset, nor creates a consumer group.
pub fn pull_request(topic: &str, queue_id: i32, offset: u64, tags: &str) -> RemotingCommand {
    RemotingCommand::request(request::PULL_MESSAGE).with_header(&PullMessageRequestHeader {
        consumer_group: "TOOLS_CONSUMER".to_owned(),
        topic: topic.to_owned(),
        queue_id,
        queue_offset: offset.cast_signed(),
        max_msg_nums: PULL_MESSAGES,
        sys_flag: pull_sys_flag::SUBSCRIPTION,
        subscription: Some(tags.to_owned()),
        expression_type: Some(EXPRESSION_TAG.to_owned()),
        ..PullMessageRequestHeader::default()
    })
}

/// The first part in which a copy differs from its original, apart from its place in the log.
pub fn difference<'a>(original: &RecordRef<'a>, copy: &RecordRef<'a>) -> Option<&'static str> {
    let has_id = original.property(p::UNIQ_KEY).is_some();
    let is_kept = |key| ![RECORD_CRC, p::POP_CK].contains(&key) && (has_id || key != p::UNIQ_KEY);
    let properties = |it: &RecordRef<'a>| {
        BTreeMap::from_iter(p::parse(it.properties()).filter(|(key, _)| is_kept(key)))
    };
    let hosts = sys_flag::STOREHOST_V6 | sys_flag::BORNHOST_V6;
    let flags = |it: &RecordRef<'_>| (it.flag(), it.sys_flag() & !hosts);
    let birth = |it: &RecordRef<'_>| {
        (
            it.born_timestamp(),
            it.born_host().ip().to_canonical(),
            it.born_host().port(),
        )
    };
    let parts = [
        ("offset", original.queue_offset() == copy.queue_offset()),
        ("body", original.body() == copy.body()),
        ("properties", properties(original) == properties(copy)),
        (
            "store time",
            original.store_timestamp() == copy.store_timestamp(),
        ),
        ("born time or host", birth(original) == birth(copy)),
        ("flags", flags(original) == flags(copy)),
        (
            "retry count",
            original.reconsume_times() == copy.reconsume_times(),
        ),
    ];
    parts
        .into_iter()
        .find(|(_, is_equal)| !is_equal)
        .map(|(part, _)| part)
}
