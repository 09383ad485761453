//! `retireBrokerGroup`: drains a broker group, and takes it out of the routes.
//!
//! Invariant: unless it cancels, the command succeeds only after the broker group has itself
//! reported that it is retired.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use raftmq_client::Admin;
use raftmq_proto::body::from_json;
use raftmq_proto::code::request::RAFT_RETIRE;
use raftmq_proto::units::Unit;
use raftmq_scaling::retire::{ITEMS_MAX, Remainder, Scope, Stage, obstacles, parse_abandoned};
use raftmq_scaling::{BEGIN, CANCEL, FINISH, Query, Status};
use serde_json::json;
use tokio::time::sleep;

use super::cluster::{Group, action, require_level};
use super::status::describe;
use super::{POLL_PAUSE, Progress, ROUTE_SECONDS, TIMEOUT, visible};
use crate::command::servers::forget_broker_group::tell_members;
use crate::command::{Call, Command, archive, clusters};
use crate::known_groups::{self, Survey};

const UNREGISTERED_WITHIN: Duration = Duration::from_secs(5);

pub(super) const COMMAND: Command = command! {
    "retireBrokerGroup" as "RetireBrokerGroupCommand" => run,
    "Drain a broker group and unregister it. Succeeds once its stores may be deleted.",
    use clusters::GROUP,
    use clusters::MEMBER,
    "" "abandon" Optional
        "what may be lost: Group:NAME, Topic:NAME, deadLetters, givenUp, timers, transactions",
    "w" "waitSeconds" Optional
        "seconds for producers to fetch the read-only route (default: 35)",
    use TIMEOUT,
    "" "cancel" Flag "make the broker group writable again",
};

async fn find<'a>(admin: &'a Admin, name: &str, member: Option<&str>) -> anyhow::Result<Group<'a>> {
    if let Some(address) = member {
        return Ok(Group::at(admin, address, vec![address.to_owned()]));
    }
    let info = admin.cluster_info().await?;
    let data = info.broker_addr_table.get(name).with_context(|| {
        format!(
            "broker group {name} is not registered at the nameserver; to check whether it has \
             retired, specify a member with -b"
        )
    })?;
    Ok(Group::new(admin, data))
}

/// Fails if the rest of the cluster cannot do without the broker group. Otherwise notes the consumer
/// groups that may never have contacted it.
async fn check(
    admin: &Admin,
    group: &Group<'_>,
    cluster: &str,
    scope: &mut Scope,
) -> anyhow::Result<()> {
    let (own, mut others) = (group.inventory().await?, Vec::new());
    for other in Group::all(admin, cluster).await? {
        if other.name != group.name {
            others.push(other.inventory().await?);
        }
    }
    let found = obstacles(&group.name, &own, &others, scope);
    ensure!(
        found.is_empty(),
        "broker group {} cannot retire: {}",
        group.name,
        found.join("; ")
    );
    scope.set_consumers(&others);
    Ok(())
}

fn stage(status: &Status) -> Option<Stage> {
    status.retirement.map(|it| it.stage)
}

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, given) = (call.admin, call.given);
    let abandoned = parse_abandoned(given.value("abandon").unwrap_or_default());
    let mut scope = Scope {
        abandoned: abandoned.map_err(|why| anyhow!("option --abandon: {why}"))?,
        ..Scope::default()
    };
    let limits = (
        given.amount("w", Unit::Seconds, ROUTE_SECONDS)?,
        given.amount("timeoutSeconds", Unit::Seconds, 600)?,
    );
    let mut group = find(admin, given.required("g"), given.value("b")).await?;
    let mut status = group.status(&Query::default()).await?;
    require_level(&status)?;
    group.name.clone_from(&status.broker_name);
    let name = visible(&group.name);
    if given.has("cancel") {
        group.call(action(RAFT_RETIRE, CANCEL)).await?;
        status.retirement = None;
    } else if stage(&status) != Some(Stage::Retired) {
        status = drain(admin, &group, &status.cluster, &mut scope, limits).await?;
    }
    let (mut objects, mut lost) = (None, Vec::new());
    let lines = match stage(&status) {
        None => vec![format!("broker group {name} is in service")],
        Some(Stage::Retired) => {
            objects = archive_of(&group).await;
            forget(admin, &group.name).await;
            lost = abandoned_in(&group, scope).await?;
            let mut lines =
                Vec::from_iter(lost.iter().map(|it| format!("abandoned: {}", it.summary())));
            if lost.len() >= ITEMS_MAX {
                lines.push(format!(
                    "only the first {ITEMS_MAX} abandoned items are listed"
                ));
            }
            let retired = format!(
                "broker group {name} has retired: stop its members, and delete their stores"
            );
            let archive = objects.iter().map(|place| {
                format!("then delete its archive and backup: all objects below {place}")
            });
            lines.into_iter().chain([retired]).chain(archive).collect()
        }
        Some(_) => status
            .remaining
            .iter()
            .map(|it| format!("remaining: {}", describe(it)))
            .collect(),
    };
    let json = json!({
        "brokerName": group.name, "stage": stage(&status), "remaining": status.remaining,
        "abandoned": lost, "archiveObjects": objects,
    });
    call.print_lines(|| json, lines.iter().map(|line| visible(line)))?;
    ensure!(
        given.has("cancel") || stage(&status) == Some(Stage::Retired),
        "broker group {name} is read-only, and has not retired: repeat the command, or undo it with --cancel"
    );
    Ok(())
}

