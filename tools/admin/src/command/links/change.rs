//! `updateLink`, `resetLink` and `deleteLink`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use raftmq_client::local_time::now_ms;
use raftmq_proto::address;
use raftmq_proto::body::{from_json, to_json};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::link::{
    LinkChange, LinkConfig, LinkReset, NAME_FIELD, SECRET_FIELD, SourceQueue,
};
use raftmq_proto::random::random;
use serde_json::json;

use super::Survey;
use crate::command::access::password;
use crate::command::message_text::visible;
use crate::command::rollout::{Rollout, naming};
use crate::command::{Call, Command, clusters};
use crate::moment;
use crate::options::{Given, Need, Opt};

const CHANGE_WITHIN: Duration = Duration::from_secs(5);
const TIMES: &str = "first, last, milliseconds since 1970 (13 digits) or yyyy-MM-dd#HH:mm:ss:SSS";

const CLUSTER: Opt = option! { "c" "clusterName" Required "the destination cluster" };
const LINK: Opt = Opt::value("l", "linkName", Need::Required, "name of the link");

pub(super) const UPDATE: Command = command! {
    "updateLink" as "UpdateLinkCommand" => update,
    "Create, change or pause a link that copies topics from another cluster.",
    use CLUSTER,
    use LINK,
    "f" "from" Optional "nameservers of the source cluster",
    "t" "topics" Optional "list of TOPIC, TOPIC=NEW, PREFIX* or PREFIX*=NEW*",
    "s" "start" Optional "where a new queue begins: first (default), last or a time",
    "g" "brokerName" Optional "broker groups that share a new link (default: all)",
    "" "tags" Optional "copy only these tags, such as 'a || b'; * for all",
    "" "sql" Optional "copy only what matches this SQL92 expression; '' for all",
    "u" "username" Optional "user at the source; '' for none",
    "p" "password" Optional "that user's password; - reads it from standard input",
    "" "tls" Optional "true or false (default: the brokers' tls.enable)",
    "" "paused" Optional "true or false",
    "" "copies" Optional
        "true also copies what another link has copied, which may loop; false does not",
};

pub(super) const RESET: Command = command! {
    "resetLink" as "ResetLinkCommand" => reset,
    "Continue the stopped queues of a link at a time, or copy a topic again.",
    use CLUSTER,
    use LINK,
    "s" "start" Required "first, last, a time, or next to skip a rejected message",
    "t" "topic" Optional "all queues of this source topic (default: the stopped ones)",
    "g" "brokerName" Optional "all queues of this broker group of the source",
};

pub(super) const DELETE: Command = command! {
    "deleteLink" as "DeleteLinkCommand" => delete,
    "Delete a link and its progress. The copied messages stay.",
    use CLUSTER,
    use LINK,
};

fn time_of(text: &str) -> anyhow::Result<i64> {
    let time = match &*text.trim().to_ascii_lowercase() {
        "first" => Some(0),
        "last" => Some(now_ms()),
        text => moment::parse(text, now_ms()).filter(|ms| *ms >= 0),
    };
    time.with_context(|| format!("option -s {text} is not allowed: {TIMES}, or next in resetLink"))
}

/// Lists have the separators of addresses. Whitespace around `=` is none.
fn list(given: &Given, option: &str) -> Option<Vec<String>> {
    let sides: Vec<&str> = given.value(option)?.split('=').map(str::trim).collect();
    Some(
        address::of_list(&sides.join("="))
            .map(str::to_owned)
            .collect(),
    )
}

fn change_of(given: &Given) -> anyhow::Result<LinkChange> {
    let text = |option| given.value(option).map(|it| it.trim().to_owned());
    let flag = |option| {
        given
            .has(option)
            .then(|| given.boolean(option, false))
            .transpose()
    };
    Ok(LinkChange {
        source: list(given, "f"),
        topics: list(given, "t"),
        tags: text("tags"),
        sql: text("sql"),
        start_ms: given.value("s").map(time_of).transpose()?,
        access_key: text("u"),
        tls: flag("tls")?,
        paused: flag("paused")?,
        groups: list(given, "g"),
        id: None,
        copies: flag("copies")?,
    })
}

/// A change that also completes a link in a group that lacks it.
fn with_rest_of(change: LinkChange, link: LinkConfig) -> LinkChange {
    LinkChange {
        source: change.source.or(Some(link.source)),
        topics: change.topics.or(Some(link.topics)),
        tags: change.tags.or(Some(link.tags)),
        sql: change.sql.or(Some(link.sql)),
        start_ms: change.start_ms.or(Some(link.start_ms)),
        access_key: change.access_key.or(Some(link.access_key)),
        tls: change.tls.or(Some(link.tls)),
        paused: change.paused.or(Some(link.paused)),
        groups: Some(link.groups),
        id: change.id,
        copies: change.copies.or(link.copies),
    }
}

/// All groups have to respond: one that is left out may have the link, and its queues would then be
/// copied twice.
async fn survey(call: &mut Call<'_>) -> anyhow::Result<Survey> {
    clusters::require_all(call.admin, call.given.value("c")).await?;
    let (info, given) = (call.admin.cluster_info().await?, call.given);
    let mut survey = Survey::of(call.admin, &info, given.value("c"), given.value("l")).await?;
    survey.failure.take().map_or(Ok(survey), Err)
}

