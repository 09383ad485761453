//! The leader is killed again and again while our producers and a Java producer keep sending.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftmq_tests::cluster::Options;
use raftmq_tests::figures::{Failovers, say};
use raftmq_tests::suite::sized;
use raftmq_tests::trial::{Load, Trial};

/// The system test of `test.sh --quick`.
#[test]
fn the_leader_is_killed_once() -> Result<()> {
    let mut trial = Trial::begin(Options::stock(), Load::default())?;
    trial.wait_everybody()?;
    trial.kill_leader()?;
    trial.finish()
}

/// `kill -9` of several leaders, each followed by its restart. Everything acknowledged is read back
/// through consumers, before and after a restart of all members, and the members' segments are
/// compared byte for byte.
#[test]
fn the_leader_is_killed_repeatedly() -> Result<()> {
    let mut trial = Trial::begin(
        Options::stock(),
        Load {
            java: true,
            ..Load::default()
        },
    )?;
    let mut figures = Failovers::default();
    for number in 1..=sized(4, 10) {
        trial.run_for(Duration::from_millis(700))?;
        let (victim, failover) = trial.kill_leader()?;
        figures.add(number, victim, failover);
    }
    say(&figures);
    // A generous limit, as failover is measured on a quiet machine. But no load explains more than this.
    let slowest = figures.first_ack().percentile(100).unwrap_or_default();
    ensure!(
        slowest < Duration::from_secs(15),
        "an acknowledged send took {slowest:?}"
    );
    trial.finish()
}