/// What a retired broker group would still wait for without `--abandon`.
async fn abandoned_in(group: &Group<'_>, mut scope: Scope) -> anyhow::Result<Vec<Remainder>> {
    if std::mem::take(&mut scope.abandoned).is_empty() {
        return Ok(Vec::new());
    }
    let status = group.remaining(scope).await.context(
        "the broker group has retired, but the abandoned messages could not be counted: repeat the \
         command with -b, or without --abandon",
    )?;
    Ok(status.remaining)
}

/// Where its objects are. Nothing deletes them once the members have stopped.
async fn archive_of(group: &Group<'_>) -> Option<String> {
    // An earlier version rejects the request.
    let body = group.call(archive::status_request(false)).await.ok()?;
    archive::place(&from_json(&body).ok()?)
}

/// Returns once the broker group has retired, or the time is over.
async fn drain(
    admin: &Admin,
    group: &Group<'_>,
    cluster: &str,
    scope: &mut Scope,
    (wait_seconds, timeout_seconds): (u32, u64),
) -> anyhow::Result<Status> {
    check(admin, group, cluster, scope).await?;
    group.call(action(RAFT_RETIRE, BEGIN)).await?;
    let (began, mut progress, mut was_tried) = (Instant::now(), Progress::default(), false);
    loop {
        let status = group.remaining(scope.clone()).await?;
        let Some(retirement) = status.retirement else {
            bail!(
                "the retirement of broker group {} was cancelled",
                group.name
            );
        };
        let mut awaited = Vec::from_iter(status.remaining.iter().map(describe));
        // The time of this run counts too, in case the broker group's clock was set back.
        let waited_ms =
            (status.now_ms - retirement.since_ms).max(began.elapsed().as_millis().try_into()?);
        if waited_ms < i64::from(wait_seconds) * 1000 {
            awaited.push("producers to learn the read-only route".to_owned());
        }
        // A seal that a failover has left is lifted or completed in the same way.
        let is_due = awaited.is_empty() || retirement.stage == Stage::Sealed;
        if retirement.stage == Stage::Retired
            || began.elapsed().as_secs() >= timeout_seconds && (was_tried || !is_due)
        {
            return Ok(status);
        }
        if is_due {
            check(admin, group, cluster, scope).await?;
            group
                .call(action(RAFT_RETIRE, FINISH).with_body(serde_json::to_vec(&scope)?))
                .await?;
            was_tried = true;
        } else {
            progress.show(&awaited);
            sleep(2 * POLL_PAUSE).await;
        }
    }
}

/// Tells the nameservers and the other members. No message depends on that, so failures only warn.
async fn forget(admin: &Admin, name: &str) {
    let began = Instant::now();
    while Survey::of(admin).await.registered_at(name).is_some()
        && began.elapsed() < UNREGISTERED_WITHIN
    {
        sleep(POLL_PAUSE / 5).await;
    }
    for address in admin.instance().name_servers().addresses() {
        if let Err(error) = known_groups::forget(admin, address, name).await {
            eprintln!(
                "warning: {address}: {error}; once the members have stopped, use forgetBrokerGroup"
            );
        }
    }
    tell_members(admin, name, UNREGISTERED_WITHIN, |_| false).await;
}
