//! Changes the queues of a topic in several broker groups, without a coordinator.
//!
//! Each leader polls the others and advances its own [`Stage`], which is replicated. Stages only
//! rise, so an outdated response delays a step and never causes a wrong one.
//!
//! Invariants:
//! 1. No broker group accepts a send of the new layout while another accepts one of the old.
//! 2. A consumer group gets no message after a *cut*, a queue's end under the old layout, until it
//!    has consumed up to the cuts of all broker groups.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use serde::{Deserialize, Serialize};

use crate::Topic;
use crate::layout::{self, Layout};

/// Most queues of a resized topic in one broker group.
pub const QUEUES_MAX: u16 = 1024;
/// Longest [`Resize::pause_ms`].
pub const PAUSE_MS_MAX: u32 = 3_600_000;

/// Action of `RAFT_RESIZE_TOPIC` that gives up the order for the consumer groups in
/// [`GROUPS_FIELD`].
pub const RELEASE: &str = "release";
/// A list of names.
pub const GROUPS_FIELD: &str = "groups";

/// How far one broker group has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// It knows the new layout, and may still cancel.
    #[default]
    Prepared,
    /// It has reached all others. Until all have, a wrong password or firewall stops no send.
    Ready,
    /// It rejects sends, and completes those in flight.
    Fenced,
    /// It has the new queues, and acknowledges no send of the old layout.
    Switched,
    /// It accepts sends again, and holds consumer groups at the cuts.
    Draining,
}

/// The stored state of a resize in one broker group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Resize {
    /// The target. It names all broker groups that take part.
    pub layout: Layout,
    /// How much longer remoting producers are rejected: they choose queues from a cached route.
    pub pause_ms: u32,
    /// See [`Stage`].
    pub stage: Stage,
    /// When that stage began.
    pub since_ms: i64,
    /// By queue ID, from [`Stage::Draining`] on.
    pub cuts: Vec<u64>,
    /// The consumer groups that may pass the cuts.
    pub released: BTreeSet<String>,
}

/// The body of the `RAFT_RESIZE_TOPIC` that begins a resize.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Order {
    /// See [`Resize`].
    pub layout: Layout,
    /// See [`Resize`].
    pub pause_ms: u32,
    /// For a broker group that lacks the topic.
    pub template: TopicConfig,
    /// The topic's consumer groups, which begin each new queue at its first message.
    pub consumers: Vec<SubscriptionGroupConfig>,
}

/// What a broker group tells the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// What it has stored.
    pub state: Resize,
    /// Messages before the cuts that are still stored.
    pub stored: u64,
    /// How many of them each of its consumer groups has left.
    pub backlogs: BTreeMap<String, u64>,
    /// Why it does not reach another broker group.
    pub error: Option<String>,
}

impl Report {
    /// The messages before the cuts that a consumer group has left here.
    pub fn backlog(&self, group: &str) -> u64 {
        self.backlogs.get(group).copied().unwrap_or(self.stored)
    }
}

/// The consumer groups for which a resize would wait forever: they are connected, and have no
/// offset in any broker group. They may keep their offsets elsewhere, so nothing shows what they
/// have consumed.
pub fn without_offsets<'a>(all: &[&'a Topic]) -> BTreeSet<&'a str> {
    let has_offset = |group: &String| {
        all.iter()
            .any(|it| it.consumers.contains(group) && !it.uncommitted.contains(group))
    };
    let waiting = all.iter().filter(|it| it.has_messages);
    let groups = waiting.flat_map(|it| &it.uncommitted);
    groups
        .filter(|it| !has_offset(it))
        .map(String::as_str)
        .collect()
}

/// What a leader stores next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Begins a stage; see [`Resize::enter`].
    Enter(Stage),
    /// Lets more consumer groups pass the cuts.
    Release(BTreeSet<String>),
    /// Deletes the resize: it is complete, or another broker group has cancelled it.
    End,
}

