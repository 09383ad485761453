//! Counts the messages that the source has not yet put into their queues.

use std::collections::BTreeMap;

use raftmq_proto::message::record::records;
use raftmq_proto::message::{name, properties as p};

use super::{Bounds, Issue, Settings, setting};

/// Its offset is the last checkpoint of popped messages that RocketMQ has processed.
pub const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// Its offset is the first half message whose transaction may be open.
const TRANSACTION_GROUP: &str = "CID_RMQ_SYS_TRANS";

/// Most timers that are remembered, which takes about 40 MB. Reading resumes as they become due.
const TIMERS_MAX: usize = 250_000;

/// The pending timers, by the messages of the source's timer topic. RocketMQ's own count subtracts
/// each recall, even a repeated one, so it can be 0 while timers are pending.
#[derive(Debug, Default)]
pub struct Timers {
    /// The next offset to read.
    pub next: u64,
    /// Whether a timer was recalled, by its time and unique key.
    recalled: BTreeMap<(i64, String), bool>,
}

impl Timers {
    /// Takes pulled messages, if the source has delivered all timers before `done_ms`. Returns
    /// whether there is room for more.
    pub fn add(&mut self, pulled: &[u8], done_ms: i64) -> bool {
        for record in records(pulled).flatten() {
            let due = record.property(p::TIMER_OUT_MS);
            let due = due.and_then(|it| it.parse().ok()).unwrap_or(0);
            // A recall has the key as `TOPIC+KEY`, or without the topic in earlier versions.
            let recall = record.property(p::TIMER_DEL_UNIQKEY);
            let key = recall.map(|it| it.split_once('+').map_or(it, |it| it.1));
            let key = key.or_else(|| record.property(p::UNIQ_KEY));
            let key = format!("{:.64}", key.unwrap_or_default());
            *self.recalled.entry((due, key)).or_default() |= recall.is_some();
        }
        self.recalled = self.recalled.split_off(&(done_ms, String::new()));
        self.recalled.len() < TIMERS_MAX
    }

    /// The number of those that are neither delivered nor recalled.
    pub fn pending(&self) -> u64 {
        self.recalled.values().filter(|it| !**it).count() as u64
    }
}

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
    /// [`Timers::pending`], if all were read. Only a [sum](Pending::timer_sum) of up to 0 needs it.
    pub timers: Option<u64>,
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

    /// RocketMQ's count of its timers, less all recalls; `None` if it has no timers or no count.
    pub fn timer_sum(&self) -> Option<i64> {
        let sum = setting(&self.runtime, "timerCongestNum").parse().ok();
        sum.filter(|_| setting(&self.settings, "timerWheelEnable") == "true")
    }

    /// The time before which all timers are delivered, by the source's own clock.
    pub fn timers_done_ms(&self) -> Option<i64> {
        let number = |key| setting(&self.runtime, key).parse::<i64>().ok();
        // The time since the start reads `[ 1,024 days, 2 hours, 3 minutes, 4 seconds ]`.
        let uptime = setting(&self.runtime, "runtime").replace([',', '.'], "");
        let parts = uptime.split(' ').filter_map(|it| it.parse::<u32>().ok());
        let units = parts.zip([86_400, 3600, 60, 1]);
        let seconds: i64 = units.map(|(count, unit)| i64::from(count) * unit).sum();
        // Both times are rounded to seconds, and so are timers.
        let seconds = (seconds - 3).checked_sub(number("timerReadBehind")?)?;
        number("bootTimestamp")?.checked_add(seconds.checked_mul(1000)?)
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
        let behind = setting(&self.runtime, "timerOffsetBehind").parse::<i64>();
        let timers = match self.timer_sum() {
            Some(..=0) => self.timers,
            sum => sum.map(i64::unsigned_abs),
        };
        let timers = match is_on("timerWheelEnable") {
            true => timers.zip(behind.ok().map(i64::unsigned_abs)),
            false => Some((0, 0)),
        };
        let halves = left(
            &self.halves,
            self.offset(name::TRANS_HALF_TOPIC, TRANSACTION_GROUP, 0),
        );
        let timers = timers.map(|it| it.0.saturating_add(it.1));
        // With these settings, the source keeps the items where they cannot be counted.
        let timers = timers.filter(|_| !is_on("timerRocksDBEnable"));
        let halves = Some(halves).filter(|_| !is_on("transRocksDBEnable"));
        let pops = Some(self.checkpoints).filter(|_| !is_on("popConsumerKVServiceEnable"));
        let delayed = Some(delayed.sum());
        let kinds = [
            ("delayed", "delayed messages and retries", delayed),
            ("timers", "timers and pop checkpoints", timers),
            ("transactions", "transactions to check", halves),
            ("pops", "pops to retry", pops),
        ];
        let issue = |(item, what, count): (&str, &str, Option<u64>)| {
            let text = match count {
                Some(0) => return None,
                Some(count) => format!("{count} {what} in the source"),
                None => format!("an unknown number of {what} in the source"),
            };
            Some(Issue::new(item, text))
        };
        kinds.into_iter().filter_map(issue).collect()
    }
}
