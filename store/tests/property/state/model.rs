//! What the state should be, as plain lists.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use raftmq_proto::body::{DataVersion, SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::command::Op;
use raftmq_proto::message::record::{self, NewRecord, RecordRef};
use raftmq_proto::message::{properties, sys_flag};
use raftmq_proto::table;
use raftmq_store::{Boundary, LogId, QueueBounds, State, Unit};

use crate::Random;

pub(crate) const TOPICS: [&str; 4] = ["A", "B", "TopicC", "%RETRY%group"];
pub(crate) const GROUPS: [&str; 2] = ["g", "h"];
pub(crate) const QUEUES: i32 = 3;
pub(crate) const KEYS: [&str; 3] = ["k0", "k1", "k2"];
pub(crate) const TAGS: [&str; 3] = ["", "a", "b"];
/// Queue units in a row of the database.
const BLOCK_UNITS: u64 = 256;
/// A replicated table whose keys name records.
pub(crate) const TABLE: u16 = 300;

/// A message as it was sent.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) topic: usize,
    pub(crate) queue_id: i32,
    /// Its queue offset is not the next one.
    pub(crate) is_misplaced: bool,
    /// Its bytes are damaged, so that they are no record.
    pub(crate) is_damaged: bool,
    pub(crate) sys_flag: i32,
    pub(crate) key: Option<usize>,
    pub(crate) tag: usize,
}

impl Sent {
    /// Whether this is a half message or a rolled-back one, which is in no queue.
    fn is_half(&self) -> bool {
        let half = [
            sys_flag::TRANSACTION_PREPARED_TYPE,
            sys_flag::TRANSACTION_ROLLBACK_TYPE,
        ];
        half.contains(&self.sys_flag)
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.is_damaged || (self.is_misplaced && !self.is_half())
    }

    pub(crate) fn is_queued(&self) -> bool {
        !self.is_refused() && !self.is_half()
    }
}

/// A message in its queue.
#[derive(Clone)]
struct Message {
    unit: Unit,
    time_ms: i64,
    key: Option<usize>,
}

/// Everything a queue ever had.
#[derive(Clone, Default)]
struct Queue {
    has_expired: bool,
    start: u64,
    messages: Vec<Message>,
}

#[derive(Clone, Default)]
pub(crate) struct Model {
    topics: BTreeMap<String, TopicConfig>,
    topic_version: DataVersion,
    groups: BTreeMap<String, SubscriptionGroupConfig>,
    group_version: DataVersion,
    pub(crate) membership: Option<(LogId, Vec<u8>)>,
    offsets: BTreeMap<(String, String, i32), i64>,
    kv: BTreeMap<String, Vec<u8>>,
    queues: BTreeMap<(String, i32), Queue>,
    pub(crate) log_start: u64,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Queue {
    fn bounds(&self, log_start: u64) -> QueueBounds {
        let is_gone = |message: &&Message| message.unit.physical_offset < log_start;
        let gone = self.messages.iter().filter(is_gone).count() as u64;
        QueueBounds {
            min: self.start + gone,
            max: self.start + self.messages.len() as u64,
        }
    }
}

impl Model {
    pub(crate) fn next(&self, topic: usize, queue_id: i32) -> u64 {
        let queue = self.queues.get(&(TOPICS[topic].to_owned(), queue_id));
        queue.map_or(0, |queue| queue.start + queue.messages.len() as u64)
    }

