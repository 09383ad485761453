//! The sides with access control, set up from what `mqadmin initSecurity` writes.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_client::{Security, Tls};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::cluster::{Cluster, Options, SERVING_WITHIN};
use raftmq_tests::wait::wait_ok;

use crate::rocket::{QUEUES, TOPICS};
use crate::side::Kind;

const HOST: &str = "127.0.0.1";
/// A normal user: a super user's requests would skip the policies.
const USER: &str = "bench";
const PASSWORD: &str = "bench-password";
const POLICY_ENTRIES: usize = 10_000;
const ENTRIES_PER_REQUEST: usize = 1_000;

/// Starts a cluster with its topics and a user, and returns the settings of that user's client.
/// The harness cannot sign, so `mqadmin` does the waiting and the setup.
pub(crate) fn start(kind: Kind, options: Options) -> Result<(Cluster, Security)> {
    let mut cluster = Cluster::prepare(options)?;
    let directory = cluster.root().join("security");
    let path = directory.to_str().context("the path is not UTF-8")?;
    cluster.admin(&["initSecurity", "-d", path, "--hosts", HOST])?;
    let uses_tls = kind == Kind::Tls;
    let lines = |file: &str| {
        let text = std::fs::read_to_string(directory.join(HOST).join(file))?;
        let is_tls = |line: &str| line.starts_with("tls.") || line.starts_with("raftTls");
        let kept = text.lines().filter(|line| uses_tls || !is_tls(line));
        anyhow::Ok(kept.map(|line| format!("{line}\n")).collect::<String>())
    };
    // Brokers enforce TLS, so that a plain client could not pass unnoticed.
    let broker_lines = lines("broker.conf")?.replace("mode=permissive", "mode=enforcing");
    for member in &cluster.members {
        append(&member.conf, &broker_lines)?;
    }
    for index in 0..cluster.nameservers.len() {
        append(&cluster.nameservers[index].conf, &lines("namesrv.conf")?)?;
        cluster.start_nameserver(index)?;
    }
    cluster.start_all()?;

    let admin = |line: &str| {
        let mut command = Command::new(&Binaries::locate()?.admin);
        command.args(line.split(' ')).env_clear();
        command.env("NAMESRV_ADDR", cluster.nameserver_addresses());
        command.env("ROCKETMQ_HOME", directory.join("admin"));
        if uses_tls {
            let option = format!("-Dtls.config.file={path}/admin/tls.properties");
            command.env("JAVA_OPT_EXT", option);
        }
        let what = format!("mqadmin {line:.40}");
        wait_ok(&what, SERVING_WITHIN, Duration::from_millis(100), || {
            let output = command.output().context("run mqadmin")?;
            let complaint = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{complaint}");
            Ok(())
        })
    };
    admin(&format!(
        "createUser -c RaftCluster -u {USER} -p {PASSWORD}"
    ))?;
    // Failovers need the status of the members.
    admin(&format!(
        "createAcl -c RaftCluster -s User:{USER} -a Get -d Allow -r Cluster:*"
    ))?;
    let mut resources = vec!["Group:bench*".to_owned()];
    for topic in TOPICS {
        admin(&format!(
            "updateTopic -c RaftCluster -t {topic} -r {QUEUES} -w {QUEUES}"
        ))?;
        admin(&format!("topicRoute -t {topic}"))?;
        resources.push(format!("Topic:{topic}"));
    }
    if kind == Kind::Policies {
        // All belong to the sender, and half are prefixes: the most that a check could have to
        // search.
        let other = |nth: usize| format!("Topic:Bench-{nth}{}", ["", "-*"][nth % 2]);
        resources.extend((resources.len()..POLICY_ENTRIES).map(other));
    }
    for part in resources.chunks(ENTRIES_PER_REQUEST) {
        let part = part.join(",");
        admin(&format!(
            "createAcl -c RaftCluster -s User:{USER} -a Pub,Sub -d Allow -r {part}"
        ))?;
    }

    let mut security = Security::new().with_credentials(USER, PASSWORD);
    if uses_tls {
        security = security.with_tls(Tls::trusting(directory.join("ca.pem")))?;
    }
    Ok((cluster, security))
}

fn append(path: &Path, text: &str) -> Result<()> {
    let file = std::fs::File::options().append(true).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("append to {}", path.display()))
}
