//! The progress through one source queue.
//!
//! A pull begins one message before the cursor, so that one response has the new records and the
//! proof that they continue what was copied. At the end of the queue a long poll only signals that
//! there is more. It costs a round trip, but a queue can be replaced while a poll is held.

use std::hash::Hasher;

use bytes::{Bytes, BytesMut};
use raftmq_proto::code::response::{
    PULL_NOT_FOUND, PULL_OFFSET_MOVED, PULL_RETRY_IMMEDIATELY, SUCCESS,
};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header as _, PullMessageResponseHeader};
use raftmq_proto::link::Cursor;
use raftmq_proto::message::properties::{LINK_SOURCE, UNIQ_KEY};
use raftmq_proto::message::record::RecordRef;
use siphasher::sip::SipHasher13;

use crate::copy::{Marked, Target};
use crate::inner_batch;

/// The next request to the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pull {
    /// Fetch the records from this offset on, without waiting.
    Fetch(u64),
    /// Wait for one record at this offset.
    Poll(u64),
}

/// A response with one of the four codes of a served pull.
#[derive(Debug, Clone, Default)]
pub struct Pulled {
    /// The response code.
    pub code: i32,
    /// `nextBeginOffset`.
    pub next: u64,
    /// `minOffset`.
    pub min: u64,
    /// `maxOffset`.
    pub max: u64,
    /// The body.
    pub records: Bytes,
}

impl Pulled {
    /// Whether a pull with this response code was served.
    pub fn is_served(code: i32) -> bool {
        [
            SUCCESS,
            PULL_NOT_FOUND,
            PULL_RETRY_IMMEDIATELY,
            PULL_OFFSET_MOVED,
        ]
        .contains(&code)
    }

    /// Reads the response to a pull.
    ///
    /// # Errors
    /// It is a rejection, or malformed.
    pub fn of(response: RemotingCommand) -> Result<Pulled, String> {
        let RemotingCommand {
            code,
            remark,
            ext_fields,
            body,
            ..
        } = response;
        let header = PullMessageResponseHeader::decode(&ext_fields).ok();
        let Some(header) = header.filter(|_| Pulled::is_served(code)) else {
            let remark = remark.unwrap_or_default();
            return Err(format!(
                "the source responded with code {code}: {remark:.300}"
            ));
        };
        let offset = |it: i64| {
            u64::try_from(it)
                .map_err(|_negative| format!("the source responded with the invalid offset {it}"))
        };
        Ok(Pulled {
            code,
            next: offset(header.next_begin_offset)?,
            min: offset(header.min_offset)?,
            max: offset(header.max_offset)?,
            records: body.into_bytes(),
        })
    }
}

/// What to do with a response.
#[derive(Debug, PartialEq, Eq)]
pub enum Reading {
    /// Pull again.
    Nothing,
    /// Store this cursor.
    Moved(Cursor),
    /// Store these records, by [`Reader::batch`].
    Records(Bytes),
}

/// The content of one step.
#[derive(Debug)]
pub struct Batch {
    /// The copies, for the cursor's target queue; empty if none was wanted.
    pub records: BytesMut,
    /// Their number.
    pub count: u32,
    /// The cursor after them.
    pub cursor: Cursor,
}

/// See the module's description.
#[derive(Debug, Clone)]
pub struct Reader {
    /// Invariant: as stored, except that `complete_ms` may be later.
    cursor: Cursor,
    pull: Pull,
    /// The source's maximum offset at the last contact.
    max: u64,
    /// An earlier maximum that the cursor has not reached, and when it was seen.
    goal: Option<(u64, i64)>,
    /// Applies to the next batches.
    pub marked: Marked,
}

/// Tells apart the records that one offset may have had. Cursors store it, so it must not change.
fn hash(record: RecordRef<'_>) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&record.store_timestamp().to_be_bytes());
    hasher.write(&record.born_timestamp().to_be_bytes());
    hasher.write(&record.body_crc().to_be_bytes());
    hasher.write(record.property(UNIQ_KEY).unwrap_or_default().as_bytes());
    hasher.finish()
}

fn parse(records: &[u8]) -> Result<RecordRef<'_>, String> {
    RecordRef::parse(records)
        .map_err(|error| format!("the source sent a malformed record: {error}"))
}

fn skip_to(cursor: &mut Cursor, offset: u64) {
    if offset > cursor.next {
        // Adjacent ranges are one.
        if cursor.skipped_to != cursor.next || cursor.skipped == 0 {
            cursor.skipped_from = cursor.next;
        }
        cursor.skipped = cursor.skipped.saturating_add(offset - cursor.next);
        (cursor.skipped_to, cursor.next, cursor.anchor) = (offset, offset, None);
    }
}

