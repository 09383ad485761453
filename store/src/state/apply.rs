//! Applying committed entries. Deterministic: equal entries give equal state on every member, so
//! nothing here reads a clock, a configuration or anything local.
//!
//! RocketMQ: `DefaultMessageStore.ReputMessageService`, `CommitLogDispatcherBuildConsumeQueue`.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use raftmq_proto::body::{self, SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::{Command, OffsetRow, Op, Step, Write};
use raftmq_proto::message::record::{RECORD_MIN, RecordRef};
use raftmq_proto::message::{properties, sys_flag, tags_code};
use raftmq_proto::{archive, dedup, table};

use crate::budget::PENDING_OVERHEAD;
use crate::entry::{EntryKind, LogId, StoredEntry, u32_at};
use crate::error::{Error, Result};
use crate::log::checked::checksum;

use super::queue::{ArrivalMark, Unit};
use super::tables::Tables;

/// Longest topic, group, namespace or key: their rows hold lengths of 16 bits.
const NAME_MAX: usize = i16::MAX as usize;

/// Highest offset a queue may begin at: clients hold offsets in an `i64`, and there must be room
/// for the messages that follow.
const OFFSET_MAX: u64 = i64::MAX as u64 / 2;

/// Most steps have records of no more queues than this.
const QUEUES_USUAL: usize = 14;

/// What became of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Term and index of the entry.
    pub id: LogId,
    /// Physical offsets of the records that were refused, ascending: their queue offset was not
    /// the next of their queue, or they are malformed. They are in the log, but in no queue.
    pub refused: Vec<u64>,
    /// Numbers (from 0) of the operations that could not be applied, ascending.
    pub refused_ops: Vec<usize>,
}

/// New messages of one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrival {
    /// Topic.
    pub topic: Arc<str>,
    /// Queue within the topic.
    pub queue_id: i32,
    /// Queue offset of the first new message.
    pub first: u64,
    /// The queue's new maximum offset.
    pub queue_offset_end: u64,
    /// Tags code of each new message, in order.
    pub tags_codes: Vec<i64>,
    /// Bytes of the new messages' records.
    pub bytes: u64,
}

/// Is told about changes after they have become visible. Called on the task that applies: must
/// be quick and must not block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// Messages arrived.
    fn arrived(&self, arrivals: &[Arrival]);
    /// Topics were created, changed or deleted, or the group's `brokerName` or feature level
    /// changed.
    fn topics_changed(&self) {}

    /// A row of [`table::QUOTAS`] changed.
    fn quotas_changed(&self) {}
}

/// An entry's decoded content. Decoding needs no lock, so it is done before the tables are locked.
pub(super) struct Parsed<'a> {
    time_ms: i64,
    ops: Vec<Op>,
    records: std::ops::Range<usize>,
    refused: Vec<u64>,
    entry: &'a StoredEntry,
}

pub(super) struct ParsedRecord<'a> {
    topic: &'a str,
    queue_id: i32,
    queue_offset: u64,
    unit: Unit,
}

