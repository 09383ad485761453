//! Messages that still wait in the source: for their time, or for the end of their transaction.
//!
//! | a message of | has ended when |
//! |---|---|
//! | `SCHEDULE_TOPIC_XXXX` | its offset is below that of its delay level in `delayOffset.json` |
//! | `rmq_sys_wheel_timer` | the log has it once more in its own queue, or a message that recalls it |
//! | `RMQ_SYS_TRANS_HALF_TOPIC` | the log has it once more, committed, or an operation record that names it; or the group that checks transactions is past it |
//!
//! The record that shows that a message has ended always stands behind the message in the log. So the first pass keeps the messages that
//! have not ended so far, some 30 bytes each, and the second pass writes a row for each one that is left.

use std::borrow::Cow;
use std::collections::hash_map::{DefaultHasher, Entry};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{Hash, Hasher};

use raftmq_broker::config::later::DelayConfig;
use raftmq_broker::timers::due::Due;
use raftmq_broker::transactions;
use raftmq_proto::command::Write;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, properties, sys_flag};
use serde::Serialize;

use super::plan::Plan;
use super::tables::Tables;

/// The group whose offset tells up to where RocketMQ has dealt with half messages.
const TRANSACTION_GROUP: &str = "CID_RMQ_SYS_TRANS";
/// Tag of operation records that name half messages whose transactions have ended.
const ENDED: &str = "d";
/// RocketMQ rounds times down to multiples of this: the default of `timerPrecisionMs`, which hardly anybody changes.
const TIMER_PRECISION_MS: i64 = 1000;

/// How many messages wait.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// For a delay level, consumers' retries among them.
    pub(crate) delayed: u64,
    /// For a time of their own.
    pub(crate) timed: u64,
    /// For the end of their transaction.
    pub(crate) half: u64,
}

impl Counts {
    pub(crate) fn text(self) -> String {
        format!(
            "{} with a delay level, {} scheduled, {} in open transactions",
            self.delayed, self.timed, self.half
        )
    }
}

/// See the module's description.
pub(super) struct Waiting {
    delays: DelayConfig,
    /// For each queue of delayed messages, the new offset from which on they wait.
    delayed: BTreeMap<i32, u64>,
    timed: Timed,
    halves: Halves,
    pub(super) counts: Counts,
}

impl Waiting {
    pub(super) fn new(delays: DelayConfig) -> Waiting {
        Waiting {
            delays,
            delayed: BTreeMap::new(),
            timed: Timed::default(),
            halves: Halves::default(),
            counts: Counts::default(),
        }
    }

    /// First pass: notes a message that stands at the physical offset `at` of the source.
    pub(super) fn look(&mut self, record: &RecordRef<'_>, at: u64) {
        match record.topic() {
            name::SCHEDULE_TOPIC => {}
            name::TIMER_TOPIC => self.timed.stored(record),
            name::TRANS_HALF_TOPIC => self.halves.stored(record, at),
            name::TRANS_OP_HALF_TOPIC => self.halves.named(record),
            _ => self.timed.delivered(record),
        }
        let transaction = sys_flag::transaction_type(record.sys_flag());
        if transaction == sys_flag::TRANSACTION_COMMIT_TYPE {
            self.halves.ended(transaction_of(record));
        }
    }

    /// After the first pass: determines which messages still wait.
    pub(super) fn find_waiting(&mut self, plan: &Plan, tables: &Tables) {
        for (queue_id, queue) in plan.topics.get(name::SCHEDULE_TOPIC).into_iter().flatten() {
            let done = tables.delays.get(&queue_id.saturating_add(1));
            let done = queue.moved(done.copied().unwrap_or(0));
            let from = u64::try_from(done).unwrap_or(0).max(queue.start());
            self.delayed.insert(*queue_id, from);
            self.counts.delayed += queue.end().saturating_sub(from);
        }
        self.counts.timed = self.timed.waiting.values().copied().map(u64::from).sum();
        self.halves.find_open(tables);
        self.counts.half = self.halves.open.len() as u64;
    }

    /// Second pass: the row of a message if it waits. `queue_offset` is the message's offset in the new store.
    pub(super) fn row(
        &mut self,
        record: &RecordRef<'_>,
        at: u64,
        queue_offset: u64,
    ) -> Option<Write> {
        let due = match record.topic() {
            name::SCHEDULE_TOPIC => {
                let from = self.delayed.get(&record.queue_id())?;
                let level = record.queue_id().saturating_add(1);
                (queue_offset >= *from)
                    .then(|| Due::at_level(level, &self.delays, record.store_timestamp()))?
            }
            name::TIMER_TOPIC => self.timed.take(record).then(|| Due {
                at_ms: asked_ms(record),
                level: 0,
            })?,
            name::TRANS_HALF_TOPIC => {
                let checks = record.property(properties::TRANSACTION_CHECK_TIMES);
                let checks = checks.and_then(|text| text.parse().ok()).unwrap_or(0);
                let is_open = self.halves.open.remove(&at);
                return is_open.then(|| transactions::checked_row(0, checks));
            }
            _ => return None,
        };
        let unique_key = record.property(properties::UNIQ_KEY);
        Some(due.row(0, unique_key.unwrap_or_default()))
    }
}

/// Messages with a time of their own.
#[derive(Default)]
struct Timed {
    /// Number of waiting messages by [`identity`].
    waiting: HashMap<u64, u32>,
    recalled: HashSet<u64>,
}