/// Sends a request to these groups, and returns their responses.
async fn send(
    call: &mut Call<'_>,
    what: &str,
    addresses: BTreeSet<String>,
    request: RemotingCommand,
) -> anyhow::Result<Vec<RemotingCommand>> {
    let (admin, check) = (call.admin, naming(request.code, NAME_FIELD, ""));
    let mut rollout = Rollout::begin(admin, &addresses, &[check], &[]).await?;
    let request = request.with_field(NAME_FIELD, call.given.required("l"));
    let invoke = |address| admin.invoke(address, request.clone(), CHANGE_WITHIN);
    let done = rollout.each(what, &addresses, invoke).await;
    let responses = done.into_iter().map(|(_, response)| response).collect();
    rollout.finish().map(|()| responses)
}

async fn update(mut call: Call<'_>) -> anyhow::Result<()> {
    let (mut change, secret) = (change_of(call.given)?, password(call.given, "p")?);
    let mut survey = survey(&mut call).await?;
    let id = survey.links.iter().map(|it| it.config.id.clone()).max();
    let id = id.filter(|it| !it.is_empty());
    change.id = Some(id.unwrap_or_else(|| format!("{:08x}", random() >> 32)));
    let mut names = BTreeSet::from_iter(survey.links.iter().map(|it| it.broker_name.clone()));
    match survey.links.pop().map(|it| it.config) {
        Some(link) => {
            let given = change.groups.iter().flatten().collect::<BTreeSet<_>>();
            ensure!(
                change.groups.is_none() || given.into_iter().eq(&link.groups),
                "link {} is shared by {}, which cannot change: its queues would be copied again",
                link.name,
                link.groups.join(", ")
            );
            change = with_rest_of(change, link);
        }
        None if change.source.is_none() || change.topics.is_none() => {
            bail!(
                "there is no link {}; a new one needs -f and -t",
                call.given.required("l")
            )
        }
        None => {
            let all = || survey.addresses.keys().cloned().collect();
            change.groups.get_or_insert_with(all);
        }
    }
    let address = |group: &String| {
        let found = survey.addresses.get(group).cloned();
        found.with_context(|| format!("the cluster has no broker group {group}"))
    };
    // A broker group that was renamed has the link, and keeps its former name in it.
    let groups = BTreeSet::from_iter(change.groups.iter().flatten());
    if names.len() < groups.len() {
        let (known, unknown): (Vec<&String>, Vec<_>) = groups
            .iter()
            .partition(|it| survey.addresses.contains_key(**it));
        names.extend(known.into_iter().cloned());
        if names.len() < groups.len() {
            names.extend(unknown.into_iter().cloned());
        }
    }
    let addresses = names.iter().map(address).collect::<Result<_, _>>()?;
    let mut request =
        RemotingCommand::request(request::RAFT_UPDATE_LINK).with_body(to_json(&change));
    if let Some(secret) = secret {
        request = request.with_field(SECRET_FIELD, secret);
    }
    let response = send(&mut call, "update of the link", addresses, request)
        .await?
        .pop();
    let link: LinkConfig = from_json(&response.context("option -g is empty")?.body.to_bytes())?;
    ensure!(
        change.copies != Some(true) || link.copies == Some(true),
        "the brokers have ignored --copies, and leave copies out; upgrade them"
    );
    call.print_lines(|| json!(link), [super::status::summary(&link)])
}

/// The groups that have the link.
async fn holders(call: &mut Call<'_>) -> anyhow::Result<BTreeSet<String>> {
    let survey = survey(call).await?;
    let (cluster, name) = (call.given.required("c"), call.given.required("l"));
    ensure!(
        !survey.links.is_empty(),
        "cluster {cluster} has no link {name}"
    );
    let addresses = survey
        .links
        .iter()
        .filter_map(|it| survey.addresses.get(&it.broker_name));
    Ok(addresses.cloned().collect())
}

async fn reset(mut call: Call<'_>) -> anyhow::Result<()> {
    let start = Some(call.given.required("s")).filter(|it| !it.trim().eq_ignore_ascii_case("next"));
    let reset = LinkReset {
        time_ms: start.map(time_of).transpose()?,
        topic: call.given.value("t").map(str::to_owned),
        broker_name: call.given.value("g").map(str::to_owned),
    };
    let request = RemotingCommand::request(request::RAFT_RESET_LINK).with_body(to_json(&reset));
    let (holders, mut moved) = (holders(&mut call).await?, Vec::new());
    for response in send(&mut call, "reset of the link", holders, request).await? {
        moved.extend(from_json::<Vec<SourceQueue>>(&response.body.to_bytes())?);
    }
    match (moved.len(), start, reset.topic.or(reset.broker_name)) {
        (0, None, _) => bail!("no queue waits at a rejected message"),
        (0, _, None) => bail!("no queue has stopped; -t TOPIC resets all queues of a topic"),
        (0, _, Some(name)) => {
            bail!("the link has no such source queue of {name}; see linkStatus -l")
        }
        _ => {}
    }
    let line = |queue: &SourceQueue| format!("reset {}", visible(&queue.to_string()));
    call.print_lines(|| json!({"queues": moved}), moved.iter().map(line))
}

async fn delete(mut call: Call<'_>) -> anyhow::Result<()> {
    let request = RemotingCommand::request(request::RAFT_DELETE_LINK);
    let holders = holders(&mut call).await?;
    send(&mut call, "deletion of the link", holders, request).await?;
    let name = call.given.required("l");
    call.print_lines(
        || json!({"deleted": name}),
        [format!("deleted link {name}")],
    )
}
