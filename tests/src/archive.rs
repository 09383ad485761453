//! Steps that the archive's tests and its benchmark share.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::calls;
use crate::cluster::Cluster;
use crate::wait::wait_ok;
use crate::wire::{Connection, Request};

const RAFT_ARCHIVE_STATUS: i32 = 41_033;
const WITHIN: Duration = Duration::from_secs(120);
const STEP: Duration = Duration::from_millis(20);

/// A connection to the leader.
pub fn to_leader(cluster: &mut Cluster) -> Result<Connection> {
    let leader = cluster.wait_leader()?;
    Connection::open(&cluster.members[leader].address())
}

/// Creates or changes a topic, with a `reserve.time`.
pub fn retain(broker: &mut Connection, topic: &str, queues: i32, time: &str) -> Result<()> {
    let attributes = format!("+reserve.time={time}");
    let request = calls::topic_request(topic, queues).field("attributes", attributes);
    // A new group first has to raise its feature level.
    wait_ok("a topic's retention", WITHIN / 4, STEP, || {
        calls::call(broker, &request).map(drop)
    })
}

/// What a member reports about the archive.
pub fn status(broker: &mut Connection) -> Result<Value> {
    let reply = calls::call(broker, &Request::new(RAFT_ARCHIVE_STATUS))?;
    serde_json::from_slice(&reply.body).context("the archive's status")
}

/// Waits until the [`status`] satisfies a condition, and returns it.
pub fn wait_status(
    broker: &mut Connection,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Result<Value> {
    wait_ok(what, WITHIN / 2, STEP, || {
        let status = status(broker)?;
        ensure!(holds(&status), "the status is {status}");
        Ok(status)
    })
}

/// The positions at which a member's log starts and ends.
pub fn log_range(broker: &mut Connection) -> Result<(u64, u64)> {
    let mut number = |key| anyhow::Ok(calls::runtime_info(broker, key)?.parse()?);
    Ok((number("commitLogMinOffset")?, number("commitLogMaxOffset")?))
}

/// Waits until a member's log starts at this position or later.
pub fn wait_trimmed(broker: &mut Connection, position: u64) -> Result<()> {
    wait_ok("a trim", WITHIN / 2, STEP, || {
        let start = log_range(broker)?.0;
        ensure!(
            start >= position,
            "the log starts at {start}, before {position}: {}",
            status(broker)?
        );
        Ok(())
    })
}

/// Bytes that follow from a seed and do not compress.
pub fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut noise = Vec::with_capacity(bytes + 8);
    while noise.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        noise.extend_from_slice(&state.to_le_bytes());
    }
    noise.truncate(bytes);
    noise
}
