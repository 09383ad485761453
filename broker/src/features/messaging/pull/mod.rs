//! Pulls (request codes 11 and 361), and the check whether a client's subscription can be served (46). RocketMQ: `PullMessageProcessor`.
//!
//! ```text
//! request ─▶ checks ─▶ read ─▶ answer
//!                        ├ not in memory ─▶ read once more, on a thread of `Readers` ─▶ answer
//!                        ├ archived ─▶ wait for its chunk, then read that ─▶ answer
//!                        └ nothing there ─▶ HoldTable ─(arrival, timeout, change of leader)─▶ read once more ─▶ answer
//! ```

mod answer;
mod archived;
pub(crate) mod checks;
pub(crate) mod farewell;
mod gate;
pub(crate) mod hold;
mod long_polling;
mod next_broker;
pub(crate) mod read;
#[cfg(test)]
pub(crate) mod tests;
mod throttle;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use raftmq_positions::{Member, Verdict};
use raftmq_proto::body::{CheckClientRequestBody, SubscriptionGroupConfig};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{Header, LARGE_PULL_FIELD, PullMessageRequestHeader};
use raftmq_proto::link;
use raftmq_proto::message::{name, pull_sys_flag};
use raftmq_store::Records;
use raftmq_store::state::{State, Unit};

use crate::base::request::{Outcome, PendingRequest, Refusal, wire};
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::Change;
use crate::features::messaging::bounds::check_no_lite_topic;
use crate::features::messaging::offsets::{Offsets, Pulling};
use crate::features::messaging::quota::Turn;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::queues::{self, Readers};
use checks::{Allowed, PullContext, PullRefusal};
use hold::HoldTable;
pub(crate) use long_polling::{HOLD_MAX_MS, Waker};
use read::{Queue, ReadLimits, Reading};

/// A pull of this many messages is read on a task of its own. A consumer has one connection for all
/// its queues, and verifying their records on that connection's task would limit it to one core.
const BACKLOG_MIN: i64 = 16;

/// Whether this member answers a pull as the leader or as a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The answer may move the client's offset in any direction. An offset that came with the pull is saved.
    Leader,
    /// The answer comes from this member's applied state, which may lag behind the leader's, so it never moves a client back.
    Follower,
}

/// A pull that passed its checks.
pub(crate) struct Pull {
    pending: PendingRequest,
    header: PullMessageRequestHeader,
    allowed: Allowed,
    group: Arc<str>,
    topic: Arc<str>,
    role: Role,
    /// The turn that a quota has it wait for.
    turn: Option<Box<Turn>>,
}

impl Pull {
    fn has_flag(&self, field: &str) -> bool {
        self.pending.request.ext_fields.get(field) == Some("true")
    }

    /// With `may_return`, a follower can leave the pull to the leader.
    fn position(&self, may_return: bool) -> Pulling<'_> {
        Pulling {
            pending: &self.pending,
            header: &self.header,
            group: &self.group,
            topic: &self.topic,
            member: match self.role {
                Role::Leader => Member::Leader,
                Role::Follower if may_return => Member::Follower,
                Role::Follower => Member::Alone,
            },
        }
    }
}

/// Checks, holds and answers pulls.
pub(crate) struct PullProcessor {
    pub(crate) cx: Arc<Context>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) holds: Mutex<HoldTable<Box<Pull>>>,
    pub(crate) readers: Readers,
}

/// The queue of a pull, in the applied state.
struct AppliedQueue<'a> {
    state: &'a State,
    topic: &'a str,
    queue_id: i32,
}

impl Queue for AppliedQueue<'_> {
    fn bounds(&self) -> (u64, u64) {
        let bounds = queues::bounds(self.state, self.topic, self.queue_id);
        (bounds.min, bounds.max)
    }

    fn units(&self, from: u64, max: usize) -> Result<Vec<Unit>, String> {
        let units = queues::units(self.state, self.topic, self.queue_id, from, max);
        units.map_err(|error| error.to_string())
    }

    fn record(&self, unit: &Unit, next: &[Unit]) -> Result<Option<Bytes>, String> {
        queues::record(self.state, unit, next.iter()).map_err(|error| error.to_string())
    }

    fn records(&self, units: &[Unit]) -> Result<Option<Records>, String> {
        queues::records(self.state, units).map_err(|error| error.to_string())
    }
}

impl PullProcessor {
    /// Request 46: before it starts, a client asks whether its subscription can be served.
    pub(crate) fn check_config(&self, pending: &PendingRequest) -> Outcome {
        let body = CheckClientRequestBody::from_json(&pending.request.body.to_bytes())
            .map_err(|error| Refusal::error(format!("malformed client configuration: {error}")))?;
        let subscription = body.subscription_data;
        if let Some(subscription) = subscription.filter(|wanted| !wanted.is_tag_type()) {
            let (kind, text) = (&subscription.expression_type, &subscription.sub_string);
            self.subscriptions.rules.expressions.compile(kind, text)?;
        }
        Ok(RemotingCommand::success())
    }

