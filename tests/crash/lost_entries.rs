//! A member silently loses entries that it acknowledged: by corruption at the end of its log, or
//! because its store is an older copy.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::fault::Hang;
use raftmq_tests::segments::{flip, last_entry, require_identical, scribble};
use raftmq_tests::wait::{wait_for, wait_ok};
use raftmq_tests::wire::Connection;

const TOPIC: &str = "LostEntries";
const WITHIN: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

/// A running group, its leader and its followers.
fn start() -> Result<(Cluster, usize, [usize; 2])> {
    start_with(Options::default())
}

fn start_with(options: Options) -> Result<(Cluster, usize, [usize; 2])> {
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(TOPIC, 1)?;
    cluster.wait_all_vote()?;
    let leader = cluster.wait_leader()?;
    Ok((cluster, leader, [(leader + 1) % 3, (leader + 2) % 3]))
}

/// Returns the queue offset.
fn send(cluster: &Cluster, member: usize, body: &[u8]) -> Result<i64> {
    let mut connection = Connection::open(&cluster.members[member].address())?;
    let request = calls::send_request(TOPIC, 0, "", body);
    Ok(calls::send(&mut connection, &request)?.offset)
}

fn store(cluster: &Cluster, member: usize, body: &[u8]) -> Result<i64> {
    wait_ok("a send", WITHIN, STEP, || send(cluster, member, body))
}

fn require_stored(cluster: &Cluster, member: usize, offset: i64, body: &[u8]) -> Result<()> {
    let found = wait_ok("a pull", WITHIN, STEP, || {
        let mut connection = Connection::open(&cluster.members[member].address())?;
        let pulled = calls::pull(&mut connection, "G", TOPIC, 0, offset, Duration::ZERO)?;
        match pulled.records()?.first() {
            Some(record) => Ok(record.body.to_vec()),
            None => bail!("no message at offset {offset}"),
        }
    })?;
    ensure!(found == body, "offset {offset} has another message");
    Ok(())
}

/// Waits until a send through `member` is rejected for want of a quorum. None may succeed.
fn require_no_quorum(cluster: &Cluster, member: usize) -> Result<()> {
    let outcome = wait_for("a rejection", WITHIN, STEP, || {
        match send(cluster, member, b"too early") {
            Err(error) if !error.to_string().contains("are needed") => None,
            outcome => Some(outcome),
        }
    })?;
    ensure!(outcome.is_err(), "n{member} acknowledged {outcome:?}");
    Ok(())
}

/// Makes a killed member's store look as after a power loss, which its flush mark did not survive.
fn lose_power(cluster: &Cluster, member: usize) -> Result<()> {
    let member = &cluster.members[member];
    std::fs::write(member.store.join("abort"), "an earlier boot\nsync\n")?;
    let checkpoint = member.commit_log().join("checkpoint");
    let file = std::fs::OpenOptions::new().write(true).open(checkpoint)?;
    Ok(file.set_len(8192)?)
}

fn snapshot(cluster: &mut Cluster, member: usize) -> Result<PathBuf> {
    cluster.kill(member)?;
    let (store, copy) = (&cluster.members[member].store, cluster.root().join("copy"));
    let copied = Command::new("cp").arg("-a").args([store, &copy]).status()?;
    ensure!(copied.success(), "cp failed");
    cluster.start_member(member)?;
    Ok(copy)
}

fn restore(cluster: &mut Cluster, member: usize, copy: &Path) -> Result<()> {
    cluster.kill(member)?;
    std::fs::remove_dir_all(&cluster.members[member].store)?;
    Ok(std::fs::rename(copy, &cluster.members[member].store)?)
}

#[derive(Clone, Copy, PartialEq)]
enum Stop {
    Kill,
    PowerLoss,
    /// The checkpoint then names the last entry, so the next start waits for its repair.
    Orderly,
}

