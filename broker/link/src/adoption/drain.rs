//! Counts the messages that the source has not yet put into their queues.

use std::collections::BTreeMap;

use raftmq_proto::message::name;

use super::{Bounds, Issue, Settings, setting};

/// Its offset is the last checkpoint of popped messages that RocketMQ has processed.
pub const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// Its offset is the first half message whose transaction may be open.
const TRANSACTION_GROUP: &str = "CID_RMQ_SYS_TRANS";

/// What the source's master reports.
#[derive(Clone, Debug, Default)]
pub struct Pending {
    /// Its settings.
    pub settings: Settings,
    /// Its runtime information.
    pub runtime: Settings,
    /// Its consumer offsets, by `topic@group` and queue.
    pub offsets: BTreeMap<String, BTreeMap<i32, i64>>,
    /// The queues of the delay levels, from level 1.
    pub levels: Vec<Bounds>,
    /// The queue of half messages.
    pub halves: Bounds,
    /// Checkpoints of popped messages that are due, and not processed yet.
    pub checkpoints: u64,
}

impl Pending {
    /// A consumer group's offset.
    pub fn offset(&self, topic: &str, group: &str, queue_id: i32) -> Option<u64> {
        let offset = self
            .offsets
            .get(&format!("{topic}@{group}"))?
            .get(&queue_id)?;
        u64::try_from(*offset).ok()
    }

    /// What is left. A count that the source does not tell is not taken for 0.
    pub fn issues(&self) -> Vec<Issue> {
        let left =
            |it: &Bounds, done: Option<u64>| it.max.saturating_sub(it.min.max(done.unwrap_or(0)));
        let delayed = (1..).zip(&self.levels).map(|(level, bounds)| {
            // A level is not listed before its first delivery.
            let text = setting(&self.runtime, &format!("scheduleMessageOffset_{level}"));
            left(
                bounds,
                text.split_once(',').and_then(|it| it.0.parse().ok()),
            )
        });
        let is_on = |key| setting(&self.settings, key) == "true";
        // Recalls count as negative timers.
        let count = |key| {
            setting(&self.runtime, key)
                .parse()
                .ok()
                .map(i64::unsigned_abs)
        };
        let timers = match is_on("timerWheelEnable") {
            true => count("timerCongestNum").zip(count("timerOffsetBehind")),
            false => Some((0, 0)),
        };
        let halves = left(
            &self.halves,
            self.offset(name::TRANS_HALF_TOPIC, TRANSACTION_GROUP, 0),
        );
        let kinds = [
            (
                "delayed",
                "delayed messages and retries",
                Some(delayed.sum()),
                "",
            ),
            (
                "timers",
                "timers and pop checkpoints",
                timers.map(|it| it.0.saturating_add(it.1)),
                "timerRocksDBEnable",
            ),
            (
                "transactions",
                "transactions to check",
                Some(halves),
                "transRocksDBEnable",
            ),
            (
                "pops",
                "pops to retry",
                Some(self.checkpoints),
                "popConsumerKVServiceEnable",
            ),
        ];
        let issue = |(item, what, count, hidden_by): (&str, &str, Option<u64>, _)| {
            let text = match count.filter(|_| !is_on(hidden_by)) {
                Some(0) => return None,
                Some(count) => format!("{count} {what} in the source"),
                None => format!("an unknown number of {what} in the source"),
            };
            Some(Issue::new(item, text))
        };
        kinds.into_iter().filter_map(issue).collect()
    }
}
