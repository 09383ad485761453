//! The items of `docs/production.md`, and how each is judged. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use raftmq_proto::address::{self, is_loopback};
use raftmq_proto::body::{GroupMember, SecurityStatus};
use raftmq_proto::properties_file::{boolean, integer};
use raftmq_proto::table::FEATURE_LEVEL_NEWEST;

use super::facts::{Facts, Group, Known, Server, Unknown, value};

/// Directories that the system empties at a reboot, or by age.
const TEMPORARY: [&str; 6] = [
    "/tmp",
    "/var/tmp",
    "/dev/shm",
    "/run/shm",
    "/run/user",
    "/private/tmp",
];
/// Percent of a disk that should remain before forced cleaning starts.
const DISK_HEADROOM: f64 = 10.0;

/// From mild to severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// May be deliberate, so it does not fail the command.
    Advice,
    Unchecked,
    Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub(super) level: Level,
    pub(super) what: String,
    pub(super) why: &'static str,
    pub(super) fix: String,
}

fn problem(what: impl Into<String>, why: &'static str, fix: impl Into<String>) -> Finding {
    Finding {
        level: Level::Problem,
        what: what.into(),
        why,
        fix: fix.into(),
    }
}

fn advice(what: impl Into<String>, why: &'static str, fix: impl Into<String>) -> Finding {
    Finding {
        level: Level::Advice,
        ..problem(what, why, fix)
    }
}

type Verdict = Known<Option<Finding>>;

/// One condition, and the servers to which it applies.
enum Rule {
    Group(fn(&Group) -> Verdict),
    Member(fn(&Server) -> Verdict),
    Nameserver(fn(&Server) -> Verdict),
}

use Rule::{Member, Nameserver};

const CHECKS: [(&str, &[Rule]); 14] = [
    ("voters", &[Rule::Group(voters)]),
    ("hosts", &[Rule::Group(hosts)]),
    ("nameservers", &[Member(nameservers)]),
    ("addresses", &[Member(addresses)]),
    ("endpoint", &[Member(endpoint)]),
    ("flush", &[Member(flush)]),
    ("directories", &[Member(store), Nameserver(kv_config)]),
    ("disk", &[Member(disk)]),
    (
        "overrides",
        &[
            Member(vote_despite_loss),
            Member(scrub),
            Member(archive_drop),
        ],
    ),
    (
        "access",
        &[Member(broker_access), Nameserver(nameserver_access)],
    ),
    (
        "tls",
        &[Member(client_tls), Nameserver(client_tls), Member(raft_tls)],
    ),
    ("topics", &[Member(auto_creation)]),
    ("upgrade", &[Rule::Group(feature_level)]),
    (
        "metrics",
        &[Member(broker_metrics), Nameserver(nameserver_metrics)],
    ),
];

/// What no server reports.
pub(super) const MANUAL: [(&str, &str); 10] = [
    (
        "zones",
        "the members of a broker group share no physical machine, disk or power supply",
    ),
    ("sizing", "disks, memory and network fit the peak load"),
    ("kernel", "bin/os.sh marks no setting on any host"),
    ("clocks", "all hosts synchronize their clocks"),
    (
        "supervisor",
        "systemd or Kubernetes restarts the servers, and allows 45 s for a shutdown",
    ),
    (
        "firewall",
        "the Raft, metrics and console ports are closed to clients",
    ),
    ("alerts", "the alert rules are loaded, and reach a person"),
    ("backup", "backups are taken, and one has been restored"),
    (
        "clients",
        "clients list all nameservers, producers retry, and consumers tolerate duplicates",
    ),
    (
        "drill",
        "your applications have survived a killed leader and a rolling restart",
    ),
];

/// The result of one check.
pub(super) struct Outcome {
    pub(super) name: &'static str,
    /// Each with where it applies. Empty if the check has passed.
    pub(super) findings: Vec<(String, Finding)>,
}

impl Outcome {
    pub(super) fn level(&self) -> Option<Level> {
        self.findings.iter().map(|(_, found)| found.level).max()
    }
}

pub(super) fn judge(facts: &Facts) -> Vec<Outcome> {
    let outcome = |(name, rules): (&'static str, &[Rule])| Outcome {
        name,
        findings: rules.iter().flat_map(|it| apply(it, facts)).collect(),
    };
    CHECKS.map(outcome).into()
}

