//! Runtime information (request 28).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use raftmq_proto::body::KvTable;
use raftmq_proto::frame::{CURRENT_VERSION, RemotingCommand};
use raftmq_proto::message::name::TIMER_TOPIC;
use raftmq_store::DurationCounts;
use raftmq_store::durations::BOUNDS_US;

use super::size::size_text;
use super::{Admin, delay_status};
use crate::base::counters::Timed;
use crate::base::limits::Level;
use crate::base::request::PendingRequest;
use crate::base::time::{local_hour, now_ms};
use crate::config::running::Live;
use crate::features::cluster::forks;
use crate::features::cluster::stats::{Key, Totals};
use crate::queues;

/// The release whose protocol this broker speaks.
const VERSION_TEXT: &str = "V5_3_3";

/// From this load of a leader's event loop on, latency rises and `doctor` reports it.
const LOOP_BUSY_PERCENT: f64 = 80.0;

impl Admin {
    /// Answers `GET_BROKER_RUNTIME_INFO` (28). Tools parse nearly all values as numbers, so none may be missing.
    pub(crate) fn runtime_info(self: &Arc<Self>, levels: &[Level], pending: PendingRequest) {
        let admin = Arc::clone(self);
        let (state, now_ms) = (self.cx.state().clone(), self.cx.now_ms());
        let delayed = delay_status::read(state, self.cx.config.delays.clone(), now_ms);
        let near = Vec::from_iter(levels.iter().filter_map(Level::warning));
        self.cx.runtime.spawn(async move {
            let mut table = admin.runtime_table(pending.via_endpoint);
            table.extend(delayed.await);
            table.extend((!near.is_empty()).then(|| ("limitsNear".to_owned(), near.join("; "))));
            let body = KvTable { table }.to_json();
            pending.finish(Ok(RemotingCommand::success().with_body(body)));
        });
    }