/// Decodes an entry, and appends its records to `records`.
pub(super) fn parse<'a>(
    entry: &'a StoredEntry,
    records: &mut Vec<ParsedRecord<'a>>,
) -> Result<Parsed<'a>> {
    let mut parsed = Parsed {
        time_ms: 0,
        ops: Vec::new(),
        records: records.len()..records.len(),
        refused: Vec::new(),
        entry,
    };
    match entry.kind {
        EntryKind::Blank | EntryKind::Membership => return Ok(parsed),
        EntryKind::Data => {}
    }
    if entry.command_len > 0 {
        let command = Command::decode(entry.command()).map_err(|error| Error::Malformed {
            what: format!("entry {}: {error}", entry.id),
        })?;
        parsed.time_ms = command.time_ms;
        parsed.ops = command.ops;
    }
    // A record of a step that cannot be used keeps its place in `records`: without it the step
    // would be given a record that follows.
    let mut of_steps = parsed.ops.iter().map(records_of).sum::<usize>();
    let mut rest = entry.records_slice();
    let mut position = entry.records_position();
    while !rest.is_empty() {
        let total = u32_at(rest, 0).map_or(0, |total| total as usize);
        let Some((bytes, after)) = rest.split_at_checked(total).filter(|_| total >= RECORD_MIN)
        else {
            tracing::error!(entry = %entry.id, position, "rejected a record with a wrong size");
            parsed.refused.push(position);
            break;
        };
        rest = after;
        let in_step = of_steps > 0;
        of_steps = of_steps.saturating_sub(1);
        match RecordRef::parse(bytes) {
            Ok(record) if in_step && !sys_flag::is_queued(record.sys_flag()) => {
                records.push(ParsedRecord::unusable(position));
            }
            Err(_) if in_step => records.push(ParsedRecord::unusable(position)),
            Err(error) => {
                tracing::error!(entry = %entry.id, position, %error, "rejected a malformed record");
                parsed.refused.push(position);
            }
            // A half message or a rolled-back one is in no queue: it is read by its physical offset
            // only.
            Ok(record) if !sys_flag::is_queued(record.sys_flag()) => {}
            Ok(record) => records.push(ParsedRecord {
                topic: record.topic(),
                queue_id: record.queue_id(),
                queue_offset: record.queue_offset(),
                unit: Unit {
                    physical_offset: position,
                    size: total as u32,
                    tags_code: record.property(properties::TAGS).map_or(0, tags_code),
                    checksum: checksum(bytes),
                },
            }),
        }
        position += total as u64;
    }
    parsed.records.end = records.len();
    Ok(parsed)
}

impl ParsedRecord<'_> {
    /// Stands for a record of a step that cannot be in a queue, so that the step is refused. No
    /// proposer makes such a record.
    fn unusable(position: u64) -> Self {
        ParsedRecord {
            topic: "",
            queue_id: -1,
            queue_offset: u64::MAX,
            unit: Unit {
                physical_offset: position,
                ..Unit::default()
            },
        }
    }
}

/// How many of the entry's records belong to an operation.
fn records_of(op: &Op) -> usize {
    match op {
        Op::Step(step) => step.records as usize,
        _ => 0,
    }
}

/// Whether a topic or group may have this name.
fn is_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_MAX
}

/// A valid write of a row, with its complete key.
struct RowWrite<'a> {
    table: u16,
    key: Cow<'a, [u8]>,
    value: Option<&'a [u8]>,
    /// The key names a record of the same step, so no row has it yet.
    is_new: bool,
}

impl<'a> RowWrite<'a> {
    /// `None` for an invalid write: every member refuses its step.
    fn parse(write: &'a Write, records: &[ParsedRecord<'_>]) -> Option<RowWrite<'a>> {
        let table = u16::try_from(write.table).ok()?;
        let key = match write.record {
            Some(nth) => {
                let record = records.get(nth as usize)?;
                table::record_key(&write.key, record.unit.physical_offset).into()
            }
            None => Cow::Borrowed(&*write.key),
        };
        let names_record = table < table::RECORDS_FROM || table::record_of(&key).is_some();
        (key.len() <= NAME_MAX && table != table::NEEDED && names_record).then_some(RowWrite {
            table,
            key,
            value: write.value.as_deref(),
            is_new: write.record.is_some(),
        })
    }
}

/// The key that a write adds to the index of deduplicated sends.
fn added_key<'a>(write: &'a Write, records: &[ParsedRecord<'_>]) -> Option<dedup::Key<'a>> {
    let is_key = write.table == u32::from(table::DEDUP) && write.value.is_some();
    let record = records.get(write.record.filter(|_| is_key)? as usize)?;
    dedup::Key::at(&write.key, record.unit.physical_offset)
}

/// What the observer is told after a call of apply.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) arrivals: Vec<Arrival>,
    pub(super) topics: bool,
    pub(super) quotas: bool,
    /// Number of writes to rows of pending records.
    pub(super) pending_writes: u64,
    /// Bytes charged for new pending records.
    pub(super) pending_bytes: u64,
}

