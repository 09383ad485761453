//! Answers a pull with the messages that were read, or with the offset at which the client goes on.

use std::sync::Arc;
use std::time::Duration;

use raftmq_positions::{Queue, Reason, Verdict};
use raftmq_proto::body::MASTER_ID;
use raftmq_proto::code::response;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::PullMessageResponseHeader;
use raftmq_remoting::log_limited;

use super::farewell::pull_again;
use super::read::{Reading, Status};
use super::{Pull, PullProcessor, Role};
use crate::base::request::{Refusal, wire};
use crate::features::cluster::addresses::with_store_host;
use crate::features::cluster::lifecycle;
use crate::queues;

/// How often a queue with damaged messages is read again before the pull is refused, and the time between two tries.
const REPAIR_TRIES: u32 = 20;
const REPAIR_PAUSE: Duration = Duration::from_millis(50);

impl PullProcessor {
    /// Returns the pull if it is to be served, and otherwise responds to it.
    #[inline]
    pub(super) fn unless_redirected(
        self: &Arc<Self>,
        pull: Pull,
        verdict: Verdict,
    ) -> Option<Pull> {
        match verdict {
            Verdict::Serve | Verdict::ServeUntil(_) | Verdict::AskLeader => return Some(pull),
            Verdict::Retry(remark) => pull.pending.refuse(Refusal::busy(remark)),
            Verdict::Move(next, reason) => self.redirect(pull, next, reason, true),
            Verdict::Continue(next, reason) => self.redirect(pull, next, reason, false),
        }
        None
    }

