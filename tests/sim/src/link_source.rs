//! The cluster from which the leader's link copies a queue: its nameserver and its broker.
//!
//! Its queue is a function of the time. Its responses are late, fail, or are stale.

use bytes::BytesMut;
use raftmq_proto::body::{BrokerData, ClusterInfo, MASTER_ID, QueueData, TopicRouteData, to_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header, PullMessageRequestHeader, PullMessageResponseHeader};
use raftmq_proto::link::{Cursor, LinkChange, NAME_FIELD};
use raftmq_proto::message::properties::{self, LINK_SOURCE};
use raftmq_proto::message::record::{self, NewRecord};
use raftmq_proto::table;
use raftmq_store::State;

use crate::history::{LINKED, place};
use crate::os::{self, MS};
use crate::random::Random;
use crate::replay::body;

/// The source gets this many messages, one in each period.
pub const MESSAGES: u64 = 1000;
const PERIOD: u64 = 8 * MS;
/// Of the link, and of the source's cluster and broker group.
const NAME: &str = "east";
const TOPIC: &str = "SOURCE";
/// Nothing connects to it.
const ADDRESS: &str = "127.0.0.1:1";

/// Whether the source's message at this offset is itself a copy.
pub fn is_marked(offset: u64) -> bool {
    offset % 7 == 3
}

/// Whether the stored cursor has passed all messages; `None` if the database cannot be read.
pub fn is_copied(state: &State) -> Option<bool> {
    let row = state.rows(table::LINK_CURSORS, &[], 1).ok()?.pop();
    Some(Cursor::of_row(&row.unwrap_or_default().1)?.next >= MESSAGES)
}

/// The request that creates the link.
pub fn update_link() -> RemotingCommand {
    let change = LinkChange {
        source: Some(vec![ADDRESS.to_owned()]),
        topics: Some(vec![format!("{TOPIC}={}", place(LINKED).0)]),
        id: Some("1".to_owned()),
        ..LinkChange::default()
    };
    RemotingCommand::request(request::RAFT_UPDATE_LINK)
        .with_field(NAME_FIELD, NAME)
        .with_body(to_json(&change))
}

pub fn respond(request: &RemotingCommand, random: &mut Random) -> RemotingCommand {
    if random.percent(5) {
        return RemotingCommand::failure(response::SYSTEM_BUSY, "a simulated failure");
    }
    let success = RemotingCommand::success();
    match request.code {
        request::GET_BROKER_CLUSTER_INFO => {
            let group = BrokerData {
                broker_addrs: [(MASTER_ID, ADDRESS.to_owned())].into(),
                broker_name: NAME.to_owned(),
                cluster: NAME.to_owned(),
                ..BrokerData::default()
            };
            success.with_body(to_json(&ClusterInfo {
                broker_addr_table: [(NAME.to_owned(), group)].into(),
                ..ClusterInfo::default()
            }))
        }
        request::GET_ROUTEINFO_BY_TOPIC => success.with_body(to_json(&TopicRouteData {
            queue_datas: vec![QueueData {
                broker_name: NAME.to_owned(),
                read_queue_nums: 1,
                write_queue_nums: 1,
                ..QueueData::default()
            }],
            ..TopicRouteData::default()
        })),
        request::GET_MIN_OFFSET => success.with_field("offset", "0"),
        request::PULL_MESSAGE => pulled(request, random),
        _ => RemotingCommand::response(response::REQUEST_CODE_NOT_SUPPORTED, None),
    }
}

fn pulled(pull: &RemotingCommand, random: &mut Random) -> RemotingCommand {
    let pull = PullMessageRequestHeader::decode(&pull.ext_fields).expect("a header");
    let from = pull.queue_offset as u64;
    let behind = random.below(20) * u64::from(random.percent(10));
    let max = MESSAGES.min(os::now() / PERIOD).saturating_sub(behind);
    let count = random.range(1, 200).min(pull.max_msg_nums as u64);
    let next = max.clamp(from, from + count);
    let mut records = BytesMut::new();
    for offset in from..next {
        let (at, body) = (records.len(), body((offset, 0), 0));
        let record = NewRecord {
            properties: &properties::encode(is_marked(offset).then_some((LINK_SOURCE, "west"))),
            ..NewRecord::new(([10, 0, 1, 1], 10911).into(), TOPIC, &body)
        };
        record.encode(&mut records).expect("a small record");
        record::stamp_queue_offset(&mut records[at..], offset);
    }
    let code = match records.is_empty() {
        true => response::PULL_NOT_FOUND,
        false => response::SUCCESS,
    };
    let header = PullMessageResponseHeader {
        next_begin_offset: next as i64,
        max_offset: max as i64,
        ..PullMessageResponseHeader::default()
    };
    RemotingCommand::response(code, None)
        .with_header(&header)
        .with_body(records.freeze())
}
