//! Describes adoptions, for the command, the console and `doctor`.

use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use raftmq_client::Admin;
use raftmq_link::adoption::{Issue, Stage, Status};
use serde_json::json;

use super::sides::{adopters, group_at, status_of};
use super::{Call, visible};
use crate::command::findings::{Finding, catalog};
use crate::command::live::unchecked::Unchecked;

/// The unfinished adoptions by broker name.
async fn survey(admin: &Admin) -> anyhow::Result<Vec<(String, anyhow::Result<Status>)>> {
    let mut asked = Vec::new();
    for (name, members) in adopters(admin).await? {
        let mut group = group_at(admin, super::list(Some(&members)));
        group.patience = Duration::ZERO;
        asked.push(async move { (name, status_of(&group).await) });
    }
    Ok(join_all(asked).await)
}

pub(super) async fn list(mut call: Call<'_>) -> anyhow::Result<()> {
    let (mut values, mut lines, mut silent) = (Vec::new(), Vec::new(), 0);
    for (name, outcome) in survey(call.admin).await? {
        match outcome {
            Ok(status) => {
                lines.extend(describe(&status));
                values.push(json!(status));
            }
            Err(error) => {
                lines.push(format!("{name}: {error:#}"));
                values.push(
                    json!({"brokerName": name, "issues": [Issue::new("", format!("{error:#}"))]}),
                );
                silent += 1;
            }
        }
    }
    if lines.is_empty() {
        lines.push("no adoption is in progress; check a broker with -g".to_owned());
    }
    call.print_lines(|| json!(values), lines.iter().map(|line| visible(line)))?;
    ensure!(silent == 0, "{silent} new group(s) did not respond");
    Ok(())
}

pub(super) fn obstacles(status: &Status) -> Vec<String> {
    let lag = status.lag.filter(|it| *it > 0);
    let lag = lag.map(|it| format!("{it} more messages, after {}", status.copied));
    let issues = status.issues.iter().map(|it| format!("an issue: {it}"));
    let awaited = status.awaited.iter().map(Issue::to_string);
    lag.into_iter().chain(issues).chain(awaited).collect()
}

pub(super) fn describe(status: &Status) -> Vec<String> {
    let (row, strays) = (&status.row, status.strays);
    let meaning = match row.stage {
        Stage::Waiting => "the old brokers serve the clients, and the new group may be deleted",
        Stage::Shadow => "the old brokers serve the clients",
        Stage::Returning | Stage::Relaying => "clients need both sides",
        Stage::Draining => "the new group serves the clients; keep the old brokers running",
        Stage::Finished => "the old brokers may be stopped",
    };
    let mut lines = vec![format!(
        "{}: stage {}, {} messages copied; {meaning}",
        status.broker_name, row.stage, status.copied
    )];
    if row.cut_ms > 0 {
        lines.push(format!("the cut held requests for {} ms", row.paused_ms));
    }
    lines.extend((strays > 0).then(|| format!("note: {}", stray_text(strays))));
    lines.extend(
        row.abandoned_topics
            .iter()
            .map(|it| format!("abandoned: topic {it}")),
    );
    lines.extend(row.notes.iter().map(|it| format!("note: {it}")));
    lines.extend(obstacles(status).iter().map(|it| format!("left: {it}")));
    lines
}

fn stray_text(count: u64) -> String {
    format!("the old broker accepted {count} send(s) after the cut; they were copied, out of order")
}

/// Problems and advice about all unfinished adoptions.
pub(crate) async fn findings(admin: &Admin, gaps: &Unchecked) -> (Vec<Finding>, Vec<Finding>) {
    let (mut problems, mut advice) = (Vec::new(), Vec::new());
    for (name, outcome) in gaps
        .ok("adoptions", survey(admin).await)
        .unwrap_or_default()
    {
        let cause = match outcome {
            Ok(Status {
                row,
                issues,
                strays,
                ..
            }) => {
                advice.push(catalog::adoption_unfinished(&name, &row.stage.to_string()));
                let issue = issues.first().map(Issue::to_string);
                issue.or_else(|| (strays > 0).then(|| stray_text(strays)))
            }
            Err(error) => Some(format!("{error:#}")),
        };
        problems.extend(cause.map(|it| catalog::adoption_fails(&name, &it)));
    }
    (problems, advice)
}
