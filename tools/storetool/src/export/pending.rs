//! Writes delayed messages, retries and open transactions into the queues where RocketMQ looks for
//! them. It has no progress in those queues yet, so it takes all their messages as pending.

use std::time::Duration;

use anyhow::Context as _;
use bytes::BytesMut;
use raftmq_broker::readable_queue;
use raftmq_broker::timers::due::{TIMES, due_of};
use raftmq_proto::message::name;
use raftmq_proto::message::properties::{self, PropertiesBuilder};
use raftmq_proto::message::record::{self, NewRecord, RecordRef};
use raftmq_proto::table;
use raftmq_store::State;
use raftmq_store::pending::PendingRow;

use super::rocketmq::Writer;
use crate::import::Counts;

/// The default of `timerPrecisionMs`. RocketMQ delivers a timer at the end of its slot.
const TIMER_SLOT_MS: i64 = 1000;

/// Rows of timers are sorted by their time, which is the order that a delay level's queue needs.
pub(super) fn copy(
    state: &State,
    levels: &[Duration],
    now_ms: i64,
    writer: &mut Writer,
) -> anyhow::Result<Counts> {
    let mut counts = Counts::default();
    for table in [table::TIMERS, table::TRANSACTIONS] {
        for row in state.scan(table, &[]) {
            let (key, value) = row?;
            let row = PendingRow { table, key, value };
            let mut copy = || {
                let bytes = row.record(state)?;
                let mut message = Message::new(RecordRef::parse(&bytes)?, state);
                let due_ms = due_of(&row.key).filter(|_| table == table::TIMERS);
                if let Some(due_ms) = due_ms {
                    message.schedule(due_ms, levels, now_ms);
                }
                match message.queue.0 {
                    name::SCHEDULE_TOPIC => counts.delayed += 1,
                    name::TIMER_TOPIC => counts.timed += 1,
                    _ => counts.half += 1,
                }
                message.write(due_ms.unwrap_or(0), writer)
            };
            copy().with_context(|| format!("pending message at position {}", row.position()))?;
        }
    }
    Ok(counts)
}

struct Message<'a> {
    record: RecordRef<'a>,
    queue: (&'static str, i32),
    properties: PropertiesBuilder,
    stored_ms: i64,
}

impl<'a> Message<'a> {
    /// A half message, until it is [scheduled](Self::schedule).
    fn new(record: RecordRef<'a>, state: &State) -> Message<'a> {
        let mut properties = PropertiesBuilder::from_encoded(record.properties());
        // An imported one may name an offset in the former queue of half messages.
        properties.remove("TRAN_PREPARED_QUEUE_OFFSET");
        // RocketMQ would deliver it to a queue that its topic has lost meanwhile.
        if let Some(topic) = record.property(properties::REAL_TOPIC)
            && let Some(Ok(id)) = record.property(properties::REAL_QID).map(str::parse)
        {
            properties.set(
                properties::REAL_QID,
                &readable_queue(state, topic, id).to_string(),
            );
        }
        Message {
            record,
            queue: (name::TRANS_HALF_TOPIC, 0),
            properties,
            stored_ms: record.store_timestamp(),
        }
    }

    /// RocketMQ never reads the queue of a level that is not configured, and does not wait longer
    /// than a level's delay. A message that no longer fits its level therefore becomes a timer.
    fn schedule(&mut self, due_ms: i64, levels: &[Duration], now_ms: i64) {
        let id = self.record.queue_id();
        let delay = usize::try_from(id).ok().and_then(|id| levels.get(id));
        let delay_ms = delay.and_then(|it| i64::try_from(it.as_millis()).ok());
        match delay_ms.map(|it| due_ms.saturating_sub(it)) {
            Some(start) if self.record.topic() == name::SCHEDULE_TOPIC && start <= now_ms => {
                self.queue = (name::SCHEDULE_TOPIC, id);
                // When RocketMQ rebuilds a queue, it derives the time from these two.
                self.stored_ms = start;
                self.properties
                    .set(properties::DELAY, &(id + 1).to_string());
                // The level overrides them, and RocketMQ would delay the message again.
                for name in TIMES {
                    self.properties.remove(name);
                }
            }
            _ => {
                self.queue = (name::TIMER_TOPIC, 0);
                let slot = (due_ms - 1) / TIMER_SLOT_MS * TIMER_SLOT_MS;
                self.properties.remove(properties::DELAY);
                self.properties
                    .set(properties::TIMER_OUT_MS, &slot.to_string());
            }
        }
    }

    fn write(&self, due_ms: i64, writer: &mut Writer) -> anyhow::Result<()> {
        let (record, (topic, queue_id)) = (self.record, self.queue);
        let mut bytes = BytesMut::new();
        NewRecord {
            queue_id,
            flag: record.flag(),
            sys_flag: record.sys_flag(),
            born_timestamp: record.born_timestamp(),
            born_host: record.born_host(),
            reconsume_times: record.reconsume_times(),
            properties: self.properties.as_str(),
            ..NewRecord::new(record.store_host(), topic, record.body())
        }
        .encode(&mut bytes)?;
        record::stamp_store_timestamp(&mut bytes, self.stored_ms);
        record::stamp_queue_offset(&mut bytes, writer.next_offset(topic, queue_id));
        writer.append(
            RecordRef::parse(&bytes)?,
            (topic == name::SCHEDULE_TOPIC).then_some(due_ms),
        )
    }
}
