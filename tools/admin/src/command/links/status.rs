//! `linkStatus`.

use std::fmt::Display;
use std::io::Write;

use raftmq_proto::link::{LinkConfig, LinkStatus, QueueStatus};
use serde_json::json;

use super::Survey;
use crate::command::message_text::visible;
use crate::command::{Call, Command, clusters};

pub(super) const COMMAND: Command = command! {
    "linkStatus" as "LinkStatusCommand" => run,
    "Show the lag and errors of all links, or the queues of one.",
    "c" "clusterName" Optional "only this destination cluster",
    "l" "linkName" Optional "only this link, with its queues",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (info, name) = (call.admin.cluster_info().await?, call.given.value("l"));
    let survey = Survey::of(call.admin, &info, call.given.value("c"), name).await?;
    if let (Some(name), [], None) = (name, &*survey.links, &survey.failure) {
        anyhow::bail!("there is no link {name}");
    }
    if !call.json(|| json!(survey.links))? {
        write_links(call.out, &survey.links)?;
        if let (Some(_), Some(link)) = (name, survey.links.first()) {
            writeln!(call.out, "\n{}\n", summary(&link.config))?;
            write_queues(
                call.out,
                survey.links.iter().flat_map(|it| &it.queues).collect(),
            )?;
        }
    }
    survey.failure.map_or(Ok(()), Err)?;
    clusters::require_all(call.admin, call.given.value("c")).await
}

/// A link's settings in one line.
pub(super) fn summary(link: &LinkConfig) -> String {
    let (topics, source) = (link.topics.join(", "), link.source.join(";"));
    let (name, groups) = (&link.name, link.groups.join(", "));
    let mut text = format!("link {name} copies {topics} from {source} to {groups}");
    for (label, value) in [
        ("tags", &link.tags),
        ("sql", &link.sql),
        ("user", &link.access_key),
        ("ID", &link.id),
    ] {
        if !value.is_empty() {
            text += &format!("; {label}: {value}");
        }
    }
    text += if link.tls { "; TLS" } else { "" };
    text += if link.copies == Some(true) {
        "; with copies"
    } else {
        ""
    };
    text += if link.paused { "; paused" } else { "" };
    visible(&text).into_owned()
}

fn row(name: &str, place: &dyn Display, numbers: [impl Display; 4], state: &str) -> String {
    let [seconds, messages, copied, skipped] = numbers;
    let numbers = format!("{seconds:>8} {messages:>10} {copied:>12} {skipped:>9}");
    visible(&format!("{name:<32} {place:<16} {numbers}  {state}")).into_owned()
}

fn write_head(out: &mut dyn Write, name: &str, place: &str) -> std::io::Result<()> {
    let numbers = ["#Lag(s)", "#Lag", "#Copied", "#Skipped"];
    writeln!(out, "{}", row(name, &place, numbers, "#State"))
}

fn write_links(out: &mut dyn Write, links: &[LinkStatus]) -> std::io::Result<()> {
    write_head(out, "#Link", "#Broker Name")?;
    for it in links {
        let state = match &it.error {
            _ if it.config.paused => "paused",
            Some(error) => error,
            None if it.warnings.is_empty() => "ok",
            None => "warning",
        };
        let (name, broker) = (&it.config.name, &it.broker_name);
        let numbers = [it.lag_seconds, it.lag_messages, it.copied, it.skipped];
        writeln!(out, "{}", row(name, broker, numbers, state))?;
    }
    for it in links {
        for warning in &it.warnings {
            let text = format!("link {} in {}: {warning}", it.config.name, it.broker_name);
            writeln!(out, "warning: {}", visible(&text))?;
        }
    }
    Ok(())
}

fn write_queues(out: &mut dyn Write, mut queues: Vec<&QueueStatus>) -> std::io::Result<()> {
    queues.sort_by_key(|it| &it.source);
    write_head(out, "#Source Queue", "#Next Offset")?;
    for it in queues {
        let cursor = &it.cursor;
        let mut state = match &it.error {
            Some(error) => error.clone(),
            None if cursor.deleted => "deleted in the source".to_owned(),
            None => "ok".to_owned(),
        };
        if cursor.omitted > 0 {
            state += &format!("; left out {} copies of other links", cursor.omitted);
        }
        if cursor.skipped_to > 0 {
            let (from, last) = (cursor.skipped_from, cursor.skipped_to.saturating_sub(1));
            state += &format!("; last skipped: offsets {from} to {last}");
        }
        let numbers = [
            it.lag_seconds,
            it.lag_messages,
            cursor.copied,
            cursor.skipped,
        ];
        let line = row(&it.source.to_string(), &cursor.next, numbers, &state);
        writeln!(out, "{line}")?;
    }
    Ok(())
}