    fn runtime_table(&self, via_endpoint: bool) -> BTreeMap<String, String> {
        let mut table = BTreeMap::new();
        let as_follower = self.cx.addresses.is_counted_already(via_endpoint);
        self.add_counters(&mut table, as_follower);
        self.add_latencies(&mut table);
        self.add_store(&mut table);
        self.add_health(&mut table);
        self.add_queues(&mut table);
        table.extend(self.dedup.warnings());
        table.extend(self.settings.retention_warning());
        let percent = (self.cx.group.event_loop_load() * 100.0).round();
        table.extend([("eventLoopBusyPercent", percent.to_string())]);
        if percent >= LOOP_BUSY_PERCENT && self.cx.group.serves() {
            table.extend([("eventLoopSaturated", format!("{percent} %"))]);
        }
        let failure = self.withdrawal.as_ref().and_then(|it| it.status().failure);
        table.extend(failure.map(|cause| ("podWithdrawalFails", cause)));
        table.extend(self.cx.group.member_with_other_log().map(|id| {
            let text = format!("member n{id} has another log; one site was installed again");
            ("otherLog", text)
        }));
        if self.cx.group.serves() {
            let forks = forks::report(self.cx.state());
            table.extend(forks.map(|text| ("activeForks", text)));
            table.extend(self.expiry.warnings());
            table.extend(self.lite_warnings());
            table.extend(self.pulls.subscriptions.quotas.warnings());
        }
        let mut table: BTreeMap<String, String> = table
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value))
            .collect();
        let troubles = self.cx.group.trouble_reports().into_iter();
        table.extend(troubles.map(|(id, report)| (format!("raftTrouble.n{id}"), report)));
        let log = self.cx.group.store().log.options().dir.display();
        let ratio = table.get("commitLogDiskRatio").cloned();
        table.insert(
            format!("commitLogDiskRatio_{log}"),
            ratio.unwrap_or_default(),
        );
        table
    }

    /// Counters of messages stored and delivered. The leader reports those of the whole group, which all members count, so that a new
    /// leader knows them too. The counts by day come from the leader only: their sum over all brokers of a cluster has each message
    /// once. `as_follower`: the request came to the second of this leader's two addresses.
    fn add_counters(&self, table: &mut BTreeMap<&'static str, String>, as_follower: bool) {
        let now = now_ms();
        let is_active = self.cx.role().serving;
        let serving = is_active && !as_follower;
        let totals = self.cx.stats.totals();
        let stored = move |totals: &Totals| if serving { totals.stored } else { 0 };
        let bytes = if serving { totals.stored_bytes } else { 0 };
        let average = bytes as f64 / stored(&totals).max(1) as f64;
        let tps = |of: &dyn Fn(&Totals) -> u64| {
            let [short, middle, long] = match as_follower {
                true => [0.0; 3],
                false => self.cx.stats.averages(Instant::now(), of),
            };
            format!("{short:.4} {middle:.4} {long:.4}")
        };
        let transferred = tps(&|totals| totals.transferred);
        table.extend([
            ("bootTimestamp", self.settings.started_ms.to_string()),
            ("runtime", runtime_text(now - self.settings.started_ms)),
            ("brokerActive", is_active.to_string()),
            ("brokerVersion", CURRENT_VERSION.to_string()),
            ("brokerVersionDesc", VERSION_TEXT.to_owned()),
            ("putMessageTimesTotal", stored(&totals).to_string()),
            ("putMessageFailedTimes", totals.put_failed.to_string()),
            ("putMessageSizeTotal", bytes.to_string()),
            ("putMessageAverageSize", format!("{average:.1}")),
            ("putTps", tps(&stored)),
            ("getFoundTps", tps(&|totals| totals.found)),
            ("getMissTps", tps(&|totals| totals.missed)),
            ("getTotalTps", tps(&|totals| totals.found + totals.missed)),
            ("getTransferredTps", transferred.clone()),
            // The spelling that 4.x tools ask for, and fail without.
            ("getTransferedTps", transferred),
        ]);
        let hour = local_hour(now);
        let (put, got) = match serving {
            true => (
                self.cx.stats.days(&Key::Stored, now, hour),
                self.cx.stats.days(&Key::Got, now, hour),
            ),
            false => Default::default(),
        };
        // Tools take differences of these, so where they begin does not matter.
        table.extend([
            ("msgPutTotalYesterdayMorning", "0".to_owned()),
            ("msgPutTotalTodayMorning", put.yesterday.to_string()),
            (
                "msgPutTotalTodayNow",
                (put.yesterday + put.today).to_string(),
            ),
            ("msgGetTotalYesterdayMorning", "0".to_owned()),
            ("msgGetTotalTodayMorning", got.yesterday.to_string()),
            (
                "msgGetTotalTodayNow",
                (got.yesterday + got.today).to_string(),
            ),
        ]);
    }

    /// How long sends and pulls take, from a request's arrival to its answer.
    fn add_latencies(&self, table: &mut BTreeMap<&'static str, String>) {
        let requests = &self.cx.stats.requests;
        let longest = |timed| requests.durations(timed).longest / 1_000_000;
        let recent = self.cx.stats.recent_sends();
        let quantile = |share| format!("{:.2}", recent.quantile_us(share) as f64 / 1000.0);
        table.extend([
            (
                "putMessageEntireTimeMax",
                longest(Timed::SendStored).to_string(),
            ),
            (
                "getMessageEntireTimeMax",
                longest(Timed::PullFound).to_string(),
            ),
            ("putMessageDistributeTime", distribution_text(&recent)),
            ("putLatency99", quantile(0.99)),
            ("putLatency999", quantile(0.999)),
        ]);
    }

    fn add_store(&self, table: &mut BTreeMap<&'static str, String>) {
        let marks = self.cx.group.watermarks();
        let state_end = self.cx.state().applied_position();
        let log = &self.cx.group.store().log;
        let send = Live::new(self.cx.config.topics.owner(), |settings| &settings.send);
        let space = log.space().ok();
        let ratio = space.map_or(-1.0, |space| space.used_ratio());
        let state = self.cx.group.store().space().ok();
        let state_ratio = state.map_or(-1.0, |space| space.used_ratio());
        let capacity = space.map_or_else(String::new, |space| {
            format!(
                "Total : {}, Free : {}.",
                size_text(space.total),
                size_text(space.available)
            )
        });
        let index = |id: Option<raftmq_store::LogId>| {
            id.map_or_else(|| "-1".to_owned(), |id| id.index.to_string())
        };
        table.extend([
            ("commitLogMinOffset", marks.log_start.to_string()),
            ("commitLogMaxOffset", marks.log_end.to_string()),
            ("commitLogDiskRatio", format!("{ratio:.4}")),
            ("consumeQueueDiskRatio", format!("{state_ratio:.4}")),
            ("commitLogDirCapacity", capacity),
            (
                "remainHowManyDataToFlush",
                size_text(marks.log_end.saturating_sub(marks.flushed_position)),
            ),
            ("remainHowManyDataToCommit", "0 B".to_owned()),
            ("remainTransientStoreBufferNumbs", i32::MAX.to_string()),
            (
                "dispatchBehindBytes",
                marks.log_end.saturating_sub(state_end).to_string(),
            ),
            ("dispatchMaxBuffer", "0".to_owned()),
            ("pageCacheLockTimeMills", "0".to_owned()),
            (
                "earliestMessageTimeStamp",
                queues::earliest_store_time(log).unwrap_or(-1).to_string(),
            ),
            (
                "startAcceptSendRequestTimeStamp",
                send.get().accept_from_ms.to_string(),
            ),
            ("raftAppliedIndex", index(marks.applied)),
            ("raftCommittedIndex", index(marks.committed)),
            ("raftLastIndex", index(marks.last)),
            ("raftFlushedPosition", marks.flushed_position.to_string()),
            ("raftMemberId", self.cx.group.self_id().to_string()),
            ("raftTerm", self.cx.role().term.to_string()),
        ]);
        table.extend(crate::config::routed_address().map(|it| ("raftHostAddress", it.to_string())));
    }

    /// Trims, free space, damage and its repair, and trouble with the disk.
    fn add_health(&self, table: &mut BTreeMap<&'static str, String>) {
        let store = self.cx.group.store();
        let (log, scrub) = (store.log.stats(), self.cx.group.scrub_stats());
        let trouble = *self.cx.group.disk_trouble().borrow();
        let budget = store.log.budget();
        table.extend([
            ("pendingBytes", budget.pending_bytes.to_string()),
            (
                "pendingBytesMax",
                budget.pending_max.min(budget.disk_bytes).to_string(),
            ),
            ("pendingFull", budget.pending_full().unwrap_or_default()),
            (
                "retentionPinned",
                self.retention.pinned().unwrap_or_default(),
            ),
            ("retentionLastTrim", self.last_trim_text()),
            (
                "retentionManualRounds",
                self.retention.manual_rounds().to_string(),
            ),
            ("storeLogStart", store.state.log_start().to_string()),
            (
                "storeFull",
                store
                    .log
                    .full()
                    .map_or_else(String::new, |why| why.to_string()),
            ),
            ("storeDamageKnown", log.holes.to_string()),
            ("storeDamageRepaired", log.repaired.to_string()),
            ("storeScrubBytes", scrub.bytes().to_string()),
            ("storeScrubPasses", scrub.passes().to_string()),
            ("storeScrubFound", scrub.found().to_string()),
            (
                "raftDiskTrouble",
                trouble.map_or_else(String::new, |trouble| trouble.to_string()),
            ),
            ("raftRecovering", self.cx.group.recovering().to_string()),
        ]);
    }

    /// The last trim that this member brought about; empty if there was none.
    fn last_trim_text(&self) -> String {
        let last = self.retention.last();
        last.map_or_else(String::new, |last| {
            format!(
                "at {}, position {}, {} segments, {} bytes, {:?}",
                last.at_ms,
                last.trim.position(),
                last.trim.ends.len(),
                last.trim.bytes,
                last.trim.cause
            )
        })
    }

    /// Sizes of RocketMQ's thread pool queues. Here only sends wait, until they are proposed. A
    /// long poll is in no such queue, and alerts take a pull in one for overload.
    fn add_queues(&self, table: &mut BTreeMap<&'static str, String>) {
        let zero = || "0".to_owned();
        for key in [
            "timerReadBehind",
            "timerOffsetBehind",
            "timerCongestNum",
            "sendThreadPoolQueueHeadWaitTimeMills",
            "pullThreadPoolQueueSize",
            "pullThreadPoolQueueHeadWaitTimeMills",
            "litePullThreadPoolQueueSize",
            "litePullThreadPoolQueueHeadWaitTimeMills",
            "queryThreadPoolQueueSize",
            "queryThreadPoolQueueHeadWaitTimeMills",
            "ackThreadPoolQueueSize",
            "ackThreadPoolQueueHeadWaitTimeMills",
            "EndTransactionQueueSize",
        ] {
            table.insert(key, zero());
        }
        let timers_stored = self.cx.stats.topic_put_tps(TIMER_TOPIC);
        table.insert("timerEnqueueTps", format!("{timers_stored:.4}"));
        table.insert("timerDequeueTps", "0.0".to_owned());
        let waiting = self.cx.group.proposer_load().submissions;
        table.insert("sendThreadPoolQueueSize", waiting.to_string());
        table.insert("pullsHeld", self.pulls.held().to_string());
        for setting in [
            "sendThreadPoolQueueCapacity",
            "pullThreadPoolQueueCapacity",
            "litePullThreadPoolQueueCapacity",
            "queryThreadPoolQueueCapacity",
            "ackThreadPoolQueueCapacity",
            "endTransactionPoolQueueCapacity",
        ] {
            let key = match setting {
                "endTransactionPoolQueueCapacity" => "EndTransactionThreadPoolQueueCapacity",
                same => same,
            };
            table.insert(
                key,
                self.settings
                    .at_start
                    .get(setting)
                    .cloned()
                    .unwrap_or_else(zero),
            );
        }
    }
}

