//! Confs that would make a member unsafe: one line that says what is wrong, and a non-zero exit.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::cluster::{Cluster, GROUP, Options};

use super::stores::require_start_refused;

/// A group that is not running, and the conf of its first member.
fn prepared() -> Result<(Cluster, String)> {
    let cluster = Cluster::prepare(Options::default())?;
    let conf = cluster.conf_of(&cluster.members[0], GROUP);
    Ok((cluster, conf))
}

fn write(cluster: &Cluster, conf: &str) -> Result<std::path::PathBuf> {
    let path = cluster.root().join("changed.conf");
    std::fs::write(&path, conf).context("write a conf")?;
    Ok(path)
}

#[test]
fn confs_that_make_a_member_unsafe_are_refused() -> Result<()> {
    let (mut cluster, conf) = prepared()?;
    let raft_port = cluster.members[0].raft_port;
    let port = cluster.members[0].port;
    let changes: [(String, &[&str]); 11] = [
        ("dLegerSelfId=n7".to_owned(), &["dLegerSelfId", "n7"]),
        (
            "dLegerSelfId=node-1".to_owned(),
            &["dLegerSelfId", "node-1"],
        ),
        (
            format!("dLegerPeers=n0-127.0.0.1:{raft_port};n0-127.0.0.1:{port}"),
            &["dLegerPeers", "n0"],
        ),
        (
            format!("dLegerPeers=n0-127.0.0.1:{raft_port};n1-127.0.0.1:{raft_port}"),
            &["dLegerPeers"],
        ),
        (
            "dLegerPeers=nonsense".to_owned(),
            &["dLegerPeers", "nonsense"],
        ),
        (format!("listenPort={raft_port}"), &["listenPort"]),
        (format!("listenPort={}", raft_port + 2), &["listenPort"]),
        (
            "mappedFileSizeCommitLog=4096".to_owned(),
            &["mappedFileSizeCommitLog"],
        ),
        (
            "flushDiskType=SOMETIMES".to_owned(),
            &["flushDiskType", "SOMETIMES"],
        ),
        (
            "authorizationEnabled=ture".to_owned(),
            &["authorizationEnabled", "true or false"],
        ),
        (
            "lostPullRemedy=off".to_owned(),
            &["lostPullRemedy", "both, witness, rebalance or none"],
        ),
    ];
    for (change, words) in changes {
        // The last line of a key counts.
        let path = write(&cluster, &format!("{conf}{change}\n"))?;
        require_start_refused(&cluster, &path, words).with_context(|| change.clone())?;
    }
    let missing = Path::new("/nonexistent/broker.conf");
    require_start_refused(&cluster, missing, &["/nonexistent/broker.conf"])?;
    cluster.passed()
}

/// What cannot do harm is warned about by name and does not keep the member from starting.
#[test]
fn odd_but_harmless_confs_start_and_warn() -> Result<()> {
    let odd = [
        ("noSuchKey", "1"),
        ("defaultTopicQueueNums", "many"),
        ("enableControllerMode", "true"),
        ("maxMessageSize", " 4194304 "),
    ];
    let options = odd.iter().fold(Options::single(), |options, (key, value)| {
        options.with(key, value)
    });
    let mut cluster = Cluster::start(options)?;
    let log = std::fs::read_to_string(&cluster.members[0].log).context("read the log")?;
    for name in ["noSuchKey", "defaultTopicQueueNums", "enableControllerMode"] {
        ensure!(log.contains(name), "nothing is said about {name}");
    }
    ensure!(log.contains("boot success"), "the boot line is missing");
    cluster.passed()
}

/// The settings and the warnings that a server prints with `-p`.
fn printed(mut server: Command, variable: (&str, &str)) -> Result<(String, String)> {
    server.arg("-p").env_remove("RUST_LOG").envs([variable]);
    let output = server.output().context("print the config")?;
    ensure!(output.status.success(), "{output:?}");
    Ok((
        String::from_utf8(output.stdout)?,
        String::from_utf8(output.stderr)?,
    ))
}

#[test]
fn unknown_time_zone_is_reported() -> Result<()> {
    let (mut cluster, conf) = prepared()?;
    let path = write(&cluster, &conf)?;
    for zone in ["Mars/Olympus_Mons", "CST-8", "UTC", ""] {
        let (_, warnings) = printed(cluster.broker_command(&path)?, ("TZ", zone))?;
        let is_reported = warnings.contains(&format!("TZ = '{zone}'"));
        ensure!(
            is_reported == zone.starts_with("Mars"),
            "TZ={zone}: {warnings}"
        );
    }
    cluster.passed()
}

/// A broker or a nameserver with these further config lines.
fn server(cluster: &Cluster, is_broker: bool, lines: &str) -> Result<Command> {
    if is_broker {
        let conf = cluster.conf_of(&cluster.members[0], GROUP);
        return cluster.broker_command(&write(cluster, &format!("{conf}{lines}\n"))?);
    }
    let mut command = Command::new(&Binaries::locate()?.nameserver);
    command.arg("-c").arg(write(cluster, lines)?);
    Ok(command)
}

#[test]
fn both_servers_accept_both_names_for_kept_log_files() -> Result<()> {
    let (mut cluster, _) = prepared()?;
    for (is_broker, own, other) in [
        (true, "logKeepFiles", "logFilesMax"),
        (false, "logFilesMax", "logKeepFiles"),
    ] {
        for (lines, is_reported) in [
            (format!("{other}=3"), false),
            (format!("{own}=3\n{other}=4"), true),
            (format!("{other}=4\n{own}=3"), true),
        ] {
            let (settings, warnings) =
                printed(server(&cluster, is_broker, &lines)?, ("RUST_LOG", ""))?;
            ensure!(
                settings.contains(&format!("\n{own}=3\n")) && !settings.contains(other),
                "{lines}: {settings}"
            );
            ensure!(
                warnings.contains(other) == is_reported,
                "{lines}: {warnings}"
            );
        }
    }
    cluster.passed()
}

#[test]
fn log_level_that_has_no_effect_is_reported() -> Result<()> {
    let (mut cluster, _) = prepared()?;
    for is_broker in [true, false] {
        for (line, variable, expected) in [
            ("logLevel=warn", "", None),
            ("logLevel=warn", "warn", None),
            ("", "info,raftmq_raft=debug", None),
            (
                "logLevel=warn",
                "debug",
                Some("RUST_LOG = 'debug' is ignored"),
            ),
            (
                "logLevel=warning",
                "",
                Some("logLevel = 'warning' is not a level"),
            ),
            ("", "a=b=c", Some("RUST_LOG = 'a=b=c' is ignored")),
        ] {
            let (_, warnings) =
                printed(server(&cluster, is_broker, line)?, ("RUST_LOG", variable))?;
            let is_silent = !warnings.contains("RUST_LOG") && !warnings.contains("logLevel");
            ensure!(
                expected.map_or(is_silent, |text| warnings.contains(text)),
                "{line}, RUST_LOG={variable}: {warnings}"
            );
        }
    }
    cluster.passed()
}

#[test]
fn log_level_sets_the_level_of_a_broker() -> Result<()> {
    let options = Options::single()
        .with("logLevel", "error")
        .with("noSuchKey", "1");
    let mut cluster = Cluster::start(options)?;
    let log = std::fs::read_to_string(&cluster.members[0].log).context("read the log")?;
    ensure!(!log.contains("noSuchKey"), "a warning was logged: {log}");
    cluster.passed()
}
