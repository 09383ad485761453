//! Reads a queue for a tool (request 41031). A pull would need a permission on a consumer group,
//! which a user who may query the topic's messages by key or ID need not have.

use raftmq_proto::body::perm;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PullMessageRequestHeader;

use super::Admin;
use super::overview::respond;
use crate::base::request::{Outcome, Refusal, header};
use crate::queues::{self, Place};

const MESSAGES_MAX: i32 = 32;
/// A response ends with the message that reaches this size.
const BYTES_MAX: usize = 256 * 1024;

impl Admin {
    pub(crate) async fn read_queue(&self, request: &RemotingCommand) -> Outcome {
        let header: PullMessageRequestHeader = header(request)?;
        let (topic, queue_id) = (header.topic, header.queue_id);
        let state = self.cx.state().clone();
        if !perm::is_readable(self.cx.existing_topic(&topic)?.perm) {
            return Err(Refusal::forbidden(format!("topic {topic} is not readable")));
        }
        let count = header.max_msg_nums.clamp(1, MESSAGES_MAX).unsigned_abs() as usize;
        let offset = header.queue_offset.max(0).cast_unsigned();
        let from = queues::next_stored(&state, &topic, queue_id, offset);
        let place = self.cx.history.fetch(&topic, queue_id, from, false).await;
        let place = place.map_err(Refusal::error)?;
        let place = place.ok_or_else(queues::slow_bucket)?;
        respond(move || {
            let mut body = Vec::new();
            if let Place::Chunk(chunk) = place {
                for unit in chunk.units(from, count) {
                    if body.len() < BYTES_MAX {
                        body.extend(chunk.record(unit.physical_offset).unwrap_or_default());
                    }
                }
                return Ok(body);
            }
            for unit in queues::units(&state, &topic, queue_id, from, count)? {
                if body.len() < BYTES_MAX {
                    let record = queues::record(&state, &unit, [].iter())?;
                    body.extend_from_slice(&record.unwrap_or_default());
                }
            }
            Ok(body)
        })
        .await
    }
}
