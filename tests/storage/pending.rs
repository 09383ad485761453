//! Delayed messages and open transactions do not pin the log.

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::Binaries;
use raftmq_tests::cluster::Options;
use raftmq_tests::disk::resize;
use raftmq_tests::later::{self, COMMIT, Half, ROLLBACK};
use raftmq_tests::wire::Connection;
use raftmq_tests::{calls, record, segments};

use crate::traffic::{
    DAY_MS, FLOW, LARGE, LATER, MIB, PRODUCERS, WITHIN, begin, configure, disks_of, end, flow,
    number, recall, start, timer, to_leader, until_full, wait_delivered, wait_doctor, wait_number,
};

/// Sends until everything that is in the log now has been trimmed.
fn turn_log_over(broker: &mut Connection) -> Result<()> {
    let end = number(broker, "commitLogMaxOffset")?;
    for _ in 0..200 {
        flow(broker, 2)?;
        if number(broker, "storeLogStart")? >= end {
            return Ok(());
        }
    }
    anyhow::bail!("the log was not trimmed to {end}")
}

/// Handles and positions outlive several relocations and a failover. Deliveries, recalls, commits
/// and checks that run during relocations take effect exactly once.
pub(crate) fn relocated() -> Result<()> {
    // Cleaning starts long before this disk is full, so the log is short and sends never stop.
    let options = disks_of(256)
        .with("diskSpaceCleanForciblyRatio", "30")
        .with("transactionTimeOut", "100")
        .with("transactionCheckInterval", "200")
        .with("transactionCheckMax", "10000");
    let (mut cluster, mut broker) = start(options)?;
    let half = begin(&mut broker, b"half")?;
    let stored = calls::pull(&mut broker, "Readers", later::HALF_TOPIC, 0, 0, WITHIN)?;
    let stored_ms = record::parse(&stored.body)?.store_timestamp;
    let far = calls::send(&mut broker, &timer(DAY_MS, b"far"))?;
    let mut open = Vec::new();
    for nth in 0..100 {
        calls::send(&mut broker, &timer(500 + 30 * nth, b"due"))?;
        let recalled = calls::send(&mut broker, &timer(DAY_MS, b"recalled"))?;
        open.push((begin(&mut broker, b"racing")?, recalled));
    }
    for ((half, recalled), how) in open.iter().zip([COMMIT, ROLLBACK].into_iter().cycle()) {
        flow(&mut broker, 1)?;
        end(&mut broker, *half, how)?;
        recall(&mut broker, recalled)?;
    }
    turn_log_over(&mut broker)?;
    let leader = cluster.wait_leader()?;
    cluster.kill(leader)?;
    let mut broker = to_leader(&mut cluster)?;
    turn_log_over(&mut broker)?;
    recall(&mut broker, &far)?;

    let mut producer = to_leader(&mut cluster)?;
    calls::call(&mut producer, &later::producer_heartbeat("one", PRODUCERS))?;
    let check = producer.read_request(WITHIN)?.context("no check")?;
    ensure!(Half::asked(&check)? == half, "{:?}", check.fields);
    ensure!(record::parse(&check.body)?.store_timestamp == stored_ms);
    // Only the half message is left.
    wait_number(&mut broker, "pendingBytes", |bytes| bytes < 600)?;
    end(&mut broker, half, COMMIT)?;
    ensure!(end(&mut broker, half, COMMIT).is_err(), "committed twice");
    wait_number(&mut broker, "pendingBytes", |bytes| bytes == 0)?;
    ensure!(calls::max_offset(&mut broker, LATER, 0)? == 151);
    wait_delivered(&mut broker, 150, &[b"half"])?;
    cluster.passed()
}

