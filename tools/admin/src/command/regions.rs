//! `regionStatus` and `switchRegion`, and what `doctor` says about regions.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use raftmq_client::{Admin, Error};
use raftmq_proto::body::{BrokerData, ClusterInfo, from_json};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::region::{
    GroupRegions, MemberRegion, REGION_FIELD, WAIT_FIELD, WAIT_SECONDS_DEFAULT, WAIT_SECONDS_MAX,
};
use raftmq_proto::units::Unit;
use serde_json::json;

use super::live::unchecked::Unchecked;
use super::message_text::visible;
use super::{Call, Command, clusters, gathered};
use crate::command::findings::{Finding, catalog};
use crate::options::{Given, Need, Opt};

const RESPOND_WITHIN: Duration = Duration::from_secs(3);
const POLL_PAUSE: Duration = Duration::from_millis(250);
const WITHOUT_QUORUM: &str = "Repeat the command. If a region was lost during a switchover and took \
                              the quorum with it, run storetool takeover in the other region";
/// A standby member that is further behind is a finding.
const LAG_MS_MAX: u64 = 30_000;

const fn group(need: Need) -> Opt {
    Opt::value("g", "brokerName", need, "this broker group")
}

const fn cluster(need: Need) -> Opt {
    let description = "all broker groups of this cluster";
    Opt::value("c", "clusterName", need, description)
}

pub(super) const COMMANDS: [Command; 2] = [
    command! {
        "regionStatus" as "RegionStatusCommand" => status,
        "Show the regions of broker groups, and the lag of their standby members.",
        use group(Need::Optional),
        use cluster(Need::Optional),
    },
    command! {
        "switchRegion" as "SwitchRegionCommand" => switch,
        "Move the voters and the leader of broker groups to their standby region.",
        use group(Need::OneOf),
        use cluster(Need::OneOf),
        "r" "region" Required "the target's regionId",
        "w" "waitSeconds" Optional
            "seconds for clients to find the new members, and again to leave the old ones \
             (default: 65)",
        "t" "timeoutSeconds" Optional
            "further seconds to wait for the switchover (default: 600)",
    },
];

pub(super) fn chosen<'a>(
    info: &'a ClusterInfo,
    given: &Given,
) -> anyhow::Result<Vec<&'a BrokerData>> {
    let Some(name) = given.value("g") else {
        return clusters::groups_or_all(info, given.value("c"));
    };
    let unknown = || format!("broker group {name} is not registered at the nameserver");
    let group = info.broker_addr_table.get(name).with_context(unknown)?;
    Ok(vec![group])
}

/// Sends a request to the first member that responds. An earlier version has no regions.
async fn invoke<'a>(
    admin: &Admin,
    addresses: impl Iterator<Item = &'a String>,
    request: &RemotingCommand,
) -> anyhow::Result<GroupRegions> {
    let empty = [response::REQUEST_CODE_NOT_SUPPORTED];
    match clusters::first_response(admin, addresses, request, RESPOND_WITHIN, &empty).await? {
        (_, Some(response)) => Ok(from_json(&response.body.to_bytes())?),
        (_, None) => Ok(GroupRegions::default()),
    }
}

async fn ask(admin: &Admin, group: &BrokerData) -> anyhow::Result<GroupRegions> {
    let (name, request) = (&group.broker_name, request::RAFT_REGION_STATUS);
    let request = RemotingCommand::request(request);
    let regions = invoke(admin, group.broker_addrs.values(), &request).await;
    let regions = regions.with_context(|| format!("query the regions of broker group {name}"))?;
    Ok(GroupRegions {
        broker_name: name.clone(),
        ..regions
    })
}

/// The broker groups that have regions, and the first failure.
async fn survey(admin: &Admin, groups: &[&BrokerData]) -> (Vec<GroupRegions>, anyhow::Result<()>) {
    let (mut found, outcome) = gathered(join_all(groups.iter().map(|it| ask(admin, it))).await);
    found.retain(|it| !it.members.is_empty());
    (found, outcome)
}

async fn status(mut call: Call<'_>) -> anyhow::Result<()> {
    let info = call.admin.cluster_info().await?;
    let (groups, outcome) = survey(call.admin, &chosen(&info, call.given)?).await;
    if !call.json(|| json!(groups))? {
        if !groups.is_empty() {
            write(call.out, &groups)?;
        } else if outcome.is_ok() {
            writeln!(call.out, "no broker group has a standby region")?;
        }
    }
    outcome
}

