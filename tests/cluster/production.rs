//! `doctor --production` finds all that it needs in what real servers report.

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, Options};
use serde_json::Value;

#[test]
fn the_production_checks_read_real_servers() -> Result<()> {
    let options = Options {
        secure: true,
        ..Options::single()
    };
    let options = options
        .with("autoCreateTopicEnable", "false")
        .with("storeScrubRate", "0");
    let mut cluster = Cluster::start(options)?;
    let output = cluster.run_admin(&["doctor", "--production", "--json"])?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let checks = report["checks"].as_array().context("no checks")?;
    for (name, status) in [
        ("voters", "problem"),
        ("nameservers", "problem"),
        ("addresses", "problem"),
        ("overrides", "advice"),
        ("access", "ok"),
        ("tls", "ok"),
        ("topics", "ok"),
    ] {
        let is_expected = |it: &Value| it["name"] == name && it["status"] == status;
        ensure!(checks.iter().any(is_expected), "{name}: {report:#}");
    }
    // A key that a server renames or drops would show here.
    ensure!(!report.to_string().contains("\"unchecked\""), "{report:#}");
    ensure!(output.status.code() == Some(1), "{output:?}");
    cluster.passed()
}
