//! Passes offsets on to the leader: those that a deposed leader had pending, as clients do not
//! repeat one-way commits, and those that come with a pull at a follower.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{IS_PROGRESS_FIELD, UpdateConsumerOffsetRequestHeader};
use raftmq_raft::QuorumState;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;

use super::Offsets;
use super::pending_offsets::OffsetKey;
use crate::base::request::NOT_LEADER_FIELD;

/// Older offsets are not passed on: an operator may have reset the group's offset since they were saved.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);
/// How long a deposed leader waits for the next one.
pub(super) const PASSED_WITHIN: Duration = Duration::from_secs(2);
/// How long the next leader may take to save one offset.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// Pause before another attempt to reach the next leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How many offsets are on their way to the next leader at a time.
const AT_A_TIME: usize = 64;

/// A commit that never moves its group back.
fn progress(key: &OffsetKey, offset: i64) -> RemotingCommand {
    let header = UpdateConsumerOffsetRequestHeader {
        consumer_group: key.group.to_string(),
        topic: key.topic.to_string(),
        queue_id: key.queue_id,
        commit_offset: offset,
    };
    let request = RemotingCommand::request(request::UPDATE_CONSUMER_OFFSET).with_header(&header);
    request.with_field(IS_PROGRESS_FIELD, "true")
}

impl Offsets {
    /// Forwards the offset of a pull. Without a leader it is dropped; the client commits it again.
    pub(super) fn pass_to_leader(&self, key: &OffsetKey, offset: i64) {
        let group = self.cx.group.clone();
        if self.stored(key) >= Some(offset) || *group.quorum_state().borrow() != QuorumState::Led {
            return;
        }
        let request = progress(key, offset);
        self.cx.runtime.spawn(async move {
            // Not in the client's name: this commit may be overtaken, so it must not be a rewind.
            let forwarded = group.forward(request, group.local_addr(), super::SAVED_WITHIN);
            if let Err(error) = forwarded.await {
                tracing::debug!(%error, "cannot commit the offset of a pull");
            }
        });
    }

    /// Saves the pending offsets `left` at the next leader.
    pub(super) async fn pass_on(self: Arc<Self>, left: Vec<(OffsetKey, i64)>) {
        let deadline = Instant::now() + PASSED_WITHIN;
        let count = left.len();
        let mut passed = 0;
        for some in left.chunks(AT_A_TIME) {
            let mut under_way = JoinSet::new();
            for (key, offset) in some.iter().cloned() {
                let this = Arc::clone(&self);
                let pass = async move { this.pass_one(&key, offset, deadline).await };
                under_way.spawn(pass.in_current_span());
            }
            passed += under_way
                .join_all()
                .await
                .into_iter()
                .filter(|done| *done)
                .count();
        }
        tracing::debug!(
            count,
            passed,
            "forwarded pending offset commits to the next leader"
        );
    }

    /// Saves one offset at the next leader, which may be this member again. Returns whether it was saved. Like any save it never
    /// moves a group back.
    async fn pass_one(&self, key: &OffsetKey, offset: i64, deadline: Instant) -> bool {
        let request = progress(key, offset);
        let own = self.cx.group.local_addr();
        while Instant::now() < deadline {
            if self.cx.role().serving {
                let (group, topic) = (&key.group, &key.topic);
                return self.save(group, topic, key.queue_id, offset).is_ok();
            }
            let answer = self.cx.group.forward(request.clone(), own, ANSWERED_WITHIN);
            match answer.await {
                Ok(answer) if answer.ext_fields.get(NOT_LEADER_FIELD).is_some() => {}
                Ok(answer) => return answer.code == raftmq_proto::code::response::SUCCESS,
                Err(_) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
        false
    }
}