    /// Applies an operation of an entry; false when it has to be refused.
    pub(crate) fn apply(&mut self, op: &Op, position: u64, term: u64, time_ms: i64) -> bool {
        let term = term as i64;
        match op {
            Op::PutTopic(put) => {
                let Ok(config) = TopicConfig::from_json(&put.config_json) else {
                    return false;
                };
                let name = config.topic_name.clone();
                if self.topics.insert(name.clone(), config).is_none() {
                    self.forget(&name);
                }
                self.topic_version.advance(term, time_ms);
            }
            Op::DeleteTopic(delete) => {
                if self.topics.remove(&delete.topic).is_some() {
                    self.topic_version.advance(term, time_ms);
                }
                self.forget(&delete.topic);
            }
            Op::PutGroup(put) => {
                let config = SubscriptionGroupConfig::from_json(&put.config_json);
                let config = config.expect("made here");
                self.groups.insert(config.group_name.clone(), config);
                self.group_version.advance(term, time_ms);
            }
            Op::DeleteGroup(delete) => {
                if self.groups.remove(&delete.group).is_some() {
                    self.group_version.advance(term, time_ms);
                }
                if delete.clean_offset {
                    self.offsets.retain(|(group, ..), _| *group != delete.group);
                }
            }
            Op::SaveOffsets(save) => {
                for row in &save.rows {
                    let has_queue = self.queues.keys().any(|(topic, _)| *topic == row.topic);
                    if has_queue || self.topics.contains_key(&row.topic) {
                        let key = (row.group.clone(), row.topic.clone(), row.queue_id);
                        let saved = self.offsets.entry(key).or_insert(row.offset);
                        *saved = if row.reset {
                            row.offset
                        } else {
                            row.offset.max(*saved)
                        };
                    }
                }
            }
            Op::PutKv(put) => drop(self.kv.insert(put.key.clone(), put.value.clone())),
            Op::DeleteKv(delete) => drop(self.kv.remove(&delete.key)),
            Op::TrimLog(trim) if trim.position > position => return false,
            Op::TrimLog(trim) => self.log_start = self.log_start.max(trim.position),
            Op::StartQueue(start) => {
                let queue = self.queues.entry((start.topic.clone(), start.queue_id));
                let queue = queue.or_default();
                if !queue.messages.is_empty() || queue.has_expired {
                    return false;
                }
                queue.start = start.offset;
            }
            Op::Expire(expire) => {
                for (id, min) in &expire.minimums {
                    if let Some(queue) = self.queues.get_mut(&(expire.topic.clone(), *id))
                        && (queue.start..=queue.bounds(0).max).contains(min)
                    {
                        queue.has_expired |= *min > queue.start;
                        queue.messages.drain(..(min - queue.start) as usize);
                        queue.start = *min;
                    }
                }
            }
            Op::Step(step) => {
                for write in &step.writes {
                    match &write.value {
                        Some(value) => self.rows.insert(write.key.clone(), value.clone()),
                        None => self.rows.remove(&write.key),
                    };
                }
            }
        }
        true
    }

    fn forget(&mut self, topic: &str) {
        self.queues.retain(|(name, _), _| name != topic);
        self.offsets.retain(|(_, name, _), _| name != topic);
    }

    /// Adds a message to its queue. `unit` has its position in the log.
    pub(crate) fn push(&mut self, sent: &Sent, unit: Unit, time_ms: i64) {
        let queue = (TOPICS[sent.topic].to_owned(), sent.queue_id);
        let key = sent.key;
        let message = Message { unit, time_ms, key };
        self.queues.entry(queue).or_default().messages.push(message);
    }

    /// Compares everything that can be read.
    pub(crate) fn compare(&self, state: &State, random: &mut Random) {
        let topics: Vec<_> = self.topics.values().cloned().map(Arc::new).collect();
        assert_eq!(state.topics(), topics);
        assert_eq!(state.topic_version(), self.topic_version);
        let groups: Vec<_> = self.groups.values().cloned().map(Arc::new).collect();
        assert_eq!(state.groups(), groups);
        assert_eq!(state.group_version(), self.group_version);
        assert_eq!(state.membership(), self.membership);
        assert_eq!(state.log_start(), self.log_start);
        let rows: Vec<_> = self.rows.clone().into_iter().collect();
        assert_eq!(state.rows(TABLE, &[], usize::MAX).expect("rows"), rows);
        let needed = rows.iter().filter_map(|(key, _)| table::record_of(key));
        assert_eq!(state.oldest_needed().expect("rows"), needed.min());
        for group in GROUPS {
            let saved = state.offsets_of_group(group).into_iter();
            let saved: Vec<_> = saved
                .map(|(t, q, o)| ((group.to_owned(), t.to_string(), q), o))
                .collect();
            let expected = self.offsets.clone().into_iter();
            assert_eq!(
                saved,
                expected.filter(|row| row.0.0 == group).collect::<Vec<_>>()
            );
        }
        let kv: Vec<_> = state.kv_of("ns").into_iter().collect();
        let expected = self
            .kv
            .iter()
            .map(|(k, v)| (k.as_str().into(), v.as_slice().into()));
        assert_eq!(kv, expected.collect::<Vec<_>>());
        for topic in TOPICS {
            let saved = |group: &&str| {
                self.offsets
                    .keys()
                    .any(|(g, t, _)| g == group && t == topic)
            };
            let groups = GROUPS.into_iter().filter(saved).map(Arc::from);
            assert_eq!(state.groups_of_topic(topic), groups.collect::<Vec<_>>());
            for queue_id in 0..QUEUES {
                let queue = self.queues.get(&(topic.to_owned(), queue_id));
                self.compare_queue(state, topic, queue_id, queue, random);
            }
        }
    }