    /// Sends the consumer to `next` if this member still leads. It never serves the old offset.
    fn redirect(self: &Arc<Self>, pull: Pull, next: i64, reason: Reason, is_move: bool) {
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            let offsets = &processor.offsets;
            let saved = match reason {
                Reason::Fork => offsets.flush_visits().await,
                _ => Ok(()),
            };
            if processor.cx.group.confirm_leadership().await.is_err() {
                let again = pull_again(pull.header.queue_offset, "no quorum has confirmed this");
                return pull.pending.answer(again);
            } else if let Err(refusal) = saved {
                return pull.pending.refuse(refusal);
            }
            offsets.note_redirect(pull.position(false), next, reason);
            if !is_move {
                return pull.pending.answer(pull_again(next, "OFFSET_RESET"));
            }
            let bounds = queues::bounds(processor.cx.state(), &pull.topic, pull.header.queue_id);
            let header = pull.response_header(MASTER_ID, next, bounds.min, bounds.max);
            let remark = Some("OFFSET_RESET".to_owned());
            let answer = RemotingCommand::response(response::PULL_OFFSET_MOVED, remark);
            pull.pending.answer(answer.with_header(&header));
        });
    }

    /// The verdict on what was read. Only a resize, or an offset outside the queue, changes it.
    fn confine(&self, pull: &Pull, reading: &Reading) -> Verdict {
        let gate = match reading.status {
            Status::Found | Status::NoMatchedMessage => {
                match lifecycle::gate(
                    self.cx.state(),
                    &pull.group,
                    &pull.topic,
                    pull.header.queue_id,
                ) {
                    None => return Verdict::Serve,
                    gate => gate.map(wire),
                }
            }
            _ if reading.moves(pull.header.queue_offset) => None,
            _ => return Verdict::Serve,
        };
        let (min, max) = (wire(reading.min), wire(reading.max));
        self.offsets
            .confine_pull(pull.position(false), Queue { min, max, gate })
    }

    /// Answers a pull. Before an answer that moves the client's offset, a ReadIndex round confirms that this member still leads and has
    /// applied what was committed. A deposed leader, or one that has applied less than a follower from which the consumer has read, would
    /// send the consumer back.
    pub(super) fn answer(self: &Arc<Self>, mut pull: Pull, outcome: Result<Reading, String>) {
        let reading = match outcome {
            Ok(reading) if reading.status == Status::Archived => return self.await_archive(pull),
            Ok(reading) => reading,
            Err(error) => {
                let (topic, queue_id) = (&pull.topic, pull.header.queue_id);
                log_limited!(error, %topic, queue_id, error, "cannot read a queue");
                return self.wait_for_repair(pull, error);
            }
        };
        if pull.role == Role::Follower || !reading.moves(pull.header.queue_offset) {
            return self.reply(pull, reading);
        }
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            if processor.cx.group.confirm_leadership().await.is_err() {
                pull.role = Role::Follower;
                return processor.reply(pull, reading);
            }
            match processor.read(&pull) {
                Ok(reading) => processor.reply(pull, reading),
                Err(error) => pull.pending.refuse(Refusal::error(error)),
            }
        });
    }

    /// Reads the queue again until the log is repaired from another member, which normally takes milliseconds.
    fn wait_for_repair(self: &Arc<Self>, pull: Pull, error: String) {
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            for _ in 0..REPAIR_TRIES {
                tokio::time::sleep(REPAIR_PAUSE).await;
                if let Ok(reading) = processor.read(&pull) {
                    return processor.answer(pull, Ok(reading));
                }
            }
            pull.pending.refuse(Refusal::error(error));
        });
    }

    pub(super) fn reply(self: &Arc<Self>, mut pull: Pull, mut reading: Reading) {
        let is_deposed = pull.role == Role::Leader && !self.cx.group.serves();
        if is_deposed {
            pull.role = Role::Follower;
        }
        let verdict = self.confine(&pull, &reading);
        if let Verdict::ServeUntil(cut) = verdict
            && let Some(until) = self.stop_at_cut(&pull, &mut reading, cut.unsigned_abs())
            && !is_deposed
        {
            return self.hold_from(pull, u64::MAX, until);
        }
        if self.subscriptions.quotas.is_on()
            && let Some(until) = self.throttle(&mut pull, &mut reading)
        {
            return self.hold_from(pull, u64::MAX, until);
        }
        if let Verdict::Move(next, reason) = verdict {
            reading.next = next.unsigned_abs();
            self.offsets
                .note_redirect(pull.position(false), next, reason);
        }
        let Pull {
            header,
            allowed,
            group,
            topic,
            role,
            ..
        } = &pull;
        let (code, next) = match role {
            Role::Leader => (reading.status.code(header.queue_offset), reading.next),
            Role::Follower => reading.status.answer_of_follower(&reading, header),
        };
        let suggest = match role {
            Role::Leader => self.suggested_by_leader(&allowed.group, &reading),
            Role::Follower => self.suggested_by_follower(&allowed.group, &reading),
        };
        let next = wire(next);
        if *role == Role::Leader && next != header.queue_offset {
            // The client may save this offset before it pulls again.
            self.offsets.note_next(group, topic, header.queue_id, next);
        }
        match reading.status {
            Status::Found => self.cx.stats.found(group, topic, &reading.records),
            _ => self.cx.stats.missed(),
        }
        let mut is_mapped = reading.is_mapped;
        if pull.pending.request.language == LanguageCode::GO && !reading.records.is_empty() {
            // Go's orderly consumer sends a failed message back to its store host, and suspends the
            // queue for as long as that former leader is down.
            let host = self.cx.addresses.reachable();
            for record in &mut reading.records {
                let mapped = record.as_ptr();
                *record = with_store_host(std::mem::take(record), host);
                is_mapped &= record.as_ptr() == mapped;
            }
        }
        let answer_header = pull.response_header(suggest, next, reading.min, reading.max);
        let answer = RemotingCommand::response(code, Some(reading.status.name().to_owned()))
            .with_header(&answer_header)
            .with_body(reading.records);
        // Copies count against the memory budget.
        match is_mapped {
            true => pull.pending.answer_mapped(answer),
            false => pull.pending.answer(answer),
        }
    }
}

impl Pull {
    fn response_header(
        &self,
        broker_id: i64,
        next: i64,
        min: u64,
        max: u64,
    ) -> PullMessageResponseHeader {
        PullMessageResponseHeader {
            suggest_which_broker_id: broker_id,
            next_begin_offset: next,
            min_offset: wire(min),
            max_offset: wire(max),
            topic_sys_flag: Some(self.allowed.topic.topic_sys_flag),
            group_sys_flag: Some(self.allowed.group.group_sys_flag),
            ..PullMessageResponseHeader::default()
        }
    }
}
