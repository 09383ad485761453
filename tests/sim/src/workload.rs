//! Producers and consumers: they send to the member that they believe leads, and try again until it works.

use std::collections::BTreeMap;

use bytes::BytesMut;
use raftmq_proto::command::Write;
use raftmq_proto::lite::NAME_PROPERTY;
use raftmq_proto::message::properties::{self, PropertiesBuilder};
use raftmq_proto::message::record::NewRecord;
use raftmq_proto::table;
use raftmq_raft::{Messages, ProposeError, Step};

use crate::broker::{lite, pop};
use crate::faults::Plan;
use crate::history::{WAITING, place};
use crate::os::{MS, Nanos};
use crate::random::Random;
use crate::replay::{DELIVERED, Message, body};
use crate::run::Flaw;

/// Producers.
pub const CLIENTS: usize = 4;
/// How long an answer may take before the client tries again.
pub const PATIENCE: Nanos = 1_000 * MS;
/// Messages of one submission.
const COUNT_MAX: u64 = 4;
/// One of so many submissions is a message that is to come later.
const WAITS_ONE_OF: u64 = 4;
/// Longest time for which one waits, in ms.
pub const DELAY_MAX_MS: u64 = 1_500;

pub struct Client {
    /// The number of machines to which it may send.
    machines: usize,
    pub queue: usize,
    /// Some of what it wants stored is to come later.
    timers: bool,
    pub random: Random,
    /// Whom it believes to lead.
    pub leader: usize,
    pub next: u64,
    /// What it wants stored and is not yet, with the attempt under way.
    pub open: BTreeMap<u64, Option<u64>>,
    pub acknowledged: u64,
}

impl Client {
    pub fn new(id: usize, plan: &Plan, mut random: Random) -> Client {
        let machines = plan.machines;
        Client {
            machines,
            timers: plan.timers,
            queue: id % WAITING,
            leader: random.below(machines as u64) as usize,
            random,
            next: 0,
            open: BTreeMap::new(),
            acknowledged: 0,
        }
    }

    /// Without a known leader, it sends to any member.
    pub fn ask_anyone(&mut self) {
        self.leader = self.random.below(self.machines as u64) as usize;
    }

    /// Queue and number of messages of what it wants stored; the same each time it is tried.
    pub fn wants(&self, number: u64) -> (usize, u32) {
        let chosen = number.wrapping_mul(0x9E37_79B9) >> 7;
        match self.timers && (chosen / COUNT_MAX).is_multiple_of(WAITS_ONE_OF) {
            true => (WAITING, 1),
            false => (self.queue, (chosen % COUNT_MAX) as u32 + 1),
        }
    }
}

/// A random number that follows from a message, and is the same after its delay.
pub fn hash((attempt, nth): Message) -> u64 {
    let nth = if nth == DELIVERED { 0 } else { nth };
    Random::new(attempt * COUNT_MAX + u64::from(nth)).next()
}

fn properties_of(plan: &Plan, queue: usize, message: Message) -> PropertiesBuilder {
    let mut all = PropertiesBuilder::from_encoded("");
    if queue == WAITING {
        let (topic, queue_id) = place(message.0 as usize % WAITING);
        all.set(properties::REAL_TOPIC, topic);
        all.set(properties::REAL_QID, &queue_id.to_string());
    }
    if let Some(key) = pop::key_of(message).filter(|_| plan.pop) {
        all.set(properties::TAGS, pop::TAG);
        all.set(properties::SHARDING_KEY, &key.to_string());
    }
    let is_hidden = plan.flaw == Some(Flaw::LiteSkipping) && message.0.is_multiple_of(31);
    if let Some(name) = lite::name_of(message).filter(|_| plan.lite && !is_hidden) {
        all.set(NAME_PROPERTY, lite::NAMES[name]);
    }
    all
}

/// Messages for one queue.
pub fn messages(plan: &Plan, queue: usize, ids: &[Message], padding: usize) -> Messages {
    let (topic, queue_id) = place(queue);
    let mut records = BytesMut::new();
    for id in ids {
        let body = body(*id, padding);
        let properties = properties_of(plan, queue, *id);
        let record = NewRecord {
            properties: properties.as_str(),
            queue_id,
            born_timestamp: 1_700_000_000_000,
            ..NewRecord::new(([10, 0, 0, 1], 10911).into(), topic, &body)
        };
        record.encode(&mut records).expect("a small record");
    }
    Messages {
        topic: topic.into(),
        queue_id,
        records,
        count: ids.len() as u32,
    }
}

/// The part of a waiting message's row that a relocation keeps.
pub fn row_value(attempt: u64) -> [u8; 4] {
    (attempt as u32).to_be_bytes()
}

/// A message that is to come at a time, with the row by which it is found then.
pub fn waiting(plan: &Plan, attempt: u64, due_ms: i64, padding: usize) -> Step {
    // A step delivers several such messages, and has to fit into the smallest segment.
    let padding = padding.min(200);
    let row = Write::put_for(0, table::TIMERS, due_ms.to_be_bytes(), row_value(attempt));
    Step {
        messages: vec![messages(plan, WAITING, &[(attempt, 0)], padding)],
        writes: vec![row],
        ..Step::default()
    }
}

/// Whether an error says that nothing is stored, now or ever.
pub fn is_refusal(error: &ProposeError) -> bool {
    match error {
        ProposeError::NotLeader { .. }
        | ProposeError::Busy { .. }
        | ProposeError::DiskFull { .. }
        | ProposeError::StandbyBehind { .. }
        | ProposeError::TooLarge { .. }
        | ProposeError::Malformed { .. }
        | ProposeError::FeatureLevel { .. }
        | ProposeError::Renumber
        | ProposeError::Closed => true,
        ProposeError::Unknown
        | ProposeError::Late { .. }
        | ProposeError::NoQuorum { .. }
        | ProposeError::Refused { .. }
        | ProposeError::Poisoned(_) => false,
    }
}
