//! Begins resizes (request 41028), and advances them while this member leads.
//!
//! Invariant: each change rewrites its topic, and is void if the topic has changed since it was
//! read. The topic is read before the resize, so no step overwrites an operator's cancellation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use raftmq_proto::body::{SubscriptionGroupConfig, TopicConfig};
use raftmq_proto::code::request;
use raftmq_proto::command::Op;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::lite;
use raftmq_proto::message::name;
use raftmq_proto::table::FEATURE_LEVEL_SCALING;
use raftmq_scaling::layout::{self, Layout};
use raftmq_scaling::resize::{
    GROUPS_FIELD, Order, PAUSE_MS_MAX, QUEUES_MAX, RELEASE, Report, Resize, Stage, Step,
};
use raftmq_scaling::retire::backlog;
use raftmq_scaling::{ACTION_FIELD, BEGIN, CANCEL, FINISH, Query, Status, split_list};

use super::neighbors::Directory;
use super::{Scaling, encode, parse, unknown_action};
use crate::base::access::{Action, Resource};
use crate::base::groups::is_ordered;
use crate::base::limits::{self, Usage, check_length};
use crate::base::principal::Sender;
use crate::base::request::{Outcome, Refusal, field};
use crate::features::cluster::lifecycle::RESIZES;
use crate::features::cluster::metadata_writer::{Change, put_group, put_topic, require_level};
use crate::features::messaging::offsets::zero_offsets;

const RESIZES_MAX: usize = 64;
const LAYOUT_BYTES_MAX: usize = 8192;
/// Between rounds while sends are about to wait, or do; and otherwise.
const SHORT_PAUSE: Duration = Duration::from_millis(25);
const LONG_PAUSE: Duration = Duration::from_millis(250);

/// The responses of one round, by broker group.
type Polled = BTreeMap<String, Result<Status, Refusal>>;

impl Scaling {
    fn read(&self, topic: &str) -> Option<(Arc<TopicConfig>, Resize)> {
        let state = self.cx.state();
        Some((state.topic(topic)?, RESIZES.get(state, topic)?))
    }

    async fn write(
        &self,
        term: u64,
        old: &Arc<TopicConfig>,
        mut ops: Vec<Op>,
        new: &TopicConfig,
    ) -> Result<(), Refusal> {
        ops.push(put_topic(new));
        let changes = ops
            .into_iter()
            .map(|op| Change::IfUnchanged(Arc::clone(old), op))
            .collect();
        // A full topic table must not reject the layout's attributes: the fence would stay up.
        let is_switch = layout::number(old) != layout::number(new);
        self.cx
            .metadata
            .apply_without_deadline(term, changes, is_switch)
            .await
    }

    pub(super) fn report(
        &self,
        topic: &str,
        state: Resize,
        consumers: &BTreeSet<String>,
    ) -> Report {
        let holders = &self.admin.holders;
        let queues = holders.queues(topic).into_iter().zip(&state.cuts);
        let queues = Vec::from_iter(queues.map(|(queue, cut)| queue.start..*cut));
        let left = |group: &String| {
            let left = backlog(&queues, |id| holders.offset(group, topic, id));
            (group.clone(), left)
        };
        Report {
            stored: backlog(&queues, |_| None),
            backlogs: consumers.iter().map(left).collect(),
            error: self.errors.lock().get(topic).cloned(),
            state,
        }
    }

    /// A success does not say that anything has changed: the status does.
    pub(crate) async fn resize(&self, request: &RemotingCommand, by: Sender<'_>) -> Outcome {
        require_level(self.cx.state(), FEATURE_LEVEL_SCALING, "a resize")?;
        let (term, topic) = (self.term()?, field(request, "topic"));
        match (field(request, ACTION_FIELD), self.read(topic)) {
            (BEGIN, _) => {
                let order = parse(&request.body.to_bytes())?;
                self.check_may_create(request, by, topic, &order)?;
                self.prepare(term, topic, order).await?
            }
            (action @ (CANCEL | FINISH), Some((config, it)))
                if action == FINISH || it.stage == Stage::Prepared =>
            {
                self.write(term, &config, vec![RESIZES.delete(topic)], &config)
                    .await?;
            }
            (RELEASE, Some((config, mut it))) => {
                for group in split_list(field(request, GROUPS_FIELD)) {
                    name::check_group(group).map_err(Refusal::invalid)?;
                    it.released.insert(group.to_owned());
                }
                let count = it.released.len();
                limits::GROUPS.grow(Usage::default(), Usage::new(count, 0))?;
                let ops = vec![RESIZES.put(topic, &it)];
                self.write(term, &config, ops, &config).await?;
            }
            (CANCEL | FINISH | RELEASE, _) => {}
            (other, _) => return Err(unknown_action(other)),
        }
        Ok(RemotingCommand::success())
    }

