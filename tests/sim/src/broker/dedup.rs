//! Sends to the topic that deduplicates.

use raftmq_proto::body::from_json;
use raftmq_proto::code::{request, response};
use raftmq_proto::dedup::Receipt;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    FRONT_FIELD, Header, SendMessageRequestHeader, SendMessageResponseHeader,
};
use raftmq_proto::message::batch::{BatchItem, encode_batch};
use raftmq_proto::message::id::parse_offset_message_id;
use raftmq_proto::message::properties::{self, DEDUP_KEY};

use crate::history::{KEYED, place};
use crate::replay::body;

/// Queue offset and physical offset of the copy that a response names.
pub type Named = (u64, u64);

/// The bodies of a batch name its attempt, so the log shows which attempt was stored.
pub fn batch(attempt: u64, keys: &[u64]) -> RemotingCommand {
    let bodies = Vec::from_iter((0..keys.len() as u32).map(|nth| body((attempt, nth), 0)));
    let items = Vec::from_iter(keys.iter().zip(&bodies).map(|(key, body)| BatchItem {
        flag: 0,
        body,
        properties: properties::encode([(DEDUP_KEY, &*key.to_string())]).into(),
    }));
    let header = SendMessageRequestHeader {
        producer_group: "keyed".to_owned(),
        topic: place(KEYED).0.to_owned(),
        batch: Some(true),
        ..SendMessageRequestHeader::default()
    };
    // Only gRPC clients are told the queue offset of each duplicate.
    RemotingCommand::request(request::SEND_MESSAGE)
        .with_header(&header)
        .with_field(FRONT_FIELD, "true")
        .with_body(encode_batch(&items).expect("a small batch"))
}

/// The copies that a response names; `None` if the producer has to send again.
pub fn named(sent: &RemotingCommand) -> Option<Vec<Named>> {
    if sent.code != response::SUCCESS {
        return None;
    }
    let header = SendMessageResponseHeader::decode(&sent.ext_fields).expect("a header");
    let receipts: Vec<Receipt> = match sent.body.is_empty() {
        true => Vec::new(),
        false => from_json(&sent.body.to_bytes()).expect("receipts"),
    };
    let named = header.msg_id.split(',').enumerate().map(|(nth, id)| {
        let in_sequence = header.queue_offset + nth as i64;
        let offset = receipts.get(nth).map_or(in_sequence, |it| it.queue_offset);
        let (_, position) = parse_offset_message_id(id).expect("a message ID");
        (offset as u64, position)
    });
    Some(named.collect())
}