    /// The least and the most rows that the queues' units may take in a swept database: the last row of a queue whose messages are
    /// all gone may be there or not.
    pub(crate) fn rows_of_units(&self) -> (u64, u64) {
        let bounds = self.queues.values().map(|q| q.bounds(self.log_start));
        bounds.fold((0, 0), |(least, most), QueueBounds { min, max }| {
            let rows = max.div_ceil(BLOCK_UNITS) - min / BLOCK_UNITS;
            let needed = if min == max { 0 } else { rows };
            (least + needed, most + rows)
        })
    }

    fn compare_queue(
        &self,
        state: &State,
        topic: &str,
        queue_id: i32,
        queue: Option<&Queue>,
        random: &mut Random,
    ) {
        let none = Queue::default();
        let queue = queue.unwrap_or(&none);
        let QueueBounds { min, max } = queue.bounds(self.log_start);
        assert_eq!(state.next_offset(topic, queue_id), max);
        assert_eq!(
            state.queue_bounds(topic, queue_id),
            QueueBounds { min, max }
        );
        let there = &queue.messages[(min - queue.start) as usize..];
        let ok = "no part of the database is damaged";
        let units = state.units(topic, queue_id, min, usize::MAX).expect(ok);
        assert_eq!(
            units,
            there.iter().map(|message| message.unit).collect::<Vec<_>>()
        );
        for from in [min.wrapping_sub(1), max] {
            assert!(state.units(topic, queue_id, from, 9).expect(ok).is_empty());
        }
        if there.is_empty() {
            return;
        }
        let at = random.below(there.len() as u64);
        let part = state.units(topic, queue_id, min + at, 7).expect(ok);
        let until = units.len().min(at as usize + 7);
        assert_eq!(part, units[at as usize..until]);
        let message = &there[at as usize];
        let bytes = state.record(&message.unit).expect("it is there");
        let record = RecordRef::parse(&bytes).expect("it is a record");
        assert_eq!((record.topic(), record.queue_id()), (topic, queue_id));
        assert_eq!(record.queue_offset(), min + at);
        let time = message.time_ms;
        let found = state.offset_by_time(topic, queue_id, time, Boundary::Lower);
        let first = there.partition_point(|message| message.time_ms < time) as u64;
        assert_eq!(found.expect(ok), min + first);
        let found = state.offset_by_time(topic, queue_id, time, Boundary::Upper);
        let after = there.partition_point(|message| message.time_ms <= time) as u64;
        assert_eq!(found.expect(ok), min + after - 1);
        if let Some(gone) = queue.messages[..(min - queue.start) as usize].last() {
            assert!(state.record(&gone.unit).is_err(), "it was given up");
        }
    }

    /// Compares a query for a random key.
    pub(crate) fn query(&self, state: &State, random: &mut Random, now_ms: i64) {
        let topic = TOPICS[random.below(TOPICS.len() as u64) as usize];
        let key = random.below(KEYS.len() as u64) as usize;
        let begin = random.below(now_ms as u64 + 1) as i64;
        let end = begin + random.below(now_ms as u64 + 1) as i64;
        let max = [1, 10, 1000][random.below(3) as usize];
        let queues = self.queues.iter().filter(|((name, _), _)| name == topic);
        let messages = queues.flat_map(|(_, queue)| &queue.messages);
        let wanted = messages.filter(|message| {
            message.key == Some(key)
                && (begin..=end).contains(&message.time_ms)
                && message.unit.physical_offset >= self.log_start
        });
        let mut expected: Vec<u64> = wanted.map(|m| m.unit.physical_offset).collect();
        expected.sort_unstable_by(|a, b| b.cmp(a));
        expected.truncate(max);
        let found = state.query(topic, KEYS[key], max, begin, end);
        assert_eq!(found.expect("nothing is damaged").offsets, expected);
    }
}

/// Appends a message's record to an entry's body.
pub(crate) fn put(out: &mut BytesMut, sent: &Sent, offset: u64, time_ms: i64) -> u32 {
    let host = "127.0.0.1:10911".parse().expect("an address");
    let key = sent.key.map(|key| (properties::KEYS, KEYS[key]));
    let tag = Some((properties::TAGS, TAGS[sent.tag])).filter(|_| sent.tag > 0);
    let new = NewRecord {
        queue_id: sent.queue_id,
        sys_flag: sent.sys_flag,
        properties: &properties::encode(key.into_iter().chain(tag)),
        ..NewRecord::new(host, TOPICS[sent.topic], b"")
    };
    let at = out.len();
    new.encode(out).expect("it is small");
    let record = &mut out[at..];
    record::stamp_queue_offset(record, offset);
    record::stamp_store_timestamp(record, time_ms);
    if sent.is_damaged {
        record[4] ^= 1;
    }
    (out.len() - at) as u32
}
