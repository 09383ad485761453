//! Consumer groups that do not exist.

use anyhow::{Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::cluster::Options;

use super::support::{SERVED, start};

#[test]
fn consumer_and_broker_both_name_a_misspelt_group() -> Result<()> {
    let mut cluster = start(Options::single().with("autoCreateSubscriptionGroup", "false"))?;
    let quickstart = Binaries::locate()?.program("quickstart")?;
    let arguments = [
        "consumer", "-t", SERVED, "-g", "misspelt", "-c", "1", "-d", "3",
    ];
    let output = format!("{:?}", cluster.tool(&quickstart, &arguments));
    let reason = "subscription group [misspelt] does not exist";
    ensure!(output.matches(reason).count() == 1, "{output}");
    cluster.wait_said(0, reason)?;
    cluster.passed()
}
