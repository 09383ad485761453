//! What the requests of POP and lite consumers share.

use futures::future::join_all;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{FRONT_FIELD, Header, PopMessageResponseHeader};
use raftmq_proto::lite::{NAME_FIELD, NAME_PROPERTY};
use raftmq_proto::message::receipt::ReceiptHandle;
use raftmq_proto::message::record;

use super::{Broker, TOPIC, lite};
use crate::random::Random;
use crate::run::Flaw;

const BATCH_MAX: u64 = 32;
/// The last one exceeds the time that a new leader leaves for repeated acks.
const INVISIBLE_MS: [u32; 5] = [50, 200, 500, 1000, 4000];

#[derive(Clone, Copy)]
pub struct Pop {
    pub attempt_id: u64,
    pub invisible_ms: u32,
    pub(super) count: u64,
    poll_ms: u32,
}

impl Pop {
    /// Once the faults are healed, consumers work off the backlog. On a slow network, a short
    /// invisible time would expire before the ack.
    pub fn new(attempt_id: u64, is_healed: bool, random: &mut Random) -> Pop {
        let (count, times) = match is_healed {
            true => (BATCH_MAX, &INVISIBLE_MS[3..]),
            false => (random.range(1, 8), &INVISIBLE_MS[..]),
        };
        Pop {
            attempt_id,
            invisible_ms: *random.pick(times),
            count,
            poll_ms: *random.pick(&[0, 300]),
        }
    }
}

#[derive(Clone, Copy)]
pub struct Receipt {
    pub queue: i32,
    /// In the lite topic, if there is one.
    pub offset: u64,
    pub lite_topic: Option<&'static str>,
    pub pop_time: i64,
    /// Whether it is used as by a gRPC client, whose receipts end with the invisible time.
    pub expires: bool,
}

pub struct Received {
    pub receipt: Receipt,
    pub position: u64,
    pub attempts: i32,
}

/// A request of a consumer group.
pub(super) fn request_of(code: i32, group: &str) -> RemotingCommand {
    RemotingCommand::request(code)
        .with_field("consumerGroup", group)
        .with_field("topic", TOPIC)
}

/// Each of these returns `None` if the consumer has to repeat its request.
impl Broker {
    pub(super) async fn pop(&self, request: RemotingCommand, pop: Pop) -> Option<Vec<Received>> {
        let is_lite = request.code == request::POP_LITE_MESSAGE;
        let is_halved = self.has_flaw(Flaw::PopEarly) || self.has_flaw(Flaw::LiteEarly);
        let invisible_ms = pop.invisible_ms / if is_halved { 2 } else { 1 };
        let request = request
            .with_field("invisibleTime", invisible_ms.to_string())
            .with_field("pollTime", pop.poll_ms.to_string())
            .with_field("attemptId", pop.attempt_id.to_string());
        let popped = self.invoke(request).await?;
        if ![response::SUCCESS, response::POLLING_TIMEOUT].contains(&popped.code) {
            return None;
        }
        let header = PopMessageResponseHeader::decode(&popped.ext_fields).expect("a header");
        let body = popped.body.into_bytes();
        let received = record::records(&body).map(|record| {
            let record = record.expect("an intact record");
            let name = record.property(NAME_PROPERTY).filter(|_| is_lite);
            Received {
                receipt: Receipt {
                    queue: record.queue_id(),
                    offset: record.queue_offset(),
                    lite_topic: lite::NAMES.into_iter().find(|it| Some(*it) == name),
                    pop_time: header.pop_time,
                    expires: false,
                },
                position: record.physical_offset(),
                attempts: record.reconsume_times() + 1,
            }
        });
        Some(received.collect())
    }

    /// Sends all acks at once, and tells whether each was accepted.
    pub(super) async fn ack(&self, group: &str, receipts: Vec<Receipt>) -> Option<Vec<bool>> {
        let ack = |receipt| self.use_receipt(request_of(request::ACK_MESSAGE, group), receipt);
        let outcomes = join_all(receipts.into_iter().map(ack)).await;
        outcomes.into_iter().collect()
    }

    /// Whether the broker has accepted the receipt.
    pub(super) async fn use_receipt(
        &self,
        request: RemotingCommand,
        receipt: Receipt,
    ) -> Option<bool> {
        let handle = ReceiptHandle {
            pop_time: receipt.pop_time,
            broker_name: "sim".to_owned(),
            ..ReceiptHandle::default()
        };
        let mut request = request
            .with_field("queueId", receipt.queue.to_string())
            .with_field("offset", receipt.offset.to_string())
            .with_field("extraInfo", handle.to_string())
            .with_field(NAME_FIELD, receipt.lite_topic.unwrap_or_default());
        if receipt.expires {
            request = request.with_field(FRONT_FIELD, "true");
        }
        match self.invoke(request).await?.code {
            response::SUCCESS => Some(true),
            response::NO_MESSAGE => Some(false),
            _ => None,
        }
    }
}
