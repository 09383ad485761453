//! The sides with a topic that deduplicates.

use anyhow::Result;
use raftmq_tests::calls;
use raftmq_tests::cluster::Cluster;
use raftmq_tests::subject::Subject;
use raftmq_tests::wire::Connection;

use crate::rocket::{PATIENCE, QUEUES};

/// No key expires during a run, so the index only grows.
const WINDOW: &str = "+dedup.window=86400";
const OTHER_TOPIC: &str = "Deduplicated";
const OTHER_KEYS: usize = 100_000;
const IN_FLIGHT: usize = 500;

fn leader(cluster: &mut Cluster) -> Result<Connection> {
    Connection::open(&Subject::addresses(cluster)[Subject::leader(cluster)?])
}

pub(crate) fn enable(cluster: &mut Cluster, topic: &str) -> Result<()> {
    let request = calls::topic_request(topic, QUEUES).field("attributes", WINDOW);
    calls::call(&mut leader(cluster)?, &request).map(drop)
}

/// Gives the broker group the keys of a topic that the workloads do not use.
pub(crate) fn fill_another(cluster: &mut Cluster) -> Result<()> {
    enable(cluster, OTHER_TOPIC)?;
    let mut leader = leader(cluster)?;
    for _ in 0..OTHER_KEYS / IN_FLIGHT {
        for _ in 0..IN_FLIGHT {
            leader.write(&calls::send_request(OTHER_TOPIC, 0, "", b"x"))?;
        }
        for _ in 0..IN_FLIGHT {
            calls::sent(leader.read(PATIENCE)?)?;
        }
    }
    Ok(())
}