/// New pending messages are rejected first; sends continue, at a bounded cost in copies.
pub(crate) fn quota() -> Result<()> {
    let (mut cluster, mut broker) = start(Options {
        members: 1,
        ..disks_of(256)
    })?;
    let mut timers = Vec::new();
    // The first rejection may rest on an estimate that the next count lowers.
    for _ in 0..2 {
        let (accepted, reason) = until_full(&mut broker, &timer(DAY_MS, &LARGE))?;
        ensure!(
            reason.contains("pending messages (") && reason.contains("limit"),
            reason
        );
        timers.extend(accepted);
        let exact = timers.len() as u64 * (LARGE.len() as u64 + 1024);
        wait_number(&mut broker, "pendingBytes", |bytes| bytes <= exact)?;
    }
    // Lowers the quota, so that it stays exceeded while the state database changes in size.
    resize(&cluster.members[0].store, 248 * MIB)?;
    cluster.wait_said(0, "rejecting new pending messages")?;
    wait_doctor(&cluster, "pending messages (")?;

    let before = number(&mut broker, "commitLogMaxOffset")?;
    flow(&mut broker, 200)?;
    let written = (number(&mut broker, "commitLogMaxOffset")? - before) / MIB;
    // Seven of these messages fill a segment that would hold eight without their headers.
    ensure!(written <= 2 * 200 * 8 / 7, "{written} MiB written for 200");
    ensure!(number(&mut broker, "pendingBytes")? >= (timers.len() * LARGE.len()) as u64);
    for timer in &timers {
        recall(&mut broker, timer)?;
    }
    wait_number(&mut broker, "pendingBytes", |bytes| bytes == 0)?;
    begin(&mut broker, b"accepted again")?;
    cluster.passed()
}

/// A group that pending messages stopped under format 2 recovers with a rolling upgrade.
pub(crate) fn stuck_group_upgraded() -> Result<()> {
    let Some(earlier) = crate::earlier::programs(2)? else {
        return Ok(());
    };
    let (mut cluster, mut broker) = start(Options {
        programs: Some(earlier),
        ..disks_of(256)
    })?;
    let far = calls::send(&mut broker, &timer(DAY_MS, b"far"))?;
    let half = begin(&mut broker, b"half")?;
    // The earlier version may hand over to the only member that has space left. Sends then time
    // out, and no rejection names the disk.
    let is_full = |member: &usize| cluster.said(*member, "no room to prepare") > 0;
    let send = calls::send_request(FLOW, 0, "", &LARGE);
    let is_stuck = (0..1000).any(|_| {
        calls::send(&mut broker, &send).is_err_and(|error| {
            format!("{error:#}").contains("disk full") || (0..3).filter(is_full).count() >= 2
        })
    });
    ensure!(is_stuck, "no send was rejected for lack of space");
    for member in 0..3 {
        cluster.kill(member)?;
        cluster.members[member].programs = Binaries::locate()?.clone();
        cluster.start_member(member)?;
        if member < 2 {
            cluster.wait_said(member, "pending messages pin the commit log")?;
        }
        // Two members of the earlier version may have no space for a new leader's first entry.
        if member == 1 {
            wait_doctor(&cluster, "needs feature level 3")?;
        }
    }
    let mut broker = to_leader(&mut cluster)?;
    flow(&mut broker, 20)?;
    ensure!(number(&mut broker, "storeLogStart")? > 0);
    recall(&mut broker, &far)?;
    end(&mut broker, half, COMMIT)?;
    wait_delivered(&mut broker, 0, &[b"half"])?;
    wait_number(&mut broker, "pendingBytes", |bytes| bytes == 0)?;
    cluster.passed()
}

/// A record that no member can repair is kept and reported until the operator accepts its loss.
pub(crate) fn corrupt() -> Result<()> {
    let (mut cluster, mut broker) = start(Options {
        members: 1,
        ..disks_of(160)
    })?;
    let lost = begin(&mut broker, b"lost")?;
    flow(&mut broker, 1)?;
    let intact = begin(&mut broker, b"intact")?;
    let member = &cluster.members[0];
    segments::flip(
        &member.commit_log(),
        u64::try_from(lost.physical_offset)? + 90,
    )?;

    // Fresh entries are not verified, so the record is read until the corruption shows.
    raftmq_tests::wait::wait_for("the corruption to be found", WITHIN, WITHIN / 600, || {
        drop(calls::call(
            &mut broker,
            &later::end_request("Other", lost, COMMIT),
        ));
        (cluster.said(0, "commit log is corrupt") > 0).then_some(())
    })?;
    until_full(&mut broker, &calls::send_request(FLOW, 0, "", &LARGE))?;
    wait_doctor(&cluster, "one is corrupt")?;
    ensure!(number(&mut broker, "storeLogStart")? == 0);

    drop(broker);
    cluster.terminate(0, WITHIN)?;
    configure(&cluster, "raftVoteDespiteLoss=true")?;
    cluster.start_member(0)?;
    cluster.wait_said(0, "dropping a corrupt pending message")?;
    let mut broker = to_leader(&mut cluster)?;
    flow(&mut broker, 10)?;
    end(&mut broker, intact, COMMIT)?;
    wait_delivered(&mut broker, 0, &[b"intact"])?;
    cluster.passed()
}
