//! Sends salvaged messages to their broker group, one at a time to keep their order.

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use raftmq_client::Admin;
use raftmq_proto::code::request::SEND_MESSAGE_V2;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::SendMessageRequestHeader;
use raftmq_proto::message::properties::{self as p, PropertiesBuilder};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{name, sys_flag};
use tokio::runtime::Runtime;

use super::sort::real_topic;

const SEND_WITHIN: Duration = Duration::from_secs(10);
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

pub(super) struct Sender {
    admin: Admin,
    leader: String,
    runtime: Runtime,
}

impl Sender {
    pub(super) fn connect(nameservers: &str, broker_name: &str) -> anyhow::Result<Sender> {
        let runtime = raftmq_admin::runtime()?;
        let security = raftmq_admin::security::from_environment()?;
        let admin = runtime.block_on(async { Admin::start_secure(nameservers, &security) })?;
        let info = runtime.block_on(admin.cluster_info())?;
        let group = info.broker_addr_table.get(broker_name);
        let leader = group.and_then(|group| group.broker_addrs.get(&0)).cloned();
        let unknown = || format!("{nameservers} knows no leader of broker group {broker_name}");
        Ok(Sender {
            admin,
            leader: leader.with_context(unknown)?,
            runtime,
        })
    }

    pub(super) fn send(&self, record: RecordRef<'_>) -> anyhow::Result<()> {
        let sent = self
            .admin
            .invoke(&self.leader, request(record), SEND_WITHIN);
        Ok(self.runtime.block_on(sent).map(drop)?)
    }
}

/// The producer's request, as far as the record tells.
fn request(record: RecordRef<'_>) -> RemotingCommand {
    let mut properties = PropertiesBuilder::from_encoded(record.properties());
    for name in DROPPED {
        properties.remove(name);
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
        producer_group: "salvage".to_owned(),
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