    /// A resize does the work of `updateTopic` and `updateSubGroup`, so it needs their permission.
    fn check_may_create(
        &self,
        request: &RemotingCommand,
        by: Sender<'_>,
        topic: &str,
        order: &Order,
    ) -> Result<(), Refusal> {
        let guard = &self.admin.clients.guard;
        if !guard.is_on() {
            return Ok(());
        }
        guard.enforce(by.principal, request, Action::Create, || {
            let groups = order.consumers.iter().map(|it| &it.group_name);
            let mut resources = vec![Resource::Topic(topic.into())];
            resources.extend(groups.map(|it| Resource::Group(it.into())));
            resources
        })
    }

    fn check_order(&self, topic: &str, order: &Order) -> Result<(), Refusal> {
        let (layout, pause_ms) = (&order.layout, order.pause_ms);
        let (shares, own) = (layout.shares(), &self.cx.names.broker);
        check_length("the list of queues", shares.len(), LAYOUT_BYTES_MAX)?;
        let largest = layout.queues.values().max().copied().unwrap_or(0);
        let is_readable =
            Layout::parse(&format!("{};{shares}", layout.number)).as_ref() == Some(layout);
        let why = if self.is_system_topic(topic) || name::group_of(topic).is_some() {
            "it is a system, retry or dead-letter topic".to_owned()
        } else if lite::is_parent(&order.template) {
            "its lite topics would move to other broker groups, without their offsets".to_owned()
        } else if !is_readable
            || !layout.queues.contains_key(own)
            || !(1..=QUEUES_MAX).contains(&largest)
        {
            format!(
                "'{shares}' must name {own}, and have 1 to {QUEUES_MAX} queues in a broker group"
            )
        } else if pause_ms > PAUSE_MS_MAX {
            format!("a pause of {pause_ms} ms exceeds {PAUSE_MS_MAX}")
        } else if layout.share(own) > 0 && self.cx.lifecycle.stage().is_some() {
            format!("{own} is retiring")
        } else if RESIZES.keys(self.cx.state()).len() >= RESIZES_MAX {
            format!("{RESIZES_MAX} topics are being resized, which is the limit")
        } else {
            return Ok(());
        };
        Err(Refusal::invalid(format!(
            "topic {topic} cannot be resized: {why}"
        )))
    }

    /// Creates a consumer group of a resized topic, or has the existing one consume it in order
    /// too. It may have been auto-created here for another topic.
    fn adopt(&self, wanted: &SubscriptionGroupConfig, topic: &TopicConfig) -> Change {
        match self.cx.state().group(&wanted.group_name) {
            Some(own) if is_ordered(wanted, topic) && !is_ordered(&own, topic) => {
                Change::Do(put_group(&SubscriptionGroupConfig {
                    consume_message_orderly: true,
                    // It says which topics are ordered.
                    group_sys_flag: wanted.group_sys_flag,
                    ..Arc::unwrap_or_clone(own)
                }))
            }
            _ => Change::MissingGroup(wanted.clone()),
        }
    }

    async fn prepare(&self, term: u64, topic: &str, order: Order) -> Result<(), Refusal> {
        self.check_order(topic, &order)?;
        let empty = TopicConfig {
            topic_name: topic.to_owned(),
            read_queue_nums: 0,
            write_queue_nums: 0,
            ..order.template
        };
        self.admin.check_topic(&empty)?;
        let mut missing = Vec::new();
        for group in &order.consumers {
            name::check_group(&group.group_name).map_err(Refusal::invalid)?;
            missing.push(self.adopt(group, &empty));
        }
        missing.push(Change::MissingTopic(empty));
        self.cx.metadata.apply_in_term(term, missing).await?;
        let old = self.cx.existing_topic(topic)?;
        match RESIZES.get(self.cx.state(), topic) {
            Some(it) if it.layout == order.layout => return Ok(()),
            None if layout::number(&old) == order.layout.number => return Ok(()),
            None if layout::number(&old) < order.layout.number => {}
            _ => {
                return Err(Refusal::invalid(format!(
                    "another resize of topic {topic} started first"
                )));
            }
        }
        // The new queues become readable now. A full table then rejects the request instead of
        // keeping the fence up, and consumers find the queues early.
        let read_queue_nums = old
            .read_queue_nums
            .max(order.layout.share(&self.cx.names.broker));
        let groups = order.consumers.iter().map(|it| &it.group_name);
        let resize = Resize {
            layout: order.layout,
            pause_ms: order.pause_ms,
            since_ms: self.cx.now_ms(),
            ..Resize::default()
        };
        let ops = vec![
            RESIZES.write(topic, Some(&resize)),
            zero_offsets(topic, groups, old.read_queue_nums..read_queue_nums),
        ];
        let new = TopicConfig {
            read_queue_nums,
            ..(*old).clone()
        };
        self.write(term, &old, ops, &new).await
    }

