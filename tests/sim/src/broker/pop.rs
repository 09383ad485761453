//! The requests of POP consumers.

use raftmq_proto::code::request::{CHANGE_MESSAGE_INVISIBLETIME, POP_MESSAGE};
use raftmq_proto::header::FRONT_FIELD;

use super::Broker;
use super::receive::{Pop, Receipt, Received, request_of};
use crate::replay::Message;
use crate::workload::hash;

/// The consumer groups. The one at [`ORDERED`] is ordered by message group.
pub const GROUPS: [&str; 2] = ["unordered", "ordered"];
pub const ORDERED: usize = 1;
/// The tag that the consumers subscribe to.
pub const TAG: &str = "wanted";
/// One of so many messages has that tag.
const TAGGED_ONE_OF: u64 = 3;
/// Message groups in each queue.
const KEYS: u64 = 4;

pub enum Request {
    Pop(Pop),
    Ack(Vec<Receipt>),
    /// With the new invisible time, in ms.
    Change(Receipt, u32),
}

pub enum Response {
    Popped(Vec<Received>),
    /// Whether each receipt was accepted.
    Accepted(Vec<bool>),
}

/// The message group of a message that has the tag.
pub fn key_of(message: Message) -> Option<u64> {
    Some(hash(message) % (TAGGED_ONE_OF * KEYS)).filter(|key| *key < KEYS)
}

/// `None` if the consumer has to repeat its request.
pub async fn send(broker: &Broker, group: &str, request: Request) -> Option<Response> {
    match request {
        Request::Pop(pop) => {
            // Only the pops of gRPC clients are ordered by message group.
            let request = request_of(POP_MESSAGE, group)
                .with_field(FRONT_FIELD, "true")
                .with_field("queueId", "-1")
                .with_field("maxMsgNums", pop.count.to_string())
                .with_field("initMode", "0")
                .with_field("expType", "TAG")
                .with_field("exp", TAG);
            broker.pop(request, pop).await.map(Response::Popped)
        }
        Request::Ack(receipts) => broker.ack(group, receipts).await.map(Response::Accepted),
        Request::Change(receipt, invisible_ms) => {
            let request = request_of(CHANGE_MESSAGE_INVISIBLETIME, group)
                .with_field("invisibleTime", invisible_ms.to_string());
            let is_accepted = broker.use_receipt(request, receipt).await?;
            Some(Response::Accepted(vec![is_accepted]))
        }
    }
}
