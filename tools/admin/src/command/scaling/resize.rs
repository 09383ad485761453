//! `resizeTopic`: orders a resize from all broker groups of a topic, and follows it. From then on
//! their leaders need no tool.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::{SubscriptionGroupConfig, perm};
use raftmq_proto::code::request::{GET_SUBSCRIPTIONGROUP_CONFIG, RAFT_RESIZE_TOPIC};
use raftmq_proto::dedup;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::units::Unit;
use raftmq_scaling::layout::{self, Layout};
use raftmq_scaling::resize::{
    GROUPS_FIELD, Order, PAUSE_MS_MAX, QUEUES_MAX, RELEASE, Report, Stage, without_offsets,
};
use raftmq_scaling::{BEGIN, CANCEL, FINISH, Query, Status, Topic, split_list};
use serde_json::json;
use tokio::time::sleep;

use super::cluster::{Group, action, require_level};
use super::status::awaited;
use super::{CLUSTER, POLL_PAUSE, Progress, ROUTE_SECONDS, TIMEOUT, visible};
use crate::command::rollout::naming;
use crate::command::{Call, Command};
use crate::options::Given;

/// Polls in which the broker groups have to drop a cancelled resize.
const CANCEL_POLLS: usize = 20;

pub(super) const COMMAND: Command = command! {
    "resizeTopic" as "ResizeTopicCommand" => run,
    "Change the queues of an ordered topic, and keep the order of each key.",
    use CLUSTER,
    "t" "topic" Required "topic name",
    "w" "writeQueueNums" Optional
        "queues in each broker group (default: the most that one has)",
    "" "without" Optional "broker groups that get no writable queue",
    "" "pauseSeconds" Optional
        "seconds for which remoting producers are rejected, until they have refreshed their \
         routes (default: 35)",
    "" "unordered" Optional
        "consumer groups that are not waited for, and may get a key out of order",
    use TIMEOUT,
    "" "cancel" Flag "cancel a resize that has not paused sends yet",
    "" "force" Flag "end a resize immediately, which may reorder keys",
};

/// A topic in the broker groups of a cluster.
struct Survey<'a> {
    topic: &'a str,
    groups: Vec<Group<'a>>,
    /// One for each group.
    statuses: Vec<Status>,
}