impl Timed {
    fn stored(&mut self, record: &RecordRef<'_>) {
        if let Some(recalled) = record.property(properties::TIMER_DEL_UNIQKEY) {
            let topic = real_topic(record);
            // Since RocketMQ 5.3.3 the topic stands before the key.
            let key = recalled.strip_prefix(topic);
            let key = key.and_then(|rest| rest.strip_prefix('+'));
            let recalled = identity(rounded_ms(record), topic, key.unwrap_or(recalled));
            self.waiting.remove(&recalled);
            self.recalled.insert(recalled);
            return;
        }
        let identity = timed_of(record);
        if self.recalled.contains(&identity) {
            return;
        }
        // While the time of a message is far away, RocketMQ stores another copy of it every other day.
        let is_copy = record.property(properties::TIMER_ROLL_TIMES).is_some();
        let count = self.waiting.entry(identity).or_default();
        if !is_copy || *count == 0 {
            *count += 1;
        }
    }

    fn delivered(&mut self, record: &RecordRef<'_>) {
        if !self.waiting.is_empty() && record.property(properties::TIMER_OUT_MS).is_some() {
            self.take(record);
        }
    }

    /// Removes one waiting message with the record's identity; false if none waits. Of several copies the first gets the row: they are
    /// alike.
    fn take(&mut self, record: &RecordRef<'_>) -> bool {
        if record.property(properties::TIMER_DEL_UNIQKEY).is_some() {
            return false;
        }
        let Entry::Occupied(mut count) = self.waiting.entry(timed_of(record)) else {
            return false;
        };
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
        true
    }
}

/// Queue, queue offset and physical offset of a half message in the source.
type Place = (i32, u64, u64);

/// Half messages whose transactions have not ended.
#[derive(Default)]
struct Halves {
    /// The copies of each half message by [`identity`], in the order of the log: RocketMQ stores
    /// another copy each time it asks the producer.
    copies: HashMap<u64, Vec<Place>>,
    identities: BTreeMap<Place, u64>,
    /// After the first pass: physical offsets of the half messages whose transactions are open.
    open: HashSet<u64>,
}

impl Halves {
    fn stored(&mut self, record: &RecordRef<'_>, at: u64) {
        let place = (record.queue_id(), record.queue_offset(), at);
        let identity = transaction_of(record);
        self.copies.entry(identity).or_default().push(place);
        self.identities.insert(place, identity);
    }

    /// An operation record names the queue offsets of half messages, separated by commas.
    fn named(&mut self, record: &RecordRef<'_>) {
        if record.property(properties::TAGS) != Some(ENDED) {
            return;
        }
        let offsets = std::str::from_utf8(record.body()).unwrap_or_default();
        let offsets = offsets
            .split(',')
            .filter_map(|text| text.trim().parse().ok());
        for offset in offsets {
            let queue_id = record.queue_id();
            let mut named = self
                .identities
                .range((queue_id, offset, 0)..=(queue_id, offset, u64::MAX));
            if let Some((_, identity)) = named.next() {
                self.ended(*identity);
            }
        }
    }

    fn ended(&mut self, identity: u64) {
        for place in self.copies.remove(&identity).unwrap_or_default() {
            self.identities.remove(&place);
        }
    }

    fn find_open(&mut self, tables: &Tables) {
        let group = (
            name::TRANS_HALF_TOPIC.to_owned(),
            TRANSACTION_GROUP.to_owned(),
        );
        let done = tables.offsets.get(&group);
        let done = |queue_id| {
            let offset = done.and_then(|queues| queues.get(&queue_id)).copied();
            u64::try_from(offset.unwrap_or(0)).unwrap_or(0)
        };
        // The last copy contains how often the producer was asked.
        let last = self.copies.values().filter_map(|places| places.last());
        let open = last.filter(|(queue_id, offset, _)| *offset >= done(*queue_id));
        self.open = open.map(|(_, _, at)| *at).collect();
        self.copies = HashMap::new();
        self.identities = BTreeMap::new();
    }
}

/// What a message and its later copies have in common.
fn identity(time_ms: i64, topic: &str, key: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (time_ms, topic, key).hash(&mut hasher);
    hasher.finish()
}

fn timed_of(record: &RecordRef<'_>) -> u64 {
    identity(rounded_ms(record), real_topic(record), &key(record))
}

fn transaction_of(record: &RecordRef<'_>) -> u64 {
    identity(record.born_timestamp(), real_topic(record), &key(record))
}

/// The topic that a message was sent to.
fn real_topic<'a>(record: &RecordRef<'a>) -> &'a str {
    let topic = record.property(properties::REAL_TOPIC);
    topic.unwrap_or_else(|| record.topic())
}

/// The id that the client gave the message. Some clients give none.
fn key<'a>(record: &RecordRef<'a>) -> Cow<'a, str> {
    match record.property(properties::UNIQ_KEY) {
        Some(key) => Cow::Borrowed(key),
        None => format!("{} {}", record.born_timestamp(), record.body_crc()).into(),
    }
}

fn number(record: &RecordRef<'_>, name: &str) -> Option<i64> {
    record.property(name)?.trim().parse().ok()
}

/// When RocketMQ would have begun to deliver a message.
fn rounded_ms(record: &RecordRef<'_>) -> i64 {
    number(record, properties::TIMER_OUT_MS).unwrap_or(0)
}

/// The time that the producer asked for, which RocketMQ has rounded down.
fn asked_ms(record: &RecordRef<'_>) -> i64 {
    let after = |name, unit| {
        let delay = number(record, name)?.saturating_mul(unit);
        Some(record.store_timestamp().saturating_add(delay))
    };
    let asked = after(properties::TIMER_DELAY_SEC, 1000)
        .or_else(|| after(properties::TIMER_DELAY_MS, 1))
        .or_else(|| number(record, properties::TIMER_DELIVER_MS));
    // A copy is stored days after the message, so its store time and the delay together may be far too late.
    let first = rounded_ms(record);
    let last = first.saturating_add(TIMER_PRECISION_MS);
    asked.unwrap_or(last).clamp(first, last)
}
