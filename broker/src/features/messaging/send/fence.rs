//! Rejects sends while their topic is resized, and once the broker group is sealed.
//!
//! Invariant: a message that is applied after a switch of layouts or a seal is not acknowledged,
//! however long ago it passed its checks.

use std::time::Instant;

use raftmq_proto::frame::RemotingCommand;
use raftmq_scaling::layout;

use super::checks::QueueChoice;
use super::{SendProcessor, Waiting};
use crate::base::request::{Refusal, is_from_front};
use crate::features::cluster::lifecycle;

impl SendProcessor {
    /// Comes before the other checks: a send may already name a queue of the next layout.
    pub(super) fn fenced(&self, send: &RemotingCommand, topic: &str) -> Option<RemotingCommand> {
        if !self.cx.lifecycle.is_used() {
            return None;
        }
        if let Err(refusal) = self.cx.lifecycle.check_unsealed() {
            return Some(self.attach_trace(refusal.into_response()));
        }
        lifecycle::RESIZES
            .get(self.cx.state(), topic)?
            .rejects(is_from_front(send), self.cx.now_ms())
            .then(|| self.with_layout(topic, "is being resized"))
    }

    /// Rejects a queue that was chosen from an earlier layout.
    pub(super) fn misplaced(
        &self,
        send: &RemotingCommand,
        place: &QueueChoice,
    ) -> Option<RemotingCommand> {
        let number = place.topic.attributes.get(layout::NUMBER_ATTRIBUTE)?;
        let is_stale = send
            .ext_fields
            .get(layout::FIELD)
            .is_some_and(|it| it != number);
        (is_stale || place.queue_id >= place.topic.write_queue_nums)
            .then(|| self.with_layout(&place.topic.topic_name, "has a new queue layout"))
    }

    fn with_layout(&self, topic: &str, why: &str) -> RemotingCommand {
        let config = self.cx.state().topic(topic);
        let current = config
            .as_ref()
            .and_then(|it| it.attributes.get(layout::ATTRIBUTE));
        let refusal = Refusal::busy(format!(
            "topic {topic} {why}; nothing was stored, try again"
        ));
        self.attach_trace(refusal.into_response())
            .with_field(layout::FIELD, current.map_or("", String::as_str))
    }

    /// The check after the message is applied.
    pub(super) fn check_in_time(&self, send: &Waiting) -> Result<(), Refusal> {
        if !self.cx.lifecycle.is_used() {
            return Ok(());
        }
        let current = self
            .cx
            .state()
            .topic(&send.topic)
            .map(|it| layout::number(&it));
        let has_switched = send
            .layout
            .zip(current)
            .is_some_and(|(then, now)| then < now);
        match has_switched || self.cx.lifecycle.check_unsealed().is_err() {
            true => Err(Refusal::unknown(
                "the queue was closed during the send; send again",
            )),
            false => Ok(()),
        }
    }

    /// Whether a send that arrived before `time` still waits for its outcome.
    pub(crate) fn has_sends_from_before(&self, time: Instant) -> bool {
        let now = Instant::now();
        self.waiting
            .lock()
            .is_overdue(now, now.saturating_duration_since(time))
    }
}
