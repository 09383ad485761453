//! Holds a pull at the cut of a resize.

use std::time::{Duration, Instant};

use raftmq_proto::message::pull_sys_flag;
use raftmq_proto::message::record::RecordRef;

use super::read::{Reading, Status};
use super::{Pull, PullProcessor};

/// How often a held pull checks whether its consumer group was released.
const RECHECK: Duration = Duration::from_millis(500);

impl PullProcessor {
    /// Ends a reading at the cut. If that leaves nothing, returns when to read again.
    pub(super) fn stop_at_cut(
        &self,
        pull: &Pull,
        reading: &mut Reading,
        cut: u64,
    ) -> Option<Instant> {
        let from = u64::try_from(pull.header.queue_offset).unwrap_or(0);
        reading.next = reading.next.min(cut.max(from));
        reading
            .records
            .retain(|it| RecordRef::parse(it).is_ok_and(|it| it.queue_offset() < cut));
        if from < cut {
            if reading.records.is_empty() {
                reading.status = Status::NoMatchedMessage;
            }
            return None;
        }
        reading.status = Status::OffsetOverflowOne;
        let again = Instant::now() + RECHECK;
        (pull_sys_flag::has_suspend(pull.header.sys_flag) && again < self.deadline(pull))
            .then_some(again)
    }
}
