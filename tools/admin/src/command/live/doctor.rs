//! `doctor`: looks for what is wrong in a cluster, and says what to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, OptionFuture, join_all};
use raftmq_client::Admin;
use raftmq_client::local_time::now_ms;
use raftmq_proto::address::is_loopback;
use raftmq_proto::body::{ClusterInfo, GroupMember, GroupMembers, KvTable, SecurityStatus};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;

use super::exposure::{self, Server};
use super::production::{Facts, Report};
use super::trouble::Troubles;
use super::unchecked::Unchecked;
use super::{Call, Command, absent_groups, alternates};
use crate::command::dedup::Windows;
use crate::command::diagnose::Diagnosis;
use crate::command::findings::{Finding, catalog, summary};
use crate::command::regions::Absent;
use crate::command::{adoption, archive, links, lite, one_line, regions, scaling};
use crate::known_groups::Survey;
use crate::security;

/// Prefix of the keys in a leader's configuration that name a setting in which its members differ.
const DIFFERS: &str = "differs.";
/// Part of a disk above which a broker soon refuses messages.
const DISK_HIGH: f64 = 0.85;
/// Entries by which a member may be behind without a finding. A busy group writes as many in a
/// moment.
const ENTRIES_BEHIND_MAX: u64 = 10_000;

