//! The requests of POP, written from the protocol's description like [`crate::calls`].

use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use crate::calls::{Refusal, response};
use crate::clock::wall_ms;
use crate::cluster::GROUP;
use crate::record;
use crate::wire::{Reply, Request};

const POP_MESSAGE: i32 = 200_050;
const ACK_MESSAGE: i32 = 200_051;
const CHANGE_MESSAGE_INVISIBLETIME: i32 = 200_053;
const BATCH_ACK_MESSAGE: i32 = 200_151;
const POLLING_TIMEOUT: i32 = 210;

/// The response to an outdated receipt handle.
pub const NO_MESSAGE: i32 = 208;

/// A consumer group on a topic.
#[derive(Debug, Clone, Copy)]
pub struct Subscription<'a> {
    /// The consumer group.
    pub group: &'a str,
    /// The topic.
    pub topic: &'a str,
}

/// The fields of a receipt handle.
#[derive(Debug, Clone, Copy)]
pub struct Handle {
    /// The message's queue.
    pub queue: i32,
    /// Its offset.
    pub offset: i64,
    pop_time: i64,
    invisible_time: i64,
    revive_queue: i64,
}

/// One message of a pop.
#[derive(Debug, Clone)]
pub struct Popped {
    /// Identifies this delivery.
    pub handle: Handle,
    /// Earlier deliveries.
    pub attempt: i32,
    /// The body, as a string.
    pub body: String,
}

impl Subscription<'_> {
    fn request(self, code: i32, queue: i32) -> Request {
        Request::new(code)
            .field("consumerGroup", self.group)
            .field("topic", self.topic)
            .field("queueId", queue)
    }

    fn handle_request(self, code: i32, handle: &Handle) -> Request {
        let Handle {
            queue,
            offset,
            pop_time,
            invisible_time,
            revive_queue,
        } = *handle;
        let text = format!(
            "{offset} {pop_time} {invisible_time} {revive_queue} 0 {GROUP} {queue} {offset}"
        );
        let request = self.request(code, queue).field("offset", offset);
        request.field("extraInfo", text)
    }

    /// Pops up to 32 messages of any queue. A new group starts at the first message.
    pub fn pop(self, invisible: Duration, hold: Duration) -> Request {
        self.request(POP_MESSAGE, -1)
            .field("maxMsgNums", 32)
            .field("invisibleTime", invisible.as_millis())
            .field("pollTime", hold.as_millis())
            .field("bornTime", wall_ms())
            .field("initMode", 0)
    }

    /// Acknowledges one message.
    pub fn ack(self, handle: &Handle) -> Request {
        self.handle_request(ACK_MESSAGE, handle)
    }

    /// Acknowledges several messages, each with a bit set of its own.
    pub fn batch_ack<'a>(self, handles: impl IntoIterator<Item = &'a Handle>) -> Request {
        let ack = |handle: &Handle| {
            json!({
                "c": self.group, "t": self.topic, "r": "0", "q": handle.queue,
                "so": handle.offset, "b": "AQ==",
                "pt": handle.pop_time, "it": handle.invisible_time, "rq": handle.revive_queue,
            })
        };
        let acks: Vec<_> = handles.into_iter().map(ack).collect();
        let body = json!({"brokerName": GROUP, "acks": acks});
        Request::new(BATCH_ACK_MESSAGE).body(body.to_string())
    }

    /// Changes a message's invisible time.
    pub fn change(self, handle: &Handle, invisible: Duration) -> Request {
        self.handle_request(CHANGE_MESSAGE_INVISIBLETIME, handle)
            .field("invisibleTime", invisible.as_millis())
    }
}

/// Reads the response to a pop. A rejection becomes a [`Refusal`].
pub fn popped(reply: Reply) -> Result<Vec<Popped>> {
    match reply.code {
        response::SUCCESS => {}
        response::PULL_NOT_FOUND | POLLING_TIMEOUT => return Ok(Vec::new()),
        code => {
            let remark = reply.remark;
            return Err(Refusal { code, remark }.into());
        }
    }
    let read = |record: record::Record<'_>| {
        Ok(Popped {
            handle: Handle {
                queue: record.queue,
                offset: record.queue_offset,
                pop_time: reply.number("popTime")?,
                invisible_time: reply.number("invisibleTime")?,
                revive_queue: reply.number("reviveQid")?,
            },
            attempt: record.reconsume_times,
            body: String::from_utf8_lossy(record.body).into_owned(),
        })
    };
    let records = record::parse_all(&reply.body)?;
    records.into_iter().map(read).collect()
}
