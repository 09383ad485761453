//! Runtime information (request 28).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use raftmq_proto::body::KvTable;
use raftmq_proto::frame::CURRENT_VERSION;
use raftmq_proto::message::name::TIMER_TOPIC;
use raftmq_store::DurationCounts;
use raftmq_store::durations::BOUNDS_US;

use super::size::size_text;
use super::{Admin, delay_status};
use crate::base::counters::Timed;
use crate::base::limits::Level;
use crate::base::request::{PendingRequest, json_response};
use crate::base::time::{local_hour, now_ms};
use crate::features::cluster::forks;
use crate::features::cluster::stats::{Key, Totals};
use crate::queues;

/// The release whose protocol this broker speaks.
const VERSION_TEXT: &str = "V5_3_3";

/// From this load of a leader's event loop on, latency rises and `doctor` reports it.
const LOOP_BUSY_PERCENT: f64 = 80.0;

type Table = BTreeMap<String, String>;

/// Adds entries to a [`Table`]. Each row is `KEY = VALUE;`, with any value that has `Display`.
macro_rules! entries {
    ($table:ident; $($key:literal = $value:expr;)+) => {
        $($table.insert($key.to_owned(), $value.to_string());)+
    };
}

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
            pending.finish(json_response(&KvTable { table }));
        });
    }

    fn runtime_table(&self, via_endpoint: bool) -> Table {
        let mut table = BTreeMap::new();
        let as_follower = self.cx.addresses.is_counted_already(via_endpoint);
        self.add_counters(&mut table, as_follower);
        self.add_latencies(&mut table);
        self.add_store(&mut table);
        self.add_health(&mut table);
        self.add_queues(&mut table);
        let percent = (self.cx.group.event_loop_load() * 100.0).round();
        entries! { table; "eventLoopBusyPercent" = percent; }
        let mut warnings = Vec::from_iter(self.dedup.warnings());
        warnings.extend(self.settings.retention_warning());
        if percent >= LOOP_BUSY_PERCENT && self.cx.group.serves() {
            warnings.push(("eventLoopSaturated", format!("{percent} %")));
        }
        let failure = self.withdrawal.as_ref().and_then(|it| it.status().failure);
        warnings.extend(failure.map(|cause| ("podWithdrawalFails", cause)));
        warnings.extend(self.cx.group.member_with_other_log().map(|id| {
            let text = format!("member n{id} has another log; one site was installed again");
            ("otherLog", text)
        }));
        if self.cx.group.serves() {
            let forks = forks::report(self.cx.state());
            warnings.extend(forks.map(|text| ("activeForks", text)));
            warnings.extend(self.expiry.warnings());
            warnings.extend(self.lite_warnings());
            warnings.extend(self.pulls.subscriptions.quotas.warnings());
        }
        table.extend(warnings.into_iter().map(|(key, it)| (key.to_owned(), it)));
        let troubles = self.cx.group.trouble_reports().into_iter();
        table.extend(troubles.map(|(id, report)| (format!("raftTrouble.n{id}"), report)));
        table
    }

    /// Counters of messages stored and delivered. The leader reports those of the whole group, which all members count, so that a new
    /// leader knows them too. The counts by day come from the leader only: their sum over all brokers of a cluster has each message
    /// once. `as_follower`: the request came to the second of this leader's two addresses.
    fn add_counters(&self, table: &mut Table, as_follower: bool) {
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
        entries! { table;
            "bootTimestamp" = self.settings.started_ms;
            "runtime" = runtime_text(now - self.settings.started_ms);
            "brokerActive" = is_active;
            "brokerVersion" = CURRENT_VERSION;
            "brokerVersionDesc" = VERSION_TEXT;
            "putMessageTimesTotal" = stored(&totals);
            "putMessageFailedTimes" = totals.put_failed;
            "putMessageSizeTotal" = bytes;
            "putMessageAverageSize" = format!("{average:.1}");
            "putTps" = tps(&stored);
            "getFoundTps" = tps(&|totals| totals.found);
            "getMissTps" = tps(&|totals| totals.missed);
            "getTotalTps" = tps(&|totals| totals.found + totals.missed);
            "getTransferredTps" = transferred;
            // The spelling that 4.x tools ask for, and fail without.
            "getTransferedTps" = transferred;
        }
        let hour = local_hour(now);
        let [put, got] = match serving {
            true => [Key::Stored, Key::Got].map(|key| self.cx.stats.days(&key, now, hour)),
            false => Default::default(),
        };
        // Tools take differences of these, so where they begin does not matter.
        entries! { table;
            "msgPutTotalYesterdayMorning" = 0;
            "msgPutTotalTodayMorning" = put.yesterday;
            "msgPutTotalTodayNow" = put.yesterday + put.today;
            "msgGetTotalYesterdayMorning" = 0;
            "msgGetTotalTodayMorning" = got.yesterday;
            "msgGetTotalTodayNow" = got.yesterday + got.today;
        }
    }

    /// How long sends and pulls take, from a request's arrival to its answer.
    fn add_latencies(&self, table: &mut Table) {
        let requests = &self.cx.stats.requests;
        let longest = |timed| requests.durations(timed).longest / 1_000_000;
        let recent = self.cx.stats.recent_sends();
        let quantile = |share| format!("{:.2}", recent.quantile_us(share) as f64 / 1000.0);
        entries! { table;
            "putMessageEntireTimeMax" = longest(Timed::SendStored);
            "getMessageEntireTimeMax" = longest(Timed::PullFound);
            "putMessageDistributeTime" = distribution_text(&recent);
            "putLatency99" = quantile(0.99);
            "putLatency999" = quantile(0.999);
        }
    }

    fn add_store(&self, table: &mut Table) {
        let marks = self.cx.group.watermarks();
        let state_end = self.cx.state().applied_position();
        let log = &self.cx.group.store().log;
        let unflushed = marks.log_end.saturating_sub(marks.flushed_position);
        let space = log.space().ok();
        let ratio = space.map_or(-1.0, |space| space.used_ratio());
        let state = self.cx.group.store().space().ok();
        let state_ratio = state.map_or(-1.0, |space| space.used_ratio());
        let capacity = space.map_or_else(String::new, |space| {
            let (total, free) = (size_text(space.total), size_text(space.available));
            format!("Total : {total}, Free : {free}.")
        });
        let index = |id: Option<raftmq_store::LogId>| {
            id.map_or_else(|| "-1".to_owned(), |id| id.index.to_string())
        };
        entries! { table;
            "commitLogMinOffset" = marks.log_start;
            "commitLogMaxOffset" = marks.log_end;
            "commitLogDiskRatio" = format!("{ratio:.4}");
            "consumeQueueDiskRatio" = format!("{state_ratio:.4}");
            "commitLogDirCapacity" = capacity;
            "remainHowManyDataToFlush" = size_text(unflushed);
            "remainHowManyDataToCommit" = "0 B";
            "remainTransientStoreBufferNumbs" = i32::MAX;
            "dispatchBehindBytes" = marks.log_end.saturating_sub(state_end);
            "dispatchMaxBuffer" = 0;
            "pageCacheLockTimeMills" = 0;
            "earliestMessageTimeStamp" = queues::earliest_store_time(log).unwrap_or(-1);
            "startAcceptSendRequestTimeStamp" = self.cx.config.send.get().accept_from_ms;
            "raftAppliedIndex" = index(marks.applied);
            "raftCommittedIndex" = index(marks.committed);
            "raftLastIndex" = index(marks.last);
            "raftFlushedPosition" = marks.flushed_position;
            "raftMemberId" = self.cx.group.self_id();
            "raftTerm" = self.cx.role().term;
        }
        let dir = log.options().dir.display();
        table.insert(format!("commitLogDiskRatio_{dir}"), format!("{ratio:.4}"));
        if let Some(address) = crate::config::routed_address() {
            entries! { table; "raftHostAddress" = address; }
        }
    }

    /// Trims, free space, damage and its repair, and trouble with the disk.
    fn add_health(&self, table: &mut Table) {
        let store = self.cx.group.store();
        let (log, scrub) = (store.log.stats(), self.cx.group.scrub_stats());
        let trouble = *self.cx.group.disk_trouble().borrow();
        let budget = store.log.budget();
        entries! { table;
            "pendingBytes" = budget.pending_bytes;
            "pendingBytesMax" = budget.pending_max.min(budget.disk_bytes);
            "pendingFull" = budget.pending_full().unwrap_or_default();
            "retentionPinned" = self.retention.pinned().unwrap_or_default();
            "retentionLastTrim" = self.last_trim_text();
            "retentionManualRounds" = self.retention.manual_rounds();
            "storeLogStart" = store.state.log_start();
            "storeFull" = store.log.full().map_or_else(String::new, |why| why.to_string());
            "storeDamageKnown" = log.holes;
            "storeDamageRepaired" = log.repaired;
            "storeScrubBytes" = scrub.bytes();
            "storeScrubPasses" = scrub.passes();
            "storeScrubFound" = scrub.found();
            "raftDiskTrouble" = trouble.map_or_else(String::new, |it| it.to_string());
            "raftRecovering" = self.cx.group.recovering();
        }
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
    fn add_queues(&self, table: &mut Table) {
        let timers_stored = self.cx.stats.topic_put_tps(TIMER_TOPIC);
        let setting = |key: &str| self.settings.at_start.get(key).map_or("0", String::as_str);
        entries! { table;
            "timerReadBehind" = 0;
            "timerOffsetBehind" = 0;
            "timerCongestNum" = 0;
            "timerEnqueueTps" = format!("{timers_stored:.4}");
            "timerDequeueTps" = "0.0";
            "pullsHeld" = self.pulls.held();
            "EndTransactionQueueSize" = 0;
            "EndTransactionThreadPoolQueueCapacity" = setting("endTransactionPoolQueueCapacity");
        }
        let waiting = self.cx.group.proposer_load().submissions;
        for pool in ["send", "pull", "litePull", "query", "ack"] {
            let key = |suffix: &str| format!("{pool}ThreadPoolQueue{suffix}");
            let size = if pool == "send" { waiting } else { 0 };
            table.insert(key("Size"), size.to_string());
            table.insert(key("HeadWaitTimeMills"), "0".to_owned());
            table.insert(key("Capacity"), setting(&key("Capacity")).to_owned());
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
