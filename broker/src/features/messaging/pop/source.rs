//! The applied queues of a subscription, through one consumer's filter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use bytes::Bytes;
use raftmq_archive::pack::Chunk;
use raftmq_pop::rows::{self, RETRY_QUEUES};
use raftmq_pop::{Message, Scan, Source};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties};
use raftmq_remoting::log_limited;
use raftmq_store::State;
use raftmq_store::state::Unit;

use super::job::Filter;
use crate::features::cluster::lifecycle;
use crate::queues::{self, History, Place};

/// Units that one scan examines.
const EXAMINED_MAX: usize = 1024;
/// Bytes of properties that an SQL92 expression reads in one scan.
const WORK_MAX: usize = 4 * 1024 * 1024;
/// The property that each of RocketMQ's retries of a pop has.
const FIRST_POP_TIME: &str = "1ST_POP_TIME";

pub(crate) struct Stored<'a> {
    pub(super) state: &'a State,
    pub(super) history: &'a History,
    /// Set to have the owner woken when a fetch from the archive ends.
    pub(super) awaits_archive: &'a AtomicBool,
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    /// `None` passes every message.
    pub(super) filter: Option<&'a Filter>,
    /// Whether message groups count. Otherwise all messages have the same key.
    pub(super) has_keys: bool,
    /// The topic's `readQueueNums`. Queues beyond it only deliver their open messages again.
    pub(super) readable: i32,
}