    pub(super) async fn run_resizes(&self) {
        // Kept, so that a resize continues while the nameservers are down.
        let (mut directory, mut fenced_at) = (Directory::new(), Instant::now());
        loop {
            let Ok(term) = self.term() else { return };
            let topics = RESIZES.keys(self.cx.state());
            let all = Vec::from_iter(topics.iter().filter_map(|it| self.read(it)));
            if all.is_empty() {
                directory.clear();
                self.errors.lock().clear();
                self.cx.lifecycle.resizing.notified().await;
                continue;
            }
            let polled = self.poll(&mut directory, &all).await;
            let (mut errors, mut pause) = (BTreeMap::new(), LONG_PAUSE);
            for (config, resize) in all {
                let advanced = self.advance(term, &config, resize, &polled, &mut fenced_at);
                match advanced.await {
                    Err(refusal) => drop(errors.insert(config.topic_name.clone(), refusal.remark)),
                    Ok(Stage::Prepared | Stage::Draining) => {}
                    Ok(_) => pause = SHORT_PAUSE,
                }
            }
            *self.errors.lock() = errors;
            tokio::time::sleep(pause).await;
        }
    }

    async fn poll(&self, directory: &mut Directory, all: &[(Arc<TopicConfig>, Resize)]) -> Polled {
        let mut names = BTreeSet::from_iter(all.iter().flat_map(|it| it.1.layout.queues.keys()));
        names.remove(&self.cx.names.broker);
        let has_failed = !self.errors.lock().is_empty();
        if has_failed || names.iter().any(|it| !directory.contains_key(*it)) {
            directory.extend(self.directory().await.unwrap_or_default());
        }
        let query = Query {
            topics: all.iter().map(|it| it.0.topic_name.clone()).collect(),
            ..Query::default()
        };
        let request = RemotingCommand::request(request::RAFT_SCALING_STATUS)
            .with_body(encode(&query).unwrap_or_default());
        let calls = names.iter().map(|it| self.call(directory, it, &request));
        let bodies = join_all(Vec::from_iter(calls)).await;
        let status = |(name, body): (&String, Result<bytes::Bytes, Refusal>)| {
            let status = body.and_then(|it| parse::<Status>(&it)).and_then(|it| {
                match it.broker_name == *name {
                    true => Ok(it),
                    false => Err(Refusal::busy(format!(
                        "{} responds at an address of {name}",
                        it.broker_name
                    ))),
                }
            });
            (name.clone(), status)
        };
        names.into_iter().zip(bodies).map(status).collect()
    }

    /// Takes at most one step, and returns the stage after it.
    async fn advance(
        &self,
        term: u64,
        old: &Arc<TopicConfig>,
        mut resize: Resize,
        polled: &Polled,
        fenced_at: &mut Instant,
    ) -> Result<Stage, Refusal> {
        let (topic, own) = (&old.topic_name, self.topic(&old.topic_name));
        let mut all = vec![own.as_ref()];
        let names = resize.layout.queues.keys();
        for status in names.filter_map(|name| polled.get(name)) {
            all.push(status.as_ref().map_err(Refusal::clone)?.topics.get(topic));
        }
        if all.len() != resize.layout.queues.len() {
            return Err(Refusal::invalid(
                "this broker group was renamed during the resize",
            ));
        }
        let is_quiet = !self.sends.has_sends_from_before(*fenced_at);
        let Some(step) = resize.next(&all, is_quiet, self.cx.now_ms()) else {
            return Ok(resize.stage);
        };
        let mut new = TopicConfig::clone(old);
        match &step {
            Step::Enter(stage) => {
                let end = |id| self.cx.state().next_offset(topic, id);
                let share = (self.cx.names.broker.as_str(), &mut new);
                resize.enter(*stage, share, end, self.cx.now_ms());
            }
            Step::Release(groups) => resize.released.extend(groups.iter().cloned()),
            Step::End => {}
        }
        let op = RESIZES.write(topic, (step != Step::End).then_some(&resize));
        self.write(term, old, vec![op], &new).await?;
        tracing::info!(topic, ?step, "resize");
        if step == Step::Enter(Stage::Fenced) {
            *fenced_at = Instant::now();
        }
        Ok(resize.stage)
    }
}
