//! `startMonitoring`: looks at all consumer groups every minute, and reports which are behind, make no progress, or have members with
//! different subscriptions.

use std::time::Duration;

use raftmq_client::Admin;
use raftmq_client::local_time::{LocalTime, now_ms};
use raftmq_proto::code::request::RAFT_DIAGNOSE_ALL;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::units::Unit;
use serde_json::json;

use super::lag::{Lag, Sample, put_off};
use super::{Call, Command};
use crate::command::diagnose::Diagnosis;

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
    for lag in lags {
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
    let all = Diagnosis::of(admin, RemotingCommand::request(RAFT_DIAGNOSE_ALL)).await;
    for found in all.iter().flat_map(Diagnosis::findings) {
        let group = found.values.get("consumer_group").map_or("?", |it| it);
        lines.push(match found.id {
            "consumers_offline" => continue,
            "subscriptions_differ" => {
                format!("NOTIFY consumerGroup={group} Subscription different")
            }
            _ => format!("NOTIFY consumerGroup={group} {}", found.what),
        });
    }
    lines
}
