//! Applies the receive quotas to what a pull has read.

use std::time::Instant;

use bytes::Bytes;
use raftmq_proto::message::pull_sys_flag;
use raftmq_proto::message::record::RecordRef;

use super::read::{Reading, Status};
use super::{Pull, PullProcessor, Role};
use crate::features::messaging::quota::{Admission, DELAY_MAX, Receiver};

impl PullProcessor {
    /// Shortens a reading to what the quotas allow now, or returns when to read again.
    pub(super) fn throttle(&self, pull: &mut Pull, reading: &mut Reading) -> Option<Instant> {
        let bytes = |reading: &Reading| reading.records.iter().map(Bytes::len).sum::<usize>();
        let mut until = pull.pending.arrived() + DELAY_MAX;
        if pull_sys_flag::has_suspend(pull.header.sys_flag) {
            until = until.max(self.deadline(pull));
        }
        let receiver = Receiver {
            user: pull.pending.principal.user(),
            group: &pull.group,
            topic: &pull.topic,
            count: reading.records.len(),
            size: bytes(reading).checked_div(reading.records.len())?,
            until,
        };
        let is_deposed = pull.role == Role::Leader && !self.cx.group.serves();
        let earlier = pull.turn.take().map(|turn| *turn);
        match self.subscriptions.quotas.admit_receive(&receiver, earlier) {
            Admission::Unlimited => {}
            Admission::Now(turn) => {
                // A link reads its last message again, and would never get past it.
                shorten(
                    reading,
                    turn.count() + usize::from(pull.has_flag(raftmq_proto::link::PULL_FIELD)),
                    pull,
                );
                turn.used(reading.records.len(), bytes(reading));
            }
            Admission::Later(_) if is_deposed || until <= Instant::now() => {
                shorten(reading, 0, pull)
            }
            Admission::Later(turn) => {
                pull.turn = turn.map(Box::new);
                return Some(pull.turn.as_ref().map_or(until, |turn| turn.at));
            }
        }
        None
    }
}

/// Invariant: the next pull begins at or before the first message that is left out.
fn shorten(reading: &mut Reading, count: usize, pull: &Pull) {
    let Some(first) = reading.records.get(count) else {
        return;
    };
    match RecordRef::parse(first).map(|record| record.queue_offset()) {
        Ok(next) if count > 0 => {
            reading.next = next;
            reading.records.truncate(count);
        }
        _ => {
            reading.next = u64::try_from(pull.header.queue_offset).unwrap_or(0);
            reading.records.clear();
            reading.status = Status::NoMatchedMessage;
        }
    }
}
