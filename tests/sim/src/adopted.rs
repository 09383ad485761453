//! The RocketMQ broker that the group adopts, and what its clients were told.
//!
//! Like RocketMQ, it acknowledges a send before the message can be read, and it delivers timers
//! whether or not it was cut over. Its requests and responses are late, or fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use raftmq_link::adoption::{Progress, SEAL_KEY, SEAL_VALUE, Stage};
use raftmq_proto::body::{
    ConsumerOffsetSerializeWrapper, SubscriptionGroupConfig, SubscriptionGroupWrapper, TopicConfig,
    TopicConfigSerializeWrapper,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PullMessageResponseHeader;
use raftmq_proto::message::pull_sys_flag;
use raftmq_proto::message::record::{self, NewRecord};
use raftmq_proto::table::ADOPTED_QUEUES;
use raftmq_store::State;
use tokio::time::sleep;

use crate::history::{LINKED, place};
use crate::os::{self, MS, Nanos};
use crate::pulling::CONSUMERS;
use crate::random::Random;
use crate::replay::{body, message};
use crate::run::Flaw;

/// The numbers below this are those of timers, of which one is due in each period.
pub const TIMERS: u64 = 200;
const TIMER_PERIOD: Nanos = 40 * MS;
const DISPATCH_MAX_MS: u64 = 300;

pub struct Source {
    /// Each message's number, and from when it can be read: of the topic, and of the markers.
    pub queues: [Vec<(u64, Nanos)>; 2],
    timers: u64,
    dispatched: Nanos,
    is_sealed: bool,
    /// The number of sends so far, and of those since the cut.
    pub sends: (u64, u64),
    /// The offset and the number of each message that was acknowledged or delivered.
    pub told: Vec<(u64, u64)>,
    /// The offset of each consumer group.
    offsets: BTreeMap<String, i64>,
    /// The consumer groups that may no longer read.
    disabled: BTreeSet<String>,
}

/// A process runs one seed.
pub static SOURCE: Mutex<Source> = Mutex::new(Source {
    queues: [Vec::new(), Vec::new()],
    timers: 0,
    dispatched: 0,
    is_sealed: false,
    sends: (0, 0),
    told: Vec::new(),
    offsets: BTreeMap::new(),
    disabled: BTreeSet::new(),
});

/// Whether the group has cut over, and has all messages; `None` if the database cannot be read.
pub fn is_drained(state: &State) -> Option<bool> {
    let (key, value) = state.rows(ADOPTED_QUEUES, &[], 1).ok()?.pop()?;
    let (source, next) = (SOURCE.lock(), Progress::of_row(&key, &value)?.1.cursor.next);
    let is_cut = raftmq_broker::adoption_stage(state) == Some(Stage::Draining) && source.is_sealed;
    Some(is_cut && source.timers == TIMERS && next == source.queues[0].len() as u64)
}

pub async fn invoke(
    request: RemotingCommand,
    mut random: Random,
    flaw: Option<Flaw>,
) -> RemotingCommand {
    sleep(Duration::from_millis(random.range(1, 10))).await;
    let response = match random.percent(1) {
        true => RemotingCommand::failure(response::SYSTEM_BUSY, "a simulated failure"),
        false => SOURCE.lock().respond(&request, &mut random, flaw),
    };
    sleep(Duration::from_millis(random.range(1, 10))).await;
    response
}

impl Source {
    /// Responds to a consumer that is connected to this broker.
    pub fn serve_consumer(
        &mut self,
        request: &RemotingCommand,
        random: &mut Random,
    ) -> RemotingCommand {
        self.respond(request, random, None)
    }

    fn respond(
        &mut self,
        request: &RemotingCommand,
        random: &mut Random,
        flaw: Option<Flaw>,
    ) -> RemotingCommand {
        while self.timers < TIMERS.min(os::now() / TIMER_PERIOD) {
            self.queues[0].push((self.timers, self.dispatched));
            self.timers += 1;
        }
        let (success, field) = (RemotingCommand::success(), |name| {
            request.ext_fields.get(name).unwrap_or_default()
        });
        let commit = || {
            (
                field("consumerGroup").to_owned(),
                field("commitOffset").parse().expect("an offset"),
            )
        };
        let is_marker = field("topic") != place(LINKED).0;
        let queue = &mut self.queues[usize::from(is_marker)];
        let max = queue.partition_point(|it| it.1 <= os::now());
        match request.code {
            request::GET_BROKER_CONFIG => {
                let seal = if self.is_sealed { SEAL_VALUE } else { "0" };
                success.with_body(
                    format!("brokerName=sim\nbrokerId=0\n{SEAL_KEY}={seal}").into_bytes(),
                )
            }
            request::UPDATE_BROKER_CONFIG => {
                self.is_sealed = true;
                success
            }
            request::GET_ALL_TOPIC_CONFIG => {
                let (mut all, topic) = (TopicConfigSerializeWrapper::default(), place(LINKED).0);
                all.topic_config_table
                    .insert(topic.to_owned(), TopicConfig::new(topic, 1, 6));
                success.with_body(all.to_json())
            }
            request::GET_MIN_OFFSET => success.with_field("offset", "0"),
            request::GET_MAX_OFFSET => success.with_field("offset", max.to_string()),
            request::SEND_MESSAGE if self.is_sealed => {
                RemotingCommand::failure(response::SYSTEM_ERROR, "broker unable to service")
            }
            request::SEND_MESSAGE => {
                self.dispatched = self
                    .dispatched
                    .max(os::now() + random.below(DISPATCH_MAX_MS) * MS);
                let is_early = is_marker && flaw == Some(Flaw::AdoptEarly);
                let number = message(&request.body.to_bytes()).map_or(0, |it| it.0);
                queue.push((number, if is_early { 0 } else { self.dispatched }));
                success.with_field("queueOffset", (queue.len() - 1).to_string())
            }
            request::PULL_MESSAGE if self.disabled.contains(field("consumerGroup")) => {
                RemotingCommand::failure(response::NO_PERMISSION, "the group may not consume")
            }
            request::PULL_MESSAGE => {
                if pull_sys_flag::has_commit_offset(field("sysFlag").parse().expect("a flag")) {
                    self.offsets.extend([commit()]);
                }
                let from = field("queueOffset").parse().expect("an offset");
                pulled(&queue[..max], from, random.range(1, 32) as usize)
            }
            request::UPDATE_CONSUMER_OFFSET => {
                self.offsets.extend([commit()]);
                success
            }
            request::QUERY_CONSUMER_OFFSET => {
                let offset = self.offsets.get(field("consumerGroup")).unwrap_or(&0);
                success.with_field("offset", offset.to_string())
            }
            request::GET_ALL_CONSUMER_OFFSET => {
                let mut all = ConsumerOffsetSerializeWrapper::default();
                for (group, offset) in &self.offsets {
                    let key = format!("{}@{group}", place(LINKED).0);
                    all.offset_table.insert(key, [(0, *offset)].into());
                }
                success.with_body(all.to_json())
            }
            request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
                let mut all = SubscriptionGroupWrapper::default();
                for name in CONSUMERS.map(|it| it.group()) {
                    let mut group = SubscriptionGroupConfig::new(name);
                    group.consume_enable = !self.disabled.contains(name);
                    all.subscription_group_table.insert(name.to_owned(), group);
                }
                success.with_body(all.to_json())
            }
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
                let group = SubscriptionGroupConfig::from_json(&request.body.to_bytes())
                    .expect("a consumer group");
                self.disabled
                    .extend((!group.consume_enable).then_some(group.group_name));
                success
            }
            // It lists no queues, so each is asked for.
            _ => success.with_body(b"{}".to_vec()),
        }
    }
}

fn pulled(queue: &[(u64, Nanos)], from: usize, count: usize) -> RemotingCommand {
    let (mut records, mut next) = (BytesMut::new(), from as i64);
    for (number, _) in queue.iter().skip(from).take(count) {
        let (at, body) = (records.len(), body((*number, 0), 0));
        let record = NewRecord::new(([10, 0, 1, 1], 10911).into(), place(LINKED).0, &body);
        record.encode(&mut records).expect("a small record");
        record::stamp_queue_offset(&mut records[at..], next as u64);
        next += 1;
        record::stamp_store_timestamp(&mut records[at..], next);
    }
    let header = PullMessageResponseHeader {
        next_begin_offset: next,
        max_offset: queue.len() as i64,
        ..PullMessageResponseHeader::default()
    };
    let code = if records.is_empty() {
        response::PULL_NOT_FOUND
    } else {
        response::SUCCESS
    };
    RemotingCommand::response(code, None)
        .with_header(&header)
        .with_body(records.freeze())
}
