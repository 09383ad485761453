//! A consumer whose backlog is spread over a log of many topics, and one whose disk is slow.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls;
use raftmq_tests::cluster::{Cluster, GROUP, Options};
use raftmq_tests::figures::say;
use raftmq_tests::page_cache::{Reads, commit_log, evict};
use raftmq_tests::pop::{Subscription, popped};
use raftmq_tests::wait::{pause, wait_ok};
use raftmq_tests::wire::Connection;
use serde_json::Value;

use crate::traffic::{self, FLOW, LATER, STEP, WITHIN};

const MESSAGES: usize = 64;
const FEATURE_LEVEL_CHECKSUMS: u64 = 6;
const KIB: u64 = 1024;
/// A member reads what it wrote within this time without verifying it.
const TRUSTED_FOR: Duration = Duration::from_secs(3);

/// A member with [`MESSAGES`] of 1 KiB in [`LATER`], and 199 others between each two.
fn start() -> Result<(Cluster, Connection, u32)> {
    let options = Options {
        faulty: true,
        segment_bytes: crate::SEGMENT,
        ..Options::single()
    };
    let options = options.with("maxMessageSize", "524288");
    let (cluster, mut broker) = traffic::start(options.with("storeScrubRate", "0"))?;
    wait_ok("record checksums", WITHIN, STEP, || {
        let status = cluster.admin(&["memberStatus", "-g", GROUP, "--json"])?;
        let level = serde_json::from_str::<Value>(&status)?["members"][0]["featureLevel"].as_u64();
        ensure!(level >= Some(FEATURE_LEVEL_CHECKSUMS), "{level:?}");
        Ok(())
    })?;
    let others = calls::batch_request(FLOW, 0, [("", [0; 1024]); 199]);
    for nth in 0..MESSAGES {
        calls::send(&mut broker, &calls::send_request(LATER, 0, "", &body(nth)))?;
        calls::send(&mut broker, &others)?;
    }
    pause(TRUSTED_FOR);
    let process = cluster.members[0].process.as_ref().context("not started")?;
    let process = process.pid();
    Ok((cluster, broker, process))
}

fn body(nth: usize) -> Vec<u8> {
    format!("{nth:1024}").into_bytes()
}

fn pull_all(broker: &mut Connection) -> Result<()> {
    let mut bodies = Vec::new();
    while bodies.len() < MESSAGES {
        let from = i64::try_from(bodies.len())?;
        let pulled = calls::pull(broker, "Readers", LATER, 0, from, Duration::ZERO)?;
        ensure!(pulled.code == 0, "code {}", pulled.code);
        bodies.extend(pulled.records()?.iter().map(|record| record.body.to_vec()));
    }
    ensure!(bodies.into_iter().eq((0..MESSAGES).map(body)));
    Ok(())
}

pub(crate) fn reads_only_its_messages() -> Result<()> {
    let (mut cluster, mut broker, process) = start()?;
    let mut measure = || {
        let before = Reads::of(process)?;
        pull_all(&mut broker)?;
        let reads = Reads::of(process)?.since(before);
        anyhow::Ok([reads.requested, reads.from_device].map(|bytes| bytes / MESSAGES as u64))
    };
    let [warm, _] = measure()?;
    evict(&[process], &commit_log(process, u64::MAX)?)?;
    let [_, cold] = measure()?;
    say(format!("a message takes {warm} B warm, {cold} B cold"));
    ensure!((KIB..=4 * KIB).contains(&warm), "{warm} B are read");
    ensure!(cold <= 16 * KIB, "{cold} B are read from the device");
    cluster.passed()
}

/// More consumers wait for the disk than the broker has event loops, one of them on the producer's
/// connection.
pub(crate) fn delays_no_other_request() -> Result<()> {
    let (mut cluster, mut broker, _) = start()?;
    let address = cluster.members[0].address();
    let subscription = |group| Subscription {
        group,
        topic: LATER,
    };
    let loops = std::thread::available_parallelism()?.get();
    let groups: Vec<_> = (0..=loops).map(|nth| format!("Readers{nth}")).collect();
    for group in &groups {
        calls::call(&mut broker, &calls::group_request(group, 16))?;
    }
    cluster.library()?.hold_reads(0, true)?;
    let mut consumers = Vec::new();
    for group in &groups {
        let mut consumer = Connection::open(&address)?;
        consumer.write(&subscription(group).pop(WITHIN, Duration::from_secs(20)))?;
        consumers.push(consumer);
    }
    let pull = calls::pull_request(&groups[0], LATER, 0, 0, Duration::ZERO);
    let pull = broker.write(&pull)?;
    for _ in 0..50 {
        let send = broker.write(&calls::send_request(FLOW, 0, "", b"meanwhile"))?;
        let response = broker.read(calls::PATIENCE)?;
        ensure!(response.opaque == send, "the pull did not need the disk");
        calls::sent(response)?;
    }
    cluster.library()?.hold_reads(0, false)?;
    let response = broker.read(WITHIN)?;
    ensure!(response.opaque == pull);
    ensure!(calls::pulled(response)?.records()?.len() == 32);
    for mut consumer in consumers {
        ensure!(popped(consumer.read(WITHIN)?)?.len() == 32);
    }
    cluster.passed()
}
