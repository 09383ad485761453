//! `diagnose`: why a consumer group does not get its messages, and where a message is.
//!
//! The leaders decide the verdicts. This module merges and words them for every tool.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{bail, ensure};
use futures::future::join_all;
use raftmq_client::local_time::LocalTime;
use raftmq_client::{Admin, Error};
use raftmq_proto::code::{request, response};
use raftmq_proto::diagnosis::{Message, Report, Verdict};
use raftmq_proto::frame::RemotingCommand;
use serde_json::{Value, json};

use super::findings::{Finding, catalog, summary};
use super::message_text::visible;
use super::rollout::naming;
use super::scaling::Group;
use super::{Call, Command, clusters, one_line};

/// For how long a request waits for an election.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) const COMMAND: Command = command! {
    "diagnose" as "DiagnoseCommand" => run,
    "Explain why a consumer group is stuck (-g), or where a message is (-t with -k or -i).",
    "g" "consumerGroup" Optional "consumer group name; with -t, the only group to look at",
    "t" "topic" Optional "the topic to which the message was sent",
    "k" "msgKey" Optional "one of the message's keys",
    "i" "msgId" Optional "the message's ID, or its offset message ID",
};

/// The reports of all broker groups.
#[derive(Default)]
pub(super) struct Diagnosis {
    pub(super) problems: Vec<Finding>,
    pub(super) advice: Vec<Finding>,
    /// Each with its broker group.
    messages: Vec<(String, Message)>,
    pub(super) unchecked: BTreeSet<String>,
    /// The first broker group that should have responded and has not.
    pub(super) failure: Option<anyhow::Error>,
    /// Whether any broker group has reported.
    pub(super) has_report: bool,
}

impl Diagnosis {
    /// Fails if the consumer group does not exist.
    pub(super) async fn of_group(admin: &Admin, group: &str) -> anyhow::Result<Diagnosis> {
        Self::of(
            admin,
            naming(request::RAFT_DIAGNOSE_GROUP, "consumerGroup", group),
        )
        .await
    }

    /// Sends a request to every broker group. Fails if none has its topic or consumer group.
    pub(super) async fn of(admin: &Admin, request: RemotingCommand) -> anyhow::Result<Diagnosis> {
        let groups = admin.cluster_info().await?.broker_addr_table;
        let mut calls = Vec::new();
        for data in groups.values() {
            let (mut group, request) = (Group::new(admin, data), request.clone());
            group.patience = PATIENCE;
            calls.push(async move { Ok(serde_json::from_slice(&group.call(request).await?)?) });
        }
        let outcomes: Vec<anyhow::Result<Report>> = join_all(calls).await;
        let (mut all, mut merged, mut missing) = (Diagnosis::default(), Report::default(), None);
        for (name, outcome) in groups.keys().zip(outcomes) {
            let code = outcome
                .as_ref()
                .err()
                .and_then(|it| it.downcast_ref().and_then(Error::code));
            match (outcome, code) {
                (Ok(report), _) => {
                    all.has_report = true;
                    all.messages
                        .extend(report.messages.into_iter().map(|it| (name.clone(), it)));
                    all.unchecked
                        .extend(report.unchecked.iter().map(|it| format!("{name}: {it}")));
                    merged.findings.extend(report.findings);
                    merged.connected.extend(report.connected);
                }
                (
                    Err(error),
                    Some(response::TOPIC_NOT_EXIST | response::SUBSCRIPTION_GROUP_NOT_EXIST),
                ) => {
                    missing = Some(error);
                }
                (Err(_), Some(response::REQUEST_CODE_NOT_SUPPORTED)) => {
                    all.unchecked
                        .insert(format!("{name}: it runs RocketMQ, or an earlier version"));
                }
                (Err(error), _) => all.fail(error),
            }
        }
        match missing {
            Some(error) if !all.has_report && all.unchecked.is_empty() => return Err(error),
            _ => all.add(merged),
        }
        Ok(all)
    }

    fn fail(&mut self, error: anyhow::Error) {
        self.unchecked.insert(one_line(&error));
        self.failure.get_or_insert(error);
    }

    /// Several broker groups see the same consumers, so those findings are merged.
    fn add(&mut self, report: Report) {
        let mut merged = BTreeMap::<_, Verdict>::new();
        for found in report.findings {
            let group = found.value("consumer_group");
            let names: &[_] = match &*found.id {
                "consumers_offline" if report.connected.contains(group) => continue,
                "consumers_offline" | "subscriptions_differ" | "client_id_shared" => &["topic"],
                "consumption_limited" => &["setting"],
                _ => &["topic", "group", "queue"],
            };
            let key = Vec::from_iter(names.iter().map(|it| found.value(it).to_owned()));
            let key = (group.to_owned(), found.id.clone(), key);
            let sum = |known: &mut Verdict| {
                let counts = [&*known, &found].map(|it| it.value("count").parse().unwrap_or(0_u64));
                *known = known
                    .clone()
                    .with("count", &counts[0].saturating_add(counts[1]));
                // A broker group that knows of a consumer, or has led for longer, knows better.
                known.is_problem = match &*found.id {
                    "consumers_offline" => known.is_problem && found.is_problem,
                    _ => known.is_problem || found.is_problem,
                };
            };
            merged
                .entry(key)
                .and_modify(sum)
                .or_insert_with(|| found.clone());
        }
        for found in merged.values() {
            let list = if found.is_problem {
                &mut self.problems
            } else {
                &mut self.advice
            };
            list.push(worded(found));
        }
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.problems.iter().chain(&self.advice)
    }