/// A finding that several servers share is listed once.
fn apply(rule: &Rule, facts: &Facts) -> Vec<(String, Finding)> {
    let (groups, nameservers) = (facts.groups.iter(), facts.nameservers.iter());
    let (kind, verdicts): (_, Vec<_>) = match rule {
        Rule::Group(of) => (
            "broker group",
            groups.map(|it| (&it.name, of(it))).collect(),
        ),
        Member(of) => {
            let members = groups.flat_map(|it| &it.members);
            ("broker", members.map(|it| (&it.name, of(it))).collect())
        }
        Nameserver(of) => (
            "nameserver",
            nameservers.map(|it| (&it.name, of(it))).collect(),
        ),
    };
    let mut merged = BTreeMap::<Finding, Vec<&str>>::new();
    for (name, verdict) in verdicts {
        let found = verdict.unwrap_or_else(|Unknown { cause, fix }| {
            Some(Finding {
                level: Level::Unchecked,
                ..problem(cause, "a problem may be hidden there", fix)
            })
        });
        if let Some(found) = found {
            merged.entry(found).or_default().push(name);
        }
    }
    let placed = |(found, names): (_, Vec<_>)| (format!("{kind} {}", names.join(", ")), found);
    merged.into_iter().map(placed).collect()
}

/// All loopback addresses are one host.
fn host(address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    if is_loopback(host) {
        return "localhost".to_owned();
    }
    host.to_ascii_lowercase()
}

fn number(server: &Server, key: &str) -> Known<i64> {
    integer(server.setting(key)?).ok_or_else(|| Unknown::unreported(key))
}

fn security(server: &Server) -> Known<&SecurityStatus> {
    server.security.as_ref().map_err(Clone::clone)
}

fn voting(group: &Group) -> Known<Vec<&GroupMember>> {
    let members = group.status.as_ref().map_err(Clone::clone)?.members.iter();
    Ok(members.filter(|it| it.role != "learner").collect())
}

fn voters(group: &Group) -> Verdict {
    let count = voting(group)?.len();
    Ok(if count < 3 {
        Some(problem(
            format!("it has {count} voter(s)"),
            "with fewer than three, one failure stops the broker group",
            "start members with raftJoin=true, then run mqadmin addMember and promoteMember",
        ))
    } else {
        (count % 2 == 0).then(|| {
            advice(
                format!("it has {count} voters"),
                "an even number tolerates no more failures than one voter less",
                "add a voter, or remove one with mqadmin removeMember",
            )
        })
    })
}

fn hosts(group: &Group) -> Verdict {
    let voters = voting(group)?;
    let mut counts = BTreeMap::<String, usize>::new();
    for voter in &voters {
        *counts.entry(host(&voter.address)).or_default() += 1;
    }
    let (all, fullest) = (voters.len(), counts.into_iter().max_by_key(|it| it.1));
    let (host, count) = fullest.ok_or_else(|| Unknown::unreported("voter"))?;
    Ok((all - count <= all / 2).then(|| {
        problem(
            format!("{count} of {all} voter(s) run on {host}"),
            "no quorum remains if that host fails",
            "run each voter on its own host; mqadmin replaceMember moves one",
        )
    }))
}

fn nameservers(member: &Server) -> Verdict {
    const WHY: &str = "while no nameserver is reachable, clients cannot start or update routes";
    let list = member.setting("namesrvAddr")?;
    if BTreeSet::from_iter(address::of_list(list).map(host)).len() > 1 {
        return Ok(None);
    }
    let what = format!("namesrvAddr={list} names only one host");
    Ok(Some(
        if boolean(member.setting("fetchNameSrvAddrByDnsLookup")?) {
            advice(what, WHY, "check that it resolves to two or more hosts")
        } else {
            let fix = "run nameservers on two or more hosts, and list all in namesrvAddr";
            problem(what, WHY, fix)
        },
    ))
}

fn addresses(member: &Server) -> Verdict {
    let own = member.setting("brokerIP1")?;
    let key = if is_loopback(own) {
        "brokerIP1"
    } else if host(member.setting("leaderEndpoint")?) == "localhost" {
        "leaderEndpoint"
    } else {
        return Ok(None);
    };
    Ok(Some(problem(
        format!("{key} is a loopback address"),
        "routes contain it, so clients on other hosts cannot connect",
        format!("set {key} to an address that clients can reach"),
    )))
}