fn corrupt_tail(stop: Stop) -> Result<()> {
    let (mut cluster, leader, [corrupt, behind]) = start()?;
    cluster.kill(behind)?;
    let offset = store(&cluster, leader, b"on two members")?;
    match stop {
        Stop::Orderly => cluster.terminate(corrupt, WITHIN)?,
        Stop::Kill | Stop::PowerLoss => cluster.kill(corrupt).map(drop)?,
    }
    cluster.kill(leader)?;
    let log = cluster.members[corrupt].commit_log();
    flip(&log, last_entry(&log)?.1 - 1)?;
    if stop == Stop::PowerLoss {
        lose_power(&cluster, corrupt)?;
    }
    cluster.start_member(corrupt)?;
    cluster.start_member(behind)?;
    require_no_quorum(&cluster, behind)?;
    cluster.start_member(leader)?;
    cluster.wait_serving()?;
    require_stored(&cluster, corrupt, offset, b"on two members")?;
    require_identical(&mut cluster)?;
    cluster.passed()
}

#[test]
fn a_corrupt_last_entry_is_not_voted_away() -> Result<()> {
    corrupt_tail(Stop::Kill)
}

#[test]
fn a_corrupt_last_entry_is_not_voted_away_after_a_power_loss() -> Result<()> {
    corrupt_tail(Stop::PowerLoss)
}

#[test]
fn a_member_that_waits_for_a_repair_counts_for_no_quorum() -> Result<()> {
    corrupt_tail(Stop::Orderly)
}

#[test]
fn torn_writes_after_a_power_loss_need_neither_an_operator_nor_every_member() -> Result<()> {
    let (mut cluster, leader, [follower, _]) = start()?;
    let offset = store(&cluster, leader, b"before")?;
    cluster.kill_all();
    for member in [leader, follower] {
        let log = cluster.members[member].commit_log();
        // Only a later sector of the next entry was written.
        let end = last_entry(&log)?.1;
        scribble(&log, (end + 1).next_multiple_of(512), &[7; 512])?;
        lose_power(&cluster, member)?;
        cluster.start_member(member)?;
    }
    ensure!(store(&cluster, leader, b"after")? > offset);
    require_stored(&cluster, leader, offset, b"before")?;
    cluster.passed()
}

#[test]
fn an_older_copy_is_reported_and_catches_up() -> Result<()> {
    let (mut cluster, leader, [old, other]) = start()?;
    let copy = snapshot(&mut cluster, old)?;
    cluster.kill(other)?;
    let offset = store(&cluster, leader, b"after the snapshot")?;
    restore(&mut cluster, old, &copy)?;
    cluster.start_member(old)?;
    cluster.wait_said(old, "this member has lost entries")?;
    // Its vote is as old as its log, so the leader's word is not enough.
    require_no_quorum(&cluster, old)?;
    cluster.start_member(other)?;
    cluster.wait_all_vote()?;
    cluster.kill(other)?;
    ensure!(store(&cluster, old, b"with its vote")? > offset);
    require_stored(&cluster, old, offset, b"after the snapshot")?;
    cluster.passed()
}

/// The leader is paused while the older copy starts, and has `hang` on its disk until it has told.
fn late_witness(hang: Hang) -> Result<()> {
    let (mut cluster, leader, [old, other]) = start_with(Options {
        faulty: true,
        ..Options::default()
    })?;
    let copy = snapshot(&mut cluster, old)?;
    cluster.kill(other)?;
    let offset = store(&cluster, leader, b"after the snapshot")?;
    cluster.library()?.set_hang(leader, hang)?;
    if hang != Hang::Nothing {
        ensure!(send(&cluster, leader, b"blocks the leader").is_err());
    }
    cluster.signal(leader, libc::SIGSTOP)?;
    restore(&mut cluster, old, &copy)?;
    cluster.start_member(old)?;
    require_no_quorum(&cluster, old)?;
    cluster.signal(leader, libc::SIGCONT)?;
    cluster.wait_said(old, "its store is an older copy")?;
    cluster.library()?.set_hang(leader, Hang::Nothing)?;
    cluster.start_member(other)?;
    cluster.wait_all_vote()?;
    require_stored(&cluster, old, offset, b"after the snapshot")?;
    cluster.require_running()?;
    cluster.passed()
}

#[test]
fn a_witness_that_was_silent_at_the_start_counts_later() -> Result<()> {
    late_witness(Hang::Nothing)
}

/// Such a leader sends no heartbeats, but it asks the other members whether their sends work.
#[test]
fn a_witness_whose_disk_hangs_counts() -> Result<()> {
    late_witness(Hang::Writes)
}
