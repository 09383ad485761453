//! Redirects pulls whose offset may be from another history of the log.

use std::sync::Arc;

use raftmq_proto::message::{name, pull_sys_flag};

use super::farewell::pull_again;
use super::read::Reading;
use super::{Pull, PullProcessor, Role};
use crate::base::request::Refusal;
use crate::features::messaging::offsets::{Admission, Consumer, client_id};

impl Pull {
    pub(super) fn consumer(&self) -> Consumer<'_> {
        Consumer {
            group: &self.group,
            topic: &self.topic,
            queue_id: self.header.queue_id,
            address: self.pending.client(),
            id: client_id(&self.pending),
        }
    }
}

impl PullProcessor {
    /// Whether a pull's offset is known to be of this history. A link finds that out itself, by
    /// comparing the source's messages with its copies.
    pub(super) fn is_settled(&self, pull: &Pull) -> bool {
        pull.is_link()
            || self
                .offsets
                .is_settled(pull.consumer(), pull.header.queue_offset)
    }

    /// Where a pull beyond the end of its queue continues.
    ///
    /// A running consumer can only have that offset from a history that this log does not know,
    /// such as the one before a reinstallation. So it has not read this queue beyond its group's
    /// offset. A single pull at a chosen offset is sent to the end, as in RocketMQ.
    pub(super) fn return_point(&self, pull: &Pull, reading: &Reading) -> u64 {
        let Consumer { group, topic, .. } = pull.consumer();
        let is_running = pull_sys_flag::has_suspend(pull.header.sys_flag)
            && self.clients.registered(group, topic).is_some()
            && !pull.is_link()
            && !name::is_system_group(group);
        if !is_running {
            return reading.next;
        }
        let committed = self.offsets.known(group, topic, pull.header.queue_id);
        let committed = committed.filter(|_| !self.clients.registry().is_broadcasting(group));
        let offset = committed.and_then(|it| u64::try_from(it).ok());
        offset.unwrap_or(0).max(reading.min).min(reading.max)
    }

    /// Returns the pull if it is to be served, and otherwise responds to it.
    pub(super) fn admit(self: &Arc<Self>, pull: Pull) -> Option<Pull> {
        if self.is_settled(&pull) {
            return Some(pull);
        }
        let registered = self.clients.registered(&pull.group, &pull.topic);
        let model = registered.map(|it| it.message_model);
        let offset = pull.header.queue_offset;
        match (self.offsets).admit_pull(pull.consumer(), offset, model) {
            Ok(Admission::Served) => return Some(pull),
            Err(refusal) => pull.pending.refuse(refusal),
            Ok(_) if pull.role == Role::Follower => pull.pending.refuse(Refusal::busy(
                "after a takeover or a restore, only the leader can check this offset; try again",
            )),
            Ok(Admission::ToCommitted(offset)) => self.answer_reset(pull, offset),
            // After `PULL_OFFSET_MOVED`, a consumer would drop the messages that it has not
            // consumed yet, or read its old offset from its own store again.
            Ok(Admission::ToFork(offset)) => {
                pull.pending.answer(pull_again(offset, "OFFSET_RESET"))
            }
        }
        None
    }
}