fn endpoint(member: &Server) -> Verdict {
    Ok(member.setting("leaderEndpoint")?.is_empty().then(|| {
        advice(
            "leaderEndpoint is not set",
            "if the leader's host is lost, clients fail for up to 30 s, until they poll their route",
            "set leaderEndpoint to a load balancer over all members, or to a virtual IP",
        )
    }))
}

fn flush(member: &Server) -> Verdict {
    let mode = member.setting("flushDiskType")?;
    Ok(mode.eq_ignore_ascii_case("ASYNC_FLUSH").then(|| {
        problem(
            "flushDiskType is ASYNC_FLUSH",
            "a power loss on a majority of the members loses acknowledged messages",
            "set flushDiskType=SYNC_FLUSH, with a rolling restart",
        )
    }))
}

fn directory(key: &str, path: &str) -> Option<Finding> {
    let fix = format!("stop the server, move the data to a persistent disk, and set {key} to it");
    if let Some(parent) = TEMPORARY.iter().find(|it| Path::new(path).starts_with(it)) {
        let why = "the system deletes files there at a reboot, or by age";
        return Some(problem(format!("{key} is below {parent}"), why, fix));
    }
    (!path.is_empty() && Path::new(path).is_relative()).then(|| {
        problem(
            format!("{key}={path} is a relative path"),
            "a start from another directory does not find the data",
            format!("set {key} to the absolute path"),
        )
    })
}

fn store(member: &Server) -> Verdict {
    let log = match member.setting("storePathDLedgerCommitLog")? {
        "" => "storePathCommitLog",
        _ => "storePathDLedgerCommitLog",
    };
    let root = directory("storePathRootDir", member.setting("storePathRootDir")?);
    Ok(root.or(directory(log, member.setting(log)?)))
}

fn kv_config(server: &Server) -> Verdict {
    Ok(directory("kvConfigPath", server.setting("kvConfigPath")?))
}

fn disk(member: &Server) -> Verdict {
    let parsed = |key: &str, text: &str| {
        let number = text.parse::<f64>().ok().filter(|it| *it >= 0.0);
        number.ok_or_else(|| Unknown::unreported(key))
    };
    let ratio = |key| parsed(key, value(&member.runtime, key)?);
    let used = ratio("commitLogDiskRatio")?.max(ratio("consumeQueueDiskRatio")?) * 100.0;
    let key = "diskSpaceCleanForciblyRatio";
    let limit = parsed(key, member.setting(key)?)?;
    Ok((used > limit - DISK_HEADROOM).then(|| {
        problem(
            format!("a disk of the store is {used:.0} % full, and {key} is {limit}"),
            "above that ratio, messages are deleted before they expire, or sends are soon rejected",
            "enlarge the disk, or lower fileReservedTime",
        )
    }))
}

fn vote_despite_loss(member: &Server) -> Verdict {
    Ok(boolean(member.setting("raftVoteDespiteLoss")?).then(|| {
        problem(
            "raftVoteDespiteLoss is on",
            "a member that has lost data votes anyway, which can lose acknowledged messages",
            "remove raftVoteDespiteLoss, and restart the member",
        )
    }))
}

fn scrub(member: &Server) -> Verdict {
    Ok((number(member, "storeScrubRate")? == 0).then(|| {
        advice(
            "storeScrubRate is 0",
            "corruption is found only by a read, when no intact replica may be left",
            "remove storeScrubRate, and restart the member",
        )
    }))
}

fn archive_drop(member: &Server) -> Verdict {
    Ok(boolean(member.setting("archiveDropWhenFull")?).then(|| {
        advice(
            "archiveDropWhenFull is on",
            "a long outage of the bucket deletes messages that are not archived",
            "set archiveDropWhenFull=false, unless sends matter more than history",
        )
    }))
}

fn access(server: &Server, why: &'static str, fix: &str) -> Verdict {
    Ok(match security(server)?.access.as_str() {
        "enforce" => None,
        "off" => Some(problem("access control is off", why, fix)),
        "audit" => Some(problem(
            "accessAuditOnly is on",
            why,
            "fix the clients that its log names, then remove accessAuditOnly and restart",
        )),
        "authenticate" => Some(advice(
            "authorization is off",
            "every authenticated user has all permissions",
            "create policies with mqadmin createAcl, then set authorizationEnabled=true",
        )),
        _ => return Err(Unknown::unreported("access mode")),
    })
}

