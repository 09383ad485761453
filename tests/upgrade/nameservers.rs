//! Nameservers of two versions serve one cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::wait::wait_ok;
use serde_json::Value;

use crate::earlier;

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

/// The nameserver that tools ask first remembers no groups.
#[test]
fn one_current_nameserver_is_enough_to_report_an_absent_group() -> Result<()> {
    let Some(earlier) = earlier::programs(5)? else {
        return Ok(());
    };
    let mut cluster = Cluster::prepare(Options {
        nameservers: 2,
        ..Options::single()
    })?;
    cluster.nameservers[0].programs = earlier;
    cluster.launch()?;
    cluster.kill_all();
    let is_reported = |cluster: &Cluster| -> Result<bool> {
        let output = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        Ok(output.contains(&format!("forgetBrokerGroup -g {GROUP}")))
    };
    wait_ok("doctor to name the group", WITHIN, STEP, || {
        is_reported(&cluster)?.then_some(()).context("it does not")
    })?;
    let rows = cluster.admin(&["forgetBrokerGroup", "-g", GROUP, "--json"])?;
    let rows: Value = serde_json::from_str(&rows)?;
    ensure!(
        rows[0]["result"] == "unknown" && rows[1]["result"] == "forgotten",
        "{rows}"
    );
    ensure!(!is_reported(&cluster)?, "the group is still reported");
    cluster.passed()
}
