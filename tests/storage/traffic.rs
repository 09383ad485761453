//! Steps that the tests of pending messages and of small disks share.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, Refusal, Sent};
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::later::{self, Half};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::{Connection, Request};

pub(crate) const WITHIN: Duration = Duration::from_secs(60);
pub(crate) const STEP: Duration = Duration::from_millis(20);
pub(crate) const MIB: u64 = 1 << 20;
/// Topic of the pending messages.
pub(crate) const LATER: &str = "Later";
/// Topic of ordinary traffic.
pub(crate) const FLOW: &str = "Flow";
pub(crate) const PRODUCERS: &str = "Producers";
pub(crate) const DAY_MS: u64 = 86_400_000;
/// Half a MiB.
pub(crate) static LARGE: [u8; 1 << 19] = [0; 1 << 19];

pub(crate) fn options() -> Options {
    crate::options()
        .with("maxMessageSize", "524288")
        .with("recallMessageEnable", "true")
        .with("fileReservedTime", "72")
}

/// Disks on which only forced cleaning frees space.
pub(crate) fn disks_of(mib: u64) -> Options {
    Options {
        disk_bytes: Some(mib * MIB),
        ..options().with("cleanFileForciblyEnable", "true")
    }
}

/// A cluster with both topics, and a connection to its leader.
pub(crate) fn start(options: Options) -> Result<(Cluster, Connection)> {
    let mut cluster = Cluster::start(options)?;
    cluster.create_topic(LATER, 1)?;
    cluster.create_topic(FLOW, 1)?;
    let leader = to_leader(&mut cluster)?;
    Ok((cluster, leader))
}

/// Appends a line to the config file of every member.
pub(crate) fn configure(cluster: &Cluster, line: &str) -> Result<()> {
    for member in &cluster.members {
        let conf = std::fs::read_to_string(&member.conf)?;
        std::fs::write(&member.conf, format!("{conf}{line}\n"))?;
    }
    Ok(())
}

pub(crate) fn to_leader(cluster: &mut Cluster) -> Result<Connection> {
    let leader = cluster.wait_leader()?;
    Connection::open(&cluster.members[leader].address())
}

pub(crate) fn timer(delay_ms: u64, body: &[u8]) -> Request {
    calls::send_request(
        LATER,
        0,
        &later::properties(&[("TIMER_DELAY_MS", delay_ms)]),
        body,
    )
}

pub(crate) fn recall(broker: &mut Connection, timer: &Sent) -> Result<()> {
    let handle = timer.recall_handle.as_deref().context("no recall handle")?;
    calls::call(broker, &later::recall_request(LATER, handle)).map(drop)
}

pub(crate) fn begin(broker: &mut Connection, body: &[u8]) -> Result<Half> {
    Half::of(&calls::send(
        broker,
        &later::half_request(PRODUCERS, LATER, 0, "", body),
    )?)
}

pub(crate) fn end(broker: &mut Connection, half: Half, how: i32) -> Result<()> {
    calls::call(broker, &later::end_request(PRODUCERS, half, how)).map(drop)
}

/// Sends `mib` MiB, retrying while a trim is under way.
pub(crate) fn flow(broker: &mut Connection, mib: u64) -> Result<()> {
    let request = calls::send_request(FLOW, 0, "", &LARGE);
    for _ in 0..2 * mib {
        wait_ok("a send", WITHIN, STEP, || calls::send(broker, &request))?;
    }
    Ok(())
}

/// Repeats a send until it is rejected for lack of space; returns the accepted ones and the reason.
pub(crate) fn until_full(broker: &mut Connection, send: &Request) -> Result<(Vec<Sent>, String)> {
    let mut accepted = Vec::new();
    for _ in 0..1000 {
        match calls::send(broker, send) {
            Ok(sent) => accepted.push(sent),
            Err(error) => {
                let Refusal { code, remark } = error.downcast()?;
                if code == 14 && remark.contains("disk full") {
                    return Ok((accepted, remark));
                }
            }
        }
    }
    anyhow::bail!("no send was rejected for lack of space")
}

/// A number from the runtime information.
pub(crate) fn number(broker: &mut Connection, key: &str) -> Result<u64> {
    Ok(calls::runtime_info(broker, key)?.parse()?)
}

pub(crate) fn wait_number(
    broker: &mut Connection,
    key: &str,
    ok: impl Fn(u64) -> bool,
) -> Result<()> {
    wait_ok(key, WITHIN, STEP, || {
        let value = number(broker, key)?;
        ensure!(ok(value), "it is {value}");
        Ok(())
    })
}

pub(crate) fn wait_doctor(cluster: &Cluster, words: &str) -> Result<()> {
    wait_ok(words, WITHIN, 10 * STEP, || {
        let output = String::from_utf8(cluster.run_admin(&["doctor"])?.stdout)?;
        ensure!(output.contains(words), "doctor printed: {output}");
        Ok(())
    })
}

/// Requires that exactly these messages were delivered from a queue offset on.
pub(crate) fn wait_delivered(broker: &mut Connection, from: i64, bodies: &[&[u8]]) -> Result<()> {
    wait_ok("the pending messages", WITHIN, STEP, || {
        let pulled = calls::pull(broker, "Readers", LATER, 0, from, Duration::ZERO)?;
        let found: Vec<_> = pulled.records()?.iter().map(|record| record.body).collect();
        ensure!(found == bodies, "found {found:?}");
        Ok(())
    })
}
