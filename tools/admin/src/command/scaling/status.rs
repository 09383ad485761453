//! `scalingStatus`: the retirements and resizes in progress.

use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_client::local_time::LocalTime;
use raftmq_proto::body::ClusterInfo;
use raftmq_scaling::resize::{Report, Stage};
use raftmq_scaling::retire::{Remainder, Scope};
use raftmq_scaling::{Query, Status};
use serde_json::json;

use super::cluster::{Group, is_unsupported, require_registered};
use super::visible;
use crate::command::{Call, Command, gathered};

pub(super) const COMMAND: Command = command! {
    "scalingStatus" as "ScalingStatusCommand" => run,
    "Show the broker groups that are retiring and the topics that are being resized.",
};

async fn ask(group: Group<'_>, query: &Query) -> anyhow::Result<Status> {
    let status = group.status(query).await?;
    match status.retirement {
        Some(_) => {
            group
                .status(&Query {
                    scope: Some(Scope::default()),
                    ..query.clone()
                })
                .await
        }
        None => Ok(status),
    }
}

/// The broker groups in which something is in progress or that report a loss, and the first
/// failure.
pub(super) async fn survey(
    admin: &Admin,
    info: &ClusterInfo,
    query: &Query,
) -> (Vec<Status>, anyhow::Result<()>) {
    let groups = info.broker_addr_table.values();
    let mut responses = join_all(groups.map(|it| ask(Group::once(admin, it), query))).await;
    responses.retain(|response| match response {
        Ok(it) => it.retirement.is_some() || !it.topics.is_empty() || !it.unread.is_empty(),
        Err(error) => !is_unsupported(error),
    });
    gathered(responses)
}

pub(super) fn resizes(status: &Status) -> impl Iterator<Item = (&String, &Report)> {
    status
        .topics
        .iter()
        .filter_map(|(name, it)| Some((name, it.resize.as_ref()?)))
}

pub(super) fn describe(remainder: &Remainder) -> String {
    let Some(due_ms) = remainder.due_ms else {
        return remainder.to_string();
    };
    let due = LocalTime::from_epoch_ms(due_ms).to_seconds_text();
    format!("{remainder}, the last due at {due}")
}

/// What a resize waits for in one broker group.
pub(super) fn awaited(report: &Report, now_ms: i64) -> String {
    let behind = report.backlogs.iter().filter(|it| *it.1 > 0);
    let behind = Vec::from_iter(
        behind.map(|(group, count)| format!("{count} message(s) of consumer group {group}")),
    );
    match (&report.error, report.state.stage) {
        (Some(error), _) => error.clone(),
        _ if !behind.is_empty() => behind.join(", "),
        _ if report.backlogs.is_empty() && report.stored > 0 => {
            format!("a consumer of {} message(s)", report.stored)
        }
        (_, Stage::Draining) if report.state.rejects(false, now_ms) => {
            "the end of the pause".to_owned()
        }
        _ => "the other broker groups".to_owned(),
    }
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let info = call.admin.cluster_info().await?;
    let (all, outcome) = survey(call.admin, &info, &Query::default()).await;
    let outcome = outcome.and(require_registered(call.admin, None).await);
    if call.json(|| json!(all))? {
        return outcome;
    }
    for status in &all {
        let name = visible(&status.broker_name);
        if let Some(retirement) = status.retirement {
            writeln!(call.out, "{name}: retirement is {:?}", retirement.stage)?;
        }
        for remainder in &status.remaining {
            writeln!(call.out, "  {}", visible(&describe(remainder)))?;
        }
        for (topic, report) in resizes(status) {
            let (state, awaited) = (&report.state, awaited(report, status.now_ms));
            let line = format!(
                "resize of {topic} to {} is {:?}, and waits for {awaited}",
                state.layout.shares(),
                state.stage
            );
            writeln!(call.out, "{name}: {}", visible(&line))?;
        }
    }
    if all.is_empty() && outcome.is_ok() {
        call.note("no broker group retires, and no topic is being resized")?;
    }
    outcome
}
