//! How far consumer groups are behind.

use std::collections::HashMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use raftmq_proto::message::name;
use raftmq_server::Page;
use raftmq_store::State;

use super::top::{NAMES_TOLD, OTHERS};
use crate::dispatch::Dispatch;
use crate::features::cluster::stats::GroupTopic;
use crate::queues;

/// The age of a lite group's lag takes a pass over its active lite topics. A scrape reads at most
/// this many of them, and waits this long.
const LITE_TOPICS_MAX: u64 = 20_000;
const LITE_WITHIN: Duration = Duration::from_secs(2);

/// How far a consumer group is behind in a topic.
#[derive(Default)]
pub(super) struct Lag {
    pub(super) name: GroupTopic,
    pub(super) messages: u64,
    /// Delivered and not acknowledged, if the group pops.
    pub(super) open: Option<u64>,
    /// For each queue that is not at its end, the offset that comes next.
    pub(super) behind: Vec<(i32, u64)>,
    /// A lite group has no offsets in the queues, and counts its deliveries by lite topic.
    pub(super) is_lite: bool,
    lite_oldest_ms: Option<i64>,
}

impl Lag {
    /// For how many ms the oldest unconsumed message has waited, if that is known.
    pub(super) fn age(&self, dispatch: &Dispatch) -> Option<i64> {
        let (state, now_ms) = (dispatch.cx.state(), dispatch.cx.now_ms());
        let stored = |it: &(i32, u64)| queues::store_time_at(state, &self.name.1, it.0, it.1);
        let times = self.behind.iter().filter_map(stored);
        match times.chain(self.lite_oldest_ms).min() {
            None if self.is_lite && self.messages > 0 => None,
            oldest => Some(oldest.map_or(0, |it| now_ms.saturating_sub(it).max(0))),
        }
    }
}

/// The lag of each consumer group in each topic, largest first. Only the leader knows POP's part.
pub(super) fn largest_lags(dispatch: &Dispatch) -> Vec<Lag> {
    let (mut lags, lite) = (lags(dispatch.cx.state()), lite_lags(dispatch));
    let of_lite = std::collections::HashSet::<_>::from_iter(lite.iter().map(|it| &it.name));
    lags.retain(|lag| {
        let (group, topic) = &lag.name;
        // Unsubscribing leaves the offsets behind.
        let is_wanted =
            name::is_retry_topic(topic) || !dispatch.clients.registry().has_dropped(group, topic);
        is_wanted && !of_lite.contains(&lag.name)
    });
    for lag in &mut lags {
        if let Some((open, acked)) = dispatch.pops.open_and_acked(&lag.name.0, &lag.name.1) {
            (lag.messages, lag.open) = (lag.messages.saturating_sub(acked), Some(open));
        }
    }
    lags.extend(lite);
    lags.sort_unstable_by(|a, b| {
        b.messages
            .cmp(&a.messages)
            .then_with(|| a.name.cmp(&b.name))
    });
    lags
}

/// How far consumer groups are behind. Only the leader reports this: a sum over all members would
/// count each message several times.
pub(super) fn write_lag(page: &mut Page, dispatch: &Dispatch) {
    let mut lags = largest_lags(dispatch);
    let rest = lags.split_off(lags.len().min(NAMES_TOLD));
    let help = "Messages that a consumer group has not consumed, by topic: the 50 largest, and all \
        others together; from the leader.";
    let age_help = "How long a consumer group's oldest unconsumed message has waited.";
    let age = |lag: &Lag| Some(lag.age(dispatch)? as f64 / 1000.0);
    for lag in &lags {
        let labels = [("consumer_group", &*lag.name.0), ("topic", &*lag.name.1)];
        page.gauge("raftmq_consumer_lag_messages", help, &labels, lag.messages);
        if let Some(age) = age(lag) {
            page.gauge("raftmq_consumer_lag_seconds", age_help, &labels, age);
        }
        if let Some(open) = lag.open {
            let help = "Messages that a consumer group has popped and not acknowledged.";
            page.gauge("raftmq_consumer_open_messages", help, &labels, open);
        }
    }
    let labels = [("consumer_group", OTHERS), ("topic", OTHERS)];
    let messages = rest.iter().map(|lag| lag.messages).sum::<u64>();
    page.gauge("raftmq_consumer_lag_messages", help, &labels, messages);
    // A dead consumer with a few old messages is not among the largest.
    let oldest = rest.iter().filter_map(age).fold(0.0, f64::max);
    page.gauge("raftmq_consumer_lag_seconds", age_help, &labels, oldest);
}

