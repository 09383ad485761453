//! A broker group without a running member is reported until an operator retires it.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::ports::free_port;
use raftmq_tests::wait::wait_ok;

use crate::metrics::get;

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

/// Whether `mqadmin` succeeds, and all that it prints.
fn admin(cluster: &Cluster, words: &[&str]) -> Result<(bool, String)> {
    let output = cluster.run_admin(words)?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok((output.status.success(), text))
}

fn is_reported(cluster: &Cluster) -> Result<bool> {
    let (passes, text) = admin(cluster, &["doctor"])?;
    let finding = format!("{GROUP} of cluster RaftCluster has no registered member");
    Ok(!passes && text.contains(&finding))
}

fn wait_reported(cluster: &Cluster) -> Result<()> {
    wait_ok("doctor to name the group", WITHIN, STEP, || {
        is_reported(cluster)?.then_some(()).context("it does not")
    })
}

/// Waits for the counts of absent and of leaderless groups, and for the group's own gauge.
fn wait_metrics(port: u16, absent: u32, registered: Option<u32>) -> Result<()> {
    wait_ok("the nameserver's metrics", WITHIN, STEP, || {
        let (_, page) = get(port, "/metrics")?;
        let value = |name: &str| {
            let prefix = format!("raftmq_namesrv_broker_{name} ");
            let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
            value?.parse::<u32>().ok()
        };
        let own = format!("group_registered{{broker_name=\"{GROUP}\"}}");
        let found = ["groups_absent", "groups_without_leader", &own].map(value);
        ensure!(found == [Some(absent), Some(absent), registered], "{page}");
        Ok(())
    })
}

#[test]
fn an_absent_group_is_reported_until_it_is_forgotten() -> Result<()> {
    let mut cluster = Cluster::prepare(Options {
        nameservers: 2,
        ..Options::single()
    })?;
    let (port, config) = (free_port()?, &cluster.nameservers[0].conf);
    let mut config = std::fs::File::options().append(true).open(config)?;
    writeln!(config, "metricsPromExporterPort={port}")?;
    cluster.launch()?;
    wait_metrics(port, 0, Some(1))?;
    let forget = ["forgetBrokerGroup", "-g", GROUP];
    let (done, text) = admin(&cluster, &forget)?;
    ensure!(!done && text.contains("stop all its members"), "{text}");

    cluster.create_topic("Orders", 1)?;
    cluster.kill_all();
    wait_reported(&cluster)?;
    for line in [
        "consumerProgress",
        "topicStatus -t Orders",
        "brokerStatus -c RaftCluster",
        "archiveStatus",
    ] {
        let (done, text) = admin(&cluster, &Vec::from_iter(line.split(' ')))?;
        let names_it = text.contains(&format!("broker group {GROUP} is not registered"));
        ensure!(!done && names_it, "{line}: {text}");
    }
    wait_metrics(port, 1, Some(0))?;
    cluster.start_all()?;
    cluster.wait_serving()?;
    ensure!(!is_reported(&cluster)?, "the group runs again");

    // A clean stop is no retirement, and neither is a restart of the nameservers.
    cluster.terminate(0, WITHIN)?;
    for nameserver in &mut cluster.nameservers {
        nameserver.process = None;
    }
    cluster.start_nameserver(0)?;
    wait_reported(&cluster)?;
    wait_metrics(port, 1, Some(0))?;
    ensure!(cluster.registered(0)?.is_empty(), "the group has a route");

    // The nameserver that is down still remembers the group when it is back.
    let (done, text) = admin(&cluster, &forget)?;
    ensure!(
        !done && text.contains(": forgotten") && text.contains("repeat the command"),
        "{text}"
    );
    wait_metrics(port, 0, None)?;
    cluster.start_nameserver(1)?;
    wait_reported(&cluster)?;
    let (done, text) = admin(&cluster, &["forgetBrokerGroup", "-g", "Misspelled"])?;
    ensure!(!done && text.contains(GROUP), "{text}");
    cluster.admin(&forget)?;
    ensure!(!is_reported(&cluster)?, "the group is still reported");
    // As after a rename, the nameservers have only the name's binding left.
    cluster.admin(&forget)?;
    cluster.passed()
}
