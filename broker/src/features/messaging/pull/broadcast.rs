//! Moves a broadcasting consumer back to the first message of a new queue.

use std::sync::Arc;

use raftmq_proto::body::{ConsumeType, MessageModel};

use super::farewell::pull_again;
use super::{Pull, PullProcessor, Role};
use crate::base::request::wire;
use crate::features::messaging::broadcasters::Start;
use crate::features::messaging::offsets::add_client_id;

/// In the `sysFlag` of a lite pull consumer. Only 5.x clients also use another request code.
const LITE_PULL_FLAG: i32 = 1 << 4;

impl PullProcessor {
    /// Whether a pull is from a broadcasting push consumer, or lite pull consumer, that subscribes
    /// to the topic. Other applications choose their offsets, and need not follow a redirect.
    pub(super) fn is_broadcast(&self, pull: &Pull) -> bool {
        let registry = self.clients.registry();
        registry.consumer_group(&pull.group).is_some_and(|group| {
            group.message_model == MessageModel::Broadcasting
                && group.subscription(&pull.topic).is_some()
                && (group.consume_type == ConsumeType::ConsumePassively
                    || pull.header.sys_flag & LITE_PULL_FLAG != 0)
        })
    }

    /// The signature of the consumer's last heartbeat at this member.
    fn signature(&self, pull: &Pull) -> Option<i64> {
        let registry = self.clients.registry();
        let group = registry.consumer_group(&pull.group)?;
        let connection = match pull.pending.session() {
            Some(session) => session.id(),
            None => group.sole_member(pull.consumer().id?)?.connection_id,
        };
        group.signatures(connection).first().copied()
    }

    /// Returns the pull if it is to be served now.
    pub(super) fn admit_broadcast(self: &Arc<Self>, mut pull: Pull) -> Option<Pull> {
        if pull.role != Role::Leader || !self.group.serves() {
            return Some(pull);
        }
        add_client_id(&self.clients, &mut pull.pending);
        let signature = self.signature(&pull).unwrap_or(0);
        match (self.broadcasters).judge(pull.consumer(), signature, pull.header.queue_offset) {
            Ok(Start::Served) => return Some(pull),
            Ok(Start::MovedTo(first)) => {
                pull.pending.answer(pull_again(wire(first), "OFFSET_RESET"));
            }
            Ok(Start::Undecided(permit)) => {
                let this = Arc::clone(self);
                self.runtime.spawn(async move {
                    let asked = this.broadcasters.ask(pull.consumer()).await;
                    drop(permit);
                    if let Err(refusal) = asked {
                        return pull.pending.refuse(refusal);
                    }
                    let role = match this.group.serves() {
                        true => Role::Leader,
                        false => Role::Follower,
                    };
                    this.start(
                        pull.pending,
                        pull.header,
                        Some(pull.allowed.group),
                        role,
                        false,
                    );
                });
            }
            Err(refusal) => pull.pending.refuse(refusal),
        }
        None
    }
}