    /// Handles one pull. With `may_return`, a follower that lacks something because it lags returns the
    /// pull, which then goes to the leader.
    pub(crate) fn process(
        self: &Arc<Self>,
        pending: PendingRequest,
        role: Role,
        may_return: bool,
    ) -> Option<PendingRequest> {
        let checked = check_no_lite_topic(&pending.request);
        let header = match checked.and_then(|()| pending.header::<PullMessageRequestHeader>()) {
            Ok(header) => header,
            Err(refusal) => {
                pending.refuse(refusal);
                return None;
            }
        };
        let known = self.cx.state().group(&header.consumer_group);
        if known.is_some() || !self.clients.may_create(&header.consumer_group) {
            if role == Role::Leader
                && !pull_sys_flag::has_subscription(header.sys_flag)
                && self.clients.is_unheard(&header.consumer_group)
            {
                let processor = Arc::clone(self);
                self.cx.runtime.spawn(async move {
                    processor.clients.learn(&header.consumer_group).await;
                    processor.start(pending, header, known, role, false);
                });
                return None;
            }
            return self.start(pending, header, known, role, may_return);
        }
        // A group that is not there yet is created on the leader. Until then, and if that fails, the pull is answered with the
        // settings that a new group gets.
        let made = SubscriptionGroupConfig::new(&header.consumer_group);
        if role == Role::Follower {
            // The pull is left to the leader, which creates the group: the offsets of a group can be saved only if it exists.
            return match may_return {
                true => Some(pending),
                false => self.start(pending, header, Some(Arc::new(made)), role, false),
            };
        }
        let processor = Arc::clone(self);
        self.cx.runtime.spawn(async move {
            let missing = Change::MissingGroup(made.clone());
            if let Err(refusal) = processor.cx.metadata.apply(vec![missing]).await {
                // The limit of consumer groups is reached.
                if refusal.code == response::NO_PERMISSION {
                    return pending.refuse(refusal);
                }
                tracing::debug!(
                    remark = refusal.remark,
                    "cannot auto-create the consumer group of a pull"
                );
            }
            processor.start(pending, header, Some(Arc::new(made)), role, false);
        });
        None
    }

    /// Checks and answers a pull once the settings of its consumer group are known.
    fn start(
        self: &Arc<Self>,
        pending: PendingRequest,
        header: PullMessageRequestHeader,
        group: Option<Arc<SubscriptionGroupConfig>>,
        role: Role,
        may_return: bool,
    ) -> Option<PendingRequest> {
        let allowed = match self.check(&pending, &header, group) {
            Ok(allowed) => allowed,
            Err(refusal) => {
                if may_return {
                    return Some(pending);
                }
                tracing::debug!(
                    client = %pending.client(),
                    topic = header.topic,
                    group = header.consumer_group,
                    code = refusal.refusal.code,
                    remark = refusal.refusal.remark,
                    "pull rejected"
                );
                pending.answer(refusal.into_response());
                return None;
            }
        };
        if let Err(refusal) = self.check_rejected(&pending) {
            pending.refuse(refusal);
            return None;
        }
        let (group, topic) = (
            Arc::from(header.consumer_group.as_str()),
            Arc::from(header.topic.as_str()),
        );
        let pull = Pull {
            pending,
            header,
            allowed,
            group,
            topic,
            role,
            turn: None,
        };
        let pull = match self.offsets.admit_pull(pull.position(may_return)) {
            Ok(Verdict::AskLeader) => return Some(pull.pending),
            Ok(verdict) => self.unless_redirected(pull, verdict)?,
            Err(refusal) => {
                pull.pending.refuse(refusal);
                return None;
            }
        };
        if !may_return
            && self.has_backlog(&pull)
            && let Some(permit) = self.readers.try_task()
        {
            let processor = Arc::clone(self);
            self.cx.runtime.spawn(async move {
                processor.read_again(pull, false);
                drop(permit);
            });
            return None;
        }
        let Ok(outcome) = queues::now(|| self.read(&pull)) else {
            self.read_from_disk(pull, false);
            return None;
        };
        match outcome {
            Err(_) if may_return => return Some(pull.pending),
            Ok(reading) if may_return && reading.status.needs_leader() => {
                return Some(pull.pending);
            }
            Ok(reading) if self.should_hold(&pull, &reading) => self.hold(pull),
            outcome => self.answer(pull, outcome),
        }
        None
    }

    fn has_backlog(&self, Pull { header, .. }: &Pull) -> bool {
        let end = self.cx.state().next_offset(&header.topic, header.queue_id);
        let waiting = wire(end).saturating_sub(header.queue_offset);
        waiting.min(header.max_msg_nums.into()) >= BACKLOG_MIN
    }

