//! `exportMetrics`: the load of a cluster, for planning another one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use raftmq_client::Admin;
use raftmq_proto::body::{BrokerStatsData, KvTable};
use raftmq_proto::message::name;
use serde_json::{Value, json};

use super::{Call, Command, clusters, export, export_metadata};
use crate::command::live::stats_all::of_day;
use crate::text::version_name;

pub(super) const COMMAND: Command = command! {
    "exportMetrics" as "ExportMetricsCommand" => run,
    "Export metrics.",
    "c" "clusterName" Required "choose a cluster to export",
    use export::folder("export metrics.json path | default /tmp/rocketmq/export"),
};

/// The load of a broker group. Each pair is messages per second, and messages per day.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Load {
    normal_in: (f64, i64),
    normal_out: (f64, i64),
    transactions_in: (f64, i64),
    delayed_in: (f64, i64),
}

impl Load {
    fn read(
        runtime: &KvTable,
        transactions: Option<BrokerStatsData>,
        delayed: Option<BrokerStatsData>,
    ) -> Load {
        let text = |key: &str| runtime.table.get(key).map(String::as_str).unwrap_or("0");
        // A rate is given for the last ten seconds, minute and ten minutes.
        let rate = |key: &str| {
            let first = text(key).split(' ').next().unwrap_or_default();
            first.parse().unwrap_or_default()
        };
        let total = |key: &str| text(key).parse::<i64>().unwrap_or_default();
        let day = |now: &str, before: &str| total(now).saturating_sub(total(before));
        let counted = |stats: Option<BrokerStatsData>| {
            let stats = stats.unwrap_or_default();
            (stats.stats_minute.tps, of_day(&stats))
        };
        Load {
            normal_in: (
                rate("putTps"),
                day("msgPutTotalTodayMorning", "msgPutTotalYesterdayMorning"),
            ),
            normal_out: (
                rate("getTransferredTps"),
                day("msgGetTotalTodayMorning", "msgGetTotalYesterdayMorning"),
            ),
            transactions_in: counted(transactions),
            delayed_in: counted(delayed),
        }
    }

    fn add(&mut self, other: Load) {
        for (sum, one) in [
            (&mut self.normal_in, other.normal_in),
            (&mut self.normal_out, other.normal_out),
            (&mut self.transactions_in, other.transactions_in),
            (&mut self.delayed_in, other.delayed_in),
        ] {
            sum.0 += one.0;
            sum.1 = sum.1.saturating_add(one.1);
        }
    }

    fn day_as_json(&self) -> Value {
        json!({
            "normalOneDayInNum": self.normal_in.1,
            "normalOneDayOutNum": self.normal_out.1,
            "transOneDayInNum": self.transactions_in.1,
            "scheduleOneDayInNum": self.delayed_in.1,
        })
    }
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let admin = call.admin;
    clusters::require_all(admin, call.given.value("c")).await?;
    let info = admin.cluster_info().await?;
    let mut reports: BTreeMap<&str, Value> = BTreeMap::new();
    let mut total = Load::default();
    for group in clusters::groups(&info, call.given.value("c").unwrap_or_default())? {
        let name = group.broker_name.as_str();
        let leader = group.broker_addrs.get(&0);
        let leader = leader.with_context(|| format!("broker group {name} has no leader now"))?;
        let (report, load) = report(admin, leader).await?;
        reports.insert(name, report);
        total.add(load);
    }
    let document = json!({
        "evaluateReport": reports,
        "totalData": {
            "totalTps": {
                "totalNormalInTps": total.normal_in.0,
                "totalNormalOutTps": total.normal_out.0,
                "totalTransInTps": total.transactions_in.0,
                "totalScheduleInTps": total.delayed_in.0,
            },
            "totalOneDayNum": total.day_as_json(),
        },
    });
    export::save(&mut call, "metrics.json", &document)
}

async fn report(admin: &Admin, leader: &str) -> anyhow::Result<(Value, Load)> {
    let runtime = admin.broker_runtime(leader).await?;
    let settings = admin.broker_settings(leader).await?;
    let topics = export_metadata::user_topics(admin, leader, false).await?;
    let groups = export_metadata::user_groups(admin, leader).await?;
    let counted = |topic| admin.counted(leader, "TOPIC_PUT_NUMS", topic);
    // A topic without a send has no counts.
    let transactions = counted(name::TRANS_HALF_TOPIC).await.ok();
    let delayed = counted(name::SCHEDULE_TOPIC).await.ok();
    let load = Load::read(&runtime, transactions, delayed);
    let mut clients = BTreeSet::new();
    for group in groups.subscription_group_table.keys() {
        // Most groups are not online all the time.
        let Ok(found) = admin.consumer_connection_at(leader, group).await else {
            continue;
        };
        clients.extend(found.connection_set.iter().map(|client| {
            let version = version_name(client.version);
            format!("{}%{version}", client.language.name())
        }));
    }
    let figure = |key: &str| runtime.table.get(key);
    let report = json!({
        "runtimeEnv": {
            "cpuNum": settings.get("clientCallbackExecutorThreads"),
            "totalMemKBytes": figure("totalMemKBytes"),
        },
        "runtimeQuota": {
            "diskRatio": {
                "commitLogDiskRatio": figure("commitLogDiskRatio"),
                "consumeQueueDiskRatio": figure("consumeQueueDiskRatio"),
            },
            "tps": {
                "normalInTps": load.normal_in.0,
                "normalOutTps": load.normal_out.0,
                "transInTps": load.transactions_in.0,
                "scheduleInTps": load.delayed_in.0,
            },
            "oneDayNum": load.day_as_json(),
            "messageAverageSize": figure("putMessageAverageSize"),
            "topicSize": topics.topic_config_table.len(),
            "groupSize": groups.subscription_group_table.len(),
        },
        "runtimeVersion": {
            "rocketmqVersion": figure("brokerVersionDesc"),
            "clientInfo": clients,
        },
    });
    Ok((report, load))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftmq_proto::body::BrokerStatsItem;

    #[test]
    fn figures_are_read_from_what_brokers_say() {
        let runtime = [
            ("putTps", "12.5 3.0 1.0"),
            ("msgPutTotalTodayMorning", "100"),
            ("msgPutTotalYesterdayMorning", "40"),
        ];
        let runtime = KvTable {
            table: runtime
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
        };
        let transactions = BrokerStatsData {
            stats_hour: BrokerStatsItem {
                sum: 7,
                ..BrokerStatsItem::default()
            },
            ..BrokerStatsData::default()
        };
        let mut load = Load::read(&runtime, Some(transactions), None);
        assert_eq!(load.normal_in, (12.5, 60));
        assert_eq!(load.normal_out, (0.0, 0));
        assert_eq!(load.transactions_in.1, 7);
        load.add(load);
        assert_eq!(load.normal_in, (25.0, 120));
    }
}
