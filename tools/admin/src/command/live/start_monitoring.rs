//! `startMonitoring`: looks at all consumer groups every minute, and reports which are behind, make no progress, or have members with
//! different subscriptions.

use std::collections::BTreeMap;
use std::time::Duration;

use raftmq_client::Admin;
use raftmq_client::local_time::{LocalTime, now_ms};
use raftmq_proto::units::Unit;
use serde_json::json;

use super::lag::{Lag, Sample, put_off};
use super::{Call, Command, groups};

pub(super) const COMMAND: Command = command! {
    "startMonitoring" as "StartMonitoringSubCommand" => run,
    "Start Monitoring.",
    "i" "interval" Optional "interval between rounds, in seconds (default: 60)",
    "r" "rounds" Optional "number of rounds (default: unlimited)",
};

async fn run(call: Call<'_>) -> anyhow::Result<()> {
    let interval = Duration::from_secs(call.given.amount("i", Unit::Seconds, 60_u64)?.max(1));
    let mut left = call.given.number("r", u64::MAX)?;
    let mut before = None;
    while left > 0 {
        let sample = match Sample::take(call.admin).await {
            Ok(sample) => sample,
            Err(error) => {
                put_off(error, before.is_some(), &mut left, interval).await?;
                continue;
            }
        };
        let lags = sample.lags(before.as_ref());
        for line in told(call.admin, &lags).await {
            if call.given.has("json") {
                writeln!(call.out, "{}", json!({"time": now_ms(), "notice": line}))?;
            } else {
                let time = LocalTime::from_epoch_ms(now_ms()).to_seconds_text();
                writeln!(call.out, "{time} [MONITOR] {line}")?;
            }
        }
        call.out.flush()?;
        before = Some(sample);
        left -= 1;
        if left > 0 {
            tokio::time::sleep(interval).await;
        }
    }
    Ok(())
}

async fn told(admin: &Admin, lags: &[Lag]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut names: Vec<&str> = Vec::new();
    for lag in lags {
        if !names.contains(&lag.group.as_str()) {
            names.push(&lag.group);
        }
        if lag.waiting > 0 {
            lines.push(format!(
                "UndoneMsgs consumerGroup={} topic={} undoneMsgsTotal={} drained={}",
                lag.group,
                lag.topic,
                lag.waiting,
                lag.drained_text()
            ));
        }
    }
    for group in names {
        let Ok(connection) = admin.consumer_connection(group).await else {
            continue;
        };
        let mut members = BTreeMap::new();
        for client in connection.connection_set {
            if let Ok(info) = admin.consumer_running_info(group, &client.client_id).await {
                members.insert(client.client_id, info);
            }
        }
        if !groups::running_info::is_same_subscription(&members) {
            lines.push(format!(
                "NOTIFY consumerGroup={group} Subscription different"
            ));
        }
        for (client_id, info) in &members {
            let stuck = groups::running_info::stuck(client_id, info, now_ms());
            lines.extend(
                stuck
                    .into_iter()
                    .map(|line| format!("NOTIFY consumerGroup={group} {line}")),
            );
        }
    }
    lines
}