    /// Checks a pull by what this member knows now.
    fn check(
        &self,
        pending: &PendingRequest,
        header: &PullMessageRequestHeader,
        group: Option<Arc<SubscriptionGroupConfig>>,
    ) -> Result<Allowed, PullRefusal> {
        let facts = PullContext {
            is_lite: pending.request.code == request::LITE_PULL_MESSAGE,
            group,
            topic: self.cx.state().topic(&header.topic),
            registered: match pull_sys_flag::has_subscription(header.sys_flag) {
                true => None,
                false => self
                    .clients
                    .registered(&header.consumer_group, &header.topic),
            },
        };
        let mut allowed = checks::check(&self.subscriptions.rules, header, facts)?;
        // As in RocketMQ, a subscription to all retries, which is the default, stays unfiltered.
        if allowed.expression.is_some()
            && name::is_retry_topic(&header.topic)
            && self.cx.config.pull.get().filter_retries
        {
            let subscriptions = self.clients.sql_subscriptions(&header.consumer_group);
            allowed.filter_retries(&self.subscriptions.rules, subscriptions);
        }
        Ok(allowed)
    }

    /// With `rejectPullConsumerEnable`, only groups that have a push consumer may pull. The member that has the client's connection checks
    /// this, also if it leaves the pull to the leader. Any client of such a group may pull: one that has connected anew sends its next
    /// heartbeat up to 30 s later.
    pub(crate) fn check_rejected(&self, pending: &PendingRequest) -> Result<(), Refusal> {
        let group = pending.request.ext_fields.get("consumerGroup");
        let group = group.unwrap_or_default();
        if !self.cx.config.pull.get().reject_pull_consumers
            || raftmq_proto::message::name::is_system_group(group)
            || pending.is_forwarded()
        {
            return Ok(());
        }
        if self.clients.registry().consumer_group(group).is_some() {
            return Ok(());
        }
        let text =
            "the consumer's group info not exist, or the pull consumer is rejected by server";
        Err(Refusal::new(response::SUBSCRIPTION_NOT_EXIST, text))
    }

    fn read(&self, pull: &Pull) -> Result<Reading, String> {
        let (limits, queue_id) = (self.limits(pull), pull.header.queue_id);
        let place = match u64::try_from(limits.offset) {
            Ok(offset) => {
                (self.cx.history).cached(&pull.topic, queue_id, offset, limits.messages_max)
            }
            Err(_) => Some(queues::Place::Log),
        };
        self.read_at(pull, place, limits)
    }

    fn limits<'a>(&self, pull: &'a Pull) -> ReadLimits<'a> {
        let Pull {
            header, allowed, ..
        } = pull;
        let wanted = usize::try_from(header.max_msg_nums).unwrap_or(0).max(1);
        let of_client = header
            .max_msg_bytes
            .and_then(|bytes| usize::try_from(bytes).ok())
            .filter(|bytes| *bytes > 0);
        let config = self.cx.config.pull.get();
        let ((messages_max, bytes_max), examine_max) = if pull.has_flag(link::PULL_FIELD) {
            (config.link_max, config.link_max.0)
        } else if pull.has_flag(LARGE_PULL_FIELD) {
            (
                (config.large_messages_max, config.bytes_max),
                config.examine_max,
            )
        } else {
            ((config.messages_max, config.bytes_max), config.examine_max)
        };
        ReadLimits {
            offset: header.queue_offset,
            filter: &allowed.filter,
            expression: allowed.expression.as_ref(),
            messages_max: wanted.min(messages_max),
            bytes_max: of_client.unwrap_or(usize::MAX).min(bytes_max),
            examine_max,
        }
    }

    /// Writes the group's subscription into a pull that is about to be forwarded: the leader may not have had a heartbeat of the
    /// client yet. It may also need the client's ID.
    pub(crate) fn add_subscription(&self, pending: &mut PendingRequest) {
        self.offsets.mark_client(pending);
        let Ok(mut header) = pending.header::<PullMessageRequestHeader>() else {
            return;
        };
        if pull_sys_flag::has_subscription(header.sys_flag) {
            return;
        }
        let subscription = {
            let registry = self.clients.registry();
            let group = registry.consumer_group(&header.consumer_group);
            group
                .and_then(|group| group.subscription(&header.topic))
                .cloned()
        };
        // A subscription that is older than the pull's version is left out: the member that answers checks the version against the
        // heartbeats that it knows.
        let Some(subscription) =
            subscription.filter(|known| known.sub_version >= header.sub_version)
        else {
            return;
        };
        header.sys_flag |= pull_sys_flag::SUBSCRIPTION;
        header.subscription = Some(subscription.sub_string);
        header.expression_type = Some(subscription.expression_type);
        header.encode(&mut pending.request.ext_fields);
    }
}
