//! Answers a pull with the messages that were read, or with the offset at which the client goes on.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raftmq_proto::code::response;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use raftmq_proto::header::PullMessageResponseHeader;
use raftmq_remoting::log_limited;

use super::read::{Reading, Status};
use super::{Pull, PullProcessor, Role};
use crate::base::request::Refusal;
use crate::features::cluster::addresses::with_store_host;

/// How often a queue with damaged messages is read again before the pull is refused, and the time between two tries.
const REPAIR_TRIES: u32 = 20;
const REPAIR_PAUSE: Duration = Duration::from_millis(50);

impl PullProcessor {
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
        let moves = reading.status.code(pull.header.queue_offset) == response::PULL_OFFSET_MOVED;
        if pull.role == Role::Follower || !moves {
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
        if let Some(until) = self.stop_at_cut(&pull, &mut reading) {
            return self.hold_from(pull, u64::MAX, until);
        }
        if self.subscriptions.quotas.is_on()
            && let Some(until) = self.throttle(&mut pull, &mut reading)
        {
            return self.hold_from(pull, u64::MAX, until);
        }
        if reading.status == Status::OffsetOverflowBadly {
            reading.next = self.return_point(&pull, &reading);
        }
        let Pull {
            pending,
            header,
            allowed,
            group,
            topic,
            role,
            ..
        } = pull;
        let role = match self.cx.group.serves() {
            true => role,
            false => Role::Follower,
        };
        let (code, next) = match role {
            Role::Leader => (reading.status.code(header.queue_offset), reading.next),
            Role::Follower => reading.status.answer_of_follower(&reading, &header),
        };
        let suggest = match role {
            Role::Leader => self.suggested_by_leader(&allowed.group, &reading),
            Role::Follower => self.suggested_by_follower(&allowed.group, &reading),
        };
        let next = i64::try_from(next).unwrap_or(i64::MAX);
        if role == Role::Leader && next != header.queue_offset {
            // The client may save this offset before it pulls again.
            self.offsets
                .note_next(&group, &topic, header.queue_id, next);
        }
        if role == Role::Leader && code == response::PULL_OFFSET_MOVED && reading.status.is_behind()
        {
            self.cx.stats.beyond_end.fetch_add(1, Relaxed);
            log_limited!(
                warn,
                %group,
                %topic,
                queue_id = header.queue_id,
                offset = header.queue_offset,
                end = reading.max,
                next,
                "a consumer has pulled beyond the end of its queue"
            );
        }
        if role == Role::Leader
            && reading.status == Status::OffsetTooSmall
            && (self.clients.registry().is_broadcasting(&group)
                || (self.offsets.known(&group, &topic, header.queue_id)).is_none())
        {
            self.offsets
                .note_passed(&group, &topic, header.queue_offset, next);
        }
        match reading.status {
            Status::Found => self.cx.stats.found(&group, &topic, &reading.records),
            _ => self.cx.stats.missed(),
        }
        let mut is_mapped = reading.is_mapped;
        if pending.request.language == LanguageCode::GO && !reading.records.is_empty() {
            // Go's orderly consumer sends a failed message back to its store host, and suspends the
            // queue for as long as that former leader is down.
            let host = self.cx.addresses.reachable();
            for record in &mut reading.records {
                let mapped = record.as_ptr();
                *record = with_store_host(std::mem::take(record), host);
                is_mapped &= record.as_ptr() == mapped;
            }
        }
        let answer_header = PullMessageResponseHeader {
            suggest_which_broker_id: suggest,
            next_begin_offset: next,
            min_offset: i64::try_from(reading.min).unwrap_or(i64::MAX),
            max_offset: i64::try_from(reading.max).unwrap_or(i64::MAX),
            topic_sys_flag: Some(allowed.topic.topic_sys_flag),
            group_sys_flag: Some(allowed.group.group_sys_flag),
            ..PullMessageResponseHeader::default()
        };
        let answer = RemotingCommand::response(code, Some(reading.status.name().to_owned()))
            .with_header(&answer_header)
            .with_body(reading.records);
        // Copies count against the memory budget.
        match is_mapped {
            true => pending.answer_mapped(answer),
            false => pending.answer(answer),
        }
    }
}
