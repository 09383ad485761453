//! A group that has grown from one member, whose config still names only itself.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::wait::wait_ok;

const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

/// Starts a learner and returns its ID.
fn add_learner(cluster: &mut Cluster) -> Result<String> {
    let member = cluster.prepare_joining()?;
    cluster.start_member(member)?;
    let (id, address) = (format!("n{member}"), cluster.raft_address(member));
    wait_ok("a learner", WITHIN, STEP, || {
        cluster.admin(&["addMember", "-g", GROUP, "-i", &id, "-a", &address])
    })?;
    Ok(id)
}

fn promote(cluster: &Cluster, id: &str) -> Result<String> {
    cluster.admin(&["promoteMember", "-g", GROUP, "-i", id])
}

/// The nameserver has lost its KV config too, so only the member can prevent a second group.
#[test]
fn the_first_member_forms_no_second_group_after_losing_its_store() -> Result<()> {
    let mut cluster = Cluster::start(Options::single().steady())?;
    for _ in 0..2 {
        let id = add_learner(&mut cluster)?;
        wait_ok("a promotion", WITHIN, STEP, || promote(&cluster, &id))?;
    }
    cluster.wait_all_vote()?;
    let before = cluster.probe(0)?;

    cluster.kill_all();
    cluster.nameservers[0].process = None;
    std::fs::remove_file(cluster.root().join("kvConfig0.json"))?;
    std::fs::remove_dir_all(&cluster.members[0].store)?;
    cluster.start_nameserver(0)?;
    cluster.start_member(0)?;
    cluster.wait_said(0, "member started")?;
    // A new single-member group accepts sends within a second.
    let accepted = wait_ok("a send", Duration::from_secs(3), STEP, || cluster.probe(0));
    ensure!(accepted.is_err(), "a second group accepted a send");

    cluster.start_all()?;
    cluster.wait_all_vote()?;
    wait_ok("a transfer", WITHIN, STEP, || cluster.transfer_leader(0))?;
    let after = wait_ok("a send", WITHIN, STEP, || cluster.probe(0))?;
    ensure!(after.offset > before.offset, "{before:?}, then {after:?}");
    cluster.passed()
}

#[test]
fn a_promotion_waits_for_a_config_file_that_cannot_be_written() -> Result<()> {
    let mut cluster = Cluster::start(Options::single())?;
    // Unlike a read-only file, a missing one also stops root.
    let path = cluster.members[0].conf.clone();
    let config = std::fs::read_to_string(&path)?;
    std::fs::remove_file(&path)?;
    let id = add_learner(&mut cluster)?;
    cluster.wait_said(0, "Set raftJoin=true")?;
    let rejection = promote(&cluster, &id).err().context("promoted")?;
    let rejection = format!("{rejection:#}");
    ensure!(
        rejection.contains("n0") && rejection.contains("Set raftJoin=true"),
        "{rejection}"
    );

    std::fs::write(&path, &config)?;
    wait_ok("a promotion", WITHIN, STEP, || promote(&cluster, &id))?;
    ensure!(std::fs::read_to_string(&path)? == format!("{config}raftJoin=true\n"));
    cluster.passed()
}
