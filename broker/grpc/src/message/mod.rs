//! Converts messages between the API's form and the stored one.

mod body;
mod inbound;
mod outbound;

pub(crate) use inbound::{Inbound, check_lite_topic};
pub(crate) use outbound::outbound;

use raftmq_proto::lite::NAME_PROPERTY;
use raftmq_proto::message::properties::{self as p, BORN_HOST, BORN_TIMESTAMP};

const RECONSUME_TIME: &str = "RECONSUME_TIME";
const TRACE_CONTEXT: &str = "TRACE_CONTEXT";

/// Whether RocketMQ reserves the name. All other properties are user properties.
#[rustfmt::skip]
fn is_system_property(name: &str) -> bool {
    matches!(
        name,
        p::TRACE_ON | p::MSG_REGION | p::KEYS | p::TAGS | p::WAIT | p::DELAY | p::RETRY_TOPIC
            | p::REAL_TOPIC | p::REAL_QID | p::TRAN_MSG | p::PGROUP | p::MIN_OFFSET | p::MAX_OFFSET
            | p::ORIGIN_MESSAGE_ID | p::UNIQ_KEY | p::POP_CK | p::REPLY_TO_CLIENT
            | p::PUSH_REPLY_TIME | p::CLUSTER | p::TIMER_DELAY_MS | p::TIMER_DELAY_SEC
            | p::TIMER_DELIVER_MS | p::TIMER_ENQUEUE_MS | p::TIMER_DEQUEUE_MS | p::TIMER_ROLL_TIMES
            | p::TIMER_OUT_MS | p::TIMER_DEL_UNIQKEY | p::DLQ_ORIGIN_TOPIC
            | p::DLQ_ORIGIN_MESSAGE_ID | p::PRIORITY | BORN_HOST | BORN_TIMESTAMP | RECONSUME_TIME
            | "BUYER_ID" | "TRANSFER_FLAG" | "CORRECTION_FLAG" | "MQ2_FLAG" | "MAX_RECONSUME_TIMES"
            | "CONSUME_START_TIME" | "POP_CK_OFFSET" | "1ST_POP_TIME" | "TRAN_PREPARED_QUEUE_OFFSET"
            | "DUP_INFO" | "EXTEND_UNIQ_INFO" | "INSTANCE_ID" | "CORRELATION_ID" | "TTL"
            | "ARRIVE_TIME" | "MSG_TYPE" | "INNER_MULTI_QUEUE_OFFSET" | "TIMER_DELAY_LEVEL"
            | "__CRC32#" | NAME_PROPERTY
    )
}