/// The problems that `mqadmin diagnose` would name. Groups that are only offline come last.
pub(super) fn write_problems(page: &mut Page, dispatch: &Dispatch) {
    let (mut problems, took) = dispatch.diagnosis.last_round();
    problems.sort_by_cached_key(|it| (it.1 == "consumers_offline", it.clone()));
    problems.dedup();
    let rest = problems.split_off(problems.len().min(NAMES_TOLD));
    let help = "1 for each of the first 50 problems of consumer groups, and the number of all \
        others; from the leader.";
    let named = problems.iter().map(|it| (&*it.0, &*it.1, 1));
    for (group, cause, count) in named.chain([(OTHERS, OTHERS, rest.len())]) {
        let labels = [("consumer_group", group), ("cause", cause)];
        page.gauge("raftmq_consumer_problem", help, &labels, count);
    }
    let help = "How long the last diagnosis of all consumer groups took.";
    page.gauge("raftmq_diagnosis_seconds", help, &[], took.as_secs_f64());
}

/// The lag of each consumer group in each topic by applied offsets. Those saved in the last 100 ms
/// may not be applied yet.
fn lags(state: &State) -> Vec<Lag> {
    let mut lags = Vec::new();
    for group in state.groups() {
        let name: Arc<str> = group.group_name.as_str().into();
        let mut topics: HashMap<Arc<str>, Lag> = HashMap::new();
        for (topic, queue_id, offset) in state.offsets_of_group(&name) {
            let bounds = queues::bounds(state, &topic, queue_id);
            // What was trimmed can not be consumed any more.
            let next = u64::try_from(offset).unwrap_or(0).max(bounds.min);
            let lag = topics.entry(Arc::clone(&topic)).or_insert_with(|| Lag {
                name: (Arc::clone(&name), topic),
                ..Lag::default()
            });
            if next < bounds.max {
                lag.messages += bounds.max - next;
                lag.behind.push((queue_id, next));
            }
        }
        lags.extend(topics.into_values());
    }
    lags
}

/// Blocks while it reads the ages; a scrape has a thread of its own.
fn lite_lags(dispatch: &Dispatch) -> Vec<Lag> {
    let (mut lags, mut wanted, mut left) = (Vec::new(), Vec::new(), LITE_TOPICS_MAX);
    for (parent, status) in dispatch.lites.statuses() {
        for (group, counts) in status.groups {
            if (1..=left).contains(&counts.active) {
                left -= counts.active;
                wanted.push((lags.len(), Arc::clone(&group)));
            }
            lags.push(Lag {
                name: (group, Arc::clone(&parent)),
                messages: counts.lag,
                is_lite: true,
                ..Lag::default()
            });
        }
    }
    if !wanted.is_empty() {
        let (lites, (sender, ages)) = (Arc::clone(&dispatch.lites), mpsc::channel());
        let read = async move {
            for (nth, group) in wanted {
                let _unwanted = sender.send((nth, lites.oldest_unconsumed(&group).await));
            }
        };
        let bounded = async { tokio::time::timeout(LITE_WITHIN, read).await };
        dispatch.cx.runtime.spawn(bounded);
        while let Ok((nth, oldest_ms)) = ages.recv_timeout(LITE_WITHIN) {
            lags[nth].lite_oldest_ms = oldest_ms;
        }
    }
    lags
}
