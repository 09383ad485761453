//! What `doctor` concludes from the security status of all servers. Pure.

use std::collections::{BTreeMap, BTreeSet};

use raftmq_proto::body::SecurityStatus;

use crate::command::findings::{Finding, catalog};

const DAY_MS: i64 = 86_400_000;
const EXPIRY_NOTICE_DAYS: i64 = 30;

/// A server that has reported its status.
pub(super) struct Server {
    pub(super) address: String,
    /// Cluster and broker group; `None` for a nameserver.
    pub(super) group: Option<(String, String)>,
    pub(super) status: SecurityStatus,
}

/// Problems fail the command; advice does not.
#[derive(Default)]
pub(super) struct Exposure {
    pub(super) problems: Vec<Finding>,
    pub(super) advice: Vec<Finding>,
}

pub(super) fn assess(servers: &[Server], now_ms: i64) -> Exposure {
    let mut exposure = Exposure::default();
    if servers.iter().any(|server| is_configured(&server.status)) {
        exposure.problems = merged(servers, |server| problems(server, now_ms));
        exposure.problems.extend(differences(servers));
        exposure.advice = merged(servers, advice);
    } else if !servers.is_empty() {
        exposure.advice.push(catalog::no_security());
    }
    exposure
}

/// Whether somebody has begun to secure the server. From then on, what is still open is a problem.
fn is_configured(status: &SecurityStatus) -> bool {
    status.access != "off"
        || !matches!(status.raft_tls_mode.as_str(), "" | "disabled")
        || status.tls_mode == "enforcing"
        || !status.certificates.is_empty()
}

/// The findings of all servers. One that several share is listed once, after their addresses.
fn merged(servers: &[Server], of: impl Fn(&Server) -> Vec<Finding>) -> Vec<Finding> {
    let mut all = BTreeMap::<(&str, Finding), Vec<&str>>::new();
    for server in servers {
        let kind = server.group.as_ref().map_or("nameserver", |_| "broker");
        for found in of(server) {
            all.entry((kind, found)).or_default().push(&server.address);
        }
    }
    let with_addresses = all
        .into_iter()
        .map(|((kind, found), addresses)| found.at(&format!("{kind} {}", addresses.join(", "))));
    with_addresses.collect()
}

fn problems(server: &Server, now_ms: i64) -> Vec<Finding> {
    let (status, is_broker) = (&server.status, server.group.is_some());
    let mut found = Vec::new();
    match status.access.as_str() {
        "off" if is_broker => found.push(catalog::broker_open()),
        "off" => found.push(catalog::nameserver_open()),
        "audit" => found.push(catalog::audit_only(&status.would_reject)),
        _ => {}
    }
    if is_broker && status.raft_tls_mode != "enforcing" {
        found.push(catalog::raft_port_open(&status.raft_tls_mode));
    }
    for certificate in &status.certificates {
        let left = certificate.not_after_ms.saturating_sub(now_ms);
        let (subject, setting) = (&certificate.subject, &certificate.setting);
        found.push(match left / DAY_MS {
            _ if left < 0 => catalog::certificate_expired(subject, setting),
            days @ ..EXPIRY_NOTICE_DAYS => {
                catalog::certificate_expiring(subject, setting, &(days + 1))
            }
            _ => continue,
        });
    }
    // Servers warn of the Raft port and of expiry too, in lines that start with the setting.
    let is_new = |warning: &&String| {
        let mut settings = status.certificates.iter().map(|it| &it.setting);
        !warning.starts_with("raftTlsMode is not enforcing")
            && !settings
                .any(|setting| warning.starts_with(&format!("{setting}: the certificate '")))
    };
    found.extend(
        status
            .warnings
            .iter()
            .filter(is_new)
            .map(|it| catalog::security_warning(it)),
    );
    found
}

/// What may be deliberate: some clients have no TLS.
fn advice(server: &Server) -> Vec<Finding> {
    let status = &server.status;
    let mut found = Vec::new();
    if status.plain_connections > 0 {
        found.push(catalog::plain_connections(&status.plain_connections));
    } else if status.tls_mode != "enforcing" {
        found.push(catalog::tls_optional());
    }
    if status.access == "authenticate" {
        found.push(catalog::no_authorization());
    }
    found
}