impl Resize {
    /// Whether a send is rejected. The gRPC API needs no pause, as its sends name their layout.
    pub fn rejects(&self, is_grpc: bool, now_ms: i64) -> bool {
        match self.stage {
            Stage::Prepared | Stage::Ready => false,
            Stage::Fenced | Stage::Switched => true,
            Stage::Draining => !is_grpc && self.is_paused(now_ms),
        }
    }

    fn is_paused(&self, now_ms: i64) -> bool {
        self.pause_ms > 0 && now_ms.saturating_sub(self.since_ms) < self.pause_ms.into()
    }

    /// The offset at which a queue ends for a consumer group, if it is held.
    pub fn gate(&self, group: &str, queue_id: i32) -> Option<u64> {
        let cut = usize::try_from(queue_id)
            .ok()
            .and_then(|id| self.cuts.get(id));
        (self.stage == Stage::Draining && !self.released.contains(group))
            .then(|| cut.copied().unwrap_or(0))
    }

    /// `all` has the topic of each broker group of the layout, including this one; `None` where it
    /// does not exist. `is_quiet`: no send from before the fence is in flight.
    pub fn next(&self, all: &[Option<&Topic>], is_quiet: bool, now_ms: i64) -> Option<Step> {
        assert_eq!(all.len(), self.layout.queues.len(), "all have responded");
        // Those that have finished are left out: they hold nobody up.
        let mut reports = Vec::new();
        for topic in all {
            let report = topic.and_then(|it| it.resize.as_ref());
            match report.filter(|it| it.state.layout == self.layout) {
                Some(report) => reports.push(report),
                None if topic.map(|it| layout::number(&it.config)) >= Some(self.layout.number) => {}
                // It had prepared, or this one would not be ready.
                None if matches!(self.stage, Stage::Ready | Stage::Fenced) => {
                    return Some(Step::End);
                }
                None => return None,
            }
        }
        if reports.iter().any(|it| it.state.stage < self.stage) {
            return None;
        }
        match self.stage {
            Stage::Prepared => Some(Step::Enter(Stage::Ready)),
            Stage::Ready => Some(Step::Enter(Stage::Fenced)),
            Stage::Fenced => is_quiet.then_some(Step::Enter(Stage::Switched)),
            Stage::Switched => Some(Step::Enter(Stage::Draining)),
            Stage::Draining => self.drain(all, &reports, now_ms),
        }
    }

    fn drain(&self, all: &[Option<&Topic>], reports: &[&Report], now_ms: i64) -> Option<Step> {
        let consumers = all
            .iter()
            .flatten()
            .flat_map(|it| it.consumers.union(&it.inferred));
        let is_drained = |group: &String| {
            reports.iter().all(|it| it.backlog(group) == 0)
                || reports.iter().any(|it| it.state.released.contains(group))
        };
        let (drained, behind): (BTreeSet<_>, BTreeSet<_>) =
            consumers.cloned().partition(is_drained);
        // A backlog that has no consumer yet must still reach its first one in order.
        let is_consumed = !drained.is_empty() || reports.iter().all(|it| it.stored == 0);
        if behind.is_empty() && is_consumed && !self.is_paused(now_ms) {
            return Some(Step::End);
        }
        let more = &drained - &self.released;
        (!more.is_empty()).then_some(Step::Release(more))
    }

    /// Begins a stage. The topic has to be stored in the same entry. `end` is that of a queue.
    pub fn enter(
        &mut self,
        stage: Stage,
        (broker, topic): (&str, &mut TopicConfig),
        end: impl Fn(i32) -> u64,
        now_ms: i64,
    ) {
        assert!(stage > self.stage, "stages only rise");
        (self.stage, self.since_ms) = (stage, now_ms);
        match stage {
            Stage::Switched => self.layout.install(broker, topic),
            // Only now: the switch is applied, so no acknowledged send can follow the cut.
            Stage::Draining => self.cuts = (0..topic.read_queue_nums).map(end).collect(),
            Stage::Prepared | Stage::Ready | Stage::Fenced => {}
        }
    }
}