/// Fails if the member is a standby, according to the member at `address`.
pub(super) async fn require_primary(
    admin: &Admin,
    address: &String,
    id: i64,
) -> anyhow::Result<()> {
    let request = RemotingCommand::request(request::RAFT_REGION_STATUS);
    let members = match invoke(admin, [address].into_iter(), &request).await {
        // Changing members does not need the right to list them.
        Err(error) if error.downcast_ref().is_some_and(Error::is_access_denied) => return Ok(()),
        regions => regions?.members,
    };
    match members.iter().find(|it| i64::try_from(it.id) == Ok(id)) {
        Some(member) if member.is_standby => bail!(
            "n{id} is a standby in region '{}'. With a vote there, sends may wait for that \
             region, and it is no longer a standby. switchRegion moves all votes; --acrossRegions \
             spreads them over regions",
            visible(&member.region)
        ),
        _ => Ok(()),
    }
}

async fn switch(mut call: Call<'_>) -> anyhow::Result<()> {
    let (admin, region) = (call.admin, call.given.required("r").trim());
    let wait = call
        .given
        .amount("w", Unit::Seconds, WAIT_SECONDS_DEFAULT)?;
    ensure!(
        wait <= WAIT_SECONDS_MAX,
        "option -w {wait} is not allowed: 0 to {WAIT_SECONDS_MAX}"
    );
    let patience = call
        .given
        .amount("t", Unit::Seconds, 600_u64)?
        .saturating_add(2 * wait);
    let info = admin.cluster_info().await?;
    let groups = chosen(&info, call.given)?;
    // Nothing changes unless every broker group can switch.
    for group in &groups {
        let regions = ask(admin, group).await?.members;
        let regions = BTreeSet::from_iter(regions.iter().map(|it| it.region.as_str()));
        let name = &group.broker_name;
        ensure!(
            !regions.is_empty(),
            "broker group {name} has no standby: add a member with another regionId first"
        );
        ensure!(
            regions.contains(region),
            "broker group {name} has no member in region '{region}'; its regions are {}",
            Vec::from_iter(regions).join(", ")
        );
    }
    let order = RemotingCommand::request(request::RAFT_SWITCH_REGION)
        .with_field(REGION_FIELD, region)
        .with_field(WAIT_FIELD, wait.to_string());
    for group in &groups {
        let name = &group.broker_name;
        let ordered = invoke(admin, group.broker_addrs.values(), &order).await;
        if let Err(error) = ordered {
            let code = error.downcast_ref().and_then(Error::code);
            let is_final = matches!(
                code,
                Some(response::INVALID_PARAMETER | response::NO_PERMISSION)
            );
            ensure!(
                is_final,
                "broker group {name} is not switching: {error:#}. {WITHOUT_QUORUM}"
            );
            return Err(error.context(format!("switch broker group {name}")));
        }
    }
    let (began, mut done) = (Instant::now(), Vec::new());
    for group in &groups {
        let is_late = || began.elapsed().as_secs() >= patience;
        done.push(follow(admin, &group.broker_name, region, is_late).await?);
    }
    if !call.json(|| json!(done))? {
        write(call.out, &done)?;
    }
    Ok(())
}