impl Survey<'_> {
    async fn refresh(&mut self) -> anyhow::Result<()> {
        let query = Query {
            topics: vec![self.topic.to_owned()],
            ..Query::default()
        };
        self.statuses = try_join_all(self.groups.iter().map(|it| it.status(&query))).await?;
        Ok(())
    }

    fn topics(&self) -> impl Iterator<Item = (&Status, &Topic)> {
        self.statuses
            .iter()
            .filter_map(|it| Some((it, it.topics.get(self.topic)?)))
    }

    fn reports(&self) -> impl Iterator<Item = (&Status, &Report)> {
        self.topics()
            .filter_map(|(status, it)| Some((status, it.resize.as_ref()?)))
    }

    fn request(&self, name: &str) -> RemotingCommand {
        action(RAFT_RESIZE_TOPIC, name).with_field("topic", self.topic)
    }

    /// Whether all broker groups have the same layout, with these writable queues.
    fn has(&self, queues: &BTreeMap<String, u16>) -> bool {
        let first = self.topics().next().and_then(|it| Layout::of(&it.1.config));
        let has_share = |(name, count): (&String, &u16)| {
            first
                .as_ref()
                .is_some_and(|it| it.share(name) == i32::from(*count))
        };
        let is_here = |(name, count): (&String, &u16)| {
            *count == 0 || self.topics().any(|it| it.0.broker_name == *name)
        };
        queues.iter().all(has_share)
            && first.iter().flat_map(|it| &it.queues).all(is_here)
            && self.topics().all(|it| Layout::of(&it.1.config) == first)
    }

    /// The queues that the options ask for.
    fn wanted(&self, given: &Given) -> anyhow::Result<BTreeMap<String, u16>> {
        let most = self.topics().map(|it| it.1.config.write_queue_nums).max();
        let count = given.number(
            "w",
            most.with_context(|| format!("topic {} does not exist", self.topic))?,
        )?;
        let count = u16::try_from(count)
            .ok()
            .filter(|it| (1..=QUEUES_MAX).contains(it))
            .with_context(|| format!("option -w {count} is not allowed: 1 to {QUEUES_MAX}"))?;
        let without = Vec::from_iter(split_list(given.value("without").unwrap_or_default()));
        let names = Vec::from_iter(self.groups.iter().map(|it| it.name.as_str()));
        if let Some(unknown) = without.iter().find(|it| !names.contains(it)) {
            bail!(
                "option --without {unknown} is not allowed: {}",
                names.join(", ")
            );
        }
        let mut queues = BTreeMap::new();
        for status in &self.statuses {
            let (name, topic) = (&status.broker_name, status.topics.get(self.topic));
            if !without.contains(&name.as_str()) && status.retirement.is_none() {
                ensure!(
                    topic.is_none_or(|it| perm::is_writable(it.config.perm)),
                    "the topic is read-only in {name}: add it to --without"
                );
                queues.insert(name.clone(), count);
            } else if topic.is_some() {
                queues.insert(name.clone(), 0);
            }
        }
        ensure!(
            queues.values().any(|it| *it > 0),
            "no broker group would have a writable queue"
        );
        Ok(queues)
    }

    /// Sends `CANCEL` or `FINISH` until no broker group has the resize.
    async fn end(&mut self, how: &str) -> anyhow::Result<()> {
        for _ in 0..CANCEL_POLLS {
            if self.reports().next().is_none() {
                return Ok(());
            }
            ensure!(
                how == FINISH || self.reports().all(|it| it.1.state.stage < Stage::Fenced),
                "the switch has begun, so the resize cannot be cancelled: let it finish, and resize again"
            );
            for group in &self.groups {
                group.call(self.request(how)).await?;
            }
            sleep(POLL_PAUSE).await;
            self.refresh().await?;
        }
        bail!(
            "the resize of topic {} has not ended: see scalingStatus",
            self.topic
        )
    }

    /// Fails if the resize and a consumer group would wait for each other.
    fn check_offsets(&self, unordered: &[&str]) -> anyhow::Result<()> {
        let mut groups = without_offsets(&Vec::from_iter(self.topics().map(|it| it.1)));
        groups.retain(|it| !unordered.contains(it));
        let names = Vec::from_iter(groups.into_iter().map(visible)).join(",");
        ensure!(
            names.is_empty(),
            "consumer group {names} has committed no offset in topic {}, so the resize cannot tell \
             when it has consumed the old queues: repeat the command once it has, or give up its \
             order with --unordered {names}",
            self.topic
        );
        Ok(())
    }

    /// Lets consumer groups pass the cuts.
    async fn release(&self, unordered: &[&str]) -> anyhow::Result<()> {
        for (group, status) in self.groups.iter().zip(&self.statuses) {
            let report = status
                .topics
                .get(self.topic)
                .and_then(|it| it.resize.as_ref());
            let is_held = |name: &&str| report.is_some_and(|it| !it.state.released.contains(*name));
            if unordered.iter().any(is_held) {
                let request = self.request(RELEASE);
                group
                    .call(request.with_field(GROUPS_FIELD, unordered.join(",")))
                    .await?;
            }
        }
        Ok(())
    }

    async fn begin(&self, queues: &BTreeMap<String, u16>, pause_ms: u32) -> anyhow::Result<()> {
        // The time keeps a cancelled resize's number from being used again.
        let layout = Layout {
            number: now_ms().try_into()?,
            queues: queues.clone(),
        };
        let mut order = Order {
            layout,
            pause_ms,
            ..Order::default()
        };
        let mut consumers = BTreeMap::new();
        for (group, status) in self.groups.iter().zip(&self.statuses) {
            let Some(topic) = status.topics.get(self.topic) else {
                continue;
            };
            order.layout.number = order
                .layout
                .number
                .max(layout::number(&topic.config).saturating_add(1));
            order.template = topic.config.clone();
            for name in topic.consumers.union(&topic.inferred) {
                let config = group
                    .call(naming(GET_SUBSCRIPTIONGROUP_CONFIG, "group", name))
                    .await?;
                let config = SubscriptionGroupConfig::from_json(&config)?;
                // Order that one broker group keeps must be kept by all.
                let known: Option<&SubscriptionGroupConfig> = consumers.get(name);
                if known.is_none_or(|it| strictness(it) < strictness(&config)) {
                    consumers.insert(name, config);
                }
            }
        }
        if dedup::window(&order.template).is_some() && queues.len() > 1 {
            eprintln!(
                "warning: a send that is repeated across the resize may reach another broker group, which stores it again"
            );
        }
        order.template.perm |= perm::WRITE;
        order.consumers = consumers.into_values().collect();
        let request = self.request(BEGIN).with_body(serde_json::to_vec(&order)?);
        // In the order of their names, so that of two resizes at once, one fails at the first.
        for group in &self.groups {
            if queues.contains_key(&group.name) {
                group.call(request.clone()).await?;
            }
        }
        Ok(())
    }
}

