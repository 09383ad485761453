//! What became of a send.

use std::fmt;

use raftmq_proto::body::MessageQueue;
use raftmq_proto::code::response;
use raftmq_proto::dedup::DUPLICATES_FIELD;
use raftmq_proto::header::SendMessageResponseHeader;

use crate::call::Answer;
use crate::error::Result;
use crate::nameservers::read_header;

/// Whether the broker flushed and replicated the message as configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendStatus {
    /// Stored, flushed and replicated as configured.
    SendOk,
    /// Stored, but not flushed in time.
    FlushDiskTimeout,
    /// Stored, but not replicated to another member in time.
    FlushSlaveTimeout,
    /// Stored, but there was no other member to replicate to.
    SlaveNotAvailable,
}

impl fmt::Display for SendStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SendStatus::SendOk => "SEND_OK",
            SendStatus::FlushDiskTimeout => "FLUSH_DISK_TIMEOUT",
            SendStatus::FlushSlaveTimeout => "FLUSH_SLAVE_TIMEOUT",
            SendStatus::SlaveNotAvailable => "SLAVE_NOT_AVAILABLE",
        })
    }
}

/// What became of a send that was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendResult {
    /// Whether the broker flushed and replicated the message as configured.
    pub status: SendStatus,
    /// The message's unique key; of a batch the keys of all messages, joined by commas. For a
    /// single message that the topic has deduplicated, it is the first copy's, like all else here.
    pub msg_id: String,
    /// Where the broker stored it: offset message id, of a batch all of them, joined by commas.
    pub offset_msg_id: String,
    /// The queue it is in.
    pub message_queue: MessageQueue,
    /// Offset in the queue; of a batch, that of its first message.
    pub queue_offset: i64,
    /// Handle by which a timer message can be recalled.
    pub recall_handle: Option<String>,
    /// Attempts that the send took. After more than one the message may be stored more than once,
    /// under the same unique key, unless the topic has a `dedup.window`.
    pub attempts: u32,
}

/// The form in which RocketMQ's Java client prints the result of a send.
impl fmt::Display for SendResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "SendResult [sendStatus={}, msgId={}, offsetMsgId={}, messageQueue=MessageQueue \
             [topic={}, brokerName={}, queueId={}], queueOffset={}, recallHandle={}]",
            self.status,
            self.msg_id,
            self.offset_msg_id,
            self.message_queue.topic,
            self.message_queue.broker_name,
            self.message_queue.queue_id,
            self.queue_offset,
            self.recall_handle.as_deref().unwrap_or("null"),
        )
    }
}

impl SendResult {
    /// Reads the answer to a send of the message with this unique key.
    pub(crate) fn read(msg_id: String, queue: &MessageQueue, answer: Answer) -> Result<SendResult> {
        let header: SendMessageResponseHeader = read_header(&answer.address, &answer.reply)?;
        let status = match answer.reply.code {
            response::FLUSH_DISK_TIMEOUT => SendStatus::FlushDiskTimeout,
            response::FLUSH_SLAVE_TIMEOUT => SendStatus::FlushSlaveTimeout,
            response::SLAVE_NOT_AVAILABLE => SendStatus::SlaveNotAvailable,
            _ => SendStatus::SendOk,
        };
        let is_duplicate = answer.reply.ext_fields.get(DUPLICATES_FIELD).is_some();
        let is_single = !header.msg_id.contains(',');
        let first_id = header.transaction_id.filter(|_| is_duplicate && is_single);
        Ok(SendResult {
            status,
            msg_id: first_id.unwrap_or(msg_id),
            offset_msg_id: header.msg_id,
            message_queue: MessageQueue {
                queue_id: header.queue_id,
                ..queue.clone()
            },
            queue_offset: header.queue_offset,
            recall_handle: header.recall_handle,
            attempts: answer.attempts,
        })
    }
}