/// Reports a switchover's progress on standard error until it has ended.
async fn follow(
    admin: &Admin,
    name: &str,
    region: &str,
    is_late: impl Fn() -> bool,
) -> anyhow::Result<GroupRegions> {
    let mut progress = String::new();
    loop {
        // The members in the route change meanwhile, and a failover makes a request fail.
        let info = admin.cluster_info().await.unwrap_or_default();
        if let Some(group) = info.broker_addr_table.get(name)
            && let Ok(regions) = ask(admin, group).await
        {
            let mut voters = regions.members.iter().filter(|it| it.is_voter);
            match &regions.switchover {
                None if voters.all(|it| it.region == region) => return Ok(regions),
                Some(now) if now.region != region => {
                    bail!("broker group {name} is now switching to {}", now.region)
                }
                Some(now) if !now.progress.is_empty() && now.progress != progress => {
                    progress.clone_from(&now.progress);
                    eprintln!("{name}: {}", visible(&progress));
                }
                None | Some(_) => {}
            }
        }
        ensure!(
            !is_late(),
            "broker group {name} has not completed the switchover ({progress}). Its leader \
             continues it; switchRegion to the old region cancels it"
        );
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

fn write(out: &mut dyn Write, groups: &[GroupRegions]) -> anyhow::Result<()> {
    let mut line = |[group, id, region, role, seconds, bytes]: [&str; 6]| {
        writeln!(
            out,
            "{group:<24} {id:<6} {region:<16} {role:<8} {seconds:>10} {bytes:>14}"
        )
    };
    line([
        "#Broker Name",
        "#Id",
        "#Region",
        "#Role",
        "#Lag(s)",
        "#Lag(B)",
    ])?;
    for group in groups {
        for member in &group.members {
            let role = match (member.is_voter, member.is_standby) {
                (true, _) => "voter",
                (_, true) => "standby",
                _ => "learner",
            };
            let seconds = member.lag_ms.map(|ms| format!("{:.1}", ms as f64 / 1000.0));
            let bytes = member.lag_bytes.map(|it| it.to_string());
            line([
                &visible(&group.broker_name),
                &format!("n{}", member.id),
                &visible(&member.region),
                role,
                seconds.as_deref().unwrap_or("-"),
                bytes.as_deref().unwrap_or("-"),
            ])?;
        }
    }
    for note in groups
        .iter()
        .flat_map(|it| problems(it).into_iter().chain(notes(it)))
    {
        writeln!(out, "{}", note.what)?;
    }
    Ok(())
}

/// What is unusual, but no fault.
fn notes(group: &GroupRegions) -> Vec<Finding> {
    let (name, mut notes) = (visible(&group.broker_name), Vec::new());
    if let Some(switchover) = &group.switchover {
        notes.push(catalog::switchover_running(
            &name,
            &switchover.region,
            &switchover.progress,
        ));
    } else if group.lag_max_ms.is_some() && !group.is_lag_limited {
        notes.push(catalog::lag_limit_suspended(&name));
    }
    notes
}

/// By broker group, the members that may be fenced, and so must not be replaced.
pub(super) type Absent = BTreeSet<(String, u64)>;

/// The problems and the advice for `doctor`. A silent broker group has its own finding.
pub(super) async fn findings(
    admin: &Admin,
    info: &ClusterInfo,
    gaps: &Unchecked,
) -> (Vec<Finding>, Vec<Finding>, Absent) {
    let groups: Vec<_> = info.broker_addr_table.values().collect();
    let (groups, outcome) = survey(admin, &groups).await;
    gaps.ok("regions", outcome);
    let mut advice: Vec<_> = groups.iter().flat_map(notes).collect();
    advice.extend(
        groups
            .iter()
            .filter(|it| !it.is_raft_secured)
            .map(|group| catalog::regions_without_tls(&group.broker_name)),
    );
    let absent = groups.iter().flat_map(|group| {
        let members = group.members.iter().filter(|it| is_absent(group, it));
        members.map(|it| (group.broker_name.clone(), it.id))
    });
    (
        groups.iter().flat_map(problems).collect(),
        advice,
        absent.collect(),
    )
}

fn is_absent(group: &GroupRegions, member: &MemberRegion) -> bool {
    group.generation > 0 && member.lag_ms.is_some() && member.lag_bytes.is_none()
}

fn problems(group: &GroupRegions) -> Vec<Finding> {
    let limit = group.lag_max_ms.map_or(LAG_MS_MAX, |it| it.min(LAG_MS_MAX));
    let name = &group.broker_name;
    let behind = |member: &MemberRegion| {
        let region = &member.region;
        if is_absent(group, member) {
            return Some(catalog::absent_after_takeover(&member.id, name, region));
        }
        let seconds = member.lag_ms.filter(|lag| *lag > limit)? / 1000;
        Some(catalog::standby_behind(&member.id, name, region, &seconds))
    };
    let clock = |member: &MemberRegion| {
        let seconds = member.wrong_clock_ms? / 1000;
        Some(catalog::standby_clock(&member.id, name, &seconds))
    };
    let regions = BTreeSet::from_iter(group.members.iter().map(|it| it.region.as_str()));
    let all = Vec::from_iter(regions.iter().copied()).join(", ");
    let alone = |member: &MemberRegion| {
        let neighbors = group.members.iter().filter(|it| it.region == member.region);
        (member.is_standby && regions.len() > 2 && neighbors.count() == 1)
            .then(|| catalog::standby_alone(&member.id, name, &member.region, &all))
    };
    let found = group
        .members
        .iter()
        .flat_map(|it| [behind(it), clock(it), alone(it)]);
    found.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_standby_in_a_third_region_is_reported() {
        let found = |regions: &[&str]| {
            let member = |(id, region): (u64, &&str)| MemberRegion {
                id,
                region: (*region).to_owned(),
                is_standby: *region != "east",
                ..MemberRegion::default()
            };
            problems(&GroupRegions {
                members: (0..).zip(regions).map(member).collect(),
                ..GroupRegions::default()
            })
        };
        assert_eq!(found(&["east", "west"]), []);
        assert_eq!(found(&["east", "west", "west", "north", "north"]), []);
        let mistyped = found(&["east", "west", "west", "West"]);
        assert!(mistyped.len() == 1 && mistyped[0].what.contains("region 'West'"));
    }

    #[test]
    fn a_standby_is_behind_beyond_its_limit_or_half_a_minute() {
        let count = |lag_ms, lag_max_ms| {
            let member = MemberRegion {
                lag_ms,
                ..MemberRegion::default()
            };
            let group = GroupRegions {
                members: vec![member],
                lag_max_ms,
                ..GroupRegions::default()
            };
            problems(&group).len()
        };
        assert_eq!([count(None, None), count(Some(9000), None)], [0, 0]);
        assert_eq!(count(Some(9000), Some(5000)), 1);
        assert_eq!(count(Some(31_000), Some(90_000)), 1);
    }
}