impl Changes {
    fn count_pending(&mut self, writes: &[RowWrite<'_>], records: &[ParsedRecord<'_>]) {
        let rows = || writes.iter().filter(|row| row.table >= table::RECORDS_FROM);
        let count = rows().count() as u64;
        self.pending_writes += count;
        // A step that also deletes a row replaces one pending record with another.
        if count > 0 && rows().all(|row| row.is_new) {
            let sizes = records.iter().map(|record| u64::from(record.unit.size));
            self.pending_bytes += sizes.sum::<u64>() + count * PENDING_OVERHEAD;
        }
    }
}

/// One call of apply, with the tables locked.
pub(super) struct Call<'t> {
    pub(super) tables: &'t mut Tables,
    /// Number of the call.
    pub(super) call: u64,
    /// Whether there is an observer of arrivals.
    pub(super) observed: bool,
    pub(super) changes: Changes,
}

impl Call<'_> {
    pub(super) fn entry(&mut self, parsed: Parsed<'_>, records: &[ParsedRecord<'_>]) -> Applied {
        let entry = parsed.entry;
        let mut applied = Applied {
            id: entry.id,
            refused: parsed.refused,
            refused_ops: Vec::new(),
        };
        let mut records = records.get(parsed.records).unwrap_or_default();
        if parsed.time_ms > 0 {
            let Tables { dedup, topics, .. } = &mut *self.tables;
            dedup.advance(parsed.time_ms, topics);
        }
        for (nth, op) in parsed.ops.into_iter().enumerate() {
            let is_applied = match op {
                Op::Step(step) => {
                    let count = records.len().min(step.records as usize);
                    let (own, others) = records.split_at(count);
                    records = others;
                    let is_applied = self.step(&step, own);
                    if is_applied {
                        self.raise_timer_time(&step, parsed.time_ms);
                    } else {
                        let places = own.iter().map(|record| record.unit.physical_offset);
                        applied.refused.extend(places);
                    }
                    is_applied
                }
                op => self.op(op, entry, parsed.time_ms),
            };
            if !is_applied {
                applied.refused_ops.push(nth);
            }
        }
        let refused = applied.refused.len();
        for record in records {
            if !self.record(record) {
                applied.refused.push(record.unit.physical_offset);
            }
        }
        if refused > 0 {
            applied.refused.sort_unstable();
        }
        if entry.kind == EntryKind::Membership {
            self.tables.meta.membership = Some((entry.id, entry.body().to_vec()));
        }
        self.tables.note_term(entry.id.term);
        self.tables.meta.applied = Some(entry.id);
        self.tables.meta.applied_end = entry.end();
        self.tables.dirty.any = true;
        applied
    }

    /// Applies a step with its records, or nothing of it; false when it is refused.
    fn step(&mut self, step: &Step, records: &[ParsedRecord<'_>]) -> bool {
        let (mut writes, mut keys) = (Vec::new(), Vec::new());
        for write in &step.writes {
            if let Some(key) = added_key(write, records) {
                keys.push(key);
            } else if let Some((topic, packed)) = dedup::Key::unpack(write) {
                keys.reserve(records.len());
                for (fingerprint, nth) in packed {
                    let Some(record) = records.get(nth as usize) else {
                        return false;
                    };
                    let position = record.unit.physical_offset;
                    keys.push(dedup::Key {
                        fingerprint,
                        topic,
                        position,
                    });
                }
            } else if let Some(row) = RowWrite::parse(write, records) {
                writes.push(row);
            } else {
                return false;
            }
        }
        if records.len() != step.records as usize || !self.are_next(records) {
            return false;
        }
        for record in records {
            let is_added = self.record(record);
            assert!(is_added, "a step is applied as a whole");
        }
        self.changes.count_pending(&writes, records);
        for write in writes {
            self.write(&write);
        }
        self.tables.dedup.add(&keys);
        true
    }

    fn raise_timer_time(&mut self, step: &Step, time_ms: i64) {
        let tables = &mut *self.tables;
        let is_timer = |write: &Write| write.table == u32::from(table::TIMERS);
        if tables.feature_level >= table::FEATURE_LEVEL_RELOCATION
            && time_ms > tables.timer_time_ms
            && step.writes.iter().any(is_timer)
        {
            tables.timer_time_ms = time_ms;
            let value = time_ms.to_be_bytes();
            tables
                .rows
                .put(table::GROUP, table::TIMER_TIME, &value, false);
        }
    }

    /// Whether each record has the next offset of its queue, once those before it are added.
    fn are_next(&self, records: &[ParsedRecord<'_>]) -> bool {
        let next = |record: &ParsedRecord<'_>| {
            let queue = self.tables.queue(record.topic, record.queue_id);
            queue.map_or(0, |queue| queue.bounds.max)
        };
        if let [record] = records {
            return record.queue_offset == next(record);
        }
        let mut queues = HashMap::with_capacity_and_hasher(QUEUES_USUAL, RandomState::default());
        records.iter().all(|record| {
            let queue = queues.entry((record.topic, record.queue_id));
            let next = queue.or_insert_with(|| next(record));
            let is_next = *next == record.queue_offset;
            *next += 1;
            is_next
        })
    }

    fn write(&mut self, write: &RowWrite<'_>) {
        let RowWrite {
            table,
            key,
            value,
            is_new,
        } = write;
        if *table == table::DEDUP {
            if let (Some(key), None) = (dedup::Key::decode(key), value) {
                self.tables.dedup.remove(key);
            }
            return;
        }
        if *table == table::ARCHIVE {
            return self.tables.write_archive(key, *value);
        }
        match value {
            Some(value) => self.tables.rows.put(*table, key, value, *is_new),
            None => self.tables.rows.delete(*table, key),
        }
        // This table has the `brokerName` under which members are registered: they have to register
        // anew, as after a change of topics.
        self.changes.topics |= *table == table::GROUP;
        self.changes.quotas |= *table == table::QUOTAS;
        if (*table, &**key) == (table::GROUP, table::FEATURE_LEVEL) {
            let level = value.and_then(|value| u32_at(value, 0));
            self.tables.feature_level = level.unwrap_or(1);
        }
    }

    /// Adds the record's unit to its queue; false when its offset is not the next.
    fn record(&mut self, record: &ParsedRecord<'_>) -> bool {
        let tables = &mut *self.tables;
        if record.queue_offset == 0 {
            tables.queue_or_new(record.topic, record.queue_id, 0);
        }
        let queues = tables.queues.get_mut(record.topic);
        let Some((topic, queue)) = queues.and_then(|queues| queues.named(record.queue_id)) else {
            return false;
        };
        if queue.bounds.max != record.queue_offset {
            return false;
        }
        // An older member that is seeded from this one would take a checksum for the tags code.
        let has_checksums = tables.feature_level >= table::FEATURE_LEVEL_CHECKSUMS;
        queue.push(Unit {
            checksum: record.unit.checksum * u32::from(has_checksums),
            ..record.unit
        });
        tables.unpersisted_units += 1;
        if !queue.dirty {
            queue.dirty = true;
            tables.dirty.queues.push((topic.clone(), record.queue_id));
        }
        if self.observed {
            let arrivals = &mut self.changes.arrivals;
            if queue.arrival.call != self.call {
                queue.arrival = ArrivalMark {
                    call: self.call,
                    nth: arrivals.len(),
                };
                arrivals.push(Arrival {
                    topic: topic.clone(),
                    queue_id: record.queue_id,
                    first: record.queue_offset,
                    queue_offset_end: record.queue_offset,
                    tags_codes: Vec::new(),
                    bytes: 0,
                });
            }
            if let Some(arrival) = arrivals.get_mut(queue.arrival.nth) {
                arrival.queue_offset_end = queue.bounds.max;
                arrival.tags_codes.push(record.unit.tags_code);
                arrival.bytes += u64::from(record.unit.size);
            }
        }
        true
    }

    /// Applies an operation; false when it is refused, by every member.
    fn op(&mut self, op: Op, entry: &StoredEntry, time_ms: i64) -> bool {
        let term = entry.id.term.cast_signed();
        let tables = &mut *self.tables;
        match op {
            Op::PutTopic(put) => {
                let config = body::from_json::<TopicConfig>(&put.config_json);
                let Some(config) = config.ok().filter(|config| is_name(&config.topic_name)) else {
                    return false;
                };
                let name: Arc<str> = match tables.topics.get_key_value(&*config.topic_name) {
                    Some((name, _)) => name.clone(),
                    None => {
                        // Messages that were under way when a topic of this name was deleted have
                        // made queues again. The new topic begins without them.
                        tables.drop_messages(&config.topic_name);
                        Arc::from(&*config.topic_name)
                    }
                };
                tables.topics.insert(name.clone(), Arc::new(config));
                tables.topic_changed(name, term, time_ms);
                self.changes.topics = true;
            }
            Op::DeleteTopic(delete) => {
                tables.drop_messages(&delete.topic);
                tables.write_archive(&archive::topic_key(&delete.topic), None);
                if let Some((name, _)) = tables.topics.remove_entry(&*delete.topic) {
                    tables.topic_changed(name, term, time_ms);
                    self.changes.topics = true;
                }
            }
            Op::PutGroup(put) => {
                let config = body::from_json::<SubscriptionGroupConfig>(&put.config_json);
                let Some(config) = config.ok().filter(|config| is_name(&config.group_name)) else {
                    return false;
                };
                let name: Arc<str> = match tables.groups.get_key_value(&*config.group_name) {
                    Some((name, _)) => name.clone(),
                    None => Arc::from(&*config.group_name),
                };
                tables.dirty.groups.insert(name.clone());
                tables.groups.insert(name, Arc::new(config));
                tables.meta.group_version.advance(term, time_ms);
            }
            Op::DeleteGroup(delete) => {
                if let Some((name, _)) = tables.groups.remove_entry(&*delete.group) {
                    tables.dirty.groups.insert(name);
                    tables.meta.group_version.advance(term, time_ms);
                }
                if delete.clean_offset {
                    tables.drop_offsets(&delete.group);
                }
            }
            Op::SaveOffsets(save) => {
                let mut rows = save.rows.iter();
                if !rows.all(|row| is_name(&row.group) && is_name(&row.topic)) {
                    return false;
                }
                for row in save.rows {
                    // An offset may be saved after its topic was deleted. If it were kept, and the
                    // topic created again, the group would not begin with the first message.
                    if tables.knows_topic(&row.topic) {
                        let OffsetRow {
                            group,
                            topic,
                            queue_id,
                            offset,
                            reset,
                        } = &row;
                        tables.save_offset(group, topic, *queue_id, *offset, *reset);
                    }
                }
            }
            Op::PutKv(put) => {
                if put.namespace.len() > NAME_MAX || put.key.len() > NAME_MAX {
                    return false;
                }
                let (namespace, key): (Arc<str>, Arc<str>) = (put.namespace.into(), put.key.into());
                let rows = tables.kv.entry(namespace.clone()).or_default();
                rows.insert(key.clone(), put.value.into());
                tables.dirty.kv.insert((namespace, key));
            }
            Op::DeleteKv(delete) => {
                if let Some(rows) = tables.kv.get_mut(&*delete.namespace)
                    && rows.remove(&*delete.key).is_some()
                {
                    if rows.is_empty() {
                        tables.kv.remove(&*delete.namespace);
                    }
                    let key = (delete.namespace.into(), delete.key.into());
                    tables.dirty.kv.insert(key);
                }
            }
            // No leader proposes a position behind the entry that carries the trim.
            Op::TrimLog(trim) if trim.position > entry.position => return false,
            Op::TrimLog(trim) => tables.trim_to(trim.position),
            Op::StartQueue(start) => {
                return is_name(&start.topic)
                    && start.offset <= OFFSET_MAX
                    && tables.start_queue(&start.topic, start.queue_id, start.offset);
            }
            Op::Expire(expire) => {
                let topic = Arc::from(expire.topic);
                for (queue_id, min) in expire.minimums {
                    tables.raise_min(&topic, queue_id, min);
                    tables.expire_archived(&topic, queue_id, min);
                }
            }
            Op::Step(step) => return self.step(&step, &[]),
        }
        true
    }
}