fn broker_access(member: &Server) -> Verdict {
    access(
        member,
        "anyone who can connect can read, send and delete messages",
        "run mqadmin initSecurity, and follow docs/security.md",
    )
}

fn nameserver_access(server: &Server) -> Verdict {
    access(
        server,
        "anyone who can connect can register a broker or delete routes",
        "set namesrvAclFile, and innerClientAuthenticationCredentials on the brokers",
    )
}

fn client_tls(server: &Server) -> Verdict {
    const WHY: &str = "requests on a plain connection can be read and replayed";
    const FIX: &str = "set tls.server.certPath, tls.server.keyPath and tls.server.mode=enforcing";
    let status = security(server)?;
    let mut settings = status.certificates.iter().map(|it| &it.setting);
    Ok(if status.tls_mode == "disabled" {
        Some(problem("tls.server.mode is disabled", WHY, FIX))
    } else if !settings.any(|it| it == "tls.server.certPath") {
        let why = "clients cannot verify the server, so another host can pose as it";
        Some(problem("no TLS certificate is configured", why, FIX))
    } else {
        (status.tls_mode != "enforcing").then(|| {
            let fix = "move all clients to TLS, then set tls.server.mode=enforcing";
            advice("connections without TLS are accepted", WHY, fix)
        })
    })
}

fn raft_tls(member: &Server) -> Verdict {
    let mode = &security(member)?.raft_tls_mode;
    Ok((mode != "enforcing").then(|| {
        problem(
            format!("raftTlsMode is {mode}"),
            "anyone who can connect to the Raft port can read and write the log",
            "set raftTlsMode to permissive, preferred, then enforcing, with a rolling restart each",
        )
    }))
}

fn auto_creation(member: &Server) -> Verdict {
    Ok(boolean(member.setting("autoCreateTopicEnable")?).then(|| {
        problem(
            "autoCreateTopicEnable is on",
            "a mistyped topic name creates a topic that nobody consumes, and the send succeeds",
            "create topics with mqadmin updateTopic, and run mqadmin updateBrokerConfig \
             -c CLUSTER -k autoCreateTopicEnable -v false",
        )
    }))
}

/// Brokers report RocketMQ's version, not their own. An older member shows in the feature level.
fn feature_level(group: &Group) -> Verdict {
    for member in &group.members {
        let limit = number(member, "raftFeatureLevelMax")
            .map_err(|it| Unknown::new(format!("{}: {}", member.name, it.cause), it.fix))?;
        if limit != 0 {
            return Ok(Some(advice(
                format!("raftFeatureLevelMax is {limit} at {}", member.name),
                "features of higher levels stay off, also after an upgrade",
                "once no rollback is needed, remove raftFeatureLevelMax and restart that member",
            )));
        }
    }
    let levels = voting(group)?.into_iter().filter_map(|it| it.feature_level);
    let level = levels.max();
    let level = level.ok_or_else(|| Unknown::unreported("feature level"))?;
    Ok((level < FEATURE_LEVEL_NEWEST).then(|| {
        advice(
            format!("its feature level is {level}, and this version has {FEATURE_LEVEL_NEWEST}"),
            "a member runs an older version, so newer features stay off",
            "upgrade all members, including learners",
        )
    }))
}

fn metrics(server: &Server, disabled_by: Option<&str>) -> Verdict {
    if let Some(setting) = disabled_by {
        return Ok(Some(problem(
            format!("{setting} turns the metrics off"),
            "alerts have no data, and health checks fail",
            format!("remove {setting}, and restart the server"),
        )));
    }
    let is_local = is_loopback(server.setting("metricsPromExporterHost")?);
    Ok(is_local.then(|| {
        advice(
            "metricsPromExporterHost is a loopback address",
            "Prometheus and load balancers on other hosts cannot reach metrics and health checks",
            "set metricsPromExporterHost to a private address, unless a local agent scrapes it",
        )
    }))
}

fn broker_metrics(member: &Server) -> Verdict {
    let exporter = member.setting("metricsExporterType")?;
    // RocketMQ accepts an exporter type by its number too.
    let is_on = exporter.eq_ignore_ascii_case("PROM") || exporter == "2";
    let setting = format!("metricsExporterType={exporter}");
    metrics(member, (!is_on).then_some(&setting))
}

fn nameserver_metrics(server: &Server) -> Verdict {
    let is_off = number(server, "metricsPromExporterPort")? == 0;
    metrics(server, is_off.then_some("metricsPromExporterPort=0"))
}