/// The cursor after an operator's reset to a store time, or else past its next message.
pub fn reset(mut cursor: Cursor, time_ms: Option<i64>) -> Cursor {
    match (time_ms, cursor.next) {
        (Some(_), _) => {
            cursor.seek_skips |= cursor.seek_ms.is_none() && !cursor.diverged;
            (cursor.seek_ms, cursor.anchor, cursor.diverged) = (time_ms, None, false);
        }
        (None, next) => skip_to(&mut cursor, next.saturating_add(1)),
    }
    cursor
}

impl Reader {
    /// Continues at a stored cursor.
    pub fn new(cursor: Cursor) -> Reader {
        Reader {
            pull: Pull::Fetch(cursor.next.saturating_sub(1)),
            max: cursor.next,
            goal: None,
            marked: Marked::Omitted,
            cursor,
        }
    }

    /// The cursor.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Messages that the source had at the last contact, and that were not read yet.
    pub fn backlog(&self) -> u64 {
        self.max.saturating_sub(self.cursor.next)
    }

    /// The cursor to store once [`Cursor::seek_ms`] was looked up.
    pub fn sought(&self, offset: u64) -> Cursor {
        let mut cursor = self.cursor.clone();
        if std::mem::take(&mut cursor.seek_skips) {
            skip_to(&mut cursor, offset);
        }
        (cursor.next, cursor.seek_ms) = (offset, None);
        cursor
    }

    /// The cursor to store once the source has deleted the topic. It keeps its place, so that a
    /// topic which is created again shows as a rewind. `was_in_contact` tells whether the backlog
    /// is recent.
    pub fn deleted(&self, was_in_contact: bool) -> Cursor {
        Cursor {
            deleted: true,
            unchecked: self.cursor.unchecked || self.cursor.diverged || !was_in_contact,
            skipped: self.cursor.skipped.saturating_add(self.backlog()),
            ..self.cursor.clone()
        }
    }

    /// Notes the maximum offset of a queue that cannot be pulled, as of `now_ms`.
    pub fn observed(&mut self, max: u64, now_ms: i64) {
        // A deleted topic's queues look empty, and their backlog has yet to be counted.
        self.max = self.max.max(max);
        if self.backlog() == 0 {
            self.cursor.complete_ms = now_ms;
        }
    }

    /// The next request.
    pub fn plan(&self) -> Pull {
        self.pull
    }

    /// Notes that a request has failed: the source may have changed since it was last compared.
    pub fn failed(&mut self) {
        self.pull = Pull::Fetch(self.cursor.next.saturating_sub(1));
    }

    /// Notes that a cursor is stored.
    pub fn stored(&mut self, cursor: Cursor) {
        self.cursor = cursor;
        self.note_progress();
        self.pull = match self.max == self.cursor.next && !self.cursor.diverged {
            true => Pull::Poll(self.cursor.next),
            false => Pull::Fetch(self.cursor.next.saturating_sub(1)),
        };
    }

    fn note_progress(&mut self) {
        let (next, diverged) = (self.cursor.next, self.cursor.diverged);
        if let Some((_, seen_ms)) = self.goal.take_if(|goal| goal.0 <= next && !diverged) {
            self.cursor.complete_ms = seen_ms;
        }
    }

    /// Takes the response to the planned request, which arrived at `now_ms`.
    ///
    /// # Errors
    /// The response is malformed.
    pub fn read(&mut self, pulled: Pulled, now_ms: i64) -> Result<Reading, String> {
        let (next, planned) = (self.cursor.next, self.pull);
        self.failed();
        if pulled.max < next {
            // Only a leader moves an offset back. A follower may just be behind.
            return Ok(match (pulled.code, planned) {
                (PULL_OFFSET_MOVED, _) => self.diverge(),
                _ => self.then(Pull::Poll(next)),
            });
        }
        self.max = pulled.max;
        let reading = match planned {
            // An operator has reset the link's consumer group, and the source insists until it is
            // pulled there.
            Pull::Fetch(asked) | Pull::Poll(asked)
                if pulled.code == PULL_OFFSET_MOVED && asked >= pulled.min =>
            {
                self.then(Pull::Poll(pulled.next))
            }
            Pull::Poll(_) if pulled.max == next && !self.cursor.diverged => {
                self.then(Pull::Poll(next))
            }
            Pull::Poll(_) => Reading::Nothing,
            Pull::Fetch(asked) => self.fetched(asked, pulled)?,
        };
        if !matches!(&reading, Reading::Moved(cursor) if cursor.diverged) {
            if self.goal.is_none() || self.max == next {
                self.goal = Some((self.max, now_ms));
            }
            self.note_progress();
        }
        Ok(reading)
    }