/// Upper bounds in µs of RocketMQ's ranges, and their names. The last one has no bound.
const RANGES: [(u64, &str); 13] = [
    (1_000, "<=0ms"),
    (10_000, "0~10ms"),
    (50_000, "10~50ms"),
    (100_000, "50~100ms"),
    (200_000, "100~200ms"),
    (500_000, "200~500ms"),
    (1_000_000, "500ms~1s"),
    (2_000_000, "1~2s"),
    (3_000_000, "2~3s"),
    (4_000_000, "3~4s"),
    (5_000_000, "4~5s"),
    (10_000_000, "5~10s"),
    (u64::MAX, "10s~"),
];

fn distribution_text(counts: &DurationCounts) -> String {
    let bounds = BOUNDS_US.into_iter().chain([u64::MAX]);
    let counts: Vec<(u64, u64)> = bounds.zip(counts.ranges).collect();
    let mut after = 0;
    let ranges = RANGES.map(|(bound, name)| {
        let within = counts.iter().filter(|(at, _)| *at > after && *at <= bound);
        let count = within.map(|(_, count)| count).sum::<u64>();
        after = bound;
        format!("[{name}]:{count}")
    });
    ranges.join(" ")
}

fn runtime_text(ms: i64) -> String {
    let seconds = ms / 1000;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    format!(
        "[ {days} days, {hours} hours, {minutes} minutes, {} seconds ]",
        seconds % 60
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftmq_store::Durations;

    use super::*;

    #[test]
    fn durations_are_told_in_the_ranges_of_rocketmq() {
        let durations = Durations::default();
        for ms in [0, 1, 2, 10, 11, 499, 3_500, 60_001] {
            durations.add(Duration::from_millis(ms));
        }
        let text = distribution_text(&durations.counts());
        assert_eq!(
            text,
            "[<=0ms]:2 [0~10ms]:2 [10~50ms]:1 [50~100ms]:0 [100~200ms]:0 [200~500ms]:1 [500ms~1s]:0 [1~2s]:0 [2~3s]:0 \
             [3~4s]:1 [4~5s]:0 [5~10s]:0 [10s~]:1"
        );
    }
}
