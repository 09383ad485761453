use raftmq_proto::body::{CertificateStatus, GroupMember, GroupMembers, SecurityStatus};
use raftmq_proto::table::FEATURE_LEVEL_NEWEST;

use super::checks::Level::{Advice, Problem, Unchecked};
use super::facts::{Group, Server, Table, Unknown};
use super::*;

fn table(text: &str) -> Table {
    let pairs = text.split_whitespace().filter_map(|it| it.split_once('='));
    pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

fn server(name: &str, settings: &str, runtime: &str) -> Server {
    Server {
        name: name.to_owned(),
        settings: Ok(table(settings)),
        runtime: Ok(table(runtime)),
        security: Ok(SecurityStatus {
            access: "enforce".to_owned(),
            tls_mode: "enforcing".to_owned(),
            raft_tls_mode: "enforcing".to_owned(),
            certificates: vec![CertificateStatus {
                setting: "tls.server.certPath".to_owned(),
                ..CertificateStatus::default()
            }],
            ..SecurityStatus::default()
        }),
    }
}

fn peer(id: u64, address: &str, role: &str) -> GroupMember {
    GroupMember {
        id,
        address: address.to_owned(),
        role: role.to_owned(),
        feature_level: Some(FEATURE_LEVEL_NEWEST),
        ..GroupMember::default()
    }
}

/// A group `g` with a voter on each of the hosts, and two nameservers.
fn cluster(hosts: &[&str]) -> Facts {
    let broker = "namesrvAddr=x:1;y:1 fetchNameSrvAddrByDnsLookup=false brokerIP1=h \
        leaderEndpoint=lb:1 flushDiskType=SYNC_FLUSH storePathRootDir=/data storePathCommitLog= \
        storePathDLedgerCommitLog= diskSpaceCleanForciblyRatio=85 raftVoteDespiteLoss=false \
        storeScrubRate=1 archiveDropWhenFull=false autoCreateTopicEnable=false \
        raftFeatureLevelMax=0 metricsExporterType=PROM metricsPromExporterHost=0.0.0.0";
    let nameserver = "kvConfigPath=/data/kv metricsPromExporterPort=1 metricsPromExporterHost=::";
    let (mut status, mut members) = (GroupMembers::default(), Vec::new());
    for (id, host) in (0..).zip(hosts) {
        let runtime =
            format!("raftMemberId={id} commitLogDiskRatio=0.75 consumeQueueDiskRatio=0.1");
        members.push(server(&format!("m{id}"), broker, &runtime));
        let address = format!("{host}:{id}");
        status.members.push(peer(id, &address, "voter"));
    }
    Facts {
        groups: vec![Group {
            name: "g".to_owned(),
            status: Ok(status),
            members,
        }],
        nameservers: ["x:1", "y:1"].map(|it| server(it, nameserver, "")).into(),
    }
}

fn ready() -> Facts {
    cluster(&["a", "b", "c"])
}

fn member(facts: &mut Facts) -> &mut Server {
    &mut facts.groups[0].members[1]
}

fn peers(facts: &mut Facts) -> &mut Vec<GroupMember> {
    &mut facts.groups[0].status.as_mut().unwrap().members
}

/// The checks that have not passed.
fn open(facts: Facts) -> Vec<(&'static str, Level)> {
    let outcomes = Report::of(facts, &[]).outcomes.into_iter();
    outcomes
        .filter_map(|it| Some((it.name, it.level()?)))
        .collect()
}

#[test]
fn a_ready_cluster_passes_unless_doctor_has_problems() {
    assert_eq!(open(ready()), []);
    let report = Report::of(ready(), &[]);
    assert!(report.result(0).is_ok() && report.result(1).is_err());
}

#[test]
fn voters_and_hosts_must_survive_one_failure() {
    let of = |hosts: &[&str]| open(cluster(hosts));
    assert_eq!(of(&["a", "b"]), [("voters", Problem), ("hosts", Problem)]);
    assert_eq!(of(&["a", "b", "c", "d"]), [("voters", Advice)]);
    assert_eq!(of(&["a", "A", "c"]), [("hosts", Problem)]);
    assert_eq!(of(&["127.0.0.2", "[::1]", "c"]), [("hosts", Problem)]);
    assert_eq!(of(&["[fd00::1]", "[fd00::2]", "[fd00::3]"]), []);
    assert_eq!(of(&["a", "a", "b", "b", "c"]), []);
}

#[test]
fn each_broker_setting_affects_its_check_only() {
    let dns = "namesrvAddr=x:1 fetchNameSrvAddrByDnsLookup=true";
    let overridden = "storePathCommitLog=/tmp/log storePathDLedgerCommitLog=/log";
    for (settings, name, level) in [
        ("namesrvAddr=x:1", "nameservers", Some(Problem)),
        ("namesrvAddr=x:1;x:2", "nameservers", Some(Problem)),
        (dns, "nameservers", Some(Advice)),
        ("brokerIP1=::1", "addresses", Some(Problem)),
        ("leaderEndpoint=127.0.0.1:1", "addresses", Some(Problem)),
        ("leaderEndpoint=", "endpoint", Some(Advice)),
        ("flushDiskType=async_flush", "flush", Some(Problem)),
        ("storePathRootDir=/tmp/s", "directories", Some(Problem)),
        ("storePathRootDir=store", "directories", Some(Problem)),
        ("storePathRootDir=/tmpdata/tmp", "directories", None),
        ("storePathCommitLog=/dev/shm", "directories", Some(Problem)),
        (overridden, "directories", None),
        ("diskSpaceCleanForciblyRatio=84", "disk", Some(Problem)),
        ("raftVoteDespiteLoss=TRUE", "overrides", Some(Problem)),
        ("storeScrubRate=0", "overrides", Some(Advice)),
        ("storeScrubRate=fast", "overrides", Some(Unchecked)),
        ("archiveDropWhenFull=true", "overrides", Some(Advice)),
        ("autoCreateTopicEnable=true", "topics", Some(Problem)),
        ("raftFeatureLevelMax=9", "upgrade", Some(Advice)),
        ("metricsExporterType=DISABLE", "metrics", Some(Problem)),
        ("metricsExporterType=LOG", "metrics", Some(Problem)),
        ("metricsExporterType=2", "metrics", None),
        ("metricsPromExporterHost=127.0.0.1", "metrics", Some(Advice)),
    ] {
        let mut facts = ready();
        let all = member(&mut facts).settings.as_mut().unwrap();
        all.extend(table(settings));
        let passes = Report::of(facts.clone(), &[]).result(0).is_ok();
        assert_eq!(passes, level <= Some(Advice), "{settings}");
        let expected = Vec::from_iter(level.map(|level| (name, level)));
        assert_eq!(open(facts), expected, "{settings}");
    }
}

#[test]
fn nameserver_settings_are_checked() {
    for (settings, expected) in [
        ("kvConfigPath=/var/tmp/kv", ("directories", Problem)),
        ("metricsPromExporterPort=0", ("metrics", Problem)),
        ("metricsPromExporterHost=localhost", ("metrics", Advice)),
    ] {
        let mut facts = ready();
        let all = facts.nameservers[1].settings.as_mut().unwrap();
        all.extend(table(settings));
        assert_eq!(open(facts), [expected], "{settings}");
    }
}

#[test]
fn security_is_checked_on_brokers_and_nameservers() {
    type Change = fn(&mut SecurityStatus);
    let cases: [(Change, _); 7] = [
        (|it| it.access = "off".into(), ("access", Problem)),
        (|it| it.access = "audit".into(), ("access", Problem)),
        (|it| it.access = "authenticate".into(), ("access", Advice)),
        (|it| it.access = "new".into(), ("access", Unchecked)),
        (|it| it.tls_mode = "disabled".into(), ("tls", Problem)),
        (|it| it.tls_mode = "permissive".into(), ("tls", Advice)),
        (|it| it.certificates.clear(), ("tls", Problem)),
    ];
    for (change, expected) in cases {
        let (mut broker, mut nameserver) = (ready(), ready());
        change(member(&mut broker).security.as_mut().unwrap());
        change(nameserver.nameservers[0].security.as_mut().unwrap());
        assert_eq!([open(broker), open(nameserver)], [[expected]; 2]);
    }
    let mut facts = ready();
    member(&mut facts).security.as_mut().unwrap().raft_tls_mode = "preferred".into();
    assert_eq!(open(facts), [("tls", Problem)]);
}

#[test]
fn reported_disk_usage_and_feature_level_are_checked() {
    for (runtime, level) in [
        ("commitLogDiskRatio=0.76", Problem),
        ("consumeQueueDiskRatio=0.76", Problem),
        ("commitLogDiskRatio=-1", Unchecked),
    ] {
        let mut facts = ready();
        let all = member(&mut facts).runtime.as_mut().unwrap();
        all.extend(table(runtime));
        assert_eq!(open(facts), [("disk", level)], "{runtime}");
    }
    for (reported, level) in [(Some(FEATURE_LEVEL_NEWEST - 1), Advice), (None, Unchecked)] {
        let mut facts = ready();
        for peer in peers(&mut facts) {
            peer.feature_level = reported;
        }
        assert_eq!(open(facts), [("upgrade", level)]);
    }
}

#[test]
fn nothing_passes_without_evidence() {
    let mut denied = ready();
    let unknown = Unknown::new("denied", "sign");
    denied.groups[0].status = Err(unknown.clone());
    member(&mut denied).settings = Err(unknown.clone());
    member(&mut denied).security = Err(unknown);
    let mut empty = ready();
    empty.groups.clear();
    for report in [
        Report::of(denied, &[]),
        Report::of(empty, &[]),
        Report::of(ready(), &["absent".to_owned()]),
    ] {
        let mut levels = report.outcomes.iter().map(Outcome::level);
        assert!(levels.all(|it| it == Some(Unchecked)) && report.result(0).is_err());
    }
}

#[test]
fn servers_that_were_not_queried_are_reported() {
    let mut facts = ready();
    facts.nameservers.pop();
    let names = ["directories", "access", "tls", "metrics"];
    assert_eq!(open(facts), names.map(|it| (it, Unchecked)));

    let mut facts = ready();
    facts.groups[0].members.pop();
    assert!(open(facts).contains(&("flush", Unchecked)));

    let mut facts = ready();
    peers(&mut facts).push(peer(3, "a:3", "learner"));
    let report = Report::of(facts, &[]);
    assert!(report.result(0).is_ok());
    assert!(report.manual.last().unwrap().1.starts_with("n3 of g: "));
}

#[test]
fn a_shared_finding_is_printed_once_with_place_reason_and_fix() {
    let mut facts = ready();
    for member in &mut facts.groups[0].members[1..] {
        let all = member.settings.as_mut().unwrap();
        all.extend(table("flushDiskType=ASYNC_FLUSH"));
    }
    let mut out = Vec::new();
    Report::of(facts, &[]).write(&mut out).unwrap();
    let text = String::from_utf8(out).unwrap();
    let expected = "\n  problem: [flush] broker m1, m2: flushDiskType is ASYNC_FLUSH\n      \
        why: a power loss on a majority of the members loses acknowledged messages\n       \
        do: set flushDiskType=SYNC_FLUSH, with a rolling restart\n\nonly you can check these:\n";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn the_manual_has_the_same_items() {
    let page = include_str!("../../../../../../docs/production.md");
    let names = |part: &'static str| {
        let rows = part.lines().filter_map(|line| line.strip_prefix("| `"));
        Vec::from_iter(rows.filter_map(|row| row.split('`').next()))
    };
    let (checked, manual) = page.split_once("## Checked by you").unwrap();
    let outcomes = checks::judge(&ready());
    assert_eq!(
        names(checked),
        Vec::from_iter(outcomes.iter().map(|it| it.name))
    );
    assert_eq!(names(manual), MANUAL.map(|(name, _)| name));
}