    fn fetched(&mut self, asked: u64, pulled: Pulled) -> Result<Reading, String> {
        let Pulled { min, max, .. } = pulled;
        let mut records = inner_batch::unpacked(pulled.records, asked, pulled.next)?;
        let mut cursor = self.cursor.clone();
        let first = (!records.is_empty()).then(|| parse(&records)).transpose()?;
        match first.filter(|first| first.queue_offset() < cursor.next) {
            Some(first) if first.queue_offset() != asked || asked == cursor.next => {
                let offset = first.queue_offset();
                return Err(format!(
                    "the source sent offset {offset} when {asked} was requested"
                ));
            }
            Some(first) => {
                match cursor.anchor.replace(hash(first)) {
                    Some(known) if known != hash(first) => return Ok(self.diverge()),
                    // The source was only behind, and has the same record again.
                    Some(_) => cursor.diverged = false,
                    None if cursor.diverged => return Ok(Reading::Nothing),
                    None => {}
                }
                records = records.slice(first.as_bytes().len()..);
            }
            None if cursor.diverged => return Ok(Reading::Nothing),
            // The source has deleted the record that would prove anything.
            None if first.is_none() && min > asked => skip_to(&mut cursor, min.min(max)),
            None if first.is_none() && pulled.next > cursor.next => {
                skip_to(&mut cursor, pulled.next.min(max));
            }
            None if first.is_none() && max > cursor.next && pulled.next <= asked => {
                return Ok(Reading::Nothing);
            }
            None => {}
        }
        Ok(match records.is_empty() {
            _ if cursor.diverged != self.cursor.diverged => Reading::Moved(cursor),
            false => Reading::Records(records),
            true if cursor != self.cursor => Reading::Moved(cursor),
            true if max == cursor.next => self.then(Pull::Poll(max)),
            // The compared record has filled the response, or is gone.
            true => self.then(Pull::Fetch(cursor.next)),
        })
    }

    fn then(&mut self, pull: Pull) -> Reading {
        self.pull = pull;
        Reading::Nothing
    }

    fn diverge(&self) -> Reading {
        match self.cursor.diverged {
            true => Reading::Nothing,
            false => Reading::Moved(Cursor {
                diverged: true,
                ..self.cursor.clone()
            }),
        }
    }

    /// Takes records from the front until their copies have `bytes_max`. `source_queue_id` chooses
    /// the target queue of a cursor that has none.
    ///
    /// # Errors
    /// The first record cannot be stored.
    pub fn batch(
        &self,
        records: &mut Bytes,
        (source_queue_id, target): (i32, &Target<'_>),
        bytes_max: usize,
    ) -> Result<Batch, String> {
        let mut batch = Batch {
            records: BytesMut::with_capacity(bytes_max.min(records.len() + records.len() / 8)),
            count: 0,
            cursor: self.cursor.clone(),
        };
        // Keeping the queue keeps the order when queues are added.
        let kept = self.cursor.target_queue_id.filter(|id| *id < target.queues);
        let queue_id = kept.unwrap_or_else(|| source_queue_id.rem_euclid(target.queues));
        let mut used = 0;
        while used < records.len() && batch.records.len() < bytes_max {
            match batch.add(&records[used..], target, queue_id, self.marked) {
                Ok(size) => used += size,
                Err(why) if used == 0 => return Err(why),
                Err(_) => break,
            }
        }
        *records = records.slice(used..);
        Ok(batch)
    }
}

impl Batch {
    /// Returns the size of the first record. An error changes nothing.
    fn add(
        &mut self,
        records: &[u8],
        target: &Target<'_>,
        queue_id: i32,
        marked: Marked,
    ) -> Result<usize, String> {
        let (record, cursor) = (parse(records)?, &mut self.cursor);
        let offset = record.queue_offset();
        if !(cursor.next..i64::MAX.cast_unsigned()).contains(&offset) {
            return Err(format!(
                "the source sent offset {offset} instead of {}",
                cursor.next
            ));
        }
        let is_omitted = marked != Marked::Copied && record.property(LINK_SOURCE).is_some();
        match (target.filter)(record.properties()) {
            false => {}
            true if is_omitted => {
                cursor.omitted += 1;
                cursor.skipped = cursor
                    .skipped
                    .saturating_add((marked == Marked::Skipped).into());
            }
            true => {
                let copied = target.copy(record, queue_id, &mut self.records);
                copied
                    .map_err(|why| format!("the message at offset {offset} is rejected: {why}"))?;
                self.count += 1;
                cursor.copied += 1;
                cursor.target_queue_id = Some(queue_id);
            }
        }
        skip_to(cursor, offset);
        (cursor.next, cursor.anchor) = (offset + 1, Some(hash(record)));
        Ok(record.as_bytes().len())
    }
}