impl<'a> Stored<'a> {
    /// A topic's queues for a reader that is no consumer group.
    pub(crate) fn of_topic(
        state: &'a State,
        history: &'a History,
        awaits_archive: &'a AtomicBool,
        topic: &'a str,
    ) -> Stored<'a> {
        Stored {
            state,
            history,
            awaits_archive,
            group: "",
            topic,
            filter: None,
            has_keys: false,
            readable: i32::MAX,
        }
    }

    /// Calls `read` with the topic and queue that store a queue's messages.
    pub(super) fn with<T>(&self, queue: i32, read: impl FnOnce(&str, i32) -> T) -> T {
        if queue < RETRY_QUEUES {
            return read(self.topic, queue);
        }
        let (topic, queue_id) = rows::source(self.group, self.topic, queue);
        read(&topic, queue_id)
    }

    /// The offset of a queue's first message, and the one after its last.
    pub(super) fn bounds(&self, queue: i32) -> (u64, u64) {
        let bounds = self.with(queue, |topic, id| queues::bounds(self.state, topic, id));
        (bounds.min, bounds.max)
    }

    fn units(&self, queue: i32, from: u64, max: usize) -> Result<Vec<Unit>, String> {
        let units = self.with(queue, |topic, id| {
            queues::units(self.state, topic, id, from, max)
        });
        units.map_err(|error| error.to_string())
    }

    /// Where a message is; `None` while it is being fetched. The owner never waits for that.
    fn place(
        &self,
        queue: i32,
        offset: u64,
        count: Option<usize>,
    ) -> Result<Option<Place>, String> {
        self.with(queue, |topic, id| {
            if let Some(place) = self.history.cached(topic, id, offset, count.unwrap_or(0)) {
                return Ok(Some(place));
            }
            // Before the fetch can end.
            self.awaits_archive.store(true, SeqCst);
            let place = self.history.poll(topic, id, offset, count.is_some());
            place.map_err(|error| error.to_string())
        })
    }

    /// Where a message is in the log.
    pub(super) fn position(&self, queue: i32, offset: u64) -> Option<u64> {
        Some(self.units(queue, offset, 1).ok()?.first()?.physical_offset)
    }

    /// A verified copy of the record at an offset, for a message that is stored again.
    pub(crate) fn copy(&self, queue: i32, offset: u64) -> Option<Bytes> {
        match self.units(queue, offset, 1).ok()?.first() {
            Some(unit) => queues::copy_of_unit(self.state, unit).ok(),
            // A chunk of the archive is verified when it is loaded.
            None => self.read(queue, offset),
        }
    }

    /// The retries of group `a` on topic `b` and those of group `a_b` are in the same topic.
    fn is_shared(&self, queue: i32) -> bool {
        self.with(queue, |topic, _| {
            name::group_of(topic)
                .is_some_and(|it| it != self.group && self.state.group(it).is_some())
        })
    }

    /// The key and record of a message, if it is wanted. `next` are the units after it.
    fn select(
        &self,
        queue: i32,
        unit: &Unit,
        next: &[Unit],
        chunk: Option<&Chunk>,
        work: &mut usize,
    ) -> Result<Selected, String> {
        let filter = self.filter.filter(|_| queue < RETRY_QUEUES);
        let passes = |unit: &&Unit| filter.is_none_or(|it| it.tags.matches_code(unit.tags_code));
        if !passes(&unit) {
            return Ok(None);
        }
        let bytes = match chunk {
            Some(chunk) => chunk.record(unit.physical_offset),
            None => queues::record(self.state, unit, next.iter().filter(passes))
                .map_err(|error| error.to_string())?,
        };
        let bytes = bytes.ok_or("the message was trimmed")?;
        let record = RecordRef::parse(&bytes).map_err(|error| error.to_string())?;
        let is_wanted = match filter {
            Some(Filter {
                expression: Some(expression),
                ..
            }) => {
                *work += expression.work(record.properties().len());
                expression.matches(record.properties())
            }
            // gRPC clients do not compare tags again, and hashes collide.
            Some(Filter { tags, .. }) => {
                *tags == raftmq_proto::filter::TagFilter::All
                    || tags.matches_tag(record.property(properties::TAGS).unwrap_or_default())
            }
            None if queue < RETRY_QUEUES => true,
            None if self.is_shared(queue) && record.property(FIRST_POP_TIME).is_none() => false,
            None => match record.property(properties::RETRY_TOPIC) {
                Some(topic) => topic == self.topic,
                // RocketMQ's retries of pops name their topic only in that of their queue.
                None => {
                    let group = record.property("ORIGIN_GROUP");
                    queue >= 2 * RETRY_QUEUES && group.is_none_or(|it| it == self.group)
                }
            },
        };
        let key = self
            .has_keys
            .then(|| record.property(properties::SHARDING_KEY));
        let key = key
            .flatten()
            .map_or(0, |key| crc32fast::hash(key.as_bytes()));
        Ok(is_wanted.then_some((key, bytes)))
    }

    fn scan_into(&self, scan: &mut Scan, queue: i32, max: usize) -> Result<(), String> {
        let (mut examined, mut work) = (0, 0);
        while examined < EXAMINED_MAX {
            // Most messages match, so the first read takes no more than needed.
            let count = if examined == 0 { max } else { 256 };
            let (units, chunk): (_, Option<Arc<Chunk>>) =
                match self.place(queue, scan.next, Some(max))? {
                    None => break,
                    Some(Place::Log) => (self.units(queue, scan.next, count)?, None),
                    Some(Place::Chunk(it)) => (it.units(scan.next, count).to_vec(), Some(it)),
                    Some(Place::Gap(next)) => {
                        scan.next = next;
                        continue;
                    }
                };
            if units.is_empty() {
                break;
            }
            examined += units.len();
            for (nth, unit) in units.iter().enumerate() {
                let next = &units[nth + 1..];
                let selected = self.select(queue, unit, next, chunk.as_deref(), &mut work)?;
                if let Some((key, record)) = selected {
                    let offset = scan.next;
                    scan.messages.push(Message {
                        offset,
                        key,
                        record,
                    });
                }
                scan.next += 1;
                if scan.messages.len() >= max || work >= WORK_MAX {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The record at an offset. It may have been trimmed, or wait for its repair or the archive.
    pub(super) fn read(&self, queue: i32, offset: u64) -> Option<Bytes> {
        if let Place::Chunk(chunk) = self.place(queue, offset, None).ok()?? {
            return chunk.record(chunk.units(offset, 1).first()?.physical_offset);
        }
        let (min, max) = self.bounds(queue);
        let units = (min..max)
            .contains(&offset)
            .then(|| self.units(queue, offset, 1));
        queues::record(self.state, units?.ok()?.first()?, [].iter()).ok()?
    }
}

type Selected = Option<(u32, Bytes)>;

impl Source for Stored<'_> {
    fn scan(&mut self, queue: i32, from: u64, max: usize) -> Scan {
        let (min, end) = self.bounds(queue);
        let mut scan = Scan {
            messages: Vec::new(),
            next: from.max(min),
        };
        let is_readable = queue < self.readable || queue >= RETRY_QUEUES;
        // The scan ends before an unreadable message, and continues once that is repaired.
        if is_readable
            && scan.next < end
            && let Err(error) = self.scan_into(&mut scan, queue, max)
        {
            log_limited!(
                error,
                topic = self.topic,
                queue,
                error,
                "cannot read a queue"
            );
        }
        if queue < RETRY_QUEUES
            && scan.next > from.max(min)
            && let Some(cut) = lifecycle::gate(self.state, self.group, self.topic, queue)
        {
            scan.messages.retain(|it| it.offset < cut);
            scan.next = scan.next.min(cut).max(from.max(min));
        }
        scan
    }

    fn record(&mut self, queue: i32, offset: u64) -> Option<Bytes> {
        self.read(queue, offset)
    }
}