/// Rises with the topics that a consumer group gets in order. A flag limits them to FIFO topics.
fn strictness(group: &SubscriptionGroupConfig) -> (bool, bool) {
    let is_orderly = group.consume_message_orderly;
    (is_orderly, is_orderly && group.group_sys_flag == 0)
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let (topic, cluster) = (given.required("t"), given.required("c"));
    let ending = [("cancel", CANCEL), ("force", FINISH)]
        .into_iter()
        .find(|it| given.has(it.0));
    // Ending a resize is the way out when a broker group is lost.
    let groups = match ending {
        Some(_) => Group::registered(admin, cluster).await?,
        None => Group::all(admin, cluster).await?,
    };
    let mut survey = Survey {
        topic,
        groups,
        statuses: Vec::new(),
    };
    survey.refresh().await?;
    survey.statuses.iter().try_for_each(require_level)?;
    if let Some((option, how)) = ending {
        ensure!(
            survey.reports().next().is_some(),
            "--{option} ends a resize, and topic {topic} has none"
        );
        survey.end(how).await?;
    } else {
        let route = admin.topic_route(topic).await?;
        ensure!(
            route.order_topic_conf.is_none_or(|it| it.is_empty()),
            "the nameservers list the queues of topic {topic}: remove that first with \
             updateOrderConf -m delete"
        );
        ensure!(
            route.broker_datas.iter().all(|it| it.cluster == cluster),
            "topic {topic} is also in another cluster than {cluster}"
        );
        resize(&mut survey, given).await?;
    }
    let is_done = survey.reports().next().is_none();
    let queues = BTreeMap::from_iter(
        survey
            .topics()
            .map(|(status, it)| (&status.broker_name, it.config.write_queue_nums)),
    );
    let json = || json!({"topic": topic, "writeQueueNums": queues, "done": is_done});
    let lines = queues.iter().map(|(name, count)| {
        format!(
            "topic {topic} has {count} writable queue(s) in {}",
            visible(name)
        )
    });
    call.print_lines(json, lines)?;
    ensure!(
        is_done,
        "the resize has not finished; the broker groups continue it, and scalingStatus shows it; \
         --unordered ends the wait for a consumer group that commits no offsets"
    );
    Ok(())
}

async fn resize(survey: &mut Survey<'_>, given: &Given) -> anyhow::Result<()> {
    let (pause, timeout) = (
        given.amount("pauseSeconds", Unit::Seconds, ROUTE_SECONDS)?,
        given.amount("timeoutSeconds", Unit::Seconds, 600_u64)?,
    );
    ensure!(
        pause <= PAUSE_MS_MAX / 1000,
        "option --pauseSeconds {pause} is not allowed: 0 to {}",
        PAUSE_MS_MAX / 1000
    );
    let queues = survey.wanted(given)?;
    let unordered = Vec::from_iter(split_list(given.value("unordered").unwrap_or_default()));
    let count = survey.reports().count();
    // An earlier run did not reach all broker groups. Completing it could race with a cancellation.
    if survey
        .reports()
        .all(|(_, it)| it.state.stage <= Stage::Ready && it.state.layout.queues.len() > count)
    {
        survey.end(CANCEL).await?;
    }
    let running = survey.reports().next().map(|it| it.1.state.layout.clone());
    match running {
        Some(it) => ensure!(
            it.queues == queues,
            "the topic is still being resized to {}",
            it.shares()
        ),
        None if survey.has(&queues) => return Ok(()),
        None => {
            survey.check_offsets(&unordered)?;
            survey.begin(&queues, pause * 1000).await?;
        }
    }
    let (began, mut progress) = (Instant::now(), Progress::default());
    loop {
        sleep(POLL_PAUSE).await;
        survey.refresh().await?;
        let lines = Vec::from_iter(survey.reports().map(|(status, it)| {
            format!("{} in {}", awaited(it, status.now_ms), status.broker_name)
        }));
        if lines.is_empty() {
            ensure!(survey.has(&queues), "the resize was cancelled");
            return Ok(());
        }
        survey.release(&unordered).await?;
        progress.show(&lines);
        if began.elapsed().as_secs() >= timeout {
            return Ok(());
        }
    }
}