fn differences(servers: &[Server]) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<&Server>>::new();
    for server in servers {
        if let Some(group) = &server.group {
            groups.entry(group).or_default().push(server);
        }
    }
    type Field = fn(&SecurityStatus) -> &str;
    let compared: [(&str, Field); 4] = [
        ("access control", |status| &status.access),
        ("TLS mode", |status| &status.tls_mode),
        ("Raft TLS mode", |status| &status.raft_tls_mode),
        ("ACL files", |status| &status.files_digest),
    ];
    let mut found = Vec::new();
    let mut clusters = BTreeMap::<&str, Vec<(&str, &str)>>::new();
    for ((cluster, group), members) in &groups {
        for (what, field) in compared {
            let values = members
                .iter()
                .map(|it| (it.address.as_str(), field(&it.status)));
            found.extend(
                listed_if_different(values.collect())
                    .map(|values| catalog::security_differs(group, &what, &values)),
            );
        }
        // The first member is the leader, if there is one. Followers may lag.
        if let Some(first) = members.first().filter(|it| it.status.access != "off") {
            let digest = (group.as_str(), first.status.rules_digest.as_str());
            clusters.entry(cluster).or_default().push(digest);
        }
    }
    for (cluster, digests) in clusters {
        found.extend(
            listed_if_different(digests).map(|values| catalog::users_differ(&cluster, &values)),
        );
    }
    found
}

fn listed_if_different(values: Vec<(&str, &str)>) -> Option<String> {
    let distinct: BTreeSet<_> = values.iter().map(|(_, value)| *value).collect();
    let listed = values
        .into_iter()
        .map(|(name, value)| format!("{name} has {value:?}"));
    (distinct.len() > 1).then(|| listed.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use raftmq_proto::body::CertificateStatus;

    use super::*;

    /// A nameserver `n`, the members `a0` and `a1` of one group, and `b0` of another.
    fn secured() -> Vec<Server> {
        let server = |(address, group): (&str, Option<&str>)| Server {
            address: address.to_owned(),
            group: group.map(|group| ("C".to_owned(), group.to_owned())),
            status: SecurityStatus {
                access: "enforce".to_owned(),
                tls_mode: "enforcing".to_owned(),
                raft_tls_mode: group.map_or("", |_| "enforcing").to_owned(),
                certificates: vec![CertificateStatus {
                    not_after_ms: 40 * DAY_MS,
                    setting: "tls.server.certPath".to_owned(),
                    subject: "mq".to_owned(),
                }],
                ..SecurityStatus::default()
            },
        };
        let (a, b) = (Some("a"), Some("b"));
        [("n", None), ("a0", a), ("a1", a), ("b0", b)]
            .map(server)
            .into()
    }

    #[test]
    fn each_gap_is_one_problem() {
        type Change = fn(&mut SecurityStatus);
        let cases: [(usize, Change, &str); 8] = [
            (0, |it| it.access = "off".into(), "nameserver n: no access"),
            (3, |it| it.access = "off".into(), "broker b0: no access"),
            (
                3,
                |it| (it.access, it.would_reject) = ("audit".into(), 7),
                "7 would have been rejected",
            ),
            (
                3,
                |it| {
                    it.raft_tls_mode = "preferred".into();
                    it.warnings.push("raftTlsMode is not enforcing: ...".into());
                },
                "Raft port",
            ),
            (1, |it| it.warnings.push("sample".into()), "a0: sample"),
            (
                2,
                |it| it.files_digest = "x".into(),
                "a differ in ACL files",
            ),
            (2, |it| it.tls_mode = "disabled".into(), "a differ in TLS"),
            (3, |it| it.rules_digest = "x".into(), "C differ in users"),
        ];
        for (index, change, expected) in cases {
            let mut servers = secured();
            change(&mut servers[index].status);
            let problems = assess(&servers, 0).problems;
            let is_named = matches!(&problems[..], [one] if one.what.contains(expected));
            assert!(is_named, "{expected}: {problems:?}");
        }
        let well = assess(&secured(), 0);
        assert!(well.problems.is_empty() && well.advice.is_empty());
    }

    #[test]
    fn certificates_are_reported_from_30_days_before_they_expire() {
        let first = |now_ms| assess(&secured(), now_ms).problems.into_iter().next();
        assert_eq!(first(10 * DAY_MS), None);
        assert_eq!(
            first(10 * DAY_MS + 1).unwrap().what,
            "broker a0, a1, b0: the certificate 'mq' in tls.server.certPath expires within 30 day(s)"
        );
        assert!(
            first(40 * DAY_MS + 1)
                .unwrap()
                .what
                .ends_with("has expired")
        );
    }

    #[test]
    fn plain_connections_and_an_unsecured_cluster_are_advice() {
        let mut servers = secured();
        servers[3].status.plain_connections = 2;
        let plain = assess(&servers, 0);
        assert!(plain.problems.is_empty());
        assert_eq!(
            plain.advice[0].what,
            "broker b0: 2 connection(s) without TLS"
        );
        for server in &mut servers {
            server.status = SecurityStatus {
                access: "off".to_owned(),
                tls_mode: "permissive".to_owned(),
                raft_tls_mode: "disabled".to_owned(),
                ..SecurityStatus::default()
            };
        }
        let open = assess(&servers, 0);
        assert_eq!((open.problems.len(), open.advice.len()), (0, 1));
    }
}
