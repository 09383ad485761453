//! The leader of the region that has taken over: what it has, and sends to it. Messages are sent
//! one at a time to keep their order.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use raftmq_client::{Admin, Error};
use raftmq_proto::code::request::{PULL_MESSAGE, SEND_MESSAGE_V2, VIEW_MESSAGE_BY_ID};
use raftmq_proto::code::response;
use raftmq_proto::dedup::DUPLICATES_FIELD;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{PullMessageRequestHeader, SendMessageRequestHeader};
use raftmq_proto::message::properties::{self as p, PropertiesBuilder};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, name, pull_sys_flag, sys_flag};
use raftmq_raft::generation_of;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use super::sort::real_topic;

const SEND_WITHIN: Duration = Duration::from_secs(10);
/// A pull is repeated for this long while the leader downloads its chunk.
const PULL_WITHIN: Duration = Duration::from_secs(60);
const PULL_PAUSE: Duration = Duration::from_millis(50);
/// The producer group whose sends a topic does not deduplicate, as for `queryMsgById -s`.
const RESEND_GROUP: &str = "ReSendMsgById";
/// What the broker has added, or what would make the message pending again from now on.
const DROPPED: [&str; 9] = [
    p::REAL_TOPIC,
    p::REAL_QID,
    p::TRAN_MSG,
    p::TRANSACTION_CHECK_TIMES,
    p::TIMER_DELAY_SEC,
    p::TIMER_DELAY_MS,
    p::TIMER_OUT_MS,
    p::TIMER_ENQUEUE_MS,
    p::TIMER_DEQUEUE_MS,
];

pub(super) struct Primary {
    admin: Admin,
    leader: String,
    runtime: Runtime,
}

impl Primary {
    pub(super) fn connect(nameservers: &str, broker_name: &str) -> anyhow::Result<Primary> {
        let runtime = raftmq_admin::runtime()?;
        let security = raftmq_admin::security::from_environment()?;
        let admin = runtime.block_on(async { Admin::start_secure(nameservers, &security) })?;
        let info = runtime.block_on(admin.cluster_info())?;
        let group = info.broker_addr_table.get(broker_name);
        let leader = group.and_then(|group| group.broker_addrs.get(&0)).cloned();
        let unknown =
            || format!("no leader of broker group {broker_name} is registered with {nameservers}");
        Ok(Primary {
            admin,
            leader: leader.with_context(unknown)?,
            runtime,
        })
    }

    pub(super) fn wait<T>(&self, request: impl Future<Output = T>) -> T {
        self.runtime.block_on(request)
    }

    /// Fails unless it leads this generation or a later one. Messages that are sent to a leader of
    /// the old site are discarded with its log, and a comparison with it finds nothing to salvage.
    pub(super) fn require_generation(&self, generation: u32) -> anyhow::Result<()> {
        let info = self.wait(self.admin.broker_runtime(&self.leader))?;
        let theirs = info.table.get("raftTerm").and_then(|it| it.parse().ok());
        anyhow::ensure!(
            theirs.is_some_and(|theirs| generation_of(theirs) >= generation),
            "the leader {} is not in the region that has taken over; specify that region's \
             nameservers with -n",
            self.leader
        );
        Ok(())
    }

    /// The offsets that it has of each queue of a topic.
    pub(super) fn offsets(&self, topic: &str) -> anyhow::Result<BTreeMap<i32, Range<u64>>> {
        let stats = match self.wait(self.admin.topic_stats_at(&self.leader, topic)) {
            Err(Error::Refused { code, .. }) if code == response::TOPIC_NOT_EXIST => {
                return Ok(BTreeMap::new());
            }
            stats => stats?,
        };
        let offset = |it: i64| it.max(0).unsigned_abs();
        let queues = stats.offset_table.iter();
        Ok(queues
            .map(|(queue, it)| (queue.queue_id, offset(it.min_offset)..offset(it.max_offset)))
            .collect())
    }