const CONSUMERS: &str = "consumers";
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const COMMAND: Command = command! {
    "doctor" as "DoctorCommand" => run,
    "Check the cluster for problems, and suggest remedies.",
    "" "production" Flag "also check the setup against the production checklist",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let info = call.admin.cluster_info().await?;
    let gaps = Unchecked::default();
    let (admin, mut groups) = (call.admin, Vec::new());
    for group in info.broker_addr_table.values() {
        let members = group.broker_addrs.values();
        groups.push(join_all(members.map(|it| Responses::of(admin, it, &gaps))));
    }
    let is_production = call.given.has("production");
    let facts = OptionFuture::from(is_production.then(|| Box::pin(Facts::of(admin, &info))));
    // Each has its problems and its advice.
    let features: [(_, BoxFuture<'_, _>); 6] = [
        (CONSUMERS, Box::pin(consumers(admin, &gaps))),
        ("scaling", Box::pin(scaling::findings(admin, &info, &gaps))),
        ("archives", Box::pin(archive::findings(admin, &info, &gaps))),
        (
            "lite groups",
            Box::pin(lite::findings(admin, &info, &gaps).map(|it| (it, Vec::new()))),
        ),
        ("links", Box::pin(links::findings(admin, &info, &gaps))),
        ("adoptions", Box::pin(adoption::findings(admin, &gaps))),
    ];
    let features = features.map(|(subject, check)| gaps.within(subject, STATUS_TIMEOUT, check));
    let regions = regions::findings(admin, &info, &gaps);
    // All at once, so that silent servers cost one timeout together.
    let (access, servers, survey, groups, windows, regions, features, facts) = tokio::join!(
        Box::pin(security_status(admin, &info)),
        Box::pin(nameservers(admin)),
        Box::pin(Survey::of(admin)),
        join_all(groups),
        Box::pin(Windows::of_cluster(admin, &info, &gaps)),
        Box::pin(gaps.within("regions", STATUS_TIMEOUT, regions)),
        join_all(features),
        facts
    );
    let (nameserver_settings, silent) = servers;
    let (servers, locked_out, without_account) = access;
    let silent = silent
        .into_iter()
        .filter(|(address, _)| !locked_out.contains_key(*address));
    let mut findings: Vec<_> = silent.map(|(_, found)| found).collect();
    findings.extend(absent_groups::findings(&survey));
    let (of_regions, mut advice, absent) = regions;
    findings.extend(of_regions);
    if info.broker_addr_table.is_empty() {
        findings.push(catalog::no_broker());
    }
    let (mut without_endpoint, mut forks) = (Vec::new(), Vec::new());
    for ((name, group), members) in info.broker_addr_table.iter().zip(&groups) {
        let addresses: Vec<&String> = group.broker_addrs.values().collect();
        if addresses.iter().any(|it| locked_out.contains_key(*it))
            && !servers.iter().any(|it| addresses.contains(&&it.address))
        {
            continue;
        }
        findings.extend(broker_group(name, members, &absent));
        if members.iter().any(|it| it.is_rocketmq) {
            advice.push(catalog::group_is_rocketmq(name));
        } else if lacks_endpoint(members) {
            without_endpoint.push(name.as_str());
        }
        let mut tables = members.iter().filter_map(|it| it.runtime.as_ref());
        let report = tables.find_map(|it| it.table.get("activeForks"));
        forks.extend(report.map(|it| catalog::fork_active(name, it)));
    }
    let members = groups.iter().flatten();
    findings.extend(alternates::findings(
        &Vec::from_iter(nameserver_settings.iter().map(|(at, its)| (*at, its))),
        &Vec::from_iter(members.filter_map(|it| Some((it.address, it.settings.as_ref()?)))),
    ));
    findings.extend(not_checked(&locked_out));
    let mut exposure = exposure::assess(&servers, now_ms());
    if !without_account.is_empty() {
        exposure
            .advice
            .push(catalog::nameserver_unchecked(&without_account.join(", ")));
    }
    findings.extend(exposure.problems);
    let (differing, spread) = windows.findings();
    findings.extend(differing);
    for (problems, its_advice) in features {
        findings.extend(problems);
        advice.extend(its_advice);
    }
    // A server that is down or rejects this tool has its own finding, and explains what is missing.
    let is_silent = |member: &Responses<'_>| member.runtime.is_none();
    let is_explained =
        !findings.is_empty() && (!locked_out.is_empty() || groups.iter().flatten().any(is_silent));
    let (mut gaps, mut gap_advice) = (gaps.finding(), None);
    if is_explained {
        gap_advice = gaps.take();
    }
    findings.extend(gaps);
    let absent_names = Vec::from_iter(survey.absent().keys().map(ToString::to_string));
    let report = facts.map(|facts| Report::of(facts, &absent_names));
    let as_json = || {
        let problems = findings.iter().map(Finding::json).collect();
        match &report {
            Some(report) => report.json(&problems),
            None => problems,
        }
    };
    if !call.json(as_json)? {
        for text in summary(findings.iter(), "problem") {
            writeln!(call.out, "{text}")?;
        }
        if findings.is_empty() {
            let groups = info.broker_addr_table.len();
            writeln!(call.out, "nothing is wrong with {groups} broker group(s)")?;
        }
        // Advice is not a problem: it changes neither the exit code nor the JSON.
        if !without_endpoint.is_empty() {
            let found = catalog::no_leader_endpoint(&without_endpoint.join(", "));
            writeln!(call.out, "{}", found.text("advice"))?;
        }
        let advice = spread
            .iter()
            .chain(&forks)
            .chain(&advice)
            .chain(&gap_advice);
        for text in summary(advice.chain(&exposure.advice), "advice") {
            writeln!(call.out, "{text}")?;
        }
        if let Some(report) = &report {
            report.write(call.out)?;
        }
    }
    if let Some(report) = report {
        return report.result(findings.len());
    }
    match findings.len() {
        0 => Ok(()),
        1 => anyhow::bail!("1 problem was found"),
        count => anyhow::bail!("{count} problems were found"),
    }
}

/// Why a server did not let this tool in.
struct Obstacle {
    cause: String,
    remedy: String,
}

/// The obstacles by the servers' addresses.
type LockedOut = BTreeMap<String, Obstacle>;

/// Asks every server how it is protected. One that is down has another finding, and one of an older
/// version has nothing to report. The last part of the result lists the nameservers that do not
/// know a user of the brokers, which is normal.
async fn security_status(
    admin: &Admin,
    info: &ClusterInfo,
) -> (Vec<Server>, LockedOut, Vec<String>) {
    let nameservers = admin.instance().name_servers().addresses().iter();
    let mut all: Vec<_> = nameservers.map(|address| (address, None)).collect();
    for (name, group) in &info.broker_addr_table {
        for address in group.broker_addrs.values() {
            let member = (address, Some((group.cluster.clone(), name.clone())));
            if !all.contains(&member) {
                all.push(member);
            }
        }
    }
    let request = RemotingCommand::request(request::RAFT_SECURITY_STATUS);
    let mut requests = Vec::new();
    for (address, _) in &all {
        requests.push(admin.invoke(address, request.clone(), STATUS_TIMEOUT));
    }
    let responses = join_all(requests).await;
    let (mut servers, mut locked_out) = (Vec::new(), LockedOut::new());
    // Brokers report wrong credentials themselves, and without access control they have no users.
    let has_users = all.iter().zip(&responses).any(|((_, group), response)| {
        group.is_some()
            && match response {
                Ok(it) => SecurityStatus::from_json(&it.body.to_bytes())
                    .is_ok_and(|it| it.access != "off"),
                Err(error) => error.is_access_denied(),
            }
    });
    let is_broker_user = has_users && admin.instance().security().access_key().is_some();
    let mut without_account = Vec::new();
    for ((address, group), response) in all.into_iter().zip(responses) {
        let address = address.clone();
        let failure = match response.map(|it| SecurityStatus::from_json(&it.body.into_bytes())) {
            Ok(Ok(status)) => {
                servers.push(Server {
                    address,
                    group,
                    status,
                });
                continue;
            }
            Ok(Err(error)) => Some(Obstacle {
                cause: format!("unreadable security status: {error}"),
                remedy: "use the mqadmin of the server's version".to_owned(),
            }),
            Err(error) if group.is_none() && is_broker_user && error.is_access_denied() => {
                without_account.push(address);
                continue;
            }
            Err(error) => {
                security::remedy(&error, admin.instance().security()).map(|remedy| Obstacle {
                    cause: error.to_string(),
                    remedy,
                })
            }
        };
        locked_out.extend(failure.map(|failure| (address, failure)));
    }
    (servers, locked_out, without_account)
}

/// One finding for each remedy, with the cause at its first server.
fn not_checked(locked_out: &LockedOut) -> Vec<Finding> {
    let mut by_remedy = BTreeMap::<&str, (&str, Vec<&str>)>::new();
    for (address, Obstacle { cause, remedy }) in locked_out {
        let (_, addresses) = by_remedy
            .entry(remedy)
            .or_insert_with(|| (cause, Vec::new()));
        addresses.push(address);
    }
    let merged = by_remedy.into_iter().map(|(remedy, (cause, addresses))| {
        catalog::locked_out(&addresses.join(", "), &cause, &remedy)
    });
    merged.collect()
}

/// The settings of the nameservers that respond, and a finding for each of the others.
async fn nameservers(
    admin: &Admin,
) -> (
    Vec<(&str, BTreeMap<String, String>)>,
    Vec<(&String, Finding)>,
) {
    let addresses = admin.instance().name_servers().addresses();
    let requests = addresses.iter().map(|it| admin.name_server_settings(it));
    let (outcomes, mut findings) = (join_all(requests).await, Vec::new());
    let mut settings = Vec::new();
    for (address, outcome) in addresses.iter().zip(outcomes) {
        match outcome {
            Ok(its) => settings.push((address.as_str(), its)),
            Err(error) if error.is_access_denied() => {}
            Err(error) => {
                let cause = one_line(&error.into());
                findings.push((address, catalog::nameserver_silent(address, &cause)));
            }
        }
    }
    (settings, findings)
}

/// What one member has responded.
struct Responses<'a> {
    address: &'a str,
    status: Option<GroupMembers>,
    /// It responds, but knows no request for the status.
    is_rocketmq: bool,
    settings: Option<BTreeMap<String, String>>,
    runtime: Option<KvTable>,
}

