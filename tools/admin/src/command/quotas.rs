//! `updateQuota`, `deleteQuota` and `listQuota`. Each broker group has its own quotas.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use raftmq_client::Admin;
use raftmq_proto::body::{BrokerData, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::quota::{
    CHANGED_FIELD, QuotaStatus, RATE_FIELDS, Rates, SUBJECT_FIELD, Subject, UNLIMITED,
};
use serde_json::json;

use super::message_text::visible;
use super::rollout::{Rollout, naming};
use super::{Call, Command, clusters, concurrently, gathered};
use crate::options::{Need, Opt};

const RESPOND_WITHIN: Duration = Duration::from_secs(5);

const SUBJECT: Opt = option! {
    "s" "subject" Required
        "User:NAME, User:* (each user without a quota), Topic:NAME, Group:NAME or \
         Group:NAME@TOPIC"
};

const fn rate(nth: usize, description: &'static str) -> Opt {
    Opt::value("", RATE_FIELDS[nth], Need::Optional, description)
}

pub(super) const COMMANDS: [Command; 3] = [
    command! {
        "updateQuota" as "UpdateQuotaCommand" => change(false),
        "Limit the rates of a user, topic or consumer group in each broker group.",
        use clusters::MEMBER,
        use clusters::CLUSTER,
        use SUBJECT,
        use rate(0, "messages per second, or none"),
        use rate(1, "bytes per second, such as 10MiB, or none"),
        use rate(2, "messages per second, or none; 0 pauses the consumers"),
        use rate(3, "bytes per second, such as 10MiB, or none"),
    },
    command! {
        "deleteQuota" as "DeleteQuotaCommand" => change(true),
        "Remove all rates of a quota.",
        use clusters::MEMBER,
        use clusters::CLUSTER,
        use SUBJECT,
    },
    command! {
        "listQuota" as "ListQuotaCommand" => list,
        "Show the quotas, and how often each has delayed or rejected a request.",
        "c" "clusterName" Optional "only this cluster",
    },
];

async fn change(mut call: Call<'_>, deletes: bool) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let subject = Subject::parse(given.required("s"))
        .map_err(|why| anyhow!(why))?
        .to_string();
    let value = |field: &str| {
        if deletes {
            Some(UNLIMITED)
        } else {
            given.value(field)
        }
    };
    Rates::default()
        .changed(value)
        .map_err(|why| anyhow!(why))?;
    ensure!(
        RATE_FIELDS.into_iter().any(|field| value(field).is_some()),
        "specify at least one of --{}",
        RATE_FIELDS.join(", --")
    );
    let mut change = naming(request::RAFT_UPDATE_QUOTA, SUBJECT_FIELD, &subject);
    for field in RATE_FIELDS {
        if let Some(value) = value(field) {
            change = change.with_field(field, value);
        }
    }
    let (leaders, changes) = (clusters::chosen(admin, given).await?, [change]);
    let mut rollout = Rollout::begin(admin, &leaders.addresses, &changes, &[]).await?;
    let update = |address| admin.invoke(address, changes[0].clone(), RESPOND_WITHIN);
    let what = format!("change of the quota for {subject}");
    let mut done = rollout.each(&what, &leaders.addresses, update).await;
    done.retain(|(_, response)| !deletes || response.ext_fields.get(CHANGED_FIELD) == Some("true"));
    let brokers = Vec::from_iter(done.iter().map(|(address, _)| address));
    let verb = if deletes { "deleted" } else { "updated" };
    let line = |address| format!("{verb} the quota for {} at {address}", visible(&subject));
    let json = || json!({"subject": subject, "brokers": brokers});
    call.print_lines(json, brokers.iter().map(line))?;
    rollout.finish_at(&leaders)?;
    ensure!(!brokers.is_empty(), "there is no quota for {subject}");
    Ok(())
}

/// RocketMQ and earlier versions have no quotas.
async fn ask(admin: &Admin, group: &BrokerData) -> anyhow::Result<Vec<QuotaStatus>> {
    let failed = || format!("query the quotas of broker group {}", group.broker_name);
    let address = group.broker_addrs.values().next().with_context(failed)?;
    let request = RemotingCommand::request(request::RAFT_LIST_QUOTAS);
    match admin.invoke(address, request, RESPOND_WITHIN).await {
        Err(error) if error.code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => Ok(Vec::new()),
        outcome => Ok(from_json(&outcome.with_context(failed)?.body.to_bytes())?),
    }
}

async fn list(mut call: Call<'_>) -> anyhow::Result<()> {
    let info = call.admin.cluster_info().await?;
    let groups = clusters::groups_or_all(&info, call.given.value("c"))?;
    let requests = groups.iter().map(|group| ask(call.admin, group)).collect();
    let (found, outcome) = gathered(concurrently(requests).await);
    let mut quotas = Vec::from_iter(found.into_iter().flatten());
    quotas.sort_by(|a, b| a.subject.cmp(&b.subject));
    if !call.json(|| json!(quotas))? {
        let mut line = |subject: &str, group: &str, numbers: &[String]| {
            write!(call.out, "{subject:<32} {group:<20}")?;
            numbers
                .iter()
                .try_for_each(|it| write!(call.out, " {it:>12}"))?;
            writeln!(call.out)
        };
        let titles = [
            "Send(msg/s)",
            "Send(B/s)",
            "Recv(msg/s)",
            "Recv(B/s)",
            "Delayed",
            "Rejected",
        ];
        line(
            "#Subject",
            "#Broker Name",
            &titles.map(|it| format!("#{it}")),
        )?;
        for it in &quotas {
            let counts = [it.delayed_sends + it.delayed_receives, it.rejected_sends];
            let numbers = it.rates.all().into_iter().chain(counts.map(Some));
            let numbers = numbers.map(|it| it.map_or_else(|| "-".to_owned(), |it| it.to_string()));
            line(
                &visible(&it.subject),
                &visible(&it.broker_name),
                &Vec::from_iter(numbers),
            )?;
        }
    }
    outcome?;
    clusters::require_all(call.admin, call.given.value("c")).await
}
