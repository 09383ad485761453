//! Collects the facts on which a pull is served or redirected, and takes the offset that it commits.

use std::sync::Arc;

use raftmq_positions::{Caller, Member, Origin, Pull, Queue, Sender, Verdict};
use raftmq_proto::body::MessageModel;
use raftmq_proto::code::response;
use raftmq_proto::header::PullMessageRequestHeader;
use raftmq_proto::link;
use raftmq_proto::message::{name, pull_sys_flag};

use super::Offsets;
use super::pending_offsets::OffsetKey;
use crate::base::request::{PendingRequest, Refusal};

/// A pull that has passed its checks.
#[derive(Clone, Copy)]
pub(crate) struct Pulling<'a> {
    pub(crate) pending: &'a PendingRequest,
    pub(crate) header: &'a PullMessageRequestHeader,
    pub(crate) group: &'a Arc<str>,
    pub(crate) topic: &'a Arc<str>,
    pub(crate) member: Member,
}

impl Pulling<'_> {
    pub(super) fn key(self) -> OffsetKey {
        OffsetKey {
            group: Arc::clone(self.group),
            topic: Arc::clone(self.topic),
            queue_id: self.header.queue_id,
        }
    }
}

impl Offsets {
    /// The facts that every rule may need. They cost two locks, so an ordinary pull does without.
    pub(super) fn facts(&self, pull: Pulling<'_>) -> Pull {
        let registered = self.clients.registered(pull.group, pull.topic);
        let caller = match registered.map(|it| it.message_model) {
            _ if pull
                .pending
                .request
                .ext_fields
                .get(link::PULL_FIELD)
                .is_some() =>
            {
                Caller::Link
            }
            _ if name::is_system_group(pull.group) => Caller::System,
            Some(MessageModel::Broadcasting) => Caller::Broadcasting,
            Some(_) => Caller::Clustering,
            None => Caller::Unannounced,
        };
        Pull {
            caller,
            member: pull.member,
            offset: pull.header.queue_offset,
            waits: pull_sys_flag::has_suspend(pull.header.sys_flag),
            committed: self.known(pull.group, pull.topic, pull.header.queue_id),
            ..Pull::default()
        }
    }

    /// Decides a pull before its queue is read. If it is served, its commit is taken too.
    pub(crate) fn admit_pull(self: &Arc<Self>, pull: Pulling<'_>) -> Result<Verdict, Refusal> {
        let mut verdict = self.readmit_pull(pull);
        if verdict == Verdict::Serve && self.has_forks() {
            verdict = self.admit_after_fork(pull)?;
        }
        if verdict == Verdict::Serve {
            self.note_pull(pull)?;
        }
        Ok(verdict)
    }

    /// Decides a pull that has waited. Only a reset can have changed its verdict.
    pub(crate) fn readmit_pull(self: &Arc<Self>, pull: Pulling<'_>) -> Verdict {
        let reset = match pull.member {
            Member::Leader if !self.resets.is_empty() => {
                self.pulled_during_reset(pull.key(), pull.header.queue_offset, Some(pull.pending))
            }
            Member::Follower | Member::Alone => self.replicated_reset(&pull.key()),
            Member::Leader => None,
        };
        match reset {
            Some(_) => raftmq_positions::pull(&Pull {
                reset,
                ..self.facts(pull)
            }),
            None => Verdict::Serve,
        }
    }

    /// Decides a pull whose offset is outside its queue, or whose queue is being resized.
    pub(crate) fn confine_pull(&self, pull: Pulling<'_>, queue: Queue) -> Verdict {
        let queue = Some(queue);
        raftmq_positions::pull(&Pull {
            queue,
            ..self.facts(pull)
        })
    }

    /// Notes where a consumer reads, and takes its commit. Fails only if the offset table is full.
    fn note_pull(&self, pull: Pulling<'_>) -> Result<(), Refusal> {
        let Pulling {
            pending, header, ..
        } = pull;
        let mut is_first = false;
        if pull.member == Member::Leader {
            (self.pulled.lock()).update(pull.group, pull.topic, header.queue_id, |at| {
                is_first = at.last_pull.is_none();
                at.pulled_by(pending.client(), header.queue_offset, pending.arrived());
            });
        }
        if !pull_sys_flag::has_commit_offset(header.sys_flag) {
            // A consumer that has nothing to commit, in a group without an offset, starts here.
            if is_first && header.queue_offset > 0 {
                let facts = self.facts(pull);
                if facts.caller == Caller::Clustering && facts.committed.is_none() {
                    self.note_skip(pull.key(), None, header.queue_offset);
                }
            }
            return Ok(());
        }
        let (key, offset) = (pull.key(), header.commit_offset);
        if pull.member != Member::Leader {
            self.pass_to_leader(&key, offset);
            return Ok(());
        }
        // The offset in a pull may be old, so it never moves a group back.
        let origin = self.origin_of_commit(pending, &key, offset);
        let is_foreign = origin != Origin::Here
            && self.arrival(pending, &key, offset, origin).sender() == Sender::Foreign;
        let sender = if is_foreign {
            Sender::Foreign
        } else {
            Sender::Consumer
        };
        match self.commit(&key, offset, sender) {
            Err(refusal) if refusal.code == response::NO_PERMISSION => return Err(refusal),
            Err(refusal) => tracing::debug!(refusal.remark, "cannot commit the offset of a pull"),
            Ok(_) => {}
        }
        Ok(())
    }
}