impl<'a> Responses<'a> {
    async fn of(admin: &Admin, address: &'a str, gaps: &Unchecked) -> Responses<'a> {
        let (status, settings, runtime) = tokio::join!(
            admin.member_status(address),
            admin.broker_settings(address),
            admin.broker_runtime(address)
        );
        let code = status.as_ref().err().and_then(raftmq_client::Error::code);
        Responses {
            address,
            is_rocketmq: code == Some(response::REQUEST_CODE_NOT_SUPPORTED),
            status: status.ok(),
            settings: gaps.ok("settings", settings),
            runtime: gaps.ok("disks and limits", runtime),
        }
    }
}

/// Whether a group spans several hosts and has no leader endpoint.
fn lacks_endpoint(members: &[Responses<'_>]) -> bool {
    let hosts = members.iter().filter_map(|it| it.address.rsplit_once(':'));
    let hosts: BTreeSet<_> = hosts.map(|(host, _port)| host).collect();
    let settings = members.iter().find_map(|it| it.settings.as_ref());
    hosts.len() > 1
        && settings.is_some_and(|it| it.get("leaderEndpoint").is_none_or(String::is_empty))
}

fn broker_group(name: &str, responses: &[Responses<'_>], absent: &Absent) -> Vec<Finding> {
    let mut findings = Vec::new();
    let members = responses.iter().find_map(|it| it.status.as_ref());
    if members.is_none() && !responses.iter().any(|it| it.is_rocketmq) {
        return vec![catalog::group_silent(&name)];
    }
    let mut troubles = Troubles::default();
    let mut versions = BTreeMap::<String, BTreeSet<&str>>::new();
    let mut differing = BTreeMap::new();
    let mut seen = BTreeSet::new();
    // In reverse, so that a leader is named by its own address rather than the endpoint's.
    for member in responses.iter().rev() {
        let address = member.address;
        if let Some(settings) = &member.settings {
            for (key, values) in settings {
                if let Some(key) = key.strip_prefix(DIFFERS) {
                    // A leader may be asked twice, at its own address and at the group's endpoint.
                    differing.insert(key.to_owned(), values.clone());
                }
            }
        }
        let Some(runtime) = &member.runtime else {
            continue;
        };
        if runtime
            .table
            .get("raftMemberId")
            .is_some_and(|id| !seen.insert(id))
        {
            continue;
        }
        troubles.add(&runtime.table);
        let text = |key: &str| runtime.table.get(key).map_or("", String::as_str);
        let disk = text("commitLogDiskRatio").parse::<f64>().unwrap_or(0.0);
        if disk > DISK_HIGH {
            findings.push(catalog::disk_high(
                &name,
                &address,
                &format_args!("{:.0}", disk * 100.0),
            ));
        }
        for &(key, reported) in catalog::REPORTED {
            // Above `DISK_HIGH` the full disk already has its finding.
            if !text(key).is_empty() && (key != "storeFull" || disk <= DISK_HIGH) {
                findings.push(reported(&name, &address, &text(key)));
            }
        }
        let version = text("brokerVersionDesc").to_owned();
        versions.entry(version).or_default().insert(address);
    }
    let of_members = members.map(|it| of_members(name, it, &troubles, absent));
    findings.splice(..0, of_members.unwrap_or_default());
    findings.extend(
        differing
            .into_iter()
            .map(|(key, values)| catalog::settings_differ(&name, &key, &values)),
    );
    if versions.len() > 1 {
        findings.push(catalog::versions_differ(
            &name,
            &format_args!("{versions:?}"),
        ));
    }
    findings
}

/// Findings from the status that the members report.
fn of_members(
    name: &str,
    group: &GroupMembers,
    troubles: &Troubles,
    absent: &Absent,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let voters = group
        .members
        .iter()
        .filter(|member| member.role != "learner");
    let voters = voters.count();
    if !group.members.iter().any(|member| member.role == "leader") {
        findings.push(catalog::no_leader(&name, &voters));
    }
    if voters < 3 {
        findings.push(catalog::too_few_voters(&name, &voters));
    }
    let (local, others): (Vec<_>, Vec<_>) = group.members.iter().partition(|member| {
        let host = member.address.rsplit_once(':').map(|(host, _port)| host);
        host.is_some_and(is_loopback)
    });
    if !others.is_empty() {
        findings.extend(
            local
                .into_iter()
                .map(|member| catalog::member_loopback(&member.id, &name, &member.address)),
        );
    }
    // One that is absent after a takeover has its own finding, which warns against replacing it.
    let is_expected = |member: &&GroupMember| !absent.contains(&(name.to_owned(), member.id));
    for member in group.members.iter().filter(is_expected) {
        let (id, address) = (&member.id, &member.address);
        // A member whose Raft thread is blocked does not respond to the others, although it runs.
        if let Some(trouble) = troubles.of(name, member, group.told_by) {
            findings.push(trouble);
        } else if !member.answers {
            let command = match member.role.as_str() {
                "learner" => "removeMember",
                _ => "replaceMember",
            };
            findings.push(catalog::member_silent(id, &name, address, &command));
        } else if member.recovering {
            findings.push(catalog::member_recovering(id, &name, address));
        } else if let Some(behind) = member.lag_entries.filter(|lag| *lag > ENTRIES_BEHIND_MAX) {
            findings.push(catalog::member_behind(id, &name, address, &behind));
        }
    }
    findings
}

/// The problems and the advice about all consumer groups.
async fn consumers(admin: &Admin, gaps: &Unchecked) -> (Vec<Finding>, Vec<Finding>) {
    let all = Diagnosis::of(admin, RemotingCommand::request(request::RAFT_DIAGNOSE_ALL));
    let mut all = gaps.ok(CONSUMERS, all.await).unwrap_or_default();
    if gaps
        .ok(CONSUMERS, all.failure.map_or(Ok(()), Err))
        .is_some()
    {
        all.advice.extend(
            all.unchecked
                .iter()
                .map(|it| catalog::consumers_unchecked(it)),
        );
    }
    (all.problems, all.advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, role: &str) -> GroupMember {
        GroupMember {
            id,
            address: format!("h{id}:1"),
            role: role.to_owned(),
            answers: true,
            ..GroupMember::default()
        }
    }

    fn of(members: Vec<GroupMember>) -> Vec<String> {
        let group = GroupMembers {
            members,
            ..GroupMembers::default()
        };
        of_members("b", &group, &Troubles::default(), &Absent::new())
            .into_iter()
            .map(|found| found.what)
            .collect()
    }

    #[test]
    fn members_are_well_or_named() {
        let well = || vec![member(0, "leader"), member(1, "voter"), member(2, "voter")];
        assert!(of(well()).is_empty());
        let mut dead = well();
        dead[1].answers = false;
        dead[2].lag_entries = Some(1_000_000);
        assert_eq!(
            of(dead),
            [
                "member n1 of b (h1:1) does not respond",
                "member n2 of b (h2:1) is 1000000 entries behind"
            ]
        );
        let alone = of(vec![member(0, "voter")]);
        assert!(alone[0].contains("no leader") && alone[1].contains("cannot tolerate"));
    }

    #[test]
    fn loopback_addresses_beside_others_are_named() {
        let at = |addresses: [&str; 3]| {
            let mut members = vec![member(0, "leader"), member(1, "voter"), member(2, "voter")];
            for (member, address) in members.iter_mut().zip(addresses) {
                address.clone_into(&mut member.address);
            }
            of(members)
        };
        let mixed = at(["[::1]:1", "10.0.0.2:1", "localhost:1"]);
        assert_eq!(mixed.len(), 2);
        assert!(mixed[0].starts_with("member n0 of b ([::1]:1) has a loopback address"));
        assert!(mixed[1].starts_with("member n2 of b (localhost:1) has a loopback address"));
        assert!(at(["127.0.0.1:1", "[::1]:2", "localhost:3"]).is_empty());
        assert!(at(["10.0.0.1:1", "[fe80::1]:1", "localhost2:1"]).is_empty());
    }
}