    /// Its record at an offset.
    pub(super) fn record(
        &self,
        topic: &str,
        queue_id: i32,
        offset: u64,
    ) -> anyhow::Result<Option<Bytes>> {
        let header = PullMessageRequestHeader {
            consumer_group: "TOOLS_CONSUMER".to_owned(),
            topic: topic.to_owned(),
            queue_id,
            queue_offset: offset.try_into()?,
            max_msg_nums: 1,
            sys_flag: pull_sys_flag::SUBSCRIPTION,
            subscription: Some("*".to_owned()),
            expression_type: Some("TAG".to_owned()),
            ..PullMessageRequestHeader::default()
        };
        let deadline = Instant::now() + PULL_WITHIN;
        loop {
            let request = RemotingCommand::request(PULL_MESSAGE).with_header(&header);
            match self.wait(self.admin.invoke(&self.leader, request, SEND_WITHIN)) {
                Err(Error::Refused {
                    code: response::PULL_RETRY_IMMEDIATELY,
                    ..
                }) if Instant::now() < deadline => self.wait(async { sleep(PULL_PAUSE).await }),
                Err(Error::Refused {
                    code: response::PULL_OFFSET_MOVED | response::TOPIC_NOT_EXIST,
                    ..
                }) => return Ok(None),
                reply => return Ok(Some(reply?.body.into_bytes())),
            }
        }
    }

    /// Whether its log has this record, at the same position.
    pub(super) fn has(&self, ours: RecordRef<'_>) -> anyhow::Result<bool> {
        let Some(theirs) = self.record(ours.topic(), ours.queue_id(), ours.queue_offset())? else {
            return Ok(false);
        };
        // Not all bytes: a response may name another store host.
        let theirs = RecordRef::parse(&theirs)?;
        Ok(theirs.physical_offset() == ours.physical_offset()
            && theirs.store_timestamp() == ours.store_timestamp()
            && theirs.property(p::UNIQ_KEY) == ours.property(p::UNIQ_KEY)
            && theirs.body() == ours.body())
    }

    /// Sends a message, and returns whether the primary had it already.
    ///
    /// Messages that were stored further apart than a dedup window arrive here within one. So a
    /// duplicate counts only if its first copy has the same body, and stands for no other message
    /// of this log. `copies` has the positions of those that do.
    pub(super) fn send(
        &self,
        record: RecordRef<'_>,
        copies: &mut HashSet<u64>,
    ) -> anyhow::Result<bool> {
        let call = |request| self.wait(self.admin.invoke(&self.leader, request, SEND_WITHIN));
        let fields = call(request(record, "salvage"))?.ext_fields;
        let copy = fields
            .get("msgId")
            .and_then(|it| id::parse_offset_message_id(it).ok());
        let position = copy.map(|(_, position)| position);
        if fields.get(DUPLICATES_FIELD).is_none() {
            copies.extend(position);
            return Ok(false);
        }
        let has_body = |position: u64| {
            let view = RemotingCommand::request(VIEW_MESSAGE_BY_ID)
                .with_field("topic", real_topic(record));
            call(view.with_field("offset", position.to_string())).is_ok_and(|it| {
                RecordRef::parse(&it.body.into_bytes()).is_ok_and(|it| it.body() == record.body())
            })
        };
        if position.is_some_and(|it| has_body(it) && copies.insert(it)) {
            return Ok(true);
        }
        call(request(record, RESEND_GROUP))?;
        Ok(false)
    }
}

/// The producer's request, as far as the record tells.
fn request(record: RecordRef<'_>, producer_group: &str) -> RemotingCommand {
    let mut properties = PropertiesBuilder::from_encoded(record.properties());
    for name in DROPPED {
        properties.remove(name);
    }
    // It has been delivered, so its delay is over.
    if record.property(p::REAL_TOPIC) == Some(record.topic()) {
        properties.remove(p::DELAY);
    }
    let due = record.property(p::TIMER_OUT_MS);
    if let Some(due) = due.filter(|_| record.topic() == name::TIMER_TOPIC) {
        properties.set(p::TIMER_DELIVER_MS, due);
    }
    let topic = real_topic(record);
    let real_queue = record
        .property(p::REAL_QID)
        .filter(|_| topic != record.topic());
    let real_queue = real_queue.and_then(|it| it.parse().ok());
    let kept = sys_flag::COMPRESSED | sys_flag::COMPRESSION_TYPE_MASK | sys_flag::MULTI_TAGS;
    let header = SendMessageRequestHeader {
        producer_group: producer_group.to_owned(),
        topic: topic.to_owned(),
        default_topic: name::AUTO_CREATE_TOPIC.to_owned(),
        default_topic_queue_nums: 4,
        queue_id: real_queue.unwrap_or_else(|| record.queue_id()),
        sys_flag: record.sys_flag() & kept,
        born_timestamp: record.born_timestamp(),
        flag: record.flag(),
        properties: Some(properties.finish()),
        ..SendMessageRequestHeader::default()
    };
    let mut request = RemotingCommand::request(SEND_MESSAGE_V2);
    header.encode_v2(&mut request.ext_fields);
    request.with_body(Bytes::copy_from_slice(record.body()))
}
