//! Consumer offsets and pulls: an offset that comes with a pull is saved, and a consumer whose group was reset is told the new offset.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::body::MASTER_ID;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    IS_PROGRESS_FIELD, PullMessageResponseHeader, UpdateConsumerOffsetRequestHeader,
};
use raftmq_proto::message::pull_sys_flag;
use raftmq_raft::QuorumState;

use super::{Pull, PullProcessor, Role};
use crate::base::request::Refusal;
use crate::queues;

/// How long the leader may take to save an offset that came with a pull.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3);

impl PullProcessor {
    /// Saves the offset that came with a pull, if one did. The leader also notes from where the group pulls.
    /// Fails only if the offset table is full.
    pub(super) fn save_offset(&self, pull: &Pull) -> Result<(), Refusal> {
        let Pull { header, .. } = pull;
        if pull.role != Role::Leader {
            if pull_sys_flag::has_commit_offset(header.sys_flag) {
                self.pass_on_offset(pull);
            }
            return Ok(());
        }
        self.offsets.note_pull(
            &pull.group,
            &pull.topic,
            header.queue_id,
            header.queue_offset,
            pull.pending.client(),
            pull.pending.arrived(),
        );
        if pull_sys_flag::has_commit_offset(header.sys_flag)
            && !(self.offsets.has_forks()
                && (self.offsets).is_foreign_commit(pull.consumer(), header.commit_offset))
            && let Err(refusal) = self.offsets.save(
                &header.consumer_group,
                &header.topic,
                header.queue_id,
                header.commit_offset,
            )
        {
            if refusal.code == response::NO_PERMISSION {
                return Err(refusal);
            }
            tracing::debug!(
                remark = refusal.remark,
                "cannot commit the offset of a pull"
            );
        }
        Ok(())
    }

    /// Forwards an offset that came with a pull to the leader. Without a leader the offset is dropped; the client saves it again.
    fn pass_on_offset(&self, pull: &Pull) {
        let Pull { header, .. } = pull;
        let (group, topic, queue_id) = (&header.consumer_group, &header.topic, header.queue_id);
        let saved = self.cx.state().consumer_offset(group, topic, queue_id);
        if saved >= Some(header.commit_offset)
            || *self.cx.group.quorum_state().borrow() != QuorumState::Led
        {
            return;
        }
        let update = UpdateConsumerOffsetRequestHeader {
            consumer_group: group.clone(),
            topic: topic.clone(),
            queue_id,
            commit_offset: header.commit_offset,
        };
        let request = RemotingCommand::request(request::UPDATE_CONSUMER_OFFSET)
            .with_header(&update)
            .with_field(IS_PROGRESS_FIELD, "true");
        // Not in the client's name: this commit may be overtaken, so it must not count as a rewind.
        let (members, client) = (self.cx.group.clone(), self.cx.group.local_addr());
        self.cx.runtime.spawn(async move {
            if let Err(error) = members.forward(request, client, SAVE_TIMEOUT).await {
                tracing::debug!(%error, "cannot commit the offset of a pull");
            }
        });
    }

    /// The offset that the group was reset to, while no consumer has pulled from there yet. Only a leader answers
    /// with it.
    pub(super) fn reset_offset(&self, pull: &Pull) -> Option<i64> {
        if pull.role == Role::Follower {
            return None;
        }
        let (queue_id, offset) = (pull.header.queue_id, pull.header.queue_offset);
        let client = Some(pull.pending.client());
        (self.offsets).redirected_offset(&pull.group, &pull.topic, queue_id, offset, client)
    }

    /// Answers a pull with the offset that its group was reset to, if this member still leads.
    pub(super) fn answer_reset(self: &Arc<Self>, mut pull: Pull, offset: i64) {
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            if processor.cx.group.confirm_leadership().await.is_err() {
                pull.role = Role::Follower;
                return processor.resume(pull);
            }
            let (topic, queue_id) = (&pull.topic, pull.header.queue_id);
            let bounds = queues::bounds(processor.cx.state(), topic, queue_id);
            let header = PullMessageResponseHeader {
                suggest_which_broker_id: MASTER_ID,
                next_begin_offset: offset,
                min_offset: i64::try_from(bounds.min).unwrap_or(i64::MAX),
                max_offset: i64::try_from(bounds.max).unwrap_or(i64::MAX),
                topic_sys_flag: Some(pull.allowed.topic.topic_sys_flag),
                group_sys_flag: Some(pull.allowed.group.group_sys_flag),
                ..PullMessageResponseHeader::default()
            };
            let remark = Some("OFFSET_RESET".to_owned());
            let answer = RemotingCommand::response(response::PULL_OFFSET_MOVED, remark);
            pull.pending.answer(answer.with_header(&header));
        });
    }
}