    /// The findings, and what was not checked.
    pub(super) fn lines(&self) -> Vec<String> {
        let unchecked = self
            .unchecked
            .iter()
            .map(|it| format!("not checked: {}", visible(it)));
        let mut lines = summary(self.problems.iter(), "problem");
        lines.extend(
            summary(self.advice.iter(), "advice")
                .into_iter()
                .chain(unchecked),
        );
        lines
    }

    fn json(&self) -> Value {
        let with = |found: &Finding, name: &str, value: &str| {
            let mut json = found.json();
            json[name] = value.into();
            json
        };
        let problems = self
            .problems
            .iter()
            .map(|it| with(it, "severity", "problem"));
        let advice = self.advice.iter().map(|it| with(it, "severity", "advice"));
        let message = |(broker, it): &(String, Message)| {
            let states = it.states.iter().map(|it| {
                let mut json = with(&worded(it), "state", state(it));
                json["consumerGroup"] = json!(it.values.get("consumer_group"));
                json
            });
            let events = it.events.iter();
            let events =
                events.map(|it| json!({"time": it.0, "kind": it.1, "consumerGroup": it.2}));
            json!({
                "msgId": it.msg_id,
                "brokerName": broker,
                "queueId": it.place.map(|it| it.0),
                "queueOffset": it.place.map(|it| it.1),
                "position": it.place.map(|it| it.2.to_string()),
                "states": states.collect::<Value>(),
                "events": events.collect::<Value>(),
            })
        };
        json!({
            "findings": problems.chain(advice).collect::<Value>(),
            "messages": self.messages.iter().map(message).collect::<Value>(),
            "unchecked": self.unchecked,
        })
    }
}

/// A later version of the broker may have verdicts that this tool does not know.
fn worded(verdict: &Verdict) -> Finding {
    let unknown = || catalog::verdict_unknown(&verdict.id, &json!(verdict.values));
    catalog::named(&verdict.id, &verdict.values).unwrap_or_else(unknown)
}

fn state(verdict: &Verdict) -> &str {
    match verdict.id.trim_start_matches("message_") {
        "scheduled" | "uncommitted" | "given_up" => "pending",
        "before_start" | "reset_past" => "skipped",
        "withdrawn" | "missing" => "not_found",
        "passed_offline" => "passed",
        same => same,
    }
}

fn message_lines((broker, message): &(String, Message)) -> Vec<String> {
    let place = message
        .place
        .map(|it| format!(", queue {}, offset {}", it.0, it.1));
    let place =
        Some(format!(" in {broker}{}", place.unwrap_or_default())).filter(|_| !broker.is_empty());
    let mut lines = vec![format!(
        "message {}{}",
        message.msg_id,
        place.unwrap_or_default()
    )];
    for (time, kind, group) in &message.events {
        let time = LocalTime::from_epoch_ms(*time).to_seconds_text();
        lines.push(format!(
            "  {time} {kind} {}",
            group.as_deref().unwrap_or_default()
        ));
    }
    for verdict in &message.states {
        let (found, group) = (worded(verdict), verdict.values.get("consumer_group"));
        let group = group.map_or_else(String::new, |it| format!("{it}: "));
        lines.push(format!("  {group}{}: {}", state(verdict), found.what));
        lines.push(format!("    do: {}", found.remedy));
    }
    lines.extend(
        message
            .states
            .is_empty()
            .then(|| "  no consumer group is known to read it".into()),
    );
    lines
        .iter()
        .map(|it| visible(it.trim_end()).into_owned())
        .collect()
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let value = |name| {
        call.given
            .value(name)
            .map(str::trim)
            .filter(|it| !it.is_empty())
    };
    let (admin, group) = (call.admin, value("g"));
    let (mut all, key) = match (group, value("t"), [value("k"), value("i")]) {
        (Some(group), None, [None, None]) => (Diagnosis::of_group(admin, group).await?, None),
        (_, Some(topic), [Some(key), None] | [None, Some(key)]) => {
            let mut request = naming(request::RAFT_DIAGNOSE_MESSAGE, "topic", topic);
            group.inspect(|it| request.ext_fields.insert("consumerGroup", it));
            (
                Diagnosis::of(admin, request.with_field("key", key)).await?,
                Some(key),
            )
        }
        _ => bail!("give -g GROUP for a consumer group, or -t TOPIC with either -k KEY or -i ID"),
    };
    if let Err(absent) = clusters::require_all(admin, None).await {
        all.fail(absent);
    }
    if !all.has_report {
        let causes = Vec::from_iter(all.unchecked).join("; ");
        return Err(all
            .failure
            .unwrap_or_else(|| anyhow::anyhow!("no broker group can tell: {causes}")));
    }
    if let Some(key) = key.filter(|_| all.messages.is_empty()) {
        let missing = Message {
            msg_id: key.to_owned(),
            states: vec![Verdict::new("message_missing", &[])],
            ..Message::default()
        };
        all.messages.push((String::new(), missing));
    }
    let mut lines = Vec::from_iter(all.messages.iter().flat_map(message_lines));
    lines.extend(all.lines());
    if key.is_none() && all.problems.is_empty() {
        lines.push(match all.unchecked.is_empty() {
            true => "no problem was found".to_owned(),
            false => "no problem was found in what was checked".to_owned(),
        });
    }
    call.print_lines(|| all.json(), lines)?;
    ensure!(
        all.problems.is_empty(),
        "{} problem(s) were found",
        all.problems.len()
    );
    all.failure.map_or(Ok(()), Err)
}
